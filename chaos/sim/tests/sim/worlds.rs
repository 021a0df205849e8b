//! Selects the worlds of a test, and replays a single one.

use farshore_sim::{Report, Scenario, run};

pub fn from_env(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().unwrap_or_else(|_| panic!("{name} is a number, not `{text}`")))
}

/// The number of worlds in a run: `FARSHORE_SEEDS`, or `usual`.
pub fn seeds(usual: u64) -> u64 {
    from_env("FARSHORE_SEEDS").unwrap_or(usual)
}

/// Runs the world of a seed, which must pass.
pub fn world(seed: u64, scenario: &Scenario) -> Report {
    run(seed, scenario).unwrap_or_else(|broken| panic!("{broken}"))
}

/// A few seeds draw faults that leave the primary without a majority nearly all the time. If more than one in 25 do, the scenario tests too little.
pub fn assert_few_are_quiet(quiet: usize, worlds: usize) {
    assert!(quiet <= worlds / 25, "hardly anything has happened in {quiet} of {worlds} worlds");
}

/// Runs `test` on every `step`th seed from `first` on. It covers the usual number of seeds and then continues, below
/// `most`, until `test` returns `true` because the expected events have occurred. Which world has which events changes with
/// every change of the protocol.
pub fn go_on((first, step): (u64, usize), usual: u64, most: u64, mut test: impl FnMut(u64) -> bool) {
    let wanted = seeds(usual);
    let mut saw = false;
    for seed in (first..wanted.max(most)).step_by(step) {
        if seed >= wanted && saw {
            return;
        }
        saw = test(seed);
    }
}

/// Runs the world of `FARSHORE_SEED` and prints its whole trace. Without the variable, runs seed 0, which must pass.
pub fn replay(scenario: &Scenario) {
    let asked = from_env("FARSHORE_SEED");
    match run(asked.unwrap_or(0), scenario) {
        Ok(told) if asked.is_some() => told.trace.iter().for_each(|line| println!("{line}")),
        Ok(_) => {}
        Err(broken) => {
            broken.trace.iter().for_each(|line| println!("{line}"));
            panic!("{broken}");
        }
    }
}
