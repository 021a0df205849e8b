//! Whole nodes in this process. `farshore-primary-tokio` starts them, because consensus takes a minute to compile.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on stops here")]

mod clocks;
mod divergence;
mod frozen;
mod handover;
mod lines;
mod node;
mod promises;
mod storage;
