//! `farshore fsck`: recounts the metadata, and compares the buckets with it.

use crate::deployment_args::DeploymentArgs;
use crate::error::{CliError, Done, EXIT_DONE, EXIT_FAILED};
use crate::output::{Table, bytes, note, print, print_json};
use crate::shutdown;
use farshore_control::Deployment;
use farshore_control::check::{Checked, FsckOptions};
use farshore_control::heal::unrepaired;
use farshore_control::internal::observe::Observer;
use farshore_control::internal::silence::checked_volumes;
use farshore_types::{Recount, counted};

#[derive(Debug, clap::Args)]
pub struct Args {
    /// The volume [default: all; the JSON then describes the first]
    pub volume: Option<String>,
    /// Correct wrong counts, and copy missing blocks from other regions
    #[arg(long)]
    pub repair: bool,
    /// Do not list the buckets
    #[arg(long)]
    pub metadata_only: bool,
    #[command(flatten)]
    pub world: DeploymentArgs,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

pub const HELP: &str = "\
The volume serves meanwhile. The exit code is 0 when nothing is wrong, or when everything was repaired. It is 1 when a fault is left, or \
when a bucket or cluster does not answer.";

/// Most missing or damaged blocks of a region that the text names.
const BLOCKS_SHOWN: usize = 20;

pub async fn run(args: Args) -> Done {
    let deployment = args.world.location_for(args.json).with_volume(args.volume.as_deref()).await?;
    tokio::select! {
        done = check_volumes(&deployment, &args) => done,
        interrupted = shutdown::interrupted() => Err(interrupted),
    }
}

async fn check_volumes(deployment: &Deployment, args: &Args) -> Done {
    let (volumes, mut code) = (checked_volumes(deployment, args.volume.as_deref()).await?, EXIT_DONE);
    for (number, name) in volumes.iter().map(Observer::volume).enumerate() {
        let options = FsckOptions { volume: Some(name.to_owned()), repair: args.repair, metadata_only: args.metadata_only };
        let checked = match deployment.fsck(&options).await {
            Err(error) if volumes.len() > 1 => {
                let error = CliError::from(error);
                CliError { what: format!("volume {name}: {}", error.what), ..error }.print();
                code = EXIT_FAILED;
                continue;
            }
            checked => checked?,
        };
        match (args.json, number) {
            (false, _) => print(&summary(&checked)),
            (true, 0) => print_json(&checked),
            (true, _) if checked.is_clean() => {}
            (true, _) => note(&format!("volume {name} is not clean; see `farshore fsck {name}`")),
        }
        if !checked.is_clean() {
            code = EXIT_FAILED;
        }
        checked.errors.into_iter().for_each(|error| CliError::from(error).print());
    }
    Ok(code)
}

fn summary(checked: &Checked) -> String {
    let Recount { index, inodes, names, slices, quotas, .. } = checked.metadata;
    let totals = [counted(inodes, "inode"), counted(names, "name"), counted(slices, "slice"), counted(quotas, "quota")];
    let mut text = format!("{} at index {index}: {}, {}\n", checked.volume, totals.join(", "), bytes(checked.metadata.bytes));
    text += &faults("metadata", &checked.metadata);
    match &checked.after_repair {
        Some(after) => text += &faults("after the repair", after),
        None if checked.metadata.faults.iter().any(|fault| fault.repairable) => {
            text += "`farshore fsck --repair` corrects the repairable faults\n";
        }
        None => {}
    }
    for report in &checked.regions {
        let (listed, left) = (counted(report.listed, "object"), unrepaired(report));
        let found = format!("{} missing, {} of the wrong length, {} repaired", report.missing, report.damaged, report.repaired);
        text += &format!("{}: {listed}, {found}\n", report.region);
        if left > 0 {
            let lost = report
                .findings
                .iter()
                .filter(|line| ["missing ", "archived ", "wrong-size "].iter().any(|kind| line.starts_with(kind)));
            text.extend(lost.take(BLOCKS_SHOWN).map(|line| format!("  {line}\n")));
            text += "  `farshore fsck --repair` copies the blocks that another region has\n";
        }
        text += &crate::render::archived(&report.region, report);
    }
    if !checked.regions.is_empty() {
        text += "the content of the blocks was not read; `farshore scrub` reads it\n";
    }
    text
}

fn faults(title: &str, recount: &Recount) -> String {
    if recount.fault_count() == 0 {
        return format!("{title}: no faults\n");
    }
    let mut table = Table::new(&["KIND", "WHERE", "REPAIRABLE", "FAULT"]);
    for fault in &recount.faults {
        let place = fault.path.clone().or_else(|| fault.inode.map(|ino| format!("inode {ino}")));
        let repairable = if fault.repairable { "yes" } else { "no" };
        let place = place.unwrap_or_else(|| "-".to_owned());
        table.row(vec![fault.kind.name().to_owned(), place, repairable.to_owned(), fault.what.clone()]);
    }
    let more = if recount.more_faults > 0 { format!("and {} more\n", recount.more_faults) } else { String::new() };
    format!("{title}: {}\n{}{more}", counted(recount.fault_count(), "fault"), table.render())
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_types::{FaultKind, Ino, MetadataFault};

    #[test]
    fn it_names_each_fault_and_says_what_the_repair_has_left() {
        let what = "it has 3 links and 1 name".to_owned();
        let fault =
            MetadataFault { kind: FaultKind::Links, inode: Some(Ino(7)), path: None, what, repairable: true, correction: None };
        let metadata = Recount { faults: vec![fault], more_faults: 2, ..Recount::default() };
        let mut checked = Checked { volume: "v".to_owned(), metadata, after_repair: None, regions: vec![], errors: vec![] };
        for part in ["metadata: 3 faults", "inode 7", "it has 3 links", "and 2 more", "--repair"] {
            assert!(summary(&checked).contains(part), "{part}: {}", summary(&checked));
        }
        assert!(!checked.is_clean());
        checked.after_repair = Some(Recount::default());
        assert!(checked.is_clean() && summary(&checked).ends_with("after the repair: no faults\n"));
    }
}
