//! A file of 262,144 blocks is removed while another client works, and while the leader is killed (law 27). The file is metadata alone.

use crate::disks::wait_equal;
use farshore_live::world::{MIRROR, PRIMARY, SOON, stand};
use farshore_live::{Caller, World, WorldOptions, wait_for};
use farshore_types::*;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

const CHUNKS: u32 = 256;
const CHUNK_BLOCKS: usize = (CHUNK_SIZE / MIN_BLOCK_SIZE as u64) as usize;
/// Calls that show how long one takes without the removal.
const IDLE_CALLS: usize = 100;

fn commit_huge_file(owner: &mut Caller) {
    let ino = owner.create("huge");
    let Reply::Slices { first, .. } = owner.call(Op::AllocSlices { count: CHUNKS }) else { panic!("no ids") };
    for chunk in 0..CHUNKS {
        let (id, checksums) = (SliceId(first.0 + u64::from(chunk)), vec![7; CHUNK_BLOCKS]);
        let slices = vec![NewSlice { chunk, position: 0, id, size: CHUNK_SIZE as u32, checksums }];
        owner.call(Op::CommitSlices { ino, slices, clear_set_id: false });
    }
}

/// Commits a change. Returns how long that took, and how many chunks the volume has afterwards.
fn work(other: &mut Caller) -> (Duration, u64) {
    let began = Instant::now();
    other.call(Op::SetAttr { ino: Ino::ROOT, mode: None, uid: None, gid: None, atime: None, mtime: Some(TimeChange::Now) });
    let took = began.elapsed();
    let QueryReply::StatFs { used_bytes, .. } = other.query(&Query::StatFs) else { panic!("no usage") };
    (took, used_bytes / CHUNK_SIZE)
}

/// For a person who runs the test with `--nocapture`; no assertion depends on a time.
fn print_times(when: &str, mut times: Vec<Duration>) {
    times.sort_unstable();
    let at = |percent: usize| times[(times.len() - 1) * percent / 100];
    eprintln!("{} commits {when}: median {:?}, 99th percentile {:?}, longest {:?}", times.len(), at(50), at(99), at(100));
}

#[test]
fn law_27_other_calls_commit_between_the_steps_of_a_huge_removal_which_outlasts_its_leader() {
    let world = World::start(WorldOptions { nodes: 3, block_size: "64KiB" });
    let mut caller = Caller::open(&world, PRIMARY, [1; 16]);
    commit_huge_file(&mut caller);
    let wait_for_mirror = || {
        wait_for("both clusters to have one digest", 3 * SOON, || {
            let status = world.status();
            (stand(&status, PRIMARY, 3)? == stand(&status, MIRROR, 3)?).then_some(())
        })
    };
    wait_for_mirror();
    print_times("before", (0..IDLE_CALLS).map(|_| work(&mut caller).0).collect());
    caller.call(Op::Unlink { parent: Ino::ROOT, name: b"huge".to_vec() });
    let (mut times, mut seen) = (vec![], BTreeSet::new());
    wait_for("half of the file to be removed", 3 * SOON, || {
        let (took, left) = work(&mut caller);
        if left < u64::from(CHUNKS) {
            times.push(took);
            seen.insert(left);
        }
        (left <= u64::from(CHUNKS / 2)).then_some(())
    });
    assert!(seen.len() >= 16 && !seen.contains(&0), "the calls were answered when these chunks were left: {seen:?}");
    print_times("during the removal", times);
    world.kill_node(&world.wait_leader(PRIMARY));
    world.up();
    caller.resume(PRIMARY);
    wait_for("the next leader to remove the rest", 3 * SOON, || (work(&mut caller).1 == 0).then_some(()));
    wait_equal(&world);
    wait_for_mirror();
    wait_for("the mirror to owe no block", SOON, || (world.lag_of(MIRROR)["blocks_behind"] == 0).then_some(()));
}
