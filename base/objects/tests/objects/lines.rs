//! Requests over slow lines: progress keeps them alive, silence ends them.

use bytes::Bytes;
use farshore_bucket::{BucketConfig, Server};
use farshore_objects::slow_line::SlowLine;
use farshore_objects::{Bandwidth, Bucket, BucketError, BucketUrl, Connections, Credentials, PutOutcome, Transfer, open_with};
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;

/// The longest time that a connection may be silent. A transfer at [`RATE`] takes four times as long.
const SILENCE: Duration = Duration::from_secs(1);
const RATE: u64 = 100 << 10;
const BYTES: usize = 400 << 10;

struct World {
    line: SlowLine,
    /// The bucket at the other end of the line.
    bucket: Arc<dyn Bucket>,
    /// The same bucket without the line.
    near: Arc<dyn Bucket>,
    _directory: TempDir,
}

async fn world(bytes_per_second: u64) -> World {
    let directory = TempDir::new().unwrap();
    let credentials = Credentials::new("access", "secret");
    let config = BucketConfig {
        directory: directory.path().to_owned(),
        listen: "127.0.0.1:0".parse().unwrap(),
        bucket_name: "shore".to_owned(),
        credentials: credentials.clone(),
    };
    let server = Server::bind(config).await.unwrap();
    let line = SlowLine::to(server.address(), bytes_per_second).await.unwrap();
    let connections = Connections { silence: SILENCE, background: true, ..Connections::default() };
    let open = async |address| {
        let url = BucketUrl::parse(&format!("s3+http://{address}/shore")).unwrap();
        open_with(&url, Some(credentials.clone()), connections).await.unwrap()
    };
    let (bucket, near) = (open(line.address()).await, open(server.address()).await);
    tokio::spawn(server.run(std::future::pending()));
    World { line, bucket, near, _directory: directory }
}

fn data() -> Bytes {
    (0..BYTES).map(|at| (at * 31 / 7) as u8).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn law_27_a_slow_upload_is_not_cut_off_and_is_sent_once() {
    let world = world(RATE).await;
    let transfer = Transfer::new(None);
    let put = transfer.run(world.bucket.put_new("x", data(), crc32c::crc32c(&data())));
    assert_eq!(put.await, Ok(PutOutcome::Created));
    assert_eq!(world.line.uploads(), 1);
    assert!(world.line.sent() < (BYTES + BYTES / 10) as u64);
    assert!(transfer.acknowledged() > BYTES as u64 / 2, "its progress was seen: {transfer:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn law_27_a_slow_download_is_not_cut_off() {
    let world = world(RATE).await;
    world.near.put_replace("x", data()).await.unwrap();
    let transfer = Transfer::new(None);
    assert_eq!(transfer.run(world.bucket.get("x")).await.unwrap().0, data());
    assert!(transfer.received() > BYTES as u64 / 2, "its progress was seen: {transfer:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn law_27_an_upload_on_a_dead_line_ends_though_the_kernel_took_all_of_it() {
    let world = world(RATE).await;
    world.bucket.head("x").await.unwrap_err();
    world.line.die();
    let error = world.bucket.put_new("x", data(), crc32c::crc32c(&data())).await.unwrap_err();
    assert!(matches!(error, BucketError::Unreachable { .. }), "{error:?}");
    assert_eq!(world.line.uploads(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn bandwidth_paces_a_transfer_while_it_runs_and_is_no_silence() {
    let world = world(100 << 20).await;
    // A step of an upload takes twice as long as a connection may be silent.
    let transfer = Transfer::new(Some(Arc::new(Bandwidth::new(8 << 10))));
    let small = data().slice(..20 << 10);
    let started = std::time::Instant::now();
    transfer.run(world.bucket.put_new("x", small.clone(), crc32c::crc32c(&small))).await.unwrap();
    assert!(started.elapsed() > SILENCE, "the second step waited for the first");
    assert_eq!(transfer.run(world.bucket.get("x")).await.unwrap().0, small);
    assert_eq!(world.line.uploads(), 1);
}
