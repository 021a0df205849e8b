//! Answers the calls about the copies into a region's bucket. A call names a region, or defaults to the cluster's own.

use super::regions::not_formatted;
use super::{Admin, Failure};
use crate::machine::local;
use crate::replicate::ledgers;
use crate::replicate::owners::{Owner, Search, Use};
use crate::replicate::scheduler::{Scheduler, WorkerTally};
use farshore_meta::kv::{KvRead, StorageError};
use farshore_syncer::{Class, Limit, OwedRow};
use farshore_types::{BlockKey, ClusterId, Ino, LogIndex, RegionId, RegionRecord};
use farshore_wire::admin::{AdminAnswer, OWED_MAX, OwedCursor};
use farshore_wire::health::LimitView;
use farshore_wire::view::{Amount, LedgerView, OwedBlock, ReplicationView, WorkerView};
use std::collections::BTreeMap;

/// Owed rows that are searched for failures which a new leader has not seen itself. A block that keeps failing becomes the oldest.
const OLDEST_SEARCHED: usize = 1024;
/// Most workers in one answer.
const WORKERS_MAX: usize = 1000;

impl Admin<'_> {
    /// The region that a call names, whose ledger this cluster must keep.
    pub(super) fn kept(&self, named: Option<String>) -> Result<RegionRecord, Failure> {
        let (kept, volume) = self.state.read(|kv| Ok((self.ledgers.regions(kv)?, local::known_volume(kv)?)))?;
        let own = &self.config.region;
        let name = named.as_ref().unwrap_or(own);
        if let Some(region) = kept.into_iter().find(|region| region.name == *name) {
            return Ok(region);
        }
        let Some(volume) = volume else { return Err(not_formatted()) };
        Err(Failure::Message(match volume.region(name) {
            None => format!("the volume has no region `{name}`"),
            Some(region) if region.cluster.is_none() => {
                format!("region `{name}` has only a bucket, and the primary keeps its ledger: ask the cluster that takes writes")
            }
            Some(_) if own == name => {
                format!("this cluster has left `{name}`, and keeps no ledger: finish that with `farshore apply`")
            }
            Some(_) => format!("this cluster keeps the ledger of `{own}`, not that of `{name}`: ask the cluster there"),
        }))
    }

    pub(super) async fn replication(&self, region: Option<String>, limit: usize) -> Result<AdminAnswer, Failure> {
        let region = self.kept(region)?;
        let owed = self.state.read(|kv| ledgers::read(kv, region.id, |ledger| owed_blocks(ledger, limit.min(OWED_MAX))))?;
        let (mut owed, more) = owed.unwrap_or_default();
        self.add_failures(region.id, &mut owed);
        let (owed, more) = self.add_files(owed, more, limit.min(OWED_MAX)).await?;
        let figures = self.figures.of(&region)?;
        let mut workers = if limit > 0 { self.workers(region.id) } else { vec![] };
        let mut full_sync = self.full_sync.view(&region)?;
        full_sync.findings.retain(|_| limit > 0);
        // The workers with the most leases come first.
        workers.sort_by_key(|worker| std::cmp::Reverse(worker.leases));
        workers.truncate(WORKERS_MAX);
        let state = match (figures.paused, figures.history_pending) {
            (true, _) => "paused",
            (_, true) => "history",
            _ => "running",
        };
        Ok(AdminAnswer::Replication(ReplicationView {
            region: region.name.clone(),
            state: state.to_owned(),
            owed,
            more,
            workers,
            ledger: self.ledger_view(region.id)?,
            full_sync,
            scrub: Some(self.dispatch.scrub_view(&region, None)?),
            figures,
        }))
    }

    /// Lists the blocks that are damaged, or whose last copy failed.
    pub(super) async fn failing(&self, region: Option<String>, limit: usize) -> Result<AdminAnswer, Failure> {
        let (region, limit) = (self.kept(region)?.id, limit.min(OWED_MAX));
        let failed = |scheduler: &mut Scheduler| scheduler.dispatcher.failing_blocks().take(OWED_MAX).collect();
        let failed: Vec<BlockKey> = self.dispatch.inner().open_scheduler(region).map(failed).unwrap_or_default();
        let found = self.state.read(|kv| ledgers::read(kv, region, |ledger| failing_blocks(ledger, &failed, limit)))?;
        let (mut blocks, more) = found.unwrap_or_default();
        self.add_failures(region, &mut blocks);
        let (blocks, more) = self.add_files(blocks, more, limit).await?;
        Ok(AdminAnswer::Blocks { blocks, more })
    }

    /// Lists a page of all owed blocks. Their files are found in the order of the blocks' names, so it takes the blocks in batches.
    pub(super) async fn owed_page(&self, region: Option<String>, from: OwedCursor) -> Result<AdminAnswer, Failure> {
        let region = self.kept(region)?.id;
        let of_ledger = |ledger: &dyn KvRead| farshore_syncer::owed_from(ledger, from.first, OWED_MAX + 1);
        let mut rows = self.state.read(|kv| ledgers::read(kv, region, of_ledger))?.unwrap_or_default();
        let end = from.end.or(rows.get(OWED_MAX).map(|(added, block, _)| (*added, *block)));
        rows.retain(|(added, block, _)| end.is_none_or(|end| (*added, *block) < end));
        let mut blocks = Vec::from_iter(rows.into_iter().map(owed_view));
        self.add_failures(region, &mut blocks);
        let (blocks, after) = self.with_files(blocks, from.after, OWED_MAX).await?;
        let next = match after {
            Some(_) => Some(OwedCursor { end, after, ..from }),
            None => end.map(|(added, block)| OwedCursor { first: (added, Some(block)), end: None, after: None }),
        };
        Ok(AdminAnswer::Owed { blocks, next })
    }

    /// The first `limit` lines of [`Admin::with_files`], and whether there are more.
    async fn add_files(&self, blocks: Vec<OwedBlock>, more: bool, limit: usize) -> Result<(Vec<OwedBlock>, bool), Failure> {
        let (mut lines, next) = self.with_files(blocks, None, limit + 1).await?;
        let more = more || next.is_some() || lines.len() > limit;
        lines.truncate(limit);
        Ok((lines, more))
    }

    /// Gives a block a line for each file that has it, in any zone, or one line if none has. It reads at most `limit` uses after another one,
    /// and also returns the last of them if more may follow.
    async fn with_files(
        &self,
        blocks: Vec<OwedBlock>,
        after: Option<Use>,
        limit: usize,
    ) -> Result<(Vec<OwedBlock>, Option<Use>), Failure> {
        let blocks = Vec::from_iter(blocks.into_iter().filter_map(|view| Some((BlockKey::parse(&view.block).ok()?, view))));
        let search = Search { after, ..Search::new(blocks.iter().map(|(block, _)| *block), limit) };
        let owners = self.shared_log.find_owners(&search).await?;
        let (next, mut files) = (search.next(&owners), BTreeMap::<BlockKey, BTreeMap<Ino, &Owner>>::new());
        // The last page may have ended among the chunks of a file.
        let is_new = |(block, (ino, _)): &Use| after.is_none_or(|(begun, (last, _))| (begun, last) != (*block, *ino));
        for ((block, (ino, _)), owner) in owners.iter().filter(|(used, _)| is_new(used)) {
            files.entry(*block).or_default().insert(*ino, owner);
        }
        let is_passed = |block| after.is_none_or(|(begun, _)| begun < block) && next.is_none_or(|(last, _)| block < last);
        let lines = self.state.read(|kv| {
            let mut lines = vec![];
            for (block, view) in &blocks {
                lines.extend((!files.contains_key(block) && is_passed(*block)).then(|| view.clone()));
                for (&ino, owner) in files.get(block).into_iter().flatten() {
                    let elsewhere = owner.path_from(self.config.zone(), ino);
                    let path = elsewhere.map_or_else(|| farshore_meta::path_of(kv, ino), |path| Ok(Some(path)))?;
                    let path = path.map(|path| farshore_types::name::text(&path));
                    lines.push(OwedBlock { inode: Some(ino.number()), path, ..view.clone() });
                }
            }
            Ok(lines)
        })?;
        Ok((lines, next))
    }

    /// Adds the failures in the leader's memory. A local ledger stores only some failures, and a shared ledger stores none.
    fn add_failures(&self, region: RegionId, blocks: &mut [OwedBlock]) {
        let mut inner = self.dispatch.inner();
        let Some(scheduler) = inner.open_scheduler(region) else { return };
        for view in blocks {
            if let Some((reason, tries)) = BlockKey::parse(&view.block).ok().and_then(|key| scheduler.dispatcher.failure(key)) {
                (view.reason, view.tries) = (Some(reason.label().to_owned()), tries.max(view.tries));
            }
        }
    }

    fn workers(&self, region: RegionId) -> Vec<WorkerView> {
        let view = |(id, WorkerTally { slots, done, done_bytes, rejected }, leases): (farshore_types::SessionId, _, _)| {
            let state = worker_state(slots, leases).to_owned();
            (id, WorkerView { id: id.to_string(), state, slots, leases, done, done_bytes, rejected, ..WorkerView::default() })
        };
        let mut workers: BTreeMap<_, _> = self.dispatch.workers(region).into_iter().map(view).collect();
        self.registry.each(|id, client| {
            let Some(worker) = workers.get_mut(&id) else { return };
            let session = self.connected(id, client);
            (worker.host, worker.pid, worker.region) = (session.host, session.pid, session.region);
            (worker.mount, worker.seen_seconds_ago) = (session.mount, session.seen_seconds_ago);
        });
        workers.into_values().collect()
    }

    fn ledger_view(&self, region: RegionId) -> Result<Option<LedgerView>, Failure> {
        let now_us = self.host.wall_us();
        let view = self.state.read(|kv| {
            let deletion_held_by = slowest_floor(kv, self.config.cluster)?;
            ledgers::read(kv, region, |ledger| Ok(LedgerView { deletion_held_by, ..ledger_view(ledger, now_us)? }))
        })?;
        let states: Vec<_> =
            self.dispatch.workers(region).iter().map(|(_, tally, leases)| worker_state(tally.slots, *leases)).collect();
        let count = |state: &str| (state.to_owned(), states.iter().filter(|its| **its == state).count() as u64);
        let expired = self.dispatch.inner().open_scheduler(region).map(|scheduler| scheduler.dispatcher.expired());
        Ok(view.map(|view| LedgerView {
            expired_leases_total: expired.unwrap_or_default(),
            workers: ["active", "idle", "drained"].map(count).into(),
            parts: self.dispatch.parts(region),
            ..view
        }))
    }
}

