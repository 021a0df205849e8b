//! The primary's whole region is killed while the mirror lacks some of its data, and comes back later.

use super::*;
use farshore_live::interface::Outputs;
use farshore_live::{Random, fuse};
use serde_json::json;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;

/// Leaves four files with this content of three blocks. The mirror has all of `whole`, lacks the middle block of `part` and all
/// blocks of `absent`, and has never heard of `tail`, whose blocks are returned.
fn lose_the_region(world: &World, content: &[u8]) -> Vec<String> {
    let near = mount_near(world, "near");
    for name in ["whole", "part"] {
        write_durably(&near.join(name), content).unwrap();
    }
    world.wait_recoverable();
    assert!(refused(world, &format!("{FAILOVER} --patience 30s"), 1).contains("it is not dead"));
    run(world, PRIMARY, "replication pause demo");
    let part = File::options().write(true).open(near.join("part")).unwrap();
    part.write_all_at(&content[BLOCK..2 * BLOCK], BLOCK as u64).unwrap();
    part.sync_all().unwrap();
    drop(part);
    write_durably(&near.join("absent"), content).unwrap();
    wait_follows(world, MIRROR, PRIMARY);
    // A paused mirror would find the entries in its sockets later.
    world.kill_region(MIRROR);
    let before = world.blocks(PRIMARY);
    write_durably(&near.join("tail"), content).unwrap();
    near.unmount();
    // Until the session has ended, its last operations are in doubt.
    let has_ended = |status: &Value| status["sessions"].as_array().unwrap().iter().all(|session| session["kind"] != "writer");
    wait_until("the session to end", || world.status(), has_ended);
    world.kill_region(PRIMARY);
    world.start_region(MIRROR);
    world.blocks(PRIMARY).into_keys().filter(|name| !before.contains_key(name)).collect()
}

fn preview_and_refusals_change_nothing(world: &World) {
    let preview = run(world, MIRROR, "failover demo --to eu-west --dry-run");
    assert_eq!(preview["old_primary"], "refuses connections", "{preview}");
    assert_eq!(paths(&preview["metadata"]["absent"]), BTreeSet::from(["absent", "part"]), "{preview}");
    assert!(preview["data"]["possible"] == true && paths(&preview["data"]["absent"]).is_empty(), "{preview}");
    assert_eq!(preview["data"]["bytes_lost"], 4 * BLOCK, "{preview}");
    assert_eq!(preview.get("knowledge_age_seconds"), Some(&Value::Null), "it has not heard the primary since its restart");
    assert!(refused(world, "failover demo --to eu-west --at metadata", 2).contains("--confirm-dead"));
    refused(world, "switchover demo --to eu-west --timeout 1s", 1);
    assert_eq!(world.standing(MIRROR).role, Role::Mirror);
}

fn only_absent_ranges_fail(mount: &Mount, content: &[u8]) {
    for (name, absent) in [("whole", 0..0), ("part", 1..2), ("absent", 0..3)] {
        let file = File::open(mount.join(name)).unwrap();
        for (at, expected) in content.chunks(BLOCK).enumerate() {
            let mut block = vec![0; BLOCK];
            let read = file.read_exact_at(&mut block, (at * BLOCK) as u64).map_err(|error| error.raw_os_error());
            let wanted = if absent.contains(&at) { Err(Some(libc::EIO)) } else { Ok(true) };
            assert_eq!(read.map(|()| block == expected), wanted, "block {at} of {name}");
        }
    }
}

fn assert_exported(world: &World, directory: &str, name: &str, content: &[u8]) {
    world.operate(MIRROR, &format!("manifest export demo --manifest {directory}.jsonl --export {directory}")).done();
    let directory = world.scratch(directory);
    let text = fs::read_to_string(directory.with_extension("jsonl")).unwrap();
    let lines: Value = text.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()).collect();
    assert!(lines[0]["kind"] == "summary" && paths(&lines).contains(name), "{text}");
    let file = directory.join(format!("epoch-{}", lines[1]["epoch"])).join(name);
    assert!(fs::read(&file).is_ok_and(|read| read == content), "{} is missing or differs: {text}", file.display());
}

