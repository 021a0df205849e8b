//! The tests of this crate. They link the library, so that consensus is not compiled once more for them.
#![allow(clippy::unwrap_used)]

// The library does not export it, and it needs nothing else of the library.
#[path = "../../src/bucket_witness.rs"]
mod bucket_witness;
mod declared;
mod groups;
mod witness;
