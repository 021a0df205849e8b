//! The read path as a whole, over buckets in memory.

use super::*;
use crate::buckets::fake_bucket::FakeBucket;
use crate::buckets::site::{Site, object_name};
use crate::session::{Observer, SessionConfig};
use farshore_objects::store::{Condition, Sharing, Store};
use farshore_objects::{Bucket, BucketError, BucketUrl, LifecycleRule, ListPage, MemoryBucket, ObjectMeta, PutOutcome, Tag};
use farshore_types::{BlockKey, SessionInfo, SliceId};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

struct Nobody;

impl Observer for Nobody {
    fn invalidated(&self, _: Vec<crate::invalidation::Invalidation>) {}
    fn reset(&self) {}
    fn session_lost(&self) {}
}

fn blocks(first: Arc<dyn Bucket>, second: Arc<MemoryBucket>) -> (Arc<Blocks>, Arc<Counters>) {
    with_cache(first, second, None)
}

fn with_cache(first: Arc<dyn Bucket>, second: Arc<MemoryBucket>, disk: Option<Arc<BlockCache>>) -> (Arc<Blocks>, Arc<Counters>) {
    let counters = Arc::new(Counters::new("one"));
    let site = |region: &str, bucket| Site::new(region, bucket, "demo", counters.clone());
    let stores = Arc::new(Stores::new(vec![site("one", first), site("two", second)], &counters));
    (without_cluster(stores, disk, counters.clone()).0, counters)
}

/// The read path over these buckets, with a session that no cluster answers.
pub(crate) fn without_cluster(
    stores: Arc<Stores>,
    disk: Option<Arc<BlockCache>>,
    counters: Arc<Counters>,
) -> (Arc<Blocks>, Arc<Session>) {
    let info = SessionInfo { host: String::new(), mount: String::new(), options: String::new(), bucket: None };
    let kind = farshore_wire::v1::hello::Kind::Reader;
    // No node listens at this address, so reports of fallbacks wait and are dropped with the session.
    let nodes = vec!["127.0.0.1:1".to_owned()];
    let reports = crate::buckets::health::Reports::new(&counters.health, &[], "one", crate::buckets::health::Watched::All);
    let of_session = stores.clone();
    let (volume, rank) = ("demo".to_owned(), Default::default());
    let config = SessionConfig {
        identity: farshore_wire::tls::Identity::sample(farshore_wire::tls::Holder::Operator),
        volume,
        group: 0,
        kind,
        info,
        nodes,
        rank,
        mirror: None,
        region: None,
        reports,
        stores: of_session,
    };
    let session = Arc::new(Session::start(config, &Default::default(), Arc::new(Nobody), Duration::from_secs(1)));
    (Blocks::new(stores, (disk, None), Codec::Plain, session.clone(), counters), session)
}

#[tokio::test]
async fn law_16_an_encrypted_block_opens_only_under_its_name_even_if_its_checksum_is_right() {
    let (bucket, counters) = (Arc::new(MemoryBucket::new("one")), Arc::new(Counters::new("one")));
    let stores = Arc::new(Stores::new(vec![Site::new("one", bucket.clone(), "demo", counters.clone())], &counters));
    let (codec, data) = (Codec::Encrypted(farshore_codec::VolumeKey::sample(1)), Bytes::from(large()));
    let session = without_cluster(stores.clone(), None, counters.clone()).1;
    let blocks = Blocks::new(stores, (None, None), codec.clone(), session, counters);
    let stored = codec.encode(block(1, &data).key, &data, farshore_codec::Encoding::new(Compression::Lz4)).unwrap();
    let mut changed = stored.to_vec();
    changed[5] ^= 1;
    for (slice, object, is_good) in
        [(1, stored.clone(), true), (2, stored, false), (3, changed.into(), false), (4, data.clone(), false)]
    {
        let block = BlockRef { crc32c: crc32c::crc32c(&object), stored_length: object.len() as u32, ..block(slice, &data) };
        bucket.put_new(&object_name("demo", &block.key), object, block.crc32c).await.unwrap();
        for (range, access) in [(32_000..33_000, Access::Random), (0..900_000, Access::Sequential)] {
            let expected = is_good.then(|| data.slice(range.start as usize..range.end as usize));
            assert!(blocks.read(block, range, access).await.ok() == expected, "slice {slice}");
        }
    }
}

