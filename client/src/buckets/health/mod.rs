//! The health of this client's buckets, and the reports that the client sends to the clusters when it renews a session.
//!
//! Every request counts ([`ObservedBucket`]). [`watch`] also asks buckets that nobody uses, so that an idle client notices that a
//! bucket is down or emptied, and that it is back. Nodes know only what clients report about that ([`Reports`]).

mod bucket;
mod operations;
mod probe;
mod reports;

pub(crate) use bucket::ObservedBucket;
pub(crate) use probe::{Watched, watch};
pub(crate) use reports::Reports;

use farshore_types::{BlockKey, Locked};
use farshore_wire::{JumpWatch, boot_us, wall_us};
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::{Duration, Instant};
use tokio::sync::watch::Sender;

/// A bucket counts as down when every request or every write has failed for this long. An upload counts as waiting after the same time. A
/// single failure is normal.
const DOWN_AFTER: Duration = Duration::from_secs(2);
/// How long a refused write counts against the bucket. A client with data to write retries sooner.
const REFUSED_FOR: Duration = Duration::from_secs(10);
/// Longest outage of a bucket that readers wait out, if no other bucket has their data.
pub(crate) const SHORT_OUTAGE: Duration = Duration::from_secs(30);
/// Most lost blocks that are kept for the sessions' next renewals. At the limit the oldest is dropped.
const LOST_MAX: usize = 256;

/// Why a bucket without the volume's identity object cannot be used: it was emptied or replaced.
const EMPTIED: &str = "emptied";
const UNREACHABLE: &str = "unreachable";

/// The purpose of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// To learn whether the bucket is the volume's.
    Identity,
    Write,
    /// Anything else.
    Read,
}

/// Writes that failed, since the last one that succeeded. A bucket that is full, or whose keys allow no more than reading, still
/// answers everything else.
#[derive(Clone, Copy, Debug)]
struct Refused {
    since: Instant,
    last: Instant,
}

/// The requests to one bucket.
#[derive(Clone, Debug, Default)]
struct Tally {
    answered: u64,
    failed: u64,
    /// The reason of the most recent failure.
    reason: &'static str,
    last_asked: Option<Instant>,
    last_answered: Option<Instant>,
    /// When the first request failed after the last answer.
    failing_since: Option<Instant>,
    refused: Option<Refused>,
    emptied: bool,
    /// Whether the last state reported to the clusters was "down".
    reported_down: Option<bool>,
    /// The value of `failed` when the bucket last recovered. Reports leave these failures out.
    failed_at_recovery: u64,
}

impl Tally {
    /// Counts a request. `failure` is why it failed. Returns whether the bucket has just ceased or begun to answer.
    fn count(&mut self, now: Instant, purpose: Purpose, failure: Option<&'static str>) -> bool {
        self.last_asked = Some(now);
        match failure {
            None => {
                self.answered += 1;
                self.last_answered = Some(now);
                self.failing_since = None;
                self.refused = self.refused.filter(|_| purpose != Purpose::Write);
                self.emptied &= purpose != Purpose::Identity;
            }
            Some(reason) => {
                self.failed += 1;
                self.reason = reason;
                self.failing_since.get_or_insert(now);
                if purpose == Purpose::Write {
                    let since = self.refused.map_or(now, |refused| refused.since);
                    self.refused = Some(Refused { since, last: now });
                }
                self.emptied |= reason == EMPTIED;
            }
        }
        let down = self.is_down(now);
        // A first failure says nothing yet.
        if !down && failure.is_some() {
            return false;
        }
        let reported = self.reported_down.replace(down);
        if reported == Some(true) && !down {
            self.failed_at_recovery = self.failed;
        }
        reported != Some(down)
    }

    /// Whether the bucket has never answered, or has failed for [`SHORT_OUTAGE`].
    fn is_long_silent(&self, now: Instant) -> bool {
        self.last_answered.is_none() || self.failing_since.is_some_and(|since| now.duration_since(since) >= SHORT_OUTAGE)
    }

