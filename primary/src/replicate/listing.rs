//! Runs the full syncs of buckets on the leader. A worker lists the bucket under a lease, the pure comparer of `farshore-syncer`
//! checks each page, findings become entries of the ledger, and missing blocks are leased as repair (laws 15, 17, 18).

use super::dispatch::Dispatch;
use super::ledgers::{self, Ledgers};
use super::scheduler::{Scheduler, task_id};
use crate::consensus::NodeDeps;
use crate::consensus::raft::ProposeError;
use crate::host::SharedHost;
use crate::machine::state::{State, Stopped};
use farshore_meta::kv::{KvRead, StorageError};
use farshore_syncer::LocalOp;
use farshore_syncer::fullsync::{self, CompareError, Comparer, FINDINGS_MAX, Finding, FindingKind, Report};
use farshore_types::{ControlTime, LocalTime, LogIndex, Reason, RegionId, RegionRecord, SessionId, TaskId};
use farshore_wire::admin::AdminAnswer;
use farshore_wire::v1;
use farshore_wire::view::FullSyncView;
use std::sync::Arc;

/// Most directories without any object that one round checks.
const SWEEP: usize = 256;
/// Most findings in one view.
const SHOWN: usize = 1000;
/// The failures of a repair that say that no bucket can give the block.
const UNREPAIRABLE: [Reason; 2] = [Reason::NoSource, Reason::Archived];

/// A run that this leader drives.
struct Active {
    run: u64,
    comparer: Comparer,
    /// The lease whose pages are accepted.
    task: Option<TaskId>,
    /// Run and object name after which a listing was last requested.
    wanted: Option<(u64, Option<String>)>,
    ended: bool,
    failures: farshore_syncer::Failures,
    /// The report of a dry run, which changes nothing; `None` in other runs.
    dry: Option<Report>,
    found: Vec<String>,
}

/// The leader's memory of the full sync. A new leader starts the run again.
#[derive(Default)]
pub(crate) struct Listings {
    active: Option<Active>,
    /// The last dry run, until another run begins. Views show it as the last one. Times cannot tell which was later, because control
    /// time moves in ticks.
    last_dry: Option<(Report, Vec<String>)>,
}

impl Listings {
    pub fn fails_since(&self, now: LocalTime) -> Option<LocalTime> {
        self.active.as_ref()?.failures.since(now)
    }
}

fn begin(run: u64, at: LogIndex, comparer: Comparer, dry: bool) -> Active {
    let dry = dry.then(|| Report { run, begin: at, ..Report::default() });
    Active { run, comparer, task: None, wanted: None, ended: false, failures: Default::default(), dry, found: vec![] }
}

fn describe(finding: &Finding) -> (FindingKind, String) {
    match finding {
        Finding::Missing(block) => (FindingKind::Missing, format!("missing {block}")),
        Finding::Archived(block) => (FindingKind::Archived, format!("archived {block}")),
        Finding::WrongSize { block, found } => (FindingKind::WrongSize, format!("wrong-size {block} ({found} bytes)")),
        Finding::Unknown { block, .. } => (FindingKind::Unknown, format!("unknown {block}")),
        Finding::Foreign { name, .. } => (FindingKind::Foreign, format!("foreign {name}")),
    }
}

/// Runs the full syncs of the regions whose ledgers this cluster keeps. Its memory lies in the schedulers, because a page of a listing
/// changes both.
pub struct FullSync {
    ledgers: Arc<Ledgers>,
    state: State,
    host: SharedHost,
    dispatch: Arc<Dispatch>,
}

impl FullSync {
    pub(crate) fn new(deps: &NodeDeps, ledgers: Arc<Ledgers>, dispatch: Arc<Dispatch>) -> FullSync {
        FullSync { ledgers, state: deps.state.clone(), host: deps.host.clone(), dispatch }
    }

