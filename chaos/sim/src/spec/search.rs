//! A breadth-first search through all states of a specification. It compares whole states, so no collision of hashes hides one.

use std::collections::{HashSet, VecDeque};
use std::fmt::{self, Debug};
use std::hash::{BuildHasherDefault, Hash, Hasher};

pub trait Spec: Debug + Sized {
    type State: Copy + Default + Eq + Hash;
    type Action: Copy + Debug;
    /// Something that a state may show, good or bad.
    type Fact: Copy + Debug;
    /// A broken rule, which a search must find.
    type Plant: PartialEq;

    fn plant(&self) -> Option<Self::Plant>;
    /// Adds each action that is possible in `state`, with the state after it.
    fn steps(&self, state: &Self::State, steps: &mut Steps<Self>);
    fn shows(&self, state: &Self::State, fact: Self::Fact) -> bool;

    fn first(&self) -> Self::State {
        Self::State::default()
    }

    fn has(&self, plant: Self::Plant) -> bool {
        self.plant() == Some(plant)
    }
}

/// The possible actions in one state, each with the state that it leads to.
pub struct Steps<S: Spec> {
    from: S::State,
    pub(super) all: Vec<(S::Action, S::State)>,
}

impl<S: Spec> Steps<S> {
    pub fn push(&mut self, step: (S::Action, S::State)) {
        self.all.push(step);
    }

    pub fn extend(&mut self, step: Option<(S::Action, S::State)>) {
        self.all.extend(step);
    }

    pub fn add(&mut self, is_possible: bool, action: S::Action, change: impl FnOnce(&mut S::State)) {
        if is_possible {
            let mut next = self.from;
            change(&mut next);
            self.push((action, next));
        }
    }
}

/// Why a search has proven nothing.
#[derive(Debug, PartialEq, Eq)]
pub enum Finding {
    /// No shorter sequence of actions leads to a forbidden fact.
    Counterexample {
        fact: String,
        actions: Vec<String>,
    },
    /// No state shows these facts, so the bounds leave out what they were meant to cover.
    Unreached(String),
    TooManyStates(usize),
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Finding::Counterexample { fact, actions } => write!(f, "{fact} after:\n  {}", actions.join("\n  ")),
            Finding::Unreached(facts) => write!(f, "no state shows {facts}"),
            Finding::TooManyStates(limit) => write!(f, "there are more than {limit} states: lower the bounds or raise the limit"),
        }
    }
}

/// Checks that no state shows a fact of `never`, and that some state shows each of `sometimes`. Returns the number of states.
pub fn search<S: Spec>(spec: &S, never: &[S::Fact], sometimes: &[S::Fact], states_max: usize) -> Result<usize, Finding> {
    let mut seen: HashSet<S::State, BuildHasherDefault<Mixer>> = HashSet::from_iter([spec.first()]);
    let mut queue = VecDeque::from([(0, spec.first())]);
    // For each state, the number of the one before it and the action between them.
    let mut trail: Vec<Option<(usize, S::Action)>> = vec![None];
    let (mut unreached, mut steps) = (sometimes.to_vec(), Steps { from: spec.first(), all: vec![] });
    while let Some((number, state)) = queue.pop_front() {
        if let Some(fact) = never.iter().find(|fact| spec.shows(&state, **fact)) {
            let back = std::iter::successors(trail[number], |(before, _)| trail[*before]);
            let mut actions: Vec<_> = back.map(|(_, action)| format!("{action:?}")).collect();
            actions.reverse();
            return Err(Finding::Counterexample { fact: format!("{fact:?}"), actions });
        }
        unreached.retain(|fact| !spec.shows(&state, *fact));
        steps.from = state;
        spec.steps(&state, &mut steps);
        for (action, next) in steps.all.drain(..) {
            if seen.insert(next) {
                queue.push_back((trail.len(), next));
                trail.push(Some((number, action)));
            }
        }
        if seen.len() > states_max {
            return Err(Finding::TooManyStates(states_max));
        }
    }
    if unreached.is_empty() { Ok(seen.len()) } else { Err(Finding::Unreached(format!("{unreached:?}"))) }
}

/// A state has many small fields, for which the standard hasher is slow.
#[derive(Default)]
struct Mixer(u64);

impl Hasher for Mixer {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|byte| self.write_u8(*byte));
    }

    #[inline]
    fn write_u8(&mut self, value: u8) {
        self.write_usize(value.into());
    }

    #[inline]
    fn write_u16(&mut self, value: u16) {
        self.write_usize(value.into());
    }

    #[inline]
    fn write_usize(&mut self, value: usize) {
        self.0 = (self.0 ^ value as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(26);
    }
}
