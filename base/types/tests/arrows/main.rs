//! Checks the repository itself: dependencies between crates (`arrows`) and between the client's modules (`floors`), forbidden text
//! and other rules for files (`tidy`), links and indexes of the manual (`pages`),
//! citations of laws (`laws`), the pages of topology keys and metrics (`reference`), tests that nobody runs (`unrun`),
//! additions to a frozen version (`versions`), what `./verify --quick` chooses
//! (`affected`), and what the compiler is told (`wrapper`).
//!
//! Each check is a function from file contents to a list of violations, so that a test can plant a violation and see that the
//! check finds it. A violation is one sentence: the place, the broken rule and the correction.

mod affected;
mod arrows;
mod floors;
mod graph;
mod laws;
mod pages;
mod reference;
mod tidy;
mod tree;
mod unrun;
mod versions;
mod wrapper;

use std::path::{Path, PathBuf};

/// The root directory of the repository.
fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("this crate lies two folders deep").to_owned()
}

fn none_of(violations: Vec<String>) {
    assert!(violations.is_empty(), "{} violations:\n{}", violations.len(), violations.join("\n"));
}
