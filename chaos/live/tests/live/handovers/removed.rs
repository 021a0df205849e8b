//! A file that was removed before a failover is no loss, whatever became of its blocks.

use super::*;
use std::fs::{self, File};

#[test]
fn a_removed_file_is_not_among_those_with_absent_blocks() {
    let world = World::start(SINGLE);
    let near = mount_near(&world, "near");
    run(&world, PRIMARY, "replication pause demo");
    for name in ["kept", "removed"] {
        write_durably(&near.join(name), &[7; BLOCK]).unwrap();
    }
    // A file that is open is not purged.
    let open = File::open(near.join("removed")).unwrap();
    fs::remove_file(near.join("removed")).unwrap();
    wait_follows(&world, MIRROR, PRIMARY);
    world.kill_bucket(PRIMARY);
    let preview = run(&world, MIRROR, "failover demo --to eu-west --dry-run");
    drop(open);
    let absent: Vec<&Value> = preview["metadata"]["absent"].as_array().unwrap().iter().map(|file| &file["path"]).collect();
    assert_eq!(absent, ["/kept"], "{preview}");
}
