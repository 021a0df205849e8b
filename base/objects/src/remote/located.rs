//! Has a service copy an object between its own buckets (law 16, decision 0143).
//!
//! S3 stores a copy before anybody can compare its checksum, and the caller may die in between. So a copy's metadata never says which
//! checksum the copy has, only which one it should have ([`super::SumNames::COPIED`]). A read verifies the bytes against that. A HEAD
//! reports it only if the service has computed the same.

use super::{Failure, Original, PlainBucket};
use crate::parts::PartSums;
use crate::{BucketError, BucketUrl, ObjectMeta, PutOutcome, patiently};
use bytes::Bytes;
use farshore_macros::boxed;
use farshore_types::BucketKind;

static PROBE: Bytes = Bytes::from_static(b"Farshore tests how this service copies objects.");

/// The place of an object at a service, whether the object exists or not.
#[derive(Debug)]
pub struct Located {
    pub(super) bucket: PlainBucket,
    pub(super) name: String,
}

impl Located {
    /// `None` for the kinds of service that compute no CRC-32C of a copy.
    pub(crate) fn new(bucket: PlainBucket, name: &str) -> Option<Located> {
        let located = Located { bucket: bucket.without_late_retries(), name: name.to_owned() };
        matches!(located.url().kind(), BucketKind::S3 | BucketKind::Gcs).then_some(located)
    }

    pub(super) fn url(&self) -> &BucketUrl {
        &self.bucket.remote.address
    }

    /// Whether both places are at one service.
    pub fn is_beside(&self, other: &Located) -> bool {
        (self.url().kind(), self.url().endpoint()) == (other.url().kind(), other.url().endpoint())
    }

    /// Has the service copy `source` to this place, with this bucket's credentials, unless an object is here. Fails with
    /// [`BucketError::Damaged`] unless the object here then has the length and the checksum of `parts`, and is not archived; that
    /// object stays.
    ///
    /// The service must have passed [`Located::check_copies`].
    #[boxed]
    pub async fn copy_from(&self, source: &Located, parts: &PartSums) -> Result<PutOutcome, BucketError> {
        let (found, outcome) = match self.copy(source, parts).await? {
            Some(copy) => (Some(copy), PutOutcome::Created),
            None => (self.bucket.head(&self.name).await?, PutOutcome::Existed),
        };
        if found.is_some_and(|found| found.size == parts.size() && found.crc32c == Some(parts.crc32c()) && !found.is_archived()) {
            return Ok(outcome);
        }
        let detail = "the service does not confirm that it has the length and the CRC-32C of its source".to_owned();
        Err(BucketError::Damaged { bucket: self.bucket.url().to_owned(), object: self.name.clone(), detail })
    }

    /// The attributes of the new object; `None` if one was here already.
    async fn copy(&self, source: &Located, parts: &PartSums) -> Result<Option<ObjectMeta>, BucketError> {
        let (target, key) = (self.bucket.remote.target(&self.name), source.bucket.remote.target(&source.name).key());
        let original = Original { bucket: source.url().bucket(), key: &key, parts };
        let copy = self.bucket.send(&self.name, |service| async move {
            match service.copy(target, original).await {
                Err(Failure::Unmet(_)) => Ok(None),
                other => other.map(Some),
            }
        });
        copy.await
    }

    /// Fails with the reason unless the service computes the CRC-32C of a copy, and refuses a copy over an object. Both places must never
    /// have been used, and the caller removes their objects afterwards.
    #[boxed]
    pub async fn check_copies(&self, second: &Located) -> Result<(), BucketError> {
        let (target, parts) = (self.bucket.remote.target(&self.name), PartSums::of(&PROBE));
        self.bucket.send(&self.name, |service| async move { service.put_probe(target, &PROBE).await }).await?;
        match second.copy_from(self, &parts).await {
            Err(BucketError::Damaged { .. }) => return Err(target.other("the service does not compute the CRC-32C of a copy")),
            copied => copied?,
        };
        match patiently(|| second.copy(self, &parts)).await? {
            Some(_) => Err(target.other("the service lets a copy replace an object, in spite of its condition")),
            None => Ok(()),
        }
    }
}
