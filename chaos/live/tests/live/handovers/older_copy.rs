//! The primary comes back from an older copy of its disks. All files have names of one length and contain their name, so a slice id that
//! is issued twice gives two objects of the same name.

use super::*;
use crate::zones;
use farshore_live::{Caller, process, topology};
use std::fs;
use std::time::Duration;

/// Writes `both`, copies the primary's disks, and writes `old1` and `old2`, which the mirror gets. Then kills the mirror's node, and puts
/// the copy back. Returns the last common index. The primary's bucket loses the objects of the first `forgotten` of the two files.
fn go_back(world: &World, forgotten: usize) -> u64 {
    put(world, PRIMARY, "both");
    let has_ended = |status: &Value| status["sessions"].as_array().unwrap().is_empty();
    wait_until("the session to end", || world.status(), has_ended);
    wait_follows(world, MIRROR, PRIMARY);
    let common = world.standing(PRIMARY).applied.0;
    world.copy_disks(PRIMARY);
    let mut objects = vec![];
    for name in ["old1", "old2"] {
        let before = world.blocks(PRIMARY);
        put(world, PRIMARY, name);
        objects.extend(world.blocks(PRIMARY).into_iter().filter(|(name, _)| !before.contains_key(name)).map(|(_, path)| path));
    }
    world.worker(MIRROR);
    world.wait_recoverable();
    world.stop_workers();
    world.kill_node("euw-a");
    objects[..forgotten].iter().for_each(|object| fs::remove_file(object).unwrap());
    world.restore_disks(PRIMARY);
    common
}

#[track_caller]
fn wait_halted(world: &World, cause: &str) {
    wait_notice(world, PRIMARY, &format!("us-east does not serve: it runs on an older copy of its disks: {cause}"));
    let address = world.address("use-a").unwrap();
    assert!(Caller::open_within(world, &address, [1; 16], Duration::from_secs(1)).is_none(), "it takes a writer");
}

/// The paths in a manifest, without those under which `cp` writes a file before it renames it.
fn lost_files(manifest: &Value) -> BTreeSet<&str> {
    paths(&manifest["lines"]).into_iter().filter(|path| !path.starts_with('.')).collect()
}

fn wait_verified(world: &World, region: &str) {
    wait_until("the bucket to have all blocks", || world.standing(region), |it| it.recoverable == Some(it.applied));
}

#[test]
fn law_19_a_mirror_halts_an_older_copy_whose_own_entries_are_all_in_the_manifest() {
    let world = World::start(SINGLE);
    let common = go_back(&world, 2);
    // The second history gets longer than the first, so only the chain tells them apart.
    let lost = ["new1", "new2", "new3"];
    lost.iter().for_each(|name| put(&world, PRIMARY, name));
    world.start_region(MIRROR);
    assert!(world.standing(PRIMARY).applied > world.standing(MIRROR).applied);
    wait_halted(&world, "a mirror has entries that it lacks");
    let status = world.operate(PRIMARY, "status demo");
    assert!(status.status.code() == Some(1) && status.text().contains("runbooks/older-copy.md"), "{}", status.text());
    for waiting in ["up --timeout 10m", "heal demo --timeout 10m"] {
        assert!(refused(&world, waiting, 1).contains("runbooks/older-copy.md"), "{waiting}");
    }
    assert!(refused(&world, "token create demo --read-only --out late.token", 1).contains("may not write"));
    let advice = world.operate(MIRROR, "failover demo --to eu-west --dry-run").done().text();
    assert!(advice.contains(FAILOVER) && !advice.contains("switchover"), "{advice}");

    run(&world, MIRROR, FAILOVER);
    let manifest = complete_manifest(&world);
    assert_eq!(lost_files(&manifest), BTreeSet::from(lost), "{manifest}");
    assert!(manifest["operations"] == 12 && manifest["bytes"] == 12, "{manifest}");
    assert_has(&world, MIRROR, "old1");
    let back = run(&world, PRIMARY, "failback demo --to us-east --export lost --timeout 2m");
    assert_eq!(back["common_index"], common, "{back}");
    for name in lost {
        assert_eq!(fs::read_to_string(world.scratch("lost").join("epoch-1").join(name)).unwrap(), name);
    }
    assert_eq!(lost_files(&complete_manifest(&world)), BTreeSet::from(lost));
    wait_verified(&world, PRIMARY);
    world.kill_bucket(MIRROR);
    ["both", "old1", "old2"].iter().for_each(|name| assert_has(&world, PRIMARY, name));
}

