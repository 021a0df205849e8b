//! The health reports that one session sends to its cluster with each renewal.

use super::operations::Totals;
use super::{DOWN_AFTER, Health, HealthStats, Loss, Tally, Watched};
use farshore_types::RegionRecord;
use farshore_wire::v1;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch::Receiver;

/// Shortest pause between two renewals that report news.
const NEWS_EVERY: Duration = Duration::from_secs(1);
/// A bucket that was not asked for this long is not reported.
const KNOWN_MAX: Duration = Duration::from_secs(30);

/// The totals that were already reported to the cluster.
#[derive(Clone, Debug, Default)]
struct ReportedTotals {
    /// Answered and failed requests, by the region of the bucket.
    requests: BTreeMap<u32, (u64, u64)>,
    operations: BTreeMap<String, BTreeMap<&'static str, Totals>>,
    failed_writes: u64,
    absent_reads: u64,
    lost_ever: u64,
}

#[derive(Clone, Debug)]
pub(crate) struct Reports {
    health: Arc<Health>,
    /// Where the client is: the region's name and number.
    region_name: String,
    region: u32,
    /// All regions, by number and name.
    regions: Vec<(u32, String)>,
    watched: Watched,
    reported: ReportedTotals,
    news: Receiver<u64>,
    renewed: tokio::time::Instant,
    /// Whether the last renewal had lost blocks.
    told_losses: bool,
}

impl Reports {
    /// Starts the reports of a client in `region`, without earlier requests. A client that does not watch all buckets reports only
    /// failures, because another part of the client watches them all and has newer results.
    pub fn new(health: &Arc<Health>, regions: &[RegionRecord], region: &str, watched: Watched) -> Reports {
        let stats = health.stats();
        let requests = regions.iter().filter_map(|region| {
            let tally = stats.buckets.get(&region.name)?;
            Some((u32::from(region.id.0), (tally.answered, tally.failed)))
        });
        let reported = ReportedTotals {
            requests: requests.collect(),
            operations: stats.operations.clone(),
            failed_writes: stats.failed_writes,
            absent_reads: stats.absent_reads,
            // Lost blocks are reported all the same, because earlier sessions may not have done it.
            lost_ever: 0,
        };
        drop(stats);
        let renewed = tokio::time::Instant::now();
        let (region_name, news) = (region.to_owned(), health.news.subscribe());
        let mut reports = Reports {
            health: health.clone(),
            region_name,
            region: 0,
            regions: vec![],
            watched,
            reported,
            news,
            renewed,
            told_losses: false,
        };
        reports.follow(regions);
        reports
    }

    /// Updates the list of the volume's regions.
    pub fn follow(&mut self, regions: &[RegionRecord]) {
        let there = regions.iter().filter(|region| region.is_there());
        self.regions = there.map(|region| (u32::from(region.id.0), region.name.clone())).collect();
        self.region = self.regions.iter().find(|(_, name)| *name == self.region_name).map_or(0, |(id, _)| *id);
    }

    /// Number of the region that the client is in.
    pub fn region(&self) -> u32 {
        self.region
    }

    /// Takes the answer to a renewal.
    pub fn renewed(&self, answer: v1::Renewed) {
        self.health.relieve(answer.are_buckets_watched);
    }

