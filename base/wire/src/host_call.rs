//! The envelope of a call about a node's host, and not about one of its volumes.
//!
//! It travels like an operator's call. `farshore-control` has the requests and the answers, which the listener only passes on.

use serde::{Deserialize, Serialize};

/// A request or an answer.
#[derive(Serialize, Deserialize)]
pub struct HostMessage {
    pub host: serde_json::Value,
}