    /// Does one round of a region's active run: keeps its listing leased, checks directories without objects, and ends the run.
    pub async fn drive(&self, region: RegionId) -> Result<(), ProposeError> {
        self.keep_listing(region);
        self.sweep(region).await
    }

    /// The run whose comparison is in this node's memory. A dry run has the number 0.
    pub(crate) fn active_run(&self, region: RegionId) -> Option<u64> {
        self.dispatch.inner().open_scheduler(region)?.listings.active.as_ref().map(|active| active.run)
    }

    /// Reads a region's ledger.
    fn read<T: Default>(
        &self,
        region: RegionId,
        reader: impl FnOnce(&dyn KvRead) -> Result<T, StorageError>,
    ) -> Result<T, Stopped> {
        self.state.read(|kv| Ok(ledgers::read(kv, region, reader)?.unwrap_or_default()))
    }

    /// The comparer of a run that begins now, at the index `at`.
    fn comparer(&self, region: RegionId, at: LogIndex) -> Result<Comparer, ProposeError> {
        let of_ledger = |ledger: &dyn KvRead| {
            farshore_syncer::home(ledger)?.map(|home| Comparer::new(at, home.block_size).excusing_owed(ledger)).transpose()
        };
        self.read(region, of_ledger)?.ok_or_else(|| ProposeError::Unknown("the cluster has no volume yet".to_owned()))
    }

    /// Starts a run that looks for the blocks that were added up to `at`, unless the region's ledger has an active one.
    pub(crate) async fn begin_run(&self, region: &RegionRecord, at: LogIndex) -> Result<(), ProposeError> {
        let comparer = self.comparer(region.id, at)?;
        if let Some(run) = self.ledgers.propose(region.id, LocalOp::FullSyncStart { begin: at }).await?.run {
            let listings = Listings { active: Some(begin(run, at, comparer, false)), last_dry: None };
            self.dispatch.inner().scheduler(region).listings = listings;
        }
        Ok(())
    }

    /// Keeps the rest of the listing leased.
    fn keep_listing(&self, region: RegionId) {
        let mut inner = self.dispatch.inner();
        let Some(Scheduler { dispatcher, listings, .. }) = inner.open_scheduler(region) else { return };
        let Some(active) = &mut listings.active else { return };
        let leased = active.task.is_some_and(|task| dispatcher.holder(task).is_some());
        if active.ended || leased {
            return;
        }
        active.task = None;
        // Requests each position only once, because the dispatcher leases it again by itself. A second request would withdraw a
        // lease whose first page is on its way, and a listing that takes longer than a round would never begin.
        let want = Some((active.run, active.comparer.resume_after().map(str::to_owned)));
        if active.wanted != want {
            active.wanted.clone_from(&want);
            dispatcher.want_listing(want);
        }
    }

    /// Handles a page of a listing.
    pub async fn take_page(&self, worker: SessionId, page: v1::Listing) -> Result<(), Stopped> {
        let Some(task) = task_id(&page.task) else { return Ok(()) };
        let Some(region) = self.dispatch.inner().region_of(task) else { return Ok(()) };
        let ops = self.read(region, |ledger| self.compare_page(ledger, region, (worker, task), page))?;
        // The session's stream waits for these entries, which keeps the findings in order.
        for op in ops {
            if let Err(error) = self.ledgers.propose(region, op).await {
                tracing::debug!(%error, "findings of a full sync were not stored; the next leader repeats the run");
            }
        }
        Ok(())
    }

