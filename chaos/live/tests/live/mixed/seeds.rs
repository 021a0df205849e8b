//! The seeds of the mixed run: fixed ones, and new ones for the long check. The fixed ones name their events, so that a new kind of
//! event changes neither what they test nor how long they take.

use super::coverage::Pairs;
use super::findings_of;
use farshore_live::fuse;
use std::time::{Duration, Instant};

const AT_METADATA: &str = "region lost, at metadata";
const AT_DATA: &str = "region lost, at data";

fn number(variable: &str) -> Option<u64> {
    std::env::var(variable).ok().map(|text| text.parse().unwrap_or_else(|_| panic!("${variable} must be a number")))
}

/// Plays seeds until they end, or until the time is over.
fn play(seeds: impl IntoIterator<Item = u64>, named: &[&str], time: Duration) {
    fuse::require_fuse();
    let (mut pairs, mut findings, end) = (Pairs::default(), vec![], Instant::now() + time);
    for seed in seeds {
        findings.extend(findings_of(seed, named, &mut pairs));
        if Instant::now() >= end {
            break;
        }
    }
    pairs.print();
    assert!(findings.is_empty(), "{}", findings.join("\n"));
}

#[test]
fn a_fixed_one_with_close_regions_has_no_finding() {
    let events = [
        "block lost everywhere",
        AT_METADATA,
        AT_METADATA,
        "clients' disks dead",
        "flipped bit in a log",
        AT_DATA,
        "other compression",
        "region lost, at metadata and back",
    ];
    play([20], &events, Duration::ZERO);
}

#[test]
fn a_fixed_one_with_distant_regions_has_no_finding() {
    let events = [
        "pause and limit",
        "overwritten page",
        "quota",
        "two primaries",
        AT_METADATA,
        "flipped bit in a state",
        "switchover",
        AT_DATA,
    ];
    play([230], &events, Duration::ZERO);
}

#[test]
fn a_fixed_one_on_invited_hosts_has_no_finding() {
    let events = [
        "host off",
        "host replaced",
        "region lost",
        "clients rebooted",
        "nodes restarted",
        "link cut",
        "switchover",
        "region lost",
    ];
    play([5], &events, Duration::ZERO);
}

/// `FARSHORE_SEED` is the first seed, and `FARSHORE_MIXED_SECONDS` the time in which further ones begin. `FARSHORE_EVENTS='region|clock'`
/// draws only the events whose names have one of these parts. `FARSHORE_MIXED_ZONES=1` gives every seed zones, and 0 none.
#[test]
#[ignore = "its seeds come from the date; `./verify --all mixed` runs it for an hour"]
fn new_ones_have_no_finding() {
    let first = number("FARSHORE_SEED").unwrap_or(crate::keeping::now().1 / 1_000_000);
    play(first.., &[], Duration::from_secs(number("FARSHORE_MIXED_SECONDS").unwrap_or(0)));
}
