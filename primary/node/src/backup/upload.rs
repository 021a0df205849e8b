//! Writes the backups. The task runs in every node's process, and works while that node leads the primary. All its progress is in the
//! buckets' listings and in the state machine, so the next leader continues where the last one stopped.

use super::confirm::Confirmer;
use super::scrub::Scrubber;
use super::zones::{Marker, applied_topology, root};
use bytes::Bytes;
use farshore_backup::{Catalogue, Checkpoint, Entries, Segment, Spans, StoredKeyring, is_checkpoint_due, keyring_object};
use farshore_codec::seal_backup;
use farshore_control::Deployment;
use farshore_control::internal::deployment::storage::open_bucket;
use farshore_objects::{Bucket, BucketError};
use farshore_primary::Node;
use farshore_primary::raft::snapshot::SnapshotBody;
use farshore_types::topology::{BackupSpec, Topology};
use farshore_types::{BucketIdentity, Control, Keyring, Locked, LogIndex, Role, SharedBody, SharedEntry, is_far_ahead};
use farshore_wire::{boot_us, wall_us};
use futures::future::{join_all, try_join4};
use std::convert::Infallible;
use std::io::Read;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::time::sleep;

/// Pause between two polls of the node's role, or of the uploads' progress.
pub(super) const POLL_EVERY: Duration = Duration::from_millis(500);
/// Longest pause between two uploads of the log. Losing all clusters loses about this much of the latest changes.
pub(super) const LOG_EVERY: Duration = Duration::from_secs(10);
/// The size of a checkpoint's part, and the size at which a segment is full.
const OBJECT_BYTES: usize = 8 << 20;
/// Entries that are read at once.
const READ_ENTRIES: u64 = 4096;

pub(super) type Failure = Box<dyn std::error::Error + Send + Sync>;

/// Never returns.
pub async fn run(deployment: Deployment, node: Arc<Node>) {
    let spec = deployment.topology.volumes().first().and_then(|volume| volume.backup.clone());
    loop {
        node.host.pause(POLL_EVERY).await;
        let Some(failovers) = leads(&node) else { continue };
        let Some(spec) = &spec else {
            // The next round tries again.
            let _ = release_blocks(&deployment, &node).await;
            continue;
        };
        let backup = Backup {
            deployment: &deployment,
            node: &node,
            root: root(&node),
            spec,
            failovers,
            lowest: Mutex::new(vec![None; spec.to.len()]),
            taken: Default::default(),
        };
        let is_over = async {
            while leads(&node) == Some(failovers) {
                sleep(POLL_EVERY).await;
            }
        };
        tokio::select! {
            _ = join_all((0..spec.to.len()).map(|target| backup.keep_up(target))) => {}
            () = is_over => {
                node.observations.backup_troubles().clear();
                node.observations.backup_scrubs.locked().clear();
            }
        }
    }
}

/// The number of failovers, if this node leads the primary.
fn leads(node: &Node) -> Option<u32> {
    let leads = node.consensus.is_leader() && node.state.role().ok()? == Role::Primary;
    let header = leads.then(|| node.state.header().ok())??;
    // A further zone learns the count last, after the keyring.
    let is_added = node.config.zone().is_first() || header.zones.is_some_and(|own| own.count > 0);
    is_added.then(|| header.lineage.rank().failovers)
}

/// Lets go of the blocks that a backup has kept, once it is switched off.
async fn release_blocks(deployment: &Deployment, node: &Node) -> Result<(), Failure> {
    let keeps_blocks = node.state.read(farshore_meta::blocks_kept_from)?.is_some();
    if keeps_blocks && !has_missed_backup(node, applied_topology(deployment, node).await?) {
        keep_blocks(node, |_| None).await?;
    }
    Ok(())
}

/// Whether the last applied topology declares a backup that this node's own file lacks. Reports that to `status`.
fn has_missed_backup(node: &Node, applied: Option<String>) -> bool {
    let applied = applied.and_then(|text| Topology::parse(&text, "applied").ok());
    let has_missed =
        applied.is_some_and(|applied| applied.volume(node.config.volume_name()).is_some_and(|own| own.backup.is_some()));
    let problem = format!("no backup is written, because the topology of {} has none; run `farshore apply`", node.config.name);
    *node.observations.backup_troubles() = has_missed.then_some((String::new(), problem)).into_iter().collect();
    has_missed
}

