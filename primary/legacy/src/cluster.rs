//! Finds the newest state of one cluster in the directories of its nodes.
//!
//! The release stored no commit index, so Raft's rule for elections decides. A log that is at least as new as those of a majority has
//! every committed entry. Its other entries are applied too, as they would be if that node were elected.

use crate::node::OldNode;
use crate::replay::{self, Replayed};
use crate::{Deployment, Error};
use farshore_primary::raft::types::Membership;
use farshore_types::topology::RegionSpec;

/// The state after the cluster's last entry; `None` if no node has ever had an entry. Adds what it could not use to `skipped`.
pub fn recover(deployment: &Deployment, region: &RegionSpec, skipped: &mut Vec<String>) -> Result<Option<Replayed>, Error> {
    let volume = &deployment.topology.volumes()[0].name;
    let mut nodes = Vec::new();
    for directory in region.nodes.iter().map(|node| deployment.nodes.join(&node.name)) {
        match OldNode::open(&directory, volume) {
            Ok(node) => nodes.push(node),
            // A node without a vote has never taken part in a cluster.
            Err(_) if !deployment.is_founded && !directory.join("log/vote").exists() => {}
            Err(error) => skipped.push(error.to_string()),
        }
    }
    if skipped.is_empty() && nodes.iter().all(|node| node.last.is_none()) {
        return Ok(None);
    }
    nodes.sort_by_key(|node| std::cmp::Reverse(node.last));
    for node in &nodes {
        for base in node.bases() {
            match replay::run(deployment, region, node, &base) {
                Ok(replayed) if is_electable(node, &nodes, &replayed.membership) => return Ok(Some(replayed)),
                Ok(_) => {
                    skipped
                        .push(format!("{}: no majority of intact logs shows that its log is complete", node.directory.display()));
                    break;
                }
                Err(Error::Unreadable(why)) if why.contains(&*base.path().to_string_lossy()) => skipped.push(why),
                Err(Error::Unreadable(why)) => skipped.push(format!("{}: {why}", base.path().display())),
                Err(error) => return Err(error),
            }
        }
    }
    let reasons = std::mem::take(skipped).join("\n");
    Err(Error::Unreadable(format!("the state of {} cannot be recovered:\n{reasons}", region.name)))
}

/// Whether a majority of the voters are intact and would vote for the candidate. While the membership changes, both of its sets count.
fn is_electable(candidate: &OldNode, intact: &[OldNode], membership: &Membership) -> bool {
    let sets = membership.get_joint_config();
    let votes = |id: &&u64| intact.iter().any(|node| node.id.0 == **id && node.last <= candidate.last);
    !sets.is_empty() && sets.iter().all(|voters| 2 * voters.iter().filter(votes).count() > voters.len())
}
