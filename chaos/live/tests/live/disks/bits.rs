//! A bit flips in a node's state or log. Nobody gets a wrong answer, the node heals, and no other node takes the blame (laws 2, 5, 24).

use super::{Alone, SOON, directory, forget_boot, log_of, segment, wait_equal};
use crate::restart::{get, put};
use crate::zones;
use farshore_live::world::{MIRROR, PRIMARY, stand};
use farshore_live::{MountSpec, World, WorldOptions, fuse, topology, wait_for};
use farshore_meta::kv::{Lmdb, Space, Store};
use std::fs;
use std::os::unix::fs::{FileExt, symlink};
use std::path::Path;

pub const REPAIRED: &str = "the node has repaired its files";

fn world_of(nodes: usize) -> World {
    let world = World::start(WorldOptions { nodes, ..WorldOptions::default() });
    for name in ["first", "second"] {
        put(&world, name, name.as_bytes());
    }
    wait_mirrored(&world, nodes);
    world
}

fn wait_mirrored(world: &World, nodes: usize) {
    wait_for("both regions to have one digest", SOON, || {
        let status = world.status();
        (stand(&status, PRIMARY, nodes)? == stand(&status, MIRROR, nodes)?).then_some(())
    });
    assert_eq!(world.lag_of(MIRROR)["diverged"], false);
}

fn wait_logged(world: &World, node: &str, text: &str) {
    wait_for(&format!("{node} to log `{text}`"), SOON, || log_of(world, node).contains(text).then_some(()));
}

/// Flips a bit in each copy of `text` in a node's state file. `place` gets the file and the text's offset, and chooses the byte.
fn flip_state(world: &World, node: &str, text: &str, bit: u8, place: impl Fn(&[u8], usize) -> Option<usize>) {
    flip_text(&directory(world, node).join("state/data.mdb"), text, bit, place);
}

/// The same for any file, which may be in use.
fn flip_text(path: &Path, text: &str, bit: u8, place: impl Fn(&[u8], usize) -> Option<usize>) {
    assert!(flip_copies(path, text, bit, place) > 0, "{} lacks `{text}`", path.display());
}

/// The same for a file that may lack the text. Returns the number of flipped bits.
pub fn flip_copies(path: &Path, text: &str, bit: u8, place: impl Fn(&[u8], usize) -> Option<usize>) -> usize {
    let (bytes, file) = (fs::read(path).unwrap(), fs::File::options().write(true).open(path).unwrap());
    let copies = (0..bytes.len()).filter(|at| bytes[*at..].starts_with(text.as_bytes()));
    let places = Vec::from_iter(copies.filter_map(|at| place(&bytes, at)));
    places.iter().for_each(|at| file.write_all_at(&[bytes[*at] ^ (1 << bit)], *at as u64).unwrap());
    places.len()
}

/// The offset of LMDB's header of the directory entry whose name lies at `at`. It has the value's length in four bytes, two bytes of flags,
/// and the key's length in two.
fn entry_header(bytes: &[u8], at: usize, name: &str) -> Option<usize> {
    let is_key = |key: &usize| bytes[*key] == b'e' && bytes[key - 4..*key] == [0, 0, (at - key + name.len()) as u8, 0];
    (at - 10..at).find(is_key).map(|key| key - 8)
}

/// Deletes a directory entry behind the back of its node.
fn lose_entry(world: &World, node: &str, name: &str) {
    let store = Lmdb::open(&directory(world, node).join("state")).unwrap();
    let mut kv = store.write().unwrap();
    let keys = Vec::from_iter(kv.scan(Space::Shared, b"e", Some(b"f")).unwrap().map(|row| row.unwrap().0.to_vec()));
    kv.delete(Space::Shared, keys.iter().find(|key| key.ends_with(name.as_bytes())).unwrap()).unwrap();
    kv.commit().unwrap();
}

