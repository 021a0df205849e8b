//! Files that share parts of slices, read by mounts, refused to old clients, restored from a backup, and listed by a failover.

use super::*;
use crate::keeping::{Beside, now, windows};
use farshore_live::{Caller, Random, fuse};
use farshore_types::{ChunkRange, ErrorKind, Query, QueryReply, SharedRange};
use farshore_wire::v1::refused::Kind as Why;
use serde_json::json;
use std::fs;
use std::os::unix::fs::MetadataExt;

/// Where the copy's first part begins in the source, and how long it is. It reaches from the first block into the second.
const PART: (usize, usize) = (1000, BLOCK);

/// Writes `source`, and makes `copy` of a part of it and then of ten bytes that this part has already. Returns the copy.
fn write_and_share(mount: &Mount, caller: &mut Caller, [source, copy]: [&str; 2], content: &[u8]) -> Ino {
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
    ino
}

fn old_clients_get_errors_and_can_be_shut_out(world: &World, old: &mut Caller, copy: Ino) {
    assert!(matches!(old.query(&Query::GetAttr { ino: copy }), QueryReply::Attr(attr) if attr.flags.is_empty()));
    for query in [Query::Open { ino: copy }, Query::Slices { ino: copy, chunk: 0 }] {
        assert_eq!(old.result_of(&query), Some(Err(ErrorKind::Unsupported)), "{query:?}");
    }
    let hosts = |sessions: &Value| sessions.as_array().unwrap().iter().map(|it| it["host"].clone()).collect::<Vec<_>>();
    assert_eq!(hosts(&world.status()["old_clients"]), ["live"]);
    assert!(refused(world, "upgrade --require teleport", 2).contains("they have: shared-slices"));
    let unasked = world.operate(PRIMARY, "upgrade --require shared-slices");
    assert!(
        unasked.status.code() == Some(2) && unasked.text().contains("live") && unasked.stderr.contains("--yes"),
        "{unasked:?}"
    );
    assert_eq!(old.refusal(), None, "a list shuts nobody out");
    let done = run(world, PRIMARY, "upgrade --require shared-slices --yes");
    assert!(done["required"] == true && hosts(&done["shut_out"]) == ["live"], "{done}");
    assert_eq!(wait_for("the old client to be shut out", SOON, || old.refusal()), Why::Denied);
    let (address, reader) = (world.address(&world.wait_leader(MIRROR)).unwrap(), farshore_wire::v1::hello::Kind::Reader);
    let is_admitted = || Caller::open_as(world, &world.identity(), &address, reader, [2; 16]).is_ok();
    wait_until("the mirror to refuse old clients", is_admitted, |is_admitted| !is_admitted);
    assert_eq!(run(world, PRIMARY, "upgrade --unrequire shared-slices")["required"], false);
    wait_until("the mirror to admit them again", is_admitted, |is_admitted| *is_admitted);
    old.resume(PRIMARY);
}

#[test]
fn a_file_of_shared_parts_is_read_in_both_regions_and_restored_and_a_failover_names_all_owners_of_a_lost_block() {
    fuse::require_fuse();
    let world = World::start_with(SINGLE, &format!("[volume.demo.backup]\nevery = \"1h\"\nkeep = \"1d\"\nto = [\"{MIRROR}\"]\n"));
    let (near, content) = (mount_near(&world, "near"), Random::new(1).bytes(3 * BLOCK));
    let expected = [&content[PART.0..][..PART.1], &content[PART.0 + 5..][..10]].concat();
    wait_for("the first checkpoint", SOON, || windows(&world).pop());
    let mut old = Caller::open(&world, PRIMARY, [1; 16]);
    let copy = write_and_share(&near, &mut old, ["source", "copy"], &content);
    old.call(Op::Truncate { ino: Ino(near.join("source").metadata().unwrap().ino()), size: 0 });
    old_clients_get_errors_and_can_be_shut_out(&world, &mut old, copy);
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
    write_and_share(&near, &mut old, ["late", "late-copy"], &content);
    wait_follows(&world, MIRROR, PRIMARY);
    near.unmount();
    world.kill_region(PRIMARY);
    let done = run(&world, MIRROR, FAILOVER);
    let absent: Vec<_> = done["absent"].as_array().unwrap().iter().map(|file| (&file["path"], &file["ranges"])).collect();
    let whole = |length: usize| json!([{ "offset": 0, "length": length }]);
    assert_eq!(absent, [(&json!("/late"), &whole(content.len())), (&json!("/late-copy"), &whole(expected.len()))], "{done}");
    assert!(world.operate(MIRROR, "cat demo:/copy").done().stdout == expected);
}
