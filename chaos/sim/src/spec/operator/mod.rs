//! `fencing = "operator"`: writes, mirrors, switchovers, failovers, the way back and deletion (decisions 0088, 0089).
//!
//! Where the server is more careful than safety needs, the specification allows more. Every timeout may fire at once, so clocks may be skewed
//! without bound. The gate is always open, as after a crash that lost what it had heard, so each committed write counts as acknowledged.
//! Operators force any failover at any time, and each switchover has `--allow-behind`.
//!
//! It leaves out snapshots, purged logs, changes of the roster, dismissals, and clients that repeat a lost operation.

mod facts;
mod state;

pub use facts::{Fact, VIOLATIONS};

use super::{Epoch, REGIONS, Region, Spec, Steps};
use farshore_wire::handover::At;
use state::{Cluster, Entry, Id, OLD_BLOCK, Start, State, bit, last, members};

/// The bounds of a search: how many of each thing may happen.
#[derive(Clone, Copy, Debug, Default)]
pub struct Operator {
    /// Each adds a block.
    pub writes: u32,
    pub switchovers: u32,
    pub failovers: u8,
    /// Whether blocks are copied, and one is dropped and deleted.
    pub blocks: bool,
    /// Whether other steps and crashes come between the proposal of a start and its commit.
    pub late_starts: bool,
    pub plant: Option<Plant>,
}

/// A fault that the server does not have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Plant {
    ThawByTimeout,
    /// Only the proposer of a start looks for a void, and apply does not.
    StartAfterVoid,
    /// The target forgets in a crash what it has voided.
    VoidInMemory,
    FenceIgnored,
    RewindWithoutRecord,
    CompleteWithoutOldPrimary,
    CompleteWithoutThirdCluster,
    /// The manifest lists records whose writes a later failover has brought back.
    AllRecordsAreLost,
    /// A block is deleted once all clusters have applied its drop.
    DeletionAtAck,
    /// Apply does not compare a start with the floor.
    StartBelowFloor,
    /// Deletions go by `known_floor`, and not by `binding_floor`.
    FloorsOfOlderEpochs,
}

/// Numbers are those of entries, in the order of their commits, from 1 after the first state.
#[derive(Clone, Copy, Debug)]
pub enum Action {
    /// `apply_own`, of an entry that adds a block.
    Write(Region),
    /// `apply_own`, of an entry that drops the old block.
    Drop(Region),
    /// `Admin::freeze`, with the target.
    Freeze(Region, Region),
    /// `judge` accepts an entry.
    Mirror(Region, Id),
    /// `commit_news`, `tell_standing` or `take_beat` commits the lineage of a start. On a primary that is the fence.
    Follow(Region, Id),
    /// `steps::due` proposes the target's start.
    TakeOver(Region),
    /// `apply::handover::void`.
    Void(Region),
    /// `steps::due` proposes the frozen primary's start.
    Thaw(Region),
    /// `steps::promotion` records the tail and proposes a start, above the newest one that the operator knows.
    Failover(Region, At, Id),
    /// `apply::handover::start`. Without `late_starts` it is part of the proposal's step.
    CommitStart(Region),
    Crash(Region),
    /// `record` in the mirror's `handover`.
    Record(Region),
    /// `apply::handover::rejoin`.
    Rejoin(Region),
    /// A worker copies a block.
    Copy(Region, Id),
    /// `plan::commit_floor`. Floors elsewhere than at the drop would only forbid more.
    Floor(Region),
    /// `plan::allow_deletions`, and a worker deletes the old block.
    Delete(Region),
}

impl Spec for Operator {
    type State = State;
    type Action = Action;
    type Fact = Fact;
    type Plant = Plant;

    fn plant(&self) -> Option<Plant> {
        self.plant
    }

    /// The third region has not copied the old block yet.
    fn first(&self) -> State {
        let cluster = Cluster { history: bit(0), bucket: OLD_BLOCK, ..Cluster::default() };
        let state = State { count: 1, starts: bit(0), clusters: [cluster; 3], ..State::default() };
        if self.blocks { state.with(Region::Ap, |it| it.bucket = 0) } else { state }
    }

