//! The library that an operator's tool uses. The command line and the console both call it.
//!
//! A [`Location`] finds a [`Deployment`], whose methods are the operations. An operation prints nothing, and reads no terminal. It
//! returns a typed result or an [`Error`], and tells the callback of its [`Context`] how far it is.
//!
//! The clusters make and store all decisions. So a caller may drop an operation at any point, and repeat it to go on.
//!
//! The modules have the options and the results of the operations. This example is a file in `control/examples`, and the tests run it against
//! a real deployment.
//!
#![doc = concat!("```no_run\n", include_str!("../examples/snapshot.rs"), "```")]

mod anchors;
pub mod apply;
pub mod audit;
pub mod backup;
mod bucket_name;
mod buckets;
mod caller;
pub mod certificate;
pub mod check;
mod clones;
mod config;
mod connect;
mod context;
mod credentials;
mod deployment;
pub mod doctor;
mod drafts;
mod enrollment;
mod error;
mod exit;
#[cfg(test)]
mod fake_nodes;
pub mod handover;
pub mod heal;
#[doc(hidden)]
pub mod internal;
mod journals;
pub mod keys;
pub mod members;
mod observe;
pub mod packing;
mod periodic;
pub mod plan;
pub mod progress;
pub mod quotas;
pub mod regions;
pub mod replication;
mod setup;
mod silence;
pub mod snapshots;
#[cfg(test)]
mod spawnable;
pub mod supervisor;
mod text;
pub mod token;
pub mod trash;
pub mod upgrade;
mod volume_error;
pub mod volumes;
mod wait;
mod workers;
pub mod zones;

pub use context::Context;
pub use deployment::{Deployment, Directory, Location};
pub use error::{Error, ErrorKind};

use error::io_error;
use volume_error::volume_error;
