//! Checks what `.ci/rustc` adds to the compiler's arguments. A rule that matches nothing would only make the builds slow.

use crate::root;
use std::process::Command;

fn added_to(arguments: &str) -> String {
    let output = Command::new(root().join(".ci/rustc")).arg("echo").args(arguments.split(' ')).output().expect("sh is installed");
    String::from_utf8_lossy(&output.stdout).strip_prefix(arguments).expect("the arguments stay").trim().to_owned()
}

#[test]
fn only_the_tests_and_the_program_of_the_profile_dev_are_changed() {
    assert_eq!(added_to("-C opt-level=s -C debug-assertions=on --test"), "-C opt-level=0");
    assert_eq!(added_to("-C opt-level=s --test -C debug-assertions=on"), "-C opt-level=0");
    assert_eq!(added_to("--crate-name farshore"), "-C relocation-model=static");
    assert_eq!(added_to("--crate-name sim -C opt-level=s -C debug-assertions=on --test"), "");
    for arguments in ["-C opt-level=s -C debug-assertions=on", "-C opt-level=3 --test", "--crate-name farshore -C opt-level=3"] {
        assert_eq!(added_to(arguments), "");
    }
}