    fn steps(&self, state: &State, steps: &mut Steps<Self>) {
        for own in REGIONS {
            if self.is_writable(state, own) {
                self.serve(state, own, steps);
            }
            self.follow(state, own, steps);
            self.switch_over(state, own, steps);
            if state.orders < self.failovers {
                self.fail_over(state, own, steps);
            }
            if self.blocks {
                self.keep_bucket(state, own, steps);
            }
            if let Some(start) = state.of(own).proposed {
                let without = state.with(own, |it| it.proposed = None);
                steps.extend(self.start(&without, start).map(|next| (Action::CommitStart(own), next)));
                steps.push((Action::Crash(own), without));
            } else if self.has(Plant::VoidInMemory) {
                steps.push((Action::Crash(own), state.with(own, |it| it.voided = None)));
            }
        }
    }

    fn shows(&self, state: &State, fact: Fact) -> bool {
        facts::shows(self, state, fact)
    }
}

impl Operator {
    /// The conditions of `apply_own` and `admissible_to`.
    fn is_writable(&self, state: &State, own: Region) -> bool {
        let head = state.head(own);
        head.epoch.region == own && head.freeze.is_none() && (state.newest(own) == head.epoch || self.has(Plant::FenceIgnored))
    }

    fn serve(&self, state: &State, own: Region, steps: &mut Steps<Self>) {
        let entry = Entry { before: state.of(own).history, epoch: state.head(own).epoch, freeze: None };
        let new = bit(state.count);
        if state.writes.count_ones() < self.writes {
            let next = State { writes: state.writes | new, ..state.commit(entry) };
            steps.push((Action::Write(own), next.with(own, |it| it.bucket |= new)));
        }
        if self.blocks && state.drops == 0 {
            steps.push((Action::Drop(own), State { drops: new, ..state.commit(entry) }));
        }
        if state.freezes.count_ones() < self.switchovers {
            for to in REGIONS.into_iter().filter(|to| *to != own) {
                let next = state.commit(Entry { freeze: Some(to), ..entry });
                steps.push((Action::Freeze(own, to), State { freezes: state.freezes | new, ..next }));
            }
        }
    }

    fn follow(&self, state: &State, own: Region, steps: &mut Steps<Self>) {
        let (here, tail) = (state.of(own), state.tail(own));
        for start in members(state.starts) {
            if state.entry(start).epoch.rank() > state.newest(own).rank() {
                steps.push((Action::Follow(own, start), state.follow(own, start)));
            }
        }
        for id in members(state.lineage(here.followed) & !here.history) {
            if state.entry(id).before == here.history {
                steps.push((Action::Mirror(own, id), state.with(own, |it| it.history |= bit(id))));
            }
        }
        let is_recorded = state.is_recorded(own, tail);
        if !is_recorded {
            steps.push((Action::Record(own), state.with(own, |it| it.recorded |= tail & state.writes)));
        }
        if tail != 0 && (is_recorded || self.has(Plant::RewindWithoutRecord)) {
            steps.push((Action::Rejoin(own), state.with(own, |it| it.history &= !tail)));
        }
    }

    fn switch_over(&self, state: &State, own: Region, steps: &mut Steps<Self>) {
        let (here, head) = (state.of(own), state.head(own));
        if head.freeze.is_none() || state.newest(own) != head.epoch {
            return;
        }
        let attempt = last(here.history);
        let epoch = Epoch { failovers: head.epoch.failovers, number: here.heard + 1, region: own };
        let start = Start { before: here.history, epoch, planned: true };
        if head.epoch.region == own && (state.voids & bit(attempt) != 0 || self.has(Plant::ThawByTimeout)) {
            steps.extend(self.propose(state, start).map(|next| (Action::Thaw(own), next)));
        }
        if head.freeze == Some(own) && here.voided != Some(attempt) {
            steps.extend(self.propose(state, start).map(|next| (Action::TakeOver(own), next)));
            let next = state.with(own, |it| it.voided = Some(attempt));
            steps.push((Action::Void(own), State { voids: state.voids | bit(attempt), ..next }));
        }
    }

