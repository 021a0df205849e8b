//! Checks what `.ci/affected` chooses for `./verify --quick` in this repository.

use crate::root;
use std::io::Write;
use std::process::{Command, Stdio};

fn after_a_change_of(path: &str) -> Vec<String> {
    let mut script = Command::new(root().join(".ci/affected"));
    let mut script = script.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("python3 is installed");
    script.stdin.take().expect("the input is a pipe").write_all(path.as_bytes()).expect("the script reads its input");
    let output = script.wait_with_output().expect("the script can be awaited");
    assert!(output.status.success());
    String::from_utf8_lossy(&output.stdout).lines().map(str::to_owned).collect()
}

#[track_caller]
fn expect(path: &str, chosen: &[&str], left_out: &[&str]) {
    let found = after_a_change_of(path);
    let has = |line: &&str| found.iter().any(|it| it == line);
    assert!(chosen.iter().all(has) && !left_out.iter().any(has), "{path}: {found:?}");
}

#[test]
fn a_source_affects_its_crate_and_all_that_link_it() {
    let chosen = ["crate farshore-client", "crate farshore-console", "crate farshore", "scenario mirror::"];
    expect("client/src/lib.rs", &chosen, &["crate farshore-primary-tokio", "crate farshore-mirror", "crate farshore-meta"]);
    // Only the client's tests use this crate, so those who link the client are not affected.
    expect("base/objects/bucket/src/lib.rs", &["crate farshore-bucket", "crate farshore-client"], &["crate farshore-webdav"]);
    expect("Cargo.lock", &["crate farshore-disk", "crate farshore-sim"], &[]);
}

#[test]
fn a_test_affects_only_itself() {
    assert_eq!(after_a_change_of("base/meta/tests/meta/model.rs"), ["crate farshore-meta"]);
    // The tests of `migrate` include this folder.
    assert_eq!(after_a_change_of("base/meta/tests/meta/support/random.rs"), ["crate farshore-meta", "crate farshore-migrate"]);
    expect("chaos/live/tests/live/handovers/mod.rs", &["scenario handovers::"], &["crate farshore-live"]);
}

#[test]
fn another_file_affects_the_tests_that_read_it() {
    assert_eq!(after_a_change_of("docs/access/PYTHON.md"), ["scenario documents::first_examples::", "scenario python::"]);
    expect("interface/routes.txt", &["crate farshore-console", "scenario interface::"], &["crate farshore-client"]);
    expect("python/farshore/_files.py", &["part python", "scenario python::"], &["part java"]);
    expect("chaos/live/tests/live/protocols/support.py", &["part python", "scenario protocols::"], &[]);
    expect("hadoop/pom.xml", &["part java", "scenario hadoop::"], &["part python"]);
}
