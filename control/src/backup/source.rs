//! Chooses the bucket from whose backup a moment is restored.

use super::list::RegionBackup;
use super::replay::Until;
use farshore_backup::{Catalogue, Checkpoint, Window};
use farshore_types::zone::ZoneId;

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
    let (at_us, start) = (until.time_us(), catalogue.before(until.time_us()));
    let until_us = catalogue.windows().iter().filter(|window| window.from_us <= at_us).map(|window| window.until_us).max();
    // The log of zone 0 is of use only as far as the other zones have theirs.
    let cut = start.filter(|_| catalogue.zone(ZoneId(1)).is_some()).map(|start| {
        let wanted = (start.failovers, least_index(catalogue, start, until));
        let last = catalogue.logged_in_all_zones().into_iter().rfind(|span| (span.failovers, span.first) <= wanted);
        last.map(|span| (span.failovers, span.last))
    });
    (start.map(|checkpoint| checkpoint.failovers), cut, until_us)
}

/// The last index that the names of the objects show to be no later than the moment.
fn least_index(catalogue: &Catalogue, start: Checkpoint, until: Until) -> u64 {
    match until {
        Until::Entry { index, .. } => index,
        Until::Time(u64::MAX) => u64::MAX,
        Until::Time(at_us) => {
            catalogue.dated_after(start).iter().rfind(|segment| segment.time_us <= at_us).map_or(start.index, |last| last.last)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_objects::{Bucket, MemoryBucket};

    /// Two zones with one checkpoint each, and a segment up to each of their marked cuts. The entry N is of the time 10 N.
    async fn marked_at(cuts: &[u64]) -> Catalogue {
        let mut names = vec!["state/10-100/complete".to_owned(), "count/5-2".to_owned()];
        names.extend(cuts.iter().flat_map(|cut| [format!("log/11-{cut}-{cut}0"), format!("cut/{cut}-{cut}")]));
        let bucket = MemoryBucket::new("backup");
        for name in names.iter().flat_map(|name| ["v", "v/zones/0001"].map(|root| format!("{root}/backup/0/{name}"))) {
            bucket.put_replace(&name, "1".into()).await.unwrap();
        }
        Catalogue::of(&bucket, "v").await.unwrap().with_zones(&bucket, "v").await.unwrap()
    }

    #[tokio::test]
    async fn law_42_a_bucket_that_was_away_at_the_first_cut_is_chosen_only_for_later_moments() {
        let (early, late) = (marked_at(&[20, 30, 40]).await, marked_at(&[30, 40, 50]).await);
        let takes_early = |until| reach(&early, until) > reach(&late, until);
        assert_eq!([200, 299, 300, 450, u64::MAX].map(Until::Time).map(takes_early), [true, true, false, false, false]);
        assert_eq!([25, 45].map(|index| takes_early(Until::Entry { checkpoint_us: 100, index })), [true, false]);
    }
}
