//! The seeds of the mixed run: fixed ones, and new ones for the long check.

use super::coverage::Pairs;
use super::findings_of;
use farshore_live::fuse;
use std::time::{Duration, Instant};

fn number(variable: &str) -> Option<u64> {
    std::env::var(variable).ok().map(|text| text.parse().unwrap_or_else(|_| panic!("${variable} must be a number")))
}

/// Plays seeds until they end, or until the time is over.
fn play(seeds: impl IntoIterator<Item = u64>, time: Duration) {
    fuse::require_fuse();
    let (mut pairs, mut findings, end) = (Pairs::default(), vec![], Instant::now() + time);
    for seed in seeds {
        findings.extend(findings_of(seed, &mut pairs));
        if Instant::now() >= end {
            break;
        }
    }
    pairs.print();
    assert!(findings.is_empty(), "{}", findings.join("\n"));
}

#[test]
fn a_fixed_one_with_close_regions_has_no_finding() {
    play([20], Duration::ZERO);
}

#[test]
fn a_fixed_one_with_distant_regions_has_no_finding() {
    play([230], Duration::ZERO);
}

/// `FARSHORE_SEED` is the first seed, and `FARSHORE_MIXED_SECONDS` the time in which further ones begin. `FARSHORE_EVENTS='region|clock'`
/// draws only the events whose names have one of these parts. `FARSHORE_MIXED_ZONES=1` gives every seed zones, and 0 none.
#[test]
#[ignore = "its seeds come from the date; `./verify --all mixed` runs it for an hour"]
fn new_ones_have_no_finding() {
    let first = number("FARSHORE_SEED").unwrap_or(crate::keeping::now().1 / 1_000_000);
    play(first.., Duration::from_secs(number("FARSHORE_MIXED_SECONDS").unwrap_or(0)));
}
