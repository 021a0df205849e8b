//! A node's state: how an entry is applied to it, how it is read, and the rows that only this cluster has.

pub(crate) mod ages;
pub(crate) mod apply;
pub(crate) mod boundaries;
pub mod clock;
pub mod history;
pub mod keyring;
pub mod local;
pub mod losses;
pub(crate) mod member;
pub(crate) mod proposal;
pub(crate) mod reset;
pub(crate) mod response;
pub mod revocations;
pub(crate) mod role;
pub(crate) mod state;
pub(crate) mod store;
mod verify;
