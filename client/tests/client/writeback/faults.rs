//! Write-back while commits cannot go on: what waits, what gives up, and what becomes of the journal.

use super::*;
use crate::server::start_epoch;
use farshore_client::internal::export_staged;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const LOOK_EVERY: Duration = Duration::from_millis(5);

/// A client whose commits count as stalled after a moment without progress.
async fn impatient(world: &World) -> Arc<Volume> {
    let mut config = world.config("us-east");
    (config.staging_dir, config.stalled_after) = (Some(world.cache_dir()), Duration::from_millis(500));
    let volume = Volume::connect(config).await.unwrap();
    volume.enable_writeback(WriteBackOptions::default()).unwrap();
    volume
}

/// The names that the cluster has in a directory, each with its size, as `a:3 b:0`.
fn sizes(world: &World, ino: Ino) -> String {
    let files = committed(world, ino).into_iter().filter(|entry| entry.attr.kind == NodeKind::File);
    files.map(|entry| format!("{}:{}", String::from_utf8_lossy(&entry.name), entry.attr.size)).collect::<Vec<_>>().join(" ")
}

fn only_conflict(world: &World) -> String {
    let all: Vec<String> = world.cluster.state.staged().into_iter().flat_map(|report| report.data.conflicts).collect();
    let [directory] = all.try_into().unwrap();
    directory
}

#[tokio::test(flavor = "multi_thread")]
async fn law_10_close_waits_for_the_journal_and_fsync_for_the_bucket_and_the_commit() {
    let world = World::start().await;
    let state = &world.cluster.state;
    let volume = keeping(&world, WriteBackOptions::default()).await;
    // After this the client has slice ids, and can upload without the cluster.
    write_all(&volume, "a", b"1").await;
    volume.commit_kept().await.unwrap();
    world.break_bucket("us-east");
    let handle = create(&volume, "b").await;
    volume.write(&handle, 0, Bytes::from_static(b"kept")).await.unwrap();
    volume.flush(&handle).await.unwrap();
    let syncer = volume.clone();
    let synced = tokio::spawn(async move { syncer.fsync(&handle).await });
    until("the report", || state.journals().iter().any(|it| it.kept.bytes == 4 && it.kept.oldest.is_some())).await;
    assert!(!synced.is_finished(), "the bucket lacks the data");

    *state.faults.deaf_to.lock().unwrap() = Some(state.only_session());
    world.mend_bucket("us-east");
    let uploaded = async {
        while world.blocks("us-east").await.len() < 2 {
            sleep(LOOK_EVERY).await;
        }
    };
    timeout(PATIENCE, uploaded).await.unwrap();
    assert!(!synced.is_finished() && !sizes(&world, ROOT).contains("b:4"), "the cluster lacks the commit");
    *state.faults.deaf_to.lock().unwrap() = None;
    synced.await.unwrap().unwrap();
    assert_eq!((sizes(&world, ROOT).as_str(), volume.kept_back()), ("a:1 b:4", KeptBack::default()));
}

#[tokio::test(flavor = "multi_thread")]
async fn without_write_back_close_commits_and_no_journal_is_made() {
    let world = World::start().await;
    let mut config = world.config("us-east");
    config.staging_dir = Some(world.cache_dir());
    let volume = Volume::connect(config).await.unwrap();
    unpack(&volume, ROOT, "a", b"data").await;
    assert_eq!((sizes(&world, ROOT).as_str(), volume.kept_back()), ("a:4", KeptBack::default()));
    assert!(world.cluster.state.journals().is_empty() && has_no_journal(&world.cache_dir()));
}

