//! The reports that connected clients send when they renew their sessions: how buckets answer them, and the outcomes of their reads and
//! writes. Nodes neither read nor write blocks, so this is all that a cluster knows about the health of buckets.
//!
//! The leader keeps the last report of each client, at most [`CLIENTS_MAX`], until the client has not reported for [`REPORT_US`] or has
//! been gone for [`GONE_US`]. A client that connects again reports at once. The reports are combined at most once a second, so that asking costs the same with any number of clients.

use crate::replicate::dispatch::Dispatch;
use crate::replicate::ledgers;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_syncer::{DamageKind, LocalOp};
use farshore_types::{BlockKey, LocalTime, RegionId, SessionId, SliceId, VolumeRecord};
use farshore_wire::health::{BucketObservation, ClientTroubles, REPORT_EVERY};
use farshore_wire::usage::{DURATION_CLASSES, OPERATIONS, OperationStats};
use farshore_wire::v1;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};

/// Most clients whose reports are kept. Reports of further ones are ignored.
const CLIENTS_MAX: usize = 16_384;
/// Most buckets in one report, and most absent or damaged blocks. Further ones are ignored.
const BUCKETS_MAX: usize = 64;
const LOST_MAX: usize = 256;
/// Longest text about a client's machine, in bytes. The rest is cut off.
const PROBLEM_MAX: usize = 1024;
/// A report counts for this long: until the next two are late.
const REPORT_US: LocalTime = 2 * REPORT_EVERY.as_micros() as LocalTime + 5_000_000;
/// The last report of a client whose connection has ended counts for this long. Most clients reconnect sooner, so a bucket's health stays
/// known meanwhile.
const GONE_US: LocalTime = 5_000_000;
/// The combined reports are this old at most.
const COMBINED_US: LocalTime = 1_000_000;

/// The last reports of all clients of this leader.
#[derive(Default)]
pub struct ClientReports(Mutex<Inner>);

#[derive(Default)]
struct Inner {
    reports: BTreeMap<SessionId, Report>,
    /// When each region's bucket last answered clients of each region, also of clients that have left.
    answered: BTreeMap<(u8, u8), LocalTime>,
    combined: Option<(LocalTime, Arc<Combined>)>,
}

struct Report {
    /// The number of the client's connection.
    connection: u64,
    /// When the report expires.
    until: LocalTime,
    region: u8,
    is_service: bool,
    buckets: Vec<(u8, v1::BucketReport)>,
    troubles: ClientTroubles,
    /// The problem on the client's machine; empty if there is none.
    trouble: String,
    /// Requests to buckets, and the time in which they were made.
    operations: Vec<v1::OperationReport>,
    span_ms: u64,
}

/// The reports of all clients. `buckets` is by the regions of the bucket and of its clients.
#[derive(Default)]
struct Combined {
    buckets: BTreeMap<(u8, u8), BucketObservation>,
    /// The regions with a service that all buckets answer.
    watched: BTreeSet<u32>,
    troubles: ClientTroubles,
    /// By the same two regions, and the operation.
    operations: BTreeMap<(u8, u8, &'static str), OperationStats>,
}

impl Inner {
    fn take(&mut self, (session, connection): (SessionId, u64), renew: v1::Renew, now: LocalTime) {
        let Ok(region) = u8::try_from(renew.region) else { return };
        if self.reports.len() >= CLIENTS_MAX && !self.reports.contains_key(&session) {
            return;
        }
        let buckets = renew.buckets.into_iter().take(BUCKETS_MAX);
        let buckets: Vec<_> = buckets.filter_map(|bucket| Some((u8::try_from(bucket.region).ok()?, bucket))).collect();
        for (bucket, report) in &buckets {
            if let Some(silent_ms) = report.silent_ms {
                let last = self.answered.entry((*bucket, region)).or_default();
                *last = now.saturating_sub(silent_ms.saturating_mul(1000)).max(*last);
            }
        }
        let troubles = ClientTroubles {
            sessions: 1,
            waiting_writes: renew.waiting_writes,
            failed_writes: renew.failed_writes,
            absent_reads: renew.absent_reads,
        };
        let mut trouble = renew.trouble;
        trouble.truncate(trouble.floor_char_boundary(PROBLEM_MAX));
        let (mut operations, span_ms) = (renew.operations, renew.span_ms);
        operations.retain(|report| span_ms > 0 && OPERATIONS.contains(&report.operation.as_str()));
        operations.truncate(BUCKETS_MAX * OPERATIONS.len());
        operations
            .iter_mut()
            .for_each(|report| report.durations = report.durations.iter().take(DURATION_CLASSES).copied().collect());
        operations.shrink_to_fit();
        let (until, is_service) = (now + REPORT_US, renew.is_service);
        self.reports
            .insert(session, Report { connection, until, region, is_service, buckets, troubles, trouble, operations, span_ms });
    }

