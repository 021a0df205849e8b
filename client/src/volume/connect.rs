//! Connects to a volume and starts its background tasks.

use super::Volume;
use super::observer::CacheObserver;
use super::read::blocks::{BlockCache, Blocks, Reported};
use super::read::group::{self, Group};
use super::table::OpenInodes;
use super::write::buffer::{SliceIds, Tails, Uploads, WriteOptions, Writer};
use super::write::creations::Creations;
use super::write::staging::recover;
use super::write::staging::stall_monitor::StallMonitor;
use super::write::staging::{self, Staging};
use super::write::{flusher, home, merging, writeback};
use crate::buckets::health::{self, Watched};
use crate::buckets::limits::Limiter;
use crate::buckets::stores::Stores;
use crate::config::{ClientConfig, DEFAULT_CALL_TIMEOUT, Durable, MetadataChoice};
use crate::counters::Counters;
use crate::error::ConnectError;
use crate::session::streams::Consistency;
use crate::session::{self, Mirror, RegionConfig, Session, SessionConfig};
use crate::worker::{Worker, WorkerOptions};
use farshore_codec::{Codec, KeyError};
use farshore_types::{ClusterId, Ino, Locked, RegionState, SessionInfo, VolumeRecord};
use farshore_wire::v1::Welcome;
use farshore_wire::v1::hello::Kind;
use futures::future::OptionFuture;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// Most worker tasks that a mount runs at once besides its own reads and writes, and the memory for their blocks.
const MOUNT_SLOTS: u32 = 32;
const MOUNT_INFLIGHT_BYTES: u64 = 64 << 20;
/// Interval between two looks at the progress of the journals that a new client commits.
const PROGRESS_EVERY: Duration = Duration::from_secs(1);

/// The background tasks of a volume.
pub(super) struct Background {
    stop: watch::Sender<bool>,
    tasks: Mutex<Vec<JoinHandle<()>>>,
}

impl Background {
    fn add<F: Future<Output = ()> + Send + 'static>(&self, task: impl FnOnce(watch::Receiver<bool>) -> F) {
        let task = tokio::spawn(task(self.stop.subscribe()));
        self.tasks.locked().push(task);
    }

    /// Stops the tasks, and waits until they have ended.
    pub async fn stop(&self) {
        self.stop.send_replace(true);
        let tasks = std::mem::take(&mut *self.tasks.locked());
        for task in tasks {
            let _ = task.await;
        }
    }
}

