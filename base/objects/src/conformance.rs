//! The conformance suite that every bucket must pass. `farshore doctor --bucket URL` runs it on a user's bucket.
//!
//! Each check uses its own object names, so that all can run on one bucket. For tests, `faults` checks a bucket when its line is bad or its
//! service busy, and `refusals` checks its errors when the service refuses it.

#[cfg(feature = "test-support")]
pub mod canned;
#[cfg(feature = "test-support")]
pub mod faults;
#[cfg(feature = "test-support")]
pub mod refusals;
mod violation;

pub use violation::Violation;

use crate::parts::{PartSums, covering};
use crate::{Bucket, BucketError, ObjectMeta, PutOutcome, Tag};
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::task::JoinSet;
use violation::{Checked, Rule, ensure, ensure_eq};

/// Concurrent writers of one name.
const RACERS: u32 = 16;
/// Rounds of the race to replace an object. Each winner makes the version of the next round.
const ROUNDS: u8 = 5;
const MIB: usize = 1 << 20;
/// More than any service lists in one answer.
pub const LISTED_OBJECTS: usize = 1_050;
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
    pub absent: AbsentReplacement,
}

impl Departures {
    /// For a service of which nothing is known.
    pub const ANY: Departures = Departures { names_are_paths: true, lists_by_directory: true, absent: AbsentReplacement::Either };
}

/// What the conditional replacement of an absent object does. Only the witness replaces conditionally, and reads the object first.
#[derive(Clone, Copy, Debug, Default)]
pub enum AbsentReplacement {
    #[default]
    Refused,
    Created,
    Either,
}

/// All checks by their names, to be run in turn. The largest listing has `listed` objects, which must be above 100. Without `rot`, the checks
/// of damaged objects are left out.
pub fn checks<'a>(
    bucket: &'a Arc<dyn Bucket>,
    rot: Option<Rot<'a>>,
    listed: usize,
    departures: Departures,
) -> Vec<(&'static str, BoxFuture<'a, Checked>)> {
    let plain = &**bucket;
    let mut checks = vec![
        ("round trip", round_trip(plain).boxed()),
        ("large object", large_object(plain).boxed()),
        ("ranges", ranges(plain).boxed()),
        ("checksums of parts", parts(plain, rot).boxed()),
        ("absent objects", absence(plain).boxed()),
        ("existing objects", existing_objects(plain).boxed()),
        ("replacement", replacement(plain).boxed()),
        ("conditional replacement", conditional_replacement(plain, departures).boxed()),
        ("race of replacements", race_of_replacements(bucket).boxed()),
        ("wrong checksum", wrong_checksum_is_not_stored(plain).boxed()),
        ("race of different contents", race_of_different_contents(bucket).boxed()),
        ("race of equal contents", race_of_equal_contents(bucket).boxed()),
        ("odd names", odd_names(plain, departures).boxed()),
        ("listing", listing(bucket, listed, departures).boxed()),
    ];
    checks.extend(rot.map(|rot| ("damage", rot_is_noticed(plain, rot).boxed())));
    checks
}

/// Runs all checks, and panics with the first rule that the bucket breaks.
#[cfg(feature = "test-support")]
pub async fn all(bucket: Arc<dyn Bucket>, rot: Rot<'_>) {
    all_listing(bucket, rot, LISTED_OBJECTS).await;
}

/// As [`all`], with fewer objects in the largest listing, for a service that is slow.
#[cfg(feature = "test-support")]
pub async fn all_listing(bucket: Arc<dyn Bucket>, rot: Rot<'_>, listed: usize) {
    all_except(bucket, rot, listed, Departures::default()).await;
}

/// As [`all_listing`], for a service with known departures.
#[cfg(feature = "test-support")]
pub async fn all_except(bucket: Arc<dyn Bucket>, rot: Rot<'_>, listed: usize, departures: Departures) {
    for (name, check) in checks(&bucket, Some(rot), listed, departures) {
        check.await.unwrap_or_else(|violation| panic!("{name}: {violation}"));
    }
}

fn pattern(length: usize, seed: u8) -> Bytes {
    (0..length).map(|at| (at as u8).wrapping_mul(31).wrapping_add(seed) ^ (at >> 8) as u8).collect()
}

