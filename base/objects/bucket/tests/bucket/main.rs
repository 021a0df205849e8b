//! The embedded server, with Amazon's own SDK as its client. All tests share one binary, so that it is linked once.

#![allow(clippy::unwrap_used, clippy::panic, reason = "these are tests")]

mod common;
mod life;
mod protocol;
