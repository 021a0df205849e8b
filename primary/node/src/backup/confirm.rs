//! Confirms the moments of a backup: makes sure that its bucket has their blocks, and records that as spans.
//!
//! A block that lived at an index up to the region's `data_synced` either still lives, and is then in the bucket (law 13), or has been
//! dropped since. No ledger owes a dropped block, so this module looks for each in the bucket, and copies it if it is missing.
//! A block that cannot be had leaves a gap between two spans, which is tried again later.

use super::upload::{Failure, LOG_EVERY, Marks, POLL_EVERY};
use super::zones::root;
use bytes::Bytes;
use farshore_backup::{Catalogue, Span, Spans, joined};
use farshore_control::Deployment;
use farshore_control::internal::connect;
use farshore_control::internal::deployment::steps::is_at;
use farshore_control::internal::deployment::storage::{identity_of, read_identity};
use farshore_objects::{Bucket, BucketError};
use farshore_primary::Node;
use farshore_types::topology::RegionSpec;
use farshore_types::{BlockKey, BucketUrl, Locked, LogIndex, RegionRecord, VolumeRecord};
use futures::future::try_join_all;
use std::convert::Infallible;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Dropped blocks that are looked for at once.
const LOOKUPS_AT_ONCE: usize = 64;
/// Blocks that are copied at once. Each is in memory.
const COPIES_AT_ONCE: usize = 4;
/// Longest pause between two attempts to close the gaps.
const GAPS_EVERY: Duration = Duration::from_secs(60);

pub struct Confirmer<'a> {
    pub deployment: &'a Deployment,
    pub node: &'a Node,
    pub region: &'a RegionSpec,
    pub bucket: &'a dyn Bucket,
    /// The interval between two checkpoints.
    pub every: Duration,
    pub failovers: u32,
    /// The index of this history's oldest checkpoint in the bucket. Earlier states need no blocks.
    pub oldest: u64,
}

/// Another bucket of the volume, for one round.
pub struct Source {
    bucket: Option<Arc<dyn Bucket>>,
    /// Why it is not asked any more.
    failure: OnceLock<String>,
}

/// The drops after the last span that earlier rounds have searched. They are many while `data_synced` stands still.
#[derive(Clone, Copy, Default)]
struct Searched {
    until: u64,
    /// The last drop whose block could not be had, or else the index at which the search began.
    complete_after: u64,
}

/// What the searches of one round share.
struct Round {
    /// The region's `data_synced`.
    synced: u64,
    /// The index at which the region's ledger had that watermark.
    applied: u64,
    is_paused: bool,
    /// Opened when the first block is missing.
    sources: Option<Vec<Source>>,
    /// Why a block could not be copied that some bucket may have.
    obstacle: Option<String>,
}

