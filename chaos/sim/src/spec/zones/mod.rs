//! The rules between the zones of a volume (decision 0145). The simulator runs the real nodes with [`cuts`], [`sessions`] and
//! [`switchover`]. No node implements [`names`] or [`shares`].
//!
//! A zone is one process whose commits are atomic and durable. [`cuts`] shows that a cut has the causes of all its effects, and the other
//! specifications rely on that.

pub mod cuts;
pub mod leases;
pub mod names;
pub mod sessions;
pub mod shares;
pub mod switchover;
