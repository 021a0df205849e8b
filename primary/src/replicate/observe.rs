//! Figures of the regions whose ledgers this cluster has, and what its leader has observed of other clusters, each with the
//! observer and the time (law 28).

use super::dispatch::Dispatch;
use super::ledgers;
use crate::config::NodeConfig;
use crate::consensus::NodeDeps;
use crate::consensus::raft::Consensus;
use crate::consensus::raft::log::RaftLog;
use crate::heartbeats::Heartbeats;
use crate::host::SharedHost;
use crate::machine::ages::EntryAges;
use crate::machine::clock::ClockHistory;
use crate::machine::local;
use crate::machine::state::{State, Stopped};
use crate::serve::orphans::{Grace, MirrorOpens};
use crate::serve::reports::ClientReports;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::{ClusterId, ControlTime, EpochId, Lineage, LocalTime, LogIndex, RegionId, RegionRecord, Role, rfc3339};
use farshore_wire::health::PauseView;
use farshore_wire::parts;
use farshore_wire::roles::RegionRole;
use farshore_wire::usage::NodeUsage;
use farshore_wire::view::{CatchUpView, LagView, RegionFigures, RegionLag};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

/// After this many microseconds without a message, a cluster's figures are only lower bounds and marked as such.
pub const SILENT_US: u64 = 2_000_000;

/// A mirror's last report to the primary.
#[derive(Clone, Debug)]
pub struct MirrorStatus {
    pub applied: LogIndex,
    pub floor: LogIndex,
    pub lineage: Lineage,
    pub figures: RegionFigures,
    pub catch_up: Option<CatchUpView>,
    /// The version of the state machine that all its nodes know, or 0 if the mirror does not know that (law 4).
    pub machine: u32,
    /// When the report arrived, on this node's boot clock.
    pub heard_us: LocalTime,
    pub connected: bool,
}

/// The primary's last heartbeat to this mirror.
#[derive(Clone, Debug)]
pub struct UpstreamStatus {
    /// The epoch of the entry `committed`.
    pub epoch: EpochId,
    pub committed: LogIndex,
    /// Age of the oldest entry not applied here when the heartbeat was sent, on the primary's clock.
    pub behind_us: u64,
    pub figures: RegionFigures,
    pub heard_us: LocalTime,
    /// The primary's wall clock when the heartbeat was sent.
    pub now_us: u64,
    pub address: String,
}

/// The last reports of other clusters, and of clients. A restart loses them: their figures are then null, never 0.
#[derive(Default)]
pub struct Observations {
    mirrors: Mutex<BTreeMap<ClusterId, MirrorStatus>>,
    mirror_opens: Mutex<BTreeMap<ClusterId, MirrorOpens>>,
    grace: Mutex<Grace>,
    upstream: Mutex<Option<UpstreamStatus>>,
    catch_up: Mutex<Option<CatchUpView>>,
    ages: Mutex<EntryAges>,
    clock: Mutex<ClockHistory>,
    handover: Mutex<super::handover::HandoverState>,
    failover_request: Mutex<super::handover::FailoverRequest>,
    backup_troubles: Mutex<BTreeMap<String, String>>,
    /// By the regions of their buckets.
    pub backup_scrubs: Mutex<BTreeMap<String, super::backup::BackupScrub>>,
    /// One for each bucket whose credentials must be rotated.
    pub key_notices: Mutex<Vec<String>>,
    usage: Mutex<Option<Measured>>,
    leads_since: Mutex<Option<(crate::machine::role::Tenure, LocalTime)>>,
    pub clients: ClientReports,
    pub heartbeats: Heartbeats,
    pub zones: crate::zones::ZoneMemory,
}

/// When the process was measured and how much processor time it had used then, and the result.
type Measured = ((LocalTime, f64), NodeUsage);

