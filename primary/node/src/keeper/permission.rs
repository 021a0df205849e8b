//! Finds out what a call of a client without credentials is about, and whether its token allows it.

use super::{refusal, undecided};
use farshore_codec::Codec;
use farshore_objects::BucketError;
use farshore_objects::keeper::{Call, Ground, Operation, Reply};
use farshore_primary::block_rights::BlockRights;
use farshore_types::{BlockKey, BucketIdentity, RegionId, VolumeRecord};
use std::ops::Range;

/// How the names begin that an operator's token reaches: those of blocks, of the volume's identity and of probes.
const FOR_OPERATORS: [&str; 2] = ["chunks", "farshore_"];
const NEEDS_CREDENTIALS: &str = "a token reaches only its volume's blocks, and no backup; run this on a node's host";

pub(super) enum Permission {
    AsAsked,
    /// Only these bytes of a block may be read, which the node must cut out.
    Pieces(Codec, BlockKey, Vec<Range<u32>>),
    /// An object may be replaced, but only by the block with this checksum.
    Repair {
        crc32c: u32,
    },
}

/// `region` is that whose present bucket the call names. The error is the reply.
pub(super) async fn of(
    rights: &BlockRights,
    (volume, region): (&VolumeRecord, Option<RegionId>),
    call: &Call,
) -> Result<Permission, Reply> {
    let denied = || refusal(call, "the token does not allow this");
    let name = call.object.strip_prefix(&volume.name).and_then(|rest| rest.strip_prefix('/')).ok_or_else(denied)?;
    let (grant, block) = (rights.grant(), BlockKey::parse(name).ok());
    if grant.is_operator {
        let is_keyring =
            matches!(call.operation, Operation::Get(_)) && call.object == farshore_backup::keyring_object(&volume.name);
        // Some services resolve `..` in a name.
        let is_own = FOR_OPERATORS.iter().any(|start| name.starts_with(start)) && !name.contains("..");
        return (is_own || is_keyring).then_some(Permission::AsAsked).ok_or_else(|| refusal(call, NEEDS_CREDENTIALS));
    }
    let is_allowed = match (&call.operation, block, region) {
        (Operation::Get(_) | Operation::Head, None, _) => name == BucketIdentity::OBJECT,
        (Operation::Get(_) | Operation::Head | Operation::Pieces { .. }, Some(block), _) => {
            return to_read(rights, volume, block, call).await;
        }
        (Operation::Create { .. }, Some(block), _) => {
            let session = if let Some(Ground::Session(session)) = call.ground { Some(session) } else { None };
            rights.may_create(block.slice, session).await.map_err(undecided)?
        }
        (Operation::Replace, Some(block), Some(region)) => {
            let crc32c = rights.repair_checksum(region, block).map_err(undecided)?;
            return crc32c.map(|crc32c| Permission::Repair { crc32c }).ok_or_else(denied);
        }
        (Operation::Delete, Some(block), Some(region)) => rights.may_delete(region, block),
        (Operation::List { .. }, ..) => grant.may_work() && name == "chunks/",
        _ => false,
    };
    is_allowed.then_some(Permission::AsAsked).ok_or_else(denied)
}

async fn to_read(rights: &BlockRights, volume: &VolumeRecord, block: BlockKey, call: &Call) -> Result<Permission, Reply> {
    let copy = if let Some(Ground::SourceOf(copy)) = call.ground { Some(copy) } else { None };
    let codec = if volume.encrypted { Codec::Locked } else { Codec::Plain };
    let window = if let Operation::Pieces { window, .. } = &call.operation { window.clone() } else { 0..block.size };
    let pieces = rights.readable((block, window), (volume.block_size, codec.piece_unit(block)), copy).await.map_err(undecided)?;
    let has = |bytes: &Range<u32>| pieces.iter().any(|piece| piece.start <= bytes.start && bytes.end <= piece.end);
    let (bucket, object) = (call.bucket.clone(), call.object.clone());
    match &call.operation {
        Operation::Pieces { needed, .. } if !pieces.is_empty() && needed.iter().all(has) => {
            Ok(Permission::Pieces(codec, block, pieces))
        }
        Operation::Get(_) | Operation::Head if has(&(0..block.size)) => Ok(Permission::AsAsked),
        Operation::Head if !pieces.is_empty() => Ok(Permission::Pieces(codec, block, pieces)),
        Operation::Get(_) if !pieces.is_empty() => Err(Reply::Failed(BucketError::Withheld { bucket, object })),
        // The reader's list of slices may be old. This answer makes it ask for the present one.
        _ => Err(Reply::Refused(BucketError::NotFound { bucket, object })),
    }
}
