//! The full sync (laws 15, 17).

use farshore_live::{MountSpec, World, WorldOptions, fuse, tree, wait_for};
use std::fs;
use std::path::Path;
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);

/// An object's file ends with a footer. These bytes of it are the lengths and the CRC. The rest has the time of the upload, and an MD5
/// that only a client's first upload carries.
const FOOTER_BYTES: usize = 64;
const OF_CONTENT: std::ops::Range<usize> = 12..28;

/// Whether the file has the data, headers and checksums of the removed one.
fn same(path: &Path, content: &[u8]) -> bool {
    let footer = content.len() - FOOTER_BYTES;
    let is_same =
        |found: &[u8]| found[..footer] == content[..footer] && found[footer..][OF_CONTENT] == content[footer..][OF_CONTENT];
    fs::read(path).is_ok_and(|found| found.len() == content.len() && is_same(&found))
}

#[test]
fn heal_brings_back_what_ought_to_exist_and_nothing_else() {
    fuse::require_fuse();
    // Deletions wait for a session lease.
    let world = World::start_with(WorldOptions { nodes: 1, block_size: "64KiB" }, "[clients]\nsession_lease = \"2s\"\n");
    // The mount copies blocks for both ledgers while the full sync runs.
    let mount = world.mount(MountSpec { name: "a", ..MountSpec::default() });
    tree::write(&mount.join("kept"), 10, 200_000, 14);
    world.wait_recoverable();
    let kept = world.blocks("us-east");
    fs::write(mount.join("removed"), vec![3u8; 100_000]).unwrap();
    world.wait_recoverable();
    let removed: Vec<_> = world.blocks("us-east").into_keys().filter(|name| !kept.contains_key(name)).collect();
    assert!(!removed.is_empty(), "the file has blocks");
    // Removing a file deletes its blocks in both regions.
    fs::remove_file(mount.join("removed")).unwrap();
    wait_for("every block of the removed file to be deleted", 2 * SOON, || {
        let has = |region: &str| removed.iter().any(|name| world.blocks(region).contains_key(name));
        (!has("us-east") && !has("eu-west")).then_some(())
    });
    world.wait_recoverable();
    // Removes one object in each region, and adds one that no metadata names.
    let victim = |region: &str, at: usize| {
        let (name, path) = world.blocks(region).into_iter().nth(at).expect("there are blocks");
        let content = fs::read(&path).unwrap();
        fs::remove_file(&path).unwrap();
        (name, path, content)
    };
    let (lost_here, path_here, content_here) = victim("us-east", 0);
    let (lost_there, path_there, content_there) = victim("eu-west", 3);
    assert_ne!(lost_here, lost_there, "each is still in the other region");
    // Cuts off the end of another object, which the listing shows by its length.
    let cut = kept.keys().nth(6).expect("there are blocks");
    let path_cut = world.blocks("eu-west").remove(cut).expect("it was copied");
    let content_cut = fs::read(&path_cut).unwrap();
    fs::write(&path_cut, &content_cut[..content_cut.len() / 2]).unwrap();
    let unknown = path_here.with_file_name("281474976700001_0_65536=");
    fs::write(&unknown, &content_here).unwrap();
    let dry = world.cli(&["heal", "demo", "--dry-run", "--json"]).done().json();
    let found = |report: &serde_json::Value, region: &str, key: &str| {
        let regions = report["regions"].as_array().unwrap().clone();
        regions.iter().find(|entry| entry["region"] == region).unwrap()[key].as_u64().unwrap()
    };
    assert_eq!((found(&dry, "us-east", "missing"), found(&dry, "eu-west", "missing")), (1, 1));
    assert_eq!((found(&dry, "us-east", "damaged"), found(&dry, "eu-west", "damaged")), (0, 1));
    assert!(!path_here.exists() && !path_there.exists(), "a dry run mends nothing");
    let report = world.cli(&["heal", "demo", "--json"]).done().json();
    assert_eq!((found(&report, "us-east", "missing"), found(&report, "eu-west", "missing")), (1, 1));
    assert_eq!(found(&report, "us-east", "unknown"), 1, "law 17: reported");
    assert_eq!((found(&report, "us-east", "repaired"), found(&report, "eu-west", "repaired")), (1, 2));
    assert!(same(&path_cut, &content_cut), "a damaged object is replaced");
    assert!(same(&path_here, &content_here) && same(&path_there, &content_there), "what is reported as repaired is there");
    assert!(unknown.exists(), "law 17: and left alone");
    for region in ["us-east", "eu-west"] {
        let now = world.blocks(region);
        for name in &removed {
            assert!(!now.contains_key(name), "law 17: {name} of a removed file is back in {region}");
        }
    }
    let source = world.scratch("source");
    tree::write(&source, 10, 200_000, 14);
    tree::assert_equal(&source, &mount.join("kept"));
    // A bit of an object flips. Its length is right, so only a reader notices. The first mount has the block in its cache.
    let rotten = kept.values().nth(4).expect("there are blocks");
    let whole = fs::read(rotten).unwrap();
    let mut flipped = whole.clone();
    flipped[0] ^= 1;
    fs::write(rotten, flipped).unwrap();
    let reader = world.mount(MountSpec { name: "b", ..MountSpec::default() });
    tree::assert_equal(&source, &reader.join("kept"));
    wait_for("the rotten object to be replaced", SOON, || same(rotten, &whole).then_some(()));
    lose_everything(&world);
    world.kill_bucket("eu-west");
    let dead = world.cli(&["heal", "demo", "--dry-run"]);
    assert_eq!(dead.status.code(), Some(1));
    assert!(dead.stderr.contains("the bucket of eu-west") && dead.text().contains("FULL SYNC us-east"), "{}", dead.stderr);
}

/// Empties both buckets. Nothing can bring back what is in no bucket.
fn lose_everything(world: &World) {
    for region in ["us-east", "eu-west"] {
        world.blocks(region).values().for_each(|path| fs::remove_file(path).unwrap());
    }
    let lost = world.cli(&["heal", "demo"]);
    assert_eq!(lost.status.code(), Some(1), "{}{}", lost.text(), lost.stderr);
    assert_eq!(lost.text().matches("blocks cannot be repaired, because no region has them").count(), 2, "{}", lost.text());
}

#[test]
fn a_full_sync_runs_by_itself_and_repairs_also_after_a_restart() {
    // The volume's section is the last one in the topology.
    let world = World::start_with(WorldOptions { nodes: 1, block_size: "64KiB" }, "full_sync = { every = \"15s\" }\n");
    let source = world.scratch("source");
    tree::write(&source, 10, 200_000, 31);
    world.cli(&["cp", "-r", &source.to_string_lossy(), "demo:/tree"]).done();
    world.worker("eu-west");
    world.wait_recoverable();
    world.kill_all();
    world.up();
    let next = wait_for("the next run to be known from state", SOON, || {
        world.replication_of("eu-west")["full_sync"]["next_in_seconds"].as_u64()
    });
    assert!(next <= 15, "{next} s until the next run");
    let (name, path) = world.blocks("eu-west").into_iter().next().expect("the bucket has blocks");
    let content = fs::read(&path).unwrap();
    fs::remove_file(&path).unwrap();
    wait_for(&format!("{name} to come back by itself"), 2 * SOON, || same(&path, &content).then_some(()));
    wait_for("the run to be counted", SOON, || {
        world.replication_of("eu-west")["full_sync"]["runs"].as_u64().filter(|runs| *runs > 0)
    });
}
