//! What the interface does without a deployment. `chaos/live/tests/live/hadoop.rs` runs a C program against one.

use crate::accounts::{farshore_account_id, farshore_account_name};
use crate::attributes::Stat;
use crate::boundary::{farshore_last_error, guard, run};
use crate::clients::{farshore_connect, farshore_disconnect};
use crate::files::farshore_close;
use crate::names::Entry;
use crate::options;
use farshore_types::{Ino, InodeFlags};
use std::ffi::CStr;
use std::ptr::null;

#[track_caller]
fn assert_fails(result: i64, errno: i32, words: &str) {
    let message = unsafe { CStr::from_ptr(farshore_last_error()) }.to_string_lossy();
    assert!(result == -i64::from(errno) && message.contains(words), "{result}: {message}");
}

#[test]
fn a_panic_in_a_call_or_in_its_task_is_an_error_and_later_calls_work() {
    assert_fails(guard(|| panic!("planted")), libc::EIO, "has a bug");
    assert_fails(guard(|| run(async { panic!("planted") })), libc::EIO, "has a bug");
    assert_eq!(guard(|| run(async { Ok(7) })), 7);
}

#[test]
fn null_pointers_wrong_numbers_and_short_buffers_are_errors() {
    assert_fails(unsafe { farshore_connect(null(), null(), null()) }, libc::EINVAL, "NULL");
    assert_fails(farshore_disconnect(7), libc::EBADF, "the client is closed");
    assert_fails(farshore_close(-1), libc::EBADF, "the file is closed");
    let mut name = [0; 4];
    assert_fails(unsafe { farshore_account_name(0, 0, name.as_mut_ptr(), 3) }, libc::ERANGE, "4 bytes");
    assert_eq!((unsafe { farshore_account_name(0, 0, name.as_mut_ptr(), 4) }, &name), (4, b"root"));
    assert_eq!(unsafe { farshore_account_id(1, c"root".as_ptr()) }, 0);
    assert_fails(unsafe { farshore_account_id(0, c"no such user".as_ptr()) }, libc::ENOENT, "no such account");
}

#[test]
fn an_option_is_used_or_refused() {
    assert!(options::parse("cache-dir=a:b\ncache-size=5\ncache-group=g\ngroup-sharing=true\ngroup-weight=3\n").is_ok());
    for (text, words) in [
        ("regoin=a", "there is no option \"regoin\""),
        ("region", "KEY=VALUE"),
        ("region=a\nregion=b", "twice"),
        ("timeout=0", "a positive number"),
        ("read-only=yes", "true or false"),
        ("consistency=strong", "close-to-open or region"),
        ("cache-size=5", "needs cache-dir"),
        ("metadata-cache=1g", "a number of files"),
        ("cache-group=g\ngroup-weight=3", "group-sharing set to true"),
    ] {
        assert_fails(guard(|| options::parse(text).map(|_| 0)), libc::EINVAL, words);
    }
}

#[test]
fn the_header_declares_each_function_and_each_is_guarded() {
    let header = include_str!("../include/farshore.h");
    let sources =
        [include_str!("accounts.rs"), include_str!("attributes.rs"), include_str!("clients.rs"), include_str!("files.rs")];
    let sources = sources.concat() + include_str!("names.rs");
    let functions: Vec<&str> = sources.split("extern \"C\" fn farshore_").skip(1).collect();
    assert_eq!(functions.len(), header.matches("\nint64_t farshore_").count());
    for function in functions {
        let (name, _) = function.split_once('(').expect("a function has arguments");
        assert!(header.contains(&format!("int64_t farshore_{name}(")), "{name} is not in the header");
        let (body, _) = function.split_once("\n}\n").expect("a function ends");
        let statements: Vec<&str> = body.split_once("i64 {\n").map_or("", |(_, rest)| rest).lines().collect();
        assert!(statements[0].starts_with("    guard(|| ") && body.ends_with(')'), "{name} is not guarded");
    }
    assert_eq!((size_of::<Stat>(), size_of::<Entry>()), (56, 312));
    for (name, value) in [
        ("ROOT", Ino::ROOT.0),
        ("ACCESS_ACL", InodeFlags::ACCESS_ACL.0.into()),
        ("DEFAULT_ACL", InodeFlags::DEFAULT_ACL.0.into()),
    ] {
        assert!(header.contains(&format!("#define FARSHORE_{name} {value}\n")), "{name}");
    }
}
