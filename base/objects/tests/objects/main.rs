//! Buckets by their public API. All tests share one binary, so that it is linked once.

#![allow(clippy::unwrap_used, clippy::panic, reason = "these are tests")]

mod access;
mod amazon;
mod chain;
mod conformance;
mod directory;
mod foreign;
mod lines;
mod moto;
mod quirks;
mod servers;
