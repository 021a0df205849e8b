//! One cluster of the random world: a real store with the real shared state and ledger, its log, and the test's own records.

use farshore_changelog::{Offer, Verdict, extend, judge};
use farshore_meta::kv::{KvRead, Memory, Store};
use farshore_meta::{Applied, Changes, Header, RewindError, Stamped};
use farshore_syncer::{DeletionDelay, DeletionWindow, Home, LocalOp, LocalOutcome, LocalTxn, RegionLedgers};
use farshore_types::*;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;

pub const BLOCK_SIZE: u32 = 64 << 10;

/// An entry of the log as the changelog would carry it, and its changes.
pub struct Record {
    pub index: LogIndex,
    pub previous: Chain,
    pub chain: Chain,
    pub entry: SharedEntry,
    pub changes: Changes,
}

pub struct Cluster {
    pub id: ClusterId,
    pub up: bool,
    pub store: Memory,
    pub log: Vec<Rc<Record>>,
    /// A copy of the lineage in the header, refreshed after every change.
    lineage: Lineage,
    /// Proposed entries that are not applied yet.
    pub queue: VecDeque<Rc<Record>>,
    /// The lineage that the cluster follows.
    pub target: Lineage,
    /// Local counters that no rewind changes: epochs started here, the highest epoch number heard, and the bucket's incarnation
    /// (law 7).
    pub starts: u16,
    pub heard: u64,
    pub incarnation: Incarnation,
    /// The blocks that are in the bucket with evidence, tracked by the test itself.
    pub have: BTreeSet<BlockKey>,
    /// Whether a dropped block has been copied too. The watermark may then be higher than `have` allows.
    pub has_late_copies: bool,
    /// When the cluster first applied an entry, by the chain after it. From then on its mounts read by the state with this entry.
    first_applied: BTreeMap<Chain, u64>,
    /// The leader's memory of the deletion horizon, and which deletions it allows now.
    pub delay: DeletionDelay,
    pub window: DeletionWindow,
}

/// The region of a cluster has the cluster's number.
pub fn region_of(id: ClusterId) -> RegionId {
    RegionId(id.0)
}

impl Cluster {
    pub fn new(id: ClusterId) -> Cluster {
        let cluster = Cluster {
            id,
            up: true,
            store: Memory::new(),
            log: Vec::new(),
            lineage: Lineage::default(),
            queue: VecDeque::new(),
            target: Lineage::default(),
            starts: 0,
            heard: 0,
            incarnation: Incarnation(0),
            have: BTreeSet::new(),
            has_late_copies: false,
            first_applied: BTreeMap::new(),
            delay: DeletionDelay::default(),
            window: DeletionWindow::default(),
        };
        let home = Home { cluster: Some(id), region: region_of(id), incarnation: Incarnation(0), block_size: BLOCK_SIZE };
        cluster.with_ledger(|txn| farshore_syncer::set_home(txn, &home).unwrap());
        cluster
    }

    pub fn read<T>(&self, f: impl FnOnce(&dyn KvRead) -> T) -> T {
        let reader = self.store.read().unwrap();
        f(&*reader)
    }

