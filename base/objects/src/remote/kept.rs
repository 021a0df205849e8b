//! A bucket whose credentials the volume's nodes keep. Reads and new objects go straight to the service with a node's signature. A node carries
//! out all else, most requests for small objects, and any request that the service has not accepted.

use super::bearer::Bearer;
use crate::bucket::part_sums;
use crate::keeper::{Call, Keeper, Operation, Presigned, Reply, SIGNATURE_LIFETIME, SMALL_BYTES};
use crate::limited::limited;
use crate::{
    Bucket, BucketError, BucketUrl, Connections, LifecycleRule, ListPage, Located, ObjectMeta, PutOutcome, Retention, Tag,
    Transfer,
};
use async_trait::async_trait;
use bytes::Bytes;
use farshore_types::Locked;
use futures::future::BoxFuture;
use quick_cache::sync::GuardResult;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// Most signatures of reads that are remembered.
const SIGNATURES_MAX: usize = 1024;
/// A signature is not used in the last part of its life.
const SIGNATURE_SPARE: Duration = Duration::from_secs(60);
/// How long the nodes stand in after the bucket has refused the client's own credentials.
const STAND_IN_FOR: Duration = Duration::from_secs(60);

/// `own` is the same bucket with the client's credentials.
pub(crate) fn open(
    url: &BucketUrl,
    own: Option<Arc<dyn Bucket>>,
    connections: Connections,
    keeper: Arc<dyn Keeper>,
) -> Result<Arc<dyn Bucket>, BucketError> {
    let signatures = quick_cache::sync::Cache::new(SIGNATURES_MAX);
    let kept =
        limited(url, Arc::new(Kept { keeper, bearer: Bearer::new(url, connections)?, signatures, is_signing: false.into() }));
    Ok(match own {
        Some(own) => Arc::new(OwnOrKept { own, kept, refused_at: Mutex::default() }),
        None => kept,
    })
}

#[derive(Debug)]
struct Kept {
    keeper: Arc<dyn Keeper>,
    bearer: Bearer,
    /// By the names of their objects, with the time at which each was asked for. No wall clock counts.
    signatures: quick_cache::sync::Cache<String, (Arc<Presigned>, Instant)>,
    /// Whether the nodes seem to sign reads. Where they transfer all objects themselves, no read can be prepared.
    is_signing: AtomicBool,
}

impl Kept {
    /// The wait for a node is no silence of the bucket.
    async fn ask(
        &self,
        name: &str,
        operation: Operation,
        data: Bytes,
        wants_signature: bool,
    ) -> Result<(Reply, Bytes), BucketError> {
        let transfer = Transfer::current();
        let call = Call { bucket: self.url().to_owned(), object: name.to_owned(), operation, wants_signature, ground: None };
        transfer.pass_up(data.len()).await;
        let (sent, asked) = (data.len(), transfer.hold(self.keeper.ask(call, data)).await);
        match asked.map_err(|why| self.bearer.target(name).unreachable(why))? {
            (Reply::Failed(error) | Reply::Refused(error), _) => Err(error),
            (reply, data) => {
                transfer.count(data.len() as u64, sent as u64);
                transfer.pass_down(data.len()).await;
                Ok((reply, data))
            }
        }
    }

    async fn relay(&self, name: &str, operation: Operation, data: Bytes) -> Result<Reply, BucketError> {
        Ok(self.ask(name, operation, data, false).await?.0)
    }

    fn unexpected(&self, name: &str, reply: &Reply) -> BucketError {
        self.bearer.target(name).other(format!("a node has answered {reply:?}"))
    }

    fn object(&self, name: &str, (reply, data): (Reply, Bytes)) -> Result<(Bytes, ObjectMeta), BucketError> {
        match reply {
            Reply::Object(meta) => Ok((data, meta)),
            other => Err(self.unexpected(name, &other)),
        }
    }

    /// A GET of one byte stands for a HEAD, so that one signature serves both.
    async fn read(&self, name: &str, operation: Operation) -> Result<(Bytes, ObjectMeta), BucketError> {
        let is_fresh = |(_, asked): &(Arc<Presigned>, Instant)| asked.elapsed() + SIGNATURE_SPARE < SIGNATURE_LIFETIME;
        let (signed, _) = match (self.signatures.get(name).filter(is_fresh), Instant::now()) {
            (Some(known), _) => known,
            (None, asked) => match self.ask(name, operation.clone(), Bytes::new(), true).await? {
                (Reply::Signed(signed), _) => {
                    let signed = (Arc::new(signed), asked);
                    self.signatures.insert(name.to_owned(), signed.clone());
                    self.is_signing.store(true, Relaxed);
                    signed
                }
                relayed => return self.object(name, relayed),
            },
        };
        let fetched = match &operation {
            Operation::Get(range) => self.bearer.fetch((name, &signed), range.as_ref(), true).await?,
            _ => self.bearer.fetch((name, &signed), Some(&(0..1)), false).await?,
        };
        if let Some(fetched) = fetched {
            return Ok(fetched);
        }
        self.signatures.remove(name);
        self.object(name, self.ask(name, operation, Bytes::new(), false).await?)
    }
}

#[async_trait]
impl Bucket for Kept {
    async fn get(&self, name: &str) -> Result<(Bytes, ObjectMeta), BucketError> {
        self.read(name, Operation::Get(None)).await
    }

    async fn get_range(&self, name: &str, range: Range<u64>) -> Result<(Bytes, ObjectMeta), BucketError> {
        if range.is_empty() {
            return Ok((Bytes::new(), self.head(name).await?));
        }
        self.read(name, Operation::Get(Some(range))).await
    }

