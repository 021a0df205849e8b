//! Finds the program and the shared libraries under test. The scenarios are tests of the package `farshore`, so cargo builds its binary
//! together with them and provides its path. A library is built only when a scenario needs it.

use crate::process;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use std::time::Duration;

/// The build of a library may have to wait for another one.
const BUILD_WITHIN: Duration = Duration::from_secs(30 * 60);

static BINARY: OnceLock<PathBuf> = OnceLock::new();

/// The program's path: `$FARSHORE_BIN`, or the binary that cargo built for the running test.
pub fn farshore() -> &'static Path {
    BINARY.get_or_init(|| {
        let named = ["FARSHORE_BIN", "CARGO_BIN_EXE_farshore"].into_iter().find_map(std::env::var_os);
        named
            .map(PathBuf::from)
            .expect("run the scenarios by `cargo test -p farshore --test live`, or name a program by FARSHORE_BIN")
    })
}

/// cargo's directory, in which the running test lies as `PROFILE/deps/NAME`.
pub fn target_directory() -> PathBuf {
    let test = std::env::current_exe().expect("a process has a program");
    test.ancestors().nth(3).expect("the test lies in cargo's directory").to_owned()
}

/// Brings the shared library of a package up to date, and returns its path.
pub fn build_library(package: &str) -> PathBuf {
    let mut build = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../.ci/build-libraries"));
    process::succeed(build.arg(package).env("CARGO_TARGET_DIR", target_directory()), BUILD_WITHIN);
    target_directory().join(format!("debug/lib{}.so", package.replace('-', "_")))
}
