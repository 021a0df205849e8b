//! Refuses an operator's program from before zones on a volume that has several, because it would take zone 0 for the whole (law 28).

use super::routes::Routes;
use farshore_wire::admin::AdminCall;
use farshore_wire::admin_client::KNOWS_ZONES;
use farshore_wire::host_call::HostMessage;
use farshore_wire::v1::AdminRequest;
use tonic::{Request, Status};

const REFUSAL: &str =
    "the volume has several zones, and this program would see only the first; use a farshore program of the nodes' release";

pub(super) fn check(routes: &Routes, request: &Request<AdminRequest>) -> Result<(), Status> {
    if request.metadata().contains_key(KNOWS_ZONES) {
        return Ok(());
    }
    let AdminRequest { header, call } = request.get_ref();
    // A node with one group also gets the calls that start or remove another volume there.
    let group =
        routes.find(header.as_ref()).ok().filter(|it| header.as_ref().is_some_and(|to| to.volume == it.node.config.volume));
    let has_zones = group.is_some_and(|it| it.node.state.header().is_ok_and(|header| header.zones.is_some()));
    if has_zones && !is_harmless(call) { Err(Status::failed_precondition(REFUSAL)) } else { Ok(()) }
}

/// The calls that concern a node and not its volume, those that find the primary, and those that an urgent revocation needs.
fn is_harmless(call: &[u8]) -> bool {
    use AdminCall::{Clock, Examine, Groups, Health, NodeLog, TokenRevoke, Tokens, Topology, Volume};
    match serde_json::from_slice::<AdminCall>(call) {
        Ok(call) => {
            matches!(call, Health | Clock | Examine | Groups | NodeLog { .. } | Volume | Topology | Tokens | TokenRevoke { .. })
        }
        Err(_) => serde_json::from_slice::<HostMessage>(call).is_ok(),
    }
}