    /// Shortens the life of an ended connection's report. A report from a newer connection of the client is unaffected.
    fn leave(&mut self, session: SessionId, connection: u64, now: LocalTime) {
        if let Some(report) = self.reports.get_mut(&session).filter(|report| report.connection == connection) {
            report.until = report.until.min(now + GONE_US);
        }
    }

    fn combined(&mut self, now: LocalTime) -> Arc<Combined> {
        if let Some((at, combined)) = &self.combined
            && now.saturating_sub(*at) < COMBINED_US
        {
            return combined.clone();
        }
        self.reports.retain(|_, report| now <= report.until);
        let mut combined = Combined::default();
        for report in self.reports.values() {
            for (bucket, reported) in &report.buckets {
                add(combined.buckets.entry((*bucket, report.region)).or_default(), reported);
            }
            let are_well =
                !report.buckets.is_empty() && report.buckets.iter().all(|(_, bucket)| !bucket.down && bucket.failed == 0);
            combined.watched.extend((report.is_service && are_well).then_some(u32::from(report.region)));
            for reported in &report.operations {
                let operation = OPERATIONS.into_iter().find(|known| *known == reported.operation);
                if let Some((bucket, operation)) = u8::try_from(reported.region).ok().zip(operation) {
                    combined.operations.entry((bucket, report.region, operation)).or_default().add(reported, report.span_ms);
                }
            }
            combined.troubles.sessions += report.troubles.sessions;
            combined.troubles.waiting_writes += report.troubles.waiting_writes;
            combined.troubles.failed_writes += report.troubles.failed_writes;
            combined.troubles.absent_reads += report.troubles.absent_reads;
        }
        for (regions, last) in &self.answered {
            let total = combined.buckets.entry(*regions).or_default();
            total.answered_seconds_ago = Some(now.saturating_sub(*last) as f64 / 1e6);
        }
        self.combined.insert((now, Arc::new(combined))).1.clone()
    }
}

fn add(total: &mut BucketObservation, reported: &v1::BucketReport) {
    total.clients += 1;
    total.down += u64::from(reported.down);
    total.answered += reported.answered;
    if reported.failed > 0 || reported.down {
        *total.failed.entry(reported.reason.clone()).or_default() += reported.failed;
    }
}

impl ClientReports {
    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().expect("no one panics while holding the clients' reports")
    }

    /// Takes what a client reports with a renewal of its session, on its connection. Returns the blocks that it has found absent or rotten.
    pub fn take(&self, client: (SessionId, u64), mut renew: v1::Renew, now: LocalTime) -> Vec<(BlockKey, DamageKind)> {
        let lost = take_lost(&mut renew);
        self.inner().take(client, renew, now);
        lost
    }

    /// Whether the idle clients of a region need not ask the buckets, because a service there does.
    pub fn are_watched(&self, region: u32, now: LocalTime) -> bool {
        self.inner().combined(now).watched.contains(&region)
    }

    /// Records that a client's connection has ended.
    pub fn leave(&self, session: SessionId, connection: u64, now: LocalTime) {
        self.inner().leave(session, connection, now);
    }

    /// The problem on a client's machine, by its last report.
    pub fn problem_of(&self, session: SessionId) -> Option<String> {
        let inner = self.inner();
        let report = inner.reports.get(&session)?;
        (!report.trouble.is_empty()).then(|| report.trouble.clone())
    }

    /// The bytes per second that a client has read from buckets, by its last report.
    pub fn fetch_rate_of(&self, session: SessionId) -> Option<f64> {
        let inner = self.inner();
        let report = inner.reports.get(&session).filter(|report| report.span_ms > 0)?;
        let bytes = report.operations.iter().filter(|reported| reported.operation == "get").map(|reported| reported.bytes as f64);
        Some(bytes.fold(0.0, |sum, bytes| sum + bytes) * 1e3 / report.span_ms as f64)
    }

    /// The current reports of all clients, combined, with the names of the volume's regions.
    pub fn summary(&self, volume: &VolumeRecord, now: LocalTime) -> (Vec<BucketObservation>, ClientTroubles) {
        let combined = self.inner().combined(now);
        let named = combined.buckets.iter().filter_map(|((bucket, from), total)| {
            Some(BucketObservation { bucket: name(volume, *bucket)?, from: name(volume, *from)?, ..total.clone() })
        });
        (named.collect(), combined.troubles.clone())
    }