fn the_tail_is_kept_until_it_is_dismissed(world: &World, tail: &[String], content: &[u8]) {
    let healed = run(world, PRIMARY, "heal demo");
    let report = healed["regions"].as_array().unwrap().iter().find(|report| report["region"] == PRIMARY).unwrap();
    // An object that waits for its deletion can still be exported, but does not count as unknown.
    assert!(!tail.is_empty() && report["unknown"].as_u64() >= Some(tail.len() as u64), "{tail:?} are not kept: {report}");
    assert_exported(world, "healed", "tail", content);
    run(world, PRIMARY, "manifest dismiss demo");
    assert_eq!(complete_manifest(world)["operations"], 0);
    run(world, PRIMARY, "heal demo");
    wait_until("the tail to be deleted", || world.blocks(PRIMARY), |blocks| !tail.iter().any(|name| blocks.contains_key(name)));
}

#[test]
fn law_22_a_killed_region_is_replaced_at_metadata_and_comes_back_with_all_that_was_lost() {
    fuse::require_fuse();
    // Deletions wait for a session lease.
    let world = World::start_with(WorldOptions { nodes: 3, ..SINGLE }, "[clients]\nsession_lease = \"5s\"\n");
    let content = Random::new(1).bytes(3 * BLOCK);
    let tail = lose_the_region(&world, &content);
    preview_and_refusals_change_nothing(&world);

    let done = run(&world, MIRROR, FAILOVER);
    assert_eq!(paths(&done["absent"]), BTreeSet::from(["absent", "part"]), "{done}");
    let part = done["absent"].as_array().unwrap().iter().find(|file| file["path"].as_str().unwrap().ends_with("part")).unwrap();
    assert_eq!(part["ranges"], json!([{ "offset": BLOCK, "length": BLOCK }]), "{done}");
    assert!(done["manifest"]["complete"] == false && done["manifest"]["unread_regions"] == json!([PRIMARY]), "{done}");
    let again = run(&world, MIRROR, FAILOVER);
    assert!(again["changed"] == false && again["epoch"] == done["epoch"], "{again}");
    assert!(refused(&world, "manifest dismiss demo", 1).contains("--force"));
    let survivor = mount_near(&world, "survivor");
    only_absent_ranges_fail(&survivor, &content);
    write_durably(&survivor.join("after"), &content).unwrap();

    world.up();
    wait_until("status to show the fence", || world.node("use-a").unwrap(), |node| node["role"] == "fenced");
    let manifest = complete_manifest(&world);
    assert_eq!(paths(&manifest["lines"]), BTreeSet::from(["tail"]), "{manifest}");
    assert!(manifest["bytes"] == content.len() && manifest["in_doubt"] == 0, "{manifest}");
    assert_exported(&world, "fenced", "tail", &content);
    run(&world, PRIMARY, "failback demo --to us-east --dry-run");
    assert_eq!(world.standing(PRIMARY).role, Role::Fenced);

    run(&world, PRIMARY, "replication resume demo");
    let back = run(&world, PRIMARY, "failback demo --to us-east");
    assert!(back["entries_undone"].as_u64() > Some(0) && world.standing(PRIMARY).role == Role::Primary, "{back}");
    world.wait_recoverable();
    the_tail_is_kept_until_it_is_dismissed(&world, &tail, &content);
    world.kill_bucket(MIRROR);
    let fresh = mount_near(&world, "fresh");
    for name in ["whole", "part", "absent", "after"] {
        assert!(fs::read(fresh.join(name)).unwrap() == content, "{name} differs");
    }
    assert!(!fresh.join("tail").exists());
}

