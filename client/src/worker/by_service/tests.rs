//! Copies over the wire, at moto's server `copying`, whose faults depend on the target's prefix.

use crate::buckets::site::object_name;
use crate::worker::task::{Progress, Tasks};
use crate::worker::tests::{execute, mark, tasks};
use bytes::Bytes;
use farshore_clouds::Cloud;
use farshore_objects::parts::PartSums;
use farshore_objects::{Bandwidth, Bucket, BucketUrl, Connections, Credentials, MemoryBucket, open_with};
use farshore_types::foreign::ForeignEncoding;
use farshore_types::{BlockKey, SliceId};
use farshore_wire::v1;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

/// A block has two parts.
const SIZE: u32 = 40_000;
static MOTO: LazyLock<Cloud> = LazyLock::new(Cloud::amazon);

fn data() -> Bytes {
    (0..SIZE).map(|at| (at % 251) as u8).collect()
}

fn name(slice: u64) -> String {
    object_name("demo", &BlockKey { slice: SliceId(slice), index: 0, size: SIZE })
}

fn lease(slice: u64) -> v1::Lease {
    v1::Lease { block: Some(v1::Block { slice, index: 0, size: SIZE }), ..crate::worker::tests::copy(slice, 1, &[0, 2]) }
}

async fn bucket(server: &str, path: &str, connections: Connections) -> Arc<dyn Bucket> {
    let url = BucketUrl::parse(&MOTO.url_at(MOTO.address_of(server), path)).unwrap();
    open_with(&url, Some(Credentials::new("any", "key")), connections).await.unwrap()
}

/// The source has the blocks 1 and 2. The third region's bucket is empty, and not at the service.
struct Regions {
    source: Arc<dyn Bucket>,
    target: Arc<dyn Bucket>,
    third: Arc<dyn Bucket>,
    tasks: Arc<Tasks>,
}

impl Regions {
    async fn below(prefix: &str) -> Regions {
        Regions::with(prefix, bucket("copying", &format!("far/{prefix}"), Connections::default()).await).await
    }

    async fn with(prefix: &str, target: Arc<dyn Bucket>) -> Regions {
        let source = bucket("copying", &format!("shore/{prefix}"), Connections::default()).await;
        let third: Arc<dyn Bucket> = Arc::new(MemoryBucket::new("b"));
        mark(&*target, 1, 0).await;
        for slice in [1, 2] {
            source.put_replace(&name(slice), data()).await.unwrap();
        }
        Regions { tasks: tasks([source.clone(), target.clone(), third.clone()]), source, target, third }
    }

    /// Copies a block, and says whether the service did it.
    async fn is_by_service(&self, slice: u64) -> bool {
        let moved =
            || ["get", "put"].map(|operation| self.tasks.stores.counters().health.bytes_of(operation)).iter().sum::<u64>();
        let before = moved();
        assert_eq!(execute(&self.tasks, &lease(slice)).await, Ok(0));
        let (data, _) = self.source.get(&name(slice)).await.unwrap();
        let (copy, meta) = self.target.get(&name(slice)).await.unwrap();
        assert!(copy == data);
        assert_eq!(self.target.head(&name(slice)).await.unwrap(), meta);
        assert_eq!((meta.crc32c, meta.parts), (Some(crc32c::crc32c(&data)), Some(PartSums::of(&data))));
        assert_eq!(self.target.list("demo/farshore_doctor", None, 9).await.unwrap().objects, []);
        assert!(!self.tasks.stores.counters().health.is_failing("two"));
        moved() - before < u64::from(SIZE)
    }
}

#[tokio::test]
async fn the_service_copies_between_any_layouts_and_a_copy_can_be_repeated() {
    let target = bucket("copying", "far/layouts?hash_prefix=true&in_flight=1", Connections::default()).await;
    let regions = Regions::with("layouts", target).await;
    for slice in [1, 2, 1] {
        assert!(regions.is_by_service(slice).await);
    }
}

#[tokio::test]
async fn the_worker_copies_between_two_services() {
    let target = bucket("copying_too", "far/apart", Connections::default()).await;
    assert!(!Regions::with("apart", target).await.is_by_service(1).await);
}

#[tokio::test]
async fn law_16_a_service_that_ignores_the_condition_copies_no_block() {
    assert!(!Regions::below("replacing").await.is_by_service(1).await);
}

#[tokio::test]
async fn law_16_a_service_that_repeats_the_checksum_of_the_source_copies_no_block() {
    assert!(!Regions::below("echoing").await.is_by_service(1).await);
}

