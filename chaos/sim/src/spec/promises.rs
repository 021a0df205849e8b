//! Marks and promises (law 34, decision 0117): one change in one directory, and an open at a mirror after the change has returned.
//!
//! Time passes in ticks, between any two steps and without a bound. A promise, the primary's memory of it and a new leader's grace period
//! each last until the next tick. The server keeps the last two for longer, which allows for the drift of clocks.
//!
//! The mirror may ask any number of times, and a new request stands for the loss of the last one. Only the mirror's first leader asks and
//! answers: a later one begins without promises, as the first one did. Files that change their directory are left to the server's tests.

use super::{Spec, Steps};

/// The bounds of a search.
#[derive(Clone, Copy, Debug, Default)]
pub struct Promises {
    /// Whether the writer reads at the mirror, and so waits for the mirror itself.
    pub writer_is_far: bool,
    /// Whether the primary gets a second leader. A switchover is the same, since a frozen primary renews as little as a deposed leader.
    pub primary_elects: bool,
    pub mirror_elects: bool,
    pub plant: Option<Plant>,
}

/// A fault that the server does not have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Plant {
    /// The mark's index is read before the promise is recorded.
    MarkBeforePromise,
    /// The mirror's leader answers without a proof of lead.
    RegionUnproven,
    /// A promise counts from the arrival of its renewal, and not from the request.
    PromiseFromAnswer,
    /// An open uses a mark that was requested before the open arrived.
    EarlierMark,
    RenewalUnproven,
    NoGrace,
    /// A hold ends with the writer's connection.
    RepeatNotHeld,
    /// No hold is recorded for a writer that reads at the mirror.
    OwnRepeatNotHeld,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fact {
    /// The open was answered without the change.
    StaleOpen,
    OpenByPromise,
    OpenByMark,
    /// A reply waits for the mirror.
    Held,
    /// The change has returned although the mirror lacks it.
    MirrorPassed,
    /// The primary has forgotten a promise that it recalled.
    Recalled,
}

#[derive(Clone, Copy, Debug)]
pub enum Action {
    Tick,
    ElectAtPrimary,
    ElectAtMirror,
    /// `Holder::request`, to this leader of the primary.
    Request(usize),
    /// The three steps of `Feed::mark`.
    Prove,
    Renew,
    ReadIndex,
    /// `Holder::take_mark`.
    TakeMark,
    /// `Holder::take_recall`.
    TakeRecall,
    /// `Grantor::reached`, with the recall and with the change.
    RecallObeyed,
    Reached(usize),
    /// `Grantor::tick`.
    Expire(usize),
    /// `Grantor::applied`.
    Commit,
    /// `Grantor::blocker` finds none.
    Reply,
    /// The writer connects to the present leader, without a reading stream, and repeats its request.
    Repeat,
    /// A writer that reads at the mirror has seen the change there.
    Return,
    Apply,
    Open,
    ProveAtMirror,
    /// `Holder::is_promised` and `Holder::marked`.
    AnswerByPromise,
    AnswerByMark,
}

/// A leader's record of the promise.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Table {
    #[default]
    None,
    Given,
    Recalling,
    /// The mirror has obeyed the recall, and the leader has not heard that yet.
    Obeyed,
    Busy,
}

