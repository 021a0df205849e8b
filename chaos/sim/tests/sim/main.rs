//! Simulated worlds from seeds. All tests share one binary, so that it is linked once.

#![allow(clippy::unwrap_used, clippy::panic, reason = "these are tests")]

mod broken_rules;
mod cut_off;
mod determinism;
mod handovers;
mod linear;
mod mixed;
mod packs;
mod plants;
mod regions;
mod resting;
mod rotting;
mod scripted;
mod spec;
mod standby;
mod trees;
mod upgrade;
mod upkeep;
mod worlds;
mod zones;
