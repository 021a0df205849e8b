//! Delivers a zone's notices. The lender may delete a slice that is repaid, and only the borrower knows that it is the source of a copy which
//! a region without a cluster lacks (law 32).
//!
//! Notices wait for such copies alone. If they waited for the region's watermark, as deletions do, then two zones that have each lent the
//! other a lost slice would wait for each other's repayment for ever.

use super::errand::{ASK_AGAIN, Done, Errand};
use crate::replicate::sources::deletion_limit;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::zone::{MoveChange, ZoneChange, ZoneId};
use farshore_types::{LogIndex, RegionState, SliceId};
use std::collections::BTreeSet;
use std::time::Duration;

/// Most owed blocks that are examined without a pause.
const OWED_MAX: usize = 2048;
/// The pause before notices that must wait are looked at again.
const WITHHELD: Duration = Duration::from_secs(1);

impl Errand {
    /// Hands a zone a page of its notices, of which the entry `first` has made the first.
    pub(super) async fn deliver(self, to: ZoneId, first: LogIndex) -> Done {
        let (from, limit) = (self.header.zone(), self.notice_limit(first).await?);
        let notices = self.read(|kv| farshore_meta::notices(kv, to, limit))?;
        let Some(&(through, _)) = notices.last() else {
            self.log.link.host.sleep(WITHHELD).await;
            return Ok(());
        };
        self.commit(to, ZoneChange::Move(MoveChange::Notices { from, notices })).await?;
        self.commit(from, ZoneChange::Move(MoveChange::Delivered { to, through })).await?;
        // Further ones gather meanwhile.
        self.log.link.host.sleep(ASK_AGAIN).await;
        Ok(())
    }

    /// An entry up to which notices may go, or any before `first` if that one must wait.
    async fn notice_limit(&self, first: LogIndex) -> Done<LogIndex> {
        let (passed, mut limit) = self.read(|kv| Ok((deletion_limit(kv)?, farshore_meta::header(kv)?.index)))?;
        let Some(volume) = self.read(farshore_meta::volume)?.filter(|_| passed < first) else { return Ok(passed.min(limit)) };
        let regions = Vec::from_iter(volume.data_regions().filter(|it| it.state == RegionState::Active).map(|it| it.id));
        for region in regions {
            // A slice that is merged meanwhile is not missed, because its copy is owed further on.
            let mut next = Some((passed.next(), None));
            while let Some(from) = next.take().filter(|_| first <= limit) {
                self.read(|kv| {
                    let Some(ledger) = farshore_meta::region_view(kv, region)? else { return Ok(()) };
                    let owed = farshore_syncer::owed_from(&ledger, from, OWED_MAX + 1)?;
                    next = owed.get(OWED_MAX).map(|(added, block, _)| (*added, Some(*block)));
                    let copied =
                        first_copy_of_a_loan(kv, owed.iter().map(|(added, block, _)| (*added, block.slice)).collect(), passed)?;
                    limit = copied.map_or(limit, |copied| limit.min(LogIndex(copied.0 - 1)));
                    Ok(())
                })?;
                self.log.link.host.sleep(ASK_AGAIN).await;
            }
        }
        Ok(limit)
    }
}

/// The first entry after `passed` that has copied a borrowed slice into one of these, or into one of their sources.
fn first_copy_of_a_loan(
    kv: &dyn KvRead,
    mut slices: BTreeSet<(LogIndex, SliceId)>,
    passed: LogIndex,
) -> Result<Option<LogIndex>, StorageError> {
    let (header, mut first) = (farshore_meta::header(kv)?, None);
    while let Some((added, slice)) = slices.pop_last().filter(|(added, _)| *added > passed) {
        for source in farshore_meta::sources(kv, slice, added)?.into_iter().flat_map(|sources| sources.slices) {
            if header.owns_slice(source.slice.id) {
                slices.insert((source.added, source.slice.id));
            } else {
                first = Some(added);
            }
        }
    }
    Ok(first)
}
