//! Scenarios with real processes. They share one test binary, so that it is linked once.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "these are tests")]

mod access;
mod apply;
mod buckets;
mod clouds;
mod commands;
mod console;
mod data_region;
mod demo;
mod disks;
mod doctor;
mod documents;
mod field;
mod handovers;
mod heal;
mod health;
mod hostile;
mod hosts;
mod interface;
mod jobs;
mod keeping;
mod kills;
mod lag;
mod leases;
mod linear;
mod lines;
mod local;
mod measure;
mod members;
mod mirror;
mod mishaps;
mod once;
mod posix;
mod power;
mod restart;
mod rewind;
mod rolling_upgrade;
mod sample_5e5fe75;
mod sample_7dc3be6;
mod sessions;
mod small_writes;
mod snapshots;
mod waits;
mod warmup;
