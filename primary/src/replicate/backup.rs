//! What the writer of backups asks the primary's leader: how far a region's bucket has the live blocks, and which blocks were dropped.
//! The writer itself is outside of this crate, because it reaches buckets (decision 0095).

use crate::machine::state::Stopped;
use crate::node::Node;
use farshore_syncer::scrub::HURRY_US;
use farshore_types::{BlockKey, LocalTime, Locked, LogIndex, RegionRecord};
use farshore_wire::scrub::{Hurry, ScrubView};
use farshore_wire::view::RegionFigures;

/// What the scrub of one bucket's backup shares with operators' calls.
#[derive(Default)]
pub struct BackupScrub {
    pub view: ScrubView,
    /// An operator's wish, and until when it lasts.
    hurry: Option<(Hurry, LocalTime)>,
}

impl BackupScrub {
    /// Passes a wish on, and describes the scrub. A wished pass counts as running before the writer has begun it.
    pub(crate) fn describe(&mut self, hurry: Option<Hurry>, now: LocalTime) -> ScrubView {
        self.hurry = hurry.map(|hurry| (hurry, now + HURRY_US)).or(self.hurry);
        match hurry.filter(|hurry| hurry.pass > self.view.pass) {
            Some(Hurry { pass, .. }) => {
                ScrubView { running: true, pass, problem: self.view.problem.clone(), ..ScrubView::default() }
            }
            None => self.view.clone(),
        }
    }
}

impl Node {
    /// An operator's present wish for the scrub of the backup in a region's bucket.
    pub fn backup_hurry(&self, region: &str) -> Option<Hurry> {
        let (hurry, until) = self.observations.backup_scrubs.locked().get(region)?.hurry?;
        (self.host.boot_us() < until).then_some(hurry)
    }

    /// The time for which this cluster has kept its ledger.
    pub fn ledger_age_us(&self) -> Result<u64, Stopped> {
        Ok(self.state.read(farshore_syncer::control_time)?.0)
    }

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
