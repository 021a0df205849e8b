//! Two attempts at a switchover of zone 0 and one further zone, in which a client writes and holds a promise (laws 21 and 29).

use crate::spec::{Spec, Steps};

const ATTEMPTS: u8 = 2;
const WRITES: u8 = 2;

#[derive(Clone, Copy, Debug)]
pub struct Switchover {
    pub plant: Option<Plant>,
}

/// A departure from the rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Plant {
    /// The target starts at the freeze of zone 0, since that names no open cut any more.
    ZoneNotAwaited,
    /// The target takes a zone's freeze for an earlier attempt as one for this attempt.
    EarlierFreeze,
    /// A request that has learned its cut is applied in spite of the zone's freeze.
    AnswerOutlastsFreeze,
    /// Any answer that names an open cut thaws a zone.
    ThawedByAnswer,
    /// Only zone 0 ends its promises before its freeze.
    PromisesKept,
    /// The target starts when its bucket has the blocks of zone 0.
    BlocksNotAwaited,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fact {
    /// The target has started, and lacks a write or its block.
    WriteLost,
    /// The target has started, and a client trusts a promise of the old primary.
    PromiseOutlives,
    /// The second attempt has brought all writes to the target.
    SwitchedAfterVoid,
}

#[derive(Clone, Copy, Debug)]
pub enum Action {
    /// Zone 0 freezes, and starts its next epoch after a void attempt.
    Freeze,
    Thaw,
    /// Zone 0 names the open cut for a write, which the further zone then applies.
    Answer,
    Write,
    /// The further zone copies the next freeze or start of zone 0.
    Copy,
    Promise,
    Recall,
    /// The target gets all that this zone has committed.
    Follow(usize),
    CopyBlocks,
    /// The two decisions of the target's zone 0.
    Start,
    Void,
}

/// The epoch also names the attempt that its freeze begins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Tenure {
    epoch: u8,
    is_frozen: bool,
}

impl Tenure {
    fn next(self) -> Tenure {
        Tenure { epoch: self.epoch + u8::from(self.is_frozen), is_frozen: !self.is_frozen }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Zone {
    tenure: Tenure,
    writes: u8,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct State {
    primary: [Zone; 2],
    target: [Zone; 2],
    is_answered: bool,
    is_promised: bool,
    /// The writes whose blocks the target's bucket has.
    blocks: u8,
    /// The number of void attempts.
    voided: u8,
    has_started: bool,
}

impl Switchover {
    fn primary(&self, state: &State, steps: &mut Steps<Self>) {
        let [first, further] = state.primary.map(|zone| zone.tenure);
        steps.add(!first.is_frozen && first.epoch < ATTEMPTS, Action::Freeze, |next| next.primary[0].tenure = first.next());
        steps.add(first.is_frozen && first.epoch < state.voided, Action::Thaw, |next| next.primary[0].tenure = first.next());
        steps.add(!first.is_frozen && state.primary[1].writes < WRITES, Action::Answer, |next| next.is_answered = true);
        steps.add(state.is_answered && (!further.is_frozen || self.has(Plant::AnswerOutlastsFreeze)), Action::Write, |next| {
            (next.is_answered, next.primary[1].writes) = (false, state.primary[1].writes + 1);
        });
        let is_due = further < first || (further.is_frozen && state.is_answered && self.has(Plant::ThawedByAnswer));
        let is_drained = !state.is_promised || self.has(Plant::PromisesKept);
        steps.add(is_due && is_drained, Action::Copy, |next| next.primary[1].tenure = further.next());
        steps.add(!further.is_frozen, Action::Promise, |next| next.is_promised = true);
        steps.add(true, Action::Recall, |next| next.is_promised = false);
    }

    fn target(&self, state: &State, steps: &mut Steps<Self>) {
        let [first, further] = state.target.map(|zone| zone.tenure);
        for zone in 0..2 {
            steps.add(true, Action::Follow(zone), |next| next.target[zone] = state.primary[zone]);
        }
        steps.add(true, Action::CopyBlocks, |next| next.blocks = state.target[1].writes);
        let is_undecided = first.is_frozen && first.epoch == state.voided;
        let are_frozen =
            further == first || self.has(Plant::ZoneNotAwaited) || (further.is_frozen && self.has(Plant::EarlierFreeze));
        let has_blocks = state.blocks == state.target[1].writes || self.has(Plant::BlocksNotAwaited);
        steps.add(is_undecided && are_frozen && has_blocks, Action::Start, |next| next.has_started = true);
        steps.add(is_undecided, Action::Void, |next| next.voided += 1);
    }
}

impl Spec for Switchover {
    type State = State;
    type Action = Action;
    type Fact = Fact;
    type Plant = Plant;

    fn plant(&self) -> Option<Plant> {
        self.plant
    }

    fn steps(&self, state: &State, steps: &mut Steps<Self>) {
        self.primary(state, steps);
        if !state.has_started {
            self.target(state, steps);
        }
    }

    fn shows(&self, state: &State, fact: Fact) -> bool {
        state.has_started
            && match fact {
                Fact::WriteLost => state.blocks < state.primary[1].writes,
                Fact::PromiseOutlives => state.is_promised,
                Fact::SwitchedAfterVoid => state.voided > 0 && state.blocks == WRITES,
            }
    }
}
