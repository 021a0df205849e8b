//! Decides what a leader must do by itself: maps the state, the leader's memory and the time to a list of commands. This module
//! does not propose, wait or read a clock, so each reconciler is tested without a cluster. In an idle cluster the only command is the
//! one that advances control time.

use crate::machine::local;
use crate::machine::proposal::Proposal;
use crate::replicate::ledgers;
use crate::replicate::observe::MirrorStatus;
use crate::serve::orphans::{Arrivals, AwaitedMirrors, MirrorOpens, PINNED_MAX, PURGE_GRACE_US, Verdict};
use farshore_meta::kv::{KvRead, StorageError};
use farshore_syncer::fullsync::{self, Report};
use farshore_syncer::plant::{self, Plant};
use farshore_syncer::{DeletionDelay, DeletionWindow, HISTORY_PAGE_MAX, LocalOp};
use farshore_types::{
    ClusterId, Control, ControlTime, Ino, JobId, LocalTime, LogIndex, RaftIndex, RegionChange, SessionId, Setting,
};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Control time advances about this often (law 6).
pub const TICK_US: u64 = 5_000_000;
/// Most silent sessions that the cluster keeps. Beyond this bound the sessions that have been silent longest expire.
pub const SILENT_MAX: usize = 1024;
/// A session ends after a silence of a day, even if nobody needs what it holds.
pub const SILENT_MAX_US: u64 = 86_400_000_000;
/// Most unlinked inodes that one entry frees, and that one search examines.
pub const PURGE: usize = 256;
const _: () = assert!(PINNED_MAX < PURGE, "one search must be able to find too many pinned inodes");
/// The leader searches for unlinked inodes this often, even without a hint.
pub const PURGE_SCAN_US: u64 = 5_000_000;
/// Entries that one trim forgets. A trim that would free fewer waits.
pub const TRIM: u64 = 4096;
/// If the volume has backups, entries are not trimmed for so long, because an upload finds them by their positions.
const BACKUP_LAG_US: u64 = 120_000_000;
/// The caller that changes the members should finish the change. The leader finishes it after this long in a joint configuration.
pub const JOINT_CONFIG_MAX_US: u64 = 2_000_000;

/// A command that is due.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// An entry for this cluster alone.
    Propose(Proposal),
    /// A change of the ledger that the reconciler has read.
    Ledger(LocalOp),
    /// A shared entry of the present epoch.
    Control(Control),
    /// Ends a session, unless its client was heard after `heard`: earlier commands may have taken a while.
    Expire { session: SessionId, heard: LocalTime },
    /// The dispatcher may lease deletions within this window.
    AllowDeletions(DeletionWindow),
    /// Starts a full sync of the bucket whose ledger the reconciler has read. It looks for the blocks that were added up to `begin`.
    StartFullSync { begin: LogIndex },
    /// This node's log lacks the next entry that a mirror needs. The mirror needs a snapshot unless another member's log holds
    /// the entry.
    MarkUnlessPeerHas { mirror: ClusterId, entry: RaftIndex },
}

/// The leader's knowledge of its clients, whether they are connected or not.
pub trait Clients: Sync {
    /// When this leader last heard a session; `None` if it never did.
    fn last_heard(&self, session: SessionId) -> Option<LocalTime>;
    /// The sessions that hold each of these inodes open.
    fn holders(&self, inos: &[Ino]) -> BTreeMap<Ino, Vec<SessionId>>;
    /// The sessions that may have opened each of them under a promise. These can become holders at any time.
    fn presumed_holders(&self, _inos: &[Ino]) -> BTreeMap<Ino, Vec<SessionId>> {
        BTreeMap::new()
    }
    /// Whether [`Clients::holders`] is complete for the orphans of the state at this index.
    fn has_heard(&self, _index: LogIndex) -> bool {
        true
    }
}

