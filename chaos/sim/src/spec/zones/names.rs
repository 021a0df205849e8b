//! A new name that leads into another zone, while a client has a promise for the name's directory (law 29).
//!
//! One client adds the name by `mkdir`, `symlink` or `rename`. A second one finds it, and writes a file through it. When that write has
//! returned, the holder must no longer answer that the name is missing. [`holders`](crate::spec::holders) has the promise's own messages.

use crate::spec::{Spec, Steps};

/// The bounds of a search.
#[derive(Clone, Copy, Debug)]
pub struct Names {
    /// Whether the file lies in the zone of the name.
    pub is_one_zone: bool,
    pub plant: Option<Plant>,
}

/// A departure from the rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Plant {
    /// The name's zone recalls the promise after the change, and holds its replies meanwhile. That is right for a volume with one zone.
    RepliesHeld,
    /// It also holds the answers that show the name.
    AnswersHeld,
    /// It gives a promise between the recall and the change.
    PromisedMeanwhile,
    /// A new leader holds only replies until the promises of the last one have ended, and not such changes.
    ProposedInGrace,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fact {
    /// The write has returned, and the holder would answer that its path does not exist.
    StaleLookup,
    /// The write has returned, and the holder would answer with the name.
    LookupByPromise,
}

#[derive(Clone, Copy, Debug)]
pub enum Action {
    /// The holder gets a promise, and keeps the present answer for the name.
    Promise,
    /// The holder obeys a recall, or its promise expires.
    Forget,
    Propose,
    Apply,
    /// The name's zone gets a new leader, which has applied the change or never will.
    Elect,
    /// The writer finds the name.
    LookupAtPrimary,
    LookupAtMirror,
    /// The file's zone replies to the write.
    Reply,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Change {
    #[default]
    Waiting,
    Proposed,
    Applied,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Table {
    #[default]
    None,
    Given,
    Recalling,
    /// The leader waits for the holders of the last one.
    Unheard,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct State {
    change: Change,
    table: Table,
    /// Whether the name exists, as the holder would answer.
    kept: Option<bool>,
    is_found: bool,
    has_returned: bool,
}

impl Spec for Names {
    type State = State;
    type Action = Action;
    type Fact = Fact;
    type Plant = Plant;

    fn plant(&self) -> Option<Plant> {
        self.plant
    }

    fn steps(&self, state: &State, steps: &mut Steps<Self>) {
        let recalls_first = !self.has(Plant::RepliesHeld) && !self.has(Plant::AnswersHeld);
        let (exists, holds) = (state.change == Change::Applied, matches!(state.table, Table::Recalling | Table::Unheard));
        let is_barred = recalls_first && state.change == Change::Proposed && !self.has(Plant::PromisedMeanwhile);
        steps.add(state.table == Table::None && !is_barred, Action::Promise, |next| {
            (next.table, next.kept) = (Table::Given, Some(exists));
        });
        steps.add(true, Action::Forget, |next| (next.table, next.kept) = (Table::None, None));
        let is_recalled = state.table == Table::None || (state.table == Table::Unheard && self.has(Plant::ProposedInGrace));
        steps.add(state.change == Change::Waiting && (is_recalled || !recalls_first), Action::Propose, |next| {
            next.change = Change::Proposed;
        });
        steps.add(state.change == Change::Proposed, Action::Apply, |next| {
            next.change = Change::Applied;
            next.table = if state.table == Table::Given { Table::Recalling } else { state.table };
        });
        steps.add(true, Action::Elect, |next| {
            (next.table, next.change) = (Table::Unheard, if exists { Change::Applied } else { Change::Waiting });
        });
        steps.add(exists && !(holds && self.has(Plant::AnswersHeld)), Action::LookupAtPrimary, |next| next.is_found = true);
        steps.add(exists, Action::LookupAtMirror, |next| next.is_found = true);
        steps.add(state.is_found && !(holds && self.is_one_zone), Action::Reply, |next| next.has_returned = true);
    }

    fn shows(&self, state: &State, fact: Fact) -> bool {
        state.has_returned && state.kept == Some(fact == Fact::LookupByPromise)
    }
}
