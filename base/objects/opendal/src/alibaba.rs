//! Signs requests to Alibaba's OSS by version 4 of its signature.
//!
//! OpenDAL knows only version 1, which Alibaba does not offer to new buckets. Version 4 needs the bucket's region, so a URL without
//! `region` stays with version 1.

use farshore_objects::{BucketUrl, Credentials};
use http::header::{AUTHORIZATION, HOST};
use http::request::Parts;
use opendal::{Error, ErrorKind};
use reqsign_aliyun_oss::{Credential, RequestSigner, SigningVersion};
use reqsign_core::{Context, SignRequest};

/// What to do if a request with the old signature is refused.
pub(crate) const USE_VERSION_4: &str = "without a `region`, requests carry version 1 of Alibaba's signature, which new buckets \
                                        refuse: add the bucket's region to the URL, such as `region=eu-central-1`";

pub(crate) struct Signer {
    signer: RequestSigner,
    keys: Credential,
}

impl Signer {
    /// `None` if OpenDAL signs the requests of this bucket.
    pub fn of(url: &BucketUrl, credentials: &Credentials) -> Option<Signer> {
        let region = url.options().region.as_deref().filter(|_| url.namespace() == "oss")?;
        // Alibaba's console shows a region as `oss-eu-central-1`, and signatures name it without that prefix.
        let signer = RequestSigner::new(url.bucket()).with_region(region.trim_start_matches("oss-"));
        let keys = Credential {
            access_key_id: credentials.access_key()?.to_owned(),
            access_key_secret: credentials.secret_key()?.to_owned(),
            security_token: credentials.session_token().map(str::to_owned),
            expires_in: None,
        };
        Some(Signer { signer: signer.with_signing_version(SigningVersion::V4), keys })
    }

    /// Replaces OpenDAL's signature.
    pub async fn sign(&self, request: &mut Parts) -> opendal::Result<()> {
        request.headers.remove(AUTHORIZATION);
        // With this header the signature covers the host, and its list of additional headers is never empty.
        if let Some(host) = request.uri.authority().and_then(|host| host.as_str().parse().ok()) {
            request.headers.insert(HOST, host);
        }
        let signed = self.signer.sign_request(&Context::new(), request, Some(&self.keys), None).await;
        signed.map_err(|_| Error::new(ErrorKind::ConfigInvalid, "a request cannot be signed with these credentials"))
    }
}

/// Whether a request carries version 1 of Alibaba's signature.
pub(crate) fn has_version_1(request: &Parts) -> bool {
    request.headers.get(AUTHORIZATION).is_some_and(|signature| signature.as_bytes().starts_with(b"OSS "))
}