/// Changes the index after which no dropped block is deleted, and returns it.
async fn keep_blocks(
    node: &Node,
    change: impl FnOnce(Option<LogIndex>) -> Option<LogIndex>,
) -> Result<Option<LogIndex>, Failure> {
    let before = node.state.read(farshore_meta::blocks_kept_from)?;
    let from = change(before);
    if from != before {
        node.propose_shared(SharedBody::Control(Control::KeepBlocks { from })).await?;
    }
    Ok(node.state.read(farshore_meta::blocks_kept_from)?)
}

/// Ends a segment where the time leaps, and around an entry that sets the time. So no segment has both right and wrong times, and their names
/// show each jump of a clock. Returns the segment's time, and whether it is such an entry.
fn cut_at_jump(entries: &mut Entries) -> Result<(u64, bool), Failure> {
    let mut time_us = 0;
    for (at, canonical) in entries.canonical.iter().enumerate() {
        let SharedEntry { time, body, .. } = farshore_meta::decode_entry(canonical)?;
        let leaps = at > 0 && (is_far_ahead(time.0, time_us) || is_far_ahead(time_us, time.0));
        if leaps || matches!(body, SharedBody::Control(Control::SetTime(_))) {
            entries.canonical.truncate(at.max(1));
            return Ok(if at == 0 { (time.0, true) } else { (time_us, false) });
        }
        time_us = time_us.max(time.0);
    }
    Ok((time_us, false))
}

pub(super) struct Backup<'a> {
    deployment: &'a Deployment,
    node: &'a Arc<Node>,
    pub root: String,
    spec: &'a BackupSpec,
    failovers: u32,
    /// The index of each bucket's oldest checkpoint, once it is known.
    lowest: Mutex<Vec<Option<u64>>>,
    /// The checkpoint that was taken last, for all buckets. While this handle exists, the node keeps its file and the log after it
    /// (law 25).
    taken: tokio::sync::Mutex<Option<(Checkpoint, SnapshotBody)>>,
}

/// What the tasks for one bucket share.
#[derive(Default)]
pub(super) struct Marks {
    /// The index after which the log goes on.
    pub uploaded: AtomicU64,
    /// After a gap or damage, the index that the next checkpoint must reach. Otherwise 0.
    pub needed: AtomicU64,
    /// The keyring that the bucket is known to have.
    keyring: tokio::sync::Mutex<Option<Keyring>>,
    /// An index that the bucket has, and the time up to which it includes all changes.
    pub backed_up: Mutex<Option<(u64, u64)>>,
}

/// The backup in one bucket, as a listing has shown it.
struct Listed {
    catalogue: Catalogue,
    /// In a further zone: the catalogue of zone 0, which decides how long a moment stays.
    first: Option<Catalogue>,
    /// Set if a shard of the bucket was away, as on a disk that is not mounted. The checkpoints whose marks lie there then look
    /// unfinished, so nothing may be pruned.
    shard_error: Option<BucketError>,
}

