//! The console: a lag page, a read-only REST API, and `/metrics`.
//!
//! Merges the clusters' answers into one view ([`observe`]), which the command line shows as well. Never changes anything in a
//! cluster. Every figure has an observer and an age. An unknown figure is `null` in JSON, an absent series in `/metrics` and a
//! grey cell on the page, never 0 (law 28).

pub mod bounded;
mod clock;
pub mod http;
mod login;
mod metrics;
pub mod observe;

pub use http::{ConsoleConfig, serve};
pub use login::{LINK_PATH, Login};
