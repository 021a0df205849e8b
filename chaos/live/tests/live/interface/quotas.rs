//! Quotas on real mounts, and the outputs of their commands.

use super::{ONE, Script};
use farshore_live::world::{MIRROR, PRIMARY};
use farshore_live::{MountSpec, World, fuse, topology};
use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::path::Path;

const LIMIT: u64 = 1 << 20;
const WRITERS: usize = 10;

/// Appends until the quota refuses it.
fn fill(mut file: File) {
    let piece = [7; 16 << 10];
    let refused = (0..=LIMIT / piece.len() as u64).find_map(|_| file.write_all(&piece).and_then(|()| file.sync_all()).err());
    assert_eq!(refused.map(|error| error.kind()), Some(ErrorKind::QuotaExceeded));
}

fn size_by_df(path: &Path) -> String {
    let output = std::process::Command::new("df").args(["-B1", "--output=size"]).arg(path).output().unwrap();
    String::from_utf8(output.stdout).unwrap().split_whitespace().last().unwrap().to_owned()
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
    assert_eq!(size_by_df(&near.join("team")), LIMIT.to_string());

    let create = |n: usize| File::create([&near, &far][n % 2].join(format!("team/{n}"))).unwrap();
    let files: Vec<File> = (0..WRITERS).map(create).collect();
    std::thread::scope(|scope| {
        for file in files {
            scope.spawn(move || fill(file));
        }
    });
    let used = || world.operate(PRIMARY, "quota get demo --path /team --json").done().json()["used_bytes"].as_u64().unwrap();
    let lengths = fs::read_dir(near.join("team")).unwrap().map(|entry| {
        let file = File::open(entry.unwrap().path()).unwrap();
        file.metadata().unwrap().len().max(4096)
    });
    let total: u64 = lengths.sum();
    assert!(total == used() && (LIMIT - (16 << 10) + 1..=LIMIT).contains(&total), "{total} bytes");
    script.run("summary", "demo:/team");

    world.wait_recoverable();
    world.operate(PRIMARY, &format!("switchover --to {MIRROR}")).done();
    assert_eq!(used(), total);
    script.run("quota get", "demo --path /team");
    script.run("quota list", "demo");
    script.run("quota check", "demo");
    script.run("quota delete", "demo --path /team");
    fs::write(near.join("team/more"), vec![7; 64 << 10]).unwrap();
    script.outputs.check("json-quotas.txt");
}
