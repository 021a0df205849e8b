//! The blocks of JuiceFS, under the names that a volume has for them.

use bytes::Bytes;
use farshore_objects::foreign::{JuiceShards, JuiceVolume, Link};
use farshore_objects::{Bucket, BucketError, BucketUrl, open, open_juicefs};
use farshore_types::foreign::ForeignEncoding;
use farshore_types::{BlockKey, Compression, SliceId};
use std::sync::Arc;
use tempfile::TempDir;

const NUMBERS: [u64; 9] = [1, 2, 10, 999, 1000, 9999, 10_000, 10_001, 2_031_000];
const DATA: Bytes = Bytes::from_static(b"data");

fn block(number: u64) -> BlockKey {
    BlockKey { slice: ForeignEncoding { compression: Compression::None, cipher: None }.id(number).unwrap(), index: 0, size: 4 }
}

fn link(hash_prefix: bool) -> Link {
    let (name, uuid, ids) = ("old".to_owned(), "u".to_owned(), block(0).slice.0..block(2_040_000).slice.0);
    Link::new(JuiceVolume { name, uuid, hash_prefix, ids, is_adopted: false })
}

/// Three shards with the blocks of [`NUMBERS`], to which the volume `v` has a link.
async fn linked(link: &Link) -> (Arc<dyn Bucket>, JuiceShards, TempDir) {
    let directory = TempDir::new().unwrap();
    (0..3).for_each(|shard| std::fs::create_dir(directory.path().join(shard.to_string())).unwrap());
    let url = BucketUrl::parse(&format!("file://{}/%d?shards=3", directory.path().display())).unwrap();
    let (bucket, shards) = (open(&url, None).await.unwrap(), open_juicefs(&url, None).await.unwrap());
    for name in NUMBERS.map(|number| link.juicefs.object_of(block(number)).unwrap()) {
        shards.of(&name).put_replace(&name, DATA).await.unwrap();
    }
    link.write(&*bucket, "v").await.unwrap();
    (bucket, shards, directory)
}

#[tokio::test]
async fn a_block_is_deleted_or_replaced_only_after_its_adoption() {
    let mut link = link(false);
    let ((bucket, shards, _directory), name, theirs) =
        (linked(&link).await, format!("v/{}", block(1000)), "old/chunks/0/1/1000_0_4");
    assert_eq!(bucket.get_range(&name, 1..3).await.unwrap().0, "at");
    bucket.delete(&name).await.unwrap();
    assert!(bucket.put_replace(&name, "more".into()).await.unwrap_err().to_string().contains("belongs to JuiceFS"));
    assert!(matches!(bucket.put_new(&name, "more".into(), crc32c::crc32c(b"more")).await, Err(BucketError::Conflict { .. })));
    assert_eq!(shards.of(theirs).get(theirs).await.unwrap().0, DATA);
    link.juicefs.is_adopted = true;
    link.write(&*bucket, "v").await.unwrap();
    bucket.put_replace(&name, "more".into()).await.unwrap();
    assert_eq!(shards.of(theirs).get(theirs).await.unwrap().0, "more");
    bucket.delete(&name).await.unwrap();
    assert!(matches!(shards.of(theirs).head(theirs).await, Err(BucketError::NotFound { .. })));
}

#[tokio::test]
async fn a_listing_has_own_and_foreign_blocks_once_and_in_order() {
    for (hash_prefix, limits) in [(false, &[1, 2, 5, 100][..]), (true, &[4])] {
        let (bucket, _, _directory) = linked(&link(hash_prefix)).await;
        let issued = [5, 95_000_000].map(|id| BlockKey { slice: SliceId(id), ..block(0) });
        let own = issued.into_iter().chain([block(500), block(10)]).map(|block| format!("v/{block}"));
        for name in own.clone() {
            bucket.put_new(&name, DATA, crc32c::crc32c(&DATA)).await.unwrap();
        }
        let expected = std::collections::BTreeSet::from_iter(own.chain(NUMBERS.map(|number| format!("v/{}", block(number)))));
        for limit in limits {
            let (mut names, mut more) = (Vec::<String>::new(), true);
            while more {
                // Another listing in between makes this one find its place again.
                if *limit == 2 {
                    bucket.list("v/chunks/", None, 1).await.unwrap();
                }
                let page = bucket.list("v/chunks/", names.last().map(String::as_str), *limit).await.unwrap();
                names.extend(page.objects.into_iter().map(|object| object.name));
                more = page.more;
            }
            assert_eq!(names, Vec::from_iter(expected.clone()));
        }
    }
}

#[tokio::test]
async fn law_26_a_link_has_golden_bytes_and_one_that_is_unknown_protects_the_blocks() {
    let (bucket, shards, _directory) = linked(&link(true)).await;
    let golden = r#"{"format":"farshore-link-1","juicefs":{"name":"old","uuid":"u","hash_prefix":true,"ids":{"start":9223090561878065152,"end":9223090561880105152},"is_adopted":false}}"#;
    assert_eq!(bucket.get("v/farshore_link").await.unwrap().0, golden);
    bucket.put_replace("v/farshore_link", golden.replace("link-1", "link-2").replace("false", "true").into()).await.unwrap();
    assert!(bucket.delete(&format!("v/{}", block(999))).await.is_err());
    let theirs = "old/chunks/E7/0/999_0_4";
    assert_eq!(shards.of(theirs).get(theirs).await.unwrap().0, DATA);
}
