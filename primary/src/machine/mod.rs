//! A node's state: how an entry is applied to it, how it is read, and the rows that only this cluster has.

pub(crate) mod ages;
pub(crate) mod apply;
pub mod clock;
pub mod keyring;
pub mod local;
pub(crate) mod reset;
pub mod revocations;
pub(crate) mod role;
pub(crate) mod state;
pub(crate) mod store;
mod verify;
