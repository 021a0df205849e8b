//! Written data while the bucket takes nothing: writers wait, the data is staged, and the next client uploads it.

use crate::server::BLOCK;
use crate::world::*;
use bytes::Bytes;
use farshore_client::internal::{ClientConfig, Durable, SetAttr, list_staged};
use farshore_client::{HARD, Volume};
use farshore_types::xattr::ACCESS_ACL;
use farshore_types::{Acl, AclTag, Control, Ino, InodeFlags, NewNode, Query, QueryReply, RenameMode, SharedBody, XattrMode};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinHandle;

/// A client that waits as long as it takes, and stages soon.
fn hard(world: &World) -> ClientConfig {
    let mut config = world.config("us-east");
    (config.call_timeout, config.stalled_after) = (HARD, Duration::from_millis(200));
    config.staging_dir = Some(world.cache_dir());
    config
}

async fn client(world: &World) -> Arc<Volume> {
    Volume::connect(hard(world)).await.unwrap()
}

type Writer = JoinHandle<Result<(), farshore_client::FsError>>;

/// Writes a file while the bucket is broken. Returns when its data is staged and the cluster knows of it.
async fn stalled(world: &World, volume: &Arc<Volume>, data: &[u8]) -> Writer {
    let handle = create(volume, "a").await;
    world.break_bucket("us-east");
    volume.write(&handle, 0, Bytes::copy_from_slice(data)).await.unwrap();
    let volume = volume.clone();
    let writer = tokio::spawn(async move { volume.release(handle).await });
    until("the data to be staged", || !list_staged(&world.cache_dir()).unwrap_or_default().is_empty()).await;
    until("the report", || !world.cluster.state.staged().is_empty()).await;
    assert!(!writer.is_finished(), "who writes waits");
    writer
}

/// Copies the staging directory as it is now: what a crash at this moment would leave.
fn crash(world: &World) -> PathBuf {
    fn copy(from: &Path, to: &Path) {
        std::fs::create_dir_all(to).unwrap();
        for entry in std::fs::read_dir(from).unwrap().map(Result::unwrap) {
            let to = to.join(entry.file_name());
            if entry.file_type().unwrap().is_dir() { copy(&entry.path(), &to) } else { drop(std::fs::copy(entry.path(), to)) }
        }
    }
    let left = world.path("left");
    copy(&world.cache_dir(), &left);
    left
}