impl Observations {
    pub fn mirrors(&self) -> MutexGuard<'_, BTreeMap<ClusterId, MirrorStatus>> {
        self.mirrors.lock().expect("no one panics while holding the observations")
    }

    pub(crate) fn mirror_opens(&self) -> MutexGuard<'_, BTreeMap<ClusterId, MirrorOpens>> {
        self.mirror_opens.lock().expect("no one panics while holding the observations")
    }

    pub(crate) fn grace(&self) -> MutexGuard<'_, Grace> {
        self.grace.lock().expect("no one panics while holding the observations")
    }

    /// Unlike the other observations, the process that runs the node carries this one over a restart.
    pub fn clock(&self) -> MutexGuard<'_, ClockHistory> {
        self.clock.lock().expect("no one panics while holding the observations")
    }

    pub fn upstream(&self) -> MutexGuard<'_, Option<UpstreamStatus>> {
        self.upstream.lock().expect("no one panics while holding the observations")
    }

    /// How this cluster catches up, while it is a mirror that is far behind.
    pub fn catch_up(&self) -> MutexGuard<'_, Option<CatchUpView>> {
        self.catch_up.lock().expect("no one panics while holding the observations")
    }

    pub fn handover(&self) -> MutexGuard<'_, super::handover::HandoverState> {
        self.handover.lock().expect("no one panics while holding the observations")
    }

    /// Whoever also needs [`Observations::handover`] takes that lock first.
    pub fn failover_request(&self) -> MutexGuard<'_, super::handover::FailoverRequest> {
        self.failover_request.lock().expect("no one panics while holding the observations")
    }

    /// Why backups fail, as sentences for `status`, by the regions of their buckets.
    pub fn backup_troubles(&self) -> MutexGuard<'_, BTreeMap<String, String>> {
        self.backup_troubles.lock().expect("no one panics while holding the observations")
    }

    pub(crate) fn usage(&self) -> MutexGuard<'_, Option<Measured>> {
        self.usage.lock().expect("no one panics while holding the observations")
    }

    /// The tenure in which this node leads, and since when it does.
    pub(crate) fn leads_since(&self) -> MutexGuard<'_, Option<(crate::machine::role::Tenure, LocalTime)>> {
        self.leads_since.lock().expect("no one panics while holding the observations")
    }

    /// Forgets what was observed in an epoch before this one, or in another role.
    pub(crate) fn begin(&self, tenure: crate::machine::role::Tenure) {
        self.mirrors().retain(|_, status| status.connected && tenure.role.is_primary());
        self.upstream().take_if(|_| tenure.role.is_primary());
        *self.ages() = EntryAges::default();
    }

    fn ages(&self) -> MutexGuard<'_, EntryAges> {
        self.ages.lock().expect("no one panics while holding the observations")
    }
}

fn seconds(us: u64) -> f64 {
    us as f64 / 1e6
}

/// Figures of this cluster's own region, all from one read transaction.
struct OwnFigures {
    /// A mirror has entries that the newest epoch lacks, and has not rewound yet.
    is_forked: bool,
    figures: RegionFigures,
    index: LogIndex,
    role: Role,
    /// The newest epoch that this cluster knows.
    epoch: Option<farshore_types::Epoch>,
}

/// Computes figures for views, heartbeats and reports.
pub struct Figures {
    config: Arc<NodeConfig>,
    consensus: Arc<dyn Consensus>,
    state: State,
    log: Arc<dyn RaftLog>,
    host: SharedHost,
    dispatch: Arc<Dispatch>,
    observations: Arc<Observations>,
}

impl Figures {
    pub(crate) fn new(deps: &NodeDeps, dispatch: Arc<Dispatch>, observations: Arc<Observations>) -> Figures {
        let (config, consensus) = (deps.config.clone(), deps.consensus.clone());
        Figures {
            config,
            consensus,
            state: deps.state.clone(),
            log: deps.log.clone(),
            host: deps.host.clone(),
            dispatch,
            observations,
        }
    }

    /// The figures of this cluster's own region.
    pub fn own(&self) -> Result<RegionFigures, Stopped> {
        self.state.read(|kv| Ok(self.own_figures(kv)?.figures))
    }