async fn put(bucket: &dyn Bucket, name: &str, data: &Bytes) -> Result<PutOutcome, BucketError> {
    bucket.put_new(name, data.clone(), crc32c::crc32c(data)).await
}

async fn create(bucket: &dyn Bucket, name: &str, data: &Bytes) -> Checked {
    let outcome = put(bucket, name, data).await.rule("a new object is stored")?;
    ensure_eq!(outcome, PutOutcome::Created, "{name} is new");
    Ok(())
}

/// A stored object comes back with its length and checksums, from `get` and from `head`.
async fn round_trip(bucket: &dyn Bucket) -> Checked {
    for (name, length) in [("round/empty", 0), ("round/one", 1), ("round/odd", 65_537), ("round/block", 4 << 20)] {
        let data = pattern(length, 7);
        create(bucket, name, &data).await?;
        let (found, meta) = bucket.get(name).await.rule("what was stored can be read")?;
        ensure!(found == data, "{name} comes back as it was stored");
        let known = bucket.head(name).await.rule("what was stored can be looked at")?;
        for meta in [meta, known] {
            ensure_eq!((meta.name.as_str(), meta.size), (name, length as u64));
            ensure_eq!(meta.crc32c, Some(crc32c::crc32c(&data)), "the checksum is stored with {name}");
            ensure_eq!(meta.parts, sums_of_several(&data), "the checksums of its parts are stored with {name}");
        }
    }
    Ok(())
}

/// 64 MiB can be read whole and by range.
async fn large_object(bucket: &dyn Bucket) -> Checked {
    let mut data = pattern(MIB, 7).repeat(64);
    data.chunks_mut(MIB).enumerate().for_each(|(at, buf)| buf[0] = at as u8);
    let data = Bytes::from(data);
    create(bucket, "large", &data).await?;
    let (found, _) = bucket.get("large").await.rule("a large object is read")?;
    ensure!(found == data, "a large object comes back as it was stored");
    let middle = 33 * MIB - 5..34 * MIB + 5;
    let (found, meta) = bucket.get_range("large", middle.start as u64..middle.end as u64).await.rule("a part of it is read")?;
    ensure!(found == data.slice(middle) && meta.size == data.len() as u64);
    bucket.delete("large").await.rule("a large object is deleted")?;
    Ok(())
}

/// The checksums that are stored with an object of several parts.
fn sums_of_several(data: &[u8]) -> Option<PartSums> {
    Some(PartSums::of(data)).filter(|parts| parts.sums().len() > 1)
}

/// Law 16: a range comes with the attributes of the whole object, with which a reader verifies it. The checksums of its parts make the
/// checksum of the whole, and damage shows in its own part only.
async fn parts(bucket: &dyn Bucket, rot: Option<Rot<'_>>) -> Checked {
    let data = pattern(300_001, 11);
    create(bucket, "parts", &data).await?;
    let (nothing, known) = bucket.get_range("parts", 7..7).await.rule("an empty range has the attributes")?;
    ensure!(nothing.is_empty() && known == bucket.head("parts").await.rule("what was stored can be looked at")?);
    for range in [0..1, 100_000..200_000, 300_000..300_001] {
        let range = covering(300_001, &range);
        let (found, meta) = bucket.get_range("parts", range.clone()).await.rule("parts are read")?;
        ensure_eq!(meta, known, "the attributes of the whole object come with {range:?}");
        let sums = meta.parts.rule("the checksums of the parts come with each range")?;
        ensure_eq!(sums.crc32c(), crc32c::crc32c(&data));
        ensure!(sums.verify(range.start, &found), "{range:?} is verified");
    }
    bucket.put_replace("parts", data.clone()).await.rule("an object is replaced")?;
    ensure_eq!(bucket.head("parts").await.rule("it is there")?.parts, sums_of_several(&data), "also when it replaces another");
    let Some(rot) = rot else { return Ok(()) };
    rot("parts");
    let (found, meta) = bucket.get_range("parts", 0..32_768).await.rule("the bucket does not look at parts")?;
    ensure!(!meta.parts.rule("they are as they were stored")?.verify(0, &found), "the reader finds the damage");
    Ok(())
}

