//! `farshore config`: the settings of a volume that runs, and to whose bucket the clients of a region write.

use crate::deployment_args::DeploymentArgs;
use crate::error::{CliError, Done, EXIT_DONE};
use crate::output::{Table, bytes, note, print, print_json};
use farshore_control::Deployment;
use farshore_types::{RegionState, VolumeRecord};
use serde::Serialize;

#[derive(Debug, clap::Args)]
pub struct Args {
    /// The volume [default: the topology's first one]
    pub volume: Option<String>,
    /// Let the clients of a region write to the bucket of another one first: its name or its URL. REGION=REGION ends that
    #[arg(long, value_name = "REGION=BUCKET")]
    pub bucket: Option<String>,
    /// Do that for every volume that uses both regions
    #[arg(long, requires = "bucket", conflicts_with_all = ["volume", "trash_days", "packing"])]
    pub all: bool,
    /// Keep removed files for so many days, also those that are in the trash already; 0 turns the trash off
    #[arg(long, value_name = "DAYS")]
    pub trash_days: Option<u32>,
    /// Whether new small files share objects: on or off
    #[arg(long, value_name = "STATE", value_parser = is_on)]
    pub packing: Option<bool>,
    /// The command asks nothing
    #[arg(long, hide = true)]
    pub yes: bool,
    #[command(flatten)]
    pub world: DeploymentArgs,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

pub const HELP: &str = "\
With --bucket, mounts change while programs write, and nobody remounts. It does not concern those that were mounted with a --bucket of their own.";

#[derive(Serialize)]
struct Settings {
    #[serde(flatten)]
    volume: VolumeRecord,
    packing: bool,
}

pub async fn run(args: Args) -> Done {
    let deployment = args.world.location().running()?;
    let Some((region, bucket)) = args.bucket.as_deref().filter(|_| args.all).map(split).transpose()? else {
        let settings = change(&deployment.for_volume(args.volume.as_deref())?, &args).await?;
        if args.json {
            print_json(&settings);
        } else {
            print(&text(&settings.volume, settings.packing));
        }
        return Ok(EXIT_DONE);
    };
    let (mut all, mut failed, is_region) = (vec![], vec![], deployment.topology.region(bucket).is_some());
    for part in deployment.created_volumes(Some(&deployment.region(region)?.name))? {
        let name = &part.volume(None)?.name;
        if is_region && part.topology.region(bucket).is_none() {
            note(&format!("note: {name} does not use {bucket}, and stays as it is"));
            continue;
        }
        match change(&part, &args).await {
            Ok(settings) => all.push(settings),
            Err(error) => failed.push(format!("{name}: {}", error.what)),
        }
        deployment.context.next_step();
    }
    if args.json {
        print_json(&all);
    } else {
        all.iter().for_each(|settings| print(&text(&settings.volume, settings.packing)));
    }
    if failed.is_empty() { Ok(EXIT_DONE) } else { Err(CliError::failed(failed.join("\n"), "the other volumes are changed")) }
}

/// `deployment` has only one volume.
async fn change(deployment: &Deployment, args: &Args) -> Result<Settings, CliError> {
    if let Some(packing) = args.packing
        && let Some(change) = deployment.plan_packing(None, packing).await?
    {
        deployment.set_packing(&change).await?;
    }
    if let Some(days) = args.trash_days {
        deployment.set_trash_days(args.volume.as_deref(), days).await?;
    }
    let volume = match args.bucket.as_deref().map(split).transpose()? {
        Some((region, bucket)) => deployment.set_write_bucket(region, bucket).await?,
        None => deployment.volume_record().await?,
    };
    Ok(Settings { volume, packing: deployment.packing(None).await? })
}

fn is_on(state: &str) -> Result<bool, &'static str> {
    match state {
        "on" => Ok(true),
        "off" => Ok(false),
        _ => Err("write on or off"),
    }
}

fn split(asked: &str) -> Result<(&str, &str), CliError> {
    asked.split_once('=').ok_or_else(|| CliError::usage(format!("--bucket: {asked:?} names no region"), "write REGION=BUCKET"))
}

fn text(volume: &VolumeRecord, packing: bool) -> String {
    let mut table = Table::new(&["REGION", "ROLE", "BUCKET", "CLIENTS WRITE TO"]);
    for region in volume.present() {
        let role = match (region.state, region.cluster) {
            (RegionState::Leaving { .. }, _) => "leaving",
            (_, Some(_)) => "cluster",
            (_, None) => "data",
        };
        let first = volume.first_bucket_of(&region.name).map_or("-", |first| &first.name);
        table.row(vec![region.name.clone(), role.into(), region.address.clone(), first.into()]);
        for former in &region.former {
            table.row(vec![String::new(), "former".into(), former.address.clone(), "-".into()]);
        }
    }
    let (name, blocks) = (&volume.name, bytes(volume.block_size.into()));
    let (compression, encrypted) = (volume.compression.name(), if volume.encrypted { "  encrypted" } else { "" });
    format!(
        "{name}  blocks of {blocks}  trash_days {}  compression {compression}{encrypted}  packing {}\n{}",
        volume.trash_days,
        if packing { "on" } else { "off" },
        table.render()
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_types::{FormerBucket, Incarnation, LogIndex};

    #[test]
    fn a_bucket_without_a_region_is_refused() {
        assert!(split("us").unwrap_err().what.contains("names no region"));
    }

    #[test]
    fn the_table_shows_where_clients_write_and_former_buckets_and_regions_that_leave() {
        let mut volume = VolumeRecord::sample("demo", &["us", "eu", "ap"]);
        for region in &mut volume.regions {
            region.address = format!("file:///{}", region.name);
        }
        volume.regions[2].state = RegionState::Leaving { since: LogIndex(1) };
        volume.regions[0].writes_to = Some(volume.regions[1].id);
        let former = FormerBucket { incarnation: Incarnation(0), address: "file:///old".into(), since: LogIndex(4) };
        volume.regions[0].former.push(former);
        let said = text(&volume, false);
        let line = |of: &str| said.lines().find(|line| line.contains(of)).unwrap().split_whitespace().collect::<Vec<_>>();
        assert_eq!(line("file:///us"), ["us", "cluster", "file:///us", "eu"]);
        assert_eq!(line("file:///old"), ["former", "file:///old", "-"]);
        assert_eq!(line("file:///ap")[1], "leaving");
    }
}
