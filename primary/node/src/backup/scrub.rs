//! Scrubs the backup in one bucket: its checkpoints, its log, and the dropped blocks that it keeps (law 16). The ledgers' scrubs read the
//! live blocks. This module decides when a pass runs and how far it has come, and [`Verifier`] reads and repairs.

use super::confirm::Confirmer;
use super::upload::{Backup, Failure, LOG_EVERY, Marks, POLL_EVERY};
use super::verify::{Verdict, Verifier};
use farshore_backup::{Catalogue, ScrubPosition, ScrubRecord, Spans, scrub_object};
use farshore_objects::BucketError;
use farshore_primary::BackupScrub;
use farshore_types::topology::ScrubSpec;
use farshore_types::{Locked, LogIndex, RegionRecord, counted};
use farshore_wire::scrub::{Hurry, ScrubView};
use farshore_wire::wall_us;
use futures::{StreamExt, stream};
use std::convert::Infallible;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Objects that are read at once. Each is in memory.
const READS_AT_ONCE: usize = 8;
/// Dropped blocks that are looked up at once.
const BLOCKS_PAGE: usize = 1024;
/// How often the position is stored.
const STORE_EVERY: Duration = Duration::from_secs(30);

pub struct Scrubber<'a> {
    pub backup: &'a Backup<'a>,
    pub confirmer: &'a Confirmer<'a>,
    pub marks: &'a Marks,
    pub spec: ScrubSpec,
}