    /// The next renewal.
    pub fn renewal(&mut self) -> v1::Renew {
        let span = std::mem::replace(&mut self.renewed, tokio::time::Instant::now()).elapsed();
        self.news.mark_unchanged();
        let now = Instant::now();
        let stats = self.health.stats();
        let (mut buckets, mut operations) = (vec![], vec![]);
        for (id, name) in &self.regions {
            for (operation, totals) in stats.operations.get(name).into_iter().flatten() {
                let reported = self.reported.operations.entry(name.clone()).or_default().insert(operation, *totals);
                operations.extend(totals.since(&reported.unwrap_or_default(), *id, operation));
            }
            let Some(tally) = stats.buckets.get(name) else { continue };
            let reported = self.reported.requests.insert(*id, (tally.answered, tally.failed)).unwrap_or_default();
            let report = report(*id, tally, reported, now);
            buckets.extend(report.filter(|report| self.watched == Watched::All || report.failed > 0 || report.down));
        }
        let renew = v1::Renew {
            buckets,
            region: self.region,
            waiting_writes: stats.waiting_writes.values().filter(|since| now.duration_since(**since) >= DOWN_AFTER).count()
                as u64,
            failed_writes: stats.failed_writes - self.reported.failed_writes,
            absent_reads: stats.absent_reads - self.reported.absent_reads,
            absent: lost_since(&stats, self.reported.lost_ever, Loss::Absent),
            damaged: lost_since(&stats, self.reported.lost_ever, Loss::Damaged),
            conflicts: lost_since(&stats, self.reported.lost_ever, Loss::Conflict),
            trouble: stats.problems(),
            operations,
            span_ms: span.as_millis() as u64,
            wants_answer: false,
            is_service: false,
        };
        self.reported.failed_writes = stats.failed_writes;
        self.reported.absent_reads = stats.absent_reads;
        self.told_losses = self.reported.lost_ever < stats.lost_ever;
        self.reported.lost_ever = stats.lost_ever;
        renew
    }

    /// Waits for a change that should be reported before the next regular renewal. A cancelled wait loses no change.
    ///
    /// The first of a series of lost blocks is reported at once, because a program may exit without ending its session.
    pub async fn changed(&mut self) {
        // A session calls this for each of its frames, so the timer starts only when there is news.
        self.news.changed().await.expect("`health` holds the sender");
        let mut further = self.news.clone();
        self.news.mark_changed();
        while self.told_losses || self.health.stats().lost_ever == self.reported.lost_ever {
            if tokio::time::timeout_at(self.renewed + NEWS_EVERY, further.changed()).await.is_err() {
                break;
            }
        }
        self.news.mark_unchanged();
    }
}

fn report(region: u32, tally: &Tally, reported: (u64, u64), now: Instant) -> Option<v1::BucketReport> {
    tally.last_asked.filter(|asked| now.duration_since(*asked) <= KNOWN_MAX)?;
    let (answered, failed) = (tally.answered - reported.0, tally.failed - reported.1.max(tally.failed_at_recovery));
    let down = tally.is_down(now);
    Some(v1::BucketReport {
        region,
        answered,
        failed,
        reason: if failed > 0 || down { tally.reason.to_owned() } else { String::new() },
        silent_ms: tally.last_answered.map(|last| now.duration_since(last).as_millis() as u64),
        down,
    })
}

/// The remembered blocks with this kind of loss, except the first `reported` losses ever found.
fn lost_since(stats: &HealthStats, reported: u64, how: Loss) -> Vec<v1::Block> {
    let new = (stats.lost_ever - reported).min(stats.lost.len() as u64) as usize;
    let blocks = stats.lost.iter().skip(stats.lost.len() - new).filter(|(_, loss)| *loss == how);
    blocks.map(|(block, _)| v1::Block { slice: block.slice.0, index: block.index, size: block.size }).collect()
}

#[cfg(test)]
mod tests {
    use super::super::Purpose;
    use super::*;
    use farshore_types::{BlockKey, RegionId, SliceId, Uuid};

    fn regions() -> [RegionRecord; 2] {
        let region = |id: u8, name: &str| RegionRecord::first(RegionId(id), name, None, Uuid([id; 16]));
        [region(3, "one"), region(5, "two")]
    }

