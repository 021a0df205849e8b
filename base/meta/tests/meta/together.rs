//! The trash, quotas, clones, shared ranges and snapshots, all at once, against a reference model that shares no code with them.
//!
//! The model predicts the outcome of each operation, also which quota refuses it. After each step the store must show what the model
//! has, and a recount must find no fault. A second store applies the same entries, is now and then replaced by a dump of the first, and
//! must have the same outcomes and the same digest (laws 2 and 4).

mod compare;
mod model;
mod steps;

use crate::support::{ALICE, History};
use farshore_meta::kv::{Memory, Space, Store};
use farshore_meta::{DumpHeader, digest, load_into, write_dump};
use farshore_types::{
    Control, ErrorKind, GroupId, Ino, LogTime, Op, Outcome, Query, QueryReply, SharedBody, SharedEntry, SliceId,
};
use model::{Model, Verdict};
use std::cell::Cell;
use std::collections::BTreeSet;

type H = History<Memory>;

const SEEDS: u64 = 16;
const STEPS: u32 = 200;
/// The second store loads a dump after so many steps.
const DUMP_EVERY: u32 = 23;
/// Microseconds between two entries.
const TICK: u64 = 1000;
/// The only extended attribute that files get.
const XATTR: &[u8] = b"user.a";

fn lookup(h: &H, parent: Ino, name: &str) -> Option<Ino> {
    if let Ok(QueryReply::Attr(attr)) = h.query(Query::Lookup { parent, name: name.into() }) { Some(attr.ino) } else { None }
}

/// A history with the state of a store, which has passed through a dump.
fn loaded_from(h: &H) -> H {
    let (kv, mut bytes, copy) = (h.store.read().unwrap(), Vec::new(), History::empty(Memory::new()));
    let header = DumpHeader::of(&*kv, GroupId(7), vec![], &Space::ALL).unwrap();
    write_dump(&*kv, &Space::ALL, &header, &mut bytes).unwrap();
    load_into(&copy.store, &mut bytes.as_slice()).unwrap();
    copy
}

/// Two stores and their model.
struct World {
    h: H,
    second: H,
    model: Model,
    dice: Cell<u64>,
    next_slice: SliceId,
    /// The kinds of things that have happened.
    reached: BTreeSet<String>,
}

impl World {
    fn new(seed: u64) -> World {
        let mut h = History::newest();
        let next_slice = h.alloc(ALICE, STEPS);
        let (second, model) = (loaded_from(&h), Model::new(h.header().time.0));
        World { h, second, model, dice: Cell::new(seed), next_slice, reached: BTreeSet::new() }
    }

    /// A random number below the bound.
    fn roll(&self, bound: u64) -> u64 {
        self.dice.set(self.dice.get().wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407));
        (self.dice.get() >> 33) % bound
    }

    fn pick<T: Clone>(&self, from: &[T]) -> Option<T> {
        from.get(self.roll(from.len().max(1) as u64) as usize).cloned()
    }

    /// Applies an entry to both stores, at the model's time.
    fn apply(&mut self, body: SharedBody) -> Outcome {
        self.model.now += TICK;
        let entry = SharedEntry { time: LogTime(self.model.now), ..self.h.entry(body) };
        let mut applied = self.h.apply_entry(entry.clone());
        assert_eq!(self.second.apply_entry(entry), applied, "law 4: two stores apply alike");
        let [first, second] = [&self.h, &self.second].map(|h| digest(&*h.store.read().unwrap()).unwrap());
        assert_eq!(first, second, "law 2: two stores have one digest");
        applied.outcomes.remove(0)
    }

    fn control(&mut self, control: Control) -> Outcome {
        println!("{control:?}");
        self.apply(SharedBody::Control(control))
    }

    /// Applies an operation, and returns whether it succeeded. `effect` applies it to a copy of the model, which is kept unless that
    /// fails or a quota refuses it. It takes only the numbers of new inodes from the store and from the outcome.
    fn attempt(&mut self, label: &str, op: Op, effect: impl FnOnce(&mut Model, &H, &Outcome) -> Verdict) -> bool {
        println!("{op:?}");
        self.h.acknowledged = self.h.used[&ALICE];
        let request = self.h.request(ALICE, op);
        let outcome = self.apply(SharedBody::Batch(vec![request]));
        let mut next = self.model.clone();
        let expected = effect(&mut next, &self.h, &outcome).and_then(|()| self.model.admits(&next));
        assert_eq!(outcome.map(drop), expected, "{label}");
        match expected {
            Ok(()) => {
                self.model = next;
                self.reached.insert(label.to_owned());
            }
            Err(kind @ (ErrorKind::NoSpace | ErrorKind::QuotaExceeded)) => {
                self.reached.extend([format!("{label} refused"), format!("{kind:?}")]);
            }
            Err(_) => {}
        }
        expected.is_ok()
    }
}

/// A failure shows the seed's entries, after a line with the seed.
fn run(seed: u64) -> BTreeSet<String> {
    println!("seed {seed}");
    let mut world = World::new(seed);
    world.set_trash_days(1);
    for step in 1..=STEPS {
        world.step();
        compare::compare(&world.h, &world.model);
        if step.is_multiple_of(DUMP_EVERY) {
            world.second = loaded_from(&world.h);
        }
    }
    compare::compare(&world.second, &world.model);
    world.reached
}

#[test]
fn the_trash_quotas_clones_and_snapshots_together_match_the_model() {
    let reached: BTreeSet<String> = (0..SEEDS).flat_map(run).collect();
    let wanted = "make, write, share, truncate, chown, xattr, link, rename, remove, restore, remove for good, expiry, copy tree, \
                  copy snapshot, finish clone, cancel clone, late snapshot, delete Taking, delete Ready, NoSpace, QuotaExceeded, \
                  make refused, write refused, begin clone refused, copy tree refused";
    let missing: Vec<&str> = wanted.split(", ").filter(|label| !reached.contains(*label)).collect();
    assert!(missing.is_empty(), "no seed has reached {missing:?}: raise SEEDS, or change the weights in `World::step`");
}