#[test]
fn law_19_a_bucket_halts_an_older_copy_and_the_mirror_follows_if_the_operator_keeps_it() {
    let world = World::start(SINGLE);
    go_back(&world, 1);
    put(&world, PRIMARY, "new1");
    fs::write(world.scratch("sources").join("new2"), "new2").unwrap();
    let mut copy = world.command(&["cp", "sources/new2", "demo:/"]).stderr(Stdio::null()).spawn().unwrap();
    let cause = "its bucket has what another copy has written";
    wait_halted(&world, cause);
    copy.kill().and_then(|()| copy.wait()).unwrap();
    world.kill_node("use-a");
    let up = world.try_start_region(PRIMARY);
    assert!(!up.status.success() && up.stderr.contains(cause), "{}", up.stderr);
    wait_halted(&world, cause);

    world.start_region(MIRROR);
    run(&world, PRIMARY, "replication pause demo");
    let keep = "failover demo --to us-east --accept-divergence";
    assert!(refused(&world, keep, 1).contains("--force"));
    run(&world, PRIMARY, &format!("{keep} --force"));
    put(&world, PRIMARY, "new3");
    wait_follows(&world, MIRROR, PRIMARY);
    let manifest = complete_manifest(&world);
    assert_eq!(lost_files(&manifest), BTreeSet::from(["old1", "old2"]), "{manifest}");
    run(&world, PRIMARY, "manifest export demo --manifest loss.jsonl --export lost");
    assert_eq!(fs::read_to_string(world.scratch("lost").join("epoch-1/old1")).unwrap(), "old1");
    run(&world, PRIMARY, "replication resume demo");
    world.worker(MIRROR);
    wait_verified(&world, MIRROR);
    world.kill_bucket(PRIMARY);
    ["both", "new1", "new3"].iter().for_each(|name| assert_has(&world, MIRROR, name));
}

/// Puts back a copy from before one file while the mirror's node is down. `show` lets somebody else learn of that file.
fn halts_without_a_mirror(world: &World, cause: &str, show: impl Fn(u64)) {
    world.kill_node("euw-a");
    world.copy_disks(PRIMARY);
    let before = world.standing(PRIMARY).applied.0;
    put(world, PRIMARY, "old1");
    show(before + 2);
    world.restore_disks(PRIMARY);
    wait_halted(world, cause);
}

#[test]
fn law_19_a_client_that_has_seen_more_halts_an_older_copy() {
    farshore_live::fuse::require_fuse();
    let world = World::start(SINGLE);
    let mount = std::cell::OnceCell::new();
    halts_without_a_mirror(&world, "a client has seen", |_| {
        mount.get_or_init(|| mount_near(&world, "near"));
    });
}

#[test]
fn law_22_without_a_mirror_the_manifest_of_an_older_copy_is_incomplete() {
    farshore_live::fuse::require_fuse();
    let world = World::start_from(|| topology::without_mirror(SINGLE));
    world.copy_disks(PRIMARY);
    put(&world, PRIMARY, "old1");
    let _mount = mount_near(&world, "near");
    world.restore_disks(PRIMARY);
    wait_halted(&world, "a client has seen");
    run(&world, PRIMARY, "failover demo --to us-east --accept-divergence --force");
    assert_eq!(run(&world, PRIMARY, "manifest show demo")["complete"], false);
    assert!(refused(&world, "manifest dismiss demo", 1).contains("--force"));
    run(&world, PRIMARY, "manifest dismiss demo --force --yes");
}

