//! Uploads to buckets that are slow or fail, without a cluster.

use super::*;
use crate::buckets::fake_bucket::{FakeBucket, unreachable};
use crate::buckets::site::Site;
use crate::counters::Counters;
use crate::volume::read::blocks;
use farshore_objects::PutOutcome;
use futures::future::join_all;
use tokio::sync::Notify;

/// Most time that a test waits, so that none hangs.
const PATIENCE: Duration = Duration::from_secs(60);

/// Uploads to a bucket whose line is worth `slots` uploads at once.
fn uploads(bucket: FakeBucket, slots: u32) -> Arc<Uploads> {
    let counters = Arc::new(Counters::new("one"));
    let site = Site::new("one", Arc::new(bucket), "demo", counters.clone()).with_upload_slots(slots);
    let stores = Arc::new(Stores::new(vec![site], &counters));
    let (blocks, session) = blocks::tests::without_cluster(stores.clone(), None, counters);
    let options = WriteOptions { buffer_size: 1 << 20, silence_max: PATIENCE, cache_whole: false };
    Uploads::new(
        stores,
        blocks,
        Arc::new(SliceIds::new(session, 0)),
        64 << 10,
        options,
        Staging::new(None, None, farshore_types::Ino::ROOT),
    )
}

/// A slice that has its id already, since there is no cluster to give one.
fn slice(id: u64) -> Arc<SliceUpload> {
    Arc::new(SliceUpload {
        issued: Issued { id: SliceId(id), generation: 1, bucket_serial: 0, _in_use: Arc::default() }.into(),
        ..SliceUpload::default()
    })
}

async fn finished(uploads: &Uploads, slices: &[Arc<SliceUpload>]) {
    let all = join_all(slices.iter().map(|slice| uploads.checksums(slice, 1)));
    let done = tokio::time::timeout(PATIENCE, all).await.expect("all uploads end");
    assert!(done.iter().all(Result::is_ok), "{done:?}");
}

#[tokio::test]
async fn as_many_uploads_run_at_once_as_the_line_is_worth() {
    const SLOTS: u32 = 64;
    let together = Arc::new(tokio::sync::Barrier::new(SLOTS as usize));
    let bucket = FakeBucket::new(move |_| {
        let together = together.clone();
        async move {
            together.wait().await;
            Ok(PutOutcome::Created)
        }
    });
    let uploads = uploads(bucket, SLOTS);
    let slices: Vec<_> = (0..u64::from(SLOTS)).map(slice).collect();
    slices.iter().for_each(|slice| uploads.start(ZoneId::FIRST, slice, 0, Bytes::from_static(b"data")));
    finished(&uploads, &slices).await;
}

/// The slice ids of the blocks that a bucket was asked to take, in order.
type PutLog = Arc<Mutex<Vec<u64>>>;

fn record_put(asked: &PutLog, name: &str) -> Vec<u64> {
    let slice = name.rsplit('/').next().and_then(|name| name.split('_').next()?.parse().ok());
    let mut asked = asked.lock().unwrap();
    asked.push(slice.unwrap());
    asked.clone()
}

#[tokio::test]
async fn a_block_that_a_bucket_did_not_take_is_tried_again_before_others_ask() {
    let asked = PutLog::default();
    let bucket = FakeBucket::new({
        let asked = asked.clone();
        move |name| {
            let before = record_put(&asked, &name);
            let is_first = before.iter().filter(|slice| Some(*slice) == before.last()).count() == 1;
            std::future::ready(if is_first { Err(unreachable(&name)) } else { Ok(PutOutcome::Created) })
        }
    });
    let uploads = uploads(bucket, 1);
    let slices = [1, 2, 3].map(slice);
    slices.iter().for_each(|slice| uploads.start(ZoneId::FIRST, slice, 0, Bytes::from_static(b"data")));
    finished(&uploads, &slices).await;
    assert_eq!(*asked.lock().unwrap(), [1, 1, 2, 2, 3, 3]);
}

#[tokio::test]
async fn a_block_that_nobody_needs_any_more_is_not_sent() {
    let (asked, go_on) = (PutLog::default(), Arc::new(Notify::new()));
    let bucket = FakeBucket::new({
        let (asked, go_on) = (asked.clone(), go_on.clone());
        move |name| {
            let (is_first, go_on) = (record_put(&asked, &name).len() == 1, go_on.clone());
            async move {
                if is_first {
                    go_on.notified().await;
                }
                Ok(PutOutcome::Created)
            }
        }
    });
    let uploads = uploads(bucket, 1);
    let [first, unwanted, last] = [1, 2, 3].map(slice);
    [&first, &unwanted, &last].iter().for_each(|slice| uploads.start(ZoneId::FIRST, slice, 0, Bytes::from_static(b"data")));
    while asked.lock().unwrap().is_empty() {
        tokio::task::yield_now().await;
    }
    drop(unwanted);
    go_on.notify_one();
    finished(&uploads, &[first, last]).await;
    assert_eq!(*asked.lock().unwrap(), [1, 3]);
}

#[test]
fn a_bucket_that_refuses_the_keys_or_is_full_is_waited_for() {
    let (bucket, object, detail) = ("b".to_owned(), "o".to_owned(), "d".to_owned());
    let denied = BucketError::Denied { bucket: bucket.clone(), object: object.clone(), detail: detail.clone() };
    let full = BucketError::Full { bucket: bucket.clone(), object: object.clone(), detail };
    let conflict = BucketError::Conflict { bucket, object, existing_size: 1, existing_crc32c: 1, size: 2, crc32c: 2 };
    assert_eq!(
        [denied, full, conflict].map(|error| failure_kind(&error)),
        [UploadFailureKind::Wait, UploadFailureKind::Full, UploadFailureKind::Wrong]
    );
}

#[test]
fn a_soft_mount_repeats_an_upload_several_times_before_it_gives_up() {
    let delays = [Duration::ZERO, Duration::from_secs(2), crate::HARD].map(retry_max);
    assert_eq!(delays, [RETRY_FIRST, Duration::from_millis(500), RETRY_MAX]);
}

#[tokio::test]
async fn a_refused_block_counts_as_failing_while_others_succeed() {
    let refuses = Arc::new(AtomicBool::new(true));
    let bucket = FakeBucket::new({
        let refuses = refuses.clone();
        move |name| {
            let is_refused = name.ends_with("/1_0_4") && refuses.load(Ordering::Relaxed);
            std::future::ready(if is_refused { Err(unreachable(&name)) } else { Ok(PutOutcome::Created) })
        }
    });
    let uploads = uploads(bucket, 8);
    let slices = [1, 2].map(slice);
    slices.iter().for_each(|slice| uploads.start(ZoneId::FIRST, slice, 0, Bytes::from_static(b"data")));
    finished(&uploads, &slices[1..]).await;
    assert!(uploads.failing_for().is_some());
    refuses.store(false, Ordering::Relaxed);
    finished(&uploads, &slices).await;
    assert_eq!(uploads.failing_for(), None);
}