fn worker_state(slots: u32, leases: u32) -> &'static str {
    match (slots, leases) {
        (_, 1..) => "active",
        (0, _) => "drained",
        _ => "idle",
    }
}

/// Builds a ledger's view from its own rows.
fn ledger_view(ledger: &dyn KvRead, now_us: u64) -> Result<LedgerView, StorageError> {
    let (counters, now) = (farshore_syncer::counters(ledger)?, farshore_syncer::control_time(ledger)?);
    let owed = |class| counters.owed.get(&class).copied().unwrap_or_default();
    let classes = [("live", owed(Class::Live)), ("history", owed(Class::History)), ("repair", counters.damaged)];
    let limit = farshore_syncer::limit(ledger)?.map(|Limit { bytes_per_second, until, reason, by }| LimitView {
        bytes_per_second,
        by,
        reason,
        until_us: (now_us + until.0).saturating_sub(now.0),
    });
    Ok(LedgerView {
        classes: classes.map(|(class, tally)| (class.to_owned(), Amount { blocks: tally.blocks, bytes: tally.bytes.0 })).into(),
        owed_bytes_total: counters.owed_ever.bytes.0,
        copied_bytes_total: counters.copied.bytes.0,
        rejected_completions_total: counters.rejected,
        deletion_held_bytes: counters.deletions.bytes.0,
        limit,
        ..LedgerView::default()
    })
}

