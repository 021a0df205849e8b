//! What the writer of backups asks the primary's leader: how far a region's bucket has the live blocks, and which blocks were dropped.
//! The writer itself is outside of this crate, because it reaches buckets (decision 0095).

use crate::machine::state::Stopped;
use crate::node::Node;
use farshore_types::{BlockKey, LogIndex, RegionRecord};
use farshore_wire::view::RegionFigures;

impl Node {
    /// The figures of any region. `None` for a mirror that has not reported in the present epoch, since its indexes may be those of
    /// another history.
    pub fn figures_of(&self, region: &RegionRecord) -> Result<Option<RegionFigures>, Stopped> {
        let Some(cluster) = region.cluster.filter(|cluster| *cluster != self.config.cluster) else {
            return self.figures.of(region).map(Some);
        };
        let lineage = self.state.header()?.lineage;
        let mirrors = self.observations.mirrors();
        Ok(mirrors.get(&cluster).filter(|status| status.lineage == lineage).map(|status| status.figures.clone()))
    }

    /// The index after which [`Node::dropped_blocks`] knows every drop; `None` while no backup keeps blocks. Earlier blocks may be
    /// deleted already, and a ledger forgets them when it begins anew.
    pub fn drops_known_after(&self) -> Result<Option<LogIndex>, Stopped> {
        self.state.read(|kv| {
            let began = farshore_syncer::history(kv)?.until;
            Ok(farshore_meta::blocks_kept_from(kv)?.map(|kept| kept.max(began)))
        })
    }

    /// A page of the dropped blocks, as in [`farshore_syncer::dropped_after`].
    pub fn dropped_blocks(
        &self,
        after: (LogIndex, Option<BlockKey>),
        until: LogIndex,
        limit: usize,
    ) -> Result<Vec<(LogIndex, BlockKey)>, Stopped> {
        self.state.read(|kv| farshore_syncer::dropped_after(kv, after, until, limit))
    }
}
