//! The conformance suite that every bucket must pass. A failed check panics with the rule that the bucket breaks.
//!
//! Each check uses its own object names, so that all can run on one bucket; [`all`] runs them in turn. [`faults`] checks a bucket when its line is
//! bad or its service busy, and [`refusals`] checks its errors when the service refuses it.

pub mod canned;
pub mod faults;
pub mod refusals;

use crate::parts::{PartSums, covering};
use crate::{Bucket, BucketError, ObjectMeta, PutOutcome, Tag};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::task::JoinSet;

/// Concurrent writers of one name.
const RACERS: u32 = 16;
/// Rounds of the race to replace an object. Each winner makes the version of the next round.
const ROUNDS: u8 = 5;
const MIB: usize = 1 << 20;
/// More than any service lists in one answer.
const LISTED_OBJECTS: usize = 1_050;
/// Concurrent writes that prepare the listing.
const WRITERS: usize = 16;
/// Page size of the paged listing. It does not divide the number of objects, so the last page is not full.
const PAGE: usize = 97;

/// Damages the named object behind the bucket's back: changes its bytes and keeps its checksum.
pub type Rot<'a> = &'a (dyn Fn(&str) + Send + Sync);

/// The ways in which a service is known to differ from Amazon's S3, and which Farshore can live with.
#[derive(Clone, Copy, Debug, Default)]
pub struct Departures {
    /// Names are paths: no part is empty or `..`, and no name is also a directory. Farshore's names are such paths.
    pub names_are_paths: bool,
    /// Listings go directory by directory. Their order or their pages are wrong where a name continues that of a directory with a
    /// character below `/`, which none of Farshore's does.
    pub lists_by_directory: bool,
    /// A conditional replacement of an absent object creates it. Only the witness replaces conditionally, and reads the object first.
    pub replaces_absent: bool,
}

/// Runs all checks.
pub async fn all(bucket: Arc<dyn Bucket>, rot: Rot<'_>) {
    all_listing(bucket, rot, LISTED_OBJECTS).await;
}

/// Runs all checks with another number of objects in the largest listing, for a service that is slow. It must be above 100.
pub async fn all_listing(bucket: Arc<dyn Bucket>, rot: Rot<'_>, listed: usize) {
    all_except(bucket, rot, listed, Departures::default()).await;
}

/// As [`all_listing`], for a service with known departures.
pub async fn all_except(bucket: Arc<dyn Bucket>, rot: Rot<'_>, listed: usize, departures: Departures) {
    round_trip(&*bucket).await;
    large_object(&*bucket).await;
    ranges(&*bucket).await;
    parts(&*bucket, rot).await;
    absence(&*bucket).await;
    existing_objects(&*bucket).await;
    replacement(&*bucket).await;
    swaps(&*bucket, departures).await;
    race_of_replacements(&bucket).await;
    wrong_checksum_is_not_stored(&*bucket).await;
    race_of_different_contents(&bucket).await;
    race_of_equal_contents(&bucket).await;
    names(&*bucket, departures).await;
    pages(&bucket, listed, departures).await;
    rot_is_noticed(&*bucket, rot).await;
}

fn pattern(length: usize, seed: u8) -> Bytes {
    (0..length).map(|at| (at as u8).wrapping_mul(31).wrapping_add(seed) ^ (at >> 8) as u8).collect()
}

async fn put(bucket: &dyn Bucket, name: &str, data: &Bytes) -> Result<PutOutcome, BucketError> {
    bucket.put_new(name, data.clone(), crc32c::crc32c(data)).await
}

async fn create(bucket: &dyn Bucket, name: &str, data: &Bytes) {
    let outcome = put(bucket, name, data).await.unwrap_or_else(|error| panic!("a new object is stored: {error}"));
    assert_eq!(outcome, PutOutcome::Created, "{name} is new");
}

/// A stored object comes back with its length and checksums, from `get` and from `head`.
pub async fn round_trip(bucket: &dyn Bucket) {
    for (name, length) in [("round/empty", 0), ("round/one", 1), ("round/odd", 65_537), ("round/block", 4 << 20)] {
        let data = pattern(length, 7);
        create(bucket, name, &data).await;
        let (found, meta) = bucket.get(name).await.expect("what was stored can be read");
        assert!(found == data, "{name} comes back as it was stored");
        let known = bucket.head(name).await.expect("what was stored can be looked at");
        for meta in [meta, known] {
            assert_eq!((meta.name.as_str(), meta.size), (name, length as u64));
            assert_eq!(meta.crc32c, Some(crc32c::crc32c(&data)), "the checksum is stored with {name}");
            assert_eq!(meta.parts, sums_of_several(&data), "the checksums of its parts are stored with {name}");
        }
    }
}