#[test]
fn law_5_a_flipped_inode_number_at_the_leader_reads_no_other_file_and_the_node_heals_while_it_runs() {
    let world = world_of(3);
    let (leader, pids) = (world.wait_leader(PRIMARY), world.pids());
    // The inode number ends before the two bytes of the checksum.
    let inode = |bytes: &[u8], at| Some(at + "second".len() + usize::from(bytes[entry_header(bytes, at, "second")?]) - 3);
    flip_state(&world, &leader, "second", 0, inode);
    assert_eq!(get(&world, "second"), b"second");
    wait_logged(&world, &leader, REPAIRED);
    assert!(log_of(&world, &leader).contains("has a wrong checksum"));
    world.cli(&["rm", "demo:/second"]).done();
    wait_equal(&world);
    wait_mirrored(&world, 3);
    assert_eq!(get(&world, "first"), b"first");
    assert_eq!(world.pids()[&leader], pids[&leader]);
}

#[test]
fn law_5_a_flipped_name_stays_taken_and_a_mount_outlives_the_repair_of_each_zone() {
    fuse::require_fuse();
    let world = zones::start_from(2, || topology::made(WorldOptions { nodes: 1, ..WorldOptions::default() }));
    let mount = world.mount(MountSpec { name: "mount", region: Some(PRIMARY), flags: &[], within: None });
    for (round, (parent, files)) in [("", ""), ("z1", "volumes/demo@1")].into_iter().enumerate() {
        let source = world.scratch("sources").join("taken");
        fs::write(&source, "content").unwrap();
        let path = Path::new(parent).join("taken");
        world.cli(&["cp", source.to_str().unwrap(), &format!("demo:/{}", path.display())]).done();
        let state = directory(&world, "use-a").join(files).join("state/data.mdb");
        flip_text(&state, "taken", 0, |bytes, at| entry_header(bytes, at, "taken").and(Some(at)));
        assert_eq!(fs::File::create_new(mount.join(&path)).unwrap_err().kind(), std::io::ErrorKind::AlreadyExists);
        assert_eq!(fs::read(mount.join(&path)).unwrap(), b"content");
        wait_for("the repair", SOON, || (log_of(&world, "use-a").matches(REPAIRED).count() > round).then_some(()));
    }
}

#[test]
fn law_2_a_mirror_finds_a_flipped_bit_and_a_lost_row_that_nobody_reads() {
    let world = world_of(1);
    symlink("where-it-leads", world.scratch("links").join("link")).unwrap();
    world.operate(PRIMARY, "cp -r links demo:/links").done();
    put(&world, "last", b"so that the link is not the newest inode");
    wait_mirrored(&world, 1);
    let damages: [(&dyn Fn(), &str); 2] = [
        (&|| flip_state(&world, "euw-a", "where-it-leads", 0, |_, at| Some(at)), "has a wrong checksum"),
        (&|| lose_entry(&world, "euw-a", "first"), "its rows have the digest"),
    ];
    for (round, (damage, cause)) in damages.into_iter().enumerate() {
        world.down();
        damage();
        world.up();
        wait_logged(&world, "euw-a", cause);
        wait_for("the rebuild", SOON, || (log_of(&world, "euw-a").matches(REPAIRED).count() > round).then_some(()));
        wait_mirrored(&world, 1);
    }
    world.cli(&["switchover", "demo", "--to", MIRROR]).done();
    assert_eq!(world.operate(MIRROR, "cat demo:/first").done().stdout, b"first");
    world.operate(MIRROR, "cp -r demo:/links back").done();
    assert_eq!(fs::read_link(world.scratch("back").join("link")).unwrap().to_str(), Some("where-it-leads"));
}

