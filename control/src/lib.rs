//! The library that an operator's tool uses. The command line and the console both call it.
//!
//! A [`Location`] finds a [`Deployment`], whose methods are the operations. An operation prints nothing, and reads no terminal. It
//! returns a typed result or an [`Error`], and tells the callback of its [`Context`] how far it is.
//!
//! The clusters make and store all decisions. So a caller may drop an operation at any point, and repeat it to go on.

pub mod apply;
pub mod audit;
pub mod backup;
mod bucket_name;
pub mod buckets;
pub mod certificate;
mod config;
pub mod connect;
mod context;
pub mod deployment;
pub mod doctor;
pub mod drafts;
mod error;
#[cfg(test)]
mod fake_nodes;
pub mod handover;
pub mod heal;
pub mod input;
pub mod members;
pub mod observe;
pub mod plan;
pub mod progress;
pub mod regions;
pub mod replication;
pub mod silence;
pub mod supervisor;
pub mod text;
pub mod token;
pub mod upgrade;
mod volume_error;
pub mod wait;

pub use context::Context;
pub use deployment::{Deployment, Directory, Location};
pub use error::{Error, ErrorKind, io_error, io_failed};
pub use volume_error::volume_error;
