//! Carries out the requests that a node does not sign.

use super::kept_bucket::KeptBucket;
use super::permission::Permission;
use bytes::Bytes;
use farshore_objects::keeper::{Call, Operation, Reply, SMALL_BYTES};
use farshore_objects::parts::{PartSums, covering};
use farshore_objects::{Bucket, BucketError, ObjectMeta, check_data};
use farshore_types::BlockKey;
use std::ops::Range;
use std::time::Duration;

/// Most objects in one page of a listing.
const LISTED_MAX: usize = 1000;
/// After so long, the client of a small block gets a signature instead. It can then turn to another bucket if this one is silent.
const SMALL_WITHIN: Duration = Duration::from_millis(250);

/// Carries out a call that is allowed as it is and could be signed, if its block is small and that succeeds soon.
pub(super) async fn if_small(kept: &KeptBucket, call: &Call, data: &Bytes) -> Option<(Reply, Bytes)> {
    let block = BlockKey::parse(call.object.split_once('/')?.1).ok()?;
    let is_small = match call.operation {
        Operation::Get(_) | Operation::Head => block.size as usize <= SMALL_BYTES,
        Operation::Create { size, .. } => size == data.len() as u64,
        _ => false,
    };
    let _permit = is_small.then(|| kept.relays.try_acquire().ok())??;
    tokio::time::timeout(SMALL_WITHIN, carry_out(&*kept.bucket, call.clone(), data.clone(), Permission::AsAsked)).await.ok()?.ok()
}

pub(super) async fn carry_out(
    bucket: &dyn Bucket,
    call: Call,
    data: Bytes,
    permission: Permission,
) -> Result<(Reply, Bytes), BucketError> {
    let name = &call.object;
    let without_content = |reply| (reply, Bytes::new());
    let damaged = |detail: String| BucketError::Damaged { bucket: bucket.url().to_owned(), object: name.clone(), detail };
    match (call.operation, permission) {
        (Operation::Pieces { object: (length, crc32c), .. }, Permission::Pieces(codec, block, pieces)) => {
            if length == block.size
                && !codec.is_encrypted()
                && let Some(content) = cut_from_parts(bucket, name, (block, crc32c), &pieces).await?
            {
                return Ok((Reply::Pieces(pieces), content));
            }
            let (stored, _) = bucket.get(name).await?;
            check_data(bucket.url(), name, &stored, crc32c)?;
            let content = codec.cut(block, crc32c, &stored, &pieces).map_err(|error| damaged(error.to_string()))?;
            Ok((Reply::Pieces(pieces), content))
        }
        // The checksums of the parts would tell of other files' bytes.
        (_, Permission::Pieces(..)) => Ok(without_content(Reply::Object(ObjectMeta { parts: None, ..bucket.head(name).await? }))),
        (_, Permission::Repair { crc32c }) => repair(bucket, name, data, crc32c).await.map(|()| without_content(Reply::Done)),
        (Operation::Get(None), _) => bucket.get(name).await.map(|(data, meta)| (Reply::Object(meta), data)),
        (Operation::Get(Some(range)), _) => bucket.get_range(name, range).await.map(|(data, meta)| (Reply::Object(meta), data)),
        (Operation::Head | Operation::Pieces { .. }, _) => bucket.head(name).await.map(Reply::Object).map(without_content),
        (Operation::Create { size, sums }, _) => {
            let crc32c = PartSums::from_stored(size, sums).map_or(0, |sums| sums.crc32c());
            bucket.put_new(name, data, crc32c).await.map(Reply::Stored).map(without_content)
        }
        (Operation::Replace, _) => bucket.put_replace(name, data).await.map(|()| without_content(Reply::Done)),
        (Operation::Delete, _) => bucket.delete(name).await.map(|()| without_content(Reply::Done)),
        (Operation::List { after, limit }, _) => {
            bucket.list(name, after.as_deref(), limit.clamp(1, LISTED_MAX)).await.map(Reply::Listed).map(without_content)
        }
    }
}

/// Cuts pieces out of those parts of a block that have them. `None` if the whole object must be read, as one that is encoded must.
async fn cut_from_parts(
    bucket: &dyn Bucket,
    name: &str,
    (block, crc32c): (BlockKey, u32),
    pieces: &[Range<u32>],
) -> Result<Option<Bytes>, BucketError> {
    let (size, Some((first, last))) = (u64::from(block.size), pieces.first().zip(pieces.last())) else { return Ok(None) };
    let parts = covering(size, &(first.start.into()..last.end.into()));
    if parts == (0..size) || block.slice.is_foreign_encoded() {
        return Ok(None);
    }
    let (data, meta) = match bucket.get_range(name, parts.clone()).await {
        Err(BucketError::Other { .. }) => return Ok(None),
        answer => answer?,
    };
    let fits = |sums: PartSums| sums.are_of(block.size, crc32c) && sums.verify(parts.start, &data);
    let is_verified = data.len() as u64 == parts.end - parts.start && meta.parts.is_some_and(fits);
    let shifted = pieces.iter().map(|piece| piece.start - parts.start as u32..piece.end - parts.start as u32);
    Ok(is_verified.then(|| farshore_codec::joined(&data, shifted)))
}

/// Replaces an object for a worker. Anybody can make other bytes with the same CRC, so an object that is intact keeps its own.
async fn repair(bucket: &dyn Bucket, name: &str, data: Bytes, crc32c: u32) -> Result<(), BucketError> {
    use BucketError::{Archived, Corrupt, Damaged, NotFound};
    check_data(bucket.url(), name, &data, crc32c)?;
    let data = match bucket.get(name).await {
        Ok((present, _)) if crc32c::crc32c(&present) == crc32c => present,
        Ok(_) | Err(NotFound { .. } | Corrupt { .. } | Damaged { .. } | Archived { .. }) => data,
        Err(error) => return Err(error),
    };
    farshore_objects::replace(bucket, name, data).await
}
