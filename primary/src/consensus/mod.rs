//! How the nodes of a cluster agree on one log: Raft, its members and votes, and the start and repair of a node's files.

pub mod boot;
pub(crate) mod heal;
pub mod members;
pub(crate) mod peers;
pub(crate) mod proposal;
pub mod raft;
pub mod rest;
pub(crate) mod shared_log;
pub mod voting;
