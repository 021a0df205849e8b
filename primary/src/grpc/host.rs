//! Passes a call about the node's host to whoever runs the node, and records it.

use super::routes::{Group, GroupControl, Routes};
use crate::serve::audit;
use farshore_wire::accept::Caller;
use farshore_wire::admin::AdminAnswer;
use farshore_wire::host_call::HostMessage;
use std::sync::Arc;

/// Returns the answer in JSON.
pub(super) async fn answer(
    (routes, control): (Arc<Routes>, Arc<dyn GroupControl>),
    caller: Caller,
    request: HostMessage,
) -> serde_json::Result<Vec<u8>> {
    let (answer, event) = control.answer_host(caller, request.host).await;
    if let Some(event) = event {
        let actor = audit::actor(caller, &[], None);
        for Group { node, .. } in routes.serving().into_iter().filter(|group| group.node.config.zone().is_first()) {
            node.audit_log().inspect(|log| log.record(node.host.wall_us(), [(&actor, event.clone())]));
        }
    }
    match answer {
        Ok(host) => serde_json::to_vec(&HostMessage { host }),
        Err(message) => serde_json::to_vec(&AdminAnswer::Failed { message }),
    }
}
