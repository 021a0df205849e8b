//! Files that share parts of slices, read by mounts, restored from a backup, and listed by a failover.

use super::*;
use crate::keeping::{Beside, now, windows};
use farshore_live::{Caller, Random, fuse};
use farshore_types::{ChunkRange, Query, QueryReply, SharedRange};
use serde_json::json;
use std::fs;
use std::os::unix::fs::MetadataExt;

/// Where the copy's first part begins in the source, and how long it is. It reaches from the first block into the second.
const PART: (usize, usize) = (1000, BLOCK);

/// Writes `source`, and makes `copy` of a part of it and then of ten bytes that this part has already.
fn write_and_share(mount: &Mount, caller: &mut Caller, [source, copy]: [&str; 2], content: &[u8]) {
    write_durably(&mount.join(source), content).unwrap();
    let QueryReply::Attr(source) = caller.query(&Query::Lookup { parent: Ino::ROOT, name: source.into() }) else { panic!() };
    let QueryReply::Slices(views) = caller.query(&Query::Slices { ino: source.ino, chunk: 0 }) else { panic!() };
    let [view] = views.as_slice() else { panic!("one write has made several slices: {views:?}") };
    let range = |position: usize, length: usize, offset: usize| {
        let range = ChunkRange { position: position as u32, length: length as u32 };
        SharedRange { chunk: 0, range, slice: view.slice.id, offset: offset as u32 }
    };
    let (ino, ranges) = (caller.create(copy), vec![range(0, PART.1, PART.0), range(PART.1, 10, PART.0 + 5)]);
    caller.call(Op::ShareSlices { source: source.ino, ino, ranges, clear_set_id: false });
}

#[test]
fn a_file_of_shared_parts_is_read_in_both_regions_and_restored_and_a_failover_names_all_owners_of_a_lost_block() {
    fuse::require_fuse();
    let world = World::start_with(SINGLE, &format!("[volume.demo.backup]\nevery = \"1h\"\nkeep = \"1d\"\nto = [\"{MIRROR}\"]\n"));
    let (near, content) = (mount_near(&world, "near"), Random::new(1).bytes(3 * BLOCK));
    let expected = [&content[PART.0..][..PART.1], &content[PART.0 + 5..][..10]].concat();
    wait_for("the first checkpoint", SOON, || windows(&world).pop());
    let mut caller = Caller::open(&world, PRIMARY, [1; 16]);
    write_and_share(&near, &mut caller, ["source", "copy"], &content);
    caller.call(Op::Truncate { ino: Ino(near.join("source").metadata().unwrap().ino()), size: 0 });
    assert!(fs::read(near.join("copy")).unwrap() == expected, "the copy outlives its source");
    world.wait_recoverable();

    let (at, after) = now();
    wait_for("the backup to have the copy", SOON, || {
        write_durably(&near.join("probe"), b"").unwrap();
        windows(&world).iter().any(|(_, until)| *until > after).then_some(())
    });
    let restored = Beside(&world, world.scratch("").join("restored"));
    world.operate(PRIMARY, &format!("restore demo --at {at} --as restored")).done();
    assert!(restored.run("cat restored:/copy").stdout == expected);

    run(&world, PRIMARY, "replication pause demo");
    write_and_share(&near, &mut caller, ["late", "late-copy"], &content);
    wait_follows(&world, MIRROR, PRIMARY);
    near.unmount();
    world.kill_region(PRIMARY);
    let done = run(&world, MIRROR, FAILOVER);
    let absent: Vec<_> = done["absent"].as_array().unwrap().iter().map(|file| (&file["path"], &file["ranges"])).collect();
    let whole = |length: usize| json!([{ "offset": 0, "length": length }]);
    assert_eq!(absent, [(&json!("/late"), &whole(content.len())), (&json!("/late-copy"), &whole(expected.len()))], "{done}");
    assert!(world.operate(MIRROR, "cat demo:/copy").done().stdout == expected);
}