    /// Records that a probe which started at `began` has ended after a long silence. If the last request failed, backdates the outage to
    /// `began`, or to the bucket's last answer if that came later. Returns whether the bucket is down and not yet reported as down.
    fn silent_since(&mut self, began: Instant, now: Instant) -> bool {
        let silent = self.last_answered.map_or(began, |at| at.max(began));
        let Some(since) = &mut self.failing_since else { return false };
        *since = silent.min(*since);
        self.is_down(now) && self.reported_down.replace(true) != Some(true)
    }

    fn is_down(&self, now: Instant) -> bool {
        let fails = |since| now.duration_since(since) >= DOWN_AFTER;
        let refused = self.refused.filter(|refused| now.duration_since(refused.last) <= REFUSED_FOR);
        self.emptied || self.failing_since.is_some_and(fails) || refused.is_some_and(|refused| fails(refused.since))
    }
}

/// How a block was lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Loss {
    /// No bucket has it.
    Absent,
    /// A bucket has an object with other bytes, or an archived one.
    Damaged,
    /// The upload of a new block has met an object with other bytes.
    Conflict,
}

#[derive(Debug, Default)]
struct HealthStats {
    /// By the region of the bucket.
    buckets: BTreeMap<String, Tally>,
    /// The same by operation.
    operations: BTreeMap<String, BTreeMap<&'static str, operations::Totals>>,
    /// Uploads that have failed and are repeated: when each failed first.
    waiting_writes: BTreeMap<u64, Instant>,
    writes_ever: u64,
    failed_writes: u64,
    absent_reads: u64,
    /// The last blocks that were found lost, oldest first, and how many there ever were.
    lost: VecDeque<(BlockKey, Loss)>,
    lost_ever: u64,
    /// A description of the problems on the client's machine, for people; empty if there are none.
    problem: String,
    /// Regions whose buckets the client cannot open.
    lacking: Vec<String>,
    /// The jumps of this machine's clock.
    clock: JumpWatch,
    /// When the cluster has last said that a service watches the buckets, unless it has said otherwise since.
    relieved: Option<Instant>,
}

impl HealthStats {
    fn problems(&self) -> String {
        let lacking = self.lacking.join(", ");
        let lacking = (!lacking.is_empty())
            .then(|| format!("no credentials for the bucket of {lacking}: this client copies no blocks to it"));
        let jump = self.clock.told(boot_us()).map(|jump| format!("its clock {jump}"));
        lacking
            .into_iter()
            .chain(jump)
            .chain(Some(self.problem.clone()).filter(|text| !text.is_empty()))
            .collect::<Vec<_>>()
            .join("; ")
    }
}

/// One client's health observations. All its sessions report them.
#[derive(Debug, Default)]
pub(crate) struct Health {
    stats: Mutex<HealthStats>,
    /// Counts the changes that sessions should report without waiting for their next renewal.
    news: Sender<u64>,
    /// Another part of this client, whose sessions are with other clusters.
    other: OnceLock<Arc<Health>>,
}

