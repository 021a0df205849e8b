//! Searches all buckets of a volume for blocks, including former buckets. An unresponsive bucket is reported once, then skipped.

use crate::{Context, Deployment, connect};
use bytes::Bytes;
use farshore_client::internal::{BlockRef, RegionBucket};
use farshore_codec::{Codec, MAGIC, is_whole};
use farshore_macros::boxed;
use farshore_objects::{Bucket, BucketError, BucketUrl};
use farshore_types::name::printable;
use farshore_types::{BlockKey, BucketIdentity, VolumeRecord};
use futures::future::join_all;
use quick_cache::sync::Cache;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::OnceCell;

/// Attempts of one request, as long as the bucket still answers probes.
const TRIES: usize = 3;
/// How long a bucket may be silent: usually, and for [`Buckets::patient`].
const USUAL: Duration = Duration::from_secs(5);
const PATIENT: Duration = Duration::from_secs(15);
/// Most bytes of the blocks that are kept in memory.
const KEPT_BYTES: u32 = 128 << 20;

/// The buckets in which a block of a volume may be.
pub struct Buckets<'a> {
    deployment: &'a Deployment,
    pub record: &'a VolumeRecord,
    /// Opened lazily, since most runs need no block.
    sources: OnceCell<Vec<Source>>,
    /// How long a bucket may be silent.
    patience: Duration,
    /// Whether a bucket could not be opened.
    lacks_source: AtomicBool,
    codec: Codec,
    /// The last blocks that were read and may be packs. Otherwise each of a pack's files would fetch all of it.
    packs: Cache<BlockRef, Bytes>,
}

/// Whether the object of a block is whole, as far as that shows without its checksum in metadata.
#[boxed]
pub async fn is_stored_whole(bucket: &dyn Bucket, name: &str, block: BlockKey) -> Result<bool, BucketError> {
    let found = bucket.head(name).await?;
    let (length, from) = (found.size, found.size.saturating_sub(MAGIC.len() as u64));
    // Only a read tells whether an archived object is restored.
    if (length == u64::from(block.size) || length < MAGIC.len() as u64) && !found.is_archived() {
        return Ok(is_whole(&block, length, &[]));
    }
    let (end, _) = match bucket.get_range(name, from..length).await {
        // Not every service gives ranges.
        Err(BucketError::Other { .. }) => bucket.get(name).await?,
        end => end?,
    };
    Ok(is_whole(&block, length, &end))
}

struct Source {
    context: Context,
    region: String,
    bucket: Arc<dyn Bucket>,
    /// The name of an object that the bucket must have.
    identity: String,
    patience: Duration,
    given_up: AtomicBool,
    /// Whether some request has failed in all its attempts, or has met an archived object.
    failed: AtomicBool,
}

