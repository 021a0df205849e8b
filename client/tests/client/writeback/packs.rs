//! Small files that share objects: how they are written, changed, read and repacked.

use super::*;
use farshore_client::internal::FileHandle;
use farshore_types::zone::ZoneId;

const LENGTH: usize = 4000;

async fn write_files(volume: &Volume, count: u64) -> Vec<Ino> {
    let mut files = Vec::new();
    for number in 0..count {
        files.push(unpack(volume, ROOT, &number.to_string(), &pattern(number, LENGTH)).await);
    }
    files
}

async fn assert_files(volume: &Volume, numbers: impl Iterator<Item = u64>) {
    for number in numbers {
        assert!(content(volume, &number.to_string()).await == pattern(number, LENGTH), "file {number}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_volume_that_packs_gets_packs_and_an_adopted_journal_writes_them_too() {
    for (world, objects) in [(World::start().await, 20), (packing_world(BLOCK).await, 2)] {
        let volume = keeping(&world, held_timers()).await;
        write_files(&volume, 20).await;
        let left = crash(&world, volume);
        let other = world.client("eu-west").await;
        assert_eq!(other.upload_journals(&left).await.unwrap().files, 20);
        assert_eq!(other.counters().bucket_puts(), objects);
        assert_files(&other, 0..20).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_packed_file_is_read_by_parts_and_changed_like_any_other() {
    let world = packing_world(4 << 20).await;
    let volume = keeping(&world, held_timers()).await;
    let files = write_files(&volume, 100).await;
    replace(&volume, files[0], b"the first file of the pack is written twice").await;
    volume.shutdown().await.unwrap();
    assert_eq!(volume.counters().bucket_puts(), 2, "no upload was repeated");
    let other = world.client("us-east").await;
    assert_files(&other, 1..2).await;
    assert_eq!(farshore_client::internal::MountStats::of(&other).bucket_read_bytes / (32 << 10), 1, "one part of 32 KiB");
    other.truncate(files[2], 5).await.unwrap();
    other.truncate(files[2], 2 * LENGTH as u64).await.unwrap();
    overwrite(&other, files[2], 1, b"x").await.unwrap();
    let mut expected = pattern(2, LENGTH)[..5].to_vec();
    expected[1] = b'x';
    expected.resize(2 * LENGTH, 0);
    assert!(content(&other, "2").await == expected, "a file that grows shows zeros, and not its neighbour");
    assert_files(&other, 3..100).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn law_38_damage_in_the_journal_costs_only_its_own_file_of_a_pack() {
    let world = packing_world(BLOCK).await;
    let volume = keeping(&world, held_timers()).await;
    write_files(&volume, 5).await;
    let [journal] = list_journals(&world.cache_dir()).unwrap().try_into().unwrap();
    let segment = journal.path.join(format!("{:020}.journal", 1));
    let (mut bytes, third) = (std::fs::read(&segment).unwrap(), pattern(2, LENGTH));
    let at = bytes.windows(LENGTH).position(|it| it == third).unwrap();
    bytes[at] ^= 1;
    std::fs::write(&segment, bytes).unwrap();
    assert!(volume.commit_kept().await.is_err());
    let (other, directory) = (world.client("us-east").await, world.cluster.state.staged()[0].data.conflicts[0].clone());
    assert_files(&other, 0..2).await;
    assert!(content(&other, &format!("{directory}/1-root/4")).await == pattern(4, LENGTH));
}

#[tokio::test(flavor = "multi_thread")]
async fn law_32_repacked_files_are_read_from_either_pack_alone() {
    for loses_new in [false, true] {
        let world = packing_world(BLOCK).await;
        let volume = keeping(&world, held_timers()).await;
        let files = write_files(&volume, 12).await;
        for (_, ino) in files.iter().enumerate().filter(|(at, _)| at % 4 != 1) {
            volume.commit_kept().await.unwrap();
            volume.truncate(*ino, 0).await.unwrap();
        }
        volume.commit_kept().await.unwrap();
        let page = || world.cluster.state.read(|kv| farshore_meta::pack_page(kv, None).unwrap());
        let ([old], sparse) = (world.blocks("us-east").await.try_into().unwrap(), page().sparse);
        assert_eq!(volume.repack(ZoneId::FIRST, sparse.clone()).await.unwrap(), [Ok(true)]);
        assert_eq!(volume.repack(ZoneId::FIRST, sparse).await.unwrap(), [Ok(false)]);
        assert_eq!((page().totals.bytes, page().totals.dead_bytes), (3 * LENGTH as u64, 0));
        let mut blocks = world.blocks("us-east").await;
        assert_eq!(blocks.len(), 2, "the refused pack is withdrawn");
        blocks.retain(|name| (*name != old) == loses_new);
        world.bucket("us-east").await.delete(&blocks[0]).await.unwrap();
        assert_files(&*world.client("us-east").await, (1..12).step_by(4)).await;
    }
}

async fn written_files(volume: &Volume, count: u64) -> Vec<FileHandle> {
    let mut files = Vec::new();
    for number in 0..count {
        files.push(volume.create(ROOT, number.to_string().as_bytes(), 0o644, (0, 0), READ_WRITE).await.unwrap().0);
    }
    for (number, file) in (0..).zip(&files) {
        volume.write(file, 0, pattern(number, LENGTH).into()).await.unwrap();
    }
    files
}

/// On one thread, all closes begin before any upload ends.
async fn close_together(volume: &Volume, files: &[FileHandle]) -> Vec<Result<(), FsError>> {
    tokio::task::unconstrained(futures::future::join_all(files.iter().map(|file| volume.flush(file)))).await
}

#[tokio::test]
async fn concurrent_closes_share_a_pack_and_a_refused_file_fails_alone() {
    let world = packing_world(4 << 20).await;
    let (volume, other) = (world.client("us-east").await, world.client("eu-west").await);
    let files = written_files(&volume, 40).await;
    other.session().call(Op::SetFlags { ino: files[2].ino(), flags: InodeFlags::IMMUTABLE }).await.unwrap();
    let closed = close_together(&volume, &files).await;
    assert_eq!((0..40).filter(|at| closed[*at].is_err()).collect::<Vec<_>>(), [2]);
    assert_eq!(volume.counters().bucket_puts(), 3, "two files have found a free lane");
    assert_files(&other, (0..40).filter(|number| *number != 2)).await;
    let mut grown = pattern(9, LENGTH);
    for _ in 0..20 {
        volume.write(&files[9], grown.len() as u64, b"more"[..].into()).await.unwrap();
        volume.fsync(&files[9]).await.unwrap();
        grown.extend(b"more");
    }
    assert!(content(&other, "9").await == grown);
}

#[tokio::test]
async fn law_10_a_packed_commit_whose_outcome_is_unknown_does_not_undo_a_later_change() {
    let world = packing_world(4 << 20).await;
    let config =
        farshore_client::internal::ClientConfig { call_timeout: std::time::Duration::from_secs(3), ..world.config("us-east") };
    let volume = Volume::connect(config).await.unwrap();
    let files = written_files(&volume, 5).await;
    let state = &world.cluster.state;
    *state.faults.late_to.lock().unwrap() = state.read(|kv| farshore_meta::session_ids(kv).unwrap().pop());
    // These two take the lanes, and never come to their commits.
    let mut first = Box::pin(close_together(&volume, &files[..2]));
    assert!(futures::FutureExt::now_or_never(&mut first).is_none());
    assert!(close_together(&volume, &files[2..]).await.iter().all(Result::is_err));
    let (other, packed) = (world.client("eu-west").await, &files[2]);
    assert!(other.truncate(packed.ino(), 1).await.unwrap().flags.has_any(InodeFlags::PARTIAL_SLICES));
    *state.faults.late_to.lock().unwrap() = None;
    volume.fsync(packed).await.unwrap();
    assert_eq!(content(&other, "2").await, pattern(2, LENGTH)[..1]);
}
