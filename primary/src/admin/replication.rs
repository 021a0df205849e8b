//! Answers the calls about the copies into a region's bucket. Each names the region whose ledger it is about, or means the
//! cluster's own.

use super::regions::not_formatted;
use super::{Admin, Failure};
use crate::scheduler::WorkerTally;
use crate::{ledgers, local};
use farshore_meta::kv::{KvRead, StorageError};
use farshore_syncer::LocalOp;
use farshore_types::{BlockKey, ControlTime, Ino, LogIndex, RegionRecord, SessionId, SliceId};
use farshore_wire::admin::AdminAnswer;
use farshore_wire::view::{OwedBlock, ReplicationView, WorkerView};
use std::collections::BTreeMap;

/// Longest pause of replication, in seconds. A pause always ends by itself.
pub(super) const PAUSE_MAX_SECONDS: u64 = 7 * 86_400;
/// Length of a pause if the call names none, in seconds.
const PAUSE_SECONDS: u64 = 3600;
/// Most owed blocks in one answer, and most workers.
const OWED_MAX: usize = 10_000;
const WORKERS_MAX: usize = 1000;

impl Admin {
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
            Some(_) => format!("this cluster keeps the ledger of `{own}`, not that of `{name}`: ask the cluster there"),
        }))
    }

    pub(super) async fn pause(
        &self,
        region: Option<String>,
        seconds: Option<u64>,
        reason: String,
        by: String,
    ) -> Result<AdminAnswer, Failure> {
        let seconds = seconds.unwrap_or(PAUSE_SECONDS);
        if seconds == 0 || seconds > PAUSE_MAX_SECONDS {
            return Err(Failure::Message(format!("a pause lasts 1 to {PAUSE_MAX_SECONDS} seconds, not {seconds}")));
        }
        let region = self.kept(region)?.id;
        let now = self.state.read(|kv| ledgers::read(kv, region, farshore_syncer::control_time))?.unwrap_or_default();
        let until = ControlTime(now.0 + seconds * 1_000_000);
        self.ledgers.propose(region, LocalOp::Pause { until, reason, by }).await?;
        Ok(AdminAnswer::Done)
    }

    pub(super) async fn resume(&self, region: Option<String>) -> Result<AdminAnswer, Failure> {
        self.ledgers.propose(self.kept(region)?.id, LocalOp::Resume).await?;
        Ok(AdminAnswer::Done)
    }

    pub(super) fn replication(&self, region: Option<String>, limit: usize) -> Result<AdminAnswer, Failure> {
        let region = self.kept(region)?;
        let owed = self.state.read(|kv| ledgers::read(kv, region.id, |ledger| owed_blocks(ledger, limit.min(OWED_MAX))))?;
        let (owed, more) = owed.unwrap_or_default();
        let figures = self.figures.of(&region)?;
        let workers = self.dispatch.workers(region.id).into_iter().take(WORKERS_MAX);
        let mut workers: BTreeMap<SessionId, WorkerView> = workers
            .map(|(id, tally, leases)| {
                let WorkerTally { slots, done, rejected } = tally;
                (id, WorkerView { id: id.to_string(), host: String::new(), slots, leases, done, rejected })
            })
            .collect();
        self.registry.each(|id, client| {
            if let Some(worker) = workers.get_mut(&id) {
                worker.host.clone_from(&client.info.host);
            }
        });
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
            workers: workers.into_values().collect(),
            full_sync: self.full_sync.view(&region)?,
            figures,
        }))
    }

    pub(super) fn path_of(&self, slice: SliceId) -> Result<Option<String>, Failure> {
        Ok(self.state.read(|kv| Ok(Files::default().of(kv, slice)?.1))?)
    }
}

/// Returns at most `limit` blocks: first those that the region's bucket owes, then damaged ones. The flag says whether it owes
/// more.
fn owed_blocks(kv: &dyn KvRead, limit: usize) -> Result<(Vec<OwedBlock>, bool), StorageError> {
    let (mut owed, mut files) = (vec![], Files::default());
    let mut view = |block: BlockKey| -> Result<OwedBlock, StorageError> {
        let (inode, path) = files.of(kv, block.slice)?;
        Ok(OwedBlock { block: block.object_name(), path, inode, bytes: u64::from(block.size), ..OwedBlock::default() })
    };
    let rows = farshore_syncer::owed_from(kv, (LogIndex(0), None), limit + 1)?;
    let more = rows.len() > limit;
    for (added, block, row) in rows.into_iter().take(limit) {
        let class = format!("{:?}", row.class).to_lowercase();
        let reason = row.reason.map(|reason| reason.label().to_owned());
        owed.push(OwedBlock { added: added.0, class, reason, tries: row.tries, ..view(block)? });
    }
    for (block, row) in farshore_syncer::damage_after(kv, None, limit.saturating_sub(owed.len()))? {
        let reason = Some(row.reason.map_or("damaged", |reason| reason.label()).to_owned());
        owed.push(OwedBlock { class: "repair".to_owned(), reason, tries: row.tries, ..view(block)? });
    }
    Ok((owed, more))
}

/// Finds the files of slices. All searches of one view share a bound on the names that they read, so that a view costs no more
/// when directories are large.
struct Files {
    names_left: usize,
    /// The last answer: consecutive blocks are mostly of one file.
    last: Option<(Ino, Option<String>)>,
}

impl Default for Files {
    fn default() -> Self {
        Files { names_left: farshore_meta::MAX_PATH_NAMES, last: None }
    }
}

impl Files {
    /// The inode of the file that uses a slice, and one path of it.
    fn of(&mut self, kv: &dyn KvRead, slice: SliceId) -> Result<(Option<u64>, Option<String>), StorageError> {
        let Some(record) = farshore_meta::slice_record(kv, slice)? else { return Ok((None, None)) };
        if self.last.as_ref().is_none_or(|(ino, _)| *ino != record.ino) {
            self.last = Some((record.ino, farshore_meta::path_of(kv, record.ino, &mut self.names_left)?));
        }
        Ok((Some(record.ino.0), self.last.as_ref().and_then(|(_, path)| path.clone())))
    }
}
