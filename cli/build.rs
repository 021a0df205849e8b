//! Gives the program the commit that it is built from, for `--version`.

use std::path::Path;
use std::process::Command;

fn rev_parse(arguments: &[&str]) -> Option<String> {
    // Sources without a repository of their own must not take the commit of one that surrounds them.
    let output = Command::new("git").args(["--git-dir", "../.git", "rev-parse"]).args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

fn main() {
    let moves_of_head = rev_parse(&["--git-path", "logs/HEAD"]).filter(|path| Path::new(path).exists());
    println!("cargo::rerun-if-changed={}", moves_of_head.as_deref().unwrap_or("build.rs"));
    println!("cargo::rustc-env=FARSHORE_COMMIT={}", rev_parse(&["--short=8", "HEAD"]).as_deref().unwrap_or("unknown"));
}
