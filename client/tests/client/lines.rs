//! A worker on a slow line: a copy that moves keeps its lease, and no byte is sent twice. Nor are a writer and a session on one given up.
//! A client whose bucket does not answer yet, or not now.

use crate::server::{State, record};
use crate::worker::lease;
use crate::world::*;
use farshore_bucket::{BucketConfig, Server};
use farshore_client::internal::{CacheAction, ClientConfig, Worker, WorkerOptions};
use farshore_client::{ConnectError, Volume};
use farshore_objects::slow_line::SlowLine;
use farshore_objects::{BucketUrl, Credentials};
use farshore_types::{BlockKey, Ino, NewNode, SliceId};
use farshore_wire::v1::{self, completion::Result as Done, lease::Kind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::{oneshot, watch};

const RATE: u64 = 100 << 10;
/// Takes four seconds at [`RATE`].
const BYTES: u32 = 400 << 10;
/// Half of that.
const LEASE_MS: u32 = 2000;

/// A worker beside us-east, with a slow line to the bucket of eu-west.
struct Far {
    line: SlowLine,
    state: Arc<State>,
    copy: v1::Lease,
    crc32c: u32,
    _stop: watch::Sender<bool>,
    _world: World,
}

async fn far() -> Far {
    far_with(RATE, BYTES, WorkerOptions::default()).await
}

/// The line carries `rate` bytes a second, and the block has `bytes`.
async fn far_with(rate: u64, bytes: u32, options: WorkerOptions) -> Far {
    let world = World::start().await;
    let credentials = Credentials::new("access", "secret");
    let config = BucketConfig {
        directory: world.path("far"),
        listen: "127.0.0.1:0".parse().unwrap(),
        bucket_name: "shore".to_owned(),
        credentials: credentials.clone(),
    };
    world.mark("far", &record().regions[1]).await;
    let server = Server::bind(config).await.unwrap();
    let line = SlowLine::to(server.address(), rate).await.unwrap();
    tokio::spawn(server.run(std::future::pending()));
    let key = BlockKey { slice: SliceId(7), index: 0, size: bytes };
    let data = pattern(7, bytes as usize);
    let crc32c = crc32c::crc32c(&data);
    world.bucket("us-east").await.put_new(&format!("demo/{}", key.object_name()), data.into(), crc32c).await.unwrap();
    let mut config = world.config("us-east");
    config.connections.silence = Duration::from_secs(2);
    config.buckets[1].url = BucketUrl::parse(&format!("s3+http://{}/shore", line.address())).unwrap();
    config.buckets[1].credentials = Some(credentials);
    let (stop, stopped) = watch::channel(false);
    tokio::spawn(Worker::run(config, options, stopped));
    let copy = v1::Lease { valid_ms: LEASE_MS, ..lease(1, Kind::Copy, Some(key), 1, &[0]) };
    Far { line, state: world.cluster.state.clone(), copy, crc32c, _stop: stop, _world: world }
}

impl Far {
    async fn offered(&self) {
        until("the worker's offer", || self.state.capacity.load(Ordering::Relaxed) > 0).await;
    }

    async fn copied_once_as(&self, task: u8) {
        until("the completion", || !self.state.completions.lock().unwrap().is_empty()).await;
        let length = self.copy.block.as_ref().unwrap().size;
        let copied = v1::Copied { length, crc32c: self.crc32c, from_region: 0 };
        let expected = v1::Completion { task: vec![task; 16].into(), result: Some(Done::Copied(copied)) };
        assert_eq!(*self.state.completions.lock().unwrap(), [expected]);
        assert_eq!(self.line.uploads(), 1);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn law_27_a_copy_that_takes_two_leases_reports_progress_and_is_not_given_up() {
    let far = far().await;
    far.offered().await;
    assert_eq!(far.state.lease(vec![far.copy.clone()]), 1);
    far.copied_once_as(1).await;
    let bytes: Vec<u64> = far.state.progress.lock().unwrap().iter().map(|progress| progress.bytes).collect();
    assert!(bytes.is_sorted() && bytes.last() > Some(&u64::from(BYTES / 4)), "acknowledged bytes: {bytes:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn law_27_a_copy_that_waits_for_the_bandwidth_keeps_its_lease() {
    // The second half of the block may leave after four seconds, and nothing moves until then.
    let options = WorkerOptions { bandwidth: Some(4 << 10), ..WorkerOptions::default() };
    let far = far_with(100 << 20, 32 << 10, options).await;
    far.offered().await;
    assert_eq!(far.state.lease(vec![far.copy.clone()]), 1);
    far.copied_once_as(1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_goes_on_under_the_next_leaders_lease() {
    let far = far().await;
    far.offered().await;
    far.state.lease(vec![far.copy.clone()]);
    until("the copy's begin", || far.line.sent() > u64::from(BYTES / 4)).await;
    far.state.capacity.store(0, Ordering::Relaxed);
    far.state.cut_all();
    far.offered().await;
    far.state.lease(vec![v1::Lease { task: vec![2; 16].into(), ..far.copy.clone() }]);
    far.copied_once_as(2).await;
}

/// The only block takes six seconds.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn law_27_an_upload_that_moves_is_neither_given_up_nor_staged() {
    let world = World::start_with(4 << 20).await;
    let mut config = world.config("us-east");
    let line = world.slow_line(&mut config, RATE).await;
    (config.call_timeout, config.stalled_after) = (Duration::from_secs(3), Duration::from_secs(3));
    config.staging_dir = Some(world.cache_dir());
    let volume = Volume::connect(config).await.unwrap();
    write_all(&volume, "a", &pattern(8, 600 << 10)).await;
    assert_eq!(line.uploads(), 1);
    assert!(!world.cache_dir().exists(), "nothing was ever staged");
}

/// Nothing arrives while a long request leaves, not even the answer to HTTP/2's question whether the other end lives.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn law_27_a_session_whose_requests_take_long_to_leave_is_not_cut_off() {
    let world = World::start().await;
    let line = SlowLine::to(world.cluster.address, 24 << 10).await.unwrap();
    let mut config = world.config("us-east");
    config.clusters[0].nodes = vec![line.address().to_string()];
    let volume = Volume::connect(config).await.unwrap();
    // Ten seconds on this line.
    let links = (0..60).map(|n| {
        let (name, target) = (format!("link-{n}"), vec![b'x'; 4000]);
        let volume = volume.clone();
        async move { volume.make(Ino::ROOT, name.as_bytes(), NewNode::Symlink(target), 0o777, 0, 0).await }
    });
    for made in futures::future::join_all(links).await {
        made.unwrap();
    }
    assert_eq!(volume.session().connections(), 1);
}

/// A server for the bucket of us-east, which has its identity object already.
fn first_bucket(world: &World) -> BucketConfig {
    let (directory, credentials) = (world.path("us-east"), Credentials::new("access", "secret"));
    BucketConfig { directory, listen: "127.0.0.1:0".parse().unwrap(), bucket_name: "shore".to_owned(), credentials }
}

/// A client that finds this bucket at `address`.
fn client_of(world: &World, address: SocketAddr) -> ClientConfig {
    let mut config = world.config("us-east");
    config.buckets[0].url = BucketUrl::parse(&format!("s3+http://{address}/shore")).unwrap();
    config.buckets[0].credentials = Some(first_bucket(world).credentials);
    config
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_starts_before_its_bucket_waits_for_it() {
    let world = World::start().await;
    // Its port takes connections, and nobody answers yet.
    let server = Server::bind(first_bucket(&world)).await.unwrap();
    let mut config = client_of(&world, server.address());
    config.connections.silence = Duration::from_secs(1);
    let refused = Volume::connect(config.clone()).await.map(drop).unwrap_err();
    assert!(matches!(refused, ConnectError::Bucket { .. }), "{refused}");
    config.bucket_wait = PATIENCE;
    let connecting = tokio::spawn(Volume::connect(config));
    tokio::spawn(server.run(std::future::pending()));
    let volume = connecting.await.unwrap().unwrap();
    write_all(&volume, "a", b"data").await;
    assert_eq!(read_all(&volume, "a").await, b"data");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_waits_out_a_short_trouble_of_the_only_bucket_that_has_the_block() {
    let world = World::start().await;
    let server = Server::bind(first_bucket(&world)).await.unwrap();
    let address = server.address();
    let (stop, stopped) = oneshot::channel::<()>();
    let serving = tokio::spawn(server.run(async {
        let _ = stopped.await;
    }));
    let volume = Volume::connect(client_of(&world, address)).await.unwrap();
    write_all(&volume, "a", b"data").await;
    let handle = open(&volume, "a").await;
    drop(stop);
    serving.await.unwrap();
    let reader = volume.clone();
    let reading = tokio::spawn(async move { reader.read(&handle, 0, 10).await });
    until("the read to ask again", || reading.is_finished() || volume.counters().breaker_skips() > 0).await;
    assert!(!reading.is_finished(), "it was given up: {:?}", reading.await);
    let again = Server::bind(BucketConfig { listen: address, ..first_bucket(&world) }).await.unwrap();
    tokio::spawn(again.run(std::future::pending()));
    assert_eq!(&reading.await.unwrap().unwrap()[..], b"data");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn law_14_a_warm_up_waits_out_a_short_trouble_and_renews_an_old_slice_list() {
    let world = World::start().await;
    let mut config = world.config("eu-west");
    config.buckets.retain(|bucket| bucket.region == "eu-west");
    let writer = Volume::connect(config).await.unwrap();
    write_all(&writer, "a", b"old").await;
    for name in world.blocks("eu-west").await {
        world.bucket("eu-west").await.delete(&name).await.unwrap();
    }
    let server = Server::bind(first_bucket(&world)).await.unwrap();
    let address = server.address();
    let (stop, stopped) = oneshot::channel::<()>();
    let serving = tokio::spawn(server.run(async {
        let _ = stopped.await;
    }));
    let mut config = client_of(&world, address);
    config.cache_dirs = vec![world.cache_dir()];
    let volume = Volume::connect(config).await.unwrap();
    drop(stop);
    serving.await.unwrap();
    world.cluster.state.faults.silent_invalidations.store(true, Ordering::Relaxed);
    let meanwhile = async {
        until("the warm-up to ask again", || volume.counters().breaker_skips() > 0).await;
        let handle = open(&writer, "a").await;
        writer.write(&handle, 0, bytes::Bytes::from_static(b"new")).await.unwrap();
        writer.release(handle).await.unwrap();
        let again = Server::bind(BucketConfig { listen: address, ..first_bucket(&world) }).await.unwrap();
        tokio::spawn(again.run(std::future::pending()));
    };
    let (report, ()) = tokio::join!(crate::warmup::all(&volume, CacheAction::Fill), meanwhile);
    assert_eq!((report.figures.files, report.figures.bytes), (1, 3), "{:?}", report.errors);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn while_the_first_bucket_is_silent_readers_ask_the_next_one_and_then_leave_it_alone() {
    let world = World::start().await;
    let mut config = world.config("eu-west");
    config.buckets.retain(|bucket| bucket.region == "eu-west");
    let writer = Volume::connect(config).await.unwrap();
    write_all(&writer, "a", b"one").await;
    write_all(&writer, "b", b"two").await;
    let server = Server::bind(first_bucket(&world)).await.unwrap();
    let line = SlowLine::to(server.address(), 1 << 30).await.unwrap();
    tokio::spawn(server.run(std::future::pending()));
    let mut config = client_of(&world, line.address());
    // A reader that waits for the silent bucket alone gets no answer within this test.
    config.connections.silence = 10 * PATIENCE;
    let reader = Volume::connect(config).await.unwrap();
    line.die();
    let read = |name| tokio::time::timeout(PATIENCE, read_all(&reader, name));
    assert_eq!(read("a").await.unwrap(), b"one");
    assert_eq!(read("b").await.unwrap(), b"two");
    assert_eq!((reader.counters().bucket_gets(), reader.counters().fallback_blocks()), (3, 2), "it was asked once");
}
