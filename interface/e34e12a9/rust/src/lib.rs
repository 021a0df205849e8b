//! A program that was written against release e34e12a9, and is never edited. If it no longer compiles, users' programs do not either.
//!
//! It uses all that `cargo doc` shows of `farshore-client` and `farshore-control` in that release, and the types that their signatures,
//! fields and variants lead to. It builds every open struct by a literal, matches every open enum exhaustively, implements every trait,
//! and calls every function. `forms` explains the macros. Nothing here is public or runs, so the compiler checks it and generates no code.

// Neither a deprecation nor a later lint may force an edit.
#![allow(warnings, unused, deprecated, clippy::all, clippy::pedantic, clippy::restriction)]

#[macro_use]
mod forms;
mod names;
mod of_client_1;
mod of_client_2;
mod of_client_3;
mod of_control_1;
mod of_control_2;
mod of_control_3;
mod of_others;
mod of_types_1;
mod of_types_2;
mod of_wire_1;
mod of_wire_2;