    /// The combined statistics of all clients' requests to buckets, with the names of the regions.
    pub fn operations(&self, volume: &VolumeRecord, now: LocalTime) -> Vec<OperationStats> {
        let combined = self.inner().combined(now);
        let named = combined.operations.iter().filter_map(|((bucket, from, operation), total)| {
            let (bucket, from) = (name(volume, *bucket)?, name(volume, *from)?);
            Some(OperationStats { bucket, from, operation: (*operation).to_owned(), ..total.clone() })
        });
        named.collect()
    }
}

fn name(volume: &VolumeRecord, region: u8) -> Option<String> {
    volume.region_by_id(RegionId(region)).map(|region| region.name.clone())
}

/// Takes the blocks that a client has found absent or rotten.
fn take_lost(renew: &mut v1::Renew) -> Vec<(BlockKey, DamageKind)> {
    let key = |block: v1::Block| BlockKey { slice: SliceId(block.slice), index: block.index, size: block.size };
    let lost = [(&mut renew.absent, DamageKind::Missing), (&mut renew.damaged, DamageKind::Rotten)];
    let lost =
        lost.into_iter().flat_map(|(blocks, kind)| std::mem::take(blocks).into_iter().map(move |block| (key(block), kind)));
    lost.take(LOST_MAX).collect()
}

impl Dispatch {
    /// Lists blocks that clients found absent or rotten as damage, so that they count in the verdict and are repaired as soon as a bucket
    /// has a good copy (law 15). Clients do not say which bucket it was, so every ledger that this cluster keeps lists them. The repair
    /// first checks each bucket, whose copy may be intact.
    pub(crate) async fn list_lost(self: Arc<Self>, blocks: Vec<(BlockKey, DamageKind)>) {
        // The read fails only while the node is stopping.
        for region in self.state.read(|kv| self.ledgers.regions(kv)).unwrap_or_default() {
            let news = self.state.read(|kv| ledgers::read(kv, region.id, |ledger| not_listed(ledger, &blocks)));
            let Some(blocks) = news.ok().flatten().filter(|news| !news.is_empty()) else { continue };
            tracing::warn!(count = blocks.len(), region = region.name, "clients find blocks in no bucket, or damaged in one");
            if let Err(error) = self.ledgers.propose(region.id, LocalOp::Damage { blocks }).await {
                tracing::debug!(%error, "lost blocks were not listed; the next read of them reports them again");
                continue;
            }
            if let Some(scheduler) = self.inner().open_scheduler(region.id) {
                scheduler.dispatcher.damage_listed();
            }
        }
        self.registry.work.notify_one();
    }
}