/// Ranges are truncated at the object's end. A range that starts there is an error.
async fn ranges(bucket: &dyn Bucket) -> Checked {
    let data = pattern(10_000, 9);
    create(bucket, "range", &data).await?;
    for range in [0..1, 0..10_000, 17..4_242, 9_999..10_000, 9_000..20_000] {
        let (found, _) = bucket.get_range("range", range.clone()).await.rule("a range inside is read")?;
        let end = range.end.min(10_000) as usize;
        ensure!(found == data.slice(range.start as usize..end), "{range:?} has the right bytes");
    }
    let beyond = bucket.get_range("range", 10_000..10_001).await.err().rule("nothing is behind the end")?;
    ensure!(matches!(beyond, BucketError::Other { .. }), "{beyond:?}");
    ensure!(!beyond.is_transient());
    Ok(())
}

/// Reading an absent object fails with `NotFound`. Deleting one succeeds, even twice.
async fn absence(bucket: &dyn Bucket) -> Checked {
    let absent = |error: BucketError| {
        ensure!(matches!(&error, BucketError::NotFound { object, .. } if object == "absent/x"), "{error:?}");
        ensure!(error.to_string().contains("absent/x") && error.to_string().contains(bucket.url()), "{error}");
        Ok(())
    };
    absent(bucket.get("absent/x").await.err().rule("get of an absent object")?)?;
    absent(bucket.head("absent/x").await.err().rule("head of an absent object")?)?;
    absent(bucket.get_range("absent/x", 0..1).await.err().rule("a range of an absent object")?)?;
    bucket.delete("absent/x").await.rule("an absent object is deleted")?;
    create(bucket, "absent/x", &pattern(10, 1)).await?;
    bucket.delete("absent/x").await.rule("an object is deleted")?;
    absent(bucket.head("absent/x").await.err().rule("head of a deleted object")?)?;
    bucket.delete("absent/x").await.rule("a deleted object is deleted")?;
    create(bucket, "absent/x", &pattern(11, 1)).await?;
    Ok(())
}

/// Law 16: "exists" is success only if length and checksum agree.
async fn existing_objects(bucket: &dyn Bucket) -> Checked {
    let data = pattern(1_000, 3);
    create(bucket, "existing", &data).await?;
    let again = put(bucket, "existing", &data).await.rule("the same content is stored again")?;
    ensure_eq!(again, PutOutcome::Existed);
    for other in [pattern(1_000, 4), pattern(999, 3), Bytes::new()] {
        let error = put(bucket, "existing", &other).await.err().rule("other content is a conflict")?;
        let BucketError::Conflict { existing_size, existing_crc32c, .. } = error else {
            return Err(Violation::of("it is refused as what it is", &error));
        };
        ensure_eq!((existing_size, existing_crc32c), (1_000, crc32c::crc32c(&data)));
    }
    let (found, _) = bucket.get("existing").await.rule("the first content is there")?;
    ensure!(found == data, "a conflict changes nothing");
    Ok(())
}

/// `put_replace` replaces.
async fn replacement(bucket: &dyn Bucket) -> Checked {
    for seed in [1, 2] {
        let data = pattern(100, seed);
        bucket.put_replace("replaced", data.clone()).await.rule("an object is replaced")?;
        let (found, meta) = bucket.get("replaced").await.rule("the replaced object is read")?;
        ensure!(found == data && meta.crc32c == Some(crc32c::crc32c(&data)), "the last content is there");
    }
    Ok(())
}

async fn tag_of(bucket: &dyn Bucket, name: &str) -> Result<Tag, Violation> {
    bucket.head(name).await.rule("the object is there")?.tag.rule("each version has a tag")
}