/// A leader of the primary. Each index is a bool: whether it includes the change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Leader {
    applied: bool,
    reached: bool,
    table: Table,
    /// Whether the table was renewed in this tick.
    is_renewed: bool,
    holds: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Request {
    /// Whether it was sent in this tick.
    is_recent: bool,
    is_after_open: bool,
    is_proven: bool,
    /// Whether the promise is given, once the leader has decided.
    gives: Option<bool>,
    index: Option<bool>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Step {
    #[default]
    Writing,
    Committed {
        leader: u8,
        is_exempt: bool,
    },
    /// The writer has its reply, and waits for the mirror.
    Replied,
    Returned,
    Opening,
    Proven,
    Answered {
        is_stale: bool,
        by_promise: bool,
    },
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct State {
    step: Step,
    leaders: [Leader; 2],
    /// The primary's true leader, and the one that the mirror follows.
    leader: u8,
    followed: u8,
    is_in_grace: bool,
    request: Option<Request>,
    /// The index of the mirror's cluster, and that of its first leader.
    committed: bool,
    applied: bool,
    is_deposed: bool,
    /// The index from which the mirror has the promise, and whether it is renewed.
    promise: Option<bool>,
    is_renewed: bool,
    /// The index of a mark that serves the open.
    mark: Option<bool>,
}

impl State {
    /// Clears what no later action depends on, so that there are fewer states.
    fn forget(&mut self) {
        if matches!(self.step, Step::Returned | Step::Opening | Step::Proven) {
            self.is_in_grace = false;
            self.leaders.iter_mut().for_each(|leader| (leader.reached, leader.holds) = (false, false));
        }
        if self.followed == 1 && !self.leaders[0].holds {
            self.leaders[0] = Leader::default();
        }
    }
}

impl Promises {
    fn is_held(&self, state: &State) -> bool {
        let Step::Committed { leader, is_exempt } = state.step else { return false };
        let Leader { holds, reached, .. } = state.leaders[usize::from(leader)];
        !reached && ((holds && !is_exempt) || (leader == 1 && state.is_in_grace))
    }

    fn clusters(&self, state: &State, steps: &mut Steps<Self>) {
        steps.add(true, Action::Tick, |next| {
            (next.is_in_grace, next.is_renewed) = (false, false);
            next.leaders.iter_mut().for_each(|leader| leader.is_renewed = false);
            next.request = next.request.map(|request| Request { is_recent: false, ..request });
        });
        steps.add(self.primary_elects && state.leader == 0, Action::ElectAtPrimary, |next| {
            (next.leader, next.is_in_grace) = (1, !self.has(Plant::NoGrace));
            next.leaders[1].applied = next.leaders[0].applied;
        });
        steps.add(self.mirror_elects, Action::ElectAtMirror, |next| next.is_deposed = true);
        steps.add(state.leaders[usize::from(state.leader)].applied, Action::Apply, |next| {
            next.committed = true;
            next.applied |= !next.is_deposed;
        });
        for at in 0..=usize::from(state.leader) {
            steps.add(state.committed, Action::Reached(at), |next| next.leaders[at].reached = true);
            steps.add(!state.leaders[at].is_renewed, Action::Expire(at), |next| {
                (next.leaders[at].table, next.leaders[at].holds) = (Table::None, false);
            });
        }
    }

    fn requests(&self, state: &State, steps: &mut Steps<Self>) {
        let is_after_open = matches!(state.step, Step::Opening | Step::Proven) || self.has(Plant::EarlierMark);
        for to in state.followed..=state.leader {
            steps.add(true, Action::Request(to.into()), |next| {
                if to != next.followed {
                    (next.followed, next.promise, next.is_renewed, next.mark) = (to, None, false, None);
                }
                next.request = Some(Request { is_recent: true, is_after_open, ..Request::default() });
            });
        }
        let at = usize::from(state.followed);
        let table = state.leaders[at].table;
        // A recall does not overtake the mark that gave its promise.
        let is_given_on_the_way = state.request.is_some_and(|request| request.gives == Some(true));
        steps.add(table == Table::Recalling && !is_given_on_the_way, Action::TakeRecall, |next| {
            (next.promise, next.leaders[at].table) = (None, Table::Obeyed);
        });
        steps.add(table == Table::Obeyed, Action::RecallObeyed, |next| next.leaders[at].table = Table::Busy);
        let Some(request) = state.request else { return };
        steps.add(state.followed == state.leader || self.has(Plant::RenewalUnproven), Action::Prove, |next| {
            next.request = Some(Request { is_proven: true, ..request });
        });
        steps.add(request.is_proven && request.gives.is_none(), Action::Renew, |next| {
            let gives = matches!(table, Table::None | Table::Given);
            (next.leaders[at].table, next.leaders[at].is_renewed) = (if gives { Table::Given } else { table }, true);
            next.request = Some(Request { gives: Some(gives), ..request });
        });
        let may_read = request.gives.is_some() || (request.is_proven && self.has(Plant::MarkBeforePromise));
        steps.add(may_read && request.index.is_none(), Action::ReadIndex, |next| {
            next.request = Some(Request { index: Some(next.leaders[at].applied), ..request });
        });
        steps.add(request.gives.is_some() && request.index.is_some(), Action::TakeMark, |next| {
            next.request = None;
            next.is_renewed = request.is_recent || self.has(Plant::PromiseFromAnswer);
            next.promise = if request.gives == Some(true) { request.index } else { next.promise };
            next.mark = if request.is_after_open { request.index } else { next.mark };
        });
    }

    fn writer(&self, state: &State, steps: &mut Steps<Self>) {
        let (at, is_far) = (usize::from(state.leader), self.writer_is_far);
        steps.add(state.step == Step::Writing, Action::Commit, |next| {
            next.step = Step::Committed { leader: next.leader, is_exempt: is_far };
            let leader = &mut next.leaders[at];
            leader.applied = true;
            leader.holds = leader.table == Table::Given && !(is_far && self.has(Plant::OwnRepeatNotHeld));
            if leader.table == Table::Given && !is_far {
                leader.table = Table::Recalling;
            }
        });
        if let Step::Committed { is_exempt, .. } = state.step {
            steps.add(!self.is_held(state), Action::Reply, |next| {
                next.step = if is_exempt { Step::Replied } else { Step::Returned };
            });
        }
        steps.add(state.step == Step::Replied && state.committed, Action::Return, |next| next.step = Step::Returned);
        steps.add(matches!(state.step, Step::Committed { .. } | Step::Replied), Action::Repeat, |next| {
            next.step = Step::Committed { leader: next.leader, is_exempt: false };
            next.leaders[at].holds &= !self.has(Plant::RepeatNotHeld);
        });
    }

    fn opener(&self, state: &State, steps: &mut Steps<Self>) {
        steps.add(state.step == Step::Returned, Action::Open, |next| next.step = Step::Opening);
        let leads = !state.is_deposed || self.has(Plant::RegionUnproven);
        steps.add(state.step == Step::Opening && leads, Action::ProveAtMirror, |next| next.step = Step::Proven);
        let has_applied = |index: Option<bool>| state.step == Step::Proven && index.is_some_and(|index| state.applied || !index);
        let answered = |by_promise| State { step: Step::Answered { is_stale: !state.applied, by_promise }, ..State::default() };
        steps.add(state.is_renewed && has_applied(state.promise), Action::AnswerByPromise, |next| *next = answered(true));
        steps.add(has_applied(state.mark), Action::AnswerByMark, |next| *next = answered(false));
    }
}

impl Spec for Promises {
    type State = State;
    type Action = Action;
    type Fact = Fact;
    type Plant = Plant;

    fn plant(&self) -> Option<Plant> {
        self.plant
    }

    fn steps(&self, state: &State, steps: &mut Steps<Self>) {
        if !matches!(state.step, Step::Answered { .. }) {
            self.clusters(state, steps);
            self.requests(state, steps);
            self.writer(state, steps);
            self.opener(state, steps);
            steps.all.iter_mut().for_each(|(_, next)| next.forget());
        }
    }

    fn shows(&self, state: &State, fact: Fact) -> bool {
        match fact {
            Fact::StaleOpen => matches!(state.step, Step::Answered { is_stale: true, .. }),
            Fact::OpenByPromise => matches!(state.step, Step::Answered { by_promise: true, .. }),
            Fact::OpenByMark => matches!(state.step, Step::Answered { by_promise: false, .. }),
            Fact::Held => self.is_held(state),
            Fact::MirrorPassed => state.step == Step::Returned && !state.committed,
            Fact::Recalled => state.leaders.iter().any(|leader| leader.table == Table::Busy),
        }
    }
}
