//! The library that an operator's tool uses. The command line and the console both call it.
//!
//! A [`Location`] finds a [`Deployment`], whose methods are the operations. An operation prints nothing, and reads no terminal. It
//! returns a typed result or an [`Error`], and tells the callback of its [`Context`] how far it is.
//!
//! The clusters make and store all decisions. So a caller may drop an operation at any point, and repeat it to go on.
//!
//! Modules that this manual does not show are shared with the command line and the node, and may change in any release.

mod anchors;
pub mod apply;
pub mod audit;
pub mod backup;
mod bucket_name;
mod buckets;
pub mod certificate;
pub mod check;
pub mod clones;
mod config;
pub mod connect;
mod context;
#[doc(hidden)]
pub mod credentials;
pub mod deployment;
pub mod doctor;
#[doc(hidden)]
pub mod drafts;
#[doc(hidden)]
pub mod enrollment;
mod error;
#[doc(hidden)]
pub mod exit;
#[cfg(test)]
mod fake_nodes;
pub mod handover;
pub mod heal;
#[doc(hidden)]
pub mod journals;
pub mod keys;
pub mod members;
pub mod observe;
pub mod packing;
#[doc(hidden)]
pub mod periodic;
pub mod plan;
pub mod progress;
pub mod quotas;
pub mod regions;
pub mod replication;
#[doc(hidden)]
pub mod silence;
pub mod snapshots;
#[cfg(test)]
mod spawnable;
pub mod supervisor;
#[doc(hidden)]
pub mod text;
pub mod token;
pub mod trash;
pub mod upgrade;
mod volume_error;
pub mod volumes;
pub mod wait;
pub mod workers;
pub mod zones;

#[doc(hidden)]
pub use buckets::is_stored_whole;
pub use context::Context;
pub use deployment::{Deployment, Directory, Location};
pub use error::{Error, ErrorKind, io_error, io_failed};
pub use volume_error::volume_error;
#[doc(hidden)]
pub use volume_error::with_quota;
