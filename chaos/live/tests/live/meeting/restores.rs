//! A restore brings back a state that existed.

use super::SINGLE;
use farshore_live::world::{PRIMARY, SOON};
use farshore_live::{MountSpec, World, fuse, process, tree, wait_for};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;

fn shell(directory: &Path, script: &str) {
    process::succeed(Command::new("sh").args(["-ec", script]).current_dir(directory), SOON);
}

#[test]
fn a_directory_that_is_restored_in_place_keeps_its_token_and_its_quota() {
    const GOOD: &str =
        "mkdir -p team/deep; echo good > team/file; echo deep > team/deep/file; echo top > top; echo log > log; chmod 750 team";
    const WRECK: &str = "rm -r team/deep top; echo wrecked > team/file; echo stray > team/stray; chmod 777 team";
    fuse::require_fuse();
    let world = World::start(SINGLE);
    let (mount, good, wrecked) =
        (world.mount(MountSpec { name: "all", ..MountSpec::default() }), world.scratch("good"), world.scratch("wrecked"));
    fs::create_dir(mount.join("p")).unwrap();
    [&mount.join("p"), &good, &wrecked].into_iter().for_each(|directory| shell(directory, GOOD));
    shell(&mount.join("p"), "chattr +a log");
    world.operate(PRIMARY, "quota set demo --path /p/team --inodes 4").done();
    world.operate(PRIMARY, "token create demo --read-write --subdir /p/team --out team.token").done();
    let team = world.mount(MountSpec { name: "team", flags: &["--token", "team.token"], ..MountSpec::default() });
    world.operate(PRIMARY, "snapshot create demo good").done();
    [&mount.join("p"), &wrecked].into_iter().for_each(|directory| shell(directory, WRECK));

    let done = world.operate(PRIMARY, "snapshot restore demo good --path /p --replace --json").done().json();
    let shows = |expected: &Path, found: &Path| {
        let is_equal = || Some(tree::differences(&tree::read(expected).ok()?, &tree::read(found).ok()?).is_empty());
        wait_for(&format!("{} to show {}", found.display(), expected.display()), SOON, || is_equal().filter(|is| *is));
    };
    shows(&good.join("team"), team.path());
    shows(&good, &mount.join("p"));
    shows(&wrecked, &mount.join(&done["replaced"].as_str().unwrap()[1..]));
    assert_eq!(mount.join("p/team").metadata().unwrap().mode() & 0o777, 0o750);
    shell(mount.path(), "lsattr p.replaced-*/log | grep -- -a-");
    let quotas = world.operate(PRIMARY, "quota list demo --json").done().json();
    assert!(quotas["quotas"].as_array().unwrap().iter().any(|quota| quota["path"] == "/p/team"), "{quotas}");
    world.operate(PRIMARY, "quota check demo").done();
}