    /// The figures of a region whose ledger this cluster keeps.
    pub fn of(&self, region: &RegionRecord) -> Result<RegionFigures, Stopped> {
        if region.cluster.is_some() {
            return self.own();
        }
        let figures = self.state.read(|kv| ledgers::read(kv, region.id, |ledger| self.ledger_figures(ledger, region.id)))?;
        Ok(RegionFigures { region: region.name.clone(), ..figures.unwrap_or_default() })
    }

    fn own_figures(&self, kv: &dyn KvRead) -> Result<OwnFigures, StorageError> {
        let header = farshore_meta::header(kv)?;
        self.observations.ages().record(header.index, self.host.boot_us());
        let mut figures = match farshore_syncer::home(kv)? {
            Some(home) => self.ledger_figures(kv, home.region)?,
            None => RegionFigures { applied: header.index.0, history_pending: true, ..RegionFigures::default() },
        };
        figures.region.clone_from(&self.config.region);
        if let Some(whole) = self.observations.zones.whole(kv, &header)? {
            (figures.data_synced, figures.recoverable) = whole.recoverable.map(|index| (index.0, index.0)).unzip();
            figures.applied = self.observations.zones.shown(kv, &header)?.0;
        }
        figures.diverged = local::diverged(kv)?.is_some();
        if figures.diverged {
            (figures.data_synced, figures.recoverable) = (None, None);
        }
        figures.recoverable_us = time_of(kv, figures.recoverable)?;
        if let Some(volume) = local::known_volume(kv)? {
            (figures.buckets, figures.clients) = self.observations.clients.summary(&volume, self.host.boot_us());
        }
        figures.stopped.extend(only_stopped(&self.observations.heartbeats.of_node(&*self.log, self.host.boot_us())));
        let (role, epoch) = (crate::role(kv, self.config.cluster)?, crate::newest_lineage(kv)?.0.pop());
        let is_forked = role == Role::Mirror && super::handover::fork(kv)?.is_some();
        Ok(OwnFigures { figures, index: header.index, role, epoch, is_forked })
    }

    /// A region's figures, from its ledger and from this node's knowledge of the copies into its bucket.
    fn ledger_figures(&self, ledger: &dyn KvRead, region: RegionId) -> Result<RegionFigures, StorageError> {
        let header = farshore_meta::header(ledger)?;
        let marks = farshore_syncer::watermarks(ledger, header.index, &header.lineage)?;
        let sync = farshore_syncer::fullsync::fullsync(ledger)?;
        let now = farshore_syncer::control_time(ledger)?;
        // Converts control time to wall time by its distance from now.
        let wall_us = |at: ControlTime| (self.host.wall_us() + at.0).saturating_sub(now.0);
        let pause = farshore_syncer::pause(ledger)?.map(|pause| PauseView {
            since_us: wall_us(pause.since),
            until_us: wall_us(pause.until),
            by: pause.by,
            reason: pause.reason,
        });
        let mut figures = RegionFigures {
            applied: header.index.0,
            data_synced: marks.data_synced.map(|index| index.0),
            recoverable: marks.recoverable.map(|index| index.0),
            floor: marks.floor.0,
            blocks_behind: marks.blocks_behind,
            bytes_behind: marks.bytes_behind.0,
            oldest_owed_us: marks.oldest_owed.map(|(_, time)| time.0),
            oldest_owed_index: marks.oldest_owed.map(|(added, _)| added.0),
            blocks_failing: marks.failing.values().sum(),
            failing: marks.failing.into_iter().map(|(reason, count)| (reason.label().to_owned(), count)).collect(),
            blocks_damaged: marks.damaged,
            blocks_unverified: marks.unverified,
            blocks_written_off: marks.written_off,
            history_pending: marks.history_pending,
            deletions_held: marks.deletion_held.blocks,
            full_sync_next_in_seconds: sync.next.map(|next| next.0.saturating_sub(now.0) / 1_000_000),
            full_sync_last_us: sync.last.and_then(|last| last.finished).map(wall_us),
            paused: pause.is_some(),
            verified_us: self.dispatch.verified_us(ledger, region)?,
            pause,
            ..RegionFigures::default()
        };
        self.dispatch.add_figures(region, &mut figures);
        figures.stopped = only_stopped(&self.dispatch.parts(region));
        Ok(figures)
    }