pub(super) async fn connect(mut config: ClientConfig) -> Result<Arc<Volume>, ConnectError> {
    let began = Instant::now();
    let counters = Arc::new(Counters::new(&config.region));
    let stores = Arc::new(Stores::open(&config, &counters).await?.limited(Limiter::new(config.limits)));
    let nodes = config.session_nodes();
    let timeout = config.call_timeout.min(DEFAULT_CALL_TIMEOUT);
    let (record, welcome) = session::fetch_record(&config, timeout).await?;
    let codec = codec(&config, &record, &welcome.keyring)
        .await
        .map_err(|source| ConnectError::Key { volume: record.name.clone(), source })?;
    if codec.key().is_err() {
        // Staged data and merges need the key.
        (config.staging_dir, config.background_jobs) = (None, false);
    }
    let disk = BlockCache::open(&config, record.uuid, &counters).await?;
    let joined = OptionFuture::from(
        config.cache_group.as_ref().map(|options| Group::join(&config, options, record.group.0, disk.clone())),
    );
    let (cache_group, listener) = joined.await.transpose()?.unzip();
    let rank = session::link::rank(&welcome);
    stores.follow_at(rank, record.clone()).await;
    let info = session_info(&config, &stores, &record, config.bucket_wait.saturating_sub(began.elapsed())).await?;
    let kind = if config.is_read_only() { Kind::Reader } else { Kind::Writer };
    let volume = config.volume.clone();
    let open = Arc::new(OpenInodes::default());
    let caches = Arc::new(CacheObserver::new(open.clone()));
    let mirror = chosen_cluster(&config, &record, ClusterId(welcome.cluster as u8));
    // The worker of a mount watches all buckets.
    let works = config.background_jobs && session::link::grant(&welcome).is_ok_and(|grant| grant.may_work());
    let watched = if works { Watched::Failing } else { Watched::All };
    health::watch(&stores, &config.volume, watched);
    if info.bucket.is_some() {
        stores.keep_first();
    }
    let (reports, group) = (stores.reports(watched), record.group.0);
    let of_session = SessionConfig {
        identity: config.identity.clone(),
        volume,
        group,
        kind,
        info,
        nodes,
        rank,
        mirror,
        region: own_region(&config, &record, &welcome),
        reports,
        stores: stores.clone(),
    };
    let session = Arc::new(Session::start(of_session, &welcome, caches.clone(), config.call_timeout));
    let blocks = Blocks::new(stores.clone(), (disk.clone(), cache_group), codec, session.clone(), counters.clone());
    let staged = config.staging_dir.as_ref().filter(|_| !config.is_read_only()).map(|dir| staging::root(dir, record.uuid));
    let top = session::link::grant(&welcome).map_or(Ino::ROOT, |grant| grant.root);
    let staging = Staging::new(staged.clone(), blocks.codec.key().ok().flatten().cloned(), top);
    let ids = Arc::new(SliceIds::new(session.clone(), stores.first_with_serial().1));
    let uploads = Uploads::new(
        stores.clone(),
        blocks.clone(),
        ids.clone(),
        record.block_size,
        write_options(&config, config.buffer_size),
        staging,
    );
    let of_writers = (uploads.clone(), Tails::new(blocks.clone(), session.clone()));
    open.set_writers(Box::new(move |ino| Writer::new(ino, of_writers.0.clone(), of_writers.1.clone())));
    let creations = Creations::new(session.clone(), caches.clone(), config.call_timeout);
    let stall_monitor = Arc::new(StallMonitor::new(open.clone(), uploads.clone(), session.clone(), config.stalled_after));
    let background = start_background((&config, works), &open, &uploads, &session, &creations, &counters);
    background.add(|stopped| stall_monitor.clone().run(stopped));
    if !config.is_read_only() {
        background.add(|stopped| home::run(stores, ids, stopped));
    }
    start_caches(&background, disk, &blocks, listener.flatten());
    let unreadable = Reported::default();
    let journals =
        writeback::Journals::new((&config, record.block_size), session.clone(), uploads.clone(), caches.clone(), &open);
    let volume = Volume {
        config,
        record,
        confined_to: Some(top).filter(|top| *top != Ino::ROOT),
        session,
        caches,
        open,
        blocks,
        uploads,
        creations,
        counters,
        stall_monitor,
        journals,
        unreadable,
        sources: Default::default(),
        xattrs: Default::default(),
        quotas: Default::default(),
        removals: Default::default(),
        grafts: Default::default(),
        changing_tops: Default::default(),
        background,
    };
    let volume = Arc::new(volume);
    tokio::select! {
        () = recover_left(&volume) => {}
        () = report_progress(&volume) => {}
    }
    if volume.config.background_jobs && !volume.is_read_only() {
        volume.background.add(|stopped| merging::run(Arc::downgrade(&volume), stopped));
    }
    Ok(volume)
}

/// Opens the volume's key, if it has one.
async fn codec(config: &ClientConfig, record: &VolumeRecord, keyring: &[u8]) -> Result<Codec, KeyError> {
    let refused = |what: &str, fix: &str| KeyError { what: what.to_owned(), fix: fix.to_owned() };
    let file = match (record.encrypted, config.encryption_key.clone()) {
        (false, None) => return Ok(Codec::Plain),
        // Whoever names a key must not write in the clear, whatever the cluster says.
        (false, Some(_)) => return Err(refused("a key is given, but the volume is not encrypted", "leave the key out")),
        (true, None) if config.key_is_optional => return Ok(Codec::Locked),
        (true, None) => return Err(refused("the volume is encrypted", "name its RSA key with --encrypt-rsa-key")),
        (true, Some(file)) => file,
    };
    let keyring = farshore_wire::decode(keyring).map_err(|_| refused("the cluster has sent no keyring", "upgrade its nodes"))?;
    let unlocked = tokio::task::spawn_blocking(move || file.unlock(&keyring)).await;
    Ok(Codec::Encrypted(unlocked.map_err(|error| refused(&error.to_string(), "try again"))??.into()))
}

fn start_caches(background: &Background, disk: Option<Arc<BlockCache>>, blocks: &Arc<Blocks>, listener: Option<TcpListener>) {
    if let Some(disk) = disk {
        background.add(|stopped| disk.run(stopped));
    }
    if let Some(group) = blocks.group() {
        background.add(|stopped| group.clone().keep_joined(stopped));
        if let Some(listener) = listener {
            background.add(|stopped| group::serve(listener, group.clone(), blocks.clone(), stopped));
        }
    }
}

/// The cluster that a reader has chosen. It differs from the cluster that has `answered` if the chosen cluster is fenced.
fn chosen_cluster(config: &ClientConfig, record: &VolumeRecord, answered: ClusterId) -> Option<Mirror> {
    let MetadataChoice::Mirror { region } = &config.metadata else { return None };
    let cluster = record.region(region).and_then(|region| region.cluster).unwrap_or(answered);
    Some(Mirror { cluster, others: config.other_nodes() })
}

