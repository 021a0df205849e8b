//! The role of a cluster in its volume.

use serde::{Deserialize, Serialize};
use std::fmt;

/// The role of a cluster in its volume. Each cluster derives it from its own state and reports it to others (laws 8, 19, 21).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// The cluster has no volume yet.
    #[default]
    Unassigned,
    /// The cluster applies the changes of clients. It started the newest epoch of its history.
    Primary,
    /// The cluster is the primary, but refuses changes until the next epoch starts.
    Frozen,
    /// The cluster was the primary, and has committed that another cluster started a newer epoch, which lacks some of
    /// its entries. It serves nobody until an operator lets it rejoin.
    Fenced,
    /// The cluster follows the primary's changelog.
    Mirror,
    /// The cluster was a mirror, and has committed its own retirement. It serves nobody, and never starts an epoch (law 14).
    Retired,
}

impl Role {
    /// Whether the cluster is the volume's primary. A frozen primary counts: it refuses changes, but still feeds its mirrors.
    pub fn is_primary(self) -> bool {
        matches!(self, Role::Primary | Role::Frozen)
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Role::Unassigned => "unassigned",
            Role::Primary => "primary",
            Role::Frozen => "frozen",
            Role::Fenced => "fenced",
            Role::Mirror => "mirror",
            Role::Retired => "retired",
        })
    }
}