/// The live blocks among these that the ledger has neither as damage nor as owed.
fn not_listed(ledger: &dyn KvRead, blocks: &[(BlockKey, DamageKind)]) -> Result<Vec<(BlockKey, DamageKind)>, StorageError> {
    let mut news = vec![];
    for (block, kind) in blocks {
        let known = farshore_syncer::damage(ledger, *block)?.is_some() || farshore_syncer::owed(ledger, *block)?.is_some();
        if !known
            && farshore_meta::header(ledger)?.owns_slice(block.slice)
            && farshore_meta::slice_record(ledger, block.slice)?.is_some()
        {
            news.push((*block, *kind));
        }
    }
    Ok(news)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: LocalTime = 1_000_000;

    fn session(id: u16) -> SessionId {
        let mut bytes = [0; 16];
        bytes[..2].copy_from_slice(&id.to_be_bytes());
        SessionId(bytes)
    }

    #[test]
    fn only_a_connected_service_whose_buckets_answer_relieves_its_region() {
        for (is_service, down) in [(true, false), (true, true), (false, false)] {
            let (reports, session) = (ClientReports::default(), SessionId([1; 16]));
            reports.take((session, 1), v1::Renew { is_service, ..renew(1, v1::BucketReport { down, ..Default::default() }) }, 0);
            assert_eq!([0, 1].map(|region| reports.are_watched(region, 0)), [false, is_service && !down]);
            reports.leave(session, 1, 0);
            assert!(!reports.are_watched(1, GONE_US + 1));
        }
    }

    fn renew(region: u32, bucket: v1::BucketReport) -> v1::Renew {
        v1::Renew { buckets: vec![bucket], region, ..Default::default() }
    }

    fn down() -> v1::BucketReport {
        v1::BucketReport { region: 0, failed: 3, reason: "unreachable".into(), down: true, ..Default::default() }
    }

    fn well() -> v1::BucketReport {
        v1::BucketReport { region: 0, answered: 7, silent_ms: Some(1000), ..Default::default() }
    }

    #[test]
    fn reports_are_combined_by_bucket_and_by_where_the_clients_are() {
        let mut inner = Inner::default();
        inner.take((session(1), 1), renew(0, well()), 100 * SECOND);
        inner.take((session(2), 1), renew(0, down()), 100 * SECOND);
        inner.take((session(3), 1), renew(1, down()), 100 * SECOND);
        let combined = inner.combined(102 * SECOND);
        let here = &combined.buckets[&(0, 0)];
        assert_eq!((here.clients, here.down, here.answered, here.failed["unreachable"]), (2, 1, 7, 3));
        assert_eq!(here.answered_seconds_ago, Some(3.0));
        let there = &combined.buckets[&(0, 1)];
        assert_eq!((there.clients, there.down, there.answered_seconds_ago), (1, 1, None), "it never answered there");
        inner.take((session(2), 1), renew(0, well()), 103 * SECOND);
        assert_eq!(inner.combined(103 * SECOND).buckets[&(0, 0)].down, 0, "the end of a failure shows as soon");
    }

    #[test]
    fn with_nobody_to_ask_only_the_last_answer_is_left() {
        let mut inner = Inner::default();
        inner.take((session(1), 1), renew(0, well()), 100 * SECOND);
        let silent = inner.combined(100 * SECOND + REPORT_US + 1);
        assert_eq!(silent.buckets[&(0, 0)].clients, 0, "a client that does not report any more says nothing");
        assert_eq!(silent.buckets[&(0, 0)].answered_seconds_ago.map(f64::round), Some(46.0));
        assert!(inner.reports.is_empty());
    }

    #[test]
    fn a_client_that_connects_again_is_not_forgotten_when_its_old_connection_ends() {
        let mut inner = Inner::default();
        inner.take((session(1), 1), renew(0, well()), 100 * SECOND);
        inner.take((session(1), 2), renew(0, well()), 101 * SECOND);
        inner.leave(session(1), 1, 101 * SECOND);
        assert_eq!(inner.combined(120 * SECOND).buckets[&(0, 0)].clients, 1, "its next report may be 20 seconds away");
        inner.leave(session(1), 2, 121 * SECOND);
        assert_eq!(inner.combined(121 * SECOND + GONE_US).buckets[&(0, 0)].clients, 1, "it may come back");
        assert_eq!(inner.combined(123 * SECOND + GONE_US).buckets[&(0, 0)].clients, 0);
    }

    #[test]
    fn law_15_what_clients_find_absent_or_rotten_is_damage_of_its_kind() {
        let block = |index| v1::Block { slice: 9, index, size: 5 };
        let mut renew = v1::Renew { absent: vec![block(1)], damaged: vec![block(2); LOST_MAX], ..Default::default() };
        let lost = take_lost(&mut renew);
        assert_eq!(lost.len(), LOST_MAX, "the rest is ignored");
        let kinds: Vec<_> = lost[..2].iter().map(|(block, kind)| (block.index, *kind)).collect();
        assert_eq!(kinds, [(1, DamageKind::Missing), (2, DamageKind::Rotten)]);
        assert!(renew.absent.is_empty() && renew.damaged.is_empty());
    }

    #[test]
    fn law_27_memory_is_bounded() {
        let mut inner = Inner::default();
        for id in 0..=CLIENTS_MAX as u16 {
            inner.take((session(id), 1), renew(0, well()), SECOND);
        }
        assert_eq!(inner.reports.len(), CLIENTS_MAX);
        let many = v1::Renew { buckets: vec![well(); BUCKETS_MAX + 1], ..Default::default() };
        inner.take((session(1), 1), many, SECOND);
        assert_eq!(inner.reports[&session(1)].buckets.len(), BUCKETS_MAX);
        inner.take((session(1), 1), renew(999, well()), 2 * SECOND);
        assert_eq!(inner.reports[&session(1)].until, SECOND + REPORT_US, "a region that cannot exist is ignored");
        let long = v1::Renew { trouble: "\u{e9}".repeat(PROBLEM_MAX), ..renew(0, well()) };
        inner.take((session(1), 1), long, 2 * SECOND);
        assert_eq!(inner.reports[&session(1)].trouble.len(), PROBLEM_MAX);
    }
}
