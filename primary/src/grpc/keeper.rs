//! Passes the call of a client without a bucket's credentials to the node's keeper, if the node leads and the client's token is valid.

use crate::node::Node;
use crate::serve::access::Principal;
use crate::serve::block_rights::BlockRights;
use farshore_types::Role;
use farshore_wire::v1::{KeeperReply, KeeperRequest};
use std::sync::Arc;
use tonic::Status;

pub(super) async fn answer(
    node: Arc<Node>,
    caller: Result<Principal, String>,
    request: KeeperRequest,
) -> Result<KeeperReply, Status> {
    // A leader that is cut off from its cluster would miss revocations.
    let leads = node.consensus.hears_quorum() || (node.consensus.is_leader() && node.consensus.prove_lead().await.is_ok());
    let keeper = node.operators.keeper.get().filter(|_| leads).ok_or_else(|| Status::unavailable("this node does not lead"))?;
    let tenure = node.state.tenure().map_err(|stopped| Status::unavailable(stopped.to_string()))?;
    let is_primary = tenure.role == Role::Primary && node.closed(tenure.rank).is_none();
    let empty = KeeperReply { is_primary, ..Default::default() };
    Ok(match caller {
        // A mirror that is behind may not have the token yet, and still tells that it leads.
        _ if request.call.is_empty() => empty,
        Err(denied) => KeeperReply { denied, ..empty },
        Ok(caller) => {
            let (reply, data) = keeper(BlockRights::of(node.clone(), caller), request.call, request.data).await;
            KeeperReply { reply, data, ..empty }
        }
    })
}
