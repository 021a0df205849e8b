//! A node of a metadata cluster: ingress, consensus, apply (metadata and ledger in one transaction), changelog feed.
//!
//! The same node serves in the primary and in a mirror; `farshore-mirror` adds the tail. Everything but [`grpc`],
//! [`boot`], [`audit`], [`rest`] and [`host::OsHost`] takes clock, tasks, randomness, disk and network as arguments, so that the simulator runs the real
//! code. Only consensus ([`raft`]) knows the type of the runtime.

mod access;
pub mod admin;
mod ages;
mod apply;
pub mod audit;
mod backup;
pub mod boot;
mod cache_groups;
pub mod clock;
mod dispatch;
#[cfg(test)]
mod fake;
mod feed;
pub mod grpc;
pub mod handover;
mod heal;
mod heartbeats;
pub mod host;
pub mod ingress;
pub mod keyring;
mod ledgers;
mod listing;
pub mod local;
pub mod members;
mod merges;
mod node;
mod observe;
mod orphans;
mod peers;
pub mod plant;
mod promises;
mod proposal;
pub mod raft;
mod reconcile;
mod reports;
mod reset;
pub mod rest;
pub mod revocations;
mod role;
mod scheduler;
mod shared_log;
mod snapshot_feed;
pub mod sources;
mod state;
mod store;
pub mod telemetry;
pub mod voting;
mod walk;

pub use apply::{ApplyContext, ApplyError, Effect, apply};
pub use farshore_types::MACHINE_VERSION;
pub use node::{Node, NodeConfig, NodeParts};
pub use observe::{MirrorStatus, Observations, SILENT_US, UpstreamStatus};
pub use peers::{Peers, REMOVED};
pub use proposal::{Proposal, ProposalError};
pub use raft::{ConfirmAsk, Pending, ProposeError, StartError};
pub use reset::{Announced, staged};
pub use role::{newest_lineage, role};
pub use snapshot_feed::Rows;
pub use state::{State, Stopped};
pub use store::SharedStore;