    /// Returns every region's lag, as observed by this cluster.
    pub async fn lag(&self) -> Result<LagView, Stopped> {
        let leader = match self.consensus.leader().await {
            Some(leader) => self.consensus.members().into_iter().find(|member| member.id == leader.0).map(|member| member.name),
            None => None,
        };
        let (mut view, tenure) =
            self.state.read(|kv| Ok((self.lag_of(kv, leader)?, crate::machine::role::tenure(kv, self.config.cluster)?)))?;
        // A primary's own line is the first.
        if let Some(own) = view.regions.first_mut().filter(|_| tenure.role == Role::Primary) {
            own.closed = self.observations.handover().gate.closed(self.host.boot_us(), tenure.rank).map(str::to_owned);
        }
        Ok(view)
    }

    fn lag_of(&self, kv: &dyn KvRead, leader: Option<String>) -> Result<LagView, StorageError> {
        let own = self.own_figures(kv)?;
        let volume = local::known_volume(kv)?;
        let name = |cluster: ClusterId| {
            let region = volume.as_ref().and_then(|volume| volume.region_of(cluster));
            region.map(|region| region.name.clone()).unwrap_or_default()
        };
        let mut view = LagView {
            volume: self.config.volume_name().to_owned(),
            observer: self.config.region.clone(),
            observed_at: rfc3339(self.host.wall_us()),
            stale: false,
            epoch: own.epoch.map_or(0, |epoch| epoch.id.number),
            failovers: own.epoch.map_or(0, |epoch| epoch.failovers),
            primary: own.epoch.map(|epoch| name(epoch.id.cluster)).unwrap_or_default(),
            leader,
            ..LagView::default()
        };
        if own.role.is_primary() {
            view.regions.push(self.primary_region(kv, &own)?);
            for member in crate::machine::role::roster(kv)?.into_iter().filter(|cluster| *cluster != self.config.cluster) {
                view.regions.push(self.mirror_region(kv, member, &name(member), own.index)?);
            }
        } else {
            self.mirror_view(kv, &own, &mut view)?;
        }
        self.add_data_regions(kv, &own, &mut view)?;
        Ok(view)
    }

    /// Adds the lines of the regions that have only a bucket. Their ledgers are shared state (law 15), so a mirror knows them as
    /// of the last entry that it has applied.
    fn add_data_regions(&self, kv: &dyn KvRead, own: &OwnFigures, view: &mut LagView) -> Result<(), StorageError> {
        let Some(volume) = farshore_meta::volume(kv)?.filter(|_| !own.figures.diverged) else { return Ok(()) };
        let is_primary = own.role.is_primary();
        // The wall clock of the primary, and the age of its last heartbeat.
        let heard = if is_primary {
            Some((self.host.wall_us(), 0))
        } else {
            let age = |status: &UpstreamStatus| self.host.boot_us().saturating_sub(status.heard_us);
            self.observations.upstream().as_ref().map(|status| (status.now_us + age(status), age(status)))
        };
        let near = view.regions.iter().find(|line| line.region == own.figures.region).cloned().unwrap_or_default();
        for region in volume.data_regions() {
            let figures = ledgers::read(kv, region.id, |ledger| self.ledger_figures(ledger, region.id))?.unwrap_or_default();
            let data = heard.map(|(now, _)| self.data_seconds(kv, &figures, now)).transpose()?;
            view.regions.push(RegionLag {
                region: region.name.clone(),
                committed: near.committed,
                recoverable_us: time_of(kv, figures.recoverable)?,
                data_seconds_behind: data.map(|data| data.max(near.metadata_seconds_behind.unwrap_or(0.0))),
                at_least: near.at_least,
                age_seconds: heard.map(|(_, age)| seconds(age)),
                role: RegionRole::Data,
                // Only the primary's leader knows which copies fail.
                failing_blocks: Some(figures.blocks_failing).filter(|_| is_primary),
                ..region_of(&figures)
            });
        }
        Ok(())
    }

