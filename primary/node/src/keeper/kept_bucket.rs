//! A bucket whose credentials a node keeps, and whether its service can be trusted with signed requests.

use farshore_control::internal::flaw_of_signatures;
use farshore_objects::keeper::Presigned;
use farshore_objects::parts::PartSums;
use farshore_objects::{Bucket, BucketError, Located};
use farshore_types::Locked;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::Semaphore;

/// Most requests that a node carries out at once in one bucket of one volume. Further ones wait, so that consensus keeps its memory (law 39).
const RELAYED_MAX: usize = 32;
/// Interval at which the service is probed while clients ask for signatures, and the same after a probe without a result.
const PROBE_EVERY: Duration = Duration::from_secs(3600);
const PROBE_AGAIN: Duration = Duration::from_secs(30);
/// How long a client waits for the bucket's first answer to this node, before it is told to try the other buckets.
const FIRST_ANSWER_WITHIN: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Trust {
    /// Only reads are signed, since their signatures cannot do harm to the bucket.
    Unknown,
    Proven,
    Refuted,
}

pub(super) struct KeptBucket {
    pub bucket: Arc<dyn Bucket>,
    pub relays: Semaphore,
    /// With the time of the next probe.
    trust: Mutex<(Trust, Instant)>,
}

impl KeptBucket {
    pub fn new(bucket: Arc<dyn Bucket>) -> Arc<KeptBucket> {
        Arc::new(KeptBucket { bucket, relays: Semaphore::new(RELAYED_MAX), trust: (Trust::Unknown, Instant::now()).into() })
    }

    /// Signs a read of an object, or its creation with these checksums. `None` if the node must carry the request out.
    pub async fn sign(
        self: &Arc<Self>,
        volume: &str,
        name: &str,
        upload: Option<&PartSums>,
    ) -> Result<Option<Presigned>, BucketError> {
        let is_safe = match self.trust(volume) {
            Trust::Unknown => upload.is_none(),
            known => known == Trust::Proven,
        };
        let Some(place) = self.bucket.clone().locate(name).filter(Located::signs).filter(|_| is_safe) else { return Ok(None) };
        if let Ok(signed) = place.presign(upload).await {
            return Ok(Some(signed));
        }
        // A signature needs the bucket's time, which any answer tells. On a slow link the answer comes in time for the client's next attempt.
        let (kept, name) = (self.clone(), name.to_owned());
        let asked = tokio::spawn(async move {
            let _permit = kept.relays.acquire().await;
            kept.bucket.head(&name).await
        });
        let failure = tokio::time::timeout(FIRST_ANSWER_WITHIN, asked).await.ok().and_then(|asked| asked.ok()?.err());
        place.presign(upload).await.map(Some).map_err(|error| failure.unwrap_or(error))
    }

    /// What is known now. Starts a probe if one is due.
    fn trust(self: &Arc<Self>, volume: &str) -> Trust {
        let (trust, due) = &mut *self.trust.locked();
        if *due <= Instant::now() {
            *due = Instant::now() + PROBE_EVERY;
            tokio::spawn(self.clone().probe(volume.to_owned()));
        }
        *trust
    }

    async fn probe(self: Arc<Self>, volume: String) {
        let (flaw, bucket) = (flaw_of_signatures(&self.bucket, &volume).await, self.bucket.url());
        let (trust, due) = &mut *self.trust.locked();
        match flaw {
            Ok(None) => *trust = Trust::Proven,
            Ok(Some(flaw)) if *trust != Trust::Refuted => {
                tracing::warn!(bucket, "the blocks of clients without credentials pass through this node, because {flaw}");
                *trust = Trust::Refuted;
            }
            Ok(Some(_)) => {}
            Err(error) => {
                tracing::info!("it is not known yet whether a bucket keeps to signatures: {error}");
                *due = Instant::now() + PROBE_AGAIN;
            }
        }
    }
}
