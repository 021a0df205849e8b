//! Classifies the failure of a request, and retries where that may help.

use crate::BucketError;
use backon::{ExponentialBuilder, Retryable};
use std::error::Error;
use std::future::Future;
use std::io;
use std::time::Duration;

/// Most retries after the first attempt.
const RETRIES_MAX: usize = 3;
/// The first backoff. Retries wait 50, 100 and 200 ms, each with random jitter of up to the same length.
const RETRY_WAIT_MIN: Duration = Duration::from_millis(50);
/// The bucket and the object that a request addresses.
#[derive(Clone, Copy)]
pub struct Target<'a> {
    /// The bucket's URL.
    pub bucket: &'a str,
    /// The common prefix of the keys of all objects of the bucket.
    pub prefix: &'a str,
    pub object: &'a str,
}

/// A failed attempt.
#[derive(Debug)]
pub enum Failure {
    /// An immediate retry may help.
    Again(BucketError),
    /// The service wants fewer requests. A retry may help if it costs little.
    Busy(BucketError),
    /// A retry would not help, or the request has already waited long enough.
    Final(BucketError),
    /// Nothing moved for too long. An immediate retry would only double the wait.
    Silent(BucketError),
    /// A 404 that lacks the service's error code for an absent object. An ingress sends such a 404 while its backend restarts, so a retry
    /// may help.
    Bare404(BucketError),
    /// The condition of a conditional write did not hold.
    Unmet(BucketError),
    /// The bucket does not accept the request's signature. A retry may help with other keys, or with another time.
    Refused(BucketError, Refusal),
}

impl Failure {
    pub(crate) fn error(self) -> BucketError {
        match self {
            Failure::Again(error) | Failure::Busy(error) | Failure::Final(error) => error,
            Failure::Silent(error) | Failure::Bare404(error) => error,
            Failure::Unmet(error) | Failure::Refused(error, _) => error,
        }
    }
}

/// Why a bucket does not accept a signature.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    Keys,
    /// The clocks of this machine and of the bucket differ by too much.
    Clock,
    /// The response does not say why.
    Unspecified,
}

/// Runs `request` until it succeeds, fails for good, or has no retries left.
pub(super) async fn retried<T, F, Fut>(request: F) -> Result<T, BucketError>
where
    F: FnMut() -> Fut,
    Fut: Future<Output = Result<T, Failure>>,
{
    let waits = ExponentialBuilder::default().with_min_delay(RETRY_WAIT_MIN).with_max_times(RETRIES_MAX).with_jitter();
    let answer =
        request.retry(waits).when(|failure| matches!(failure, Failure::Again(_) | Failure::Busy(_) | Failure::Bare404(_))).await;
    answer.map_err(Failure::error)
}

impl Target<'_> {
    /// The object's whole name in its bucket.
    pub fn key(self) -> String {
        format!("{}{}", self.prefix, self.object)
    }

    /// The object's key up to its last slash.
    pub fn directory(self) -> String {
        self.key().trim_end_matches(|c| c != '/').to_owned()
    }

    /// The error for an object that must be brought back from an archive before it can be read. `restore` says how.
    pub fn archived(self, detail: &str, restore: &str) -> Failure {
        let (bucket, object) = (self.bucket.to_owned(), self.object.to_owned());
        Failure::Final(BucketError::Archived { bucket, object, detail: detail.to_owned(), restore: restore.to_owned() })
    }

    /// The error after a silence.
    pub(super) fn silent(self, silence: Duration) -> Failure {
        Failure::Silent(self.unreachable(format!("nothing moved on its connection for {silence:?}")))
    }

    /// The error for an answer whose body ended too early.
    pub fn interrupted(self, error: &(impl Error + 'static)) -> Failure {
        Failure::Again(self.unreachable(format!("the answer was cut off: {}", causes(error))))
    }

    pub fn other(self, detail: impl Into<String>) -> BucketError {
        BucketError::Other { bucket: self.bucket.to_owned(), object: self.object.to_owned(), detail: detail.into() }
    }

    pub fn unreachable(self, detail: String) -> BucketError {
        BucketError::Unreachable { bucket: self.bucket.to_owned(), object: self.object.to_owned(), detail }
    }

    /// Classifies a request that got no whole answer.
    pub fn broken(self, error: &(dyn Error + 'static)) -> Failure {
        if lacks_files(error) {
            return Failure::Again(BucketError::TooManyFiles { bucket: self.bucket.to_owned(), object: self.object.to_owned() });
        }
        let unreachable = self.unreachable(causes(error));
        if is_late(error) { Failure::Final(unreachable) } else { Failure::Again(unreachable) }
    }

    pub fn no_bucket(self) -> Failure {
        Failure::Final(BucketError::NoBucket { bucket: self.bucket.to_owned() })
    }

    pub fn no_object(self) -> Failure {
        Failure::Final(BucketError::NotFound { bucket: self.bucket.to_owned(), object: self.object.to_owned() })
    }

    pub fn expired(self, detail: String) -> Failure {
        Failure::Refused(BucketError::Expired { bucket: self.bucket.to_owned(), detail }, Refusal::Keys)
    }

    pub fn denied(self, detail: String, why: Refusal) -> Failure {
        Failure::Refused(BucketError::Denied { bucket: self.bucket.to_owned(), object: self.object.to_owned(), detail }, why)
    }

    /// Classifies an answer by its HTTP status alone. Callers check their service's own error codes first.
    pub fn status(self, status: u16, detail: String) -> Failure {
        let (bucket, object) = (self.bucket.to_owned(), self.object.to_owned());
        match status {
            301 | 302 | 307 | 308 => Failure::Final(self.other(format!(
                "the service redirects to another address ({detail}), and a signed request cannot follow: write the bucket's own \
                 address and region into its URL, with https if the service wants that"
            ))),
            401 | 403 => self.denied(detail, Refusal::Keys),
            404 => Failure::Bare404(self.unreachable(format!("a 404 that does not say that the object is absent: {detail}"))),
            412 => Failure::Unmet(self.other(detail)),
            429 | 503 => Failure::Busy(BucketError::Throttled { bucket, object }),
            408 | 500 | 502 | 504 => Failure::Again(self.unreachable(detail)),
            507 => Failure::Final(BucketError::Full { bucket, object, detail }),
            _ => Failure::Final(self.other(detail)),
        }
    }
}

/// The messages of an error and its sources, each once. The SDK's own formatting adds whole structures.
pub fn causes(error: &(dyn Error + 'static)) -> String {
    let mut text = error.to_string();
    let mut below = error.source();
    while let Some(cause) = below {
        let message = cause.to_string();
        if !text.contains(&message) {
            text.push_str(": ");
            text.push_str(&message);
        }
        below = cause.source();
    }
    text
}

/// Whether there was no file descriptor for a connection. In that case the request never reached the bucket.
fn lacks_files(error: &(dyn Error + 'static)) -> bool {
    let mut causes = std::iter::successors(Some(error), |&cause| cause.source());
    let code = causes.find_map(|cause| cause.downcast_ref::<io::Error>()?.raw_os_error());
    matches!(code, Some(libc::EMFILE | libc::ENFILE))
}

/// Whether a connection was not made, or was given up, because time ran out.
fn is_late(error: &(dyn Error + 'static)) -> bool {
    let causes = std::iter::successors(Some(error), |&cause| cause.source());
    causes.filter_map(|cause| cause.downcast_ref::<io::Error>()).any(|cause| cause.kind() == io::ErrorKind::TimedOut)
}