/// 64 MiB can be read whole and by range.
pub async fn large_object(bucket: &dyn Bucket) {
    let mut data = pattern(MIB, 7).repeat(64);
    data.chunks_mut(MIB).enumerate().for_each(|(at, buf)| buf[0] = at as u8);
    let data = Bytes::from(data);
    create(bucket, "large", &data).await;
    let (found, _) = bucket.get("large").await.expect("a large object is read");
    assert!(found == data, "a large object comes back as it was stored");
    let middle = 33 * MIB - 5..34 * MIB + 5;
    let (found, meta) = bucket.get_range("large", middle.start as u64..middle.end as u64).await.expect("a part of it is read");
    assert!(found == data.slice(middle) && meta.size == data.len() as u64);
    bucket.delete("large").await.expect("a large object is deleted");
}

/// The checksums that are stored with an object of several parts.
fn sums_of_several(data: &[u8]) -> Option<PartSums> {
    Some(PartSums::of(data)).filter(|parts| parts.sums().len() > 1)
}

/// Law 16: a range comes with the attributes of the whole object, with which a reader verifies it. The checksums of its parts make the
/// checksum of the whole, and damage shows in its own part only.
pub async fn parts(bucket: &dyn Bucket, rot: Rot<'_>) {
    let data = pattern(300_001, 11);
    create(bucket, "parts", &data).await;
    let (nothing, known) = bucket.get_range("parts", 7..7).await.expect("an empty range has the attributes");
    assert!(nothing.is_empty() && known == bucket.head("parts").await.expect("what was stored can be looked at"));
    for range in [0..1, 100_000..200_000, 300_000..300_001] {
        let range = covering(300_001, &range);
        let (found, meta) = bucket.get_range("parts", range.clone()).await.expect("parts are read");
        assert_eq!(meta, known, "the attributes of the whole object come with {range:?}");
        let sums = meta.parts.expect("the checksums of the parts come with each range");
        assert_eq!(sums.crc32c(), crc32c::crc32c(&data));
        assert!(sums.verify(range.start, &found), "{range:?} is verified");
    }
    bucket.put_replace("parts", data.clone()).await.expect("an object is replaced");
    assert_eq!(bucket.head("parts").await.expect("it is there").parts, sums_of_several(&data), "also when it replaces another");
    rot("parts");
    let (found, meta) = bucket.get_range("parts", 0..32_768).await.expect("the bucket does not look at parts");
    assert!(!meta.parts.expect("they are as they were stored").verify(0, &found), "the reader finds the damage");
}

/// Ranges are truncated at the object's end. A range that starts there is an error.
pub async fn ranges(bucket: &dyn Bucket) {
    let data = pattern(10_000, 9);
    create(bucket, "range", &data).await;
    for range in [0..1, 0..10_000, 17..4_242, 9_999..10_000, 9_000..20_000] {
        let (found, _) = bucket.get_range("range", range.clone()).await.expect("a range inside is read");
        let end = range.end.min(10_000) as usize;
        assert!(found == data.slice(range.start as usize..end), "{range:?} has the right bytes");
    }
    let beyond = bucket.get_range("range", 10_000..10_001).await.expect_err("nothing is behind the end");
    assert!(matches!(beyond, BucketError::Other { .. }), "{beyond:?}");
    assert!(!beyond.is_transient());
}

/// Reading an absent object fails with `NotFound`. Deleting one succeeds, even twice.
pub async fn absence(bucket: &dyn Bucket) {
    let absent = |error: BucketError| {
        assert!(matches!(&error, BucketError::NotFound { object, .. } if object == "absent/x"), "{error:?}");
        assert!(error.to_string().contains("absent/x") && error.to_string().contains(bucket.url()), "{error}");
    };
    absent(bucket.get("absent/x").await.expect_err("get of an absent object"));
    absent(bucket.head("absent/x").await.expect_err("head of an absent object"));
    absent(bucket.get_range("absent/x", 0..1).await.expect_err("a range of an absent object"));
    bucket.delete("absent/x").await.expect("an absent object is deleted");
    create(bucket, "absent/x", &pattern(10, 1)).await;
    bucket.delete("absent/x").await.expect("an object is deleted");
    absent(bucket.head("absent/x").await.expect_err("head of a deleted object"));
    bucket.delete("absent/x").await.expect("a deleted object is deleted");
    create(bucket, "absent/x", &pattern(11, 1)).await;
}

