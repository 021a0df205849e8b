//! Searches for a linearization of one group with the algorithm of Wing and Gong: take an operation that no other must
//! precede, apply it, and backtrack when its answer is impossible. The search never visits a configuration (the applied
//! operations and the state) twice.
//!
//! The first pass follows the log: of the answered operations that may come next it tries only those with the lowest index in
//! their answers. That order is nearly always a linearization. Only if it is none does a second pass try every order.
//!
//! Four rules shorten the search without changing its result:
//! - An operation that changed nothing (a query or a refusal) is applied as soon as its answer is correct, since every
//!   continuation remains possible.
//! - Answered operations come before unanswered ones, the earliest return first.
//! - An unanswered operation is tried only where it would change the state.
//! - An unanswered change of attributes that no answer shows is left out, since it constrains nothing.

use crate::model::State;
use crate::{Answer, Call, Operation};
use std::collections::HashSet;

/// The most operations in one group. The check of a larger group fails as undecided (law 27).
pub const MAX_OPERATIONS: usize = 8192;
/// The most configurations visited in one group. At the bound the check fails as undecided (law 27).
pub const MAX_CONFIGURATIONS: usize = 100_000;

/// The result of a search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SearchResult {
    Linearizable {
        configurations: usize,
    },
    Violation,
    /// The search reached a bound: its name and value.
    Undecided(&'static str, usize),
}

/// An operation, prepared for the search.
struct Step<'a> {
    /// The position among the group's operations. The model uses it to identify the operation.
    number: u32,
    called: u64,
    /// `u64::MAX` if the operation is unanswered.
    returned: u64,
    operation: &'a Operation,
}

/// A step of the backtracking: the operations that may come next, and those already tried.
struct Frame {
    next: Vec<(usize, State)>,
    taken: Option<usize>,
}

/// Whether the operations of one group have a linearization.
pub fn search<'a>(operations: impl IntoIterator<Item = &'a Operation>) -> SearchResult {
    let steps = prepare(operations);
    if steps.len() > MAX_OPERATIONS {
        return SearchResult::Undecided("operations in one group", MAX_OPERATIONS);
    }
    match Search::new(&steps, Order::OfLog).run() {
        found @ SearchResult::Linearizable { .. } => found,
        SearchResult::Violation | SearchResult::Undecided(..) => Search::new(&steps, Order::Any).run(),
    }
}

/// Sorts the operations by call time, and leaves out the unanswered ones that constrain nothing.
fn prepare<'a>(operations: impl IntoIterator<Item = &'a Operation>) -> Vec<Step<'a>> {
    let operations: Vec<&Operation> = operations.into_iter().collect();
    let shown: HashSet<(u64, u16, u32)> = operations
        .iter()
        .filter_map(|operation| operation.answer())
        .flat_map(Answer::inodes)
        .map(|seen| (seen.ino, seen.mode, seen.uid))
        .collect();
    let matters = |operation: &&Operation| match operation.call {
        _ if operation.answered.is_some() => true,
        Call::SetAttr { ino, mode, uid } => shown.contains(&(ino, mode, uid)),
        _ => !operation.call.is_query(),
    };
    let mut steps: Vec<Step<'a>> = operations
        .into_iter()
        .filter(matters)
        .map(|operation| {
            let returned = operation.answered.as_ref().map_or(u64::MAX, |answered| answered.at);
            Step { number: 0, called: operation.called, returned, operation }
        })
        .collect();
    steps.sort_by_key(|step| step.called);
    (0..).zip(&mut steps).for_each(|(number, step)| step.number = number);
    steps
}

/// The orders that a search tries.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Order {
    /// Answered operations in the order of the log indexes in their answers.
    OfLog,
    Any,
}

struct Search<'a> {
    steps: &'a [Step<'a>],
    order: Order,
    /// Positions of the answered and of the unanswered operations, each in order of call time.
    answered: Vec<usize>,
    unanswered: Vec<usize>,
    taken: Vec<u64>,
    /// The number of answered operations that are not applied yet.
    open: usize,
    visited: HashSet<(Vec<u64>, State)>,
}

impl<'a> Search<'a> {
    fn new(steps: &'a [Step<'a>], order: Order) -> Self {
        let (answered, unanswered): (Vec<usize>, Vec<usize>) =
            (0..steps.len()).partition(|at| steps[*at].operation.answered.is_some());
        let taken = vec![0; steps.len().div_ceil(64)];
        let open = answered.len();
        Search { steps, order, answered, unanswered, taken, open, visited: HashSet::new() }
    }

    fn is_taken(&self, at: usize) -> bool {
        self.taken[at / 64] & (1 << (at % 64)) != 0
    }

    fn flip(&mut self, at: usize) {
        self.taken[at / 64] ^= 1 << (at % 64);
        if self.steps[at].operation.answered.is_some() {
            if self.is_taken(at) { self.open -= 1 } else { self.open += 1 }
        }
    }

    fn run(mut self) -> SearchResult {
        let mut frames = vec![];
        let mut entered = Some(State::default());
        loop {
            if self.open == 0 {
                return SearchResult::Linearizable { configurations: self.visited.len() };
            }
            if let Some(state) = entered.take() {
                if self.visited.len() >= MAX_CONFIGURATIONS {
                    return SearchResult::Undecided("configurations of one group", MAX_CONFIGURATIONS);
                }
                if self.visited.insert((self.taken.clone(), state.clone())) {
                    let next = self.candidates(&state);
                    frames.push(Frame { next, taken: None });
                }
            }
            let Some(frame) = frames.last_mut() else { return SearchResult::Violation };
            if let Some(at) = frame.taken.take() {
                self.flip(at);
            }
            match frame.next.pop() {
                Some((at, state)) => {
                    frame.taken = Some(at);
                    self.flip(at);
                    entered = Some(state);
                }
                None => drop(frames.pop()),
            }
        }
    }

    /// The operations that may come next, each with the state after it. The last one is tried first.
    fn candidates(&self, state: &State) -> Vec<(usize, State)> {
        // An operation called after another one returned must wait until that one is applied.
        let mut first_return = u64::MAX;
        let mut open = vec![];
        for &at in self.answered.iter().filter(|at| !self.is_taken(**at)) {
            if self.steps[at].called > first_return {
                break;
            }
            first_return = first_return.min(self.steps[at].returned);
            open.push(at);
        }
        open.retain(|at| self.steps[*at].called < first_return);
        if self.order == Order::OfLog {
            let index = |at: &usize| self.steps[*at].operation.answered.as_ref().and_then(|answered| answered.index);
            let lowest = open.iter().filter_map(index).min();
            open.retain(|at| index(at).is_none() || index(at) == lowest);
        }
        open.sort_by_key(|at| std::cmp::Reverse(self.steps[*at].returned));
        let mut next = vec![];
        let late = self.unanswered.iter().copied().filter(|at| !self.is_taken(*at) && self.steps[*at].called < first_return);
        for at in late {
            next.extend(self.after(state, at).filter(|after| after != state).map(|after| (at, after)));
        }
        for at in open {
            for after in self.after(state, at) {
                if after == *state && self.steps[at].operation.changes_nothing() {
                    return vec![(at, after)];
                }
                next.push((at, after));
            }
        }
        next
    }

    fn after(&self, state: &State, at: usize) -> impl Iterator<Item = State> + use<> {
        let Step { number, operation, .. } = &self.steps[at];
        let call: &Call = &operation.call;
        state.after(*number, call, operation.answer()).into_iter()
    }
}
