//! The mount clears set-id bits in the kernel's place, and so is not asked for a file's capabilities before each write.

use crate::xattrs::run;
use farshore_client::internal::fuse::MountControl;
use farshore_live::{MountSpec, World, WorldOptions, fuse};
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::PermissionsExt;

/// Each case gives a new file a mode, runs a command, and prints the mode. Three also print it while the file is open.
const CASES: &str = r#"try() { rm -f f; echo text > f; chown 1001:1001 f; chmod $1 f; shift; "$@"; stat -c %a f; }
    other() { as 1002 1002 "$@"; }
    try 6777 other sh -c 'exec 3<> f; echo >&3; stat -c %a f'
    try 6777 other sh -c 'exec 3>> f; echo >&3; stat -c %a f'
    try 6777 other sh -c ': > f'; try 6777 other truncate -s 2 f
    try 6777 other fallocate -l 9000 f; try 6777 other fallocate -p -l 1 f
    try 6777 chown 1002 f; try 6777 as 1001 1003 chgrp 1003 f; try 6777 as 1001 1001 chown : f
    try 777 sh -c 'exec 3<> f; setpriv --reuid=1001 sh -c "echo >&3; chmod 6777 f; echo >&3; stat -c %a f"'
    echo kept
    try 6777 sh -c 'echo >> f; truncate -s 2 f; fallocate -l 9000 f'
    try 6777 other sh -c 'chown : f 2> /dev/null || true'
    try 6767 chown 1002 f"#;

#[test]
fn set_id_bits_are_cleared_as_on_a_local_disk_and_a_series_of_writes_asks_once_for_capabilities() {
    fuse::require_fuse();
    let world = World::start(WorldOptions { nodes: 1, block_size: "64KiB" });
    // With long times the kernel shows a new mode only if the mount has told it, and the count does not depend on the machine's speed.
    let flags = &["-o", "allow_other", "--attr-cache", "1h", "--entry-cache", "1h", "--no-bgjob"];
    let mount = world.mount(MountSpec { name: "a", flags, ..MountSpec::default() });
    let local = world.scratch("local");
    fs::set_permissions(&local, fs::Permissions::from_mode(0o755)).unwrap();
    let expected = [&["777"; 13][..], &["kept", "6777", "6777", "2767"]].concat();
    assert_eq!(run(&local, CASES), expected);
    assert_eq!(run(mount.path(), CASES), expected);

    let asked = || MountControl::of(mount.path()).unwrap().stats().unwrap().operations["getxattr"].count;
    let mut file = File::create(mount.join("plain")).unwrap();
    let before = asked();
    (0..200).for_each(|_| file.write_all(b"line\n").unwrap());
    let of_writes = asked() - before;
    // Security modules may ask for attributes of their own.
    assert!(of_writes < 10, "200 writes have asked for attributes {of_writes} times");
}
