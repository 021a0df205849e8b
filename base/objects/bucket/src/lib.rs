//! The embedded S3 server: one bucket in one directory, for a region without a cloud, for tests and demonstrations.
//!
//! Owns the protocol: requests, signatures, listings, multipart uploads. [`farshore_objects::store`] stores the objects. The
//! server uses its directory alone, so every object that a client sees is durable. Before it answers with success, the file and
//! its directory are fsynced (law 24). One key pair has all rights, and one that is derived from it only reads.
//!
//! This crate is separate from `farshore-objects`, so that clients do not link a server.

mod answer;
mod body;
mod connections;
mod error;
mod keys;
mod listing;
mod multipart;
mod server;
mod service;

pub use error::ServeError;
pub use farshore_objects::read_only_keys;
pub use server::{BucketConfig, Server, serve};
