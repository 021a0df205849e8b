//! Shuts out the clients that lack a feature which the volume requires.

use super::refuse::refused;
use crate::node::Node;
use farshore_types::{Capabilities, FIRST_VERSION, Features};
use farshore_wire::v1::{Hello, Refused, refused::Kind as Why};

/// What a client says that it can do.
pub fn of(hello: &Hello) -> Capabilities {
    Capabilities { version: hello.machine.max(FIRST_VERSION), features: Features(hello.features) }
}

/// Refuses a client that lacks a required feature.
pub fn check(node: &Node, client: Capabilities) -> Result<(), Refused> {
    refusal(node.state.read(farshore_meta::settings)?.required_features, client).map_or(Ok(()), Err)
}

/// Ends the connections of the clients that lack one of these features.
pub fn shut_out(node: &Node, required: Features) {
    let mut lacking = vec![];
    node.registry
        .each(|session, client| lacking.extend(refusal(required, client.capabilities).map(|refusal| (session, refusal))));
    lacking.into_iter().for_each(|(session, refusal)| node.registry.refuse(session, refusal));
}

/// The refusal is a denial, because clients of every version then fail their calls instead of waiting.
fn refusal(required: Features, client: Capabilities) -> Option<Refused> {
    let lacking = required.without(client.features);
    let text = || format!("the volume requires the feature {lacking}, which this client lacks: upgrade the client's program");
    (!lacking.is_empty()).then(|| refused(Why::Denied, text()))
}
