//! The blocks of a moved file stay in the ledger of another zone. Failovers, repacks and the operator's lists cover them all the same (law 44).

use super::{SMALL, listed, start, start_from};
use crate::handovers::{complete_manifest, paths, run, wait_until};
use farshore_live::load::write_durably;
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{Mount, MountSpec, World, fuse, topology};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::time::Duration;

/// The record after so many takes them all into its slice.
const RECORDS: usize = 63;
const RECORD: usize = 512;

/// A mount that neither copies, salvages nor repacks.
fn quiet(world: &World, name: &str) -> Mount {
    world.mount(MountSpec { name, region: None, flags: &["--no-bgjob", "--cache-size", "0"], within: Some(15 * SOON) })
}

fn move_to(world: &World, path: &str, zone: u16) {
    run(world, PRIMARY, &format!("zone move demo:{path} --to {zone}"));
}

fn append(path: &Path, content: &[u8]) {
    let mut file = File::options().create(true).append(true).open(path).unwrap();
    content.chunks(RECORD).for_each(|record| file.write_all(record).and_then(|()| file.sync_all()).unwrap());
}

fn lose_primary(world: &World) {
    world.operate(PRIMARY, "wait demo --region eu-west --metadata --timeout 60s").done();
    world.kill_region(PRIMARY);
}

/// The command ends with 1 while copies are paused, and reports all the same.
fn garbage(world: &World) -> Value {
    world.operate(MIRROR, "gc demo --json").json()
}