/// A version is replaced once. A writer that knows only an older version changes nothing.
pub async fn conditional_replacement(bucket: &dyn Bucket, departures: Departures) -> Checked {
    let [one, two, three] = [1, 2, 3].map(|seed| pattern(100, seed));
    create(bucket, "swapped", &one).await?;
    let first = tag_of(bucket, "swapped").await?;
    let (_, read) = bucket.get("swapped").await.rule("it is read")?;
    ensure_eq!(read.tag.as_ref(), Some(&first), "reading tells the version too");
    let second = bucket.put_if_same("swapped", two.clone(), &first).await.rule("it is replaced")?.rule("nobody else did it")?;
    ensure!(first != second, "each version has a tag of its own");
    ensure_eq!(tag_of(bucket, "swapped").await?, second, "the next replacement needs no further look");
    let late = bucket.put_if_same("swapped", three.clone(), &first).await.rule("the answer is no error")?;
    ensure_eq!(late, None, "the version is gone");
    ensure!(bucket.get("swapped").await.rule("it is read")?.0 == two, "a refused replacement changes nothing");
    let again = bucket.put_if_same("swapped", two, &first).await.rule("the answer is no error")?;
    ensure_eq!(again, Some(second), "an attempt whose answer was lost can be repeated");
    bucket.delete("swapped").await.rule("it is deleted")?;
    let gone = bucket.put_if_same("swapped", three, &first).await.rule("the answer is no error")?;
    let is_absent = matches!(bucket.head("swapped").await, Err(BucketError::NotFound { .. }));
    let is_refused = match departures.absent {
        AbsentReplacement::Refused => true,
        AbsentReplacement::Created => false,
        AbsentReplacement::Either => gone.is_none(),
    };
    ensure_eq!([gone.is_none(), is_absent], [is_refused; 2], "the answer says whether an absent object was created");
    Ok(())
}

/// Of ten writers that replace the same version, exactly one succeeds, and its content stays.
async fn race_of_replacements(bucket: &Arc<dyn Bucket>) -> Checked {
    create(&**bucket, "race/replaced", &pattern(5_000, 255)).await?;
    let mut version = tag_of(&**bucket, "race/replaced").await?;
    for round in 0..ROUNDS {
        let mut racers = JoinSet::new();
        for racer in 0..10_u8 {
            let (bucket, version, seed) = (bucket.clone(), version.clone(), 10 * round + racer);
            racers.spawn(async move { (seed, bucket.put_if_same("race/replaced", pattern(5_000, seed), &version).await) });
        }
        let ends = racers.join_all().await.into_iter();
        let ends: Vec<_> =
            ends.map(|(seed, end)| end.map(|tag| (seed, tag))).collect::<Result<_, _>>().rule("each racer gets an answer")?;
        let mut winners: Vec<(u8, Tag)> = ends.into_iter().filter_map(|(seed, end)| Some((seed, end?))).collect();
        ensure_eq!(winners.len(), 1, "exactly one writer replaces a version: {winners:?}");
        let (seed, tag) = winners.remove(0);
        let (found, meta) = bucket.get("race/replaced").await.rule("the winner's object is read")?;
        ensure!(found == pattern(5_000, seed) && meta.tag.as_ref() == Some(&tag), "the winner's content is there");
        version = tag;
    }
    Ok(())
}

