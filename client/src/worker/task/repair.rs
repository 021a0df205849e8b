//! Judges the object that a bucket has under a block's name, and replaces one that is damaged or archived (law 16).
//!
//! An object is replaced only by verified bytes that were just read, so the only copy of a block is never given up.

use crate::buckets::site::Site;
use bytes::Bytes;
use farshore_objects::{BucketError, ObjectMeta, PutOutcome, Tier};
use futures::stream::{self, StreamExt, TryStreamExt};

/// Most objects of a listing whose tier is asked for at once.
const HEADS_MAX: usize = 32;

/// What a bucket has of a block.
pub(super) enum Found {
    Intact {
        length: u32,
        crc32c: u32,
    },
    /// No object, or a damaged one.
    Nothing,
    /// The service refuses to read it, with this error.
    Archived(BucketError),
}

/// Reads an object that may be damaged. One that is restored from an archive is written again, because a restored copy expires.
pub(super) async fn examine(target: &Site, name: &str, expected: u32) -> Result<Found, BucketError> {
    match target.bucket.get(name).await {
        Ok((data, meta)) if crc32c::crc32c(&data) == expected => {
            let length = data.len() as u32;
            if meta.is_archived() {
                target.bucket.put_replace(name, data).await?;
            }
            Ok(Found::Intact { length, crc32c: expected })
        }
        Ok(_) | Err(BucketError::NotFound { .. } | BucketError::Corrupt { .. } | BucketError::Damaged { .. }) => {
            Ok(Found::Nothing)
        }
        Err(error @ BucketError::Archived { .. }) => Ok(Found::Archived(error)),
        Err(error) => Err(error),
    }
}

/// Whether the bucket answers that its object is damaged or archived. An absent one may still be owed.
pub(super) async fn is_spoiled(site: &Site, name: &str, expected: u32) -> bool {
    match site.bucket.get(name).await {
        Ok((data, _)) => crc32c::crc32c(&data) != expected,
        Err(error) => matches!(error, BucketError::Corrupt { .. } | BucketError::Damaged { .. } | BucketError::Archived { .. }),
    }
}

/// Stores a block. The target verifies the checksum, or compares it with that of the object which it has. An object that should have this
/// very checksum is replaced if it is archived, or if the service has copied it from a damaged source.
pub(super) async fn store(target: &Site, name: &str, data: Bytes, crc32c: u32) -> Result<(), BucketError> {
    let stored = target.bucket.put_new(name, data.clone(), crc32c).await;
    let is_useless = match &stored {
        Err(BucketError::Conflict { .. }) => {
            matches!(target.bucket.get(name).await, Err(BucketError::Corrupt { expected, .. }) if expected == crc32c)
        }
        Ok(PutOutcome::Existed) => target.bucket.head(name).await?.is_archived(),
        Err(BucketError::Archived { .. }) => target.bucket.head(name).await?.crc32c == Some(crc32c),
        _ => false,
    };
    if is_useless { farshore_objects::replace(&*target.bucket, name, data).await } else { stored.map(drop) }
}

/// Asks for the tiers that a listing leaves open.
pub(super) async fn with_tiers(site: &Site, objects: Vec<ObjectMeta>) -> Result<Vec<ObjectMeta>, BucketError> {
    let ask = |object: ObjectMeta| async move {
        if object.tier != Tier::Unknown {
            return Ok(object);
        }
        match site.bucket.head(&object.name).await {
            // The listing may be older than any deletion.
            Err(BucketError::NotFound { .. }) => Ok(object),
            found => Ok(ObjectMeta { tier: found?.tier, ..object }),
        }
    };
    stream::iter(objects).map(ask).buffered(HEADS_MAX).boxed().try_collect().await
}

#[cfg(all(test, feature = "s3"))]
mod tests {
    use super::*;
    use crate::counters::Counters;
    use farshore_objects::conformance::canned::{answer, serve};
    use farshore_objects::{BucketUrl, Credentials, open};
    use std::sync::Arc;

    #[tokio::test]
    async fn law_15_a_listing_asks_for_the_tiers_that_it_leaves_open() {
        let address = serve(|head| match head.split([' ', '?']).nth(1) {
            Some("/shore/gone") => answer("404 Not Found", "", ""),
            Some("/shore/read") => answer("200 OK", "", ""),
            _ => answer("200 OK", "x-amz-archive-status: DEEP_ARCHIVE_ACCESS\r\n", ""),
        });
        let url = BucketUrl::parse(&format!("s3+http://{}/shore", address.await)).unwrap();
        let bucket = open(&url, Some(Credentials::new("a", "b"))).await.unwrap();
        let site = Site::new("one", bucket, "demo", Arc::new(Counters::new("one")));
        let listed = [("gone", Tier::Unknown), ("known", Tier::Online), ("read", Tier::Unknown), ("unread", Tier::Unknown)];
        let listed = listed.map(|(name, tier)| ObjectMeta { tier, ..ObjectMeta::plain(name, 1, None, None) });
        let found = with_tiers(&site, listed.to_vec()).await.unwrap();
        assert_eq!(Vec::from_iter(found.iter().map(ObjectMeta::is_archived)), [false, false, false, true]);
    }
}
