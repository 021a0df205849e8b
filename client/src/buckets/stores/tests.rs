//! Which buckets a client uses, as the record changes.

use super::*;
use farshore_objects::{BucketError, MemoryBucket};
use farshore_types::{BucketIdentity, Uuid};

/// A machine that has keys for one region.
#[derive(Debug)]
struct KeysOf(&'static str);

impl KeySource for KeysOf {
    fn keys(&self, url: &BucketUrl) -> Option<Credentials> {
        url.to_string().contains(self.0).then(|| Credentials::new("access", "secret"))
    }
}

fn two() -> Stores {
    let counters = Arc::new(Counters::new("one"));
    let site = |region: &str| Site::new(region, Arc::new(MemoryBucket::new(region)), "demo", counters.clone());
    let config = ClientConfig {
        keys: Arc::new(KeysOf("three")),
        ..ClientConfig::new(
            farshore_wire::tls::Identity::sample(farshore_wire::tls::Holder::Operator),
            "demo",
            "one",
            vec![],
            vec![],
        )
    };
    Stores::with(vec![site("one"), site("two")], &counters, &config, NodeKeeper::of(&config))
}

#[tokio::test]
async fn law_27_readers_ask_a_silent_bucket_last_until_it_has_answered_a_probe() {
    let stores = two();
    let order = || for_reading(&stores.in_order()).map(|(position, _)| position).collect::<Vec<_>>();
    assert_eq!(order(), [0, 1]);
    let silent = BucketError::Unreachable { bucket: "b".into(), object: "o".into(), detail: "d".into() };
    stores.first().was_silent_long_ago(silent);
    assert_eq!(order(), [1, 0], "also when a reader may ask it again");
    stores.first().probe("demo/anything").await;
    assert_eq!(order(), [0, 1], "it answers that there is no such object");
}

#[tokio::test]
async fn law_12_merges_never_take_a_replaced_bucket_for_the_first_one() {
    let (main, of_merges, uninformed) = (two(), two(), two());
    let mut record = VolumeRecord::sample("demo", &["one", "two"]);
    main.follow(record.clone()).await;
    of_merges.follow(record.clone()).await;
    (record.revision, record.regions[0].incarnation.0, record.regions[0].address) = (1, 1, "file:///three".to_owned());
    main.follow(record).await;
    for (stores, expected) in [(of_merges, ("file:///three", 1)), (uninformed, ("memory://one", 0))] {
        stores.keep_first();
        stores.follow_first(&main).await;
        let (first, bucket_serial) = stores.first_with_serial();
        assert_eq!((first.bucket.url(), bucket_serial), expected, "only ids of its own turn are uploaded to a bucket");
    }
}

#[tokio::test]
async fn a_client_without_keys_for_the_new_bucket_of_its_region_uses_another() {
    let (stores, mut record) = (two(), VolumeRecord::sample("demo", &["one", "two"]));
    stores.follow(record.clone()).await;
    (record.revision, record.regions[0].incarnation.0, record.regions[0].address) = (1, 1, "file:///keyless".to_owned());
    stores.follow(record).await;
    assert_eq!(stores.first().region, "two");
}

#[tokio::test]
async fn law_31_a_new_region_s_address_is_in_the_record_and_its_keys_are_on_this_machine() {
    let (stores, directory) = (two(), tempfile::tempdir().unwrap());
    let regions = || stores.in_order().iter().map(|site| site.region.clone()).collect::<Vec<_>>();
    let mut record = VolumeRecord::sample("demo", &["one", "two"]);
    stores.follow(record.clone()).await;
    let address = format!("file://{}", directory.path().display());
    let join = |record: &mut VolumeRecord, id: u8, name: &str| {
        let region = RegionRecord::first(RegionId(id), name, None, Uuid([id; 16]));
        record.regions.push(RegionRecord { address: format!("{address}/{name}"), ..region });
        record.revision += 1;
    };
    join(&mut record, 2, "three");
    let before = record.clone();
    stores.follow(record.clone()).await;
    assert_eq!(regions(), ["one", "two", "three"]);
    join(&mut record, 3, "keyless");
    stores.follow(record.clone()).await;
    let lacking = || stores.lacking().into_iter().map(|region| region.name).collect::<Vec<_>>();
    assert_eq!((regions().len(), lacking()), (3, vec!["keyless".to_owned()]), "the client goes on without it");
    stores.follow(before).await;
    assert_eq!(lacking(), ["keyless"], "a mirror that is late changes nothing");
    for gone in [0, 2] {
        record.regions[gone].state = RegionState::Removed;
    }
    record.revision += 1;
    stores.follow(record).await;
    assert_eq!(regions(), ["two"], "a client whose region is gone uses another bucket first");
}

#[tokio::test]
async fn law_12_an_address_from_before_a_replacement_is_left_and_another_way_to_the_new_bucket_is_kept() {
    for (incarnation, expected) in [(0, "file:///three"), (1, "memory://two")] {
        let (stores, mut record) = (two(), VolumeRecord::sample("demo", &["one", "two"]));
        (record.regions[1].incarnation.0, record.regions[1].address) = (1, "file:///three".to_owned());
        let identity =
            BucketIdentity { volume: record.uuid, region: "two".into(), incarnation, bucket: record.regions[1].bucket };
        let (name, json) = (BucketIdentity::object_of("demo"), serde_json::to_vec(&identity).unwrap());
        stores.in_order()[1].bucket.put_new(&name, json.clone().into(), crc32c::crc32c(&json)).await.unwrap();
        stores.follow(record).await;
        assert_eq!(stores.of_region("two").unwrap().bucket.url(), expected);
    }
}

#[tokio::test]
async fn new_limits_of_a_bucket_count_in_a_client_that_runs() {
    let (stores, mut record) = (two(), VolumeRecord::sample("demo", &["one", "two"]));
    stores.follow(record.clone()).await;
    for address in ["s3+http://127.0.0.1:9/three", "s3+http://127.0.0.1:9/three?requests=5"] {
        (record.revision, record.regions[0].address) = (record.revision + 1, address.to_owned());
        let before = stores.first();
        stores.follow(record.clone()).await;
        assert!(stores.first().region == "one" && !Arc::ptr_eq(&before, &stores.first()), "{address} is opened anew");
    }
}

#[tokio::test]
async fn the_record_of_a_newer_epoch_counts_although_a_failover_has_undone_revisions() {
    let stores = two();
    let at = |revision| VolumeRecord { revision, ..VolumeRecord::sample("demo", &["one", "two"]) };
    for (failovers, revision, kept) in [(0, 5, 5), (1, 3, 3), (0, 6, 3), (1, 4, 4)] {
        stores.follow_at(Rank { failovers, ..Rank::default() }, at(revision)).await;
        assert_eq!(stores.record().unwrap().revision, kept);
    }
}
