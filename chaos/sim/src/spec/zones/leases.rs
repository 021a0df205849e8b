//! How a further zone gets a part of the lease that the voters have given to zone 0 (decision 0090).
//!
//! [`witness`](crate::spec::witness) has the voters. Here they stop renewing at some point, and the candidate starts a whole lease later.

use crate::spec::{Spec, Steps};

/// The length of a lease, in ticks.
const LEASE: u8 = 3;

#[derive(Clone, Copy, Debug)]
pub struct Leases {
    pub plant: Option<Plant>,
}

/// A departure from the rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Plant {
    /// An answer of zone 0 gives a whole lease, and not the rest of its own.
    WholeLease,
    /// The zone counts from the arrival of the answer, and not from its question.
    CountedFromAnswer,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fact {
    /// The candidate has started, and the old primary's further zone would still acknowledge a write.
    TwoWriters,
    ZoneServes,
    Started,
}

#[derive(Clone, Copy, Debug)]
pub enum Action {
    Tick,
    /// The voters renew the lease of zone 0, or give their promises to the candidate.
    Renew,
    Vote,
    Ask,
    Answer,
    TakeAnswer,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Question {
    age: u8,
    granted: Option<u8>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct State {
    /// The ticks that are left to zone 0 and to the further zone.
    leases: [u8; 2],
    question: Option<Question>,
    /// The ticks until the candidate starts.
    wait: Option<u8>,
}

impl Spec for Leases {
    type State = State;
    type Action = Action;
    type Fact = Fact;
    type Plant = Plant;

    fn plant(&self) -> Option<Plant> {
        self.plant
    }

    fn steps(&self, state: &State, steps: &mut Steps<Self>) {
        steps.add(true, Action::Tick, |next| {
            next.leases = state.leases.map(|left| left.saturating_sub(1));
            next.wait = state.wait.map(|left| left.saturating_sub(1));
            next.question = state.question.map(|question| Question { age: LEASE.min(question.age + 1), ..question });
        });
        steps.add(state.wait.is_none(), Action::Renew, |next| next.leases[0] = LEASE);
        steps.add(state.wait.is_none(), Action::Vote, |next| next.wait = Some(LEASE));
        match state.question {
            None => steps.add(true, Action::Ask, |next| next.question = Some(Question::default())),
            Some(Question { age, granted: None }) => steps.add(state.leases[0] > 0, Action::Answer, |next| {
                let granted = if self.has(Plant::WholeLease) { LEASE } else { state.leases[0] };
                next.question = Some(Question { age, granted: Some(granted) });
            }),
            Some(Question { age, granted: Some(granted) }) => steps.add(true, Action::TakeAnswer, |next| {
                let left = if self.has(Plant::CountedFromAnswer) { granted } else { granted.saturating_sub(age) };
                (next.leases[1], next.question) = (left.max(state.leases[1]), None);
            }),
        }
    }

    fn shows(&self, state: &State, fact: Fact) -> bool {
        let (serves, has_started) = (state.leases[1] > 0, state.wait == Some(0));
        match fact {
            Fact::TwoWriters => serves && has_started,
            Fact::ZoneServes => serves,
            Fact::Started => has_started,
        }
    }
}
