//! Compares what a client has seen with this cluster's chain (laws 9, 19).
//!
//! A client cannot prove what it says. So its word halts a primary only if it may work on the whole volume, since such a client can
//! destroy every block anyway. Any other client is refused alone.

use super::admission::check_gate;
use super::refuse::refused;
use crate::consensus::raft::ProposeError;
use crate::machine::history::{Evidence, Mark};
use crate::machine::role::Tenure;
use crate::node::Node;
use farshore_types::{Chain, Grant, LogIndex, Role, SessionId, SliceId};
use farshore_wire::v1::{Block, Hello, Refused, refused::Kind as Why};

fn chain_of(hello: &Hello) -> Option<Chain> {
    <[u8; 32]>::try_from(&hello.chain[..]).ok().filter(|_| hello.epoch_number > 0).map(Chain)
}

fn not_ready(error: ProposeError) -> Refused {
    refused(Why::NotReady, error.to_string())
}

/// Halts the primary, and refuses the client, if the client has seen entries of the present epoch that are not here.
pub async fn check_primary(node: &Node, hello: &Hello, grant: &Grant, tenure: Tenure) -> Result<(), Refused> {
    let (rank, epoch) = (tenure.rank, tenure.rank.epoch);
    if !grant.may_work() || (hello.epoch_number, hello.epoch_cluster) != (epoch.number, u32::from(epoch.cluster.0)) {
        return Ok(());
    }
    for (index, chain) in [(hello.highest_index, None), (hello.chain_index, chain_of(hello))] {
        if node.check_mark(Mark { rank, index: LogIndex(index), chain }, Evidence::Client).await.map_err(not_ready)? {
            return check_gate(node, tenure);
        }
    }
    Ok(())
}

/// Whether the client comes from another history of the same epoch, in which the same inode numbers name other files. This node must have
/// reached the client's index. If the chain there is trimmed, a writer is trusted across a failover only if its session exists here.
pub fn is_of_other_branch(node: &Node, hello: &Hello, session: SessionId) -> Result<bool, Refused> {
    let (Some(theirs), index) = (chain_of(hello), LogIndex(hello.chain_index)) else { return Ok(false) };
    if let Some(ours) = node.chain_at(index)? {
        return Ok(ours != theirs);
    }
    let lineage = node.state.header()?.lineage;
    let has_failed_over = lineage.at(index).is_some_and(|epoch| epoch.failovers < lineage.rank().failovers);
    Ok(has_failed_over && hello.resumes && node.state.read(|kv| farshore_meta::session(kv, session))?.is_none())
}

/// Halts the primary if an upload has met another object under a slice id of the present epoch.
pub async fn check_conflicts(node: &Node, blocks: &[Block], grant: &Grant, tenure: Tenure) -> Result<(), Refused> {
    if blocks.is_empty() || !grant.may_work() || tenure.role != Role::Primary {
        return Ok(());
    }
    let header = node.state.header()?;
    let is_ours = |id: SliceId| id.slot() == header.slot && header.has_issued(id);
    if header.lineage.rank() == tenure.rank && blocks.iter().any(|block| is_ours(SliceId(block.slice))) {
        node.halt(tenure.rank, Evidence::Bucket).await.map_err(not_ready)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake;
    use farshore_types::Access;
    use farshore_wire::admin::{AdminAnswer, AdminCall};

    #[tokio::test]
    async fn law_19_only_a_client_that_may_work_halts_a_primary_and_any_client_of_another_branch_is_stale() {
        let (node, _) = fake::node(0);
        assert_eq!(node.admin(AdminCall::Format { volume: fake::volume() }).await, AdminAnswer::Done);
        let (header, tenure, session) = (node.state.header().unwrap(), node.state.tenure().unwrap(), SessionId([1; 16]));
        let (index, chain) = (header.index.0, header.chain.0.to_vec().into());
        let same = Hello { epoch_number: 1, highest_index: index, chain_index: index, chain, ..Hello::default() };
        let other = Hello { chain: vec![7; 32].into(), ..same.clone() };
        let ahead = Hello { highest_index: index + 1, ..same.clone() };
        assert_eq!([&same, &other].map(|hello| is_of_other_branch(&node, hello, session).unwrap()), [false, true]);
        let reader = Grant { access: Access::ReadOnly, ..Grant::ALL };
        for (hello, grant) in [(&same, Grant::ALL), (&other, reader), (&ahead, reader)] {
            assert_eq!(check_primary(&node, hello, &grant, tenure).await, Ok(()));
        }
        let unissued = [Block { slice: header.slot.id(header.next_slice), index: 0, size: 1 }];
        assert_eq!(check_conflicts(&node, &unissued, &Grant::ALL, tenure).await, Ok(()));
        assert_eq!(node.has_halted(), Ok(false));
        assert!(check_primary(&node, &other, &Grant::ALL, tenure).await.unwrap_err().text.contains("a client has seen"));
        assert_eq!(node.state.read(crate::machine::history::halted), Ok(Some(Evidence::Client)));
    }
}