fn block(slice: u64, data: &[u8]) -> BlockRef {
    let key = BlockKey { slice: SliceId(slice), index: 0, size: data.len() as u32 };
    BlockRef::plain(key, crc32c::crc32c(data))
}

async fn store(bucket: &MemoryBucket, slice: u64, data: &[u8]) -> BlockRef {
    let block = block(slice, data);
    bucket.put_new(&object_name("demo", &block.key), Bytes::copy_from_slice(data), block.crc32c).await.unwrap();
    block
}

/// A block of many parts.
fn large() -> Vec<u8> {
    (0..1_000_000).map(|at: u32| (at as u8).wrapping_mul(31) ^ (at >> 8) as u8).collect()
}

#[tokio::test]
async fn law_27_a_dead_first_bucket_is_asked_once_and_reads_go_on() {
    let (dead, alive) = (Arc::new(FakeBucket::dead()), Arc::new(MemoryBucket::new("two")));
    let (blocks, counters) = blocks(dead.clone(), alive.clone());
    for slice in 1..=10 {
        let block = store(&alive, slice, b"content").await;
        assert_eq!(blocks.get(block).await.as_deref(), Ok(&b"content"[..]));
    }
    assert_eq!(dead.unanswered(), 1, "left alone after its first silence");
    assert_eq!((counters.fallback_blocks(), counters.breaker_skips()), (10, 9));
    let nowhere = BlockRef::plain(BlockKey { slice: SliceId(99), index: 0, size: 7 }, 0);
    assert!(matches!(blocks.get(nowhere).await, Err(BlockError::Failed(_))), "unknown is not absent");
}

#[tokio::test]
async fn a_read_succeeds_when_the_bucket_is_back_although_its_breaker_is_open() {
    let (bucket, counters) = (Arc::new(MemoryBucket::new("one")), Arc::new(Counters::new("one")));
    let block = store(&bucket, 1, b"content").await;
    let site = Site::new("one", bucket, "demo", counters.clone());
    site.fell_silent();
    let (blocks, _session) = without_cluster(Arc::new(Stores::new(vec![site], &counters)), None, counters);
    assert_eq!(blocks.get(block).await.as_deref(), Ok(&b"content"[..]));
}

/// A bucket that answers when it is told to, and counts who waits.
#[derive(Debug)]
struct Gate(Arc<MemoryBucket>, AtomicU64, tokio::sync::Semaphore);

#[async_trait::async_trait]
impl Bucket for Gate {
    async fn get(&self, name: &str) -> Result<(Bytes, ObjectMeta), BucketError> {
        self.1.fetch_add(1, Ordering::Relaxed);
        self.2.acquire().await.unwrap().forget();
        self.0.get(name).await
    }
    async fn get_range(&self, name: &str, range: Range<u64>) -> Result<(Bytes, ObjectMeta), BucketError> {
        self.0.get_range(name, range).await
    }
    async fn head(&self, name: &str) -> Result<ObjectMeta, BucketError> {
        self.0.head(name).await
    }
    async fn put_new(&self, name: &str, data: Bytes, crc32c: u32) -> Result<PutOutcome, BucketError> {
        self.0.put_new(name, data, crc32c).await
    }
    async fn put_replace(&self, name: &str, data: Bytes) -> Result<(), BucketError> {
        self.0.put_replace(name, data).await
    }
    async fn put_if_same(&self, name: &str, data: Bytes, was: &Tag) -> Result<Option<Tag>, BucketError> {
        self.0.put_if_same(name, data, was).await
    }
    async fn delete(&self, name: &str) -> Result<(), BucketError> {
        self.0.delete(name).await
    }
    async fn list(&self, prefix: &str, after: Option<&str>, limit: usize) -> Result<ListPage, BucketError> {
        self.0.list(prefix, after, limit).await
    }
    async fn lifecycle_rules(&self) -> Result<Option<Vec<LifecycleRule>>, BucketError> {
        self.0.lifecycle_rules().await
    }
    fn url(&self) -> &str {
        "gate"
    }
}

