//! Chooses the keys for each attempt, and decides what to do after a refusal.
//!
//! A refused request is retried once if newer keys exist by then, in their file or in the SDK's credential chain. A request that is refused
//! for clock skew is retried once as well. Clients sign with the time of the bucket's last response, even if that was a refusal.

use super::rotation::Rotation;
use super::{Failure, Refusal, Service};
use crate::{BucketError, Credentials, KeyKind, Keys};
use farshore_types::Locked;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

/// Shortest time between two searches of the SDK's chain for other keys, which may ask the machine's cloud.
const CHAIN_EVERY: Duration = Duration::from_secs(10);

/// A client, and the keys that it signs with.
#[derive(Clone)]
struct Signer {
    service: Arc<dyn Service>,
    credentials: Arc<Credentials>,
    made: Instant,
}

impl PartialEq for Signer {
    fn eq(&self, other: &Signer) -> bool {
        Arc::ptr_eq(&self.service, &other.service)
    }
}

pub(super) struct Access {
    keys: Keys,
    /// The latest keys for which a client was made, or could not be made. This lock is held while a client is built.
    adopted: tokio::sync::Mutex<Arc<Credentials>>,
    signers: Mutex<Rotation<Signer>>,
}

/// Whether a request was already retried for possible clock skew. Only one such retry helps.
#[derive(Default)]
pub(super) struct ClockRetry(AtomicBool);

impl Access {
    pub fn new(service: Arc<dyn Service>, credentials: Credentials) -> Access {
        let keys = Keys::new(credentials);
        let credentials = keys.known();
        let signer = Signer { service, credentials: credentials.clone(), made: Instant::now() };
        Access { keys, adopted: credentials.into(), signers: Mutex::new(Rotation::new(signer)) }
    }

    fn lock(&self) -> MutexGuard<'_, Rotation<Signer>> {
        self.signers.locked()
    }

    /// Makes one attempt. During a rotation, a request that is refused with one key is sent with the other at once.
    pub async fn attempt<T, F>(&self, clock_retry: &ClockRetry, request: impl Fn(Arc<dyn Service>) -> F) -> Result<T, Failure>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        self.keys.present().await;
        self.adopt().await;
        let signers = self.lock().order(Instant::now());
        let mut refusals = Vec::new();
        for signer in signers {
            match request(signer.service.clone()).await {
                Err(Failure::Refused(error, why)) => refusals.push((signer, error, why)),
                Err(silent @ Failure::Silent(_)) => {
                    self.search_again(&signer).await;
                    return Err(silent);
                }
                ended => {
                    let is_served = matches!(ended, Ok(_) | Err(Failure::Final(BucketError::NotFound { .. })));
                    if is_served && self.lock().accepted(&signer, !refusals.is_empty(), Instant::now()) {
                        let file = signer.credentials.file();
                        tracing::warn!(
                            ?file,
                            "the bucket refuses the new credentials in this file, so the previous ones stay in use"
                        );
                    }
                    return ended;
                }
            }
        }
        // The error names the newest keys, because the operator finds only those in the file.
        let (signer, error, why) = refusals.into_iter().max_by_key(|(signer, ..)| signer.made).expect("there is always a signer");
        Err(self.refused(&signer, error, why, clock_retry).await)
    }

    /// The client whose keys a request would try first.
    pub async fn first(&self) -> Arc<dyn Service> {
        self.keys.present().await;
        self.adopt().await;
        self.lock().order(Instant::now()).swap_remove(0).service
    }

    /// Makes a client for the latest keys if they are new. Reads the keys under the lock, so that a slow caller cannot restore older keys.
    async fn adopt(&self) {
        let mut adopted = self.adopted.lock().await;
        let credentials = self.keys.known();
        if !Arc::ptr_eq(&adopted, &credentials) {
            self.renew(credentials.clone()).await;
            *adopted = credentials;
        }
    }

    async fn renew(&self, credentials: Arc<Credentials>) {
        let present = self.lock().present().service.clone();
        match present.with_keys(&credentials).await {
            Ok(service) => self.lock().rotate(Signer { service, credentials, made: Instant::now() }),
            Err(why) => tracing::warn!(file = ?credentials.file(), "the previous credentials stay in use: {why}"),
        }
    }

    /// Decides whether a request that the bucket has refused is sent again.
    async fn refused(&self, signer: &Signer, error: BucketError, why: Refusal, clock_retry: &ClockRetry) -> Failure {
        let may_be_late = why != Refusal::Keys && !clock_retry.0.swap(true, Ordering::Relaxed);
        let has_others = why != Refusal::Clock && self.has_others(signer).await;
        let error = if why == Refusal::Clock { error } else { name_key(error, &signer.credentials) };
        if may_be_late || has_others { Failure::Again(error) } else { Failure::Final(error) }
    }

    /// Looks for newer keys than those of `refused`.
    async fn has_others(&self, refused: &Signer) -> bool {
        self.keys.reload().await;
        self.adopt().await;
        self.search_again(refused).await;
        self.lock().present() != refused
    }

    /// Replaces a client that fetches its own keys or tokens. A credential chain caches the keys that it found. Google's SDK asks for no
    /// further token once it was refused one, and waits for ever for an issuer that does not answer.
    async fn search_again(&self, failed: &Signer) {
        if failed.credentials.is_chain() || *failed.credentials.kind() == KeyKind::GoogleFile {
            let _making = self.adopted.lock().await;
            let is_present = self.lock().present() == failed;
            if is_present && failed.made.elapsed() >= CHAIN_EVERY {
                self.renew(failed.credentials.clone()).await;
            }
        }
    }
}

