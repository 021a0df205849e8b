//! What a node does for clients: their connections, rights, sessions and caches, and the record of what they did.

pub(crate) mod access;
pub mod audit;
pub mod block_rights;
pub(crate) mod cache_groups;
pub mod ingress;
pub(crate) mod merges;
pub(crate) mod orphans;
pub(crate) mod promises;
pub(crate) mod repacks;
pub(crate) mod reports;
pub(crate) mod shown;
