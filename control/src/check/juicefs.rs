//! Tells `gc` what is really deleted in a bucket whose blocks of JuiceFS the volume has not adopted (decision 0134).
//!
//! The dropped blocks of JuiceFS pass through the deletion queue like all others, but their objects stay. The cluster does not know
//! that, so it is told which ids to leave out. A listing of the volume's own objects shows what is gone, also with nodes that cannot do so.

use crate::deployment::storage::{bucket_error, open_bucket};
use crate::observe::Observer;
use crate::{Deployment, Error};
use farshore_objects::Bucket;
use farshore_objects::foreign::Link;
use farshore_types::BlockKey;
use farshore_types::load::LoadState;
use farshore_types::topology::RegionSpec;
use farshore_wire::admin::AdminCall;
use farshore_wire::view::Amount;
use std::ops::Range;
use std::sync::Arc;

/// Most objects of one page of a listing.
const PAGE: usize = 1000;

/// Whether the volume was loaded from a dump.
pub(super) async fn was_loaded(deployment: &Deployment, observer: &Observer) -> Result<bool, Error> {
    let state: Option<LoadState> = observer.caller.call_primary(&deployment.context, &AdminCall::LoadState).await?.try_into()?;
    Ok(state.is_some())
}

/// A bucket in which a volume reads blocks that still belong to JuiceFS.
pub(super) struct Unadopted<'a> {
    bucket: Arc<dyn Bucket>,
    region: &'a RegionSpec,
    volume: &'a str,
    /// The ids of the slices of JuiceFS.
    pub ids: Range<u64>,
}

impl<'a> Unadopted<'a> {
    /// `None` if the volume may delete all its blocks in this region.
    pub async fn of(deployment: &Deployment, region: &'a RegionSpec, volume: &'a str) -> Result<Option<Self>, Error> {
        let bucket = open_bucket(&deployment.dir, &deployment.topology, region).await?;
        let link = Link::read(&*bucket, volume).await.map_err(|error| bucket_error(region, &error))?;
        Ok(link.filter(|link| !link.juicefs.is_adopted).map(|link| Unadopted { bucket, region, volume, ids: link.juicefs.ids }))
    }

    /// The blocks that the volume itself has stored in the bucket.
    pub async fn own_blocks(&self) -> Result<Amount, Error> {
        // With a final slash, the listing would have the blocks of JuiceFS too.
        let (prefix, mut after, mut all) = (format!("{}/chunks", self.volume), None, Amount::default());
        loop {
            let listed = self.bucket.list(&prefix, after.as_deref(), PAGE).await;
            let mut page = listed.map_err(|error| bucket_error(self.region, &error))?;
            for block in page.objects.iter().filter_map(|object| BlockKey::parse(object.name.split_once('/')?.1).ok()) {
                all = Amount { blocks: all.blocks + 1, bytes: all.bytes + u64::from(block.size) };
            }
            after = page.objects.pop().filter(|_| page.more).map(|last| last.name);
            if after.is_none() {
                return Ok(all);
            }
        }
    }
}