#[test]
fn law_2_the_side_that_has_lost_a_row_is_named_and_heals_and_the_other_keeps_its_place() {
    let world = world_of(1);
    lose_entry(&world, "euw-a", "second");
    world.cli(&["rm", "demo:/second"]).done();
    wait_logged(&world, "euw-a", "this node is the one that is wrong");
    wait_mirrored(&world, 1);
    assert!(!log_of(&world, "use-a").contains("is damaged"));

    lose_entry(&world, "use-a", "first");
    // Only the primary finds this name free. What it answers depends on when it notices.
    world.operate(PRIMARY, "cp sources/first demo:/first");
    wait_logged(&world, "euw-a", "this node is intact");
    wait_logged(&world, "use-a", REPAIRED);
    put(&world, "later", b"later");
    wait_mirrored(&world, 1);
    assert_eq!(get(&world, "first"), b"first");
}

#[test]
fn law_24_damage_that_crashes_a_node_does_so_only_until_its_state_is_rebuilt() {
    let world = world_of(1);
    world.down();
    // The value now reaches a gigabyte beyond the end of the file.
    flip_state(&world, "use-a", "second", 6, |bytes, at| Some(entry_header(bytes, at, "second")? + 3));
    wait_for("the node to rebuild its state", SOON, || {
        world.cli(&["up"]);
        log_of(&world, "use-a").contains("died before it had verified the state").then_some(())
    });
    assert_eq!(get(&world, "second"), b"second");
}

/// Flips two bits in the batch of the log that has this text, which is more than can be corrected.
fn flip_twice(world: &World, text: &str) {
    flip_text(&segment(world, "use-a"), text, 0, |_, at| Some(at - 1));
    flip_text(&segment(world, "use-a"), text, 0, |_, at| Some(at));
}

fn damage_log(world: &World, text: &str) {
    world.down();
    flip_twice(world, text);
}

#[test]
fn law_24_a_lone_node_corrects_flipped_bits_in_its_last_batch_and_in_a_header_after_a_reboot() {
    let world = world_of(1);
    world.down();
    let path = segment(&world, "use-a");
    flip_text(&path, "second", 0, |_, at| Some(at));
    flip_text(&path, "FSHLOG", 3, |_, at| Some(at + 24));
    flip_text(&path, "END", 5, |bytes, at| bytes[at + 4..].starts_with(&[0; 8]).then_some(at - 20));
    forget_boot(&world, "use-a");
    world.up();
    assert!(log_of(&world, "use-a").contains("was corrected"));
    assert_eq!(get(&world, "second"), b"second");
    wait_mirrored(&world, 1);
}

#[test]
fn law_24_a_lone_node_starts_without_a_damaged_entry_that_its_state_has() {
    let world = world_of(1);
    damage_log(&world, "first");
    world.up();
    assert!(log_of(&world, "use-a").contains("a checkpoint has the damaged entries"));
    put(&world, "third", b"third");
    // After a reboot, only the checkpoint can stand in for an entry.
    damage_log(&world, "second");
    forget_boot(&world, "use-a");
    world.up();
    wait_mirrored(&world, 1);
    for name in ["first", "second", "third"] {
        assert_eq!(get(&world, name), name.as_bytes());
    }
    // Nothing stands in for this one, and the node must not start without it.
    put(&world, "fourth", b"fourth");
    damage_log(&world, "fourth");
    forget_boot(&world, "use-a");
    let refused = world.cli(&["node", "use-a"]).stderr;
    assert!(refused.contains("the log was damaged in") && refused.contains("`farshore failover`"), "{refused}");
}

#[test]
fn law_24_a_lone_node_that_reads_a_damaged_entry_for_its_mirror_goes_on_and_sends_a_snapshot() {
    let world = world_of(1);
    world.kill_node("euw-a");
    put(&world, "missed", b"missed");
    // A new process has no entries in memory.
    world.kill_node("use-a");
    let _primary = Alone::start(&world, "use-a");
    put(&world, "later", b"later");
    flip_twice(&world, "missed");
    let _mirror = Alone::start(&world, "euw-a");
    wait_logged(&world, "use-a", REPAIRED);
    wait_logged(&world, "euw-a", "the snapshot has arrived");
    wait_mirrored(&world, 1);
    assert_eq!(get(&world, "missed"), b"missed");
}
