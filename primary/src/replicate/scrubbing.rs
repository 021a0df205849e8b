//! Runs the scrubs of buckets on the leader. The pure scrubber of `farshore-syncer` decides, its leases go out with the dispatcher's, and
//! this module proposes its entries and describes it (laws 15, 16).

use super::dispatch::Dispatch;
use super::ledgers;
use crate::machine::state::Stopped;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_syncer::scrub::{self, Answer, Obstacle, Scrub, Scrubber};
use farshore_syncer::{DamageKind, LocalOp};
use farshore_types::topology::ScrubSpec;
use farshore_types::{Query, QueryReply, Reason, RegionId, RegionRecord};
use farshore_wire::scrub::{Hurry, ScrubView};
use farshore_wire::v1::completion::Result as Done;

/// Longest text of a worker that is kept, in bytes.
const TEXT_MAX: usize = 1024;

impl Dispatch {
    /// Lets a function work on a region's scrubber. The caller has confirmed that this node leads.
    fn with_scrubber<T: Default>(
        &self,
        region: &RegionRecord,
        work: impl FnOnce(&mut Scrubber, &dyn KvRead) -> Result<T, StorageError>,
    ) -> Result<T, Stopped> {
        let of_ledger = |ledger: &dyn KvRead| {
            let mut inner = self.inner();
            let scrubber = &mut inner.scheduler(region).scrubber;
            scrubber.open(ledger, self.scrub_spec(), self.host.boot_us())?;
            work(scrubber, ledger)
        };
        self.state.read(|kv| Ok(ledgers::read(kv, region.id, of_ledger)?.unwrap_or_default()))
    }

    fn scrub_spec(&self) -> ScrubSpec {
        self.scrub.get().copied().unwrap_or(ScrubSpec { enabled: false, ..ScrubSpec::default() })
    }

    /// Lists what a region's scrub has found as damage, or else stores its position when that is due.
    pub(crate) async fn drive_scrub(&self, region: &RegionRecord) -> Result<(), Stopped> {
        let due = self.with_scrubber(region, |scrubber, ledger| scrubber.due_entry(ledger, self.host.boot_us()))?;
        let Some(entry) = due else { return Ok(()) };
        // A frozen primary makes no shared entries.
        if region.cluster.is_none() && self.state.header()?.frozen.is_some() {
            return Ok(());
        }
        if let Err(error) = self.ledgers.propose(region.id, entry.clone()).await {
            tracing::debug!(%error, "an entry of the scrub was not stored, and is due again in the next round");
            return Ok(());
        }
        if let Some(scheduler) = self.inner().open_scheduler(region.id) {
            scheduler.scrubber.applied(&entry, self.host.boot_us());
            scheduler.dispatcher.damage_listed();
        }
        if let LocalOp::Damage { blocks } = &entry {
            let first = blocks.first().map(|(block, _)| block.object_name());
            tracing::warn!(count = blocks.len(), first, region = region.name, "the scrub has found damaged blocks");
        }
        Ok(())
    }

    /// When a scrub has last read all of a region's bucket.
    pub(crate) fn verified_us(&self, ledger: &dyn KvRead, region: RegionId) -> Result<Option<u64>, StorageError> {
        let present = self.inner().open_scheduler(region).map(|scheduler| scheduler.scrubber.state(ledger));
        Ok(present.unwrap_or_else(|| scrub::stored(ledger))?.verified_us)
    }

    /// Describes a region's scrub, after it has passed an operator's wish on to it.
    pub(crate) fn scrub_view(&self, region: &RegionRecord, hurry: Option<Hurry>) -> Result<ScrubView, Stopped> {
        let (now, wall_us, spec) = (self.host.boot_us(), self.host.wall_us(), self.scrub_spec());
        self.with_scrubber(region, |scrubber, ledger| {
            if let Some(Hurry { pass, bytes_per_second }) = hurry {
                scrubber.hurry(ledger, pass, bytes_per_second, (now, wall_us))?;
            }
            let (scrub, kept_us) = (scrubber.state(ledger)?, farshore_syncer::control_time(ledger)?.0);
            Ok(ScrubView {
                running: scrub.is_running,
                pass: scrub.pass,
                progress: progress(ledger, &scrub)?,
                blocks: scrub.read.blocks,
                bytes: scrub.read.bytes.0,
                damaged: scrub.damaged,
                unrepaired: farshore_syncer::counters(ledger)?.damaged.blocks,
                unreadable: scrub.unreadable.blocks,
                skipped: scrub.skipped.blocks,
                verified_us: scrub.verified_us,
                unverified_seconds: scrub.verified_us.map_or(kept_us, |at| wall_us.saturating_sub(at)) / 1_000_000,
                interval_seconds: spec.enabled.then_some(spec.every.as_secs()),
                problem: scrubber.obstacle().map(describe).or(scrubber.refusal().map(str::to_owned)),
            })
        })
    }
}

/// The part of the zone's bytes that a running pass has done.
fn progress(ledger: &dyn KvRead, scrub: &Scrub) -> Result<Option<f64>, StorageError> {
    if !scrub.is_running || farshore_meta::volume(ledger)?.is_none() {
        return Ok(None);
    }
    let Ok(QueryReply::StatFs { used_bytes, .. }) = farshore_meta::query(ledger, &Query::StatFs)? else { return Ok(None) };
    let done = scrub.read.bytes.0 + scrub.unreadable.bytes.0 + scrub.skipped.bytes.0;
    Ok(Some((done as f64 / used_bytes.max(1) as f64).min(1.0)))
}

fn describe(obstacle: &Obstacle) -> String {
    match obstacle {
        Obstacle::Paused => "replication is paused".to_owned(),
        Obstacle::Unsettled => "the ledger does not know yet which blocks the bucket has".to_owned(),
        Obstacle::NoReader => "no worker of the region can read the bucket".to_owned(),
        Obstacle::Bucket(why) => format!("the bucket cannot be read: {why}"),
    }
}

/// What a worker's result says about the block that it was to read.
pub(super) fn answer_of(done: &Done) -> Answer {
    match done {
        Done::Copied(read) => Answer::Bytes { length: read.length, crc32c: read.crc32c },
        Done::Absent(_) => Answer::Damage(DamageKind::Missing),
        Done::Failed(failure) if failure.reason == Reason::Checksum.label() => Answer::Damage(DamageKind::Rotten),
        Done::Failed(failure) => {
            let why = failure.text[..failure.text.floor_char_boundary(TEXT_MAX)].to_owned();
            if failure.reason == Reason::Other.label() { Answer::Refused(why) } else { Answer::Silent(why) }
        }
        other => Answer::Silent(format!("a worker has answered {other:?}")),
    }
}