/// Law 16: "exists" is success only if length and checksum agree.
pub async fn existing_objects(bucket: &dyn Bucket) {
    let data = pattern(1_000, 3);
    create(bucket, "existing", &data).await;
    let again = put(bucket, "existing", &data).await.expect("the same content is stored again");
    assert_eq!(again, PutOutcome::Existed);
    for other in [pattern(1_000, 4), pattern(999, 3), Bytes::new()] {
        let error = put(bucket, "existing", &other).await.expect_err("other content is a conflict");
        let BucketError::Conflict { existing_size, existing_crc32c, .. } = error else { panic!("{error:?}") };
        assert_eq!((existing_size, existing_crc32c), (1_000, crc32c::crc32c(&data)));
    }
    let (found, _) = bucket.get("existing").await.expect("the first content is there");
    assert!(found == data, "a conflict changes nothing");
}

/// `put_replace` replaces.
pub async fn replacement(bucket: &dyn Bucket) {
    for seed in [1, 2] {
        let data = pattern(100, seed);
        bucket.put_replace("replaced", data.clone()).await.expect("an object is replaced");
        let (found, meta) = bucket.get("replaced").await.expect("the replaced object is read");
        assert!(found == data && meta.crc32c == Some(crc32c::crc32c(&data)), "the last content is there");
    }
}

async fn tag_of(bucket: &dyn Bucket, name: &str) -> Tag {
    bucket.head(name).await.expect("the object is there").tag.expect("each version has a tag")
}

/// A version is replaced once. A writer that knows only an older version changes nothing.
pub async fn conditional_replacement(bucket: &dyn Bucket) {
    swaps(bucket, Departures::default()).await;
}

async fn swaps(bucket: &dyn Bucket, departures: Departures) {
    let [one, two, three] = [1, 2, 3].map(|seed| pattern(100, seed));
    create(bucket, "swapped", &one).await;
    let first = tag_of(bucket, "swapped").await;
    let (_, read) = bucket.get("swapped").await.expect("it is read");
    assert_eq!(read.tag.as_ref(), Some(&first), "reading tells the version too");
    let second = bucket.put_if_same("swapped", two.clone(), &first).await.expect("it is replaced").expect("nobody else did it");
    assert_ne!(first, second, "each version has a tag of its own");
    assert_eq!(tag_of(bucket, "swapped").await, second, "the next replacement needs no further look");
    let late = bucket.put_if_same("swapped", three.clone(), &first).await.expect("the answer is no error");
    assert_eq!(late, None, "the version is gone");
    assert!(bucket.get("swapped").await.expect("it is read").0 == two, "a refused replacement changes nothing");
    let again = bucket.put_if_same("swapped", two, &first).await.expect("the answer is no error");
    assert_eq!(again, Some(second), "an attempt whose answer was lost can be repeated");
    bucket.delete("swapped").await.expect("it is deleted");
    let gone = bucket.put_if_same("swapped", three, &first).await.expect("the answer is no error");
    let is_absent = matches!(bucket.head("swapped").await, Err(BucketError::NotFound { .. }));
    assert_eq!(
        [gone.is_none(), is_absent],
        [!departures.replaces_absent; 2],
        "nothing is created, unless that is a known departure"
    );
}