#[tokio::test(flavor = "multi_thread")]
async fn law_27_a_stalled_journal_gives_up_its_leases_and_loses_nothing() {
    for (theirs, has_conflict) in [("c", false), ("b", true)] {
        let world = World::start().await;
        let (volume, other) = (impatient(&world).await, world.client("eu-west").await);
        let top = mkdir(&volume, ROOT, "top").await;
        let file = unpack(&volume, top, "a", b"old").await;
        volume.commit_kept().await.unwrap();
        world.break_bucket("us-east");
        overwrite(&volume, file, 0, b"newer").await.unwrap();
        unpack(&volume, top, "b", b"second").await;

        mkdir(&other, top, theirs).await;
        assert!(world.cluster.state.journals()[0].is_stalled);
        assert_eq!((sizes(&world, top).as_str(), volume.kept_back().bytes), ("a:3", 11));
        let (synced, ()) = futures::future::join(volume.commit_kept(), async { world.mend_bucket("us-east") }).await;
        assert_eq!(synced.is_err(), has_conflict, "{synced:?}");
        let saved = if has_conflict { format!("{}/{top}-top/b", only_conflict(&world)) } else { "top/b".to_owned() };
        let reader = world.client("us-east").await;
        assert_eq!((content(&reader, "top/a").await, content(&reader, &saved).await), (b"newer".to_vec(), b"second".to_vec()));
        until("the journal's end", || world.cluster.state.journals().is_empty()).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn law_10_a_failover_leaves_a_prefix_and_the_rest_goes_to_a_conflict_directory() {
    for has_crashed in [false, true] {
        let world = World::start().await;
        let state = &world.cluster.state;
        let volume = keeping(&world, WriteBackOptions::default()).await;
        let top = mkdir(&volume, ROOT, "top").await;
        unpack(&volume, top, "a", b"one").await;
        volume.commit_kept().await.unwrap();
        world.break_bucket("us-east");
        let file = unpack(&volume, top, "b", b"two").await;
        unpack(&volume, top, "c", b"three").await;
        unpack(&volume, top, "_SUCCESS", b"").await;
        until("the second name", || sizes(&world, top) == "a:3 b:0").await;
        if has_crashed {
            let left = crash(&world, volume);
            start_epoch(state, 1);
            world.mend_bucket("us-east");
            assert_eq!(world.client("us-east").await.upload_journals(&left).await.unwrap().conflicts.len(), 1);
        } else {
            let before = volume.session().connections();
            start_epoch(state, 1);
            state.cut_all();
            until("a connection to the new primary", || volume.session().connections() > before).await;
            let (synced, ()) = futures::future::join(volume.commit_kept(), async { world.mend_bucket("us-east") }).await;
            assert!(synced.is_err_and(|error| error.to_string().contains("failed over")));
            // A sync reports the conflict until its journal is gone.
            let ended = async {
                while volume.commit_kept().await.is_err() {
                    sleep(LOOK_EVERY).await;
                }
            };
            timeout(PATIENCE, ended).await.unwrap();
            write_all(&volume, "later", b"goes on").await;
            assert!(volume.shutdown().await.is_err_and(|error| error.to_string().contains("/conflict-")));
            assert_eq!(sizes(&world, ROOT), "later:7");
        }
        assert_eq!(sizes(&world, top), "a:3 b:0");
        let (reader, directory) = (world.client("us-east").await, only_conflict(&world));
        for (path, data) in [(format!("{file}-b"), "two"), (format!("{top}-top/c"), "three"), (format!("{top}-top/_SUCCESS"), "")]
        {
            assert_eq!(content(&reader, &format!("{directory}/{path}")).await, data.as_bytes(), "{path}");
        }
        assert!(state.journals().is_empty());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn law_10_renames_and_removals_that_a_failover_undoes_are_listed_by_name() {
    let world = World::start().await;
    let (state, volume) = (&world.cluster.state, keeping(&world, WriteBackOptions::default()).await);
    let top = mkdir(&volume, ROOT, "top").await;
    unpack(&volume, top, "config.tmp", b"new").await;
    unpack(&volume, top, "se\tcret", b"old").await;
    volume.commit_kept().await.unwrap();
    *state.faults.deaf_to.lock().unwrap() = Some(state.only_session());
    volume.rename(top, b"config.tmp", top, b"config", farshore_types::RenameMode::Replace).await.unwrap();
    volume.unlink(top, b"se\tcret").await.unwrap();
    let left = crash(&world, volume);
    start_epoch(state, 1);
    let next = world.client("us-east").await;
    assert_eq!(next.upload_journals(&left).await.unwrap().conflicts, [only_conflict(&world)]);
    let list = String::from_utf8(content(&next, &format!("{}/not-applied.txt", only_conflict(&world))).await).unwrap();
    let changes: Vec<&str> = list.lines().map(|line| line.split_once('\t').unwrap().1).collect();
    assert_eq!(changes, ["rename\t/top/config.tmp\t/top/config", "remove\t/top/se\\tcret"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn law_38_the_damaged_end_of_a_journal_is_listed_after_the_rest_is_committed() {
    let world = World::start().await;
    let volume = keeping(&world, WriteBackOptions::default()).await;
    world.break_bucket("us-east");
    unpack(&volume, ROOT, "whole", b"whole").await;
    write_all(&volume, "cut", b"damaged").await;
    let left = crash(&world, volume);
    let [journal] = list_journals(&left).unwrap().try_into().unwrap();
    let segment = journal.path.join(format!("{:020}.journal", 1));
    let mut bytes = std::fs::read(&segment).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    std::fs::write(&segment, &bytes).unwrap();
    world.mend_bucket("us-east");
    let next = world.client("us-east").await;
    assert_eq!(next.upload_journals(&left).await.unwrap().conflicts, [only_conflict(&world)]);
    let list = String::from_utf8(content(&next, &format!("{}/not-applied.txt", only_conflict(&world))).await).unwrap();
    assert_eq!(list, format!("-\tunreadable\t{}\n", segment.with_extension("damaged").display()));
    assert_eq!(sizes(&world, ROOT), "cut:0 whole:5");
}

#[tokio::test(flavor = "multi_thread")]
async fn law_38_a_journal_that_has_lost_durable_records_is_not_closed_in_silence() {
    for is_removed in [false, true] {
        let world = World::start().await;
        let volume = keeping(&world, WriteBackOptions::default()).await;
        world.break_bucket("us-east");
        write_all(&volume, "file", b"kept").await;
        let [own] = list_journals(&world.cache_dir()).unwrap().try_into().unwrap();
        // The creation is the first record, and the data the second.
        until("both records to be durable", || std::fs::read(own.path.join("lock")).unwrap().last() == Some(&2)).await;
        let left = crash(&world, volume);
        let [journal] = list_journals(&left).unwrap().try_into().unwrap();
        let segment = journal.path.join(format!("{:020}.journal", 1));
        let bytes = std::fs::read(&segment).unwrap();
        if is_removed { std::fs::remove_file(&segment) } else { std::fs::write(&segment, &bytes[..bytes.len() - 1]) }.unwrap();
        world.mend_bucket("us-east");
        let next = world.client("us-east").await;
        assert_eq!(next.upload_journals(&left).await.unwrap().conflicts, [only_conflict(&world)]);
        let list = content(&next, &format!("{}/not-applied.txt", only_conflict(&world))).await;
        assert_eq!(String::from_utf8(list).unwrap(), format!("-\tunreadable\t{}\n", journal.path.display()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shutdown_that_cannot_drain_names_its_journal_and_leaves_it_to_the_next_client() {
    let world = World::start().await;
    let volume = impatient(&world).await;
    world.break_bucket("us-east");
    unpack(&volume, ROOT, "a", b"kept").await;
    let [journal] = list_journals(&world.cache_dir()).unwrap().try_into().unwrap();
    let said = volume.shutdown().await.unwrap_err().to_string();
    assert!(said.contains(journal.path.to_str().unwrap()), "{said}");
    assert_eq!(world.cluster.state.journals().len(), 1);
    world.mend_bucket("us-east");
    let next = world.client("us-east").await;
    // The journal's task gives up the lock of its directory a moment after the shutdown.
    let uploaded = async {
        while !has_no_journal(&world.cache_dir()) {
            assert!(next.upload_journals(&world.cache_dir()).await.unwrap().conflicts.is_empty());
            sleep(LOOK_EVERY).await;
        }
    };
    timeout(PATIENCE, uploaded).await.unwrap();
    assert_eq!(read_all(&next, "a").await, b"kept");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_export_has_the_files_of_a_journal_and_names_what_is_damaged() {
    let world = World::start().await;
    let writer = world.client("us-east").await;
    let old = unpack(&writer, ROOT, "old", b"committed").await;
    let volume = keeping(&world, WriteBackOptions::default()).await;
    world.break_bucket("us-east");
    // The first record waits for the bucket, so none is applied and removed.
    overwrite(&volume, old, 2, b"la").await.unwrap();
    let mut large = pattern(1, 2 * BLOCK as usize + 7);
    let file = unpack(&volume, ROOT, "large", &large).await;
    unpack(&volume, ROOT, "empty", b"").await;
    overwrite(&volume, file, 3, b"over").await.unwrap();
    large[3..7].copy_from_slice(b"over");
    overwrite(&volume, old, 4, b"st").await.unwrap();
    let left = crash(&world, volume);
    // Returns the content of each file by its name, and the number of skipped things.
    let export = |to: &str| {
        let all = export_staged(&left, &world.path(to), None).unwrap();
        let named = |path: &Path| (path.file_name().unwrap().to_str().unwrap().to_owned(), std::fs::read(path).unwrap());
        (all.files.iter().map(|it| named(&it.file)).collect::<std::collections::BTreeMap<_, _>>(), all.skipped.len())
    };
    let (files, skipped) = export("whole");
    assert_eq!((files.len(), skipped, &files[&format!("{old}-unnamed")][..]), (3, 0, &b"\0\0last"[..]));
    assert!(files[&format!("{file}-large")] == large);
    assert!(files.iter().any(|(name, data)| name.ends_with("-empty") && data.is_empty()));

    let [journal] = list_journals(&left).unwrap().try_into().unwrap();
    let segment = journal.path.join(format!("{:020}.journal", 1));
    let mut bytes = std::fs::read(&segment).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    std::fs::write(&segment, &bytes).unwrap();
    let (files, skipped) = export("damaged");
    assert!(skipped == 1 && files[&format!("{old}-unnamed.partial")] == b"\0\0la" && files[&format!("{file}-large")] == large);
    std::fs::write(&segment, &bytes[..bytes.len() - 1]).unwrap();
    let (files, skipped) = export("torn");
    assert!(skipped == 0 && files[&format!("{old}-unnamed")] == b"\0\0la", "an incomplete record is no damage");
    std::fs::write(segment.with_extension("damaged"), &bytes).unwrap();
    assert_eq!(export("linked").1, 1);
    std::fs::remove_file(&segment).unwrap();
    let (files, skipped) = export("aside");
    assert!(skipped == 2 && files[&format!("{file}-large")] == large, "a segment that was set aside is read too");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_conflict_fails_only_the_calls_whose_inodes_have_lost_changes() {
    let world = World::start().await;
    let (volume, other) = (keeping(&world, WriteBackOptions::default()).await, world.client("eu-west").await);
    let unrelated = unpack(&other, ROOT, "unrelated", b"theirs").await;
    world.break_bucket("us-east");
    let file = unpack(&volume, ROOT, "a", b"kept").await;
    let [journal] = list_journals(&world.cache_dir()).unwrap().try_into().unwrap();
    other.adopt_journal(&world.cache_dir(), journal.journal).await.unwrap();
    let mend = async { world.mend_bucket("us-east") };
    let (concerned, beside, ()) = futures::future::join3(volume.truncate(file, 1), volume.truncate(unrelated, 2), mend).await;
    assert!(concerned.is_err_and(|error| error.to_string().contains("/conflict-")));
    assert_eq!(beside.unwrap().size, 2);
    assert_eq!(volume.truncate(file, 3).await.unwrap().size, 3, "a later call waits for no lost change");
}
