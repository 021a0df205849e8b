//! Combines what the clients of all clusters report about a region's bucket. Pure.

use super::HEARD_SECONDS_MAX;
use farshore_wire::health::{BucketHealth, BucketObservation, BucketState};
use farshore_wire::view::RegionLag;
use std::collections::BTreeMap;

/// A bucket fails when at least so many requests have failed lately, and more than one in [`FAILED_ONE_IN`]. Fewer are everyday.
const FAILED_MIN: u64 = 3;
const FAILED_ONE_IN: u64 = 20;

/// How the bucket of `region` answers, by what the lines of all regions say. The reports of a cluster that is not heard any more
/// count only for the time of the last answer.
pub fn bucket_health(region: &str, lines: &[RegionLag]) -> BucketHealth {
    let mut seen: BTreeMap<String, BucketObservation> = BTreeMap::new();
    let mut answered: Option<f64> = None;
    for line in lines {
        let Some(age) = line.age_seconds else { continue };
        for told in line.buckets_seen.iter().filter(|told| told.bucket == region) {
            let ago = told.answered_seconds_ago.map(|ago| ago + age);
            answered = [answered, ago].into_iter().flatten().reduce(f64::min);
            // A worker reports to every cluster, so reports are not added up. The cluster that has most of the clients counts.
            let known = seen.get(&told.from).map_or(0, |known| known.clients);
            if age <= HEARD_SECONDS_MAX && told.clients > known {
                seen.insert(told.from.clone(), BucketObservation { answered_seconds_ago: ago, ..told.clone() });
            }
        }
    }
    let seen: Vec<BucketObservation> = seen.into_values().collect();
    BucketHealth { state: state(&seen), answered_seconds_ago: answered, seen }
}

fn state(seen: &[BucketObservation]) -> BucketState {
    let sum = |figure: fn(&BucketObservation) -> u64| seen.iter().map(figure).sum::<u64>();
    let (clients, down) = (sum(|sight| sight.clients), sum(|sight| sight.down));
    let failed = sum(|sight| sight.failed.values().sum());
    let fails = failed >= FAILED_MIN && failed * FAILED_ONE_IN > sum(|sight| sight.answered) + failed;
    match (clients, down) {
        (0, _) => BucketState::Unknown,
        (clients, down) if down == clients => BucketState::Down,
        (_, 0) if !fails => BucketState::Well,
        _ => BucketState::Failing,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sight(from: &str, clients: u64, down: u64, answered: u64, failed: u64) -> BucketObservation {
        let failed = if failed > 0 { BTreeMap::from([("throttled".to_owned(), failed)]) } else { BTreeMap::new() };
        BucketObservation {
            bucket: "us".into(),
            from: from.into(),
            clients,
            down,
            answered,
            failed,
            answered_seconds_ago: Some(1.0),
        }
    }

    fn line(age: f64, buckets_seen: Vec<BucketObservation>) -> RegionLag {
        RegionLag { age_seconds: Some(age), buckets_seen, ..RegionLag::default() }
    }

    #[test]
    fn a_bucket_is_what_its_clients_find_it_to_be() {
        let judged = |sights: Vec<BucketObservation>| bucket_health("us", &[line(0.0, sights)]).state;
        assert_eq!(judged(vec![]), BucketState::Unknown);
        assert_eq!(judged(vec![sight("us", 0, 0, 0, 0)]), BucketState::Unknown, "with nobody to ask it is never ok");
        assert_eq!(judged(vec![sight("us", 2, 0, 9, 0)]), BucketState::Well);
        assert_eq!(judged(vec![sight("us", 2, 0, 0, 2)]), BucketState::Well, "two failures are everyday");
        assert_eq!(judged(vec![sight("us", 2, 0, 90, 4)]), BucketState::Well, "and so are four in ninety");
        assert_eq!(judged(vec![sight("us", 2, 0, 50, 4)]), BucketState::Failing);
        assert_eq!(judged(vec![sight("us", 2, 1, 9, 0)]), BucketState::Failing);
        assert_eq!(judged(vec![sight("us", 2, 0, 9, 0), sight("eu", 1, 1, 0, 3)]), BucketState::Failing, "from one region");
        assert_eq!(judged(vec![sight("us", 2, 2, 0, 9), sight("eu", 1, 1, 0, 3)]), BucketState::Down);
        assert_eq!(bucket_health("eu", &[line(0.0, vec![sight("us", 2, 0, 9, 0)])]).state, BucketState::Unknown);
    }

    #[test]
    fn clusters_are_not_added_up_and_a_lost_one_is_only_remembered() {
        let both = bucket_health("us", &[line(0.0, vec![sight("us", 1, 0, 5, 0)]), line(0.2, vec![sight("us", 3, 0, 9, 0)])]);
        assert_eq!(both.seen.iter().map(|sight| sight.clients).collect::<Vec<_>>(), [3]);
        assert_eq!(both.answered_seconds_ago, Some(1.0));
        let lost = bucket_health("us", &[line(60.0, vec![sight("us", 1, 0, 5, 0)])]);
        assert_eq!((lost.state, lost.answered_seconds_ago, lost.seen.len()), (BucketState::Unknown, Some(61.0), 0));
    }
}