/// Of ten writers that replace the same version, exactly one succeeds, and its content stays.
pub async fn race_of_replacements(bucket: &Arc<dyn Bucket>) {
    create(&**bucket, "race/replaced", &pattern(5_000, 255)).await;
    let mut version = tag_of(&**bucket, "race/replaced").await;
    for round in 0..ROUNDS {
        let mut racers = JoinSet::new();
        for racer in 0..10_u8 {
            let (bucket, version, seed) = (bucket.clone(), version.clone(), 10 * round + racer);
            racers.spawn(async move { (seed, bucket.put_if_same("race/replaced", pattern(5_000, seed), &version).await) });
        }
        let ends = racers.join_all().await.into_iter();
        let ends = ends.map(|(seed, end)| (seed, end.unwrap_or_else(|error| panic!("a racer failed: {error}"))));
        let mut winners: Vec<(u8, Tag)> = ends.filter_map(|(seed, end)| Some((seed, end?))).collect();
        assert_eq!(winners.len(), 1, "exactly one writer replaces a version: {winners:?}");
        let (seed, tag) = winners.remove(0);
        let (found, meta) = bucket.get("race/replaced").await.expect("the winner's object is read");
        assert!(found == pattern(5_000, seed) && meta.tag.as_ref() == Some(&tag), "the winner's content is there");
        version = tag;
    }
}

/// Data is never stored under a checksum that it does not have.
pub async fn wrong_checksum_is_not_stored(bucket: &dyn Bucket) {
    let error = bucket.put_new("wrong", pattern(10, 1), 0x1234).await.expect_err("the checksum is wrong");
    assert!(matches!(error, BucketError::Corrupt { expected: 0x1234, .. }), "{error:?}");
    assert!(matches!(bucket.head("wrong").await, Err(BucketError::NotFound { .. })), "nothing was stored");
}

async fn race(
    bucket: &Arc<dyn Bucket>,
    name: &'static str,
    seed: impl Fn(u32) -> u8,
) -> Vec<(u8, Result<PutOutcome, BucketError>)> {
    let mut racers = JoinSet::new();
    for racer in 0..RACERS {
        let (bucket, seed) = (bucket.clone(), seed(racer));
        racers.spawn(async move { (seed, put(&*bucket, name, &pattern(50_000, seed)).await) });
    }
    racers.join_all().await
}

/// When many writers write different contents to one name, exactly one creates the object, and its content stays.
pub async fn race_of_different_contents(bucket: &Arc<dyn Bucket>) {
    let ends = race(bucket, "race/different", |racer| racer as u8).await;
    let mut winners = Vec::new();
    for (seed, end) in ends {
        match end {
            Ok(PutOutcome::Created) => winners.push(seed),
            Err(BucketError::Conflict { .. }) => {}
            other => panic!("a racer ended with {other:?}"),
        }
    }
    assert_eq!(winners.len(), 1, "exactly one writer creates: {winners:?}");
    let (found, _) = bucket.get("race/different").await.expect("the winner's object is read");
    assert!(found == pattern(50_000, winners[0]), "the winner's content is there");
}

/// When many writers write the same content to one name, exactly one creates the object, and all succeed.
pub async fn race_of_equal_contents(bucket: &Arc<dyn Bucket>) {
    let ends = race(bucket, "race/equal", |_| 5).await;
    let outcomes: Vec<PutOutcome> =
        ends.into_iter().map(|(_, end)| end.unwrap_or_else(|error| panic!("a racer failed: {error}"))).collect();
    assert_eq!(outcomes.iter().filter(|outcome| **outcome == PutOutcome::Created).count(), 1, "{outcomes:?}");
}

/// Names that are difficult in paths, URLs or XML, in byte order.
const ODD_NAMES: [&str; 18] = [
    "odd/\u{1}\u{7f}",
    "odd/ space",
    "odd/%25",
    "odd/&<>\"'",
    "odd/+plus",
    "odd/,;=@$!*()",
    "odd/..",
    "odd/...x",
    "odd/.hidden",
    "odd//",
    "odd//double",
    "odd/?query",
    "odd/a",
    "odd/a/",
    "odd/a/b",
    "odd/a=",
    "odd/caf\u{e9}",
    "odd/\u{6d77}\u{1f30a}",
];

/// Odd names are stored, read and listed unchanged, even when one name is a directory of another.
pub async fn odd_names(bucket: &dyn Bucket) {
    names(bucket, Departures::default()).await;
}