/// The region in which a writer reads; `None` if it always reads at the primary.
fn own_region(config: &ClientConfig, record: &VolumeRecord, welcome: &Welcome) -> Option<RegionConfig> {
    let MetadataChoice::Region { region, consistency } = &config.metadata else { return None };
    let nodes = config.clusters.iter().find(|cluster| cluster.region == *region && !cluster.nodes.is_empty())?.nodes.clone();
    if *consistency == Consistency::Region && !welcome.zones.is_empty() {
        tracing::warn!(
            "the consistency `region` has no effect on a volume with several zones: all metadata is read at the primary"
        );
    }
    Some(RegionConfig { name: region.clone(), cluster: record.region(region)?.cluster?, nodes, consistency: *consistency })
}

/// How a client with this configuration writes, with a buffer of `buffer_size` bytes.
pub(super) fn write_options(config: &ClientConfig, buffer_size: u64) -> WriteOptions {
    WriteOptions { buffer_size, silence_max: config.call_timeout, cache_whole: config.cache_writes }
}

/// Builds the session's description for the cluster. The bucket that the session writes to first is taken from the bucket's
/// identity object, not from the configuration (law 12). A writer waits for the bucket, at most for `wait`.
async fn session_info(
    config: &ClientConfig,
    stores: &Stores,
    record: &VolumeRecord,
    wait: Duration,
) -> Result<SessionInfo, ConnectError> {
    let identity = if config.is_read_only() {
        stores.first_identity(record, Duration::ZERO).await
    } else {
        stores.writable_identity(record, wait).await
    };
    let bucket = match identity {
        Ok(bucket) => (!config.is_read_only()).then_some(bucket),
        // A reader can work without its first bucket, but not with a wrong one.
        Err(error @ ConnectError::Bucket { .. }) if config.is_read_only() => {
            tracing::warn!(volume = config.volume, "the first bucket does not answer, reading from others: {error}");
            None
        }
        Err(error) => return Err(error),
    };
    if let Some(region) = bucket.and_then(|bucket| record.region_by_id(bucket.region))
        && region.state != RegionState::Active
    {
        let text = format!("{} is being removed, and its bucket takes no new writers: name another one", region.name);
        return Err(ConnectError::Refused { volume: config.volume.clone(), text });
    }
    let (host, mount, options) = (config.host.clone(), config.mount.clone(), config.options.clone());
    Ok(SessionInfo { host, mount, options, bucket })
}

/// Recovers what clients that have ended have left, now and later. The cache directories may have been named in another order then.
/// Waits for their journals while these move, so that programs find the files that they have closed.
async fn recover_left(volume: &Arc<Volume>) {
    let (config, uuid) = (&volume.config, volume.record.uuid);
    if config.is_read_only() || config.staging_dir.is_none() {
        return;
    }
    let directories: BTreeSet<&PathBuf> = config.staging_dir.iter().chain(&config.cache_dirs).collect();
    let roots: Vec<PathBuf> = directories.iter().map(|dir| staging::journals_root(dir, uuid)).collect();
    writeback::adopt_all(&volume.journals, &roots).await;
    volume.background.add(|stopped| writeback::adopt_later(volume.journals.clone(), roots, stopped));
    for dir in directories {
        volume.background.add(|stopped| recover::run(Arc::downgrade(volume), staging::root(dir, uuid), stopped));
    }
}

/// Calls [`ClientConfig::on_progress`] after each interval in which an upload or a commit has succeeded. Never returns.
async fn report_progress(volume: &Volume) {
    loop {
        tokio::time::sleep(PROGRESS_EVERY).await;
        if volume.uploads.progress.still_for() < PROGRESS_EVERY {
            (volume.config.on_progress)();
        }
    }
}

fn start_background(
    (config, works): (&ClientConfig, bool),
    open: &Arc<OpenInodes>,
    uploads: &Arc<Uploads>,
    session: &Arc<Session>,
    creations: &Arc<Creations>,
    counters: &Counters,
) -> Background {
    let (stop, stopped) = watch::channel(false);
    let mut tasks = vec![tokio::spawn(flusher::run(open.clone(), uploads.clone(), session.clone(), stopped.clone()))];
    if config.durable == Durable::AtClose {
        tasks.push(tokio::spawn(creations.clone().run(stopped.clone())));
    }
    if works {
        let options = WorkerOptions { slots: MOUNT_SLOTS, bandwidth: None, inflight_bytes: MOUNT_INFLIGHT_BYTES };
        let (config, bandwidth) = (config.clone(), uploads.limiter().bandwidth.clone());
        let of_worker = Arc::new(Counters::new(&config.region));
        counters.health.forward_losses_to(&of_worker.health);
        tasks.push(tokio::spawn(async move {
            if let Err(error) = Worker::run_counted(of_worker, (bandwidth, None), config, options, stopped).await {
                tracing::warn!("the worker could not start, so this client copies no blocks: {error}");
            }
        }));
    }
    Background { stop, tasks: Mutex::new(tasks) }
}
