//! Chooses the bucket from whose backup a moment is restored.

use super::list::RegionBackup;
use super::replay::Until;
use farshore_backup::{Catalogue, Checkpoint, Window};

/// The backup whose log reaches furthest after a moment, in the latest history. A primary that was cut off may have gone on with its own
/// bucket's backup after a failover.
pub(super) fn furthest<'a, 'w>(found: &'a [RegionBackup<'w>], until: Until) -> &'a RegionBackup<'w> {
    found.iter().max_by_key(|backup| reach(&backup.catalogue, until)).expect("there is at least one")
}

/// The latest window that some bucket can restore by itself.
pub(super) fn last_confirmed<'a, 'w>(found: &'a [RegionBackup<'w>]) -> Option<(&'a RegionBackup<'w>, Window)> {
    let windows = found.iter().filter_map(|backup| Some((backup, backup.catalogue.confirmed().pop()?)));
    windows.max_by_key(|(_, window)| (window.failovers, window.until_us))
}

fn reach(catalogue: &Catalogue, until: Until) -> impl Ord + use<> {
    let start = until.start(catalogue);
    let begun = catalogue.windows().into_iter().filter(|window| window.from_us <= until.time_us());
    (start.map(|start| (last_state(catalogue, start, until), start.failovers)), begun.map(|window| window.until_us).max())
}

/// The history and the index up to which the logs of all zones go on from a moment, or at which they have ended before it.
fn last_state(catalogue: &Catalogue, start: Checkpoint, until: Until) -> Option<(u32, u64)> {
    let (wanted, limit) = match until {
        Until::Entry { index, .. } => (index, u64::MAX),
        Until::Time(u64::MAX) => (u64::MAX, u64::MAX),
        Until::Time(at_us) => {
            // The search for a time ends at the entries of a wrong clock.
            let dated = catalogue.dated_after(start);
            let index_at = |time_us| dated.iter().rfind(|segment| segment.time_us <= time_us).map_or(start.index, |it| it.last);
            (index_at(at_us), index_at(u64::MAX))
        }
    };
    let span =
        catalogue.logged_in_all_zones().into_iter().rfind(|span| (span.failovers, span.first) <= (start.failovers, wanted))?;
    Some((span.failovers, span.last).min((start.failovers, limit)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_objects::{Bucket, MemoryBucket};

    /// Zones 0 and 1 have the same objects, which follow a checkpoint at 10. The entry N is of the time 10 N.
    async fn backup(names: &str) -> Catalogue {
        let bucket = MemoryBucket::new("backup");
        for name in names.split_whitespace().chain(["0/state/10-100/complete"]) {
            for root in ["v", "v/zones/0001"] {
                bucket.put_replace(&format!("{root}/backup/{name}"), "1".into()).await.unwrap();
            }
        }
        Catalogue::of(&bucket, "v").await.unwrap().with_zones(&bucket, "v").await.unwrap()
    }

    fn with_cuts(cuts: &[u64]) -> String {
        cuts.iter().fold("0/count/5-2 ".to_owned(), |names, cut| format!("{names} 0/log/11-{cut}-{cut}0 0/cut/{cut}-{cut} "))
    }

    async fn prefers<const N: usize>(one: &str, other: &str, ends: [Until; N]) -> [bool; N] {
        let (one, other) = (backup(one).await, backup(other).await);
        ends.map(|until| reach(&one, until) > reach(&other, until))
    }

    #[tokio::test]
    async fn law_42_a_bucket_that_was_away_at_the_first_cut_is_chosen_only_for_later_moments() {
        let (early, late) = (with_cuts(&[20, 30, 40]), with_cuts(&[30, 40, 50]));
        assert_eq!(prefers(&early, &late, [200, 299, 300, u64::MAX].map(Until::Time)).await, [true, true, false, false]);
        let resumed = [25, 45].map(|index| Until::Entry { checkpoint_us: 100, failovers: None, index });
        assert_eq!(prefers(&early, &late, resumed).await, [true, false]);
    }

    #[tokio::test]
    async fn a_bucket_that_knows_of_later_zones_is_not_chosen_for_a_moment_in_its_gap() {
        let with_gap = "0/log/11-30-300 0/state/70-700/complete 0/count/80-2";
        assert_eq!(prefers("0/log/11-60-600", with_gap, [450, 700].map(Until::Time)).await, [true, false]);
    }

    #[tokio::test]
    async fn a_moment_after_a_wrong_clock_comes_from_the_bucket_that_has_a_checkpoint_between_them() {
        let log = "0/log/11-20-200 0/log/21-30-9000000000000 0/log/31-40-400 0/log/41-50-500";
        let (anew, longer) = (format!("{log} 0/state/31-310/complete"), format!("{log} 0/log/51-60-600"));
        assert_eq!(prefers(&anew, &longer, [450, 700, u64::MAX].map(Until::Time)).await, [true, true, false]);
    }

    #[tokio::test]
    async fn law_42_a_new_history_counts_once_all_zones_have_a_cut_of_it() {
        let (old, begun) = (with_cuts(&[20, 70]), with_cuts(&[20, 30]) + "1/count/5-2 1/state/50-500/complete");
        let ends = [600, u64::MAX].map(Until::Time);
        assert_eq!(prefers(&old, &begun, ends).await, [true, true]);
        assert_eq!(prefers(&(begun + " 1/cut/50-50"), &old, ends).await, [true, true]);
    }

    #[tokio::test]
    async fn a_resumed_restore_stays_in_its_history() {
        let ends = [Until::Entry { checkpoint_us: 600, failovers: Some(0), index: 60 }, Until::Time(600)];
        assert_eq!(prefers("0/state/60-600/complete", "1/state/50-500/complete", ends).await, [true, false]);
    }
}
