//! Builds the refusals that clients get. A refusal says what happened and what to do.

use crate::machine::state::Stopped;
use farshore_wire::v1::{Refused, refused::Kind};

impl From<Stopped> for Refused {
    fn from(stopped: Stopped) -> Self {
        refused(Kind::NotReady, stopped.to_string())
    }
}

/// Builds a refusal with an explanation.
pub fn refused(kind: Kind, text: impl Into<String>) -> Refused {
    Refused { kind: kind.into(), text: text.into(), leader: String::new() }
}

/// Refuses because this node does not lead, and names the leader if it is known.
pub fn not_leader(leader: Option<String>) -> Refused {
    let text = match &leader {
        Some(address) => format!("this node does not lead; ask {address}"),
        None => "this node does not lead, and there is no leader known: try again".to_owned(),
    };
    Refused { kind: Kind::NotLeader.into(), text, leader: leader.unwrap_or_default() }
}