/// The region whose floor is the lowest, if it is below this cluster's own. All deletions wait for that region (law 14).
fn slowest_floor(kv: &dyn KvRead, own: ClusterId) -> Result<Option<String>, StorageError> {
    let lineage = farshore_meta::header(kv)?.lineage;
    let mut lowest = (farshore_syncer::floor(kv, &lineage)?, None);
    for cluster in crate::machine::role::roster(kv)?.into_iter().filter(|cluster| *cluster != own) {
        lowest = lowest.min((farshore_syncer::binding_floor(kv, cluster, &lineage)?, Some(cluster)));
    }
    let volume = local::known_volume(kv)?;
    Ok(lowest.1.and_then(|cluster| Some(volume?.region_of(cluster)?.name.clone())))
}

/// Returns at most `limit` blocks: first those that the region's bucket owes, then damaged ones. The flag says whether it owes
/// more.
fn owed_blocks(kv: &dyn KvRead, limit: usize) -> Result<(Vec<OwedBlock>, bool), StorageError> {
    let rows = farshore_syncer::owed_from(kv, (LogIndex(0), None), limit + 1)?;
    let more = rows.len() > limit;
    Ok((views(kv, rows, limit)?, more))
}

/// Like [`owed_blocks`], but only for owed blocks that are among `failed`, or among the oldest and have a failure in their row.
fn failing_blocks(kv: &dyn KvRead, failed: &[BlockKey], limit: usize) -> Result<(Vec<OwedBlock>, bool), StorageError> {
    let counters = farshore_syncer::counters(kv)?;
    let oldest = if counters.failing.values().any(|count| *count > 0) { OLDEST_SEARCHED } else { 0 };
    let mut rows = farshore_syncer::owed_from(kv, (LogIndex(0), None), oldest)?;
    rows.retain(|(_, _, row)| row.reason.is_some());
    for block in failed.iter().take(limit + OLDEST_SEARCHED) {
        rows.extend(farshore_syncer::owed(kv, *block)?.map(|(added, row)| (added, *block, row)));
    }
    rows.sort_by_key(|(added, block, _)| (*added, *block));
    rows.dedup();
    let more = rows.len() as u64 + counters.damaged.blocks > limit as u64;
    Ok((views(kv, rows, limit)?, more))
}

fn block_view(block: BlockKey) -> OwedBlock {
    OwedBlock { block: block.object_name(), bytes: u64::from(block.size), ..OwedBlock::default() }
}

fn owed_view((added, block, row): (LogIndex, BlockKey, OwedRow)) -> OwedBlock {
    let (class, reason) = (format!("{:?}", row.class).to_lowercase(), row.reason.map(|reason| reason.label().to_owned()));
    OwedBlock { added: added.0, class, reason, tries: row.tries, ..block_view(block) }
}

/// At most `limit` blocks: first the owed blocks in `rows`, then damaged blocks.
fn views(kv: &dyn KvRead, rows: Vec<(LogIndex, BlockKey, OwedRow)>, limit: usize) -> Result<Vec<OwedBlock>, StorageError> {
    let mut owed = Vec::from_iter(rows.into_iter().take(limit).map(owed_view));
    for (block, row) in farshore_syncer::damage_after(kv, None, limit.saturating_sub(owed.len()))? {
        let reason = Some(row.reason.map_or("damaged", |reason| reason.label()).to_owned());
        owed.push(OwedBlock { class: "repair".to_owned(), reason, tries: row.tries, ..block_view(block) });
    }
    Ok(owed)
}