impl<'a> Buckets<'a> {
    pub fn new(deployment: &'a Deployment, record: &'a VolumeRecord) -> Buckets<'a> {
        let codec = if record.encrypted { Codec::Locked } else { Codec::Plain };
        Buckets {
            deployment,
            record,
            sources: OnceCell::new(),
            patience: USUAL,
            lacks_source: false.into(),
            codec,
            packs: Cache::new((KEPT_BYTES / record.block_size.max(1)) as usize),
        }
    }

    /// The same buckets, whose blocks [`Buckets::read`] decodes so.
    pub fn decoding(self, codec: Codec) -> Buckets<'a> {
        Buckets { codec, ..self }
    }

    /// The same, with the key that the clusters' keyring gives.
    pub async fn unlocked(self) -> Result<Buckets<'a>, crate::Error> {
        let codec = self.deployment.codec_of(self.record).await?;
        Ok(self.decoding(codec))
    }

    /// The same buckets for an export, which asks all of them anew and waits longer.
    pub fn patient(&self) -> Buckets<'a> {
        Buckets { patience: PATIENT, ..Buckets::new(self.deployment, self.record) }
    }

    /// Whether a block that was not found may be in a bucket all the same.
    pub fn may_have_more(&self) -> bool {
        let mut sources = self.sources.get().into_iter().flatten();
        self.lacks_source.load(Relaxed) || sources.any(|source| source.given_up.load(Relaxed) || source.failed.load(Relaxed))
    }

    /// Whether all buckets can be opened, and answer. A note names each one that does not.
    pub(crate) async fn all_answer(&self) -> bool {
        self.sources().await;
        !self.may_have_more()
    }

    fn do_without(&self, region: &str, why: &str) {
        self.lacks_source.store(true, Relaxed);
        left_out(&self.deployment.context, region, why);
    }

    /// Whether some bucket has a whole object with the name of this block.
    #[boxed]
    pub async fn has(&self, block: BlockKey) -> bool {
        let name = self.object(&block.object_name());
        for source in self.sources().await {
            if source.request(|| is_stored_whole(&*source.bucket, &name, block)).await == Some(true) {
                return true;
            }
        }
        false
    }

    /// Whether some bucket has a whole object of this block whose bytes match the checksum stored with them.
    pub async fn has_intact(&self, block: BlockKey) -> bool {
        self.find(block, |stored| is_whole(&block, stored.len() as u64, &stored).then_some(stored)).await.is_some()
    }

    /// Reads a block, verified against metadata (law 16).
    #[boxed]
    pub async fn read(&self, block: BlockRef) -> Option<Bytes> {
        let BlockRef { key, crc32c, .. } = block;
        let decode = |stored: Bytes| self.codec.decode(key, crc32c, &stored).ok().filter(|_| crc32c::crc32c(&stored) == crc32c);
        let found = self.find(key, decode);
        if key.index > 0 {
            found.await
        } else {
            self.packs.get_or_insert_async(&block, async { found.await.ok_or(()) }).await.ok()
        }
    }

    /// What `accept` makes of the first object of the block that it takes.
    async fn find(&self, block: BlockKey, accept: impl Fn(Bytes) -> Option<Bytes>) -> Option<Bytes> {
        let name = self.object(&block.object_name());
        for source in self.sources().await {
            if let Some(data) = source.request(|| source.bucket.get(&name)).await.and_then(|(stored, _)| accept(stored)) {
                return Some(data);
            }
        }
        None
    }

    fn object(&self, name: &str) -> String {
        format!("{}/{name}", self.record.name)
    }

    async fn sources(&self) -> &Vec<Source> {
        let open = || async {
            let opened = join_all(self.with_keys().into_iter().map(|bucket| self.open(bucket))).await;
            opened.into_iter().flatten().collect::<Vec<Source>>()
        };
        self.sources.get_or_init(open).await
    }

    async fn open(&self, RegionBucket { region, url, credentials }: RegionBucket) -> Option<Source> {
        let opened = farshore_objects::open(&url, credentials).await;
        let bucket = opened.inspect_err(|error| self.do_without(&region, &error.to_string())).ok()?;
        let (identity, patience) = (self.object(BucketIdentity::OBJECT), self.patience);
        let context = self.deployment.context.clone();
        let source = Source { context, region, bucket, identity, patience, given_up: false.into(), failed: false.into() };
        source.probe().await;
        Some(source)
    }

    /// The buckets of the topology and of the volume's record whose credentials this machine has.
    fn with_keys(&self) -> Vec<RegionBucket> {
        let topology = &self.deployment.topology;
        // A restore may read a volume that is not declared. Then any volume leads to the keys.
        let (volume, mut regions) =
            (topology.volume(&self.record.name).or(topology.volumes().first()), topology.regions().iter());
        let config = regions.find_map(|region| connect::beside(self.deployment, volume?, &region.name).ok());
        let mut found = config.as_ref().map(|config| config.buckets.clone()).unwrap_or_default();
        for region in self.record.present() {
            let addresses = region.former.iter().map(|former| &former.address).chain([&region.address]);
            for url in addresses.filter_map(|address| BucketUrl::parse(address).ok()) {
                if found.iter().any(|known| known.url.has_location_of(&url)) {
                    continue;
                }
                match config.as_ref().and_then(|config| config.keys.keys(&url)) {
                    None => self.do_without(&region.name, &format!("this machine has no credentials for {url}")),
                    credentials => found.push(RegionBucket { region: region.name.clone(), url, credentials }),
                }
            }
        }
        found
    }
}

impl Source {
    /// Returns `None` if the object is missing, damaged or archived, if all attempts fail, or if the bucket was given up.
    async fn request<T, F: Future<Output = Result<T, BucketError>>>(&self, request: impl Fn() -> F) -> Option<T> {
        for attempt in 1..=TRIES {
            if self.given_up.load(Relaxed) {
                break;
            }
            // A request ends by itself when nothing moves on its connection.
            match request().await {
                Ok(found) => return Some(found),
                Err(BucketError::NotFound { .. } | BucketError::Corrupt { .. } | BucketError::Damaged { .. }) => break,
                Err(error @ BucketError::Archived { .. }) => {
                    if !self.failed.swap(true, Relaxed) {
                        self.context.note(&printable(&error.to_string()));
                    }
                    break;
                }
                Err(error) if attempt == TRIES => {
                    self.failed.store(true, Relaxed);
                    self.context.note(&printable(&error.to_string()));
                }
                Err(_) => self.probe().await,
            }
        }
        None
    }

    /// Gives the bucket up unless it answers soon.
    async fn probe(&self) {
        let why = match tokio::time::timeout(self.patience, self.bucket.head(&self.identity)).await {
            Ok(Ok(_) | Err(BucketError::NotFound { .. })) => return,
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("{} does not answer", self.bucket.url()),
        };
        if !self.given_up.swap(true, Relaxed) {
            left_out(&self.context, &self.region, &why);
        }
    }
}

fn left_out(context: &Context, region: &str, why: &str) {
    let why = printable(why);
    context.note(&format!("a bucket of {region} is not searched, and may have blocks that are called absent here: {why}"));
}
