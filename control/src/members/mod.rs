//! Changes which nodes a region's cluster has, restarts nodes, and recovers a cluster that has lost its majority.
//!
//! The topology declares the nodes, and the membership is the cluster's own state. The operator edits the topology first. These
//! operations then reconcile the cluster with it. They choose each step by the present state, so they can be interrupted and repeated.

pub(crate) mod change;
mod lost_join;
mod majority;
mod plan;
mod recover;
pub(crate) mod restart;
mod standby;

pub use change::MembersChanged;
pub use recover::{Ahead, RecoverOptions, Recovery, Undone};
pub use restart::{Restarted, Restarts};
