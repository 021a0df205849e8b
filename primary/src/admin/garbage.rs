//! Answers the call of `farshore gc`: it adds up a page of a region's deletion queue by what holds each block. The holds are those by
//! which the reconciler `allow_deletions` limits deletions (law 14).

use super::{Admin, Failure};
use crate::replicate::handover::{history, losses};
use crate::replicate::ledgers;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::{BlockKey, LogIndex};
use farshore_wire::garbage::{Garbage, GarbageCursor, GarbagePage, Hold, Holder};
use farshore_wire::view::Amount;
use std::ops::Range;

/// Most blocks of one page.
const PAGE: usize = 8192;

/// A holder, its region, and the index after which it keeps dropped blocks.
type Limit = (Holder, Option<String>, LogIndex);

impl Admin<'_> {
    /// Leaves out the slices whose ids are `foreign`.
    pub(super) fn garbage(
        &self,
        region: Option<String>,
        through: Option<LogIndex>,
        after: Option<GarbageCursor>,
        foreign: Range<u64>,
    ) -> Result<GarbagePage, Failure> {
        let (region, lease_seconds) = (self.kept(region)?, self.config.session_lease.as_secs());
        let of_ledger = |ledger: &dyn KvRead| -> Result<GarbagePage, StorageError> {
            let through = through.unwrap_or(farshore_meta::header(ledger)?.index);
            let from = after.map_or((LogIndex(0), None), |(index, block)| (index, Some(block)));
            let mut blocks = farshore_syncer::dropped_after(ledger, from, through, PAGE)?;
            let next = blocks.get(PAGE - 1).copied();
            blocks.retain(|(_, block)| !foreign.contains(&block.slice.0));
            Ok(GarbagePage { garbage: add_up(&blocks, &limits(ledger)?), through, next, lease_seconds })
        };
        let page = self.state.read(|kv| ledgers::read(kv, region.id, of_ledger))?;
        page.ok_or_else(|| Failure::NotYet(format!("the ledger of {} is not set up yet", region.name)))
    }
}

fn limits(ledger: &dyn KvRead) -> Result<Vec<Limit>, StorageError> {
    let (lineage, volume) = (farshore_meta::header(ledger)?.lineage, farshore_meta::volume(ledger)?);
    let Some(home) = farshore_syncer::home(ledger)? else { return Ok(vec![(Holder::Region, None, LogIndex(0))]) };
    let own = volume.as_ref().and_then(|volume| volume.region_by_id(home.region)).map(|region| region.name.clone());
    // The files of a dismissed manifest stay for the regions that could still lose the dismissal. A primary that has halted keeps all.
    let (of_losses, undismissed) = (losses::deletion_limit(ledger)?, losses::undismissed_limit(ledger)?);
    let dismissal = farshore_meta::dismissal(ledger)?.1;
    let of_floor = |floor: LogIndex| if floor < dismissal && of_losses < undismissed { floor.min(of_losses) } else { floor };
    let own_floor = if history::halted(ledger)?.is_some() { LogIndex(0) } else { farshore_syncer::floor(ledger, &lineage)? };
    let mut limits = vec![(Holder::Region, own, of_floor(own_floor))];
    for cluster in crate::machine::role::roster(ledger)?.into_iter().filter(|cluster| Some(*cluster) != home.cluster) {
        let name = volume.as_ref().and_then(|volume| volume.region_of(cluster)).map(|region| region.name.clone());
        limits.push((Holder::Region, name, of_floor(farshore_syncer::binding_floor(ledger, cluster, &lineage)?)));
    }
    limits.extend(farshore_meta::blocks_kept_from(ledger)?.map(|from| (Holder::Backups, None, from)));
    limits.push((Holder::Losses, None, undismissed));
    limits.push((Holder::Sources, None, crate::replicate::sources::deletion_limit(ledger)?));
    Ok(limits)
}

/// The totals of blocks that are in the order of their drops.
fn add_up(blocks: &[(LogIndex, BlockKey)], limits: &[Limit]) -> Garbage {
    let amount = |blocks: &[(LogIndex, BlockKey)]| Amount {
        blocks: blocks.len() as u64,
        bytes: blocks.iter().map(|(_, block)| u64::from(block.size)).sum(),
    };
    let (mut free, mut holds) = (blocks.len(), Vec::new());
    for (holder, region, limit) in limits {
        let first = blocks.partition_point(|(dropped, _)| dropped <= limit);
        if first < blocks.len() {
            holds.push(Hold { holder: *holder, region: region.clone(), amount: amount(&blocks[first..]) });
        }
        free = free.min(first);
    }
    Garbage { dropped: amount(blocks), free: amount(&blocks[..free]), holds }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake;
    use farshore_types::{Control, Op, RegionId, SharedBody, SliceId, blocks_of};
    use farshore_wire::admin::{AdminAnswer, AdminCall};

    #[test]
    fn law_14_a_block_is_free_only_if_it_was_dropped_at_or_below_every_limit() {
        let blocks: Vec<_> = (1..=4).map(|at| (LogIndex(at), blocks_of(SliceId(at), 10, 10).next().unwrap())).collect();
        let limits =
            [(Holder::Region, None, LogIndex(3)), (Holder::Backups, None, LogIndex(1)), (Holder::Losses, None, LogIndex(4))];
        let mut garbage = add_up(&blocks[..2], &limits);
        garbage.absorb(add_up(&blocks[2..], &limits));
        assert_eq!((garbage.dropped.bytes, garbage.free.bytes), (40, 10));
        let held: Vec<_> = garbage.holds.iter().map(|hold| (hold.holder, hold.amount.blocks)).collect();
        assert_eq!(held, [(Holder::Backups, 3), (Holder::Region, 1)]);
    }

    #[tokio::test]
    async fn a_late_mirror_and_the_backups_are_named_with_what_they_hold() {
        let (node, _) = fake::node(0);
        let ino = fake::write(&node, fake::volume(), RegionId(0), 3).await;
        assert_eq!(node.admin(AdminCall::RosterAdd { cluster: 1 }).await, AdminAnswer::Done);
        node.propose_shared(SharedBody::Control(Control::KeepBlocks { from: Some(LogIndex(1)) })).await.unwrap();
        fake::ask(&node, 4, Op::Truncate { ino, size: 0 }).await;
        let answer = node.admin(AdminCall::Garbage { region: None, through: None, after: None }).await;
        let AdminAnswer::Garbage(GarbagePage { garbage, next: None, .. }) = answer else { panic!("{answer:?}") };
        let amount = Amount { blocks: 3, bytes: 300 };
        assert_eq!((garbage.dropped, garbage.free), (amount, Amount::default()));
        assert!(garbage.holds.contains(&Hold { holder: Holder::Region, region: Some("eu".to_owned()), amount }), "{garbage:?}");
        assert!(garbage.holds.contains(&Hold { holder: Holder::Backups, region: None, amount }), "{garbage:?}");
    }
}