    /// Compares a page of a listing with the state, and returns the findings as entries.
    fn compare_page(
        &self,
        ledger: &dyn KvRead,
        region: RegionId,
        (worker, task): (SessionId, TaskId),
        page: v1::Listing,
    ) -> Result<Vec<LocalOp>, StorageError> {
        let objects = Vec::from_iter(
            page.objects.into_iter().map(|it| (it.name, (it.size != v1::ListedObject::ARCHIVED).then_some(it.size))),
        );
        let mut inner = self.dispatch.inner();
        let Some(Scheduler { dispatcher, listings, .. }) = inner.open_scheduler(region) else { return Ok(vec![]) };
        let Some(active) = listings.active.as_mut() else { return Ok(vec![]) };
        if dispatcher.holder(task).is_none() || active.task.is_some_and(|leased| leased != task) {
            return Ok(vec![]);
        }
        active.task = Some(task);
        // A page is progress.
        dispatcher.progress(worker, task, self.host.boot_us());
        let if_failed = std::mem::take(&mut active.failures).and_one_at(self.host.boot_us());
        if !page.failed.is_empty() {
            tracing::warn!(reason = %page.failed, "a listing of the bucket failed; it goes on with another worker");
            dispatcher.failed(task, Reason::TargetUnreachable, self.host.boot_us());
            (active.task, active.failures) = (None, if_failed);
            return Ok(vec![]);
        }
        let findings = match active.comparer.page(ledger, &objects, page.last) {
            Ok(findings) => findings,
            Err(CompareError::Storage(error)) => return Err(error),
            Err(error) => {
                tracing::warn!(%error, "a page of a listing was refused");
                dispatcher.failed(task, Reason::Other, self.host.boot_us());
                (active.task, active.failures) = (None, if_failed);
                return Ok(vec![]);
            }
        };
        if page.last {
            active.ended = true;
            dispatcher.done(task);
            dispatcher.want_listing(None);
        }
        Ok(active.record_findings(findings))
    }

    /// After the listing's end, checks directories without any object, then writes the report.
    async fn sweep(&self, region: RegionId) -> Result<(), ProposeError> {
        for op in self.read(region, |ledger| self.compare_rest(ledger, region))? {
            self.ledgers.propose(region, op).await?;
        }
        Ok(())
    }

    fn compare_rest(&self, ledger: &dyn KvRead, region: RegionId) -> Result<Vec<LocalOp>, StorageError> {
        let mut inner = self.dispatch.inner();
        let Some(Scheduler { dispatcher, listings, .. }) = inner.open_scheduler(region) else { return Ok(vec![]) };
        let Some(active) = listings.active.as_mut().filter(|active| active.ended) else { return Ok(vec![]) };
        if let Some(findings) = active.comparer.sweep(ledger, SWEEP)? {
            return Ok(active.record_findings(findings));
        }
        let (run, listed, partial) = (active.run, active.comparer.listed(), active.comparer.is_partial());
        let active = listings.active.take().expect("it was there above");
        dispatcher.damage_listed();
        let Some(mut report) = active.dry else { return Ok(vec![LocalOp::FullSyncFinish { run, listed, partial }]) };
        report.listed = listed;
        report.partial = partial;
        report.finished = Some(farshore_syncer::control_time(ledger)?);
        listings.last_dry = Some((report, active.found));
        Ok(vec![])
    }

    /// Starts a full sync of a region's bucket now, unless one runs.
    pub async fn start(&self, region: &RegionRecord, dry_run: bool) -> Result<AdminAnswer, String> {
        if self.active_run(region.id).is_none() {
            let index = self.state.header().map_err(|error| error.to_string())?.index;
            if dry_run {
                let comparer = self.comparer(region.id, index).map_err(|error| error.to_string())?;
                self.dispatch.inner().scheduler(region).listings.active = Some(begin(0, index, comparer, true));
            } else {
                self.begin_run(region, index).await.map_err(|error| error.to_string())?;
            }
        }
        self.view(region).map(AdminAnswer::FullSync).map_err(|error| error.to_string())
    }

    /// State and last report, for status views.
    pub fn view(&self, region: &RegionRecord) -> Result<FullSyncView, Stopped> {
        self.read(region.id, |ledger| self.view_of(ledger, region))
    }

