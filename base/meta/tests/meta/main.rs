//! The state machine by its public API. All tests share one binary, so that it is linked once.

#![allow(clippy::unwrap_used, clippy::panic, reason = "these are tests")]

mod admission;
mod atime;
mod clock;
mod clones;
mod codecs;
mod damage;
mod determinism;
mod dump;
mod exactly_once;
mod golden;
mod handover;
mod imports;
mod jobs;
mod journals;
mod kv;
mod leases;
mod load;
mod locks;
mod merge;
mod model;
mod names;
mod namespace;
mod packs;
mod parts;
mod quotas;
mod recount;
mod region;
mod regions;
mod retrace;
mod rewind;
mod scopes;
mod sharing;
mod slices;
mod snapshots;
mod space;
mod staged;
mod support;
mod together;
mod tokens;
mod trash;
mod upkeep;
mod versions;
mod xattrs;
