//! Cuts among three zones, with two requests of which the first causes the second, and one change of the whole volume.
//!
//! That change stands for a snapshot, a revoked token or a setting. The second request's client knows nothing of the first, as if it had been
//! told through a pipe.

use crate::spec::{Spec, Steps};

const ZONES: usize = 3;
/// Only a planted fault reaches this cut.
const CUTS_MAX: u8 = 8;

/// The bounds of a search.
#[derive(Clone, Copy, Debug)]
pub struct Cuts {
    /// The zones of the cause and of the effect.
    pub zones: [usize; 2],
    pub plant: Option<Plant>,
}

/// A departure from the rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Plant {
    /// A request uses the answer to a question that was sent before it arrived.
    EarlierQuestion,
    /// A deposed leader of zone 0 answers the effect's zone.
    UnprovenAnswer,
    /// A journal sends a change to one zone while an earlier one to another zone is unanswered.
    Pipelined,
    /// A zone enters a cut in one entry, and copies the change that began it in another.
    CopiedApart,
    /// The command that changes the volume returns when zone 0 has committed.
    ReturnedAtOnce,
    /// A question says that a request waits, and not in which cut the zone has last changed.
    RequestsAnnounced,
    /// The entry by which a zone enters a cut counts as a change.
    EnteringCounts,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fact {
    /// A cut that all zones have closed has the effect, and lacks its cause.
    CutLacksCause,
    /// The same, for a snapshot that each zone begins where it copies the volume's change.
    SnapshotLacksCause,
    /// A request was applied without the volume's change, after the command for that change had returned.
    ChangeIgnored,
    /// Without a further request, the cut of an applied one is never closed. So no mirror would show it.
    NeverClosed,
    /// Without a further request, cuts go on.
    NeverRests,
    /// A closed cut has the cause, and lacks the effect.
    CutBetween,
}