/// A leader's observations besides the state.
pub struct Observed<'a> {
    /// The current time on the leader's boot clock, in microseconds.
    pub now: LocalTime,
    pub cluster: ClusterId,
    pub session_lease: Duration,
    pub mirrors: BTreeMap<ClusterId, MirrorStatus>,
    /// Copied before `clients` is asked. So a client that moves from a mirror to the primary is seen at one of them.
    pub mirror_opens: BTreeMap<ClusterId, MirrorOpens>,
    /// The last purged entry of this node's log.
    pub purged: Option<RaftIndex>,
    /// The run of a full sync of the region's bucket whose comparison is in this node's memory. A dry run has the number 0.
    pub full_sync: Option<u64>,
    /// Configured time between two full syncs.
    pub full_sync_every: ControlTime,
    pub clients: &'a dyn Clients,
    pub zones: &'a crate::zones::ZoneMemory,
}

impl Observed<'_> {
    /// Whether a session that was last heard then has been silent for longer than a lease.
    fn is_silent(&self, heard: LocalTime) -> bool {
        self.now.saturating_sub(heard) > self.session_lease.as_micros() as u64
    }
}

/// The state that a leader's reconcilers keep between rounds.
#[derive(Debug)]
pub struct PlanState {
    leads_since: LocalTime,
    pub(super) ticked_us: LocalTime,
    purged_us: LocalTime,
    /// The next search for unlinked inodes begins after this one.
    searched: Option<Ino>,
    arrivals: Arrivals,
    /// The job with which the last round began.
    job: Option<JobId>,
    pub(super) pace: super::pace::Pace,
    deletion_delay: DeletionDelay,
    /// When each session was last heard, or when this leader first saw it in the state.
    heard: BTreeMap<SessionId, LocalTime>,
    /// The ends of the pause and of the limit that the last round saw, for a region that has only a bucket.
    pub(super) ends: [Option<ControlTime>; 2],
    /// Whether something was unlinked or closed since the last search for unlinked inodes.
    pub orphan_hint: bool,
    /// The sessions whose directory leases were recalled, or whose locks were in the way, since the last round.
    pub recalled: BTreeSet<SessionId>,
    /// Since when this leader has seen the cluster in a joint configuration.
    joint_since: Option<LocalTime>,
    pub(super) sight: super::sight::Sight,
    /// The last goal that this zone could not reach.
    pub(super) given_up: Option<farshore_types::zone::Cut>,
}

impl PlanState {
    /// Restarts the leases of all sessions, as a new leader does.
    pub fn reopen(&mut self, now: LocalTime) {
        self.leads_since = now;
        self.heard.clear();
        self.arrivals = Arrivals::default();
    }

    /// Whether the leader finishes a change of the voters itself. This needs no volume, so it is not among the reconcilers.
    pub fn must_finish_membership_change(&mut self, is_joint: bool, now: LocalTime) -> bool {
        self.joint_since = is_joint.then(|| self.joint_since.unwrap_or(now));
        self.joint_since.is_some_and(|since| now.saturating_sub(since) > JOINT_CONFIG_MAX_US)
    }

    /// The memory of a node that leads from `now` on.
    pub fn new(now: LocalTime) -> PlanState {
        PlanState {
            leads_since: now,
            ticked_us: now,
            purged_us: 0,
            searched: None,
            arrivals: Arrivals::default(),
            job: None,
            pace: Default::default(),
            deletion_delay: DeletionDelay::default(),
            heard: BTreeMap::new(),
            ends: [None; 2],
            orphan_hint: false,
            recalled: BTreeSet::new(),
            joint_since: None,
            sight: Default::default(),
            given_up: None,
        }
    }
}