/// Ends a client as a crash does: nothing more is uploaded or committed.
async fn end(world: &World, volume: Arc<Volume>, writer: Writer) -> PathBuf {
    let left = crash(world);
    writer.abort();
    let _ = writer.await;
    drop(volume);
    left
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn law_9_after_a_failover_the_same_version_is_no_proof_that_a_file_is_unchanged() {
    let world = World::start().await;
    let volume = client(&world).await;
    let writer = stalled(&world, &volume, b"data").await;
    let left = end(&world, volume, writer).await;
    world.mend_bucket("us-east");
    crate::server::start_epoch(&world.cluster.state, 1);
    let next = world.client("us-east").await;
    assert_eq!(next.upload_staged(&left).await.unwrap().conflicts.len(), 1);
    assert!(read_all(&next, "a").await.is_empty());
}

fn slices(world: &World, ino: Ino) -> usize {
    match world.cluster.state.query(Query::Slices { ino, chunk: 0 }) {
        Ok(QueryReply::Slices(slices)) => slices.len(),
        other => panic!("{other:?}"),
    }
}

async fn names(volume: &Volume) -> Vec<String> {
    let (entries, _) = volume.readdir(Ino::ROOT, None, 100).await.unwrap();
    entries.into_iter().map(|entry| String::from_utf8(entry.name).unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_writer_waits_until_the_bucket_is_back_and_nothing_stays_behind() {
    let world = World::start().await;
    let volume = client(&world).await;
    let data = pattern(1, BLOCK as usize * 2 + 5);
    let writer = stalled(&world, &volume, &data).await;
    let report = world.cluster.state.staged().remove(0);
    assert_eq!((report.data.files, report.data.bytes), (1, data.len() as u64));
    assert!(report.data.directory.ends_with(&report.staging.to_string()), "{report:?}");
    world.mend_bucket("us-east");
    writer.await.unwrap().unwrap();
    assert!(read_all(&world.client("us-east").await, "a").await == data);
    until("the report to go", || world.cluster.state.staged().is_empty()).await;
    assert!(list_staged(&world.cache_dir()).unwrap().is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_an_orderly_stop_leaves_is_uploaded_by_the_next_client() {
    let world = World::start().await;
    let volume = client(&world).await;
    let data = pattern(2, BLOCK as usize + 5);
    let handle = create(&volume, "a").await;
    world.break_bucket("us-east");
    volume.write(&handle, 0, Bytes::copy_from_slice(&data)).await.unwrap();
    let written = volume.getattr(handle.ino()).await.unwrap();
    let message = volume.shutdown().await.unwrap_err().to_string();
    assert!(message.contains("kept in") && message.contains("farshore staged upload"), "{message}");
    drop((handle, volume));
    assert_eq!(list_staged(&world.cache_dir()).unwrap()[0].path.as_deref(), Some("/a"));
    assert_eq!(world.cluster.state.staged().len(), 1, "it is listed although the session has ended");
    world.mend_bucket("us-east");
    let next = client(&world).await;
    until("the report to go", || world.cluster.state.staged().is_empty()).await;
    assert!(read_all(&next, "a").await == data);
    let now = next.getattr(written.ino).await.unwrap();
    assert_eq!((now.mtime, now.ctime), (written.mtime, written.ctime), "it has the time of the write");
    until("the directory to be empty", || list_staged(&world.cache_dir()).unwrap().is_empty()).await;
    next.shutdown().await.unwrap();
}

/// An operator who stops a client may lose patience and kill it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_orderly_stop_that_takes_long_stages_the_data_before_it_ends() {
    let world = World::start().await;
    let mut config = hard(&world);
    config.stalled_after = Duration::from_secs(3);
    let _line = world.slow_line(&mut config, 100 << 10).await;
    let volume = Volume::connect(config).await.unwrap();
    let handle = create(&volume, "a").await;
    // Eight seconds on this line.
    volume.write(&handle, 0, Bytes::from(pattern(7, 800 << 10))).await.unwrap();
    let of_end = volume.clone();
    let end = tokio::spawn(async move { of_end.shutdown().await });
    until("the data to be staged", || !list_staged(&world.cache_dir()).unwrap_or_default().is_empty()).await;
    end.await.unwrap().unwrap();
    assert!(list_staged(&world.cache_dir()).unwrap().is_empty(), "all is committed");
}

/// Its path is only text, which names another directory or none.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_lies_beside_its_file_also_if_the_directory_has_an_odd_name() {
    let world = World::start().await;
    let volume = client(&world).await;
    let dir = volume.make(Ino::ROOT, b"caf\xe9", NewNode::Directory, 0o755, 0, 0).await.unwrap().ino;
    let handle = create(&volume, "a").await;
    volume.rename(Ino::ROOT, b"a", dir, b"a", RenameMode::Replace).await.unwrap();
    world.break_bucket("us-east");
    let data = pattern(9, 1000);
    volume.write(&handle, 0, Bytes::from(data.clone())).await.unwrap();
    volume.shutdown().await.unwrap_err();
    drop((handle, volume));
    world.mend_bucket("us-east");
    let next = world.client("us-east").await;
    next.unlink(dir, b"a").await.unwrap();
    let [copy] = next.upload_staged(&world.cache_dir()).await.unwrap().conflicts.try_into().unwrap();
    assert!(copy.starts_with(r"/caf\351/a.conflict-"), "{copy}");
    let (entries, _) = next.readdir(dir, None, 100).await.unwrap();
    let [beside] = entries.try_into().unwrap();
    let (copied, _) = next.open(beside.attr.ino, READ_WRITE).await.unwrap();
    assert!(next.read(&copied, 0, 2000).await.unwrap() == data);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_is_open_only_to_its_owner_if_its_private_directory_is_gone() {
    let world = World::start().await;
    let volume = client(&world).await;
    let dir = volume.make(Ino::ROOT, b"private", NewNode::Directory, 0o700, 0, 0).await.unwrap().ino;
    let (handle, _) = volume.create(dir, b"a", 0o644, (0, 0), READ_WRITE).await.unwrap();
    world.break_bucket("us-east");
    volume.write(&handle, 0, Bytes::from_static(b"data")).await.unwrap();
    volume.shutdown().await.unwrap_err();
    drop((handle, volume));
    world.mend_bucket("us-east");
    let next = world.client("us-east").await;
    next.unlink(dir, b"a").await.unwrap();
    next.rmdir(Ino::ROOT, b"private").await.unwrap();
    let [copy] = next.upload_staged(&world.cache_dir()).await.unwrap().conflicts.try_into().unwrap();
    assert_eq!(next.lookup(Ino::ROOT, &copy.as_bytes()[1..]).await.unwrap().mode, 0o600);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn law_10_data_whose_commit_was_not_heard_is_not_committed_again() {
    let world = World::start().await;
    let volume = client(&world).await;
    let data = pattern(3, BLOCK as usize + 5);
    let writer = stalled(&world, &volume, &data).await;
    let left = crash(&world);
    // The commit takes effect. The next client has the staging directory of before.
    world.mend_bucket("us-east");
    writer.await.unwrap().unwrap();
    let ino = volume.lookup(Ino::ROOT, b"a").await.unwrap().ino;
    let blocks = world.blocks("us-east").await;
    let next = world.client("us-east").await;
    let done = next.upload_staged(&left).await.unwrap();
    assert_eq!((done.files, done.conflicts), (1, vec![]));
    assert_eq!((slices(&world, ino), world.blocks("us-east").await), (1, blocks));
    assert!(list_staged(&left).unwrap().is_empty());
}

/// The slice of the commit is gone, but not its bytes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn law_10_nor_is_it_copied_when_an_append_has_taken_it_in_since() {
    let world = World::start().await;
    let volume = client(&world).await;
    let data = pattern(6, 1000);
    let writer = stalled(&world, &volume, &data).await;
    let left = crash(&world);
    world.mend_bucket("us-east");
    writer.await.unwrap().unwrap();
    let other = world.client("us-east").await;
    let ino = other.lookup(Ino::ROOT, b"a").await.unwrap().ino;
    let (appender, _) = other.open(ino, APPEND).await.unwrap();
    other.write(&appender, 0, Bytes::from(data.clone())).await.unwrap();
    other.release(appender).await.unwrap();
    assert_eq!(slices(&world, ino), 1);
    let next = world.client("us-east").await;
    let done = next.upload_staged(&left).await.unwrap();
    assert_eq!((done.files, done.conflicts), (1, vec![]));
    assert_eq!(names(&next).await, ["a"]);
    assert!(read_all(&next, "a").await == [data.clone(), data].concat());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn staged_data_of_a_file_that_was_changed_or_removed_becomes_a_copy_beside_it() {
    for is_removed in [false, true] {
        let world = World::start().await;
        let (volume, other) = (client(&world).await, world.client("us-east").await);
        let data = pattern(4, BLOCK as usize + 5);
        let writer = stalled(&world, &volume, &data).await;
        let left = end(&world, volume, writer).await;
        let ino = other.lookup(Ino::ROOT, b"a").await.unwrap().ino;
        if is_removed {
            other.unlink(Ino::ROOT, b"a").await.unwrap();
        } else {
            other.truncate(ino, 3).await.unwrap();
        }
        world.mend_bucket("us-east");
        let next = world.client("us-east").await;
        let done = next.upload_staged(&left).await.unwrap();
        let [copy] = done.conflicts.try_into().unwrap();
        assert!(copy.starts_with("/a.conflict-") && done.files == 0, "{copy}");
        let mut expected = vec![copy[1..].to_owned()];
        expected.extend((!is_removed).then(|| "a".to_owned()));
        expected.sort();
        assert_eq!(names(&next).await, expected);
        assert!(read_all(&next, &copy[1..]).await == data);
        if !is_removed {
            assert_eq!(read_all(&next, "a").await, [0; 3], "what the other client made of it");
        }
        let listed: Vec<String> = world.cluster.state.staged().into_iter().flat_map(|report| report.data.conflicts).collect();
        assert_eq!(listed, [copy], "until a person has seen it");
        assert!(list_staged(&left).unwrap().is_empty());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_file_that_is_removed_while_its_client_lives_does_not_come_back() {
    let world = World::start().await;
    let (volume, other) = (client(&world).await, world.client("us-east").await);
    let writer = stalled(&world, &volume, &pattern(6, 1000)).await;
    volume.unlink(Ino::ROOT, b"a").await.unwrap();
    until("the data to go", || list_staged(&world.cache_dir()).unwrap().is_empty()).await;
    until("the report to go", || world.cluster.state.staged().is_empty()).await;
    let left = end(&world, volume, writer).await;
    world.mend_bucket("us-east");
    assert_eq!(other.upload_staged(&left).await.unwrap().conflicts, Vec::<String>::new());
    assert_eq!(names(&other).await, Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_crash_while_a_conflict_copy_is_made_leaves_one_copy() {
    let world = World::start().await;
    let (volume, other) = (client(&world).await, world.client("us-east").await);
    let data = pattern(5, 1000);
    let writer = stalled(&world, &volume, &data).await;
    let left = end(&world, volume, writer).await;
    let ino = other.lookup(Ino::ROOT, b"a").await.unwrap().ino;
    other.setattr(ino, SetAttr { mode: Some(0o600), ..SetAttr::default() }).await.unwrap();
    world.mend_bucket("us-east");
    let again = world.path("again");
    std::fs::create_dir(&again).unwrap();
    let copied = std::process::Command::new("cp").arg("-r").arg(left.join("staged")).arg(&again).status().unwrap();
    assert!(copied.success());
    let next = world.client("us-east").await;
    let first = next.upload_staged(&left).await.unwrap().conflicts;
    assert_eq!(next.upload_staged(&again).await.unwrap().conflicts, first);
    assert_eq!(names(&next).await.len(), 2);
}

/// With `--durable close` a program has its new file before the cluster knows of it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_file_that_the_cluster_never_heard_of_is_copied_into_its_directory() {
    let world = World::start().await;
    let mut config = hard(&world);
    config.durable = Durable::AtClose;
    let volume = Volume::connect(config).await.unwrap();
    volume.session().hold_timers();
    let dir = volume.make(Ino::ROOT, b"dir", NewNode::Directory, 0o755, 0, 0).await.unwrap().ino;
    let create = async |name: &str| volume.create(dir, name.as_bytes(), 0o640, (0, 0), READ_WRITE).await.unwrap().0;
    // Brings inode numbers for the next ones.
    volume.release(create("first").await).await.unwrap();
    let (state, session) = (&world.cluster.state, world.cluster.state.only_session());
    *state.faults.deaf_to.lock().unwrap() = Some(session);
    let handle = create("new").await;
    let data = pattern(6, 1000);
    volume.write(&handle, 0, Bytes::from(data.clone())).await.unwrap();
    let of_writer = volume.clone();
    let writer = tokio::spawn(async move { of_writer.release(handle).await });
    until("the data to be staged", || !list_staged(&world.cache_dir()).unwrap_or_default().is_empty()).await;
    let left = end(&world, volume, writer).await;
    state.apply(SharedBody::Control(Control::Expire { session }));
    *state.faults.deaf_to.lock().unwrap() = None;

    let next = world.client("us-east").await;
    let [copy] = next.upload_staged(&left).await.unwrap().conflicts.try_into().unwrap();
    assert!(copy.starts_with("/dir/new.conflict-"), "{copy}");
    let ino = next.lookup(dir, &copy.as_bytes()["/dir/".len()..]).await.unwrap().ino;
    let (copied, _) = next.open(ino, READ_WRITE).await.unwrap();
    assert!(next.read(&copied, 0, 2000).await.unwrap() == data);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_that_flags_refuse_becomes_a_conflict_copy_which_allows_no_more_than_the_acl() {
    let world = World::start().await;
    let (volume, other) = (client(&world).await, world.client("us-east").await);
    let dir = volume.make(Ino::ROOT, b"logs", NewNode::Directory, 0o755, 0, 0).await.unwrap().ino;
    let (handle, _) = volume.create(dir, b"a", 0o600, (0, 0), READ_WRITE).await.unwrap();
    let acl =
        Acl::new([(AclTag::Owner, 6), (AclTag::User(7), 6), (AclTag::OwningGroup, 0), (AclTag::Mask, 6), (AclTag::Other, 0)]);
    assert_eq!(volume.set_xattr(handle.ino(), ACCESS_ACL, &acl.unwrap().to_bytes(), XattrMode::Set).await.unwrap().mode, 0o660);
    other.set_flags(handle.ino(), InodeFlags::IMMUTABLE).await.unwrap();
    other.set_flags(dir, InodeFlags::APPEND_ONLY).await.unwrap();
    world.break_bucket("us-east");
    volume.write(&handle, 0, Bytes::from_static(b"data")).await.unwrap();
    volume.shutdown().await.unwrap_err();
    world.mend_bucket("us-east");
    let conflicts = world.client("us-east").await.upload_staged(&world.cache_dir()).await.unwrap().conflicts;
    let [copy] = conflicts.as_slice() else { panic!("{conflicts:?}") };
    let name = copy.strip_prefix('/').unwrap();
    assert_eq!(other.lookup(Ino::ROOT, name.as_bytes()).await.unwrap().mode, 0o600, "the owning group had no access");
    assert_eq!(read_all(&other, name).await, b"data");
}
