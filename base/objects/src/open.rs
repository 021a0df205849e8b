//! Opens a bucket by its URL.

use crate::credentials::Keeping;
use crate::foreign::{JuiceShards, Linked};
use crate::keeper::Keeper;
use crate::limited::limited;
use crate::sharded::Sharded;
use crate::{Bucket, BucketError, BucketUrl, Credentials, LocalBucket};
use farshore_macros::boxed;
use farshore_types::{BucketKind, BucketLayout, Locked};
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// How connections to a bucket's service behave. A request that makes progress has no other timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Connections {
    /// How long a TCP connection may take to be made. In 5 s a lost first packet is sent again twice.
    pub connect: Duration,
    /// How long a connection may make no progress while an answer is awaited. On a full line a single packet can take seconds.
    pub silence: Duration,
    /// Whether the connections have low priority, as those for block copies do.
    pub background: bool,
}

impl Default for Connections {
    fn default() -> Connections {
        Connections { connect: Duration::from_secs(5), silence: Duration::from_secs(10), background: false }
    }
}

/// A bucket that is being opened.
pub type Opening = Pin<Box<dyn Future<Output = Result<Arc<dyn Bucket>, BucketError>> + Send>>;
/// Opens buckets of one kind, without a request to their service.
pub type Opener = fn(BucketUrl, Credentials, Connections) -> Opening;

/// The kinds whose SDKs this program has beside Amazon's.
static OPENERS: Mutex<Vec<(BucketKind, Opener)>> = Mutex::new(Vec::new());

/// Lets this process open buckets of one more kind. A program does this at its start, so that no library has to link the SDK.
pub fn register(kind: BucketKind, opener: Opener) {
    let mut openers = OPENERS.locked();
    openers.retain(|(known, _)| *known != kind);
    openers.push((kind, opener));
}

fn opener(url: &BucketUrl) -> Result<Opener, BucketError> {
    let openers = OPENERS.locked();
    let found = openers.iter().find(|(kind, _)| *kind == url.kind());
    found.map(|(_, opener)| *opener).ok_or_else(|| BucketError::NotAvailableYet { scheme: url.scheme().name.to_owned() })
}

/// Opens the bucket that `url` names, without a request to its service. If the service is down, the bucket's operations fail
/// later, so one region's outage does not keep a client from starting.
///
/// Without `credentials`, the cloud SDK's own credential chain is used. All handles of a bucket in this process share its limits.
#[boxed]
pub async fn open(url: &BucketUrl, credentials: Option<Credentials>) -> Result<Arc<dyn Bucket>, BucketError> {
    open_with(url, credentials, Connections::default()).await
}

/// As [`open`], with custom connection settings.
#[boxed]
pub async fn open_with(
    url: &BucketUrl,
    credentials: Option<Credentials>,
    connections: Connections,
) -> Result<Arc<dyn Bucket>, BucketError> {
    let shards = open_shards(url, credentials, connections).await?;
    let own = if url.layout() == BucketLayout::PLAIN { shards[0].clone() } else { Arc::new(Sharded::new(url, shards.clone())) };
    Ok(Arc::new(Linked::new(own, JuiceShards(shards))))
}

/// As [`open_with`]. `keeper` stands in for the credentials of a token file, and for those that it lacks. A directory needs neither.
#[boxed]
pub async fn open_kept(
    url: &BucketUrl,
    credentials: Option<Credentials>,
    connections: Connections,
    keeper: Arc<dyn Keeper>,
) -> Result<Arc<dyn Bucket>, BucketError> {
    let own = match credentials.as_ref().filter(|_| url.kind() != BucketKind::File).map_or(Keeping::Never, |it| it.keeping) {
        Keeping::Never => return open_with(url, credentials, connections).await,
        Keeping::IfRefused => Some(open_with(url, credentials, connections).await?),
        Keeping::Always => None,
    };
    kept(url, own, connections, keeper)
}

#[cfg(feature = "s3")]
use crate::remote::kept::open as kept;

#[cfg(not(feature = "s3"))]
fn kept(_: &BucketUrl, _: Option<Arc<dyn Bucket>>, _: Connections, _: Arc<dyn Keeper>) -> Result<Arc<dyn Bucket>, BucketError> {
    Err(BucketError::NotAvailableYet { scheme: "s3".to_owned() })
}

/// As [`open`], for the objects that JuiceFS keeps in the bucket.
#[boxed]
pub async fn open_juicefs(url: &BucketUrl, credentials: Option<Credentials>) -> Result<JuiceShards, BucketError> {
    open_shards(url, credentials, Connections::default()).await.map(JuiceShards)
}

async fn open_shards(
    url: &BucketUrl,
    credentials: Option<Credentials>,
    connections: Connections,
) -> Result<Vec<Arc<dyn Bucket>>, BucketError> {
    url.check_shards()?;
    let mut shards = Vec::new();
    for shard in url.shards() {
        shards.push(open_one(&shard, credentials.clone(), connections).await?);
    }
    Ok(shards)
}

async fn open_one(
    url: &BucketUrl,
    credentials: Option<Credentials>,
    connections: Connections,
) -> Result<Arc<dyn Bucket>, BucketError> {
    let bucket: Arc<dyn Bucket> = match url.kind() {
        BucketKind::File => Arc::new(LocalBucket::open(url)?),
        _ if credentials.as_ref().is_some_and(Credentials::is_kept) => {
            return Err(BucketError::NoKeys { bucket: url.to_string() });
        }
        BucketKind::S3 => open_s3(url, credentials.unwrap_or_else(Credentials::chain), connections).await?,
        _ => opener(url)?(url.clone(), credentials.unwrap_or_else(Credentials::chain), connections).await?,
    };
    Ok(limited(url, bucket))
}

#[cfg(feature = "s3")]
async fn open_s3(url: &BucketUrl, credentials: Credentials, connections: Connections) -> Result<Arc<dyn Bucket>, BucketError> {
    crate::s3::open(url, credentials, connections).await
}

#[cfg(not(feature = "s3"))]
async fn open_s3(_: &BucketUrl, _: Credentials, _: Connections) -> Result<Arc<dyn Bucket>, BucketError> {
    Err(BucketError::NotAvailableYet { scheme: "s3".to_owned() })
}