impl Backup<'_> {
    fn volume(&self) -> &str {
        self.node.config.volume_name()
    }

    fn lowest(&self) -> MutexGuard<'_, Vec<Option<u64>>> {
        self.lowest.locked()
    }

    /// Keeps the backup in one bucket up to date.
    async fn keep_up(&self, target: usize) {
        let region = &self.spec.to[target];
        loop {
            let Err(error) = self.work(target).await;
            self.node.observations.backup_scrubs.locked().remove(region);
            let problem =
                format!("the backup to the bucket of {region} fails, and keeps the blocks that its moments need: {error}");
            if self.node.observations.backup_troubles().insert(region.clone(), problem.clone()).is_none() {
                tracing::warn!("{problem}");
            }
            sleep(self.spec.every.min(LOG_EVERY)).await;
        }
    }

    async fn work(&self, target: usize) -> Result<Infallible, Failure> {
        let now = self.node.state.header()?.index;
        let kept_from =
            keep_blocks(self.node, |before| before.or(Some(now))).await?.ok_or("the cluster keeps no blocks for it")?;
        let region = self.deployment.region(&self.spec.to[target]).map_err(|error| error.what)?;
        let bucket = open_bucket(&self.deployment.dir, &self.deployment.topology, region).await.map_err(|error| error.what)?;
        let listed = self.list(&*bucket).await?;
        let catalogue = &listed.catalogue;
        super::older_copy::check(self.node, &*bucket, catalogue, self.failovers).await?;
        // Pruning frees space in a full bucket. The probe fails before a checkpoint is taken for a bucket that refuses writes.
        if self.may_prune() {
            self.prune(&*bucket, &listed, target).await?;
        }
        bucket.put_replace(&format!("{}/backup/probe", self.root), "probe".into()).await?;
        Spans::begin(&*bucket, &self.root).await?;
        // A backup that was switched off for a while has lost blocks, and is not continued.
        let end = catalogue.end(self.failovers).filter(|end| (kept_from.0..=now.0).contains(end));
        let newest = catalogue.checkpoints.last().copied().filter(|_| end.is_some());
        let needed = if end.is_some_and(|end| catalogue.ends_intact(self.failovers, end)) { 0 } else { now.0 };
        let marks = &Marks { uploaded: end.unwrap_or(now.0).into(), needed: needed.into(), ..Marks::default() };
        let Backup { deployment, node, failovers, .. } = *self;
        let oldest = catalogue.checkpoints.iter().find(|checkpoint| checkpoint.failovers == failovers);
        let (oldest, every) = (oldest.map_or(now.0, |oldest| oldest.index), self.spec.every);
        let confirmer = Confirmer { deployment, node, region, bucket: &*bucket, every, failovers, oldest };
        self.renew_keyring(&*bucket, marks).await?;
        let mut marker = Marker::new(node, &*bucket, failovers);
        marker.mark_zones().await?;
        let log = self.upload_log(&*bucket, &region.name, marks, marker);
        let checkpoints = self.upload_checkpoints(&*bucket, target, newest, marks);
        let spec = deployment.volume(None).map_err(|error| error.what)?.scrub;
        let scrubber = Scrubber { backup: self, confirmer: &confirmer, marks, spec };
        Ok(try_join4(log, checkpoints, confirmer.run(marks), scrubber.run()).await?.0)
    }

    async fn upload_log(
        &self,
        bucket: &dyn Bucket,
        region: &str,
        marks: &Marks,
        mut marker: Marker<'_>,
    ) -> Result<Infallible, Failure> {
        let mut cursor = LogIndex(marks.uploaded.load(Relaxed));
        loop {
            self.put_keyring(bucket, &mut *marks.keyring.lock().await).await?;
            let (began_us, header) = (wall_us(), self.node.state.header()?);
            // A checkpoint is complete only when the log has reached it.
            let is_awaited = !self.taken.try_lock().is_ok_and(|taken| taken.as_ref().is_none_or(|(it, _)| it.index <= cursor.0));
            let is_idle = !is_awaited && marker.is_idle(&header, cursor).await;
            while cursor < header.index && !is_idle {
                let Some(mut entries) = self.read(cursor, header.index).await else {
                    tracing::warn!(region, "the log after {cursor} is gone, so the backup has a gap and needs a checkpoint");
                    cursor = self.node.state.header()?.index;
                    marks.needed.store(cursor.0, Relaxed);
                    marker.mark_zones().await?;
                    break;
                };
                let (time_us, has_jumped) = cut_at_jump(&mut entries)?;
                let segment = Segment {
                    failovers: self.failovers,
                    first: cursor.0 + 1,
                    last: cursor.0 + entries.canonical.len() as u64,
                    time_us,
                };
                marker.mark_zones().await?;
                let label = super::older_copy::label(&entries, self.failovers);
                self.put_sealed(bucket, &segment.name(&self.root), &label, entries.encode()).await?;
                cursor = LogIndex(segment.last);
                if has_jumped {
                    // No restore passes the entries of a wrong clock.
                    marks.needed.fetch_max(cursor.0, Relaxed);
                }
            }
            marker.mark_cut(&header, cursor).await?;
            marks.uploaded.store(cursor.0, Relaxed);
            if marks.needed.load(Relaxed) == 0 {
                self.node.observations.backup_troubles().remove(region);
                *marks.backed_up.locked() = Some((cursor.0, began_us));
            }
            sleep(self.spec.every.min(LOG_EVERY)).await;
        }
    }

    /// The next segment's entries; `None` if no node has the first one any more.
    async fn read(&self, cursor: LogIndex, last: LogIndex) -> Option<Entries> {
        let (chain, mut canonical) = self.node.canonical_after(cursor, READ_ENTRIES).await?;
        while cursor.0 + (canonical.len() as u64) < last.0 && canonical.iter().map(Bytes::len).sum::<usize>() < OBJECT_BYTES {
            let Some((_, more)) = self.node.canonical_after(LogIndex(cursor.0 + canonical.len() as u64), READ_ENTRIES).await
            else {
                break;
            };
            canonical.extend(more);
        }
        Some(Entries { after: (cursor, chain), canonical })
    }

    fn keyring(&self) -> Result<Option<Keyring>, Failure> {
        Ok(self.node.state.read(farshore_primary::keyring::newest)?)
    }

    /// Stores the keyring of an encrypted volume unless it is the `stored` one, because a restore may have no cluster to ask. Returns whether
    /// the bucket had none that could be read.
    async fn put_keyring(&self, bucket: &dyn Bucket, stored: &mut Option<Keyring>) -> Result<bool, Failure> {
        if let Some(keyring) =
            self.keyring()?.filter(|keyring| self.node.config.zone().is_first() && stored.as_ref() != Some(keyring))
        {
            let (name, header) = (keyring_object(self.volume()), self.node.state.header()?);
            let found = match bucket.get(&name).await {
                Err(BucketError::NotFound { .. } | BucketError::Corrupt { .. } | BucketError::Damaged { .. }) => None,
                found => serde_json::from_slice(&found?.0).ok(),
            };
            if let Some(next) = StoredKeyring::next(found.as_ref(), &keyring, &header.lineage, header.index) {
                bucket.put_replace(&name, serde_json::to_vec(&next)?.into()).await?;
            }
            *stored = Some(keyring);
            return Ok(found.is_none());
        }
        Ok(false)
    }

    /// As [`Backup::put_keyring`], and reads the bucket's keyring in any case.
    pub async fn renew_keyring(&self, bucket: &dyn Bucket, marks: &Marks) -> Result<bool, Failure> {
        let mut stored = marks.keyring.lock().await;
        *stored = None;
        self.put_keyring(bucket, &mut stored).await
    }

    /// As [`Backup::put`], and encrypted if the volume is.
    async fn put_sealed(&self, bucket: &dyn Bucket, name: &str, label: &[u8], data: Bytes) -> Result<(), Failure> {
        let seal = |keyring: Keyring| tokio::task::block_in_place(|| seal_backup(&keyring, name, label, &data));
        let sealed = self.keyring()?.map(seal);
        self.put(bucket, name, sealed.unwrap_or(data)).await
    }

    /// Uploads an object, unless this node has stopped leading or a failover has changed the history.
    async fn put(&self, bucket: &dyn Bucket, name: &str, data: Bytes) -> Result<(), Failure> {
        if leads(self.node) != Some(self.failovers) || self.node.has_halted()? {
            return Err("this node leads no more".into());
        }
        let crc32c = crc32c::crc32c(&data);
        Ok(bucket.put_new(name, data, crc32c).await.map(drop)?)
    }

    /// Uploads a checkpoint when one is due, or when the log begins after the newest one. Then deletes what is too old.
    async fn upload_checkpoints(
        &self,
        bucket: &dyn Bucket,
        target: usize,
        mut newest: Option<Checkpoint>,
        marks: &Marks,
    ) -> Result<Infallible, Failure> {
        let (every_us, mut pruned_us) = (self.spec.every.as_micros() as u64, self.lowest()[target].map(|_| boot_us()));
        loop {
            let (least, applied) = (marks.needed.load(Relaxed), self.node.state.header()?.index.0);
            if is_checkpoint_due(newest, least, applied, every_us, wall_us()) {
                let least = newest.map_or(least, |newest| least.max(newest.index + u64::from(least == 0)));
                if let Some(uploaded) = self.upload_checkpoint(bucket, least, marks).await? {
                    let _ = marks.needed.fetch_update(Relaxed, Relaxed, |needed| (needed <= uploaded.index).then_some(0));
                    newest = Some(uploaded);
                }
            }
            if newest.is_some() && pruned_us.is_none_or(|at| at + every_us <= boot_us()) && self.may_prune() {
                pruned_us = Some(boot_us());
                self.prune(bucket, &self.list(bucket).await?, target).await?;
            }
            sleep(POLL_EVERY).await;
        }
    }

    /// Has a checkpoint uploaded that reaches an index. It gets a new name, since the last one may be the damaged one.
    pub async fn renew_checkpoint(&self, marks: &Marks, index: u64) {
        *self.taken.lock().await = None;
        marks.needed.fetch_max(index, Relaxed);
    }

    /// Reuses a recent checkpoint, or takes a new one. Its index is at least `least`, unless the stored state is still behind that.
    async fn checkpoint(&self, least: u64) -> Result<(Checkpoint, SnapshotBody), Failure> {
        let (mut taken, every_us) = (self.taken.lock().await, self.spec.every.as_micros() as u64);
        let is_recent = |time_us: u64| wall_us() < time_us + every_us && !is_far_ahead(time_us, wall_us());
        if let Some(recent) = taken.clone().filter(|(taken, _)| taken.index >= least && is_recent(taken.time_us)) {
            return Ok(recent);
        }
        let node = self.node.clone();
        let body = tokio::task::spawn_blocking(move || node.take_checkpoint()).await??;
        let index = farshore_meta::read_dump_header(&mut body.open()?)?.index.0;
        let time_us = wall_us().max(self.node.state.header()?.time.0);
        Ok(taken.insert((Checkpoint { failovers: self.failovers, index, time_us }, body)).clone())
    }

    /// `None` if the stored state has not reached the index `least` yet.
    async fn upload_checkpoint(&self, bucket: &dyn Bucket, least: u64, marks: &Marks) -> Result<Option<Checkpoint>, Failure> {
        let (checkpoint, body) = self.checkpoint(least).await?;
        if checkpoint.index < least {
            return Ok(None);
        }
        let mut file = body.open()?;
        for part in 0.. {
            let mut data = vec![];
            tokio::task::block_in_place(|| file.by_ref().take(OBJECT_BYTES as u64).read_to_end(&mut data))?;
            if data.is_empty() {
                // The next leader continues the log after the newest checkpoint, which must leave no gap.
                while marks.uploaded.load(Relaxed) < checkpoint.index {
                    sleep(POLL_EVERY).await;
                }
                self.put(bucket, &checkpoint.name(&self.root, None), part.to_string().into()).await?;
                break;
            }
            self.put_sealed(bucket, &checkpoint.name(&self.root, Some(part)), &[], data.into()).await?;
        }
        Ok(Some(checkpoint))
    }

    async fn list(&self, bucket: &dyn Bucket) -> Result<Listed, BucketError> {
        let identity = BucketIdentity::object_of(self.volume());
        let before = bucket.head(&identity).await;
        let first = Catalogue::of(bucket, self.volume()).await?;
        let (catalogue, first) = if self.node.config.zone().is_first() {
            (first.with_zones(bucket, self.volume()).await?, None)
        } else {
            (Catalogue::of(bucket, &self.root).await?, Some(first))
        };
        Ok(Listed { catalogue, first, shard_error: before.and(bucket.head(&identity).await).err() })
    }

    /// A copy of this cluster may have written the backup, and need its blocks (law 19).
    fn may_prune(&self) -> bool {
        !self.node.ownership().is_in_doubt
    }

    /// Deletes the objects that no moment within `keep` needs, but keeps the last confirmed moment. Then releases the blocks that no
    /// bucket's backup needs.
    async fn prune(&self, bucket: &dyn Bucket, listed: &Listed, target: usize) -> Result<(), Failure> {
        if let Some(error) = &listed.shard_error {
            return Err(format!("{error}; `farshore doctor` examines the bucket").into());
        }
        let catalogue = &listed.catalogue;
        let surplus = if let Some(first) = &listed.first {
            catalogue.surplus_beside(&self.root, first)
        } else {
            let from_us = self.node.observations.clock().expired_before(self.spec.keep, wall_us());
            let from_us = catalogue.confirmed().last().map_or(from_us, |last| from_us.min(last.until_us));
            catalogue.surplus(&self.root, from_us)
        };
        let Some((lowest, surplus)) = surplus else { return Ok(()) };
        for name in surplus {
            bucket.delete(&name).await?;
        }
        self.lowest()[target] = Some(lowest);
        let of_all = self.lowest().iter().copied().min().flatten().map(LogIndex);
        keep_blocks(self.node, |before| before.max(of_all)).await.map(drop)
    }
}