#[tokio::test]
async fn law_27_many_readers_get_their_blocks_in_bounded_memory() {
    let inner = Arc::new(MemoryBucket::new("one"));
    let gate = Arc::new(Gate(inner.clone(), AtomicU64::new(0), tokio::sync::Semaphore::new(0)));
    let (mut blocks, _) = blocks(gate.clone(), Arc::new(MemoryBucket::new("two")));
    Arc::get_mut(&mut blocks).unwrap().budgets[Origin::Buckets as usize] = MemoryBudget::new(3 * 7);
    let mut readers = vec![];
    for slice in 1..=10 {
        let (blocks, block) = (blocks.clone(), store(&inner, slice, b"content").await);
        readers.push(tokio::spawn(async move { blocks.get(block).await.is_ok_and(|data| data == "content") }));
    }
    for answered in 0..10 {
        while gate.1.load(Ordering::Relaxed) < (answered + 3).min(10) {
            tokio::task::yield_now().await;
        }
        // Any other reader that could ask would do so now.
        for _ in 0..100 {
            tokio::task::yield_now().await;
        }
        assert_eq!(gate.1.load(Ordering::Relaxed), (answered + 3).min(10), "three blocks are in memory");
        gate.2.add_permits(1);
    }
    for reader in readers {
        assert!(reader.await.unwrap());
    }
}

#[tokio::test]
async fn law_16_damage_in_a_bucket_is_never_given_to_a_reader() {
    let (one, two) = (Arc::new(MemoryBucket::new("one")), Arc::new(MemoryBucket::new("two")));
    let (blocks, counters) = blocks(one.clone(), two.clone());
    let block = store(&one, 1, b"content").await;
    store(&two, 1, b"content").await;
    one.rot(&object_name("demo", &block.key), Bytes::from_static(b"c0ntent"));
    assert_eq!(blocks.get(block).await.as_deref(), Ok(&b"content"[..]));
    assert_eq!((counters.damaged_bucket_blocks(), counters.fallback_blocks()), (1, 1));
    let renewal =
        crate::buckets::health::Reports::new(&counters.health, &[], "one", crate::buckets::health::Watched::All).renewal();
    assert_eq!(renewal.damaged.iter().map(|block| block.slice).collect::<Vec<_>>(), [1], "the clusters hear of it");
    // The buckets return the object without an error, but metadata has another checksum.
    let lying = BlockRef { crc32c: block.crc32c ^ 1, ..block };
    assert!(matches!(blocks.get(lying).await, Err(BlockError::Failed(_))));
}

#[tokio::test]
async fn law_16_a_random_reader_gets_verified_parts_and_damage_only_counts_where_it_is() {
    let (one, two) = (Arc::new(MemoryBucket::new("one")), Arc::new(MemoryBucket::new("two")));
    let (blocks, counters) = blocks(one.clone(), two.clone());
    let data = large();
    let block = store(&one, 1, &data).await;
    store(&two, 1, &data).await;
    let mut rotten = data.clone();
    rotten[500_000] ^= 1;
    one.rot(&object_name("demo", &block.key), rotten.into());
    for range in [100_000..104_096, 32_760..32_780, 999_999..1_000_000] {
        let read = blocks.read(block, range.clone(), Access::Random).await.unwrap();
        assert!(read == data[range.start as usize..range.end as usize], "{range:?}");
    }
    assert_eq!((counters.bucket_gets(), counters.damaged_bucket_blocks()), (3, 0), "one request each");
    let read = blocks.read(block, 499_000..501_000, Access::Random).await.unwrap();
    assert!(read == data[499_000..501_000]);
    assert_eq!((counters.damaged_bucket_blocks(), counters.fallback_blocks()), (1, 0), "one block is damaged, and not new");
    let mut buffer = Vec::new();
    let cached = blocks.read_cached(&block, &(499_500..499_600), &mut buffer, Pages::All);
    assert!(matches!(cached, Some(CacheHit::InMemory(cached)) if cached == data[499_500..499_600]), "the part stays in memory");
    assert!(blocks.read_cached(&block, &(600_000..600_001), &mut buffer, Pages::All).is_none(), "the others were not read");
}

#[tokio::test]
async fn only_the_parts_that_are_not_in_memory_are_fetched() {
    let bucket = Arc::new(MemoryBucket::new("one"));
    let (blocks, counters) = blocks(bucket.clone(), Arc::new(MemoryBucket::new("two")));
    let data = large();
    let block = store(&bucket, 1, &data).await;
    for (range, requests) in [(70_000..70_001, 1), (10..160_000, 3), (20..150_000, 3)] {
        let read = blocks.read(block, range.clone(), Access::Random).await.unwrap();
        assert!(read == data[range.start as usize..range.end as usize], "{range:?}");
        assert_eq!(counters.bucket_gets(), requests, "neighbours come with one request: {range:?}");
    }
}