    fn fail_over(&self, state: &State, own: Region, steps: &mut Steps<Self>) {
        let here = state.of(own);
        for (at, before) in [(At::Metadata, Some(here.history)), (At::Data, state.recoverable(own))] {
            let Some(before) = before else { continue };
            let recorded = state.with(own, |it| it.recorded |= here.history & !before & state.writes);
            let ordered = State { orders: state.orders + 1, ..recorded };
            for known in members(state.starts).filter(|known| state.entry(*known).epoch.rank() >= state.newest(own).rank()) {
                let above = state.entry(known).epoch;
                let epoch = Epoch { failovers: above.failovers + 1, number: here.heard.max(above.number) + 1, region: own };
                let next = self.propose(&ordered, Start { before, epoch, planned: false });
                steps.extend(next.map(|next| (Action::Failover(own, at, known), next)));
            }
        }
    }

    fn propose(&self, state: &State, start: Start) -> Option<State> {
        if self.late_starts {
            Some(state.with(start.epoch.region, |it| it.proposed = Some(start)))
        } else {
            self.start(state, start)
        }
    }

    /// `apply::handover::start`, with `is_fresh`, `may_rewind` and `admissible_start`. `None` if it refuses.
    fn start(&self, state: &State, Start { before, epoch, planned }: Start) -> Option<State> {
        let own = epoch.region;
        let (here, newest, parent) = (state.of(own), state.newest(own), last(before));
        let is_next = if planned {
            newest == state.entry(parent).epoch && (here.voided != Some(parent) || self.has(Plant::StartAfterVoid))
        } else {
            epoch.failovers > newest.failovers
        };
        let tail = here.history & !before;
        let keeps_floor = tail & here.floor == 0 || self.has(Plant::StartBelowFloor);
        let may_rewind = !planned && before & !here.history == 0 && keeps_floor && state.is_recorded(own, tail);
        (epoch.number > here.heard && is_next && (before == here.history || may_rewind)).then(|| {
            let (next, new) = (state.commit(Entry { before, epoch, freeze: None }).follow(own, state.count), bit(state.count));
            State { starts: state.starts | new, unplanned: state.unplanned | if planned { 0 } else { new }, ..next }
        })
    }

    fn keep_bucket(&self, state: &State, own: Region, steps: &mut Steps<Self>) {
        let here = state.of(own);
        let anywhere = state.clusters.iter().fold(0, |blocks, cluster| blocks | cluster.bucket);
        for block in members(state.live(here.history) & anywhere & !here.bucket) {
            steps.push((Action::Copy(own, block), state.with(own, |it| it.bucket |= bit(block))));
        }
        if here.history & state.drops == 0 {
            return;
        }
        // `binding_floor` counts only the reports of clusters that had applied this start.
        let binding = if state.through(here.followed) & state.unplanned & !bit(0) == 0 { 0 } else { here.followed };
        let start = bit(if self.has(Plant::FloorsOfOlderEpochs) { 0 } else { binding });
        if here.history & !here.reported & start != 0 && state.recoverable(own).is_some_and(|synced| synced & state.drops != 0) {
            let floor = state.through(last(state.drops));
            steps.push((Action::Floor(own), state.with(own, |it| (it.floor, it.reported) = (floor, it.reported | start))));
        }
        let agrees = |it: &Cluster| it.reported & start != 0 || (self.has(Plant::DeletionAtAck) && it.history & state.drops != 0);
        if here.bucket & OLD_BLOCK != 0 && state.clusters.iter().all(agrees) {
            steps.push((Action::Delete(own), State { deleted: true, ..state.with(own, |it| it.bucket &= !OLD_BLOCK) }));
        }
    }
}
