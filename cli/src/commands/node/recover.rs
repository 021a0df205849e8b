//! `farshore node recover`: makes a cluster from one node whose peers are lost.

use crate::deployment_args::DeploymentArgs;
use crate::error::{CliError, Done, EXIT_DONE};
use crate::output::{bytes, note, print, print_json};
use crate::shutdown;
use farshore_control::Deployment;
use farshore_control::members::{Ahead, RecoverOptions, Recovery, Undone};
use farshore_types::counted;
use std::time::Duration;

pub const HELP: &str = "\
Begin with --dry-run: it shows what the node has and what may be lost, and prints the command. With several zones, all of them go back to where the \
lost ones stopped, and the dry run counts what each loses. A recovery cannot be undone. The node becomes \
the only member of its cluster and the volume's primary; `farshore node add` then makes it three again. The command can be interrupted and \
repeated.";

#[derive(Debug, clap::Args)]
pub struct Args {
    /// The node that has survived
    name: String,
    /// The volume, if the deployment has several; each is recovered by itself
    #[arg(long, value_name = "VOLUME")]
    volume: Option<String>,
    /// Only say what would be kept, and what may be lost
    #[arg(long)]
    dry_run: bool,
    /// A silent node, region or bucket (`bucket-REGION`) of which you know that it serves nobody; each one must be named
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    confirm_dead: Vec<String>,
    /// Go on although another region is the primary, or another node or region has more entries
    #[arg(long)]
    force: bool,
    /// Longest wait for the node; repeat the command to wait longer
    #[arg(id = "timeout", long = "timeout", default_value = "10m", value_name = "DURATION", value_parser = crate::moment::duration)]
    _timeout: Duration,
    #[command(flatten)]
    world: DeploymentArgs,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

pub async fn run(args: Args) -> Done {
    let mut deployment = args.world.location_for(args.json).running()?;
    if let Some(volume) = &args.volume {
        note_other_volumes(&deployment, &args.name, volume)?;
        deployment = deployment.for_volume(Some(volume))?;
    }
    let is_standby = deployment.node(&args.name)?.region.standby_kind(&args.name).is_some();
    let options = RecoverOptions { node: args.name, dry_run: args.dry_run, confirm_dead: args.confirm_dead, force: args.force };
    let mend = "the node finishes what it has begun; see `farshore status`, or repeat the command".to_owned();
    let report = tokio::select! {
        report = Box::pin(deployment.recover(&options)) => report?,
        interrupted = shutdown::interrupted() => return Err(CliError { mend, ..interrupted }),
    };
    if args.json {
        print_json(&report);
    } else if report.was_recovered {
        print(&format!("{} is recovered already, since epoch {}\n{}", report.node, report.epoch, next_steps(&report)));
    } else {
        print(&render(&report, args.volume.as_deref(), options.force));
    }
    if is_standby && !args.json && !report.dry_run {
        print(&format!("to declare it a voter, for a lost node: farshore node replace LOST --with {}\n", report.node));
    }
    Ok(EXIT_DONE)
}

/// The advice of a recovery knows only one volume. `node add` and `mirror remove` need all volumes of the region to be ready.
fn note_other_volumes(deployment: &Deployment, node: &str, volume: &str) -> Result<(), CliError> {
    let region = &deployment.node(node)?.region.name;
    let has_node = |name: &&str| deployment.topology.only(name).is_some_and(|part| part.node(node).is_some());
    let names = deployment.topology.volumes().iter().map(|other| other.name.as_str());
    let others: Vec<&str> = names.filter(|name| *name != volume).filter(has_node).collect();
    if !others.is_empty() {
        note(&format!(
            "{region} also serves {}. Before any `node add` or `mirror remove`, follow \"With several volumes\" in runbooks/majority-lost.md",
            others.join(", ")
        ));
    }
    Ok(())
}

/// `named` is the value of `--volume`, which the next command needs too.
fn render(report: &Recovery, named: Option<&str>, force: bool) -> String {
    let Recovery { volume, region, node, epoch, last_index, last_time, .. } = report;
    let (is, are) = if report.dry_run { ("would be", "would be") } else { ("is", "are") };
    let mut text = format!("{node} {is} the only node of {region}, and the primary of {volume} in epoch {epoch}\n");
    if !report.removed.is_empty() {
        text += &format!("these nodes {are} taken out for good: {}\n", report.removed.join(", "));
    }
    if report.undone.is_empty() {
        text += &format!("kept: all entries up to {last_index}, of {last_time}\n");
    } else {
        text += &format!("kept: the last moment that all zones have, which is no later than {last_time}\n");
        text += &format!("later changes {are} undone in every zone, also in the healthy ones; the loss manifest lists them:\n");
        text.extend(report.undone.iter().map(|undone| format!("  zone {}: {}\n", undone.zone, amount(undone))));
    }
    text += "may be lost: whatever the other nodes committed after that, also revocations of tokens; files that they removed \
             come back, and may lack blocks\n";
    for Ahead { name, entries, .. } in &report.ahead {
        text += &format!("lost for certain: the further entries that {name} has, at least {entries}\n");
    }
    if !report.dry_run {
        return text + &next_steps(report);
    }
    format!("{text}nothing was changed; next: {}\n", command(node, named, &report.silent, force))
}

fn amount(undone: &Undone) -> String {
    let least = if undone.at_least { "at least " } else { "" };
    match (undone.operations.zip(undone.bytes), undone.entries) {
        (Some((operations, written)), _) => {
            let since = undone.since.as_ref().map(|time| format!(", since {time}")).unwrap_or_default();
            format!("{least}{}, which wrote {}{since}", counted(operations, "operation"), bytes(written))
        }
        (None, Some(entries)) => format!("{least}{} of this node", counted(entries, "entry")),
        (None, None) => "all that it has committed since then; it does not say how much that is".to_owned(),
    }
}

/// The command that does what a dry run has shown.
fn command(node: &str, volume: Option<&str>, silent: &[String], force: bool) -> String {
    let volume = volume.map(|volume| format!(" --volume {volume}")).unwrap_or_default();
    let confirm = if silent.is_empty() { String::new() } else { format!(" --confirm-dead {}", silent.join(",")) };
    format!("farshore node recover {node}{volume}{confirm}{}", if force { " --force" } else { "" })
}

fn next_steps(Recovery { volume, .. }: &Recovery) -> String {
    format!(
        "next: give two nodes of the topology empty directories, and run `farshore node add NAME` for each\n\
         then: farshore heal {volume}; farshore token list {volume}; farshore manifest show {volume}\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_after_a_dry_run_keeps_the_volume() {
        let silent = ["b".to_owned(), "c".to_owned()];
        assert_eq!(command("a", Some("more"), &silent, true), "farshore node recover a --volume more --confirm-dead b,c --force");
        assert_eq!(command("a", None, &[], false), "farshore node recover a");
    }
}