    async fn head(&self, name: &str) -> Result<ObjectMeta, BucketError> {
        Ok(self.read(name, Operation::Head).await?.1)
    }

    async fn put_new(&self, name: &str, data: Bytes, crc32c: u32) -> Result<PutOutcome, BucketError> {
        let parts = part_sums(self.url(), name, &data, crc32c)?;
        let operation = Operation::Create { size: parts.size(), sums: parts.sums().to_vec() };
        let small = if data.len() <= SMALL_BYTES { data.clone() } else { Bytes::new() };
        match self.ask(name, operation.clone(), small, true).await?.0 {
            Reply::Stored(outcome) => return Ok(outcome),
            Reply::Signed(signed) if self.bearer.create(name, &signed, &data).await? => return Ok(PutOutcome::Created),
            _ => {}
        }
        match self.relay(name, operation, data).await? {
            Reply::Stored(outcome) => Ok(outcome),
            other => Err(self.unexpected(name, &other)),
        }
    }

    async fn put_replace(&self, name: &str, data: Bytes) -> Result<(), BucketError> {
        self.relay(name, Operation::Replace, data).await.map(drop)
    }

    async fn put_if_same(&self, _: &str, _: Bytes, _: &Tag) -> Result<Option<Tag>, BucketError> {
        Err(BucketError::NoKeys { bucket: self.url().to_owned() })
    }

    async fn delete(&self, name: &str) -> Result<(), BucketError> {
        self.relay(name, Operation::Delete, Bytes::new()).await.map(drop)
    }

    async fn list(&self, prefix: &str, after: Option<&str>, limit: usize) -> Result<ListPage, BucketError> {
        match self.relay(prefix, Operation::List { after: after.map(str::to_owned), limit }, Bytes::new()).await? {
            Reply::Listed(page) => Ok(page),
            other => Err(self.unexpected(prefix, &other)),
        }
    }

    async fn lifecycle_rules(&self) -> Result<Option<Vec<LifecycleRule>>, BucketError> {
        Ok(None)
    }

    async fn prepare_read(&self, name: &str) {
        if !self.is_signing.load(Relaxed) {
            return;
        }
        let GuardResult::Guard(vacancy) = self.signatures.get_value_or_guard(name, Some(Duration::ZERO)) else { return };
        match (Instant::now(), self.ask(name, Operation::Head, Bytes::new(), true).await) {
            (asked, Ok((Reply::Signed(signed), _))) => drop(vacancy.insert((Arc::new(signed), asked))),
            _ => self.is_signing.store(false, Relaxed),
        }
    }

    fn url(&self) -> &str {
        self.bearer.url()
    }
}

/// A bucket with the credentials of a token file. They may have been rotated since the file was made.
#[derive(Debug)]
struct OwnOrKept {
    own: Arc<dyn Bucket>,
    kept: Arc<dyn Bucket>,
    refused_at: Mutex<Option<Instant>>,
}

impl OwnOrKept {
    fn is_refused(&self) -> bool {
        self.refused_at.locked().is_some_and(|at| at.elapsed() < STAND_IN_FOR)
    }

    async fn either<'a, T>(
        &'a self,
        request: impl Fn(&'a dyn Bucket) -> BoxFuture<'a, Result<T, BucketError>>,
    ) -> Result<T, BucketError> {
        if !self.is_refused() {
            match request(&*self.own).await {
                Err(error @ (BucketError::Denied { .. } | BucketError::Expired { .. })) => {
                    if self.refused_at.locked().replace(Instant::now()).is_none() {
                        tracing::warn!("the nodes stand in for the credentials in the token file: {error}");
                    }
                }
                ended => return ended,
            }
        }
        request(&*self.kept).await
    }
}

#[async_trait]
impl Bucket for OwnOrKept {
    async fn get(&self, name: &str) -> Result<(Bytes, ObjectMeta), BucketError> {
        self.either(|bucket| bucket.get(name)).await
    }

    async fn get_range(&self, name: &str, range: Range<u64>) -> Result<(Bytes, ObjectMeta), BucketError> {
        self.either(|bucket| bucket.get_range(name, range.clone())).await
    }

    async fn head(&self, name: &str) -> Result<ObjectMeta, BucketError> {
        self.either(|bucket| bucket.head(name)).await
    }

    async fn put_new(&self, name: &str, data: Bytes, crc32c: u32) -> Result<PutOutcome, BucketError> {
        self.either(|bucket| bucket.put_new(name, data.clone(), crc32c)).await
    }

    async fn put_replace(&self, name: &str, data: Bytes) -> Result<(), BucketError> {
        self.either(|bucket| bucket.put_replace(name, data.clone())).await
    }

    async fn put_if_same(&self, name: &str, data: Bytes, was: &Tag) -> Result<Option<Tag>, BucketError> {
        self.own.put_if_same(name, data, was).await
    }

    async fn delete(&self, name: &str) -> Result<(), BucketError> {
        self.either(|bucket| bucket.delete(name)).await
    }

    async fn list(&self, prefix: &str, after: Option<&str>, limit: usize) -> Result<ListPage, BucketError> {
        self.either(|bucket| bucket.list(prefix, after, limit)).await
    }

    async fn lifecycle_rules(&self) -> Result<Option<Vec<LifecycleRule>>, BucketError> {
        self.own.lifecycle_rules().await
    }

    async fn retention(&self, name: &str) -> Result<Retention, BucketError> {
        self.own.retention(name).await
    }

    fn locate(self: Arc<Self>, name: &str) -> Option<Located> {
        self.own.clone().locate(name).filter(|_| !self.is_refused())
    }

    fn url(&self) -> &str {
        self.own.url()
    }
}
