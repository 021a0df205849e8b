//! Mounts in all regions, against the clusters' marks and promises.
//!
//! Each mount runs the client's real state machines. Its programs write and read files in zone 0, and record a history.

mod journal;
mod mount;
mod mounts;
mod reader;
mod scenes;
mod script;
mod session;
mod writer;

pub use mounts::Mounts;
pub use scenes::Scene;
pub use script::{Client, Role, everybody, strict};