#[tokio::test]
async fn a_service_that_has_refused_is_not_asked_for_the_next_block_but_later() {
    let regions = Regions::below("refusing_once").await;
    assert!(!regions.is_by_service(1).await && !regions.is_by_service(2).await);
    let route = regions.tasks.by_service.routes.lock().unwrap().values().next().unwrap().clone();
    route.lock().await.rests_until = Some(tokio::time::Instant::now());
    assert!(regions.is_by_service(2).await);
}

#[tokio::test]
async fn law_27_a_silent_copy_keeps_its_lease_until_the_worker_takes_over() {
    let impatient = Connections { silence: Duration::from_secs(5), ..Connections::default() };
    let regions = Regions::with("silent", bucket("copying", "far/silent", impatient).await).await;
    let (progress, began) = (Progress::new(&lease(1), None), Instant::now());
    let is_held = async {
        while regions.tasks.by_service.routes.lock().unwrap().is_empty() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        progress.transfer.is_held()
    };
    assert_eq!(tokio::join!(progress.transfer.run(regions.is_by_service(1)), is_held), (false, true));
    assert!(began.elapsed() < Duration::from_secs(60), "the server answers after a minute");
}

#[tokio::test]
async fn law_16_a_copy_replaces_no_object() {
    let regions = Regions::below("taken").await;
    regions.target.put_replace(&name(1), "other".into()).await.unwrap();
    assert_eq!(execute(&regions.tasks, &lease(1)).await, Err("checksum".to_owned()));
    assert_eq!(regions.target.get(&name(1)).await.unwrap().0, "other");
}

#[tokio::test]
async fn law_16_the_copy_of_a_damaged_source_never_counts_and_any_worker_repairs_it() {
    for (prefix, head_first) in [("damaged", false), ("unverified", true)] {
        let regions = Regions::below(prefix).await;
        MOTO.rot(&format!("{prefix}/{}", name(1)));
        assert_eq!(execute(&regions.tasks, &lease(1)).await, Err("checksum".to_owned()));
        assert_eq!(regions.target.head(&name(1)).await.unwrap().crc32c, None, "the service has stored the wrong bytes");
        // The source counts as failing until its next proper answer.
        regions.tasks.stores.of_region("one").unwrap().probe(&name(2)).await;
        assert!(regions.is_by_service(2).await, "other blocks are not concerned");
        regions.third.put_replace(&name(1), data()).await.unwrap();
        let another = tasks([regions.source, regions.target.clone(), regions.third]);
        assert_eq!(execute(&another, &v1::Lease { head_first, ..lease(1) }).await, Ok(2));
        assert!(regions.target.get(&name(1)).await.unwrap().0 == data());
    }
}

#[tokio::test]
async fn law_16_a_repair_takes_only_bytes_with_the_checksum_in_metadata() {
    let regions = Regions::below("repair").await;
    assert_eq!(execute(&regions.tasks, &v1::Lease { expected_crc32c: Some(7), ..lease(1) }).await, Err("checksum".to_owned()));
    regions.target.head(&name(1)).await.unwrap_err();
}

#[tokio::test]
async fn an_object_of_another_length_is_copied_only_if_it_is_an_encoded_block() {
    let regions = Regions::below("encoded").await;
    regions.source.put_replace(&name(1), [&data()[..], b"FSF\x01"].concat().into()).await.unwrap();
    assert!(regions.is_by_service(1).await);
    regions.source.put_replace(&name(2), data().slice(1..)).await.unwrap();
    assert_eq!(execute(&regions.tasks, &lease(2)).await, Err("checksum".to_owned()));
    regions.target.head(&name(2)).await.unwrap_err();
}

#[tokio::test]
async fn law_17_the_worker_copies_foreign_blocks() {
    let (regions, slice) = (Regions::below("foreign").await, ForeignEncoding::default().id(1).unwrap().0);
    regions.source.put_replace(&name(slice), data()).await.unwrap();
    assert!(!regions.is_by_service(slice).await);
}

#[tokio::test]
async fn law_27_copies_by_the_service_keep_to_the_bandwidth() {
    let regions = Regions::below("paced").await;
    assert!(regions.is_by_service(1).await);
    let progress = Progress::new(&lease(2), Some(Arc::new(Bandwidth::by_direction(None, Some(1)))));
    assert!(progress.transfer.run(regions.is_by_service(2)).await);
    assert!(tokio::time::timeout(Duration::from_millis(200), progress.transfer.pass_up(1)).await.is_err());
}
