//! The client against a cluster of one node with the real state machine, and buckets in local directories.
#![allow(clippy::unwrap_used)]

mod appends;
mod faults;
mod files;
mod fs;
mod future_sizes;
mod handovers;
mod keys;
mod late_names;
mod limits;
mod lines;
mod local_creates;
mod locks;
mod lookups;
mod merging;
mod paths;
mod permissions;
mod regions;
mod server;
mod space;
mod staged;
mod steps;
mod ties;
mod times;
mod warmup;
mod worker;
mod world;
mod writeback;
mod xattrs;
