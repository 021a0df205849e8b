//! One bucket that is spread over several (`shards`), over hashed names (`hash_prefix`), or both (decision 0129).
//!
//! The BLAKE3 of an object's name decides its shard, and the digit `H` in its stored name `VOLUME/_H/REST`. Callers see the plain names.
//!
//! The identity object (law 12) is in every shard, under its plain name and with a last line that states the layout. So a client with
//! another layout, or a shard that is lost or out of order, is noticed before any block is missed. Listings leave that object out.

use crate::{Bucket, BucketError, LifecycleRule, ListPage, ObjectMeta, PutOutcome, Retention, Tag};
use async_trait::async_trait;
use bytes::Bytes;
use farshore_types::{BucketIdentity, BucketLayout, BucketUrl};
use futures::stream::{self, StreamExt, TryStreamExt};
use std::ops::Range;
use std::sync::Arc;

/// The number of hashed prefixes. A listing needs a request for each of them.
const PREFIXES: u8 = 16;
/// Most requests that one operation makes at once.
const AT_ONCE: usize = 32;
/// A lane of a listing is asked for its share of the page, twice over, and so many more.
const LIST_MARGIN: usize = 16;

#[derive(Debug)]
pub(crate) struct Sharded {
    url: String,
    layout: BucketLayout,
    shards: Vec<Arc<dyn Bucket>>,
}

fn is_identity(name: &str) -> bool {
    name.split_once('/').is_some_and(|(_, rest)| rest == BucketIdentity::OBJECT)
}

/// A name with a hashed prefix. One that belongs to no volume stays as it is.
fn prefixed(name: &str, prefix: Option<u8>) -> String {
    match (name.split_once('/'), prefix) {
        (Some((volume, rest)), Some(prefix)) => format!("{volume}/_{prefix:x}/{rest}"),
        _ => name.to_owned(),
    }
}

async fn all<T>(requests: Vec<impl Future<Output = Result<T, BucketError>>>) -> Result<Vec<T>, BucketError> {
    stream::iter(requests).buffered(AT_ONCE).try_collect().await
}

impl Sharded {
    /// `shards` are the buckets of [`BucketUrl::shards`].
    pub fn new(url: &BucketUrl, shards: Vec<Arc<dyn Bucket>>) -> Sharded {
        Sharded { url: url.to_string(), layout: url.layout(), shards }
    }

    /// The bucket that has an object, and the object's name there.
    fn place(&self, name: &str) -> (&Arc<dyn Bucket>, String) {
        let [a, b, c, d, prefix, ..] = *blake3::hash(name.as_bytes()).as_bytes();
        let shard = u32::from_le_bytes([a, b, c, d]) as usize % self.shards.len();
        (&self.shards[shard], prefixed(name, self.layout.hash_prefix.then_some(prefix % PREFIXES)))
    }

    /// The last line of a shard's identity object.
    fn layout_line(&self, shard: usize) -> String {
        format!("\nshard {shard} with {}\n", self.layout.options().collect::<Vec<_>>().join("&"))
    }

    fn marked(&self, shard: usize, identity: &[u8]) -> Bytes {
        [identity, self.layout_line(shard).as_bytes()].concat().into()
    }

    fn unsupported(&self, name: &str, detail: &str) -> BucketError {
        BucketError::Other { bucket: self.url.clone(), object: name.to_owned(), detail: detail.to_owned() }
    }

    /// The identity in one shard, without its last line; `None` if it has none.
    async fn identity_in(&self, shard: usize, name: &str) -> Result<Option<(Bytes, ObjectMeta)>, BucketError> {
        let (data, meta) = match self.shards[shard].get(name).await {
            Err(BucketError::NotFound { .. }) => return Ok(None),
            found => found?,
        };
        let Some(identity) = data.strip_suffix(self.layout_line(shard).as_bytes()) else {
            let detail = "this bucket is in use with other `shards` or another `hash_prefix`; a new layout needs new buckets or a new prefix";
            return Err(self.foreign(shard, name, detail));
        };
        let (size, crc32c) = (identity.len() as u64, Some(crc32c::crc32c(identity)));
        Ok(Some((data.slice_ref(identity), ObjectMeta { size, crc32c, parts: None, tag: None, ..meta })))
    }

