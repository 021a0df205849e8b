//! Delivers a zone's notices. The lender may delete a slice that is repaid, and only the borrower knows that it is the source of a copy which
//! a region without a cluster lacks (law 32).
//!
//! Only the repayments of such sources wait, and the other notices overtake them. Otherwise two zones that have each lent the other a lost
//! copy would wait for each other's repayment for ever.

use super::errand::{ASK_AGAIN, Done, Errand};
use crate::replicate::sources::deletion_limit;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::zone::{MoveChange, Notice, ZoneChange, ZoneId};
use farshore_types::{LogIndex, Rank, RegionState, SliceId};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Most owed blocks that are examined without a pause.
const OWED_MAX: usize = 2048;
/// Most slices that a search keeps in memory. All notices wait behind the copy of a further one.
const NEEDED_MAX: usize = 1 << 18;
/// The pause before notices that must wait are looked at again.
const WITHHELD: Duration = Duration::from_secs(1);
/// The pause after a search, in multiples of its duration. A region that is down keeps its backlog for days, and each search reads all of it.
const REST_FACTOR: u64 = 9;

/// The borrowed slices that must not be repaid yet.
#[derive(Debug, Default)]
pub(super) struct NeededLoans {
    slices: BTreeSet<SliceId>,
    /// Nothing is known about the notices of later entries.
    through: LogIndex,
    epoch: Rank,
    /// The local time until which the notices for all zones share this search.
    until_us: u64,
}

impl Errand {
    /// Hands a zone its notices, of which the entry `first` has made the first.
    pub(super) async fn deliver(self, to: ZoneId, first: LogIndex) -> Done {
        let (from, needed, host) = (self.header.zone(), self.needed_loans(first).await?, &self.log.link.host);
        let (mut next, mut overtakes) = (0, false);
        loop {
            let mut notices = self.read(|kv| farshore_meta::notices(kv, to, next, needed.through))?;
            let (Some(&(last, _)), count) = (notices.last(), notices.len()) else { break };
            notices.retain(|(_, notice)| !matches!(notice, Notice::Repaid(slice) if needed.slices.contains(slice)));
            (next, overtakes) = (last + 1, overtakes || notices.len() < count);
            if !notices.is_empty() {
                let numbers = notices.iter().map(|(number, _)| *number).collect();
                self.commit(to, ZoneChange::Move(MoveChange::Notices { from, notices, overtakes })).await?;
                self.commit(from, ZoneChange::Move(MoveChange::Delivered { to, numbers })).await?;
            }
            // Further ones gather meanwhile.
            host.sleep(ASK_AGAIN).await;
        }
        if overtakes || needed.through < first {
            host.sleep(WITHHELD).await;
        }
        Ok(())
    }

    async fn needed_loans(&self, first: LogIndex) -> Done<Arc<NeededLoans>> {
        let (link, through) = (&self.log.link, self.read(|kv| Ok(deletion_limit(kv)?.min(farshore_meta::header(kv)?.index)))?);
        if first <= through {
            return Ok(Arc::new(NeededLoans { through, ..NeededLoans::default() }));
        }
        let mut last = link.observations.zones.needed_loans.lock().await;
        match &*last {
            Some(last) if last.epoch == self.epoch() && link.host.boot_us() < last.until_us => Ok(last.clone()),
            _ => Ok(last.insert(Arc::new(self.search_loans().await?)).clone()),
        }
    }

    async fn search_loans(&self) -> Done<NeededLoans> {
        let (passed, through) = self.read(|kv| Ok((deletion_limit(kv)?, farshore_meta::header(kv)?.index)))?;
        let (mut needed, host) = (NeededLoans { through, epoch: self.epoch(), ..NeededLoans::default() }, &self.log.link.host);
        let Some(volume) = self.read(farshore_meta::volume)?.filter(|_| passed < through) else { return Ok(needed) };
        let regions = Vec::from_iter(volume.data_regions().filter(|it| it.state == RegionState::Active).map(|it| it.id));
        let began_us = host.boot_us();
        for region in regions {
            // A slice that is merged meanwhile is not missed, because its copy is owed further on.
            let mut next = Some((passed.next(), None));
            while let Some(from) = next.take() {
                self.read(|kv| {
                    let Some(ledger) = farshore_meta::region_view(kv, region)? else { return Ok(()) };
                    let owed = farshore_syncer::owed_from(&ledger, from, OWED_MAX + 1)?;
                    next = owed.get(OWED_MAX).map(|(added, block, _)| (*added, Some(*block)));
                    needed.add_sources(kv, owed.iter().map(|(added, block, _)| (*added, block.slice)).collect(), passed)
                })?;
                host.sleep(ASK_AGAIN).await;
            }
        }
        let rest_us = (REST_FACTOR * (host.boot_us() - began_us)).max(WITHHELD.as_micros() as u64);
        Ok(NeededLoans { until_us: host.boot_us() + rest_us, ..needed })
    }
}

impl NeededLoans {
    /// Adds the borrowed slices that an entry after `passed` has copied into one of these slices, or into one of their sources.
    fn add_sources(
        &mut self,
        kv: &dyn KvRead,
        mut slices: BTreeSet<(LogIndex, SliceId)>,
        passed: LogIndex,
    ) -> Result<(), StorageError> {
        let header = farshore_meta::header(kv)?;
        while let Some((added, slice)) = slices.pop_last().filter(|(added, _)| *added > passed) {
            for source in farshore_meta::sources(kv, slice, added)?.into_iter().flat_map(|sources| sources.slices) {
                if header.owns_slice(source.slice.id) {
                    slices.insert((source.added, source.slice.id));
                } else if self.slices.len() < NEEDED_MAX {
                    self.slices.insert(source.slice.id);
                } else {
                    self.through = self.through.min(LogIndex(added.0 - 1));
                }
            }
        }
        Ok(())
    }
}
