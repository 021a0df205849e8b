//! Combines what the clients of all clusters report about a region's bucket. Pure.

use super::HEARD_SECONDS_MAX;
use farshore_wire::health::{BucketHealth, BucketObservation, BucketState};
use farshore_wire::view::RegionLag;
use std::collections::BTreeMap;

/// A bucket fails when at least so many requests have failed lately, and more than one in [`FAILED_ONE_IN`]. Fewer failures are normal.
const FAILED_MIN: u64 = 3;
const FAILED_ONE_IN: u64 = 20;

/// Computes the health of the bucket of `region` from the lines of all regions. Reports from a cluster that no longer answers contribute
/// only the time of the bucket's last answer.
pub fn bucket_health(region: &str, lines: &[RegionLag]) -> BucketHealth {
    let mut seen: BTreeMap<String, BucketObservation> = BTreeMap::new();
    let mut answered: Option<f64> = None;
    for line in lines {
        let Some(age) = line.age_seconds else { continue };
        for report in line.buckets_seen.iter().filter(|report| report.bucket == region) {
            let ago = report.answered_seconds_ago.map(|ago| ago + age);
            answered = [answered, ago].into_iter().flatten().reduce(f64::min);
            // A worker reports to every cluster, so reports are not added up. The cluster that has most of the clients counts.
            let known = seen.get(&report.from).map_or(0, |known| known.clients);
            if age <= HEARD_SECONDS_MAX && report.clients > known {
                seen.insert(report.from.clone(), BucketObservation { answered_seconds_ago: ago, ..report.clone() });
            }
        }
    }
    let seen: Vec<BucketObservation> = seen.into_values().collect();
    BucketHealth { state: state(&seen), answered_seconds_ago: answered, seen }
}

fn state(seen: &[BucketObservation]) -> BucketState {
    let sum = |figure: fn(&BucketObservation) -> u64| seen.iter().map(figure).sum::<u64>();
    let (clients, down) = (sum(|observation| observation.clients), sum(|observation| observation.down));
    let failed = sum(|observation| observation.failed.values().sum());
    let fails = failed >= FAILED_MIN && failed * FAILED_ONE_IN > sum(|observation| observation.answered) + failed;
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

    fn observation(from: &str, clients: u64, down: u64, answered: u64, failed: u64) -> BucketObservation {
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
        assert_eq!(judged(vec![observation("us", 0, 0, 0, 0)]), BucketState::Unknown, "with nobody to ask it is never ok");
        assert_eq!(judged(vec![observation("us", 2, 0, 9, 0)]), BucketState::Well);
        assert_eq!(judged(vec![observation("us", 2, 0, 0, 2)]), BucketState::Well, "two failures are everyday");
        assert_eq!(judged(vec![observation("us", 2, 0, 90, 4)]), BucketState::Well, "and so are four in ninety");
        assert_eq!(judged(vec![observation("us", 2, 0, 50, 4)]), BucketState::Failing);
        assert_eq!(judged(vec![observation("us", 2, 1, 9, 0)]), BucketState::Failing);
        assert_eq!(
            judged(vec![observation("us", 2, 0, 9, 0), observation("eu", 1, 1, 0, 3)]),
            BucketState::Failing,
            "from one region"
        );
        assert_eq!(judged(vec![observation("us", 2, 2, 0, 9), observation("eu", 1, 1, 0, 3)]), BucketState::Down);
        assert_eq!(bucket_health("eu", &[line(0.0, vec![observation("us", 2, 0, 9, 0)])]).state, BucketState::Unknown);
    }

    #[test]
    fn clusters_are_not_added_up_and_a_lost_one_is_only_remembered() {
        let both = bucket_health(
            "us",
            &[line(0.0, vec![observation("us", 1, 0, 5, 0)]), line(0.2, vec![observation("us", 3, 0, 9, 0)])],
        );
        assert_eq!(both.seen.iter().map(|observation| observation.clients).collect::<Vec<_>>(), [3]);
        assert_eq!(both.answered_seconds_ago, Some(1.0));
        let lost = bucket_health("us", &[line(60.0, vec![observation("us", 1, 0, 5, 0)])]);
        assert_eq!((lost.state, lost.answered_seconds_ago, lost.seen.len()), (BucketState::Unknown, Some(61.0), 0));
    }
}