    fn with_ledger<T>(&self, f: impl FnOnce(&mut LocalTxn<'_>) -> T) -> T {
        let mut kv = self.store.write().unwrap();
        let done = f(&mut LocalTxn::new(&mut *kv));
        kv.commit().unwrap();
        done
    }

    pub fn header(&self) -> Header {
        self.read(|kv| farshore_meta::header(kv).unwrap())
    }

    pub fn applied(&self) -> LogIndex {
        LogIndex(self.log.len() as u64)
    }

    pub fn chain(&self) -> Chain {
        self.log.last().map(|record| record.chain).unwrap_or_default()
    }

    pub fn lineage(&self) -> Lineage {
        self.lineage.clone()
    }

    pub fn bucket(&self) -> BucketId {
        BucketId { region: region_of(self.id), incarnation: self.incarnation }
    }

    pub fn data_synced(&self) -> Option<LogIndex> {
        let lineage = self.lineage();
        self.read(|kv| {
            let marks = farshore_syncer::watermarks(kv, self.applied(), &lineage).unwrap();
            assert_eq!(
                marks.data_synced,
                farshore_syncer::data_synced(kv, self.applied(), &lineage).unwrap(),
                "two ways to one figure"
            );
            marks.data_synced
        })
    }

    pub fn floor(&self) -> LogIndex {
        let lineage = self.lineage();
        self.read(|kv| farshore_syncer::floor(kv, &lineage).unwrap())
    }

    /// The owed blocks, and whether each is unverified.
    pub fn owed(&self) -> Vec<(BlockKey, bool)> {
        let rows = self.read(|kv| farshore_syncer::owed_from(kv, (LogIndex(0), None), usize::MAX).unwrap());
        rows.into_iter().map(|(_, block, row)| (block, row.unverified)).collect()
    }

    /// The judge inside apply (law 3).
    pub fn judges(&self, record: &Record) -> Verdict {
        let offer = Offer { index: record.index, previous: record.previous, epoch: record.entry.epoch };
        judge(self.applied(), &self.chain(), &self.target, &offer)
    }

    /// Applies a shared entry and updates the ledger in one transaction. `index` and `chain` follow from the applied state
    /// (law 1). Returns also what the entry did to the ledger of a region that has only a bucket.
    pub fn apply(&mut self, entry: &SharedEntry, now: u64) -> (Applied, Option<LocalOutcome>) {
        let (previous, index) = (self.chain(), self.applied().next());
        let chain = extend(&previous, index, &farshore_meta::encode_entry(entry));
        let mut kv = self.store.write().unwrap();
        let (stamped, mut ledgers) = (Stamped { index, chain, entry, known: MACHINE_VERSION }, RegionLedgers::default());
        let applied = farshore_meta::apply_shared_with(&mut *kv, &stamped, &mut ledgers).unwrap();
        farshore_syncer::apply_changes(&mut LocalTxn::new(&mut *kv), &applied.changes, index).unwrap();
        kv.commit().unwrap();
        if matches!(entry.body, SharedBody::Control(Control::Start { .. })) {
            self.lineage = self.header().lineage;
        }
        self.follow_blocks(&applied.changes);
        self.first_applied.entry(chain).or_insert(now);
        self.log.push(Rc::new(Record { index, previous, chain, entry: entry.clone(), changes: applied.changes.clone() }));
        (applied, ledgers.outcome)
    }

    /// Updates the test's own set of proven blocks, without reading the ledger.
    fn follow_blocks(&mut self, changes: &Changes) {
        for slice in &changes.added {
            let own = slice.origin == Some(self.bucket());
            let believed = farshore_syncer::plant::is(farshore_syncer::plant::Plant::OriginIsARegion)
                && slice.origin.is_some_and(|origin| origin.region == region_of(self.id));
            if own || believed {
                self.have.extend(blocks_of(slice.id, slice.size, BLOCK_SIZE));
            }
        }
    }

    pub fn local(&mut self, op: &LocalOp) -> LocalOutcome {
        let op = LocalOp::decode(&op.encode()).unwrap();
        let (applied, lineage) = (self.applied(), self.lineage());
        self.with_ledger(|txn| farshore_syncer::apply_local(txn, &op, applied, &lineage).unwrap())
    }

    /// Rewinds through the real before-images (law 20).
    pub fn rewind(&mut self, to: LogIndex) -> Result<(), RewindError> {
        if to == self.applied() {
            return Ok(());
        }
        let mut kv = self.store.write().unwrap();
        let changes = farshore_meta::rewind(&mut *kv, to)?;
        farshore_syncer::apply_changes(&mut LocalTxn::new(&mut *kv), &changes, to).unwrap();
        kv.commit().unwrap();
        self.lineage = self.header().lineage;
        let planted = farshore_syncer::plant::is(farshore_syncer::plant::Plant::RewindWithoutReowing);
        for record in self.log.split_off(to.0 as usize) {
            let added = record.changes.added.iter().map(|slice| (slice.id, slice.size));
            let dropped = record.changes.dropped.iter().map(|slice| (slice.id, slice.size)).filter(|_| !planted);
            for (id, size) in added.chain(dropped) {
                self.have.retain(|block| block.slice != id || block.size > size);
            }
        }
        Ok(())
    }

    /// Whether the cluster applied the entry after which its chain was `chain` at least `lease` ago.
    pub fn has_had(&self, chain: &Chain, lease: u64, now: u64) -> bool {
        self.first_applied.get(chain).is_some_and(|since| since + lease <= now)
    }

    /// Replaces the bucket by an empty one with a new incarnation (law 12).
    pub fn replace_bucket(&mut self) {
        self.incarnation.0 += 1;
        let (incarnation, applied) = (self.incarnation, self.applied());
        assert!(self.with_ledger(|txn| farshore_syncer::replace_bucket(txn, incarnation, applied).unwrap()));
        self.have.clear();
    }

    /// Owes one page of the history; `false` when no page is left.
    pub fn owe_history(&mut self, limit: u32) -> bool {
        let history = self.read(|kv| farshore_syncer::history(kv).unwrap());
        if history.pending {
            self.local(&LocalOp::OweHistory { cursor: history.cursor, limit });
            // Proposing the same page again must have no effect.
            assert_eq!(self.local(&LocalOp::OweHistory { cursor: history.cursor, limit }).owed, 0);
        }
        history.pending
    }
}
