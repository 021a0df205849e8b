//! Refuses the clients that are older than the volume, or than the previous release (law 4). So every client can decode every answer.

use super::refuse::refused;
use crate::machine::state::Stopped;
use crate::node::Node;
use farshore_types::PREVIOUS_VERSION;
use farshore_wire::v1::{Refused, refused::Kind as Why};

/// Refuses a client that knows only this version.
pub fn check(node: &Node, known: u32) -> Result<(), Refused> {
    refusal(node.state.header()?.version, known).map_or(Ok(()), Err)
}

/// Ends the connections of the clients that the volume has left behind since they were admitted.
pub fn shut_out(node: &Node) -> Result<(), Stopped> {
    let (version, mut older) = (node.state.header()?.version, vec![]);
    node.registry.each(|session, client| older.extend(refusal(version, client.machine).map(|refusal| (session, refusal))));
    older.into_iter().for_each(|(session, refusal)| node.registry.refuse(session, refusal));
    Ok(())
}

/// The refusal is a denial, because clients of every release then fail their calls instead of waiting.
fn refusal(version: u32, known: u32) -> Option<Refused> {
    let needed = version.max(PREVIOUS_VERSION);
    let text = || format!("this client is too old for a volume of version {needed}: replace it with the nodes' program");
    (known < needed).then(|| refused(Why::Denied, text()))
}
