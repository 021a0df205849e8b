//! `fencing = "witness"`: leases, promises and the wait between them (decision 0090). The voters are the clusters and the object.
//!
//! Time passes in ticks, between any two steps. Every lease runs on the slowest clock and every candidate's wait on the fastest, which is the
//! worst that drift can do. Clocks differ by a factor of two here, where the server allows an eighth, so that few ticks are needed. The server
//! compares no two clocks, so their offsets do not appear.
//!
//! A candidate may bid at any time, which covers `automatic_failover`. A voter refuses a lease only because of its promise, and a swap fails
//! only because the promise has changed; the server's further refusals look like lost messages. Histories are [`super::operator`]'s matter.

use super::{Epoch, REGIONS, Region, Spec, Steps};
use farshore_types::ClusterId;
use farshore_wire::handover::Ballot;

/// How far the slowest and the fastest clock advance in a tick.
const SLOW: u8 = 1;
const FAST: u8 = 2;
/// `LEASE_US` and `RUN_OUT`.
const LEASE: u8 = 2;
const RUN_OUT: u8 = LEASE * FAST / SLOW;
/// The object's place among the voters, after the clusters.
const OBJECT: usize = 3;

/// The bounds of a search. Ticks, renewals and crashes have none.
#[derive(Clone, Copy, Debug, Default)]
pub struct Witness {
    /// Each bids once.
    pub candidates: &'static [Region],
    /// The target of the one switchover.
    pub switchover: Option<Region>,
    /// Whether other steps come between a write's commit and its answer.
    pub pauses: bool,
    /// Those that vote.
    pub clusters: &'static [Region],
    pub plant: Option<Plant>,
}

/// A fault that the server does not have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Plant {
    NoWaitForDrift,
    /// The object is written without a comparison.
    BlindWrite,
    /// A lease counts from its arrival, and not from the question.
    LeaseFromAnswer,
    /// The gate is checked before the commit only.
    NoCheckAfterCommit,
    PromiseInMemory,
    /// A voter promises one count to two candidates.
    PromiseTwice,
    HalfIsMajority,
    ThawByTimeout,
}

#[derive(Clone, Copy, Debug)]
pub enum Fact {
    /// Two clusters can commit and acknowledge a write.
    TwoWriters,
    /// A cluster can acknowledge a write after a failover has ended its epoch.
    LateAnswer,

    /// An epoch with so many failovers is writable.
    WritableAfter(u8),
    /// The switchover's target is writable in a planned epoch.
    Switched,
    /// A committed write waits for its answer after a failover has ended its epoch.
    AnswerWithheld,
    /// The object has changed between a read and its swap.
    SwapOvertaken,
}

pub const VIOLATIONS: &[Fact] = &[Fact::TwoWriters, Fact::LateAnswer];

/// A cluster's request to the voters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Question {
    Lease,
    Vote,
}

#[derive(Clone, Copy, Debug)]
pub enum Action {
    Tick,
    Crash(Region),
    /// `witness::renew` reads its clock and asks.
    Renew(Region),
    /// `witness::campaign` bids for a count of failovers.
    Bid(Region, u8),
    /// The first region gets what it asks of the second: `HandoverCall::Lease` or `Vote` in `Admin::hand_over`.
    Granted(Region, Question, Region),
    /// The two halves of `WitnessConfig::update`.
    Read(Region, Question),
    Swap(Region, Question),
    /// The answers of a majority arrive: `Gate::leased`.
    Leased(Region),
    /// `steps::promotion`, after the wait.
    Start(Region),
    /// `commit_news`.
    Fence(Region),
    /// `apply_own`. The batcher's `reply` may come in any later state.
    Commit(Region),
    /// `Admin::freeze`.
    Freeze(Region),
    /// `steps::due` in the target.
    TakeOver(Region),
    /// The target voids the attempt, and `steps::due` starts the frozen primary's next epoch.
    Thaw(Region),
}

/// A [`Ballot`] in two bytes.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
struct Promise(u8, Region);

impl Promise {
    fn ballot(self) -> Ballot {
        Ballot { failovers: self.0.into(), cluster: ClusterId(self.1 as u8) }
    }
}

/// A question that is on its way to the voters.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
struct Poll {
    failovers: u8,
    /// A bit for each voter that has agreed.
    agreed: u8,
    /// The promise that the cluster has read in the object, until it swaps.
    read: Option<Promise>,
    /// The remaining time of the lease, or of the wait, which begins with a majority.
    left: u8,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
struct Cluster {
    /// Committed. The cluster is the primary if this is its own.
    newest: Epoch,
    /// By [`Question`]. A bid stays through a crash, since it may still reach voters; the candidate need not go on.
    polls: [Option<Poll>; 2],
    /// `Gate::lease`: the count of failovers, and the time that is left.
    lease: Option<(u8, u8)>,
    /// The count of failovers under which a write was committed and not answered yet.
    unanswered: Option<u8>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct State {
    clusters: [Cluster; 3],
    promised: [Promise; 4],
    /// The epoch that ends with a freeze, and whether its target has decided.
    frozen: Option<Epoch>,
    decided: bool,
}

impl State {
    fn of(&self, region: Region) -> &Cluster {
        &self.clusters[region as usize]
    }