#[test]
fn law_22_the_manifest_follows_lost_transfers_and_keeps_the_blocks_that_another_zone_has_issued() {
    fuse::require_fuse();
    let world = start(3);
    let near = quiet(&world, "near");
    let write = |name: &str| write_durably(&near.join(name), name.as_bytes()).unwrap();
    let rename = |from: &str, to: &str| fs::rename(near.join(from), near.join(to)).unwrap();
    ["z1/d", "a/sub", "z2/b"].into_iter().for_each(|name| fs::create_dir_all(near.join(name)).unwrap());
    ["z1/d/old", "a/untouched"].into_iter().for_each(write);
    move_to(&world, "/z1/d", 2);
    world.worker(MIRROR);
    world.wait_recoverable();
    run(&world, PRIMARY, "replication pause demo");

    // Zone 1 loses no operation.
    append(&near.join("z1/d/old"), b"+");
    ["a/draft", "a/sub/e"].into_iter().for_each(write);
    rename("a/draft", "z2/b/final");
    move_to(&world, "/a", 2);
    write("a/sub/f");
    rename("a", "c");
    move_to(&world, "/c/sub", 0);
    write("c/sub/g");
    move_to(&world, "/z2/b", 0);
    rename("c/sub", "z2/b/last");
    write("z2/b/last/h");
    near.unmount();
    lose_primary(&world);
    run(&world, MIRROR, "failover demo --to eu-west --at data --confirm-dead us-east");
    world.start_region(PRIMARY);

    let manifest = complete_manifest(&world);
    let lines = manifest["lines"].as_array().unwrap().iter().filter(|line| line["operation"] != "create");
    let lines =
        Vec::from_iter(lines.map(|line| [&line["path"], &line["to"]].map(|it| it.as_str().unwrap_or_default()).join(" ")));
    let expected =
        "/z1/d/old ,/a/draft ,/a/sub/e ,/a/draft /z2/b/final,/a/sub/f ,/a /c,/c/sub/g ,/c/sub /z2/b/last,/z2/b/last/h ";
    assert_eq!(lines.join(","), expected, "{manifest}");

    let survivor = quiet(&world, "survivor");
    fs::write(survivor.join("z1/d/old"), b"").unwrap();
    let is_held = |report: &Value| report.to_string().contains(r#""losses""#);
    wait_until("the manifest to hold the block of zone 1", || garbage(&world), is_held);
    let said = world.operate(MIRROR, "manifest export demo --manifest lost.jsonl --export lost").done();
    assert!(said.stderr.contains("6 whole, 0 partial"), "{}", said.stderr);
    let exported = ["z1/d/old", "z2/b/final", "z2/b/last/e", "z2/b/last/f", "z2/b/last/g", "z2/b/last/h"]
        .map(|name| fs::read_to_string(world.scratch("lost").join("epoch-1").join(name)).unwrap_or_default());
    assert_eq!(exported, ["z1/d/old+", "a/draft", "a/sub/e", "a/sub/f", "c/sub/g", "z2/b/last/h"]);
    run(&world, MIRROR, "manifest dismiss demo --yes");
    wait_until("the hold to end", || garbage(&world), |report| !is_held(report));
}

fn packed(number: u8) -> String {
    format!("z1/{}/{number}", ["p", "q"][usize::from(number % 2)])
}

/// Gives two zones files of the same packs, and returns their totals.
fn share_packs(world: &World) -> Value {
    let packer =
        world.mount(MountSpec { name: "packer", region: None, flags: &["--writeback", "--no-bgjob"], within: Some(15 * SOON) });
    ["z1/p", "z1/q"].into_iter().for_each(|name| fs::create_dir(packer.join(name)).unwrap());
    (0..12).for_each(|number| fs::write(packer.join(format!("z1/p/{number}")), [number; 1000]).unwrap());
    File::open(packer.join("z1/p")).unwrap().sync_all().unwrap();
    packer.unmount();
    let near = quiet(world, "sorter");
    (1..12).step_by(2).for_each(|number| fs::rename(near.join(format!("z1/p/{number}")), near.join(packed(number))).unwrap());
    let before = garbage(world)["packs"].take();
    move_to(world, "/z1/q", 2);
    assert_eq!(garbage(world)["packs"], before);
    near.unmount();
    before
}

fn assert_old_bytes(mount: &Mount) {
    // The kernel's cache would fail the whole page around an unreadable byte.
    for (name, records) in [("z1/d/log", RECORDS), ("z1/d/twice", RECORDS - 1)] {
        let (log, mut read) =
            (File::options().read(true).custom_flags(libc::O_DIRECT).open(mount.join(name)), vec![0; records * RECORD]);
        assert!(log.unwrap().read_exact_at(&mut read, 0).is_ok() && read.iter().all(|byte| *byte == 7), "{name}");
    }
    (0..12).for_each(|number| assert_eq!(fs::read(mount.join(packed(number))).unwrap(), [number; 1000]));
}

#[test]
fn law_32_moved_files_are_repacked_listed_salvaged_and_written_off() {
    fuse::require_fuse();
    let world = start_from(3, || topology::made(SMALL) + "packing = true\n");
    world.worker(MIRROR);
    let before = share_packs(&world);
    let near = quiet(&world, "near");
    fs::create_dir(near.join("z1/d")).unwrap();
    append(&near.join("z1/d/log"), &[7; RECORDS * RECORD]);
    append(&near.join("z1/d/twice"), &[7; (RECORDS - 1) * RECORD]);
    world.wait_recoverable();
    run(&world, PRIMARY, "replication pause demo");
    // The new packs of zone 2 have borrowed sources, and the log's new slice is lent along a chain of zones.
    let after = world.operate(PRIMARY, "gc demo --delete --json").json()["packs"].take();
    assert!(after["packs"].as_u64() > before["packs"].as_u64() && after["bytes"] == before["bytes"], "{before} {after}");
    append(&near.join("z1/d/log"), &[1; RECORD]);
    append(&near.join("z1/d/new"), &[1; RECORD]);
    // One merge drops copied and uncopied records together, and the next one happens in another zone.
    append(&near.join("z1/d/twice"), &[1; 2 * RECORD]);
    [0, 2].into_iter().for_each(|zone| move_to(&world, "/z1/d", zone));
    append(&near.join("z1/d/twice"), &[1; (RECORDS + 1) * RECORD]);
    near.unmount();
    lose_primary(&world);

    let names = BTreeSet::from(["z1/d/log", "z1/d/new", "z1/d/twice"]);
    let alone = world.operate(MIRROR, "locate demo --only-in us-east").text();
    assert!(names.iter().all(|name| alone.contains(name)), "{alone}");
    let repacked = &alone.lines().find(|path| path.starts_with("/z1/q/")).unwrap()[1..];
    let done = run(&world, MIRROR, "failover demo --to eu-west --at metadata --confirm-dead us-east");
    assert_eq!(paths(&done["absent"]), names, "{done}");
    for file in done["absent"].as_array().unwrap() {
        let (first, count) = match file["path"].as_str().unwrap() {
            "/z1/d/new" => (0, 1),
            "/z1/d/log" => (RECORDS, 1),
            _ => (RECORDS - 1, RECORDS + 3),
        };
        assert_eq!(file["ranges"], json!([{ "offset": first * RECORD, "length": count * RECORD }]), "{done}");
    }
    assert_old_bytes(&quiet(&world, "reader"));

    run(&world, MIRROR, "replication resume demo --target eu-west");
    let failing = || run(&world, MIRROR, "replication status demo --failing --target eu-west");
    wait_until("the copies to fail", failing, |all| paths(&all[MIRROR]["blocks"]).is_superset(&names));
    let write_off =
        |name: &str| world.operate(MIRROR, &format!("replication write-off demo:/{name} --target eu-west --reason lost"));
    for name in ["z1/d/log", "z1/d/twice", repacked] {
        let said = write_off(name).text();
        assert!(said.contains("`farshore heal` salvages"), "{name}: {said}");
    }
    // It ends with 1, because the lost region cannot be synced.
    let healed = world.operate(MIRROR, "heal demo");
    assert!(healed.stderr.contains("salvaged"), "{}", healed.stderr);
    names.into_iter().for_each(|name| assert!(write_off(name).done().text().contains("1 block written off"), "{name}"));
    assert_old_bytes(&quiet(&world, "later"));
}

/// Three zones, and the region `guest`, which has only a bucket.
fn with_guest() -> World {
    fuse::require_fuse();
    let world = start_from(3, || topology::without_mirror(SMALL));
    world.worker(PRIMARY);
    let bucket = world.scratch("guest");
    world.operate(PRIMARY, &format!("replication enable demo --region guest --bucket file://{} --wait", bucket.display())).done();
    world
}

#[test]
fn law_32_a_repayment_waits_only_while_a_region_without_nodes_lacks_the_copy_of_a_borrowed_slice() {
    let world = with_guest();
    let near = quiet(&world, "near");
    let add = |name: &str, records: usize| append(&near.join(name), &vec![7; records * RECORD]);
    let lent = || listed(&world, "/used_bytes")[1].take();
    fs::create_dir(near.join("z1/d")).unwrap();
    add("z1/d/log", 1);
    add("z1/d/gone", 1);
    add("z1/d/later", 1);
    move_to(&world, "/z1/d", 2);
    run(&world, PRIMARY, "replication pause demo --target guest");

    add("z2/own", 2);
    fs::write(near.join("z1/d/gone"), b"").unwrap();
    wait_until("the repayment behind a merge of own slices", lent, |bytes| *bytes == 2 * RECORD);
    // The second merge drops the first one's slice, which the region is then no longer owed.
    add("z1/d/log", 3);
    fs::write(near.join("z1/d/later"), b"").unwrap();
    wait_until("a repayment to overtake the one that waits", lent, |bytes| *bytes != 2 * RECORD);
    std::thread::sleep(Duration::from_secs(3));
    assert_eq!(lent(), RECORD);
    run(&world, PRIMARY, "replication resume demo --target guest");
    wait_until("the other repayment", lent, |bytes| *bytes == 0);
}

#[test]
fn law_32_two_zones_that_have_lent_each_other_an_uncopied_merge_do_not_wait_for_each_other() {
    let world = with_guest();
    let near = quiet(&world, "near");
    let (logs, used) = (["z1/d/log", "z2/d/log"].map(|name| near.join(name)), || listed(&world, "/used_bytes"));
    let place = |zones: [u16; 2]| ["/z1/d", "/z2/d"].into_iter().zip(zones).for_each(|(path, zone)| move_to(&world, path, zone));
    for log in &logs {
        fs::create_dir(log.parent().unwrap()).unwrap();
        append(log, &[7; RECORD]);
    }
    place([2, 1]);
    run(&world, PRIMARY, "replication pause demo --target guest");
    // Each zone copies the borrowed record, and withholds its repayment. Then it lends the copy to the zone that waits for that.
    logs.iter().for_each(|log| append(log, &[7; RECORD]));
    place([1, 2]);
    wait_until("each zone to keep its record and its copy", used, |used| *used == json!([0, 3 * RECORD, 3 * RECORD]));
    logs.iter().for_each(|log| fs::write(log, b"").unwrap());
    wait_until("all four repayments", used, |used| *used == json!([0, 0, 0]));
}