/// A reconciler returns the commands that are due. A reconciler of a ledger finds the ledger's rows in the local space.
pub type Reconciler = fn(&dyn KvRead, &Observed<'_>, &mut PlanState) -> Result<Vec<Command>, StorageError>;

/// The reconcilers that every cluster's leader runs for its own region. They run in this order, and each sees the changes of the one before it.
pub const REGION: [Reconciler; 6] = [tick, owe_history, commit_floor, allow_deletions, trim, full_sync];
/// The reconcilers that the primary's leader runs after [`REGION`], in the same way.
pub const PRIMARY: [Reconciler; 8] =
    [repeat_keyring, mark_roster, expire_sessions, purge_orphans, run_jobs, forget_sources, forget_former_buckets, sweep_ledgers];

/// Advances control time, by no more than this leader measured on its own clock (law 6).
pub fn tick(_: &dyn KvRead, observed: &Observed<'_>, memory: &mut PlanState) -> Result<Vec<Command>, StorageError> {
    let passed = observed.now.saturating_sub(memory.ticked_us);
    if passed < TICK_US {
        return Ok(vec![]);
    }
    memory.ticked_us = observed.now;
    Ok(vec![Command::Ledger(LocalOp::Tick { delta: ControlTime(passed) })])
}

/// Adds the blocks of the history to the ledger page by page, with a cursor in the state (law 13).
pub fn owe_history(kv: &dyn KvRead, _: &Observed<'_>, _: &mut PlanState) -> Result<Vec<Command>, StorageError> {
    let history = farshore_syncer::history(kv)?;
    let page = LocalOp::OweHistory { cursor: history.cursor, limit: HISTORY_PAGE_MAX };
    Ok(if history.pending { vec![Command::Ledger(page)] } else { vec![] })
}

/// Commits a higher floor. The cluster reports a floor only after that (law 14).
pub fn commit_floor(kv: &dyn KvRead, observed: &Observed<'_>, _: &mut PlanState) -> Result<Vec<Command>, StorageError> {
    if local::diverged(kv)?.is_some() {
        return Ok(vec![]);
    }
    let header = farshore_meta::header(kv)?;
    let whole = observed.zones.whole(kv, &header)?;
    let synced =
        whole.map_or_else(|| farshore_syncer::data_synced(kv, header.index, &header.lineage), |whole| Ok(whole.floor))?;
    let floor = farshore_syncer::floor(kv, &header.lineage)?;
    let higher = synced.filter(|synced| *synced > floor);
    Ok(higher.into_iter().map(|floor| Command::Ledger(LocalOp::CommitFloor { floor })).collect())
}

/// Updates the deletion window, which follows the floors of the roster by a session lease of control time (law 14).
pub fn allow_deletions(kv: &dyn KvRead, observed: &Observed<'_>, memory: &mut PlanState) -> Result<Vec<Command>, StorageError> {
    let lineage = farshore_meta::header(kv)?.lineage;
    let horizon = farshore_syncer::deletion_horizon(kv, &lineage, &crate::machine::role::roster(kv)?)?;
    let horizon = horizon.min(crate::machine::losses::deletion_limit(kv)?).min(crate::replicate::sources::deletion_limit(kv)?);
    let horizon = farshore_meta::blocks_kept_from(kv)?.map_or(horizon, |from| from.min(horizon));
    let (now, lease) = (farshore_syncer::control_time(kv)?, ControlTime(observed.session_lease.as_micros() as u64));
    let passed = if plant::is(Plant::LeaseFromDrop) { farshore_meta::header(kv)?.index } else { horizon };
    let delayed = memory.deletion_delay.advance(now, DeletionWindow { horizon: passed, epoch: lineage.head_id() }, lease);
    Ok(vec![Command::AllowDeletions(DeletionWindow { horizon: delayed.horizon.min(horizon), ..delayed })])
}

/// Forgets before-images and log positions below the lowest floor of the roster (law 20).
pub fn trim(kv: &dyn KvRead, _: &Observed<'_>, _: &mut PlanState) -> Result<Vec<Command>, StorageError> {
    let lineage = farshore_meta::header(kv)?.lineage;
    let lowest = farshore_syncer::lowest_floor(kv, &lineage, &crate::machine::role::roster(kv)?)?;
    // The images of a snapshot may be as large as the state, so they wait for no further entries.
    if let Some(skip) = farshore_meta::skips(kv)?.first().filter(|skip| skip.to <= lowest) {
        return Ok(vec![Command::Propose(Proposal::Trim { below: skip.to })]);
    }
    let below = local::first_position(kv)?.map(|first| LogIndex(first.0 + TRIM)).filter(|below| *below <= lowest);
    if let (Some(below), Some(_)) = (below, farshore_meta::blocks_kept_from(kv)?) {
        let now = farshore_meta::header(kv)?.time;
        if local::position(kv, below)?.is_some_and(|at| now.0.saturating_sub(at.time.0) < BACKUP_LAG_US) {
            return Ok(vec![]);
        }
    }
    Ok(below.into_iter().map(|below| Command::Propose(Proposal::Trim { below })).collect())
}

/// Schedules full syncs, and starts a run that is due (law 18), also because the bucket was out of sight. A run whose
/// comparison was lost with an earlier leader ends as partial and starts again.
pub fn full_sync(kv: &dyn KvRead, observed: &Observed<'_>, memory: &mut PlanState) -> Result<Vec<Command>, StorageError> {
    let (state, interval) = (fullsync::fullsync(kv)?, observed.full_sync_every);
    if state.interval != interval || state.next.is_none() {
        return Ok(vec![Command::Ledger(LocalOp::FullSyncSchedule { interval })]);
    }
    let begin = farshore_meta::header(kv)?.index;
    let start = Command::StartFullSync { begin };
    if let Some(Report { run, .. }) = state.running {
        let lost = LocalOp::FullSyncFinish { run, listed: 0, partial: true };
        return Ok(if observed.full_sync == Some(run) { vec![] } else { vec![Command::Ledger(lost), start] });
    }
    let was_out_of_sight = observed.full_sync.is_none() && std::mem::take(&mut memory.sight.needs_listing);
    let due = begin > LogIndex(0) && (was_out_of_sight || fullsync::is_due(kv, farshore_syncer::control_time(kv)?)?);
    Ok(if due && observed.full_sync.is_none() { vec![start] } else { vec![] })
}

/// Commits the keyring again that this cluster's promotion has undone (law 20).
pub fn repeat_keyring(kv: &dyn KvRead, _: &Observed<'_>, _: &mut PlanState) -> Result<Vec<Command>, StorageError> {
    let undone = crate::machine::keyring::undone(kv)?;
    let is_due = undone.is_some() && farshore_meta::header(kv)?.zone().is_first();
    Ok(undone.into_iter().filter(|_| is_due).map(|keyring| Command::Control(Control::Set(Setting::Keyring(keyring)))).collect())
}

/// Lets apply work on the unfinished jobs, by one entry a round. Each entry begins with the job after the one that the last began with, so
/// that a long job delays no other.
pub fn run_jobs(kv: &dyn KvRead, _: &Observed<'_>, memory: &mut PlanState) -> Result<Vec<Command>, StorageError> {
    memory.job = match farshore_meta::next_job(kv, memory.job)? {
        None if memory.job.is_some() => farshore_meta::next_job(kv, None)?,
        next => next,
    };
    memory.pace.step(memory.job);
    Ok(memory.job.into_iter().map(|from| Command::Control(Control::RunJobs { from })).collect())
}

/// Forgets the sources of the slices that every region has passed (law 32).
pub fn forget_sources(kv: &dyn KvRead, _: &Observed<'_>, _: &mut PlanState) -> Result<Vec<Command>, StorageError> {
    let through = crate::replicate::sources::forgettable(kv, &crate::machine::role::roster(kv)?)?;
    Ok(through.into_iter().map(|through| Command::Control(Control::ForgetSources { through })).collect())
}

/// Marks the mirrors that must take a snapshot, because no node here has their next entry in its log any more (law 25).
pub fn mark_roster(kv: &dyn KvRead, observed: &Observed<'_>, _: &mut PlanState) -> Result<Vec<Command>, StorageError> {
    let header = farshore_meta::header(kv)?;
    let mut commands = vec![];
    for member in farshore_meta::roster(kv)?.into_iter().filter(|member| member.cluster != observed.cluster) {
        let (mirror, marked) = (member.cluster, member.needs_snapshot);
        let floor = farshore_syncer::known_floor(kv, mirror, &header.lineage)?;
        let has = observed.mirrors.get(&mirror).map_or(floor, |seen| seen.applied.max(floor));
        let next = if has < header.index { Some(local::position(kv, has.next())?) } else { None };
        let needs = match next {
            None => false,
            Some(None) => true,
            Some(Some(next)) if observed.purged.is_none_or(|purged| next.raft > purged) => false,
            // The mark stays until the mirror has moved on. Until then the members are not asked in each round: a snapshot may take hours.
            Some(Some(_)) if marked => true,
            // If this leader started from a snapshot, other members' logs may reach further back.
            Some(Some(next)) => {
                commands.push(Command::MarkUnlessPeerHas { mirror, entry: next.raft });
                continue;
            }
        };
        if needs != marked {
            commands.push(Command::Control(Control::RosterNeedsSnapshot { cluster: mirror, needs }));
        }
    }
    Ok(commands)
}

/// Forgets a replaced bucket once all blocks from before the replacement are in the present bucket of their region and in that of every
/// cluster on the roster, and none is damaged in the primary's.
pub fn forget_former_buckets(kv: &dyn KvRead, observed: &Observed<'_>, _: &mut PlanState) -> Result<Vec<Command>, StorageError> {
    let Some(volume) = farshore_meta::volume(kv)? else { return Ok(vec![]) };
    let mut commands = vec![];
    for region in volume.present().filter(|region| !region.former.is_empty()) {
        let header = farshore_meta::header(kv)?;
        // Only zone 0 hears the others, so only it can rule out their damage.
        if !observed.zones.zones_unless(&header, observed.now, |zone| !zone.has_damage).is_empty() {
            break;
        }
        let farshore_meta::Header { index, lineage, .. } = header;
        let synced = |ledger: &dyn KvRead| farshore_syncer::data_synced(ledger, index, &lineage);
        let own = match (ledgers::read(kv, region.id, synced)?, region.cluster) {
            (Some(synced), _) => synced.unwrap_or_default(),
            (None, Some(cluster)) => farshore_syncer::known_floor(kv, cluster, &lineage)?,
            (None, None) => continue,
        };
        let horizon = own.min(farshore_syncer::lowest_floor(kv, &lineage, &crate::machine::role::roster(kv)?)?);
        if region.former.iter().any(|former| former.since <= horizon) && farshore_syncer::counters(kv)?.damaged.blocks == 0 {
            commands.push(Command::Control(Control::Region(RegionChange::LetGo { region: region.id, horizon })));
        }
    }
    Ok(commands)
}

/// Deletes stale ledgers, a batch of rows at a time.
pub fn sweep_ledgers(kv: &dyn KvRead, _: &Observed<'_>, _: &mut PlanState) -> Result<Vec<Command>, StorageError> {
    let volume = farshore_meta::volume(kv)?;
    let gone = volume.iter().flat_map(|volume| &volume.regions).filter(|region| region.has_stale_ledger());
    Ok(gone.map(|region| Command::Control(Control::Region(RegionChange::Sweep { region: region.id }))).collect())
}

/// Ends silent sessions: those whose directory leases or locks others need, those beyond [`SILENT_MAX`], and those silent for a day. All
/// others stay, since their clients may come back. Only an entry ends a session (law 11).
pub fn expire_sessions(kv: &dyn KvRead, observed: &Observed<'_>, memory: &mut PlanState) -> Result<Vec<Command>, StorageError> {
    let sessions: BTreeSet<SessionId> = farshore_meta::session_ids(kv)?.into_iter().collect();
    memory.heard.retain(|session, _| sessions.contains(session));
    for session in sessions {
        // A client that has not spoken to this leader yet gets a full lease from now on.
        let heard = memory.heard.entry(session).or_insert(observed.now);
        *heard = observed.clients.last_heard(session).map_or(*heard, |last| last.max(*heard));
    }
    let of_session = |(session, heard): (&SessionId, &LocalTime)| (*heard, *session);
    let mut silent: Vec<_> = memory.heard.iter().map(of_session).filter(|(heard, _)| observed.is_silent(*heard)).collect();
    silent.sort_unstable();
    let recalled = std::mem::take(&mut memory.recalled);
    let surplus = silent.len().saturating_sub(SILENT_MAX);
    let ends = |(at, (heard, session)): &(usize, (LocalTime, SessionId))| {
        *at < surplus || recalled.contains(session) || observed.now.saturating_sub(*heard) > SILENT_MAX_US
    };
    let ended = silent.into_iter().enumerate().filter(ends);
    Ok(ended.map(|(_, (heard, session))| Command::Expire { session, heard }).collect())
}

/// Frees unlinked inodes that no client holds open, here or at a mirror. A new leader first gives clients time to report what they hold
/// open.
///
/// A silent session keeps its open inodes, up to [`PINNED_MAX`]. The open inodes of a session that this leader has never heard are
/// unknown, so such a session expires after a lease, as soon as any inode waits to be freed. Opens that are only presumed end no session:
/// at the bound their inodes are freed.
pub fn purge_orphans(kv: &dyn KvRead, observed: &Observed<'_>, memory: &mut PlanState) -> Result<Vec<Command>, StorageError> {
    if !observed.clients.has_heard(farshore_meta::header(kv)?.index) {
        return Ok(vec![]);
    }
    let hint = std::mem::take(&mut memory.orphan_hint);
    let due = observed.now.saturating_sub(memory.purged_us) > PURGE_SCAN_US;
    let is_past_grace = observed.now.saturating_sub(memory.leads_since) > PURGE_GRACE_US;
    if !is_past_grace || !(hint || due) {
        return Ok(vec![]);
    }
    memory.purged_us = observed.now;
    let page = farshore_meta::orphans(kv, memory.searched, PURGE)?;
    let has_other_pages = memory.searched.is_some() || page.len() == PURGE;
    memory.searched = page.last().copied().filter(|_| page.len() == PURGE);
    let sessions: BTreeSet<SessionId> = farshore_meta::session_ids(kv)?.into_iter().collect();
    // Looks up the holders after reading the state, because an open is registered before its own read.
    let presumed = observed.clients.presumed_holders(&page);
    let holders = observed.clients.holders(&page);
    let heard = |session: &SessionId| {
        let last = observed.clients.last_heard(*session).max(memory.heard.get(session).copied());
        (last.unwrap_or(observed.now), *session)
    };
    let lead = (memory.leads_since, observed.now);
    let mirrors = AwaitedMirrors::of(kv, observed.cluster, &observed.mirror_opens, lead, observed.session_lease)?;
    let followed =
        memory.arrivals.advance(mirrors.applied(farshore_meta::header(kv)?.index), observed.now, observed.session_lease);
    let (mut free, mut pinned, mut awaits_report) = (vec![], vec![], false);
    // The session of a reader is not in the state. Its open inodes are kept until it has been silent for a lease.
    let last_of = |holders: &BTreeMap<Ino, Vec<SessionId>>, ino: &Ino| {
        let all = holders.get(ino).into_iter().flatten().map(heard);
        all.filter(|(heard, session)| sessions.contains(session) || !observed.is_silent(*heard)).max()
    };
    let is_pinned =
        |ino: &&Ino| last_of(&holders, ino).max(last_of(&presumed, ino)).is_some_and(|(heard, _)| observed.is_silent(heard));
    let has_room = page.iter().filter(is_pinned).count() <= PINNED_MAX;
    for ino in page {
        let presumed = last_of(&presumed, &ino).filter(|(heard, _)| has_room || !observed.is_silent(*heard));
        match last_of(&holders, &ino).max(presumed) {
            None if farshore_meta::awaits_its_creator(kv, ino)? || farshore_meta::arrived_at(kv, ino)? > Some(followed) => {}
            None => match mirrors.verdict(kv, ino)? {
                Verdict::Closed => free.push(ino),
                Verdict::Unknown => awaits_report = true,
                Verdict::Open => {}
            },
            Some((heard, session)) if observed.is_silent(heard) => pinned.push((heard, session)),
            Some(_) => {}
        }
    }
    let mut unheard = sessions.iter().filter(|session| observed.clients.last_heard(**session).is_none()).map(heard).peekable();
    let mut ends = vec![];
    if !free.is_empty() && unheard.peek().is_some() {
        free.clear();
        ends.extend(unheard.filter(|(heard, _)| observed.is_silent(*heard)));
    } else if pinned.len() > PINNED_MAX {
        ends.extend(pinned.into_iter().min());
    }
    // The next round may free more: what these sessions hold, what a mirror has reported by then, and the rest of a backlog.
    memory.pace.has_backlog = has_other_pages && !free.is_empty();
    memory.orphan_hint = !ends.is_empty() || awaits_report || memory.pace.has_backlog;
    let mut commands: Vec<Command> = ends.into_iter().map(|(heard, session)| Command::Expire { session, heard }).collect();
    if !free.is_empty() {
        commands.push(Command::Control(Control::Purge { inos: free }));
    }
    Ok(commands)
}