    fn with(mut self, region: Region, change: impl FnOnce(&mut Cluster)) -> State {
        change(&mut self.clusters[region as usize]);
        self
    }

    fn with_poll(self, region: Region, question: Question, poll: Poll) -> State {
        self.with(region, |it| it.polls[question as usize] = Some(poll))
    }

    fn is_primary(&self, own: Region) -> bool {
        self.of(own).newest.region == own && self.frozen != Some(self.of(own).newest)
    }

    /// The opposite of `Gate::closed`.
    fn is_open(&self, own: Region, failovers: u8) -> bool {
        matches!(self.of(own).lease, Some((leased, _)) if leased == failovers)
    }

    fn is_writable(&self, own: Region) -> bool {
        self.is_primary(own) && self.is_open(own, self.of(own).newest.failovers)
    }

    fn has_ended(&self, failovers: u8) -> bool {
        self.clusters.iter().any(|cluster| cluster.newest.failovers > failovers)
    }
}

impl Spec for Witness {
    type State = State;
    type Action = Action;
    type Fact = Fact;
    type Plant = Plant;

    fn plant(&self) -> Option<Plant> {
        self.plant
    }

    fn steps(&self, state: &State, steps: &mut Steps<Self>) {
        steps.push((Action::Tick, State { clusters: state.clusters.map(|cluster| self.tick(cluster)), ..*state }));
        for own in REGIONS {
            self.serve(state, own, steps);
            self.campaign(state, own, steps);
            self.ask(state, own, Question::Lease, steps);
            self.ask(state, own, Question::Vote, steps);
            let mut crashed =
                state.with(own, |it| (it.polls[Question::Lease as usize], it.lease, it.unanswered) = (None, None, None));
            if self.has(Plant::PromiseInMemory) {
                crashed.promised[own as usize] = Promise::default();
            }
            if crashed != *state {
                steps.push((Action::Crash(own), crashed));
            }
        }
        if let Some(to) = self.switchover {
            self.switch_over(state, to, steps);
        }
    }

    fn shows(&self, state: &State, fact: Fact) -> bool {
        let mut writable = REGIONS.into_iter().filter(|own| state.is_writable(*own)).map(|own| state.of(own).newest);
        let overtaken = |own| state.of(own).unanswered.filter(|failovers| state.has_ended(*failovers));
        let answers = |own, failovers| state.is_open(own, failovers) || self.has(Plant::NoCheckAfterCommit);
        match fact {
            Fact::TwoWriters => writable.count() > 1,
            Fact::LateAnswer => {
                writable.any(|epoch| state.has_ended(epoch.failovers))
                    || REGIONS.into_iter().any(|own| overtaken(own).is_some_and(|failovers| answers(own, failovers)))
            }
            Fact::WritableAfter(failovers) => writable.any(|epoch| epoch.failovers == failovers),
            Fact::Switched => writable.any(|epoch| Some(epoch.region) == self.switchover && epoch.number > 0),
            Fact::AnswerWithheld => REGIONS.into_iter().any(|own| overtaken(own).is_some()),
            Fact::SwapOvertaken => {
                let mut reads = state.clusters.iter().flat_map(|cluster| cluster.polls).filter_map(|poll| poll?.read);
                reads.any(|read| read != state.promised[OBJECT])
            }
        }
    }
}

impl Witness {
    fn is_won(&self, poll: &Poll) -> bool {
        let voters = self.clusters.len() as u32 + 1;
        poll.agreed.count_ones() > voters / 2 - u32::from(self.has(Plant::HalfIsMajority))
    }

    fn tick(&self, cluster: Cluster) -> Cluster {
        let [renewal, bid] = cluster.polls;
        let renewal = renewal.filter(|poll| poll.left > SLOW).map(|poll| Poll { left: poll.left - SLOW, ..poll });
        let bid = bid.map(|poll| if self.is_won(&poll) { Poll { left: poll.left.saturating_sub(FAST), ..poll } } else { poll });
        let lease = cluster.lease.filter(|(_, left)| *left > SLOW).map(|(failovers, left)| (failovers, left - SLOW));
        Cluster { polls: [renewal, bid], lease, ..cluster }
    }