    #[tokio::test]
    async fn a_renewal_tells_what_is_new_and_how_buckets_answer() {
        let health = Arc::new(Health::default());
        health.request("two", Purpose::Read, None);
        let mut reports = Reports::new(&health, &regions(), "two", Watched::All);
        let mut part = Reports::new(&health, &regions(), "two", Watched::Failing);
        health.request("two", Purpose::Read, None);
        health.request("two", Purpose::Read, Some("denied"));
        let waits = health.write_waits();
        health.stats().waiting_writes.insert(0, Instant::now() - DOWN_AFTER);
        health.write_failed();
        let first = reports.renewal();
        let [two] = first.buckets.as_slice() else { panic!("{first:?}") };
        assert_eq!((first.region, two.region, two.answered, two.failed), (5, 5, 1, 1));
        assert_eq!((two.reason.as_str(), two.down, first.waiting_writes, first.failed_writes), ("denied", false, 1, 1));
        assert_eq!(health.stats().waiting_writes.len(), 2, "the other has only begun to wait");
        drop(waits);
        health.stats().waiting_writes.remove(&0).unwrap();
        health.set_problem("the disk fails".to_owned());
        let second = reports.renewal();
        assert_eq!((first.trouble.as_str(), second.trouble.as_str()), ("", "the disk fails"));
        let [two] = second.buckets.as_slice() else { panic!("a bucket is reported also without new requests: {second:?}") };
        assert_eq!((two.answered, two.failed, two.reason.as_str()), (0, 0, ""));
        assert_eq!((second.waiting_writes, second.failed_writes), (0, 0));
        assert_eq!(part.renewal().buckets.len(), 1, "it reports a failure");
        assert!(part.renewal().buckets.is_empty(), "and leaves the rest to those who watch");
    }

    #[tokio::test]
    async fn failures_are_over_once_the_bucket_is_back() {
        let health = Arc::new(Health::default());
        let mut reports = Reports::new(&health, &regions(), "one", Watched::All);
        for _ in 0..5 {
            health.request("one", Purpose::Identity, Some(super::super::EMPTIED));
        }
        health.request("one", Purpose::Identity, None);
        health.request("one", Purpose::Read, Some("denied"));
        let renew = reports.renewal();
        assert_eq!((renew.buckets[0].down, renew.buckets[0].answered, renew.buckets[0].failed), (false, 1, 1));
    }

    #[tokio::test]
    async fn a_workers_sessions_report_the_blocks_that_its_mount_finds_lost() {
        let (mount, worker) = (Arc::new(Health::default()), Arc::new(Health::default()));
        mount.forward_losses_to(&worker);
        let mut of_worker = Reports::new(&worker, &regions(), "one", Watched::All);
        mount.damaged(BlockKey { slice: SliceId(9), index: 2, size: 5 });
        mount.read_failed(BlockKey { slice: SliceId(9), index: 3, size: 5 });
        let renew = of_worker.renewal();
        assert_eq!((renew.damaged.len(), renew.absent.len()), (1, 1));
        assert_eq!(renew.absent_reads, 0, "the mount's own session counts them");
    }

    #[tokio::test]
    async fn the_first_lost_block_is_reported_without_a_pause() {
        let health = Arc::new(Health::default());
        let mut reports = Reports::new(&health, &regions(), "one", Watched::All);
        reports.renewed += 3600 * NEWS_EVERY;
        health.request("one", Purpose::Read, None);
        let mut changed = std::pin::pin!(reports.changed());
        assert!(futures::poll!(&mut changed).is_pending());
        health.damaged(BlockKey { slice: SliceId(9), index: 0, size: 5 });
        assert!(futures::poll!(&mut changed).is_ready());
    }

    #[tokio::test]
    async fn absent_blocks_are_reported_once_by_each_session() {
        let health = Arc::new(Health::default());
        let block = |index| BlockKey { slice: SliceId(9), index, size: 5 };
        health.read_failed(block(0));
        let mut sessions = [Watched::All, Watched::Failing].map(|watched| Reports::new(&health, &regions(), "one", watched));
        health.read_failed(block(1));
        health.damaged(block(2));
        for reports in &mut sessions {
            // A wait that is cancelled during the pause loses nothing.
            (reports.renewed, reports.told_losses) = (tokio::time::Instant::now() + 3600 * NEWS_EVERY, true);
            assert_eq!(futures::FutureExt::now_or_never(reports.changed()), None);
            reports.renewed = tokio::time::Instant::now();
            // It does not wait for the next regular renewal.
            reports.changed().await;
            let renew = reports.renewal();
            assert_eq!(renew.absent.iter().map(|block| block.index).collect::<Vec<_>>(), [0, 1]);
            assert_eq!(renew.damaged.iter().map(|block| block.index).collect::<Vec<_>>(), [2]);
            assert_eq!(renew.absent_reads, 1);
            let again = reports.renewal();
            assert!(again.absent.is_empty() && again.damaged.is_empty());
        }
    }
}
