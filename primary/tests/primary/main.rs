//! A node's state, checkpoints and start by their public API. All tests share one binary, so that it is linked once.

#![allow(clippy::unwrap_used, clippy::panic, reason = "these are tests")]

mod apply;
mod boot;
mod checkpoints;
mod cluster;
mod golden;
mod handover;
mod support;
