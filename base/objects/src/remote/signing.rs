//! Signs single requests for clients without credentials, and finds out whether a service holds their bearers to what was signed.

use super::Located;
use super::bearer::Bearer;
use crate::keeper::{Presigned, SIGNATURE_LIFETIME};
use crate::parts::PartSums;
use crate::{Bucket, BucketError, Connections, patiently};
use bytes::Bytes;
use farshore_macros::boxed;
use hyper::Method;
use std::time::{Duration, SystemTime};

static PROBE: Bytes = Bytes::from_static(b"Farshore tests what the bearer of a signature can do at this service.");
/// The service must refuse a signature that has expired so long ago by this machine's clock.
const CLOCK_ERROR_MAX: Duration = Duration::from_secs(30);

impl Located {
    /// Signs a GET of this object, or a PUT that creates it with these checksums. `None` if this kind of service signs none. Nobody may get
    /// the signature of a PUT before the service has passed [`Located::check_signatures`].
    #[boxed]
    pub async fn presign(&self, upload: Option<&PartSums>) -> Result<Option<Presigned>, BucketError> {
        self.presign_at(upload, SystemTime::now()).await
    }

    /// The bucket is not asked, so a signature must not count as a sign that it accepts the keys.
    async fn presign_at(&self, upload: Option<&PartSums>, at: SystemTime) -> Result<Option<Presigned>, BucketError> {
        let remote = &self.bucket.remote;
        let target = remote.target(&self.name);
        let signing = async { remote.access.first().await.presign(target, upload, at).await };
        tokio::time::timeout(remote.silence, signing)
            .await
            .unwrap_or_else(|_| Err(target.silent(remote.silence)))
            .map_err(|it| it.error())
    }

    /// Tries what the bearer of a signature must not be able to do, and returns why the service's signatures cannot be used, if so. Both places
    /// must never have been used. Their objects are removed afterwards.
    #[boxed]
    pub async fn check_signatures(&self, other: &Located) -> Result<Option<&'static str>, BucketError> {
        if self.presign(None).await?.is_none() {
            return Ok(Some("nodes sign no requests to its kind of service"));
        }
        let flaw = self.find_flaw(other).await;
        for place in [self, other] {
            // A bucket with Object Lock may keep them, and `farshore doctor` removes stale probes.
            let _ = patiently(|| place.bucket.remote.delete(&place.name)).await;
        }
        flaw
    }

    async fn find_flaw(&self, other: &Located) -> Result<Option<&'static str>, BucketError> {
        let (target, sums) = (self.bucket.remote.target(&self.name), PartSums::of(&PROBE));
        let bearer = Bearer::new(self.url(), Connections::default())?;
        let sign = async |place: &Located, upload, at| {
            place.presign_at(upload, at).await?.ok_or_else(|| target.other("the service has stopped to sign requests"))
        };
        // This also shows by which checksum the service verifies uploads.
        other.bucket.remote.put_replace(&other.name, PROBE.clone()).await?;
        let (now, none) = (SystemTime::now(), Bytes::new());
        let (put, get, get_other) =
            (sign(self, Some(&sums), now).await?, sign(self, None, now).await?, sign(other, None, now).await?);
        let expired = sign(other, None, now - SIGNATURE_LIFETIME - CLOCK_ERROR_MAX).await?;
        let source = format!("/{}/{}", other.url().bucket(), other.bucket.remote.target(&other.name).key());
        let renamed = Presigned { url: format!("{}?{}", halves(&get_other).0, halves(&get).1), ..get.clone() };
        let longer = Bytes::from([&PROBE[..], b"!"].concat());
        let copying = with_header(&put, "x-amz-copy-source", Some(source));
        let unconditional = with_header(&put, "if-none-match", None);
        let lengthened = with_header(&put, "content-length", Some(longer.len().to_string()));
        let steps = [
            (Method::GET, &get_other, &none, true, "the service refuses a signed read"),
            (
                Method::GET,
                &expired,
                &none,
                false,
                "the service accepts an expired signature, or the clock of this machine is ahead",
            ),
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
