//! Faults around a client: lost answers, ended sessions, lost and damaged blocks.

use crate::server::{BLOCK, Cluster, record};
use crate::world::*;
use bytes::Bytes;
use farshore_client::internal::{Invalidation, InvalidationStream, MetadataChoice, OpenFlags};
use farshore_client::{ConnectError, Volume};
use farshore_types::{Control, ErrorKind, Ino, NewNode, Query, QueryReply, RenameMode, SharedBody};
use std::sync::atomic::Ordering;
use std::time::Duration;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn law_10_a_lost_answer_is_asked_for_again_and_nothing_is_done_twice() {
    let world = World::start().await;
    let volume = world.client("us-east").await;
    let faults = &world.cluster.state.faults;
    for round in 0..5 {
        let (from, to) = (format!("a{round}"), format!("b{round}"));
        faults.drop_after_apply.store(1, Ordering::Relaxed);
        // If one of these took effect twice, it would return `Exists` or `NotFound`.
        volume.make(Ino::ROOT, from.as_bytes(), NewNode::File, 0o644, 0, 0).await.unwrap();
        faults.drop_after_apply.store(2, Ordering::Relaxed);
        volume.rename(Ino::ROOT, from.as_bytes(), Ino::ROOT, to.as_bytes(), RenameMode::Replace).await.unwrap();
        faults.busy.store(2, Ordering::Relaxed);
        volume.unlink(Ino::ROOT, to.as_bytes()).await.unwrap();
    }
    assert_eq!(volume.session().generation(), 1, "the session lived through it");
    assert!(volume.session().connections() >= 16);
    // Many at once, with streams cut in between.
    faults.drop_after_apply.store(3, Ordering::Relaxed);
    let make = |n: u32| {
        let volume = volume.clone();
        async move { volume.make(Ino::ROOT, format!("m{n}").as_bytes(), NewNode::File, 0o644, 0, 0).await.unwrap() }
    };
    futures::future::join_all((0..500).map(make)).await;
    let (entries, _) = volume.readdir(Ino::ROOT, None, 1000).await.unwrap();
    assert_eq!(entries.len(), 500);
    // Cuts the stream while commits of slices are in flight.
    faults.drop_after_apply.store(2, Ordering::Relaxed);
    write_all(&volume, "w", b"once").await;
    let ino = volume.lookup(Ino::ROOT, b"w").await.unwrap().ino;
    match world.cluster.state.query(Query::Slices { ino, chunk: 0 }) {
        Ok(QueryReply::Slices(slices)) => assert_eq!(slices.len(), 1),
        other => panic!("{other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn law_11_files_stay_open_when_their_session_ends() {
    let world = World::start().await;
    let volume = world.client("us-east").await;
    let (handle, freed) = (create(&volume, "a").await, create(&volume, "freed").await);
    let events = volume.subscribe();
    let mut data = pattern(3, BLOCK as usize * 2 + 100);
    volume.write(&handle, 0, Bytes::from(data.clone())).await.unwrap();
    volume.unlink(Ino::ROOT, b"freed").await.unwrap();
    let state = &world.cluster.state;
    state.expire_all();
    state.apply(SharedBody::Control(Control::Purge { inos: vec![freed.ino()] }));
    until("a new session", || volume.session().generation() == 2).await;
    assert_eq!(tokio::time::timeout(PATIENCE, events.next()).await.unwrap(), Invalidation::Reset);
    assert!(volume.read(&freed, 0, 10).await.unwrap_err().is(ErrorKind::Stale), "this one is gone");
    assert!(volume.read(&handle, 0, BLOCK * 3).await.unwrap() == data);
    volume.write(&handle, 0, Bytes::from_static(b"more")).await.unwrap();
    data[..4].copy_from_slice(b"more");
    // The client uploads the data again under ids of the new session, since the old ids are no longer valid.
    volume.release(handle).await.unwrap();
    assert!(read_all(&volume, "a").await == data);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn law_9_in_another_history_handles_are_stale() {
    let world = World::start().await;
    let volume = world.client("us-east").await;
    write_all(&volume, "a", b"data").await;
    let handle = open(&volume, "a").await;
    world.cluster.state.faults.other_history.store(true, Ordering::Relaxed);
    world.cluster.state.cut_all();
    until("a new session", || volume.session().generation() == 2).await;
    assert!(volume.read(&handle, 0, 10).await.unwrap_err().is(ErrorKind::Stale));
    assert!(volume.write(&handle, 0, Bytes::from_static(b"x")).await.unwrap_err().is(ErrorKind::Stale));
    assert_eq!(read_all(&volume, "a").await, b"data", "what is opened now is of the present history");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn law_10_what_came_after_the_sessions_end_is_asked_for_again_and_what_may_be_done_is_not() {
    let world = World::start().await;
    let volume = world.client("us-east").await;
    let state = &world.cluster.state;
    let make = |name: &'static str| volume.make(Ino::ROOT, name.as_bytes(), NewNode::File, 0o644, 0, 0);
    make("before").await.unwrap();
    // The connection lasts, so the client learns of the end from the answer.
    state.apply(SharedBody::Control(Control::Expire { session: state.only_session() }));
    make("after").await.unwrap();
    assert_eq!(volume.session().generation(), 2);
    // The answer is lost together with the session. Asked again, the operation would be refused because the name exists.
    state.faults.end_after_apply.store(1, Ordering::Relaxed);
    assert!(make("unknown").await.unwrap_err().is(ErrorKind::SessionLost));
    assert!(volume.lookup(Ino::ROOT, b"unknown").await.is_ok());
    make("next").await.unwrap();
}

// With one thread, a sleep stops the client and the cluster, as when a machine is suspended.
#[tokio::test]
async fn law_11_after_a_silence_of_a_lease_nothing_comes_from_the_caches() {
    let world = World::start().await;
    let faults = &world.cluster.state.faults;
    faults.lease_ms.store(1000, Ordering::Relaxed);
    let (one, two) = (world.client("us-east").await, world.client("us-east").await);
    write_all(&two, "a", b"old").await;
    let handle = open(&one, "a").await;
    assert_eq!(&one.read(&handle, 0, 10).await.unwrap()[..], b"old");
    faults.silent_invalidations.store(true, Ordering::Relaxed);
    let writer = open(&two, "a").await;
    two.write(&writer, 0, Bytes::from_static(b"new")).await.unwrap();
    two.release(writer).await.unwrap();
    let events = one.subscribe();
    std::thread::sleep(std::time::Duration::from_millis(1100));
    assert_eq!(&one.read(&handle, 0, 10).await.unwrap()[..], b"new");
    assert_eq!(events.try_next(), Some(Invalidation::Reset), "nor does the kernel answer from its caches");
    assert_eq!(one.session().generation(), 1, "the session is still there");
}

#[tokio::test]
async fn law_11_a_client_that_sends_and_hears_nothing_for_a_lease_drops_its_caches() {
    let world = World::start().await;
    let faults = &world.cluster.state.faults;
    faults.lease_ms.store(1000, Ordering::Relaxed);
    let (one, two) = (world.client("us-east").await, world.client("us-east").await);
    write_all(&two, "a", b"old").await;
    let handle = open(&one, "a").await;
    assert_eq!(&one.read(&handle, 0, 10).await.unwrap()[..], b"old");
    let events = one.subscribe();
    faults.silent_invalidations.store(true, Ordering::Relaxed);
    faults.loses_renewals.store(true, Ordering::Relaxed);
    let writer = open(&two, "a").await;
    two.write(&writer, 0, Bytes::from_static(b"new")).await.unwrap();
    two.release(writer).await.unwrap();
    wait_for_reset(&events).await;
    assert_eq!(&one.read(&handle, 0, 10).await.unwrap()[..], b"new");
}

#[tokio::test]
async fn law_11_a_client_whose_lease_runs_out_during_a_hello_drops_its_caches() {
    let world = World::start().await;
    let faults = &world.cluster.state.faults;
    faults.lease_ms.store(1000, Ordering::Relaxed);
    let volume = world.client("us-east").await;
    write_all(&volume, "a", b"old").await;
    let hellos = || faults.ranks.lock().unwrap().len();
    let (events, before) = (volume.subscribe(), hellos());
    faults.loses_hellos.store(true, Ordering::Relaxed);
    world.cluster.state.cut_all();
    wait_for_reset(&events).await;
    assert!(hellos() <= before + 1, "the client has not waited for the end of its hello");
}

/// Waits until the kernel is told to drop its caches.
async fn wait_for_reset(events: &InvalidationStream) {
    let reset = async { while events.next().await != Invalidation::Reset {} };
    tokio::time::timeout(Duration::from_secs(60), reset).await.expect("the caches are dropped");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn law_10_ids_of_an_older_epoch_are_replaced_and_the_bytes_sent_again() {
    let world = World::start().await;
    let volume = world.client("us-east").await;
    world.cluster.state.faults.older_epoch.store(1, Ordering::Relaxed);
    let data = pattern(4, BLOCK as usize + 1);
    write_all(&volume, "a", &data).await;
    assert!(read_all(&volume, "a").await == data);
    assert_eq!(world.blocks("us-east").await.len(), 4, "two blocks, each under two ids");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_follows_the_hint_to_the_leader() {
    let mut world = World::start().await;
    let leader = world.cluster.clone();
    // Two nodes with the same state would share their faults. So a separate cluster refers to the first one.
    let follower = Cluster::start().await;
    *follower.state.faults.refer_to.lock().unwrap() = Some(leader.address.to_string());
    world.cluster = follower;
    let volume = world.client("us-east").await;
    volume.make(Ino::ROOT, b"a", NewNode::File, 0o644, 0, 0).await.unwrap();
    assert!(matches!(leader.state.query(Query::Lookup { parent: Ino::ROOT, name: b"a".to_vec() }), Ok(QueryReply::Attr(_))));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sixteen_readers_of_a_block_that_is_elsewhere_cost_one_request_and_one_report() {
    let world = World::start().await;
    let data = pattern(6, 1000);
    write_all(&world.client("us-east").await, "a", &data).await;
    world.move_blocks("us-east", "eu-west").await;
    let reader = world.client("us-east").await;
    let handle = open(&reader, "a").await;
    let reads = (0..16).map(|_| {
        let (reader, handle) = (reader.clone(), handle.clone());
        tokio::spawn(async move { reader.read(&handle, 0, 1000).await.unwrap() })
    });
    for read in futures::future::join_all(reads).await {
        assert!(read.unwrap() == data);
    }
    assert_eq!(reader.counters().fallback_blocks(), 1);
    assert_eq!(reader.counters().bucket_gets(), 2, "one at each bucket");
    let state = &world.cluster.state;
    until("the report", || !state.prioritised.lock().unwrap().is_empty()).await;
    assert_eq!(state.prioritised.lock().unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn law_14_a_block_that_is_nowhere_is_an_error_after_the_leader_was_asked_again() {
    let world = World::start().await;
    let volume = world.client("us-east").await;
    write_all(&volume, "a", b"first").await;
    let reader = world.client("us-east").await;
    let handle = open(&reader, "a").await;
    assert_eq!(&reader.read(&handle, 0, 10).await.unwrap()[..], b"first");
    // The reader gets no invalidation for new content, and the old blocks are deleted.
    world.cluster.state.faults.silent_invalidations.store(true, Ordering::Relaxed);
    let old = world.blocks("us-east").await;
    let writer = open(&volume, "a").await;
    volume.truncate(writer.ino(), 0).await.unwrap();
    volume.write(&writer, 0, Bytes::from_static(b"again")).await.unwrap();
    volume.release(writer).await.unwrap();
    let bucket = world.bucket("us-east").await;
    for name in old {
        bucket.delete(&name).await.unwrap();
    }
    let fresh = world.client("us-east").await;
    let stale = open(&fresh, "a").await;
    assert_eq!(&fresh.read(&stale, 0, 10).await.unwrap()[..], b"again");
    for name in world.blocks("us-east").await {
        bucket.delete(&name).await.unwrap();
    }
    let another = world.client("us-east").await;
    let handle = open(&another, "a").await;
    let error = another.read(&handle, 0, 10).await.unwrap_err();
    assert_eq!(error.errno(), 5, "EIO: {error}");
    assert!(error.to_string().contains("/a") && error.to_string().contains("chunks/"), "{error}");
    assert_eq!(another.counters().absent_blocks(), 1);
    assert_eq!(another.read(&handle, 0, 10).await.unwrap_err().errno(), 5);
    let asked = world.cluster.state.asked.lock().unwrap();
    let paths = asked.iter().filter(|query| matches!(query, Query::PathOf { .. })).count();
    assert_eq!(paths, 1, "a program that tries again costs the leader no search for the path");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn law_16_damage_in_the_disk_cache_is_dropped_and_fetched_again() {
    let world = World::start().await;
    let data = pattern(8, BLOCK as usize);
    write_all(&world.client("us-east").await, "a", &data).await;
    let cached = || async {
        let mut config = world.config("us-east");
        config.cache_dirs = vec![world.cache_dir()];
        Volume::connect(config).await.unwrap()
    };
    let first = cached().await;
    assert!(read_all(&first, "a").await == data);
    let files = || walk(&world.cache_dir().join(record().uuid.to_string()));
    until("the block in the cache", || files().iter().any(|path| !path.to_string_lossy().contains(".new-"))).await;
    assert_eq!(first.counters().bucket_gets(), 1);
    let second = cached().await;
    assert!(read_all(&second, "a").await == data);
    assert_eq!((second.counters().bucket_gets(), second.counters().disk_cache_hits()), (0, 1));
    let path = files().remove(0);
    let mut bytes = std::fs::read(&path).unwrap();
    *bytes.last_mut().unwrap() ^= 0x40;
    std::fs::write(&path, bytes).unwrap();
    let third = cached().await;
    assert!(read_all(&third, "a").await == data);
    assert_eq!((third.counters().bucket_gets(), third.counters().damaged_cache_blocks()), (1, 1));
}

fn walk(dir: &std::path::Path) -> Vec<std::path::PathBuf> {
    let Ok(entries) = std::fs::read_dir(dir) else { return Vec::new() };
    let paths = entries.map(|entry| entry.unwrap().path());
    paths.flat_map(|path| if path.is_dir() { walk(&path) } else { vec![path] }).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_only_volume_refuses_changes_at_once_without_asking_anyone() {
    let world = World::start().await;
    write_all(&world.client("us-east").await, "a", b"abc").await;
    let mut config = world.config("us-east");
    config.metadata = MetadataChoice::Mirror { region: "us-east".to_owned() };
    let mirror = Volume::connect(config).await.unwrap();
    assert_eq!(read_all(&mirror, "a").await, b"abc");
    let state = &world.cluster.state;
    let before = (state.index(), state.faults.queries.load(Ordering::Relaxed));
    let ino = Ino::ROOT;
    assert_eq!(mirror.make(ino, b"b", NewNode::File, 0o644, 0, 0).await.unwrap_err().errno(), 30, "EROFS");
    assert!(mirror.unlink(ino, b"a").await.unwrap_err().is(ErrorKind::ReadOnly));
    assert!(mirror.truncate(ino, 0).await.unwrap_err().is(ErrorKind::ReadOnly));
    assert!(mirror.open(ino, READ_WRITE).await.unwrap_err().is(ErrorKind::ReadOnly));
    assert_eq!((state.index(), state.faults.queries.load(Ordering::Relaxed)), before);
    assert_eq!(mirror.counters().readonly_rejections(), 4);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn law_12_a_bucket_without_the_volumes_identity_is_refused_with_a_sentence() {
    let world = World::start().await;
    let bucket = world.bucket("us-east").await;
    bucket.delete("demo/farshore_identity").await.unwrap();
    let error = Volume::connect(world.config("us-east")).await.err().unwrap();
    assert!(matches!(error, ConnectError::NoIdentity { .. }), "{error}");
    let strange = r#"{"volume":"01010101010101010101010101010101","region":"us-east","incarnation":0,"bucket":"x"}"#;
    bucket.put_replace("demo/farshore_identity", strange.into()).await.unwrap();
    assert!(Volume::connect(world.config("us-east")).await.is_err());
    // A client of the other region starts without this bucket.
    assert!(Volume::connect(world.config("eu-west")).await.is_ok());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_soft_client_gets_an_error_for_a_stuck_upload_and_its_data_follows_later() {
    let world = World::start().await;
    let mut config = world.config("us-east");
    config.call_timeout = Duration::from_secs(3);
    let volume = Volume::connect(config).await.unwrap();
    let handle = create(&volume, "a").await;
    let data = pattern(1, BLOCK as usize + 5);
    world.break_bucket("us-east");
    volume.write(&handle, 0, Bytes::from(data.clone())).await.unwrap();
    assert!(volume.read(&handle, 0, BLOCK * 2).await.unwrap() == data);
    let error = volume.release(handle).await.unwrap_err();
    assert_eq!(error.errno(), 5, "EIO");
    assert!(error.to_string().contains("nothing moved for 3 s: "), "{error}");
    world.mend_bucket("us-east");
    until("the data to be committed", || volume.buffered_bytes() == 0).await;
    assert!(read_all(&world.client("us-east").await, "a").await == data);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_program_that_writes_on_hears_of_a_bad_hour_while_it_lasts_and_not_after_it() {
    let world = World::start().await;
    let mut config = world.config("us-east");
    config.call_timeout = Duration::from_secs(1);
    let volume = Volume::connect(config).await.unwrap();
    let handle = create(&volume, "log").await;
    world.break_bucket("us-east");
    let write = async |text: &'static [u8]| volume.write(&handle, 0, Bytes::from_static(text)).await;
    while write(b"one").await.is_ok() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    // The next commit in the background fails as well, and nobody writes meanwhile.
    tokio::time::sleep(Duration::from_secs(3)).await;
    world.mend_bucket("us-east");
    until("the data to be committed", || volume.buffered_bytes() == 0).await;
    assert_eq!(write(b"two").await.unwrap(), 3);
    volume.release(handle).await.unwrap();
    assert_eq!(read_all(&world.client("us-east").await, "log").await, b"two");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn with_the_first_bucket_gone_reads_go_to_the_other() {
    let world = World::start().await;
    let data = pattern(2, BLOCK as usize * 2);
    write_all(&world.client("us-east").await, "a", &data).await;
    let reader = world.client("us-east").await;
    let handle = open(&reader, "a").await;
    world.move_blocks("us-east", "eu-west").await;
    world.break_bucket("us-east");
    assert!(reader.read(&handle, 0, BLOCK * 2).await.unwrap() == data);
    assert_eq!(reader.counters().fallback_blocks(), 2);
    // Writes work again if a client uses the other bucket first.
    let mut config = world.config("eu-west");
    config.buckets.retain(|bucket| bucket.region == "eu-west");
    let writer = Volume::connect(config).await.unwrap();
    write_all(&writer, "b", b"service restored").await;
    assert_eq!(read_all(&writer, "b").await, b"service restored");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reader_that_wants_the_primary_takes_no_mirror_for_it() {
    let world = World::start().await;
    write_all(&world.client("us-east").await, "a", b"primary").await;
    let mirror = Cluster::start().await;
    mirror.state.faults.mirror.store(true, Ordering::Relaxed);
    let mut config = world.config("us-east");
    config.read_only = true;
    config.clusters[0].nodes.insert(0, mirror.address.to_string());
    let reader = Volume::connect(config.clone()).await.unwrap();
    assert_eq!(read_all(&reader, "a").await, b"primary");
    config.clusters[0].nodes.truncate(1);
    config.metadata = MetadataChoice::Mirror { region: "us-east".to_owned() };
    let of_mirror = Volume::connect(config).await.unwrap();
    assert!(of_mirror.lookup(Ino::ROOT, b"a").await.unwrap_err().is(ErrorKind::NotFound), "a mirror is what was asked for");
}

/// The answer to a commit arrives after the invalidation for a newer change by another client, and does not contain that change.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_append_behind_a_late_answer_goes_to_the_end_that_the_file_has_now() {
    let world = World::start().await;
    let one = world.client("us-east").await;
    write_all(&one, "a", b"").await;
    let of_it = world.cluster.state.only_session();
    let two = world.client("us-east").await;
    let append = OpenFlags { read: true, write: true, append: true, ..OpenFlags::default() };
    let ino = one.lookup(Ino::ROOT, b"a").await.unwrap().ino;
    let ((of_one, _), (of_two, _)) = (one.open(ino, append).await.unwrap(), two.open(ino, append).await.unwrap());
    let (one_hears, two_hears) = (one.subscribe(), two.subscribe());
    one.write(&of_one, 0, Bytes::from_static(b"1")).await.unwrap();
    let state = &world.cluster.state;
    *state.faults.late_to.lock().unwrap() = Some(of_it);
    let flush = async {
        one.flush(&of_one).await.unwrap();
    };
    let meanwhile = async {
        let invalidation = tokio::time::timeout(PATIENCE, two_hears.next()).await.unwrap();
        assert_eq!(invalidation, Invalidation::Inode(ino), "the commit is done");
        two.write(&of_two, 0, Bytes::from_static(b"22")).await.unwrap();
        two.flush(&of_two).await.unwrap();
        assert_eq!(tokio::time::timeout(PATIENCE, one_hears.next()).await.unwrap(), Invalidation::Inode(ino));
        *state.faults.late_to.lock().unwrap() = None;
    };
    tokio::join!(flush, meanwhile);
    assert_eq!(one.getattr(ino).await.unwrap().size, 3);
    one.write(&of_one, 0, Bytes::from_static(b"3")).await.unwrap();
    one.release(of_one).await.unwrap();
    two.release(of_two).await.unwrap();
    assert_eq!(read_all(&two, "a").await, b"1223");
}

/// A new connection makes a client drop the cached state of a file. An append that has already asked for the end must
/// not go to the start.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_append_that_waits_for_room_while_the_connection_is_renewed_goes_to_the_end() {
    let world = World::start().await;
    let mut config = world.config("us-east");
    config.buffer_size = u64::from(BLOCK);
    let volume = Volume::connect(config).await.unwrap();
    write_all(&volume, "log", b"first").await;
    let other = create(&volume, "other").await;
    let append = OpenFlags { write: true, append: true, ..OpenFlags::default() };
    let (log, _) = volume.open(volume.lookup(Ino::ROOT, b"log").await.unwrap().ino, append).await.unwrap();
    world.break_bucket("us-east");
    volume.write(&other, 0, Bytes::from(pattern(1, BLOCK as usize))).await.unwrap();
    {
        let mut write = std::pin::pin!(volume.write(&log, 0, Bytes::from_static(b"second")));
        assert!(futures::poll!(&mut write).is_pending(), "the buffer is full");
        let events = volume.subscribe();
        world.cluster.state.cut_all();
        assert_eq!(tokio::time::timeout(PATIENCE, events.next()).await.unwrap(), Invalidation::Reset);
        world.mend_bucket("us-east");
        assert_eq!(write.await.unwrap(), 6);
    }
    volume.release(other).await.unwrap();
    volume.release(log).await.unwrap();
    assert_eq!(read_all(&world.client("us-east").await, "log").await, b"firstsecond");
}

/// The mock sends another frame after a goodbye, and ends the session only a moment later. The first shutdown comes before the welcome.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shutdown_returns_only_after_its_session_has_ended() {
    let world = World::start().await;
    let has_session = || world.cluster.state.read(|kv| !farshore_meta::sessions(kv).unwrap().is_empty());
    for is_late in [true, false] {
        world.cluster.state.faults.welcomes_late.store(is_late, Ordering::Relaxed);
        let volume = world.client("us-east").await;
        until("the session is open", has_session).await;
        volume.shutdown().await.unwrap();
        assert!(!has_session(), "late welcome: {is_late}");
    }
}