    /// Microseconds since an entry of this time was proposed: by the wall clock `now_us`, but at least as long as this node has had the
    /// entry. So a wall clock that was ahead cannot hide lag.
    fn entry_age(&self, index: LogIndex, time_us: u64, now_us: u64) -> u64 {
        now_us.saturating_sub(time_us).max(self.observations.ages().at_least(index, self.host.boot_us()))
    }

    /// The age in microseconds of the oldest entry that a mirror lacks. 0 if it has all up to `committed`.
    pub(crate) fn behind_us(&self, kv: &dyn KvRead, applied: LogIndex, committed: LogIndex) -> Result<u64, StorageError> {
        let oldest = applied.next();
        let position = if applied < committed { local::position(kv, oldest)? } else { None };
        Ok(position.map_or(0, |position| self.entry_age(oldest, position.time.0, self.host.wall_us())))
    }

    /// The age of the first entry above `recoverable`, or of the oldest owed block if that is older (law 28).
    fn data_seconds(&self, kv: &dyn KvRead, figures: &RegionFigures, now_us: u64) -> Result<f64, StorageError> {
        // Without an index only the wall clock counts: no entry has this one.
        let owed = figures.oldest_owed_us.map(|time| (LogIndex(figures.oldest_owed_index.unwrap_or(u64::MAX)), time));
        let mut unsafe_entry = None;
        if let Some(recoverable) = figures.recoverable.filter(|recoverable| *recoverable < figures.applied) {
            let index = LogIndex(recoverable + 1).max(local::first_position(kv)?.unwrap_or_default());
            unsafe_entry = time_of(kv, Some(index.0))?.map(|time| (index, time));
        }
        Ok(seconds(owed.into_iter().chain(unsafe_entry).map(|(at, time)| self.entry_age(at, time, now_us)).max().unwrap_or(0)))
    }

    fn primary_region(&self, kv: &dyn KvRead, own: &OwnFigures) -> Result<RegionLag, StorageError> {
        Ok(RegionLag {
            committed: Some(own.index.0),
            mirror_applied: None,
            entries_behind: Some(0),
            metadata_seconds_behind: Some(0.0),
            data_seconds_behind: Some(self.data_seconds(kv, &own.figures, self.host.wall_us())?),
            age_seconds: Some(0.0),
            role: own.role.into(),
            ..region_of(&own.figures)
        })
    }

    /// A mirror's line in the primary's view of the lag.
    fn mirror_region(
        &self,
        kv: &dyn KvRead,
        cluster: ClusterId,
        name: &str,
        committed: LogIndex,
    ) -> Result<RegionLag, StorageError> {
        let status = self.observations.mirrors().get(&cluster).cloned();
        let Some(status) = status else {
            let region = name.to_owned();
            return Ok(RegionLag { region, committed: Some(committed.0), role: Role::Mirror.into(), ..RegionLag::default() });
        };
        let age = self.host.boot_us().saturating_sub(status.heard_us);
        let silent = age > SILENT_US;
        let now = self.host.wall_us();
        // With several zones, the figures count only the cuts that all of them have applied.
        let applied = farshore_meta::header(kv)?.zones.map_or(status.applied, |_| LogIndex(status.figures.applied));
        let behind = self.behind_us(kv, applied, committed)?;
        let behind = if silent { behind.max(age) } else { behind };
        let data = self.data_seconds(kv, &status.figures, now)?.max(seconds(behind));
        Ok(RegionLag {
            committed: Some(committed.0),
            mirror_applied: Some(applied.0),
            entries_behind: Some(committed.0.saturating_sub(applied.0)),
            metadata_seconds_behind: Some(seconds(behind)),
            data_seconds_behind: Some(data),
            at_least: silent,
            age_seconds: Some(seconds(age)),
            role: Role::Mirror.into(),
            catch_up: status.catch_up.filter(|_| !silent),
            ..region_of(&status.figures)
        })
    }