/// Says which key was refused, and where it came from.
fn name_key(error: BucketError, credentials: &Credentials) -> BucketError {
    let key = credentials.access_key().map_or("that the cloud's own chain has found".to_owned(), str::to_owned);
    let file = credentials.file().map_or(String::new(), |file| format!(" of {}", file.display()));
    let name = |detail| match credentials.is_anonymous() {
        true => format!("the bucket does not allow this without credentials: {detail}"),
        false => format!("the bucket refuses the key {key}{file}: {detail}"),
    };
    match error {
        BucketError::Denied { bucket, object, detail } => BucketError::Denied { bucket, object, detail: name(detail) },
        BucketError::Expired { bucket, detail } => BucketError::Expired { bucket, detail: name(detail) },
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::remote::{Listed, Listing, Target, Upload};
    use crate::{LifecycleRule, ObjectMeta, Tag};
    use bytes::Bytes;
    use std::ops::Range;

    struct Mute;

    #[async_trait::async_trait]
    impl Service for Mute {
        async fn with_keys(&self, _: &Credentials) -> Result<Arc<dyn Service>, String> {
            Ok(Arc::new(Mute))
        }

        async fn fetch(&self, target: Target<'_>, _: Option<Range<u64>>) -> Result<(Bytes, ObjectMeta), Failure> {
            Err(target.silent(Duration::ZERO))
        }

        async fn head(&self, target: Target<'_>) -> Result<ObjectMeta, Failure> {
            Err(target.silent(Duration::ZERO))
        }

        async fn put(&self, target: Target<'_>, _: Upload<'_>) -> Result<Tag, Failure> {
            Err(target.silent(Duration::ZERO))
        }

        async fn delete(&self, target: Target<'_>) -> Result<(), Failure> {
            Err(target.silent(Duration::ZERO))
        }

        async fn list(&self, target: Target<'_>, _: Listing<'_>) -> Result<Listed, Failure> {
            Err(target.silent(Duration::ZERO))
        }

        async fn lifecycle_rules(&self, target: Target<'_>) -> Result<Option<Vec<LifecycleRule>>, Failure> {
            Err(target.silent(Duration::ZERO))
        }
    }

    async fn is_renewed_after_silence(credentials: Credentials, made: Instant) -> bool {
        let access = Access::new(Arc::new(Mute), credentials);
        let first = Signer { made, ..access.lock().present().clone() };
        *access.lock() = Rotation::new(first.clone());
        let target = Target { bucket: "gs://b", prefix: "", object: "o" };
        access.attempt(&ClockRetry::default(), |service| async move { service.head(target).await }).await.unwrap_err();
        *access.lock().present() != first
    }

    #[tokio::test]
    async fn a_silence_renews_a_chain_unless_that_is_new() {
        let (old, new) = (Instant::now() - CHAIN_EVERY, Instant::now() + 1000 * CHAIN_EVERY);
        assert!(is_renewed_after_silence(Credentials::chain(), old).await);
        assert!(!is_renewed_after_silence(Credentials::chain(), new).await);
        assert!(!is_renewed_after_silence(Credentials::new("a", "b"), old).await);
    }
}