    fn serve(&self, state: &State, own: Region, steps: &mut Steps<Self>) {
        let here = state.of(own);
        let failovers = here.newest.failovers;
        match here.polls[Question::Lease as usize] {
            None if state.is_primary(own) => {
                let poll = Poll { failovers, left: LEASE, ..Poll::default() };
                steps.push((Action::Renew(own), state.with_poll(own, Question::Lease, poll)));
            }
            Some(poll) if self.is_won(&poll) => {
                let left = if self.has(Plant::LeaseFromAnswer) { LEASE } else { poll.left };
                let lease = here.lease.max(Some((poll.failovers, left)));
                steps.push((
                    Action::Leased(own),
                    state.with(own, |it| (it.polls[Question::Lease as usize], it.lease) = (None, lease)),
                ));
            }
            _ => {}
        }
        if self.pauses && state.is_writable(own) {
            steps.push((Action::Commit(own), state.with(own, |it| it.unanswered = Some(failovers))));
        }
        if here.newest.region == own {
            for other in state.clusters.iter().filter(|other| other.newest.rank() > here.newest.rank()) {
                steps.push((Action::Fence(own), state.with(own, |it| it.newest = other.newest)));
            }
        }
    }

    fn campaign(&self, state: &State, own: Region, steps: &mut Steps<Self>) {
        let known = state.of(own).newest.failovers;
        match state.of(own).polls[Question::Vote as usize] {
            None if self.candidates.contains(&own) => {
                let left = if self.has(Plant::NoWaitForDrift) { LEASE } else { RUN_OUT };
                // The answers to its first question may be old, or miss the highest promise.
                let highest = state.promised.iter().map(|promise| promise.0).fold(known, u8::max);
                for failovers in known + 1..=highest + 1 {
                    let poll = Poll { failovers, left, ..Poll::default() };
                    steps.push((Action::Bid(own, failovers), state.with_poll(own, Question::Vote, poll)));
                }
            }
            // Numbers only order the epochs of one count, so they begin anew with each.
            Some(Poll { failovers, left: 0, .. }) if failovers > known => {
                steps.push((Action::Start(own), state.with(own, |it| it.newest = Epoch { failovers, number: 0, region: own })));
            }
            _ => {}
        }
    }

    /// Returns a voter's promise after it has agreed, given its earlier promise `old`; `None` if it refuses.
    fn agree(&self, old: Promise, question: Question, asked: Promise) -> Option<Promise> {
        match question {
            Question::Lease => old.ballot().allows(asked.0.into()).then_some(old),
            Question::Vote if self.has(Plant::PromiseTwice) && old.0 == asked.0 => Some(asked),
            Question::Vote => (old.ballot().after(asked.ballot()) == asked.ballot()).then_some(asked),
        }
    }

    fn ask(&self, state: &State, own: Region, question: Question, steps: &mut Steps<Self>) {
        // Promises beyond a majority would only forbid more.
        let Some(poll) = state.of(own).polls[question as usize].filter(|poll| !self.is_won(poll)) else { return };
        let answer = |voter: usize, old: Promise, poll: Poll| {
            let promise = self.agree(old, question, Promise(poll.failovers, own))?;
            let poll = Poll { agreed: poll.agreed | (1 << voter), ..poll };
            // It does not matter which majority it was, and forgetting that saves states.
            let poll = if self.is_won(&poll) { Poll { agreed: u8::MAX, read: None, ..poll } } else { poll };
            let mut next = state.with_poll(own, question, poll);
            next.promised[voter] = promise;
            (next != *state).then_some(next)
        };
        for &voter in self.clusters {
            if let Some(next) = answer(voter as usize, state.promised[voter as usize], poll) {
                steps.push((Action::Granted(own, question, voter), next));
            }
        }
        let object = state.promised[OBJECT];
        match poll.read {
            Some(read) if read == object || self.has(Plant::BlindWrite) => {
                steps.extend(answer(OBJECT, read, Poll { read: None, ..poll }).map(|next| (Action::Swap(own, question), next)));
            }
            Some(_) => steps.push((Action::Swap(own, question), state.with_poll(own, question, Poll { read: None, ..poll }))),
            None if answer(OBJECT, object, poll).is_some() => {
                steps.push((Action::Read(own, question), state.with_poll(own, question, Poll { read: Some(object), ..poll })));
            }
            None => {}
        }
    }

    fn switch_over(&self, state: &State, to: Region, steps: &mut Steps<Self>) {
        let Some(attempt) = state.frozen else {
            for own in REGIONS.into_iter().filter(|own| *own != to && state.is_primary(*own)) {
                steps.push((Action::Freeze(own), State { frozen: Some(state.of(own).newest), ..*state }));
            }
            return;
        };
        let start = |region| {
            let epoch = Epoch { number: attempt.number + 1, region, ..attempt };
            State { decided: true, ..state.with(region, |it| it.newest = epoch) }
        };
        if !state.decided && state.of(to).newest.rank() <= attempt.rank() {
            steps.push((Action::TakeOver(to), start(to)));
        }
        if (!state.decided || self.has(Plant::ThawByTimeout)) && state.of(attempt.region).newest == attempt {
            steps.push((Action::Thaw(attempt.region), start(attempt.region)));
        }
    }
}