impl Scrubber<'_> {
    /// Never ends: a failure of the scrub holds up no backup.
    pub async fn run(&self) -> Result<Infallible, Failure> {
        let mut record = None;
        loop {
            let Err(error) = self.run_passes(&mut record).await;
            if record.is_some() {
                self.shared(|scrub| scrub.view.problem = Some(error.to_string()));
            }
            sleep(self.confirmer.every.min(LOG_EVERY)).await;
        }
    }

    async fn run_passes(&self, record: &mut Option<ScrubRecord>) -> Result<Infallible, Failure> {
        let record = match record {
            Some(record) => record,
            None => record.insert(self.load().await?),
        };
        loop {
            if let Some(pass) = self.due_pass(record)? {
                let (incarnation, verified_us) = (record.incarnation, record.verified_us);
                let position = Some(ScrubPosition::Metadata(None));
                *record = ScrubRecord { incarnation, pass, began_us: wall_us(), position, verified_us, ..ScrubRecord::default() };
            }
            self.show(record);
            if record.position.is_some() {
                let pass = record.pass;
                match self.obstacle(pass)? {
                    Some(why) => self.shared(|scrub| scrub.view.problem = Some(why.to_owned())),
                    None => tokio::select! {
                        ended = self.go_on(record) => ended?,
                        stopped = self.until_obstacle(pass) => stopped?,
                    },
                }
            }
            sleep(POLL_EVERY).await;
        }
    }

    /// Works on what this task shares with operators' calls.
    fn shared<T>(&self, work: impl FnOnce(&mut BackupScrub) -> T) -> T {
        work(self.confirmer.node.observations.backup_scrubs.locked().entry(self.confirmer.region.name.clone()).or_default())
    }

    fn hurry(&self) -> Option<Hurry> {
        self.confirmer.node.backup_hurry(&self.confirmer.region.name)
    }

    fn region(&self) -> Result<RegionRecord, Failure> {
        Ok(self.confirmer.record()?.region(&self.confirmer.region.name).ok_or("the volume has no such region")?.clone())
    }

    /// The number of the pass that begins now, if one does.
    fn due_pass(&self, record: &ScrubRecord) -> Result<Option<u64>, Failure> {
        if let Some(hurry) = self.hurry() {
            return Ok(Some(hurry.pass).filter(|pass| *pass > record.pass));
        }
        let began_us = (record.pass > 0).then_some(record.began_us);
        let is_time = self.spec.is_time(began_us, self.confirmer.node.ledger_age_us()?, wall_us());
        Ok((is_time && self.spec.enabled && record.position.is_none()).then_some(record.pass + 1))
    }

    /// Why a pass must not go on now.
    fn obstacle(&self, pass: u64) -> Result<Option<&'static str>, Failure> {
        let is_paused = self.confirmer.node.figures_of(&self.region()?)?.is_some_and(|figures| figures.paused);
        Ok(match self.hurry() {
            _ if is_paused => Some("replication is paused"),
            Some(hurry) if hurry.pass > pass => Some("another pass begins"),
            None if !self.spec.enabled => Some("scrubs are turned off"),
            _ => None,
        })
    }

    async fn until_obstacle(&self, pass: u64) -> Result<(), Failure> {
        while self.obstacle(pass)?.is_none() {
            sleep(POLL_EVERY).await;
        }
        Ok(())
    }

    /// Takes a pass to its end. The record stays right if this future is dropped.
    async fn go_on(&self, record: &mut ScrubRecord) -> Result<(), Failure> {
        let Confirmer { node, bucket, .. } = *self.confirmer;
        let verifier = &Verifier::new(self.confirmer, &self.backup.root, self.spec);
        self.store(record).await?;
        let mut stored = Instant::now();
        if let Some(ScrubPosition::Metadata(after)) = record.position {
            let catalogue = &Catalogue::of(bucket, &self.backup.root).await?;
            let items = Vec::from_iter(catalogue.items().filter(|item| Some(*item) > after));
            let verify = |item| async move { (item, verifier.item(item, catalogue.is_damaged(item)).await) };
            let mut verified = stream::iter(items).map(verify).buffered(READS_AT_ONCE);
            while let Some((item, verdicts)) = verified.next().await {
                self.advance(record, ScrubPosition::Metadata(Some(item)), verdicts?, &mut stored).await?;
            }
            self.complete_metadata(verifier).await?.into_iter().for_each(|verdict| count(record, verdict));
            record.position = Some(ScrubPosition::Blocks(LogIndex(0), None));
        }
        // Later drops are left to the next pass, so that this one ends on a busy volume too.
        let (until, spans) = (node.state.header()?.index, &Spans::of(bucket, &self.backup.root).await?);
        while let Some(ScrubPosition::Blocks(index, block)) = record.position {
            let Some(kept_after) = node.drops_known_after()? else { break };
            let from = if index > kept_after { (index, block) } else { (kept_after, None) };
            let page = node.dropped_blocks(from, until, BLOCKS_PAGE)?;
            if page.is_empty() {
                break;
            }
            let verify = |(index, block)| async move { (index, block, verifier.block(block, index, spans).await) };
            let mut verified = stream::iter(page).map(verify).buffered(READS_AT_ONCE);
            while let Some((index, block, verdict)) = verified.next().await {
                self.advance(record, ScrubPosition::Blocks(index, Some(block)), vec![verdict?], &mut stored).await?;
            }
        }
        let verified_us = if record.unreadable == 0 { Some(wall_us()) } else { record.verified_us };
        let ended = ScrubRecord { position: None, verified_us, ..record.clone() };
        self.store(&ended).await?;
        *record = ended;
        Ok(())
    }

    /// Writes what no read of the listed objects restores: the keyring, the gaps in the log, and a checkpoint after damage that is left.
    async fn complete_metadata(&self, verifier: &Verifier<'_>) -> Result<Vec<Verdict>, Failure> {
        let (Confirmer { bucket, failovers, .. }, root) = (self.confirmer, &self.backup.root);
        let mut verdicts = Vec::from_iter(self.backup.renew_keyring(*bucket, self.marks).await?.then_some(Verdict::Repaired));
        // A listing may miss a segment that is written meanwhile.
        let (uploaded, is_continued) = (self.marks.uploaded.load(Relaxed), self.marks.needed.load(Relaxed) == 0);
        for gap in Catalogue::of(*bucket, root).await?.gaps() {
            if (gap.failovers, gap.last) <= (*failovers, uploaded) && verifier.cover(gap).await? {
                verdicts.push(Verdict::Repaired);
            }
        }
        if is_continued && !Catalogue::of(*bucket, root).await?.ends_intact(*failovers, uploaded) {
            self.backup.renew_checkpoint(self.marks, uploaded).await;
        }
        Ok(verdicts)
    }

    async fn advance(
        &self,
        record: &mut ScrubRecord,
        position: ScrubPosition,
        verdicts: Vec<Verdict>,
        stored: &mut Instant,
    ) -> Result<(), Failure> {
        verdicts.into_iter().for_each(|verdict| count(record, verdict));
        record.position = Some(position);
        self.show(record);
        if stored.elapsed() >= STORE_EVERY {
            self.store(record).await?;
            *stored = Instant::now();
        }
        Ok(())
    }

    async fn load(&self) -> Result<ScrubRecord, Failure> {
        let found: Option<ScrubRecord> = match self.confirmer.bucket.get(&scrub_object(&self.backup.root)).await {
            Err(BucketError::NotFound { .. } | BucketError::Corrupt { .. } | BucketError::Damaged { .. }) => None,
            found => serde_json::from_slice(&found?.0).ok(),
        };
        let incarnation = self.region()?.incarnation;
        Ok(found
            .filter(|found| found.incarnation == incarnation)
            .unwrap_or(ScrubRecord { incarnation, ..ScrubRecord::default() }))
    }

    async fn store(&self, record: &ScrubRecord) -> Result<(), Failure> {
        Ok(self.confirmer.bucket.put_replace(&scrub_object(&self.backup.root), serde_json::to_vec(record)?.into()).await?)
    }

    /// Shows the record to `farshore scrub`, to `status` and in the metrics.
    fn show(&self, record: &ScrubRecord) {
        let Confirmer { node, region, .. } = *self.confirmer;
        let ScrubRecord { pass, objects: blocks, bytes, damaged, unrepaired, unreadable, verified_us, .. } = *record;
        let (running, problem) = (record.position.is_some(), record.problem.clone().filter(|_| record.position.is_none()));
        let view = ScrubView {
            running,
            pass,
            blocks,
            bytes,
            damaged,
            unrepaired,
            unreadable,
            verified_us,
            problem,
            ..ScrubView::default()
        };
        self.shared(|scrub| scrub.view = view);
        let (key, mut troubles) = (format!("{}: scrub", region.name), node.observations.backup_troubles());
        match &record.problem {
            Some(why) => {
                let (region, count) = (&region.name, counted(unrepaired + unreadable, "object"));
                let found = format!("a scrub of the backup in the bucket of {region} has left {count} damaged or unread");
                troubles.insert(key, format!("{found} ({why}); see runbooks/heal.md"))
            }
            None => troubles.remove(&key),
        };
        if let Some(verified_us) = verified_us {
            farshore_primary::telemetry::backup_verified_in(&node.config.volume, &region.name, verified_us);
        }
    }
}

fn count(record: &mut ScrubRecord, verdict: Verdict) {
    match verdict {
        Verdict::Unneeded => {}
        Verdict::Intact { bytes } => (record.objects, record.bytes) = (record.objects + 1, record.bytes + bytes),
        Verdict::Repaired => (record.objects, record.damaged) = (record.objects + 1, record.damaged + 1),
        Verdict::Unrepaired(why) => {
            count(record, Verdict::Repaired);
            (record.unrepaired, record.problem) = (record.unrepaired + 1, Some(why));
        }
        Verdict::Unreadable(why) => (record.unreadable, record.problem) = (record.unreadable + 1, Some(why)),
    }
}