#[test]
fn law_19_the_witness_halts_an_older_copy() {
    let witness = tempfile::tempdir().unwrap();
    let url = format!("file://{}", witness.path().display());
    let world = World::start_with(SINGLE, &format!("fencing = \"witness\"\nwitness = {{ url = \"{url}\" }}\n"));
    halts_without_a_mirror(&world, "the witness knows", |least| {
        let index = || {
            // A file in `.tmp` is no object yet, and never becomes one if its writer is killed.
            let arguments = ["-rhao", "--exclude-dir=.tmp", r#""index":[0-9]*"#];
            let found = Command::new("grep").args(arguments).arg(witness.path()).output().unwrap();
            String::from_utf8_lossy(&found.stdout).lines().filter_map(|line| line.split_once(':')?.1.parse::<u64>().ok()).max()
        };
        wait_until("the witness to have the index", index, |index| *index >= Some(least));
    });
}

#[test]
fn law_19_a_backup_halts_an_older_copy() {
    // The mirror's bucket would list no new moment, because nobody copies blocks there while its node is down.
    let world =
        World::start_with(SINGLE, &format!("[volume.demo.backup]\nevery = \"2s\"\nkeep = \"1d\"\nto = [\"{PRIMARY}\"]\n"));
    let last_change = || {
        let listed: Vec<Value> = serde_json::from_slice(&world.operate(PRIMARY, "backup --json").stdout).unwrap_or_default();
        listed.iter().filter_map(|window| window["until_us"].as_u64()).max()
    };
    wait_until("the first backup", last_change, Option::is_some);
    halts_without_a_mirror(&world, "a backup has", |_| {
        let since = farshore_wire::wall_us();
        put(&world, PRIMARY, "old2");
        wait_until("the backup to have the file", last_change, |until| *until > Some(since));
    });
}

/// Puts back a copy of one node's disk from before `meanwhile`. The other zone runs on another node.
fn take_one_zone_back(world: &World, node: &str, meanwhile: impl FnOnce()) {
    let (disk, copy) = (world.dir().join("nodes").join(node), world.scratch("copies").join(node));
    world.kill_node(node);
    process::succeed(Command::new("cp").arg("-a").args([&disk, &copy]), SOON);
    world.start_region(PRIMARY);
    meanwhile();
    world.lose_node(node);
    fs::rename(copy, disk).unwrap();
    world.try_start_region(PRIMARY);
    wait_halted(world, "one zone knows entries that another has lost");
}

#[test]
fn law_42_an_older_copy_of_a_further_zone_halts_all_and_the_mirror_has_what_it_has_lost() {
    let world = zones::start_from(2, || topology::made(SINGLE) + &zones::set(PRIMARY, "use-s", 1));
    world.worker(MIRROR);
    take_one_zone_back(&world, "use-s", || {
        ["z1/cause", "effect"].iter().for_each(|name| put(&world, PRIMARY, name));
        world.wait_recoverable();
        world.kill_node("euw-a");
    });
    world.start_region(MIRROR);
    run(&world, MIRROR, FAILOVER);
    assert_eq!(complete_manifest(&world)["operations"], 0);
    run(&world, PRIMARY, "failback demo --to us-east --timeout 60s");
    ["z1/cause", "effect"].iter().for_each(|name| assert_has(&world, PRIMARY, name));
}

#[test]
fn law_42_a_further_zone_goes_back_with_an_older_copy_of_zone_0_and_repeats_its_revocation() {
    let world = zones::start_from(2, || topology::without_mirror(SINGLE) + &zones::set(PRIMARY, "use-s", 1));
    let token = run(&world, PRIMARY, "token create demo --read-write --out app.token");
    let token = token["id"].as_str().unwrap();
    put(&world, PRIMARY, "z1/both");
    wait_verified(&world, PRIMARY);
    take_one_zone_back(&world, "use-a", || {
        world.operate(PRIMARY, &format!("token revoke demo {token}")).done();
        ["cause", "z1/effect"].iter().for_each(|name| put(&world, PRIMARY, name));
    });
    run(&world, PRIMARY, "failover demo --to us-east --accept-divergence --force");
    assert_has(&world, PRIMARY, "z1/both");
    assert!(!world.operate(PRIMARY, "ls demo:/z1").done().text().contains("effect"));
    assert!(lost_files(&run(&world, PRIMARY, "manifest show demo")).contains("z1/effect"));
    let listed = || world.operate(PRIMARY, "token list demo").done().text();
    wait_until("zone 1 to repeat the revocation", listed, |list| !list.contains(token));
    put(&world, PRIMARY, "z1/after");
}

#[test]
fn law_42_an_older_copy_of_a_further_zone_is_found_while_the_floor_stands_still() {
    let data_region = || topology::data_region().replace(", \"eu-west\"", "");
    let world = zones::start_from(2, || topology::without_mirror(SINGLE) + &zones::set(PRIMARY, "use-s", 1) + &data_region());
    // Nobody copies this file into the primary's bucket.
    fs::write(world.scratch("").join("far"), "far").unwrap();
    world.operate(PRIMARY, &format!("cp far demo:/ --region {}", topology::DATA)).done();
    take_one_zone_back(&world, "use-s", || {
        ["z1/cause", "effect"].iter().for_each(|name| put(&world, PRIMARY, name));
        world.operate(PRIMARY, "wait demo --region us-east --metadata --timeout 60s").done();
    });
    run(&world, PRIMARY, "failover demo --to us-east --accept-divergence --force");
    assert!(!world.operate(PRIMARY, "ls demo:/").done().text().contains("effect"));
    let manifest = run(&world, PRIMARY, "manifest show demo");
    assert!(manifest["complete"] == false && manifest["unread_entries_at_least"] == 1, "{manifest}");
}