impl Health {
    fn stats(&self) -> MutexGuard<'_, HealthStats> {
        self.stats.locked()
    }

    /// Makes the sessions of `other` report this client's lost blocks too. Each cluster repairs only its own region's bucket, and a mount
    /// has a session with only one cluster.
    pub fn forward_losses_to(&self, other: &Arc<Health>) {
        assert!(self.other.set(other.clone()).is_ok(), "a mount has one worker");
    }

    /// Records whether a service watches the buckets for this client.
    pub fn relieve(&self, is_relieved: bool) {
        self.stats().relieved = is_relieved.then(Instant::now);
        self.other.get().inspect(|other| other.relieve(is_relieved));
    }

    fn is_relieved(&self) -> bool {
        self.stats().relieved.is_some_and(|since| since.elapsed() < 2 * farshore_wire::health::REPORT_EVERY)
    }

    fn report_soon(&self) {
        self.news.send_modify(|news| *news += 1);
    }

    /// Reads this machine's clock, and reports a jump.
    fn read_clock(&self) {
        let mut stats = self.stats();
        let before = stats.clock.jumps();
        stats.clock.read(wall_us(), boot_us());
        if stats.clock.jumps() > before {
            self.report_soon();
        }
    }

    /// Counts a request to the bucket of `region`.
    pub fn request(&self, region: &str, purpose: Purpose, failure: Option<&'static str>) {
        let mut stats = self.stats();
        if !stats.buckets.contains_key(region) {
            stats.buckets.insert(region.to_owned(), Tally::default());
        }
        let tally = stats.buckets.get_mut(region).expect("it was inserted above");
        let changed = tally.count(Instant::now(), purpose, failure);
        drop(stats);
        if changed {
            self.report_soon();
        }
    }

    /// Records the end of a slow probe that started at `began`. If the probe failed, its duration counts as part of the outage.
    fn asked_since(&self, region: &str, began: Instant) {
        let changed = self.stats().buckets.get_mut(region).is_some_and(|tally| tally.silent_since(began, Instant::now()));
        if changed {
            self.report_soon();
        }
    }

    /// Whether the last request to the bucket of `region` failed, or the bucket is emptied or reported as down.
    pub fn is_failing(&self, region: &str) -> bool {
        let fails = |tally: &Tally| tally.failing_since.is_some() || tally.emptied || tally.reported_down == Some(true);
        self.stats().buckets.get(region).is_some_and(fails)
    }

    /// Whether the last request to the bucket of `region` got no answer.
    pub fn is_silent(&self, region: &str) -> bool {
        self.stats().buckets.get(region).is_some_and(|tally| tally.failing_since.is_some() && tally.reason == UNREACHABLE)
    }

    /// Whether no request to the bucket of `region` has got an answer for so long.
    pub fn is_unreachable_for(&self, region: &str, time: Duration) -> bool {
        let is_so =
            |tally: &Tally| tally.reason == UNREACHABLE && tally.failing_since.is_some_and(|since| since.elapsed() >= time);
        self.stats().buckets.get(region).is_some_and(is_so)
    }

    /// Whether the bucket of `region` has answered nothing for [`SHORT_OUTAGE`], or has never answered this client.
    pub fn is_long_silent(&self, region: &str) -> bool {
        self.stats().buckets.get(region).is_some_and(|tally| tally.is_long_silent(Instant::now()))
    }

    /// Counts an upload that has failed and is repeated, until the guard is dropped.
    pub fn write_waits(self: &Arc<Self>) -> WaitingWrite {
        let mut stats = self.stats();
        stats.writes_ever += 1;
        let number = stats.writes_ever;
        stats.waiting_writes.insert(number, Instant::now());
        WaitingWrite { number, health: self.clone() }
    }

    /// Time since the first failure of the oldest upload that is still repeated.
    pub fn write_failing_for(&self) -> Option<Duration> {
        self.stats().waiting_writes.values().next().map(Instant::elapsed)
    }

    /// Counts an upload of written data that was given up.
    pub fn write_failed(&self) {
        self.stats().failed_writes += 1;
        self.report_soon();
    }

    /// Sets the description of the problems on the client's machine; empty if there are none.
    pub fn set_problem(&self, text: String) {
        self.stats().problem = text;
        self.report_soon();
    }

    /// Sets the regions whose buckets the client cannot open.
    pub fn lacks(&self, regions: Vec<String>) {
        let changed = regions != std::mem::replace(&mut self.stats().lacking, regions.clone());
        if changed {
            self.report_soon();
        }
    }

    /// Counts a read that failed because no bucket has the block.
    pub fn read_failed(&self, block: BlockKey) {
        self.stats().absent_reads += 1;
        self.absent(block);
    }

    /// Records a block that no bucket has.
    pub fn absent(&self, block: BlockKey) {
        self.lost((block, Loss::Absent));
    }

    /// Records a block that is damaged or archived in a bucket. Each cluster that gets the report checks its own bucket.
    pub fn damaged(&self, block: BlockKey) {
        self.lost((block, Loss::Damaged));
    }

    /// Records that the name of a new block was taken, which shows the cluster that it has issued a slice id twice.
    pub fn conflict(&self, block: BlockKey) {
        self.lost((block, Loss::Conflict));
    }

    fn lost(&self, lost: (BlockKey, Loss)) {
        let mut stats = self.stats();
        // A block that is found lost again is reported again, because the last report may not have arrived.
        stats.lost.retain(|known| *known != lost);
        stats.lost.push_back(lost);
        stats.lost_ever += 1;
        if stats.lost.len() > LOST_MAX {
            stats.lost.pop_front();
        }
        drop(stats);
        self.report_soon();
        if let Some(other) = self.other.get() {
            other.lost(lost);
        }
    }
}

