//! Carries out the requests that a node does not sign.

use super::permission::Permission;
use bytes::Bytes;
use farshore_codec::Codec;
use farshore_objects::keeper::{Call, Operation, Reply};
use farshore_objects::parts::PartSums;
use farshore_objects::{Bucket, BucketError, ObjectMeta};

/// Most objects in one page of a listing.
const LISTED_MAX: usize = 1000;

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
        (Operation::Pieces { crc32c, .. }, Permission::Pieces(block, pieces)) => {
            let (stored, _) = bucket.get(name).await?;
            verify(bucket, name, &stored, crc32c)?;
            let whole = Codec::Plain.decode(block, crc32c, &stored).map_err(|error| damaged(error.to_string()))?;
            let content = Vec::from_iter(pieces.iter().map(|piece| &whole[piece.start as usize..piece.end as usize])).concat();
            Ok((Reply::Pieces(pieces), content.into()))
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

fn verify(bucket: &dyn Bucket, name: &str, data: &[u8], expected: u32) -> Result<(), BucketError> {
    let found = crc32c::crc32c(data);
    (found == expected).then_some(()).ok_or_else(|| BucketError::Corrupt {
        bucket: bucket.url().to_owned(),
        object: name.to_owned(),
        expected,
        found,
    })
}

/// Replaces an object for a worker. Anybody can make other bytes with the same CRC, so an object that is intact keeps its own.
async fn repair(bucket: &dyn Bucket, name: &str, data: Bytes, crc32c: u32) -> Result<(), BucketError> {
    use BucketError::{Archived, Corrupt, Damaged, NotFound};
    verify(bucket, name, &data, crc32c)?;
    let data = match bucket.get(name).await {
        Ok((present, _)) if crc32c::crc32c(&present) == crc32c => present,
        Ok(_) | Err(NotFound { .. } | Corrupt { .. } | Damaged { .. } | Archived { .. }) => data,
        Err(error) => return Err(error),
    };
    farshore_objects::replace(bucket, name, data).await
}