    fn view_of(&self, kv: &dyn KvRead, region: &RegionRecord) -> Result<FullSyncView, StorageError> {
        let state = fullsync::fullsync(kv)?;
        let now = farshore_syncer::control_time(kv)?;
        let mut view = FullSyncView {
            region: region.name.clone(),
            runs: state.runs,
            interval_seconds: state.next.map(|_| state.interval.0 / 1_000_000),
            next_in_seconds: state.next.map(|next| next.0.saturating_sub(now.0) / 1_000_000),
            ..FullSyncView::default()
        };
        let mut inner = self.dispatch.inner();
        let listings = inner.open_scheduler(region.id).map(|scheduler| &scheduler.listings);
        if let Some(active) = listings.and_then(|listings| listings.active.as_ref()) {
            view.running = true;
            view.listed = active.comparer.listed();
            // A bucket has about as many objects as last time.
            let expected = state.last.as_ref().map(|last| last.listed).filter(|listed| *listed > 0);
            view.progress = expected.map(|expected| (view.listed as f64 / expected as f64).min(1.0));
        }
        view.running |= state.running.is_some();
        let dry = listings.and_then(|listings| listings.last_dry.clone());
        drop(inner);
        // Converts control time to wall time by its age.
        let clock = (self.host.wall_us(), now);
        match (&state.running, dry, &state.last) {
            (Some(report), _, _) | (None, None, Some(report)) => self.report(kv, region.id, report, clock, &mut view)?,
            (None, Some((report, found)), _) => {
                fill(&report, clock, &mut view);
                view.findings = found;
            }
            (None, None, None) => {}
        }
        Ok(view)
    }

    fn report(
        &self,
        kv: &dyn KvRead,
        region: RegionId,
        report: &Report,
        clock: (u64, ControlTime),
        view: &mut FullSyncView,
    ) -> Result<(), StorageError> {
        fill(report, clock, view);
        view.findings = fullsync::findings(kv, report.run)?.iter().map(|finding| describe(finding).1).take(SHOWN).collect();
        let counters = farshore_syncer::counters(kv)?;
        let damaged = counters.damaged.blocks;
        let without_source = if damaged <= SHOWN as u64 {
            let rows = farshore_syncer::damage_after(kv, None, SHOWN)?;
            rows.iter().filter(|(_, row)| row.reason.is_some_and(|reason| UNREPAIRABLE.contains(&reason))).count() as u64
        } else {
            // The counter also has owed blocks, but is read at once.
            UNREPAIRABLE.iter().filter_map(|reason| counters.failing.get(reason)).sum()
        };
        let failing = self.dispatch.failing(region);
        let remembered: u64 = UNREPAIRABLE.iter().filter_map(|reason| failing.get(reason)).sum();
        view.unrepairable = (without_source + remembered).min(damaged);
        view.repaired = (view.missing + view.damaged).saturating_sub(damaged);
        Ok(())
    }
}

fn fill(report: &Report, (wall_us, now): (u64, ControlTime), view: &mut FullSyncView) {
    let count = |kind| report.counts.get(&kind).copied().unwrap_or(0);
    view.listed = view.listed.max(report.listed);
    view.archived = count(FindingKind::Archived);
    view.missing = count(FindingKind::Missing) + view.archived;
    view.damaged = count(FindingKind::WrongSize);
    view.unknown = count(FindingKind::Unknown) + count(FindingKind::Foreign);
    view.last_finished_us = report.finished.map(|at| wall_us.saturating_sub(now.0.saturating_sub(at.0)));
}

impl Active {
    /// Turns findings into entries, or into lines of a dry run's report.
    fn record_findings(&mut self, findings: Vec<Finding>) -> Vec<LocalOp> {
        if let Some(report) = &mut self.dry {
            for finding in &findings {
                let (kind, line) = describe(finding);
                *report.counts.entry(kind).or_default() += 1;
                if self.found.len() < SHOWN {
                    self.found.push(line);
                }
            }
            return vec![];
        }
        let run = self.run;
        findings.chunks(FINDINGS_MAX).map(|part| LocalOp::FullSyncFindings { run, findings: part.to_vec() }).collect()
    }
}