/// An upload that waits for its bucket.
#[derive(Debug)]
pub(crate) struct WaitingWrite {
    number: u64,
    health: Arc<Health>,
}

impl Drop for WaitingWrite {
    fn drop(&mut self) {
        self.health.stats().waiting_writes.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_is_down_when_nothing_succeeds_for_a_while_and_the_clusters_hear_of_each_change_once() {
        let mut tally = Tally::default();
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        assert!(tally.count(at(0), Purpose::Read, None), "it is heard for the first time");
        assert!(!tally.count(at(1), Purpose::Read, Some("unreachable")), "one failure is everyday");
        assert!(!tally.count(at(2), Purpose::Read, None) && !tally.is_down(at(9)), "and is forgotten after an answer");
        assert!(!tally.count(at(10), Purpose::Read, Some("throttled")));
        assert!(!tally.count(at(11), Purpose::Read, Some("unreachable")));
        assert!(tally.count(at(12), Purpose::Read, Some("unreachable")) && tally.is_down(at(12)));
        assert!(!tally.count(at(20), Purpose::Read, Some("unreachable")), "the clusters know it already");
        assert!(tally.count(at(21), Purpose::Read, None) && !tally.is_down(at(30)));
        assert_eq!((tally.answered, tally.failed, tally.failed_at_recovery, tally.reason), (3, 5, 5, "unreachable"));
    }

    #[test]
    fn a_bucket_that_takes_no_writes_is_down_although_it_answers_until_it_takes_one_or_nobody_writes() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let refusing = || {
            let mut tally = Tally::default();
            tally.count(at(0), Purpose::Write, Some("full"));
            tally.count(at(1), Purpose::Identity, None);
            assert!(tally.count(at(3), Purpose::Write, Some("full")), "the clusters hear of it");
            assert!(!tally.count(at(4), Purpose::Identity, None) && tally.is_down(at(4)), "and do not hear that it is over");
            tally
        };
        let mut tally = refusing();
        assert!(tally.count(at(5), Purpose::Write, None) && !tally.is_down(at(5)));
        assert!(!refusing().is_down(at(3) + REFUSED_FOR * 2));
    }

    #[test]
    fn a_trouble_is_short_until_a_bucket_that_has_answered_fails_for_long() {
        let (mut tally, now) = (Tally::default(), Instant::now());
        tally.count(now, Purpose::Read, Some("unreachable"));
        assert!(tally.is_long_silent(now), "nobody knows whether it ever answers");
        tally.count(now, Purpose::Read, None);
        assert!(!tally.is_long_silent(now + 2 * SHORT_OUTAGE), "nobody has asked it since");
        tally.count(now + SHORT_OUTAGE, Purpose::Read, Some("unreachable"));
        assert!(!tally.is_long_silent(now + SHORT_OUTAGE) && tally.is_long_silent(now + 2 * SHORT_OUTAGE));
    }

    #[test]
    fn a_bucket_that_was_silent_for_long_is_down_at_once() {
        let (mut tally, start) = (Tally::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        tally.count(at(0), Purpose::Identity, None);
        assert!(!tally.silent_since(at(0), at(9)), "it has answered");
        assert!(!tally.count(at(20), Purpose::Identity, Some("unreachable")), "one failure is everyday");
        assert!(tally.silent_since(at(10), at(20)) && tally.is_down(at(20)));
        assert!(!tally.silent_since(at(10), at(21)), "the clusters know it");
        tally.count(at(30), Purpose::Read, None);
        tally.count(at(31), Purpose::Read, Some("unreachable"));
        assert!(!tally.silent_since(at(22), at(31)), "it has answered another request meanwhile");
    }

    #[test]
    fn an_emptied_bucket_is_down_although_it_answers() {
        let mut tally = Tally::default();
        let now = Instant::now();
        assert!(tally.count(now, Purpose::Identity, Some(EMPTIED)) && tally.is_down(now), "there is nothing to wait for");
        assert!(!tally.count(now, Purpose::Read, None) && tally.is_down(now), "an answer about a block proves nothing");
        assert!(tally.count(now, Purpose::Identity, None) && !tally.is_down(now), "its identity is back");
    }
}