    fn foreign(&self, shard: usize, name: &str, detail: &str) -> BucketError {
        BucketError::Damaged { bucket: self.shards[shard].url().to_owned(), object: name.to_owned(), detail: detail.to_owned() }
    }

    /// The identity that all shards have. If one lacks it, the whole bucket does.
    async fn identity(&self, name: &str) -> Result<(Bytes, ObjectMeta), BucketError> {
        let found = all((0..self.shards.len()).map(|shard| self.identity_in(shard, name)).collect()).await?;
        let content = |shard: usize| found[shard].as_ref().map(|(data, _)| data);
        let odd = (0..found.len()).find(|shard| content(*shard).is_none() || content(*shard) != content(0));
        let lacking =
            || BucketError::NotFound { bucket: self.shards[odd.unwrap_or(0)].url().to_owned(), object: name.to_owned() };
        found[0].clone().filter(|_| odd.is_none()).ok_or_else(lacking)
    }

    /// Refuses if a shard belongs to another volume. The caller cannot see that while some other shard lacks an identity.
    async fn replace_identity(&self, name: &str, data: &[u8]) -> Result<(), BucketError> {
        let volume_of = |data: &[u8]| serde_json::from_slice::<BucketIdentity>(data).ok().map(|identity| identity.volume);
        for shard in 0..self.shards.len() {
            match self.identity_in(shard, name).await {
                Ok(Some((found, _))) if volume_of(&found) != volume_of(data) => {
                    return Err(self.foreign(shard, name, "this bucket belongs to another volume of the same name"));
                }
                // A directory becomes a bucket with its first object.
                Ok(_) | Err(BucketError::NoBucket { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        let put = |shard: usize| self.shards[shard].put_replace(name, self.marked(shard, data));
        all((0..self.shards.len()).map(put).collect()).await.map(drop)
    }

    /// Lists the objects of one shard that have one hashed prefix, under their plain names.
    async fn list_lane(
        &self,
        (shard, hashed): (usize, Option<u8>),
        (prefix, after): (&str, Option<&str>),
        limit: usize,
    ) -> Result<ListPage, BucketError> {
        let (stored, after) = (prefixed(prefix, hashed), after.map(|after| prefixed(after, hashed)));
        let mut page = self.shards[shard].list(&stored, after.as_deref(), limit).await?;
        for object in &mut page.objects {
            object.name = format!("{prefix}{}", object.name.strip_prefix(&stored).unwrap_or(&object.name));
        }
        Ok(page)
    }
}

#[async_trait]
impl Bucket for Sharded {
    async fn get(&self, name: &str) -> Result<(Bytes, ObjectMeta), BucketError> {
        if is_identity(name) {
            return self.identity(name).await;
        }
        let (bucket, stored) = self.place(name);
        bucket.get(&stored).await.map(|(data, meta)| (data, ObjectMeta { name: name.to_owned(), ..meta }))
    }

    async fn get_range(&self, name: &str, range: Range<u64>) -> Result<(Bytes, ObjectMeta), BucketError> {
        if is_identity(name) {
            return Err(self.unsupported(name, "an identity object is read whole"));
        }
        let (bucket, stored) = self.place(name);
        bucket.get_range(&stored, range).await.map(|(data, meta)| (data, ObjectMeta { name: name.to_owned(), ..meta }))
    }

    async fn head(&self, name: &str) -> Result<ObjectMeta, BucketError> {
        if is_identity(name) {
            return Ok(self.identity(name).await?.1);
        }
        let (bucket, stored) = self.place(name);
        bucket.head(&stored).await.map(|meta| ObjectMeta { name: name.to_owned(), ..meta })
    }

    async fn put_new(&self, name: &str, data: Bytes, crc32c: u32) -> Result<PutOutcome, BucketError> {
        if !is_identity(name) {
            let (bucket, stored) = self.place(name);
            return bucket.put_new(&stored, data, crc32c).await;
        }
        // One after another, so that a conflict in the first shard leaves the others alone.
        let mut outcome = PutOutcome::Existed;
        for (shard, bucket) in self.shards.iter().enumerate() {
            let marked = self.marked(shard, &data);
            if bucket.put_new(name, marked.clone(), crc32c::crc32c(&marked)).await? == PutOutcome::Created {
                outcome = PutOutcome::Created;
            }
        }
        Ok(outcome)
    }

    async fn put_replace(&self, name: &str, data: Bytes) -> Result<(), BucketError> {
        if is_identity(name) {
            return self.replace_identity(name, &data).await;
        }
        let (bucket, stored) = self.place(name);
        bucket.put_replace(&stored, data).await
    }

    async fn put_if_same(&self, name: &str, data: Bytes, was: &Tag) -> Result<Option<Tag>, BucketError> {
        if is_identity(name) {
            return Err(self.unsupported(name, "an identity object in several shards cannot be replaced at once"));
        }
        let (bucket, stored) = self.place(name);
        bucket.put_if_same(&stored, data, was).await
    }

    async fn delete(&self, name: &str) -> Result<(), BucketError> {
        if is_identity(name) {
            return all(self.shards.iter().map(|bucket| bucket.delete(name)).collect()).await.map(drop);
        }
        let (bucket, stored) = self.place(name);
        bucket.delete(&stored).await
    }

    /// Merges a page of each lane. The result ends where the first lane ends that has more, since that one's next name is unknown.
    async fn list(&self, prefix: &str, after: Option<&str>, limit: usize) -> Result<ListPage, BucketError> {
        if self.layout.hash_prefix && !prefix.contains('/') {
            return Err(self.unsupported(prefix, "with `hash_prefix`, a listing must stay within one volume"));
        }
        let hashed: Vec<Option<u8>> = if self.layout.hash_prefix { (0..PREFIXES).map(Some).collect() } else { vec![None] };
        let lanes: Vec<_> = (0..self.shards.len()).flat_map(|shard| hashed.iter().map(move |hashed| (shard, *hashed))).collect();
        let of_lane = (limit / lanes.len()).saturating_mul(2).saturating_add(LIST_MARGIN);
        let pages = all(lanes.into_iter().map(|lane| self.list_lane(lane, (prefix, after), of_lane)).collect()).await?;
        let end = pages.iter().filter(|page| page.more).filter_map(|page| Some(page.objects.last()?.name.clone())).min();
        let is_known = |object: &ObjectMeta| !is_identity(&object.name) && end.as_ref().is_none_or(|end| object.name <= *end);
        let mut objects: Vec<ObjectMeta> = pages.into_iter().flat_map(|page| page.objects).filter(is_known).collect();
        objects.sort_unstable_by(|one, other| one.name.cmp(&other.name));
        // Somebody may have copied an object into a second shard.
        objects.dedup_by(|one, other| one.name == other.name);
        let more = end.is_some() || objects.len() > limit;
        objects.truncate(limit);
        Ok(ListPage { objects, more })
    }

    async fn lifecycle_rules(&self) -> Result<Option<Vec<LifecycleRule>>, BucketError> {
        let rules = all(self.shards.iter().map(|bucket| bucket.lifecycle_rules()).collect()).await?;
        Ok(rules.into_iter().collect::<Option<Vec<_>>>().map(|rules| rules.concat()))
    }

    async fn retention(&self, name: &str) -> Result<Retention, BucketError> {
        let (bucket, stored) = self.place(name);
        bucket.retention(&stored).await
    }

    #[cfg(feature = "s3")]
    fn locate(self: Arc<Self>, name: &str) -> Option<crate::Located> {
        let (bucket, stored) = self.place(name);
        bucket.clone().locate(&stored).filter(|_| !is_identity(name))
    }

    fn url(&self) -> &str {
        &self.url
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MemoryBucket;
    use farshore_types::Uuid;

    const IDENTITY: &str = "v/farshore_identity";

    fn shards(count: usize) -> Vec<Arc<dyn Bucket>> {
        (0..count).map(|number| Arc::new(MemoryBucket::new(&format!("shard-{number}"))) as Arc<dyn Bucket>).collect()
    }

    fn over(shards: &[Arc<dyn Bucket>], options: &str) -> Sharded {
        Sharded::new(&BucketUrl::parse(&format!("s3://data/%d?{options}")).unwrap(), shards.to_vec())
    }

    fn identity(volume: u8, incarnation: u32) -> Bytes {
        let identity = BucketIdentity { volume: Uuid([volume; 16]), region: "r".into(), incarnation, bucket: Uuid([3; 16]) };
        serde_json::to_vec(&identity).unwrap().into()
    }

    async fn names(bucket: &dyn Bucket, prefix: &str, limit: usize) -> Vec<String> {
        let mut names: Vec<String> = vec![];
        loop {
            let page = bucket.list(prefix, names.last().map(String::as_str), limit).await.unwrap();
            assert!(page.objects.len() <= limit && (!page.objects.is_empty() || !page.more));
            names.extend(page.objects.into_iter().map(|object| object.name));
            if !page.more {
                return names;
            }
        }
    }

    #[tokio::test]
    async fn objects_spread_evenly_and_are_listed_in_the_order_of_their_plain_names() {
        for (count, options) in [(4, "shards=4"), (1, "hash_prefix=true"), (3, "shards=3&hash_prefix=true")] {
            let shards = shards(count);
            let bucket = over(&shards, options);
            let mut wanted: Vec<String> = (0..1200).map(|id| format!("v/chunks/0/{}/{id}_0_1", id / 1000)).collect();
            for name in wanted.iter().map(String::as_str).chain(["v/backup/probe", "w/chunks/0/0/1_0_1"]) {
                bucket.put_replace(name, name.to_owned().into()).await.unwrap();
            }
            bucket.put_replace(IDENTITY, identity(1, 0)).await.unwrap();
            wanted.sort();
            for limit in [7, 1000] {
                assert_eq!(names(&bucket, "v/chunks/", limit).await, wanted, "{options}");
            }
            assert_eq!(names(&bucket, "v/", 100).await.len(), wanted.len() + 1, "{options}");
            let (data, meta) = bucket.get(&wanted[5]).await.unwrap();
            assert_eq!((&data[..], &meta.name), (wanted[5].as_bytes(), &wanted[5]));
            for shard in &shards {
                let stored = names(&**shard, "v/", 1000).await;
                assert!(stored.len().abs_diff(1200 / count) < 60, "{options}: {}", stored.len());
                let prefixes: std::collections::BTreeSet<_> =
                    stored.iter().filter_map(|name| name.strip_prefix("v/_")?.get(..1)).collect();
                assert_eq!(prefixes.len(), if options.contains("hash_prefix") { 16 } else { 0 });
            }
        }
    }

    #[test]
    fn law_26_the_place_of_an_object_never_changes() {
        let bucket = over(&shards(7), "shards=7&hash_prefix=true");
        let (shard, name) = bucket.place("v/chunks/0/0/1_0_1");
        assert_eq!(
            format!("{} {name}{}", shard.url(), bucket.layout_line(2)),
            "memory://shard-3 v/_9/chunks/0/0/1_0_1\nshard 2 with shards=7&hash_prefix=true\n"
        );
    }

    #[tokio::test]
    async fn law_12_another_layout_and_a_lost_or_foreign_shard_are_noticed() {
        let mut shards = shards(3);
        let bucket = over(&shards, "shards=3");
        bucket.put_new(IDENTITY, identity(1, 0), crc32c::crc32c(&identity(1, 0))).await.unwrap();
        assert_eq!(bucket.get(IDENTITY).await.unwrap().0, identity(1, 0));
        assert!(
            serde_json::from_slice::<BucketIdentity>(&shards[0].get(IDENTITY).await.unwrap().0).is_err(),
            "as a plain bucket"
        );
        for other in [over(&shards[..2], "shards=2"), over(&shards, "shards=3&hash_prefix=true")] {
            assert!(matches!(other.get(IDENTITY).await, Err(BucketError::Damaged { .. })));
            assert!(matches!(other.put_replace(IDENTITY, identity(1, 1)).await, Err(BucketError::Damaged { .. })));
        }
        shards[1].delete(IDENTITY).await.unwrap();
        assert!(matches!(bucket.head(IDENTITY).await, Err(BucketError::NotFound { bucket, .. }) if bucket == shards[1].url()));
        assert!(bucket.put_replace(IDENTITY, identity(2, 0)).await.unwrap_err().to_string().contains("another volume"));
        bucket.put_replace(IDENTITY, identity(1, 1)).await.unwrap();
        assert_eq!(bucket.get(IDENTITY).await.unwrap().0, identity(1, 1));
        shards.swap(1, 2);
        assert!(matches!(over(&shards, "shards=3").get(IDENTITY).await, Err(BucketError::Damaged { .. })));
    }
}