pub const VIOLATIONS: &[Fact] =
    &[Fact::CutLacksCause, Fact::SnapshotLacksCause, Fact::ChangeIgnored, Fact::NeverClosed, Fact::NeverRests];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// This request reaches its zone's leader, and is applied.
    Arrive(usize),
    Apply(usize),
    /// This zone asks which cut is open, zone 0 answers, and the zone commits that it has entered that cut.
    Ask(usize),
    Answer(usize),
    Enter(usize),
    /// This zone copies the volume's change in an entry of its own.
    Copy(usize),
    /// This zone gets a new leader, to which the clients repeat their requests.
    Elect(usize),
    Cut,
    /// Zone 0 commits the volume's change, and the operator's command returns.
    ChangeVolume,
    Return,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Request {
    #[default]
    Unsent,
    Arrived,
    Asking,
    Ready,
    Applied {
        cut: u8,
        follows_change: bool,
    },
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Question {
    #[default]
    None,
    /// With the newest cut that the zone needs closed.
    Sent(Option<u8>),
    Answered(u8),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Zone {
    /// The cut of its next entry. That of zone 0 is the open one.
    cut: u8,
    /// The cut of its last change.
    changed: Option<u8>,
    has_copied: bool,
    question: Question,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct State {
    zones: [Zone; ZONES],
    requests: [Request; 2],
    /// Whether the leader of zone 0 has heard of a change in the open cut.
    is_wanted: bool,
    /// The cut that the last leader of zone 0 takes for the open one.
    deposed: Option<u8>,
    /// The cut that the volume's change has begun.
    change: Option<u8>,
    has_returned: bool,
    was_ignored: bool,
}

impl State {
    fn is_closed(&self, cut: u8) -> bool {
        self.zones.iter().all(|zone| zone.cut > cut)
    }

    fn begin_cut(&mut self) {
        (self.zones[0].cut, self.is_wanted) = (self.zones[0].cut + 1, false);
    }

    fn copy_change(&mut self, zone: usize) {
        self.zones[zone].has_copied = self.change.is_some_and(|cut| cut <= self.zones[zone].cut);
    }
}

impl Request {
    fn cut(self) -> Option<u8> {
        if let Request::Applied { cut, .. } = self { Some(cut) } else { None }
    }

    fn is_in_snapshot(self) -> bool {
        matches!(self, Request::Applied { follows_change: false, .. })
    }
}

impl Cuts {
    /// Moves the requests of a zone from one stage to another. Returns whether there were any.
    fn advance(&self, state: &mut State, zone: usize, from: Request, to: Request) -> bool {
        let before = state.requests;
        state.requests = [0, 1].map(|at| if self.zones[at] == zone && before[at] == from { to } else { before[at] });
        state.requests != before
    }

    /// The one step of a zone's question that is possible.
    fn question(&self, state: &mut State, zone: usize) -> Action {
        match state.zones[zone].question {
            Question::None => {
                let has_requests = self.advance(state, zone, Request::Arrived, Request::Asking);
                let changed =
                    if self.has(Plant::RequestsAnnounced) { has_requests.then_some(u8::MAX) } else { state.zones[zone].changed };
                state.zones[zone].question = Question::Sent(changed);
                Action::Ask(zone)
            }
            Question::Sent(changed) => {
                let open = state.zones[0].cut;
                state.is_wanted |= changed >= Some(open);
                let deposed = state.deposed.take_if(|_| zone == self.zones[1]);
                state.zones[zone].question = Question::Answered(deposed.unwrap_or(open));
                Action::Answer(zone)
            }
            Question::Answered(cut) => {
                self.enter(state, zone, cut);
                Action::Enter(zone)
            }
        }
    }

    fn enter(&self, state: &mut State, zone: usize, cut: u8) {
        let own = &mut state.zones[zone];
        if cut > own.cut && self.has(Plant::EnteringCounts) {
            own.changed = Some(cut);
        }
        (own.cut, own.question) = (own.cut.max(cut), Question::None);
        if !self.has(Plant::CopiedApart) {
            state.copy_change(zone);
        }
        self.advance(state, zone, Request::Asking, Request::Ready);
        if self.has(Plant::EarlierQuestion) {
            self.advance(state, zone, Request::Arrived, Request::Ready);
        }
    }

    fn is_cut_due(state: &State) -> bool {
        let first = state.zones[0];
        (state.is_wanted || first.changed == Some(first.cut)) && first.cut < CUTS_MAX
    }

    /// The state after some intervals in which only the timers act.
    fn settled(&self, mut state: State) -> State {
        for _ in 0..12 {
            for zone in 1..ZONES {
                self.question(&mut state, zone);
            }
            if Self::is_cut_due(&state) {
                state.begin_cut();
            }
        }
        state
    }

    fn requests(&self, state: &State, steps: &mut Steps<Self>) {
        let cause = state.requests[0];
        let is_caused = cause.cut().is_some() || (cause != Request::Unsent && self.has(Plant::Pipelined));
        for (at, zone) in self.zones.into_iter().enumerate() {
            steps.add(state.requests[at] == Request::Unsent && (at == 0 || is_caused), Action::Arrive(at), |next| {
                next.requests[at] = if zone == 0 { Request::Ready } else { Request::Arrived };
            });
            let Zone { cut, has_copied, .. } = state.zones[zone];
            steps.add(state.requests[at] == Request::Ready, Action::Apply(at), |next| {
                (next.requests[at], next.zones[zone].changed) = (Request::Applied { cut, follows_change: has_copied }, Some(cut));
                next.was_ignored |= state.has_returned && !has_copied;
            });
        }
    }

    fn first_zone(&self, state: &State, steps: &mut Steps<Self>) {
        steps.add(Self::is_cut_due(state), Action::Cut, State::begin_cut);
        steps.add(state.change.is_none(), Action::ChangeVolume, |next| {
            next.begin_cut();
            next.change = Some(next.zones[0].cut);
            (next.zones[0].changed, next.zones[0].has_copied) = (next.change, true);
        });
        let is_done = state.change.is_some_and(|cut| state.is_closed(cut - 1) || self.has(Plant::ReturnedAtOnce));
        steps.add(is_done, Action::Return, |next| next.has_returned = true);
        steps.add(true, Action::Elect(0), |next| {
            (next.is_wanted, next.deposed) = (false, self.has(Plant::UnprovenAnswer).then_some(state.zones[0].cut));
        });
    }
}

impl Spec for Cuts {
    type State = State;
    type Action = Action;
    type Fact = Fact;
    type Plant = Plant;

    fn plant(&self) -> Option<Plant> {
        self.plant
    }

    fn steps(&self, state: &State, steps: &mut Steps<Self>) {
        self.requests(state, steps);
        self.first_zone(state, steps);
        for zone in 1..ZONES {
            let mut next = *state;
            let action = self.question(&mut next, zone);
            steps.push((action, next));
            steps.add(self.has(Plant::CopiedApart), Action::Copy(zone), |next| next.copy_change(zone));
            steps.add(true, Action::Elect(zone), |next| {
                next.zones[zone].question = Question::None;
                for stage in [Request::Asking, Request::Ready] {
                    self.advance(next, zone, stage, Request::Arrived);
                }
            });
        }
    }

    fn shows(&self, state: &State, fact: Fact) -> bool {
        let [cause, effect] = state.requests;
        let is_parted = |kept: Request, lost: Request| {
            kept.cut().is_some_and(|cut| state.is_closed(cut) && lost.cut().is_none_or(|later| later > cut))
        };
        match fact {
            Fact::CutLacksCause => is_parted(effect, cause),
            Fact::CutBetween => effect.cut().is_some() && is_parted(cause, effect),
            Fact::SnapshotLacksCause => {
                state.zones.iter().all(|zone| zone.has_copied) && effect.is_in_snapshot() && !cause.is_in_snapshot()
            }
            Fact::ChangeIgnored => state.was_ignored,
            Fact::NeverClosed => cause.cut().max(effect.cut()).is_some_and(|cut| !self.settled(*state).is_closed(cut)),
            Fact::NeverRests => {
                let settled = self.settled(*state);
                settled.zones[0].cut >= CUTS_MAX || self.settled(settled).zones[0].cut > settled.zones[0].cut
            }
        }
    }
}
