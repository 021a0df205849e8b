//! File content: this client and others read what was written.

use crate::server::BLOCK;
use crate::world::*;
use bytes::Bytes;
use farshore_client::internal::{Invalidation, OpenFlags, ReadBuffer, SetAttr, paths};
use farshore_types::{ErrorKind, Ino, NewNode, RenameMode, TimeChange, Timestamp};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn names_and_content_are_what_other_clients_see() {
    let world = World::start().await;
    let (one, two) = (world.client("us-east").await, world.client("us-east").await);
    let data = pattern(1, BLOCK as usize * 3 + 17);
    write_all(&one, "a", &data).await;
    assert_eq!(read_all(&two, "a").await, data);
    assert_eq!(world.blocks("us-east").await.len(), 4);
    let dir = one.make(Ino::ROOT, b"d", NewNode::Directory, 0o755, 1, 2).await.unwrap();
    one.rename(Ino::ROOT, b"a", dir.ino, b"b", RenameMode::Replace).await.unwrap();
    assert!(two.lookup(Ino::ROOT, b"a").await.unwrap_err().is(ErrorKind::NotFound));
    let found = two.lookup(dir.ino, b"b").await.unwrap();
    assert_eq!((found.size, two.parent(dir.ino).await.unwrap()), (data.len() as u64, Ino::ROOT));
    assert_eq!(two.link(found.ino, Ino::ROOT, b"c").await.unwrap().nlink, 2);
    one.make(Ino::ROOT, b"s", NewNode::Symlink(b"d/b".to_vec()), 0o777, 0, 0).await.unwrap();
    let (entries, more) = one.readdir(Ino::ROOT, None, 10).await.unwrap();
    let names: Vec<_> = entries.iter().map(|entry| String::from_utf8_lossy(&entry.name).into_owned()).collect();
    assert_eq!((names, more), (vec!["c".to_owned(), "d".to_owned(), "s".to_owned()], false));
    assert_eq!(paths::resolve(&two, b"/s", true).await.unwrap().ino, found.ino);
    assert!(two.rmdir(Ino::ROOT, b"d").await.unwrap_err().is(ErrorKind::NotEmpty));
    paths::remove(&two, b"/d", true, |_| {}).await.unwrap();
    assert!(two.lookup(Ino::ROOT, b"d").await.unwrap_err().is(ErrorKind::NotFound));
    one.shutdown().await.unwrap();
    two.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_is_read_back_before_it_is_committed_and_times_set_later_stay() {
    let world = World::start().await;
    let volume = world.client("us-east").await;
    let handle = create(&volume, "a").await;
    volume.write(&handle, 10, Bytes::from_static(b"hello")).await.unwrap();
    assert_eq!(volume.getattr(handle.ino()).await.unwrap().size, 15);
    assert_eq!(&volume.read(&handle, 8, 100).await.unwrap()[..], b"\0\0hello");
    assert!(world.blocks("us-east").await.is_empty(), "nothing was sent yet");
    let then = Timestamp { secs: 1_000_000, nanos: 5 };
    let change = SetAttr { mtime: Some(TimeChange::At(then)), ..SetAttr::default() };
    assert_eq!(volume.setattr(handle.ino(), change).await.unwrap().mtime, then);
    volume.flush(&handle).await.unwrap();
    assert_eq!(volume.getattr(handle.ino()).await.unwrap().mtime, then, "the commit came before");
    let append = OpenFlags { write: true, append: true, ..OpenFlags::default() };
    let (appender, _) = volume.open(handle.ino(), append).await.unwrap();
    volume.write(&appender, 0, Bytes::from_static(b" world")).await.unwrap();
    volume.write(&appender, 0, Bytes::from_static(b"!")).await.unwrap();
    assert!(volume.read(&appender, 0, 1).await.is_err(), "not opened for reading");
    assert_eq!(&volume.read(&handle, 10, 100).await.unwrap()[..], b"hello world!");
    volume.release(appender).await.unwrap();
    let truncate = OpenFlags { write: true, truncate: true, ..OpenFlags::default() };
    let (emptied, attr) = volume.open(handle.ino(), truncate).await.unwrap();
    assert_eq!(attr.size, 0);
    volume.release(emptied).await.unwrap();
    volume.release(handle).await.unwrap();
    assert!(read_all(&volume, "a").await.is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn preallocation_makes_a_file_longer_and_never_shorter_and_stores_nothing() {
    let world = World::start().await;
    let volume = world.client("us-east").await;
    let handle = create(&volume, "a").await;
    volume.extend(&handle, 1 << 30).await.unwrap();
    assert_eq!(world.client("us-east").await.getattr(handle.ino()).await.unwrap().size, 1 << 30);
    assert!(world.blocks("us-east").await.is_empty());
    volume.extend(&handle, 5).await.unwrap();
    assert_eq!(volume.getattr(handle.ino()).await.unwrap().size, 1 << 30);
    let other = create(&volume, "b").await;
    volume.write(&other, 0, Bytes::from_static(b"written")).await.unwrap();
    volume.extend(&other, 3).await.unwrap();
    volume.extend(&other, 9).await.unwrap();
    assert_eq!(&volume.read(&other, 0, 100).await.unwrap()[..], b"written\0\0", "also if nothing is committed yet");
    let reader = OpenFlags { read: true, ..OpenFlags::default() };
    let (reader, _) = volume.open(handle.ino(), reader).await.unwrap();
    assert!(volume.extend(&reader, 1 << 31).await.is_err(), "not opened for writing");
}

/// Random writes, truncations, flushes and reads behave as on an array of bytes. A client that connects later reads the
/// same content. So do a write and a read that do not wait, if they answer.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_file_is_an_array_of_bytes() {
    let (mut buffer, mut answered, mut taken) = (ReadBuffer::default(), 0, 0);
    for seed in 0..4 {
        let world = World::start().await;
        let mut config = world.config("us-east");
        config.cache_dirs = (seed % 2 == 0).then(|| world.cache_dir()).into_iter().collect();
        let volume = farshore_client::Volume::connect(config).await.unwrap();
        let mut random = StdRng::seed_from_u64(seed);
        let mut model: Vec<u8> = Vec::new();
        let limit = BLOCK as usize * 5;
        let handles = [create(&volume, "f").await, open(&volume, "f").await];
        for step in 0..150u64 {
            let handle = &handles[random.random_range(0..2)];
            let at = random.random_range(0..limit);
            let len = random.random_range(1..BLOCK as usize * 2);
            match random.random_range(0..10) {
                0..5 => {
                    let data = pattern(seed * 1000 + step, len);
                    model.resize(model.len().max(at + len), 0);
                    model[at..at + len].copy_from_slice(&data);
                    if step % 2 == 0 && volume.write_now(handle, at as u64, &data) == Some(len) {
                        taken += 1;
                    } else {
                        assert_eq!(volume.write(handle, at as u64, data.into()).await.unwrap(), len);
                    }
                }
                5 => {
                    model.resize(at, 0);
                    volume.truncate(handle.ino(), at as u64).await.unwrap();
                }
                6 => volume.flush(handle).await.unwrap(),
                _ => {
                    let got = volume.read(handle, at as u64, len as u32).await.unwrap();
                    let end = model.len().min(at + len);
                    assert!(got == model[at.min(end)..end], "seed {seed}, step {step}: {at}+{len}");
                    if let Some(now) = volume.read_now(handle, at as u64, len as u32, &mut buffer) {
                        assert!(now[..] == got[..], "seed {seed}, step {step}: {at}+{len} at once");
                        answered += u32::from(!got.is_empty());
                    }
                }
            }
            assert_eq!(volume.getattr(handle.ino()).await.unwrap().size, model.len() as u64, "seed {seed}, step {step}");
        }
        for handle in handles {
            volume.release(handle).await.unwrap();
        }
        assert!(read_all(&world.client("eu-west").await, "f").await == model, "seed {seed}: another client");
        volume.shutdown().await.unwrap();
    }
    assert!(answered > 0, "what was read just now is in memory");
    assert!(taken > 0, "the write buffer has room");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_that_does_not_wait_takes_only_what_has_room_and_may_be_written() {
    let world = World::start().await;
    let mut config = world.config("us-east");
    config.buffer_size = 100_000;
    let volume = farshore_client::Volume::connect(config).await.unwrap();
    let handle = create(&volume, "a").await;
    let (reader, _) = volume.open(handle.ino(), OpenFlags { read: true, ..OpenFlags::default() }).await.unwrap();
    let (appender, _) = volume.open(handle.ino(), APPEND).await.unwrap();
    world.break_bucket("us-east");
    let data = pattern(1, 60_000);
    assert_eq!(volume.write_now(&reader, 0, &data), None);
    assert_eq!(volume.write_now(&handle, 0, &data), Some(60_000));
    assert_eq!(volume.write_now(&handle, 60_000, &data), None);
    assert_eq!(volume.write_now(&appender, 0, b"end"), Some(3));
    assert_eq!(volume.buffered_bytes(), 60_003);
    world.mend_bucket("us-east");
    for handle in [handle, reader, appender] {
        volume.release(handle).await.unwrap();
    }
    assert!(read_all(&volume, "a").await == [&data[..], b"end"].concat());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn law_27_the_write_buffer_stays_below_its_bound() {
    let world = World::start().await;
    let mut config = world.config("us-east");
    config.buffer_size = 1 << 20;
    let volume = farshore_client::Volume::connect(config).await.unwrap();
    let data = pattern(5, 9 << 20);
    let handle = create(&volume, "big").await;
    for (n, part) in data.chunks(300_000).enumerate() {
        volume.write(&handle, n as u64 * 300_000, Bytes::copy_from_slice(part)).await.unwrap();
        assert!(volume.buffered_bytes() <= 1 << 20);
    }
    volume.release(handle).await.unwrap();
    assert_eq!(volume.buffered_bytes(), 0);
    assert!(read_all(&volume, "big").await == data);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn law_29_others_changes_reach_open_files_and_subscribers_and_own_ones_do_not() {
    let world = World::start().await;
    let (one, two) = (world.client("us-east").await, world.client("us-east").await);
    write_all(&one, "a", b"old").await;
    let handle = open(&two, "a").await;
    assert_eq!(&two.read(&handle, 0, 10).await.unwrap()[..], b"old");
    let (of_one, of_two) = (one.subscribe(), two.subscribe());
    let writer = open(&one, "a").await;
    one.write(&writer, 0, Bytes::from_static(b"newer")).await.unwrap();
    one.release(writer).await.unwrap();
    let invalidation = tokio::time::timeout(PATIENCE, of_two.next()).await.unwrap();
    assert_eq!(invalidation, Invalidation::Inode(handle.ino()));
    assert_eq!(&two.read(&handle, 0, 10).await.unwrap()[..], b"newer");
    assert_eq!(of_one.try_next(), None);
    // Opening a file asks the leader, even if no invalidation arrived (law 29).
    world.cluster.state.faults.silent_invalidations.store(true, std::sync::atomic::Ordering::Relaxed);
    let writer = open(&one, "a").await;
    one.write(&writer, 0, Bytes::from_static(b"NEWER")).await.unwrap();
    one.release(writer).await.unwrap();
    assert_eq!(read_all(&two, "a").await, b"NEWER");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_open_that_truncates_replaces_the_whole_file() {
    let world = World::start().await;
    let volume = world.client("us-east").await;
    let data = pattern(9, (3 << 20) + 5);
    write_all(&volume, "f", &data).await;
    let ino = volume.lookup(Ino::ROOT, b"f").await.unwrap().ino;
    let flags = OpenFlags { write: true, truncate: true, ..OpenFlags::default() };
    let (handle, _) = volume.open(ino, flags).await.unwrap();
    assert_eq!(volume.write(&handle, 0, Bytes::copy_from_slice(&data[1..])).await.unwrap() as usize, data.len() - 1);
    volume.release(handle).await.unwrap();
    assert!(read_all(&volume, "f").await == data[1..]);
}

/// Writes more overlapping slices than one commit takes. The order of the writes must decide.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scattered_writes_are_committed_in_their_order_and_old_ones_by_themselves() {
    let world = World::start().await;
    let volume = world.client("us-east").await;
    let handle = create(&volume, "scattered").await;
    let mut random = StdRng::seed_from_u64(11);
    let mut model = vec![0u8; 200_000];
    for step in 0..600 {
        let at = random.random_range(0..model.len() - 2000);
        let data = pattern(step, random.random_range(1..2000));
        model[at..at + data.len()].copy_from_slice(&data);
        volume.write(&handle, at as u64, data.into()).await.unwrap();
    }
    let model = &model[..volume.getattr(handle.ino()).await.unwrap().size as usize];
    // The test does not flush. The client commits old data in the background.
    until("the commit of old data", || volume.buffered_bytes() == 0).await;
    assert!(read_all(&world.client("us-east").await, "scattered").await == model);
    volume.release(handle).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fallocate_does_not_cut_what_another_client_has_appended() {
    let world = World::start().await;
    let (one, two) = (world.client("us-east").await, world.client("us-east").await);
    write_all(&one, "a", b"old").await;
    let (of_one, of_two) = (open(&one, "a").await, open(&two, "a").await);
    assert_eq!(&one.read(&of_one, 0, 10).await.unwrap()[..], b"old", "it knows the length");
    world.cluster.state.faults.silent_invalidations.store(true, std::sync::atomic::Ordering::Relaxed);
    two.write(&of_two, 3, Bytes::from_static(b" and new")).await.unwrap();
    two.flush(&of_two).await.unwrap();
    one.extend(&of_one, 5).await.unwrap();
    assert_eq!(read_all(&two, "a").await, b"old and new");
    one.extend(&of_one, 15).await.unwrap();
    assert_eq!(read_all(&two, "a").await, b"old and new\0\0\0\0");
    one.release(of_one).await.unwrap();
    two.release(of_two).await.unwrap();
}

#[tokio::test]
async fn blocks_behind_a_reader_leave_the_memory_unless_another_one_has_the_file_open() {
    let (world, data) = (World::start().await, pattern(1, 2 * BLOCK as usize));
    write_all(&world.client("us-east").await, "file", &data).await;
    let volume = world.client("us-east").await;
    let (one, other) = (open(&volume, "file").await, open(&volume, "file").await);
    let gets_after_dropping = async |len| {
        volume.drop_behind(&one, 0, len).await;
        assert!(volume.read(&one, 0, 2 * BLOCK).await.unwrap() == data);
        volume.counters().bucket_gets()
    };
    assert_eq!([gets_after_dropping(0).await, gets_after_dropping(2 * BLOCK).await], [2, 2]);
    volume.release(other).await.unwrap();
    assert_eq!([gets_after_dropping(BLOCK - 1).await, gets_after_dropping(BLOCK + 1).await], [2, 3]);
}
