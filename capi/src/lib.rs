//! A C interface to the client library, on which the jar for Hadoop is built. `include/farshore.h` is its manual.
//!
//! Each function copies its arguments, runs its work on the library's own runtime, and copies the result back. So no pointer of the caller
//! outlives a call, and the caller's stack may be small. No panic leaves a function (`boundary`).
//!
//! # Safety
//!
//! All functions have one contract: a pointer is null, or valid for what the header says of it.
#![allow(clippy::missing_safety_doc)]

mod accounts;
mod attributes;
mod boundary;
mod clients;
mod files;
mod names;
mod options;
mod table;

#[cfg(test)]
mod tests;
