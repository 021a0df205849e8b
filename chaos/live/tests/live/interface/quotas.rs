//! Quotas on real mounts, and the outputs of their commands.

use super::{ONE, Script};
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{MountSpec, World, fuse, topology, wait_for};
use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::path::Path;

const LIMIT: u64 = 1 << 20;
const WRITERS: usize = 10;
const PIECE: [u8; 8 << 10] = [7; 8 << 10];

/// Appends to a file that has one piece until the quota refuses it. Returns the length that was acknowledged.
fn fill(mut file: File) -> usize {
    for pieces in 1..=LIMIT as usize / PIECE.len() {
        if let Err(error) = file.write_all(&PIECE).and_then(|()| file.sync_all()) {
            assert_eq!(error.kind(), ErrorKind::QuotaExceeded);
            return pieces * PIECE.len();
        }
    }
    panic!("one file has exceeded the quota");
}

/// The size, the free space, the inodes and the free inodes that `df` and `df -i` show.
fn df(path: &Path) -> Vec<u64> {
    let output = std::process::Command::new("df").args(["-B1", "--output=size,avail,itotal,iavail"]).arg(path).output().unwrap();
    String::from_utf8(output.stdout).unwrap().split_whitespace().filter_map(|word| word.parse().ok()).collect()
}

/// A writer without `fsync` is refused at `write`, and its file keeps all that fits. A write that waits too long for the cluster goes on
/// unchecked, so a busy machine may need another attempt.
fn a_refused_writer_leaves_a_partial_file(directory: &Path) {
    let path = directory.join("partial");
    wait_for("a partial file that fills the quota", SOON, || {
        assert_eq!(df(directory), [LIMIT, LIMIT, 100, 100]);
        let mut file = File::create(&path).unwrap();
        let refused = (0..=LIMIT as usize / PIECE.len()).find_map(|_| file.write_all(&PIECE).err());
        drop(file);
        let content = fs::read(&path).unwrap();
        fs::remove_file(&path).unwrap();
        assert!(content.len() as u64 <= LIMIT);
        (refused?.kind() == ErrorKind::QuotaExceeded && content == vec![7; LIMIT as usize]).then_some(())
    });
}

#[test]
fn ten_writers_fill_a_quota_exactly_and_it_holds_after_a_switchover() {
    fuse::require_fuse();
    let world = World::start_from(|| topology::made(ONE));
    let near = world.mount(MountSpec { name: "near", ..MountSpec::default() });
    let far = world.mount(MountSpec { name: "far", region: Some(MIRROR), ..MountSpec::default() });
    fs::create_dir(near.join("team")).unwrap();
    let mut script = Script::new(&world);
    script.run("quota set", "demo --path /team --capacity 1MiB --inodes 100");
    a_refused_writer_leaves_a_partial_file(&near.join("team"));

    let path = |side: usize, n: usize| [&near, &far][side % 2].join(format!("team/{n}"));
    // Each writer commits a piece before the race, so that both regions are certain to have a share.
    let create = |n: usize| {
        let mut file = File::create(path(n, n)).unwrap();
        file.write_all(&PIECE).and_then(|()| file.sync_all()).unwrap();
        file
    };
    let files: Vec<File> = (0..WRITERS).map(create).collect();
    let lengths: Vec<usize> = std::thread::scope(|scope| {
        let writers: Vec<_> = files.into_iter().map(|file| scope.spawn(move || fill(file))).collect();
        writers.into_iter().map(|writer| writer.join().unwrap()).collect()
    });
    for (n, length) in lengths.iter().enumerate() {
        assert!(fs::read(path(n + 1, n)).unwrap() == vec![7; *length], "file {n}, as the other region reads it");
    }
    let used = || world.operate(PRIMARY, "quota get demo --path /team --json").done().json()["used_bytes"].as_u64().unwrap();
    let total = lengths.iter().sum::<usize>() as u64;
    assert_eq!([total, used()], [LIMIT, LIMIT]);
    assert_eq!(df(&near.join("team")), [LIMIT, 0, 100, 100 - WRITERS as u64]);
    script.run("summary", "demo:/team");

    world.wait_recoverable();
    world.operate(PRIMARY, &format!("switchover --to {MIRROR}")).done();
    assert_eq!(used(), total);
    script.run("quota get", "demo --path /team");
    script.run("quota list", "demo");
    script.run("quota check", "demo");
    script.run("quota delete", "demo --path /team");
    fs::write(near.join("team/more"), vec![7; 64 << 10]).unwrap();
    fs::create_dir(near.join("team/inner")).unwrap();
    std::os::unix::fs::symlink("more", near.join("team/inner/link")).unwrap();
    let walked = world.operate(MIRROR, "summary demo:/team --json").done().json();
    let figures = ["bytes", "inodes", "files", "directories"].map(|key| walked[key].as_u64().unwrap());
    assert_eq!(figures, [LIMIT + (72 << 10), 13, 11, 1], "{walked}");
    script.outputs.record("summary", &walked);
    script.outputs.check("json-quotas.txt");
}
