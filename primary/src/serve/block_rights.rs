//! Decides what a token may do with the volume's blocks, for clients that have no credentials of a bucket (law 31).
//!
//! This crate reaches no bucket. Whoever runs the node gives it a [`Keeper`], which asks [`BlockRights`] before it signs or relays a request.

use super::access::Principal;
use crate::ProposeError;
use crate::machine::state::Stopped;
use crate::node::Node;
use crate::zones::claims::Claim;
use crate::zones::errand::Errand;
use farshore_meta::WHOLE_SLICE;
use farshore_types::{Access, BlockKey, Grant, RegionId, SessionId, SliceId, TokenId, VolumeRecord};
use futures::future::BoxFuture;
use prost::bytes::Bytes;
use std::ops::Range;
use std::sync::Arc;

/// Takes an encoded call and an object's content, and returns the encoded reply and an object's content.
pub type Keeper = Arc<dyn Fn(BlockRights, Bytes, Bytes) -> BoxFuture<'static, (Bytes, Bytes)> + Send + Sync>;

/// The rights of a caller with a valid token, at a leader.
pub struct BlockRights {
    node: Arc<Node>,
    grant: Grant,
    token: Option<TokenId>,
}

impl BlockRights {
    pub(crate) fn of(node: Arc<Node>, caller: Principal) -> BlockRights {
        BlockRights { node, grant: caller.grant, token: caller.token }
    }

    pub fn grant(&self) -> Grant {
        self.grant
    }

    pub fn volume(&self) -> Result<Option<VolumeRecord>, Stopped> {
        self.node.state.read(crate::machine::local::known_volume)
    }

    /// Whether this node lies in the region.
    pub fn is_beside(&self, volume: &VolumeRecord, region: RegionId) -> bool {
        volume.present().any(|it| it.id == region && it.cluster == Some(self.node.config.cluster))
    }

    /// Those bytes of a block's `window` that the caller may read, in order and apart from each other. A token for the whole volume reads any
    /// block, even a dropped one. Any other reads the bytes that its files show, also in the older slices from which the slice `copy` of such
    /// a file was merged. Those bytes are widened to multiples of `unit`.
    pub async fn readable(
        &self,
        (block, window): (BlockKey, Range<u32>),
        (block_size, unit): (u32, u32),
        copy: Option<SliceId>,
    ) -> Result<Vec<Range<u32>>, ProposeError> {
        let first = block.index.saturating_mul(block_size);
        let [start, end] = [window.start, window.end].map(|at| first.saturating_add(at.min(block.size)));
        let shown = |wanted| Claim::Shown { root: self.grant.root, wanted, token: self.token };
        let mut bytes = vec![start..end; 1];
        if self.grant.is_confined() {
            bytes = self.claim(block.slice, shown(start..end)).await?;
        }
        if let Some(copy) = copy.filter(|_| !bytes.contains(&(start..end))) {
            let of_copy = self.claim(copy, shown(WHOLE_SLICE)).await?;
            bytes.extend(self.claim(copy, Claim::CopiedFrom { older: block.slice, bytes: of_copy }).await?);
        }
        Ok(in_block(bytes, first, block.size, unit))
    }

    /// A worker creates any block, since its reports are trusted anyway. Other writers create those that their session may still commit.
    pub async fn may_create(&self, slice: SliceId, session: Option<SessionId>) -> Result<bool, ProposeError> {
        match session.filter(|_| self.grant.access != Access::ReadOnly && !self.grant.may_work()) {
            Some(session) => Ok(!self.claim(slice, Claim::Issued { session, root: self.grant.root }).await?.is_empty()),
            None => Ok(self.grant.may_work()),
        }
    }

    /// A worker deletes a block only while this leader has leased that deletion.
    pub fn may_delete(&self, region: RegionId, block: BlockKey) -> bool {
        self.grant.may_work()
            && self.node.dispatch.inner().open_scheduler(region).is_some_and(|scheduler| scheduler.dispatcher.is_deleting(block))
    }

    /// The checksum that a worker may give a block's object, while this leader has leased its copy.
    pub fn repair_checksum(&self, region: RegionId, block: BlockKey) -> Result<Option<u32>, Stopped> {
        let is_leased =
            self.node.dispatch.inner().open_scheduler(region).is_some_and(|scheduler| scheduler.dispatcher.is_copying(block));
        let slice = self.node.state.read(|kv| farshore_meta::slice_record(kv, block.slice))?;
        Ok(slice
            .filter(|_| is_leased && self.grant.may_work())
            .and_then(|slice| slice.checksums.get(block.index as usize).copied()))
    }

    async fn claim(&self, slice: SliceId, claim: Claim) -> Result<Vec<Range<u32>>, ProposeError> {
        Errand::new(self.node.shared_log.clone())?.claim(slice, claim).await
    }
}

/// Those of a slice's bytes that lie in the `size` bytes from `first` on, counted from there, widened to `unit`, sorted and joined.
fn in_block(mut bytes: Vec<Range<u32>>, first: u32, size: u32, unit: u32) -> Vec<Range<u32>> {
    bytes.sort_by_key(|range| range.start);
    let inside = |at: u32| at.saturating_sub(first).min(size);
    let mut joined: Vec<Range<u32>> = Vec::new();
    for range in bytes.into_iter().map(|range| inside(range.start)..inside(range.end)).filter(|range| !range.is_empty()) {
        let range = range.start / unit * unit..range.end.div_ceil(unit).saturating_mul(unit).min(size);
        match joined.last_mut().filter(|last| last.end >= range.start) {
            Some(last) => last.end = last.end.max(range.end),
            None => joined.push(range),
        }
    }
    joined
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readable_bytes_are_cut_to_their_block_and_joined_only_where_they_touch() {
        let bytes = vec![150..160, 0..10, 90..110, 110..120, 121..130, 152..155, 195..300];
        assert_eq!(in_block(bytes.clone(), 100, 100, 1), [0..20, 21..30, 50..60, 95..100]);
        assert_eq!(in_block(bytes, 100, 100, 16), [0..32, 48..64, 80..100]);
        assert_eq!(in_block(vec![WHOLE_SLICE], u32::MAX, 7, 16), []);
    }
}
