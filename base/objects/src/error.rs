//! Errors of buckets. Each names the bucket and the object. Its kind tells the caller what to do. Nodes send them to
//! clients ([`crate::keeper`]), so the order of the variants is part of the wire format.

use farshore_types::{SCHEMES, Scheme};
use serde::{Deserialize, Serialize};

/// A failed operation on a bucket.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum BucketError {
    #[error("{bucket}: there is no object `{object}`")]
    NotFound { bucket: String, object: String },
    #[error(
        "{bucket}: `{object}` exists with other content: {existing_size} bytes of crc32c {existing_crc32c:#010x}, \
         the new content has {size} bytes of crc32c {crc32c:#010x}"
    )]
    Conflict { bucket: String, object: String, existing_size: u64, existing_crc32c: u32, size: u64, crc32c: u32 },
    #[error("{bucket}: no answer about `{object}`: {detail}")]
    Unreachable { bucket: String, object: String, detail: String },
    #[error("{bucket}: access to `{object}` was denied: {detail}; check the credentials and the bucket's policy")]
    Denied { bucket: String, object: String, detail: String },
    #[error("{bucket}: the credentials have expired: {detail}; renew them at their source")]
    Expired { bucket: String, detail: String },
    #[error("{bucket}: this bucket does not exist: create it, or correct the URL")]
    NoBucket { bucket: String },
    #[error(
        "{bucket}: this bucket is in another region, {}: name it in the URL as `region`, or in the topology as `aws_region`",
        .region.as_deref().unwrap_or("which its service does not tell")
    )]
    WrongRegion { bucket: String, region: Option<String> },
    #[error(
        "{bucket}: the service lets several writers create one object, so blocks are not safe there: it must keep the condition \
         `If-None-Match: *`; use another service, or a newer version of this one; at Alibaba's OSS and Tencent's COS, use \
         a bucket that never had versioning"
    )]
    Unconditional { bucket: String },
    #[error("{bucket}: there is no room for `{object}`: {detail}; free some, or raise the bucket's quota")]
    Full { bucket: String, object: String, detail: String },
    #[error("{bucket}: the service throttles requests, this one for `{object}`: try again later")]
    Throttled { bucket: String, object: String },
    #[error("{bucket}: `{object}` is corrupt: its crc32c should be {expected:#010x}, its bytes have {found:#010x}")]
    Corrupt { bucket: String, object: String, expected: u32, found: u32 },
    #[error("{bucket}: `{object}` is damaged: {detail}")]
    Damaged { bucket: String, object: String, detail: String },
    #[error(
        "{bucket}: the service has archived `{object}`, so it cannot be read ({detail}): {restore}, and remove the setting of the \
         bucket that archives objects"
    )]
    Archived { bucket: String, object: String, detail: String, restore: String },
    #[error(
        "{bucket}: no connection for `{object}`: too many files are open on this machine or in this process; see `ulimit -n`"
    )]
    TooManyFiles { bucket: String, object: String },
    #[error("{}", not_opened(.scheme))]
    NotAvailableYet { scheme: String },
    #[error("{bucket}: `{object}`: {detail}")]
    Other { bucket: String, object: String, detail: String },
    #[error(
        "{bucket}: this needs credentials for the bucket, and the token file has none: use a machine with the topology, or a token \
         that was made with `--keys`"
    )]
    NoKeys { bucket: String },
    #[error("{bucket}: the token may read only a part of `{object}`")]
    Withheld { bucket: String, object: String },
    /// Only the opening of a bucket fails with this.
    #[error(transparent)]
    #[serde(skip)]
    BadUrl(#[from] crate::BucketUrlError),
}

fn not_opened(name: &str) -> String {
    match SCHEMES.iter().find(|scheme| scheme.name == name).and_then(|scheme| scheme.kind.feature()) {
        Some(feature) => format!(
            "this program was built without `{name}://` buckets; build it again with `cargo build --release --features {feature}`"
        ),
        None => format!("a client cannot open `{name}://` buckets; write {}", Scheme::forms(|scheme| scheme.opened)),
    }
}

impl BucketError {
    /// Whether the same request may succeed later without intervention. The failed request may have taken effect.
    pub fn is_transient(&self) -> bool {
        matches!(self, BucketError::Unreachable { .. } | BucketError::Throttled { .. } | BucketError::TooManyFiles { .. })
    }

    /// Whether the chain of Amazon's SDK has found no keys. It has no error type for that, and a later search may find some.
    pub fn is_empty_chain(&self) -> bool {
        self.to_string().contains("no credentials found in chain")
    }
}
