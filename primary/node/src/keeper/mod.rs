//! Serves the clients that have no credentials of a bucket (law 31): signs a single read or creation for them, or else carries it out.
//!
//! The node opens only buckets that the volume's record has and its own topology names, so no caller can make it send credentials elsewhere.

pub(crate) mod exposure;
mod kept_bucket;
mod permission;
mod relay;

use bytes::Bytes;
use farshore_control::Deployment;
use farshore_control::internal::connect::declared_keys;
use farshore_objects::keeper::{Call, Operation, Reply};
use farshore_objects::parts::PartSums;
use farshore_objects::{BucketError, BucketUrl};
use farshore_primary::block_rights::{self, BlockRights};
use farshore_types::{Locked, RegionId, VolumeRecord};
use farshore_wire::{MAX_OBJECT_MESSAGE_BYTES, decode, encode};
use kept_bucket::KeptBucket;
use permission::Permission;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

/// What a call returns. An error is a reply too.
type Answered = Result<(Reply, Bytes), Reply>;

struct Keeper {
    deployment: Deployment,
    node: String,
    /// By their addresses in the volume's record.
    buckets: Mutex<BTreeMap<String, Arc<KeptBucket>>>,
}

/// The keeper for one group of the node `node`.
pub(crate) fn of(deployment: &Deployment, node: &str) -> block_rights::Keeper {
    let keeper = Arc::new(Keeper { deployment: deployment.clone(), node: node.to_owned(), buckets: Mutex::default() });
    Arc::new(move |rights, call, data| {
        let keeper = keeper.clone();
        Box::pin(async move {
            let (reply, data) = keeper.answer(&rights, &call, data).await.unwrap_or_else(|reply| (reply, Bytes::new()));
            (encode(&reply), data)
        })
    })
}

fn refusal(call: &Call, detail: impl Into<String>) -> Reply {
    Reply::Refused(BucketError::Other { bucket: call.bucket.clone(), object: call.object.clone(), detail: detail.into() })
}

fn undecided(why: impl ToString) -> Reply {
    Reply::Undecided(why.to_string())
}

/// The address under which the record has a bucket, and its region unless it was replaced.
fn recorded<'a>(volume: &'a VolumeRecord, url: &str) -> Option<(&'a str, Option<RegionId>)> {
    let present = volume.present().map(|region| (region.address.as_str(), Some(region.id)));
    let former = volume.present().flat_map(|region| &region.former).map(|former| (former.address.as_str(), None));
    let is_same = |address| matches!([url, address].map(BucketUrl::parse), [Ok(one), Ok(other)] if one.has_location_of(&other));
    present.chain(former).find(|(address, _)| *address == url || is_same(address))
}

impl Keeper {
    async fn answer(&self, rights: &BlockRights, call: &[u8], data: Bytes) -> Answered {
        let call: Call = decode(call).map_err(undecided)?;
        let volume = rights.volume().map_err(undecided)?.ok_or_else(|| undecided("its cluster does not have the volume yet"))?;
        let (address, region) = recorded(&volume, &call.bucket).ok_or_else(|| refusal(&call, "the volume has no such bucket"))?;
        let permission = permission::of(rights, (&volume, region), &call).await?;
        let kept = self.bucket(address, &call).await?;
        if call.wants_signature && matches!(permission, Permission::AsAsked) {
            if region.is_some_and(|region| rights.is_beside(&volume, region))
                && let Some(done) = relay::if_small(&kept, &call, &data).await
            {
                return Ok(done);
            }
            let upload = match &call.operation {
                Operation::Get(_) | Operation::Head => None,
                Operation::Create { size, sums } if *size <= MAX_OBJECT_MESSAGE_BYTES as u64 => Some(
                    PartSums::from_stored(*size, sums.clone())
                        .ok_or_else(|| refusal(&call, "its checksums do not fit its length"))?,
                ),
                _ => return Err(refusal(&call, "no signature allows this")),
            };
            match kept.sign(&volume.name, &call.object, upload.as_ref()).await.map_err(Reply::Failed)? {
                Some(signed) => return Ok((Reply::Signed(signed), Bytes::new())),
                None if upload.is_some() => return Ok((Reply::Unsigned, Bytes::new())),
                None => {}
            }
        }
        let _permit = kept.relays.acquire().await.expect("the semaphore is never closed");
        relay::carry_out(&*kept.bucket, call, data, permission).await.map_err(Reply::Failed)
    }

    async fn bucket(&self, address: &str, call: &Call) -> Result<Arc<KeptBucket>, Reply> {
        if let Some(known) = self.buckets.locked().get(address) {
            return Ok(known.clone());
        }
        let url = BucketUrl::parse(address).map_err(|error| refusal(call, error.to_string()))?;
        let keys = declared_keys(&self.deployment, &url).ok_or_else(|| {
            let detail = format!("the host of {} has no credentials for this bucket; see `farshore doctor`", self.node);
            Reply::Refused(BucketError::Denied { bucket: call.bucket.clone(), object: call.object.clone(), detail })
        })?;
        let bucket = farshore_objects::open(&url, Some(keys)).await.map_err(|error| refusal(call, error.to_string()))?;
        Ok(self.buckets.locked().entry(address.to_owned()).or_insert_with(|| KeptBucket::new(bucket)).clone())
    }
}
