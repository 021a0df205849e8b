//! The ledger and its laws over the real metadata. All tests share one binary, so that it is linked once.

#![allow(clippy::unwrap_used, clippy::panic, reason = "these are tests")]

mod dispatcher;
mod fixture;
mod fullsync;
mod laws;
mod ledger;
mod plants;
mod scale;
mod scrub;
mod shared;
mod world;