async fn names(bucket: &dyn Bucket, departures: Departures) {
    let is_path = |name: &str| name != "odd/a" && name.split('/').all(|part| !matches!(part, "" | ".."));
    let odd: Vec<&str> = ODD_NAMES.into_iter().filter(|name| !departures.names_are_paths || is_path(name)).collect();
    for (seed, name) in odd.iter().enumerate() {
        create(bucket, name, &pattern(20, seed as u8)).await;
    }
    for (seed, name) in odd.iter().enumerate() {
        let (found, _) = bucket.get(name).await.unwrap_or_else(|error| panic!("{name} is read: {error}"));
        assert!(found == pattern(20, seed as u8), "{name} has its own content");
    }
    let page = bucket.list("odd/", None, 100).await.expect("odd names are listed");
    let listed: Vec<&str> = page.objects.iter().map(|object| object.name.as_str()).collect();
    assert_eq!(listed, odd);
    assert!(!page.more);
    for name in odd {
        bucket.delete(name).await.unwrap_or_else(|error| panic!("{name} is deleted: {error}"));
    }
    let page = bucket.list("odd/", None, 100).await.expect("an empty prefix is listed");
    assert!(page.objects.is_empty(), "{:?}", page.objects);
}

/// Listings are complete and in byte order, whatever the page size.
pub async fn listing(bucket: &Arc<dyn Bucket>, objects: usize) {
    pages(bucket, objects, Departures::default()).await;
}

async fn pages(bucket: &Arc<dyn Bucket>, objects: usize, departures: Departures) {
    let next = if departures.lists_by_directory { '0' } else { '-' };
    let names: BTreeSet<String> = (0..objects)
        .map(|number| match number % 3 {
            0 => format!("list/chunks/0/{}/{number}_0_1", number % 7),
            1 => format!("list/chunks/{}/x-{number}", number % 5),
            _ => format!("list/chunks{next}{number:04}"),
        })
        .collect();
    let mut unwritten = names.iter().cloned();
    let mut writers = JoinSet::new();
    loop {
        while writers.len() < WRITERS
            && let Some(name) = unwritten.next()
        {
            let bucket = bucket.clone();
            writers.spawn(async move { create(&*bucket, &name, &pattern(name.len(), 0)).await });
        }
        match writers.join_next().await {
            Some(written) => written.expect("a writer finishes"),
            None => break,
        }
    }
    create(&**bucket, if departures.names_are_paths { "liss" } else { "list" }, &pattern(1, 1)).await;
    create(&**bucket, "lisu", &pattern(1, 1)).await;

    let whole = bucket.list("list/", None, objects + 10).await.expect("all is listed");
    assert!(!whole.more, "nothing is behind the end");
    let found: Vec<&str> = whole.objects.iter().map(|object| object.name.as_str()).collect();
    assert!(found.iter().copied().eq(names.iter().map(String::as_str)), "byte order, whole, nothing of other prefixes");
    assert!(whole.objects.iter().all(|object| object.size == object.name.len() as u64), "sizes are listed");

    let exact = bucket.list("list/", None, objects).await.expect("exactly all is listed");
    assert!(!exact.more && exact.objects.len() == objects, "a full last page is the last");
    let mut paged: Vec<ObjectMeta> = Vec::new();
    loop {
        let after = paged.last().map(|object| object.name.clone());
        let page = bucket.list("list/", after.as_deref(), PAGE).await.expect("a page is listed");
        assert!(page.objects.len() == PAGE || !page.more, "a page with more behind it is full");
        paged.extend(page.objects);
        if !page.more {
            break;
        }
    }
    assert!(paged == whole.objects, "pages give the same as one listing");

    let inner = bucket.list("list/chunks/0/3", Some("list/chunks/0/3/1"), 1000).await.expect("a part of a name is a prefix");
    let expected = names.iter().filter(|name| name.starts_with("list/chunks/0/3") && name.as_str() > "list/chunks/0/3/1");
    assert!(inner.objects.iter().map(|object| &object.name).eq(expected), "prefix and start agree");
    let behind = bucket.list("list/", Some("list/z"), 10).await.expect("a listing behind the end");
    assert!(behind.objects.is_empty() && !behind.more);
    let none = bucket.list("list/", None, 0).await.expect("a listing of nothing");
    assert!(none.objects.is_empty() && !none.more);
}

/// Law 16: a read never returns damaged content.
pub async fn rot_is_noticed(bucket: &dyn Bucket, rot: Rot<'_>) {
    let data = pattern(5_000, 8);
    create(bucket, "rotten", &data).await;
    rot("rotten");
    let error = bucket.get("rotten").await.expect_err("a damaged object is not handed out");
    let BucketError::Corrupt { expected, found, .. } = &error else { panic!("{error:?}") };
    assert_eq!(*expected, crc32c::crc32c(&data));
    assert_ne!(expected, found);
    assert!(!error.is_transient());
}