#[tokio::test]
async fn readers_of_one_part_cost_one_request() {
    let bucket = Arc::new(MemoryBucket::new("one"));
    let (blocks, counters) = blocks(bucket.clone(), Arc::new(MemoryBucket::new("two")));
    let data = large();
    let block = store(&bucket, 1, &data).await;
    let reads = (0..16).map(|at| blocks.read(block, at * 2000..at * 2000 + 2000, Access::Random));
    for (at, read) in futures::future::join_all(reads).await.into_iter().enumerate() {
        assert!(read.unwrap() == data[at * 2000..at * 2000 + 2000]);
    }
    assert_eq!(counters.bucket_gets(), 1);
}

#[tokio::test]
async fn a_block_that_its_random_reader_comes_back_to_is_soon_in_the_disk_cache() {
    let (dir, bucket) = (tempfile::tempdir().unwrap(), Arc::new(MemoryBucket::new("one")));
    let disk = super::cache::tests::with_room(dir.path()).await;
    let (blocks, counters) = with_cache(bucket.clone(), Arc::new(MemoryBucket::new("two")), Some(disk.clone()));
    let data = large();
    let block = store(&bucket, 1, &data).await;
    for at in 0..4 {
        assert!(disk.read(block, 0..1).await.is_none(), "{at} parts are no reason yet");
        blocks.read(block, at * 100_000..at * 100_000 + 1, Access::Random).await.unwrap();
    }
    let cached = async {
        while disk.read(block, 0..1).await.is_none() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), cached).await.expect("the whole block is cached");
    assert_eq!(counters.bucket_gets(), 5, "four parts, and the whole");
}

#[tokio::test]
async fn an_object_without_checksums_of_its_parts_is_read_whole() {
    let (dir, data) = (tempfile::tempdir().unwrap(), large());
    let block = block(1, &data);
    let url = BucketUrl::parse(&format!("file://{}", dir.path().display())).unwrap();
    let bucket = farshore_objects::open(&url, None).await.unwrap();
    let store = Store::open(dir.path(), Sharing::Shared).unwrap();
    let mut writer = store.write().unwrap();
    writer.append(&data).unwrap();
    store.publish(&object_name("demo", &block.key), writer, None, Default::default(), 0, &Condition::Any).unwrap();
    let (blocks, counters) = blocks(bucket, Arc::new(MemoryBucket::new("two")));
    assert!(blocks.read(block, 5..10, Access::Random).await.unwrap() == data[5..10]);
    assert!(blocks.read(block, 700_000..700_010, Access::Random).await.unwrap() == data[700_000..700_010]);
    assert_eq!(counters.bucket_gets(), 2, "the part cannot be verified, and the whole stays in memory");
}

#[test]
fn what_is_read_ahead_stays_in_memory_until_its_reader_comes() {
    let (memory, data) = (memory(MEMORY_BYTES), Bytes::from(vec![0; 4 << 20]));
    let block = |slice| BlockRef::plain(BlockKey { slice: SliceId(slice), index: 0, size: 4 << 20 }, 0);
    let ahead = 8;
    (0..ahead).for_each(|slice| memory.insert(block(slice), data.clone()));
    for slice in 0..200 {
        (0..32).for_each(|_| assert!(memory.get(&block(slice)).is_some(), "block {slice} was read ahead"));
        memory.insert(block(slice + ahead), data.clone());
    }
}

#[tokio::test]
async fn a_block_waits_for_the_line_and_is_read_ahead_if_its_reader_still_comes() {
    let bucket = Arc::new(MemoryBucket::new("one"));
    let (blocks, _) = blocks(bucket.clone(), Arc::new(MemoryBucket::new("two")));
    let (abandoned, wanted) = (store(&bucket, 1, b"abandoned").await, store(&bucket, 2, b"wanted").await);
    let all_slots: Vec<_> = std::iter::from_fn(|| blocks.ahead.try_take()).collect();
    blocks.read_ahead(abandoned, Arc::default(), || None);
    blocks.read_ahead(wanted, Arc::default(), || Some(Arc::new(())));
    tokio::task::yield_now().await;
    drop(all_slots);
    let arrives = async {
        while blocks.memory.get(&wanted).is_none() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), arrives).await.unwrap();
    assert!(blocks.memory.get(&abandoned).is_none());
}
