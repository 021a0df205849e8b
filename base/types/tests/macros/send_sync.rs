//! `SendSync` accepts what the compiler would accept by itself, and nothing else.

use farshore_macros::SendSync;
use std::path::PathBuf;
use std::process::Command;
use std::sync::{Arc, Weak};

#[derive(SendSync)]
struct Cycle {
    own: Weak<Cycle>,
}

#[test]
fn a_struct_in_a_cycle_goes_to_another_thread() {
    let cycle = Arc::new_cyclic(|own| Cycle { own: own.clone() });
    assert_eq!(std::thread::spawn(move || cycle.own.strong_count()).join().unwrap(), 1);
}

/// The newest build of the macros, which lies beside this test.
fn library() -> PathBuf {
    let folder = std::env::current_exe().expect("a process has a program").with_file_name("");
    let files = std::fs::read_dir(folder).expect("the test's folder can be listed").flatten();
    let is_library = |name: &str| name.starts_with("libfarshore_macros-") && name.ends_with(".so");
    let libraries = files.filter(|file| is_library(&file.file_name().to_string_lossy()));
    libraries.max_by_key(|file| file.metadata().and_then(|it| it.modified()).ok()).expect("the macros are built").path()
}

#[test]
fn a_field_that_is_not_send_or_not_sync_does_not_compile() {
    let directory = tempfile::tempdir().unwrap();
    let source =
        "#[derive(farshore_macros::SendSync)] pub struct A(u8, std::sync::MutexGuard<'static, u8>, std::cell::Cell<u8>);";
    std::fs::write(directory.path().join("a.rs"), source).unwrap();
    let mut rustc = Command::new("rustc");
    rustc.args(["--edition=2024", "--crate-type=lib", "--emit=metadata", "a.rs"]).current_dir(directory.path());
    let ended = rustc.arg(format!("--extern=farshore_macros={}", library().display())).output().unwrap();
    let said = String::from_utf8_lossy(&ended.stderr);
    assert!(!ended.status.success());
    assert!(said.contains("cannot be sent between threads") && said.contains("cannot be shared between threads"), "{said}");
}
