//! The console: the operator's pages, their API, `/metrics`, and a memory of what happened.
//!
//! Merges the clusters' answers into one view ([`observe`]), which the command line shows as well. Every figure has an observer and an
//! age. An unknown figure is `null` in JSON, an absent series in `/metrics` and a grey cell on the page, never 0 (law 28).
//!
//! An operator's action calls the same operation of `farshore-control` as its command does (decision 0096).

mod actions;
mod assets;
mod bearer;
pub mod bounded;
pub mod events;
mod history;
pub mod http;
mod keys;
mod login;
mod metrics;
mod poller;
mod webhook;

pub use farshore_control::internal::observe;
pub use http::{ConsoleConfig, ConsoleOptions, serve, serve_deployment};
pub use login::{LINK_PATH, Login, OPERATOR_CODE};
pub use poller::last_poll_us;
pub use webhook::Post;
