//! The laws on blocks, in a seeded random world over the real code (laws 1, 2, 3, 7, 13, 14, 16, 20).
//!
//! `FARSHORE_SEEDS=5000 cargo test -p farshore-syncer --test syncer world` runs more seeds. A failure prints its seed, and
//! `FARSHORE_SEED=<seed> cargo test -p farshore-syncer --test syncer -- --nocapture world::replay` prints that world step by step.

use crate::laws;

/// The number of seeds in an ordinary test run. `STEPS` is the number of steps in each.
const SEEDS: u64 = 300;
const STEPS: usize = 120;

fn pace_of(seed: u64) -> laws::Pace {
    match seed % 6 {
        5 if seed % 12 == 5 => laws::Pace::Overwriting,
        2 | 5 => laws::Pace::Restless,
        3 => laws::Pace::FourBuckets,
        4 => laws::Pace::Merging,
        0 => laws::Pace::Forgetful,
        _ => laws::Pace::Calm,
    }
}

fn from_env(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().unwrap_or_else(|_| panic!("{name} is a number, not `{text}`")))
}

#[test]
fn the_laws_hold_in_every_world() {
    let seeds = from_env("FARSHORE_SEEDS").unwrap_or(SEEDS);
    let mut broken = Vec::new();
    for seed in 0..seeds {
        if let Err((step, law)) = laws::run(seed, pace_of(seed), STEPS, false) {
            broken.push(format!("seed {seed} step {step}: {law}"));
        }
    }
    let replay = "replay one: FARSHORE_SEED=<seed> cargo test -p farshore-syncer --test syncer -- --nocapture world::replay";
    assert!(
        broken.is_empty(),
        "{} of {seeds} worlds broke a law\n{}\n{replay}",
        broken.len(),
        broken[..broken.len().min(10)].join("\n")
    );
}

#[test]
fn replay() {
    let seed = from_env("FARSHORE_SEED").unwrap_or(0);
    let outcome = laws::run(seed, pace_of(seed), STEPS, from_env("FARSHORE_SEED").is_some());
    assert_eq!(outcome, Ok(()), "seed {seed}");
}

/// One seed always produces the same world.
#[test]
fn a_seed_is_a_world() {
    let first = laws::fingerprint(7, STEPS);
    assert_eq!(first, laws::fingerprint(7, STEPS));
    assert_ne!(first, laws::fingerprint(8, STEPS));
}
