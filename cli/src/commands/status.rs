//! `farshore status`.

use super::lag;
use crate::deployment_args::DeploymentArgs;
use crate::error::{Done, EXIT_DONE, EXIT_FAILED, EXIT_LATE};
use crate::output::{print, print_json};
use crate::render;
use crate::world::process;
use farshore_control::internal::observe::{Observer, is_broken, overall, why_not_serving};
use farshore_control::internal::silence;
use farshore_control::internal::workers::nobody_copies;
use farshore_wire::parts::{Part, stopped};
use farshore_wire::roles::NodeRole;
use farshore_wire::view::{LagView, NodeView, StatusView};

#[derive(Debug, clap::Args)]
pub struct Args {
    /// The volume [default: the topology's first one; the exit code then covers all]
    pub volume: Option<String>,
    #[command(flatten)]
    pub world: DeploymentArgs,
    /// Exit with 0 when all is well, 3 when something is broken or late, 4 when something is not known
    #[arg(long)]
    pub check: bool,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

pub const HELP: &str = "\
The exit code is 1 when something is broken: a node or a bucket does not answer, a node has lost data and has no vote yet, a bucket refuses requests, writes, reads or copies fail, \
blocks are damaged, nobody copies the blocks that a region lacks, a client that keeps changes back is lost, a part has stopped, a region has diverged, is frozen or fenced, a cluster has no leader, the primary does not serve, or there are two. \
A region that is only late does not count, nor does a console that has stopped. With --check they do.";

/// Prints all that is known, even if something is broken.
pub async fn run(args: Args) -> Done {
    let world = args.world.location().with_volume(args.volume.as_deref()).await?;
    let observers = silence::checked_volumes(&world, args.volume.as_deref()).await?;
    let (observer, further) = observers.split_first().expect("every topology has a volume");
    silence::check_token(&world, observer).await?;
    let status = async |observer: &Observer| observer.status(|name| process::alive(&world.dir, name).map(|file| file.pid)).await;
    let mut view = status(observer).await;
    for node in view.nodes.iter_mut().filter(|node| node.role == NodeRole::Down) {
        node.trouble = process::end_of(&world.dir, &node.name);
    }
    let silence = super::console::silence(&world);
    view.notices.extend(silence.clone());
    if args.json {
        print_json(&view);
    } else {
        print(&render::status(&view));
    }
    let exit_code = |view: &StatusView, lag: &LagView| {
        let broken =
            view.nodes.iter().any(is_out) || is_broken(&view.verdicts) || nobody_copies(lag) || why_not_serving(lag).is_some();
        match args.check {
            false if broken => EXIT_FAILED,
            false => EXIT_DONE,
            // While the primary does not answer, more may be broken than is known, so the result is "unknown".
            true if (broken || silence.is_some() || !view.vacant.is_empty()) && !lag.stale => EXIT_LATE,
            true => lag::checked(overall(lag)),
        }
    };
    let check = async |observer: &Observer| {
        let (other, lag) = (status(observer).await, observer.lag());
        let is_shown = |node: &NodeView| view.nodes.iter().any(|shown| shown.name == node.name && is_out(shown));
        let node = other.nodes.iter().find(|node| is_out(node) && !is_shown(node));
        (exit_code(&other, &lag), lag::concern(&lag).or(node.map(|node| format!("the node {} does not work", node.name))))
    };
    Ok(lag::with_further_volumes("status", (exit_code(&view, &observer.lag()), further), check).await)
}

/// A mirror's other parts may only be waiting for the primary. The verdicts distinguish that from a stall.
fn is_out(node: &NodeView) -> bool {
    node.role == NodeRole::Down
        || node.trouble.is_some()
        || stopped(&node.parts).any(|(part, _)| matches!(part, Part::Disk | Part::Reconciler | Part::Dispatcher))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn law_28_a_node_that_answers_but_has_no_vote_is_out() {
        let follower = NodeView { role: NodeRole::Follower, ..NodeView::default() };
        assert!(!is_out(&follower));
        assert!(is_out(&NodeView { trouble: Some("its directory was empty".to_owned()), ..follower }));
    }
}