/// Data is never stored under a checksum that it does not have.
async fn wrong_checksum_is_not_stored(bucket: &dyn Bucket) -> Checked {
    let error = bucket.put_new("wrong", pattern(10, 1), 0x1234).await.err().rule("the checksum is wrong")?;
    ensure!(matches!(error, BucketError::Corrupt { expected: 0x1234, .. }), "{error:?}");
    ensure!(matches!(bucket.head("wrong").await, Err(BucketError::NotFound { .. })), "nothing was stored");
    Ok(())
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
async fn race_of_different_contents(bucket: &Arc<dyn Bucket>) -> Checked {
    let ends = race(bucket, "race/different", |racer| racer as u8).await;
    let mut winners = Vec::new();
    for (seed, end) in ends {
        match end {
            Ok(PutOutcome::Created) => winners.push(seed),
            Err(BucketError::Conflict { .. }) => {}
            other => ensure!(other.rule("each racer gets an answer")? == PutOutcome::Created, "other content is a conflict"),
        }
    }
    ensure_eq!(winners.len(), 1, "exactly one writer creates: {winners:?}");
    let (found, _) = bucket.get("race/different").await.rule("the winner's object is read")?;
    ensure!(found == pattern(50_000, winners[0]), "the winner's content is there");
    Ok(())
}

/// When many writers write the same content to one name, exactly one creates the object, and all succeed.
async fn race_of_equal_contents(bucket: &Arc<dyn Bucket>) -> Checked {
    let ends = race(bucket, "race/equal", |_| 5).await;
    let outcomes: Vec<PutOutcome> = ends.into_iter().map(|(_, end)| end).collect::<Result<_, _>>().rule("each racer succeeds")?;
    ensure_eq!(outcomes.iter().filter(|outcome| **outcome == PutOutcome::Created).count(), 1, "{outcomes:?}");
    Ok(())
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
pub async fn odd_names(bucket: &dyn Bucket, departures: Departures) -> Checked {
    let is_path = |name: &str| name != "odd/a" && name.split('/').all(|part| !matches!(part, "" | ".."));
    let odd: Vec<&str> = ODD_NAMES.into_iter().filter(|name| !departures.names_are_paths || is_path(name)).collect();
    for (seed, name) in odd.iter().enumerate() {
        create(bucket, name, &pattern(20, seed as u8)).await?;
    }
    for (seed, name) in odd.iter().enumerate() {
        let (found, _) = bucket.get(name).await.rule("an odd name is read")?;
        ensure!(found == pattern(20, seed as u8), "{name} has its own content");
    }
    let page = bucket.list("odd/", None, 100).await.rule("odd names are listed")?;
    let listed: Vec<&str> = page.objects.iter().map(|object| object.name.as_str()).collect();
    ensure_eq!(listed, odd);
    ensure!(!page.more);
    for name in odd {
        bucket.delete(name).await.rule("an odd name is deleted")?;
    }
    let page = bucket.list("odd/", None, 100).await.rule("an empty prefix is listed")?;
    ensure!(page.objects.is_empty(), "{:?}", page.objects);
    Ok(())
}

/// Listings are complete and in byte order, whatever the page size.
async fn listing(bucket: &Arc<dyn Bucket>, objects: usize, departures: Departures) -> Checked {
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
            Some(written) => written.expect("no writer panics")?,
            None => break,
        }
    }
    create(&**bucket, if departures.names_are_paths { "liss" } else { "list" }, &pattern(1, 1)).await?;
    create(&**bucket, "lisu", &pattern(1, 1)).await?;

    let whole = bucket.list("list/", None, objects + 10).await.rule("all is listed")?;
    ensure!(!whole.more, "nothing is behind the end");
    let found: Vec<&str> = whole.objects.iter().map(|object| object.name.as_str()).collect();
    ensure!(found.iter().copied().eq(names.iter().map(String::as_str)), "byte order, whole, nothing of other prefixes");
    ensure!(whole.objects.iter().all(|object| object.size == object.name.len() as u64), "sizes are listed");

    let exact = bucket.list("list/", None, objects).await.rule("exactly all is listed")?;
    ensure!(!exact.more && exact.objects.len() == objects, "a full last page is the last");
    let mut paged: Vec<ObjectMeta> = Vec::new();
    loop {
        let after = paged.last().map(|object| object.name.clone());
        let page = bucket.list("list/", after.as_deref(), PAGE).await.rule("a page is listed")?;
        ensure!(page.objects.len() == PAGE || !page.more, "a page with more behind it is full");
        paged.extend(page.objects);
        if !page.more {
            break;
        }
    }
    ensure!(paged == whole.objects, "pages give the same as one listing");

    let inner = bucket.list("list/chunks/0/3", Some("list/chunks/0/3/1"), 1000).await.rule("a part of a name is a prefix")?;
    let expected = names.iter().filter(|name| name.starts_with("list/chunks/0/3") && name.as_str() > "list/chunks/0/3/1");
    ensure!(inner.objects.iter().map(|object| &object.name).eq(expected), "prefix and start agree");
    let behind = bucket.list("list/", Some("list/z"), 10).await.rule("a listing behind the end")?;
    ensure!(behind.objects.is_empty() && !behind.more);
    let none = bucket.list("list/", None, 0).await.rule("a listing of nothing")?;
    ensure!(none.objects.is_empty() && !none.more);
    Ok(())
}

/// Law 16: a read never returns damaged content.
async fn rot_is_noticed(bucket: &dyn Bucket, rot: Rot<'_>) -> Checked {
    let data = pattern(5_000, 8);
    create(bucket, "rotten", &data).await?;
    rot("rotten");
    let error = bucket.get("rotten").await.err().rule("a damaged object is not handed out")?;
    let BucketError::Corrupt { expected, found, .. } = &error else {
        return Err(Violation::of("it is refused as what it is", &error));
    };
    ensure_eq!(*expected, crc32c::crc32c(&data));
    ensure!(expected != found);
    ensure!(!error.is_transient());
    Ok(())
}
