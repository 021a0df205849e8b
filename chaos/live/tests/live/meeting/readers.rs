//! A reader in a mirror's region gets close-to-open consistency, unless it has asked for less.

use super::{SINGLE, shell};
use crate::handovers::wait_follows;
use farshore_client::{ConnectOptions, Consistency};
use farshore_live::world::{MIRROR, PRIMARY};
use farshore_live::{Daemon, MountSpec, World, fuse};
use std::fs;

/// The mirror has `old` in the file, and hears nothing of the primary, which has `new` there and a further file.
fn with_a_late_mirror() -> World {
    let world = World::start_with_faults(SINGLE);
    let source = world.scratch("source");
    world.operate(PRIMARY, "token create demo --read-only --out reader.token").done();
    shell(&source, "printf old > file");
    world.operate(PRIMARY, "cp source/file demo:/").done();
    wait_follows(&world, MIRROR, PRIMARY);
    world.cut(&["use-a"], &["euw-a"]);
    shell(&source, "printf new | tee file > later");
    world.operate(PRIMARY, "cp source/file source/later demo:/").done();
    world
}

#[test]
fn commands_and_libraries_see_what_a_late_mirror_lacks() {
    let world = with_a_late_mirror();
    let run = |line: &str| world.operate(MIRROR, &format!("{line} --region {MIRROR}"));
    assert_eq!(run("cat demo:/file").done().text(), "new");
    assert_eq!(run("cat demo:/file --consistency region").done().text(), "old");
    run("sync demo:/ source --delete-dst").done();
    assert_eq!(shell(&world.scratch("source"), "cat file later"), "newnew");
    assert_eq!(run("sync demo:/ source --delete-dst --consistency region").status.code(), Some(2));

    let (options, token) = (ConnectOptions::new().region(MIRROR), world.scratch("").join("reader.token"));
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        for (options, expected) in [(options.clone(), b"new"), (options.consistency(Consistency::Region), b"old")] {
            assert_eq!(options.connect("demo", &token).await.unwrap().read("/file").await.unwrap(), expected);
        }
    });
}

#[test]
fn read_only_servers_see_what_a_late_mirror_lacks() {
    let world = with_a_late_mirror();
    let signed = "--aws-sigv4 aws:amz:us-east-1:s3 -H x-amz-content-sha256:UNSIGNED-PAYLOAD";
    for (verb, variables, flags, path) in [
        ("gateway", ["FARSHORE_GATEWAY_ACCESS_KEY", "FARSHORE_GATEWAY_SECRET_KEY"], signed, "demo/file"),
        ("webdav", ["WEBDAV_USER", "WEBDAV_PASSWORD"], "", "file"),
    ] {
        let address = format!("127.0.0.1:{}", world.free_port());
        let mut command = world.command(&[verb, "demo", &address, "--region", MIRROR, "--read-only", "--cache-size", "0"]);
        let _server = Daemon::start(&world, command.envs(variables.map(|name| (name, "of-the-test"))), verb, "is served at");
        let get = format!("curl -fsS --noproxy '*' --user of-the-test:of-the-test {flags} http://{address}/{path}");
        assert_eq!(shell(&world.scratch(""), &get), "new", "{verb}");
    }
}

/// Kubernetes mounts a claim of `ReadOnlyMany` as the first one.
#[test]
fn only_the_flag_makes_a_mount_show_the_state_of_a_late_mirror() {
    fuse::require_fuse();
    let world = with_a_late_mirror();
    for (name, flags, expected) in [
        ("token", &["--token", "reader.token"][..], "new"),
        ("flag", &["--read-only"], "old"),
        ("exact", &["--read-only", "--consistency", "close-to-open"], "new"),
    ] {
        let mount = world.mount(MountSpec { name, region: Some(MIRROR), flags, within: None });
        assert_eq!(fs::read_to_string(mount.join("file")).unwrap(), expected, "{name}");
    }
}
