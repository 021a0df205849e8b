//! A node of a metadata cluster: ingress, consensus, apply (metadata and ledger in one transaction), changelog feed.
//!
//! The same node serves in the primary and in a mirror; `farshore-mirror` adds the tail. Everything but [`grpc`],
//! [`boot`], [`audit`], [`rest`] and [`host::OsHost`] takes clock, tasks, randomness, disk and network as arguments, so that the simulator runs the real
//! code. Only [`raft`] and [`Node::start`] know the type of the runtime.

pub mod admin;
mod config;
mod consensus;
#[cfg(test)]
mod fake;
pub mod grpc;
mod heartbeats;
pub mod host;
mod machine;
mod node;
pub mod plant;
mod reconcile;
mod replicate;
pub mod rest;
mod serve;
mod start;
pub mod telemetry;
pub mod zones;

pub use config::NodeConfig;
pub use consensus::peers::{Peers, REMOVED};
pub use consensus::raft::{ConfirmAsk, Pending, StartError};
pub use consensus::{boot, members, raft, voting};
pub use farshore_types::MACHINE_VERSION;
pub use machine::apply::{ApplyContext, ApplyError, Effect, apply};
pub use machine::proposal::{Proposal, ProposalError, ProposeError};
pub use machine::reset::{Announced, staged};
pub use machine::role::{newest_lineage, role};
pub use machine::state::{State, Stopped};
pub use machine::store::SharedStore;
pub use machine::{clock, keyring, local, revocations};
pub use node::Node;
pub use replicate::backup::BackupScrub;
pub use replicate::observe::{MirrorStatus, Observations, SILENT_US, UpstreamStatus};
pub use replicate::snapshot_feed::Rows;
pub use replicate::{handover, sources};
pub use serve::{audit, block_rights, ingress};
pub use start::NodeParts;