impl Confirmer<'_> {
    fn volume(&self) -> &str {
        self.node.config.volume_name()
    }

    pub fn object(&self, block: BlockKey) -> String {
        format!("{}/{}", self.volume(), block.object_name())
    }

    pub fn record(&self) -> Result<VolumeRecord, Failure> {
        Ok(self.node.state.read(farshore_meta::volume)?.ok_or("the volume has no record")?)
    }

    /// Shows a problem in `status`, or with `None` takes it back.
    fn report(&self, problem: Option<String>) {
        let (region, mut troubles) = (&self.region.name, self.node.observations.backup_troubles());
        let key = format!("{region}: blocks");
        match problem {
            Some(problem) => troubles.insert(key, format!("the backup in the bucket of {region} lacks some moments: {problem}")),
            None => troubles.remove(&key),
        };
    }

    /// Follows the uploads of the log. Ends only when the region gets another bucket, or the node stops.
    pub async fn run(&self, marks: &Marks) -> Result<Infallible, Failure> {
        let bucket_of = |record: &RegionRecord| (record.id, record.incarnation);
        let bucket = self.record()?.region(&self.region.name).map(bucket_of);
        // Figures from before this index may be about an earlier bucket.
        let began = self.node.state.header()?.index.0;
        let (pace, mut reached, mut awaited) = (self.every.min(LOG_EVERY), None, None);
        let (mut next_round, mut next_gaps, mut searched) = (Instant::now(), Instant::now(), Searched::default());
        loop {
            sleep(POLL_EVERY).await;
            let record = self.record()?.region(&self.region.name).cloned();
            if record.as_ref().map(bucket_of) != bucket {
                return Err("the region has got another bucket".into());
            }
            // While `apply` moves the region, its figures are about another bucket than the one in this node's topology.
            let Some(record) = record.filter(|record| is_at(record, &self.region.bucket.url)) else { continue };
            awaited = awaited.or(*marks.backed_up.locked());
            if let Some((_, until_us)) = awaited.take_if(|(index, _)| reached >= Some(*index)) {
                farshore_primary::telemetry::backed_up_in(&self.node.config.volume, &self.region.name, until_us);
            }
            let (uploaded, now) = (marks.uploaded.load(Relaxed), Instant::now());
            let with_gaps = now >= next_gaps;
            if reached >= Some(uploaded) && !with_gaps {
                continue;
            }
            let figures =
                self.node.figures_of(&record)?.filter(|figures| figures.applied >= began && figures.blocks_damaged == 0);
            let Some((synced, figures)) = figures.and_then(|figures| Some((figures.data_synced?, figures))) else { continue };
            // The watermark does not wait for such blocks, although their files exist.
            if figures.blocks_written_off > 0 {
                let why = "their files have blocks that are written off; remove or replace these files, or undo the write-off";
                self.report(Some(why.to_owned()));
                next_gaps = now;
                continue;
            }
            if !(with_gaps || synced >= uploaded || (now >= next_round && reached < Some(synced))) {
                continue;
            }
            let mut round = Round { synced, applied: figures.applied, is_paused: figures.paused, sources: None, obstacle: None };
            let confirmed = self.confirm(&mut round, &mut searched, with_gaps).await;
            next_round = Instant::now() + pace;
            match confirmed {
                Ok(last) => {
                    reached = last;
                    if with_gaps || round.obstacle.is_some() {
                        self.report(round.obstacle);
                    }
                    if with_gaps {
                        next_gaps = Instant::now() + self.every.min(GAPS_EVERY);
                    }
                }
                Err(error) => {
                    self.report(Some(error.to_string()));
                    next_gaps = next_round;
                    sleep(pace).await;
                }
            }
        }
    }

    /// Fails unless the bucket is still the region's (law 12).
    pub async fn check_identity(&self) -> Result<(), Failure> {
        let record = self.record()?;
        let present = record.region(&self.region.name).map(|region| identity_of(&record, &region.name));
        if read_identity(self.bucket, self.region, self.volume()).await? != present {
            return Err("the bucket has lost its identity; see runbooks/bucket-replaced.md".into());
        }
        Ok(())
    }

    /// Extends the spans up to the watermark, and tries the gaps between them if asked to. Returns the last confirmed index.
    async fn confirm(&self, round: &mut Round, searched: &mut Searched, with_gaps: bool) -> Result<Option<u64>, Failure> {
        // The figures do not show that a bucket was emptied.
        self.check_identity().await?;
        let before = Spans::of(self.bucket, &root(self.node)).await?;
        let mut spans = joined(before.stored.iter().copied(), 0);
        let own: Vec<Span> = spans.iter().copied().filter(|span| span.failovers == self.failovers).collect();
        let first = self.first()?;
        let mut found = vec![];
        let after = own.last().map_or(first, |span| span.last.max(first));
        if after <= round.synced {
            found.push((self.search_on(round, searched, after).await?, round.synced));
        }
        let mut after = first;
        for span in own {
            if with_gaps && round.obstacle.is_none() && after < span.first {
                found.push((self.fill(round, after, span.first, true).await?, span.first));
            }
            after = after.max(span.last);
        }
        // The cluster may have forgotten drops during the searches.
        let first = self.first()?;
        let found = found.into_iter().map(|(from, last)| Span { failovers: self.failovers, first: from.max(first), last });
        spans.extend(found.filter(|span| span.first <= span.last));
        // Earlier states may have lost their blocks, for example while the backup was switched off.
        let kept_from = self.node.state.read(farshore_meta::blocks_kept_from)?.unwrap_or_default();
        let spans = joined(spans, kept_from.0);
        before.replace(self.bucket, &root(self.node), &spans).await?;
        Ok(spans.iter().rfind(|span| span.failovers == self.failovers).map(|span| span.last))
    }

    /// Like [`Confirmer::fill`] for all drops after `after` that the region's ledger knows of, without those that were searched before.
    /// The search goes beyond the watermark, because that may have passed a block which was written off, and has been dropped since.
    async fn search_on(&self, round: &mut Round, searched: &mut Searched, after: u64) -> Result<u64, Failure> {
        if searched.until < after {
            *searched = Searched { until: after, complete_after: after };
        }
        let (from, until) = (searched.until, round.applied.max(searched.until));
        let complete_after = self.fill(round, from, until, false).await?;
        *searched =
            Searched { until, complete_after: if complete_after > from { complete_after } else { searched.complete_after } };
        Ok(searched.complete_after.max(after))
    }

    /// The lowest index that can be confirmed now.
    fn first(&self) -> Result<u64, Failure> {
        Ok(self.node.drops_known_after()?.ok_or("the cluster keeps no blocks for it")?.0.max(self.oldest))
    }

    /// Brings the blocks into the bucket that were dropped after `after` and up to `until`. Returns the index after which it has all of
    /// them. In a gap, gives up at the first block that cannot be had.
    async fn fill(&self, round: &mut Round, after: u64, until: u64, is_gap: bool) -> Result<u64, Failure> {
        let (mut cursor, mut complete_after) = ((LogIndex(after), None), after);
        loop {
            let page = self.node.dropped_blocks(cursor, LogIndex(until), LOOKUPS_AT_ONCE)?;
            let Some(&(index, block)) = page.last() else { return Ok(complete_after) };
            cursor = (index, Some(block));
            let present = try_join_all(page.iter().map(|(_, block)| self.has(*block))).await?;
            let missing: Vec<_> = page.into_iter().zip(present).filter(|(_, has)| !has).map(|(dropped, _)| dropped).collect();
            for batch in missing.chunks(COPIES_AT_ONCE) {
                if round.is_paused {
                    return if is_gap { Ok(until) } else { Err("they need blocks, and copying is paused".into()) };
                }
                if round.sources.is_none() {
                    round.sources = Some(self.sources().await?);
                }
                let sources = round.sources.as_deref().unwrap_or_default();
                let copied = try_join_all(batch.iter().map(|(_, block)| self.copy(*block, sources))).await?;
                let Some(last_lost) = copied.iter().rposition(|is_copied| !is_copied) else { continue };
                round.obstacle = sources.iter().find_map(|source| source.failure.get().cloned());
                if is_gap {
                    return Ok(until);
                }
                complete_after = batch[last_lost].0.0;
            }
        }
    }

    async fn has(&self, block: BlockKey) -> Result<bool, BucketError> {
        match farshore_control::internal::is_stored_whole(self.bucket, &self.object(block), block).await {
            Err(BucketError::NotFound { .. }) => Ok(false),
            found => found,
        }
    }

    /// Returns whether some source had the block.
    async fn copy(&self, block: BlockKey, sources: &[Source]) -> Result<bool, BucketError> {
        let name = self.object(block);
        for source in sources {
            let Some(data) = source.read(&name).await.filter(|data| farshore_codec::is_whole(&block, data.len() as u64, data))
            else {
                continue;
            };
            match self.bucket.put_new(&name, data.clone(), crc32c::crc32c(&data)).await {
                // The object that is in the way has the wrong length (law 16).
                Err(BucketError::Conflict { .. }) => self.bucket.put_replace(&name, data).await?,
                put => drop(put?),
            }
            return Ok(true);
        }
        Ok(false)
    }

    /// The volume's other buckets, with the former ones.
    pub async fn sources(&self) -> Result<Vec<Source>, Failure> {
        let config = self.deployment.volume(None).and_then(|volume| connect::beside(self.deployment, volume, &self.region.name));
        let keys = config.map_err(|error| error.what)?.keys;
        let mut addresses = vec![];
        for region in self.record()?.present() {
            addresses.push(region.address.clone());
            addresses.extend(region.former.iter().map(|former| former.address.clone()));
        }
        let mut sources = vec![];
        for address in addresses {
            let url = BucketUrl::parse(&address)?;
            if url.has_location_of(&self.region.bucket.url) {
                continue;
            }
            let opened = match keys.keys(&url) {
                None => {
                    Err(format!("the host of {} has no credentials for {url}, which has their blocks", self.node.config.name))
                }
                keys => farshore_objects::open(&url, keys).await.map_err(|error| error.to_string()),
            };
            sources.push(match opened {
                Ok(bucket) => Source { bucket: Some(bucket), failure: OnceLock::new() },
                Err(why) => Source { bucket: None, failure: why.into() },
            });
        }
        Ok(sources)
    }
}

impl Source {
    /// What this bucket's own backup can give.
    pub async fn catalogue(&self, root: &str) -> Option<Catalogue> {
        Catalogue::of(self.bucket.as_deref()?, root).await.ok().map(Catalogue::without_damaged)
    }

    pub async fn read(&self, name: &str) -> Option<Bytes> {
        let bucket = self.bucket.as_ref().filter(|_| self.failure.get().is_none())?;
        match bucket.get(name).await {
            Ok((data, _)) => Some(data),
            Err(BucketError::NotFound { .. } | BucketError::Corrupt { .. } | BucketError::Damaged { .. }) => None,
            Err(error) => {
                self.failure.get_or_init(|| format!("their blocks cannot be read: {error}"));
                None
            }
        }
    }
}
