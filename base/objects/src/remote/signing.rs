//! Signs single requests for clients without credentials, and finds out whether a service holds their bearers to what was signed.

use super::Located;
use super::bearer::Bearer;
use crate::keeper::{Presigned, SIGNATURE_LIFETIME};
use crate::parts::PartSums;
use crate::{Bucket, BucketError, Connections, patiently};
use bytes::Bytes;
use farshore_macros::boxed;
use farshore_types::BucketKind;
use hyper::Method;
use std::time::Duration;

static PROBE: Bytes = Bytes::from_static(b"Farshore tests what the bearer of a signature can do at this service.");
/// The service must refuse a signature that has expired so long ago.
const EXPIRED_FOR: Duration = Duration::from_secs(30);

impl Located {
    /// Whether requests to this kind of service can be signed.
    pub fn signs(&self) -> bool {
        self.url().kind() == BucketKind::S3
    }

    /// Signs a GET of this object, or a PUT that creates it with these checksums. The service's own clock counts, so this fails until the
    /// service has answered some request. Nobody may get the signature of a PUT before the service has passed [`Located::check_signatures`].
    #[boxed]
    pub async fn presign(&self, upload: Option<&PartSums>) -> Result<Presigned, BucketError> {
        self.presign_aged(upload, Duration::ZERO).await
    }

    /// The bucket is not asked, so a signature must not count as a sign that it accepts the keys.
    async fn presign_aged(&self, upload: Option<&PartSums>, age: Duration) -> Result<Presigned, BucketError> {
        let remote = &self.bucket.remote;
        let target = remote.target(&self.name);
        let signing = async { remote.access.first().await.presign(target, upload, age).await };
        tokio::time::timeout(remote.silence, signing)
            .await
            .unwrap_or_else(|_| Err(target.silent(remote.silence)))
            .map_err(|it| it.error())
    }

    /// Tries what the bearer of a signature must not be able to do, and returns why the service's signatures cannot be used, if so. Both places
    /// must never have been used. Their objects are removed afterwards.
    #[boxed]
    pub async fn check_signatures(&self, other: &Located) -> Result<Option<&'static str>, BucketError> {
        let flaw = self.find_flaw(other).await;
        for place in [self, other] {
            // A bucket with Object Lock may keep them, and `farshore doctor` removes stale probes.
            let _ = patiently(|| place.bucket.remote.delete(&place.name)).await;
        }
        flaw
    }

    async fn find_flaw(&self, other: &Located) -> Result<Option<&'static str>, BucketError> {
        let (bearer, sums, none) = (Bearer::new(self.url(), Connections::default())?, PartSums::of(&PROBE), Bytes::new());
        // This also shows by which checksum the service verifies uploads.
        other.bucket.remote.put_replace(&other.name, PROBE.clone()).await?;
        // The places may lie in two shards, each of which must have told its time.
        self.bucket.head(&self.name).await?;
        let (put, get, get_other) = (self.presign(Some(&sums)).await?, self.presign(None).await?, other.presign(None).await?);
        let expired = other.presign_aged(None, SIGNATURE_LIFETIME + EXPIRED_FOR).await?;
        let source = format!("/{}/{}", other.url().bucket(), other.bucket.remote.target(&other.name).key());
        let renamed = Presigned { url: format!("{}?{}", halves(&get_other).0, halves(&get).1), ..get.clone() };
        let longer = Bytes::from([&PROBE[..], b"!"].concat());
        let copying = with_header(&put, "x-amz-copy-source", Some(source));
        let unconditional = with_header(&put, "if-none-match", None);
        let lengthened = with_header(&put, "content-length", Some(longer.len().to_string()));
        let steps = [
            (Method::GET, &get_other, &none, true, "the service refuses a signed read"),
            (Method::GET, &expired, &none, false, "the service accepts an expired signature"),
            (Method::GET, &renamed, &none, false, "the service accepts a signature for another object"),
            (Method::DELETE, &get_other, &none, false, "the service accepts a signature for another method"),
            (Method::PUT, &copying, &PROBE, false, "the service lets the bearer of a signed upload copy another object"),
            (Method::PUT, &lengthened, &longer, false, "the service accepts a signed upload of another length"),
            (Method::PUT, &unconditional, &PROBE, false, "the service accepts a signed upload without its condition"),
            (Method::PUT, &put, &PROBE, true, "the service refuses a signed upload"),
            (Method::PUT, &put, &PROBE, false, "the service lets a signed upload replace an object"),
        ];
        for (method, request, body, is_allowed, flaw) in steps {
            if bearer.send(&self.name, (method, request), None, body).await?.status().is_success() != is_allowed {
                return Ok(Some(flaw));
            }
        }
        Ok(None)
    }
}

/// A request's URL before and after its `?`.
fn halves(request: &Presigned) -> (&str, &str) {
    request.url.split_once('?').unwrap_or((&request.url, ""))
}

/// The request with another value of a header, or without the header.
fn with_header(request: &Presigned, name: &str, value: Option<String>) -> Presigned {
    let others = request.headers.iter().filter(|(other, _)| other != name).cloned();
    Presigned { headers: others.chain(value.map(|value| (name.to_owned(), value))).collect(), ..request.clone() }
}
