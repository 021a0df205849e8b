//! Syncs between real directories and buckets. Volumes, other clouds and killed processes are in `chaos/live`.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "these are tests")]

mod buckets;
mod cp;
mod flags;
mod foreign;
mod memory;
mod safety;
mod support;
mod times;