#[test]
fn law_20_a_failover_at_data_leaves_nothing_dangling_and_keeps_what_was_not_committed() {
    fuse::require_fuse();
    let world = World::start(SINGLE);
    let near = mount_near(&world, "near");
    // It copies no blocks, so it never connects to the mirror.
    let _quiet = world.mount(MountSpec { name: "quiet", region: None, flags: &["--no-bgjob"], within: Some(15 * SOON) });
    write_durably(&near.join("kept"), b"old").unwrap();
    world.wait_recoverable();
    run(&world, PRIMARY, "replication pause demo");
    write_durably(&near.join("first"), b"the first block that is not copied").unwrap();
    write_durably(&near.join("undone"), b"undone").unwrap();
    write_durably(&near.join("kept"), b"new").unwrap();
    // The kernel has both in its cache now.
    assert_eq!(fs::read(near.join("kept")).unwrap(), b"new");
    let writable = File::options().write(true).open(near.join("kept")).unwrap();
    let stale = File::open(near.join("undone")).unwrap();
    stale.read_exact_at(&mut [0; 6], 0).unwrap();
    world.kill_bucket(PRIMARY);
    let draft = Upload::begin(&near.join("draft"), &[7; 1000]);
    wait_follows(&world, MIRROR, PRIMARY);
    world.kill_region(PRIMARY);

    let preview = run(&world, MIRROR, "failover demo --to eu-west --dry-run");
    assert!(preview["knowledge_age_seconds"].as_f64().is_some_and(|age| age > 0.0), "{preview}");
    let is_quiet = |mount: &&Value| mount["mount"].as_str().is_some_and(|point| point.ends_with("mount-quiet"));
    let quiet = preview["mounts"].as_array().unwrap().iter().find(is_quiet);
    assert!(quiet.is_some_and(|mount| mount["in_contact"] == false), "{preview}");
    let done = run(&world, MIRROR, "failover demo --to eu-west --at data --confirm-dead us-east");
    assert!(paths(&done["absent"]).is_empty(), "{done}");
    let manifest = run(&world, MIRROR, "manifest show demo");
    assert_eq!(paths(&manifest["lines"]), BTreeSet::from(["draft", "first", "kept", "undone"]), "{manifest}");
    assert_eq!(preview["data"]["operations_lost"], manifest["operations"], "{preview} {manifest}");
    let error = || stale.read_at(&mut [0; 6], 0).err().and_then(|error| error.raw_os_error());
    wait_until("the handle to be stale", error, |error| *error == Some(libc::ESTALE));
    assert_eq!(writable.set_len(0).unwrap_err().raw_os_error(), Some(libc::ESTALE));
    drop(writable);
    wait_until("the old content", || fs::read_to_string(near.join("kept")).ok(), |read| read.as_deref() == Some("old"));
    wait_for("the name to be gone", SOON, || (!near.join("undone").exists()).then_some(()));
    let why = refused(&world, "manifest export demo --export early", 1);
    let is_exported = |name: &str| world.scratch("early").join("epoch-1").join(name).exists();
    assert!(is_exported("kept.partial") && !is_exported("kept"), "its only bucket is down: {why}");

    // With its bucket back, only the failover keeps the draft from being committed.
    world.up();
    let complaint = draft.finish(&[]).unwrap_err();
    assert!(complaint.contains("Stale file handle"), "{complaint}");
    wait_until("status to list the draft", || world.status(), |status| status["staged"][0]["bytes"] == 1000);
    let listed = || world.operate(PRIMARY, "staged list --cache-dir cache-near").done().text();
    wait_until("the draft to be in the cache directory", listed, |listed| listed.lines().count() == 1);
    let files = world.operate(PRIMARY, "staged list --cache-dir cache-near --json").done().json();
    assert!(files[0]["bytes"].as_u64() > Some(1000), "its size on the disk, with headers: {files}");
    let mut outputs = Outputs::default();
    outputs.record("staged list --cache-dir", &files);
    outputs.check("json-staged.txt");
    let exported = world.operate(PRIMARY, "staged export saved --cache-dir cache-near").done().text();
    let file = exported.split_whitespace().next().and_then(|path| path.strip_prefix("saved/")).expect("a file is named");
    assert_eq!(fs::read(world.scratch("saved").join(file)).unwrap(), [7; 1000]);
    wait_writable(&near);
    complete_manifest(&world);
    assert_exported(&world, "lost", "kept", b"new");
}

#[test]
fn law_9_an_open_that_waits_through_a_failover_follows_no_name_that_was_undone() {
    fuse::require_fuse();
    let world = World::start(SINGLE);
    let flags = &["--cache-size", "0", "--entry-cache", "10m", "--dir-entry-cache", "10m", "--attr-cache", "10m"];
    let near = world.mount(MountSpec { name: "near", region: None, flags, within: Some(15 * SOON) });
    write_durably(&near.join("report"), b"old").unwrap();
    write_durably(&near.join("draft"), b"").unwrap();
    world.wait_recoverable();
    world.kill_region(MIRROR);
    write_durably(&near.join("draft"), b"new").unwrap();
    fs::rename(near.join("draft"), near.join("report")).unwrap();
    assert_eq!(fs::metadata(near.join("report")).unwrap().len(), 3);
    world.kill_region(PRIMARY);
    std::thread::scope(|scope| {
        let read = scope.spawn(|| fs::read_to_string(near.join("report")));
        world.start_region(MIRROR);
        run(&world, MIRROR, FAILOVER);
        assert_eq!(read.join().unwrap().unwrap(), "old");
    });
}
