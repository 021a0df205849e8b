//! Worlds with clones of trees, snapshots, quotas that refuse, and repairs, on top of all that a mixed world has.
//!
//! `actors` makes these things happen, `truth` notes what each entry of a primary has done, and `checks` compares every cluster and
//! the manifest with that. Other worlds draw no dice for any of it.

mod actors;
mod checks;
mod listing;
mod truth;

pub use actors::{is_cloned, next_of_tree_clone};
pub use truth::Trees;