    /// Adds all lines that a cluster has in its view of the lag while it is not the primary.
    fn mirror_view(&self, kv: &dyn KvRead, own: &OwnFigures, view: &mut LagView) -> Result<(), StorageError> {
        let upstream =
            self.observations.upstream().clone().filter(|status| own.epoch.is_none_or(|epoch| epoch.id == status.epoch));
        let now = self.host.boot_us();
        let age = upstream.as_ref().map(|status| now.saturating_sub(status.heard_us));
        let silent = age.is_none_or(|age| age > SILENT_US);
        view.stale = silent;
        if let Some(status) = &upstream {
            view.regions.push(RegionLag {
                committed: Some(status.committed.0),
                entries_behind: Some(0),
                metadata_seconds_behind: Some(0.0),
                data_seconds_behind: Some(self.data_seconds(kv, &status.figures, status.now_us)?),
                at_least: silent,
                age_seconds: age.map(seconds),
                role: Role::Primary.into(),
                ..region_of(&status.figures)
            });
        }
        if own.is_forked {
            let line = RegionLag { age_seconds: Some(0.0), at_least: true, role: own.role.into(), ..region_of(&own.figures) };
            view.regions.push(RegionLag { data_synced: None, recoverable: None, recoverable_us: None, ..line });
            return Ok(());
        }
        let committed = upstream.as_ref().map(|status| status.committed.max(own.index));
        let behind = upstream.as_ref().map(|status| {
            let base = if own.index >= status.committed { 0 } else { status.behind_us };
            if silent { base + age.unwrap_or(0) } else { base }
        });
        let primary_now = upstream.as_ref().map(|status| status.now_us + age.unwrap_or(0));
        let data = primary_now.map(|now| self.data_seconds(kv, &own.figures, now)).transpose()?;
        view.regions.push(RegionLag {
            committed: committed.map(|index| index.0),
            mirror_applied: Some(own.figures.applied),
            entries_behind: committed.map(|index| index.0.saturating_sub(own.figures.applied)),
            metadata_seconds_behind: behind.map(seconds),
            data_seconds_behind: data.map(|data| data.max(behind.map_or(0.0, seconds))),
            at_least: silent,
            age_seconds: Some(0.0),
            role: own.role.into(),
            catch_up: self.observations.catch_up().clone(),
            ..region_of(&own.figures)
        });
        Ok(())
    }
}

/// Returns the stopped parts. Times are whole seconds, so that a mirror's report does not change at every check.
fn only_stopped(all: &parts::Parts) -> parts::Parts {
    parts::stopped(all).map(|(part, seconds)| (part.label().to_owned(), seconds.floor())).collect()
}

/// When an entry was proposed, in microseconds since 1970; `None` if its position is trimmed.
fn time_of(kv: &dyn KvRead, index: Option<u64>) -> Result<Option<u64>, StorageError> {
    Ok(index.map_or(Ok(None), |index| local::position(kv, LogIndex(index)))?.map(|position| position.time.0))
}

fn region_of(figures: &RegionFigures) -> RegionLag {
    RegionLag {
        region: figures.region.clone(),
        data_synced: figures.data_synced,
        recoverable: figures.recoverable,
        recoverable_us: figures.recoverable_us,
        blocks_behind: Some(figures.blocks_behind),
        bytes_behind: Some(figures.bytes_behind),
        failing_blocks: Some(figures.blocks_failing),
        failing: figures.failing.clone(),
        damaged_blocks: Some(figures.blocks_damaged),
        written_off_blocks: Some(figures.blocks_written_off),
        verified_us: figures.verified_us,
        stopped: figures.stopped.clone(),
        pause: figures.pause.clone(),
        clients: figures.clients.clone(),
        buckets_seen: figures.buckets.clone(),
        diverged: figures.diverged,
        ..RegionLag::default()
    }
}
