//! Executes tasks for the ledgers: copies, deletions and listings. A worker gets a lease for each task.
//!
//! A worker has a session with each cluster of the volume, since each cluster keeps the ledger of its own region's bucket, and the
//! primary also those of regions that have only a bucket (law 15). It computes checksums over the bytes that it has transferred itself
//! (law 16). A copy succeeds if any source has the block.
//!
//! For each bucket the worker asks for as many leases as it can start at once, which depends on the throughput of the link. A task keeps
//! its lease while it makes progress, however slow, and while it waits for one of the worker's own limits. The worker drops a task that has
//! stalled for a whole lease, on this machine's clock (law 6), and reports nothing, since another worker may have the task by then.
//!
//! `zones` starts a session for each zone of a cluster. All of them share the worker's limits of bandwidth and memory.
//! `session` keeps the stream, `running` the tasks, and `target` the limit of each bucket. `task` does the work, and `meter` adds up what
//! copies move. `by_service` leaves a copy and its checksum to the service that has both buckets.

#[cfg(feature = "s3")]
mod by_service;
mod meter;
mod repacking;
mod running;
mod session;
mod target;
mod task;
#[cfg(test)]
mod tests;
mod zones;

use crate::buckets::health::{self, Watched};
use crate::buckets::stores::Stores;
use crate::config::{ClientConfig, MetadataChoice};
use crate::counters::Counters;
use crate::error::ConnectError;
use farshore_macros::boxed;
use farshore_objects::Bandwidth;
use farshore_types::zone::{MAX_ZONES, ZoneId};
use farshore_types::{ClusterId, RegionRecord, SessionInfo, VolumeRecord};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::task::{AbortHandle, JoinSet};

/// Time limit of one attempt to get the volume's record. The worker then tries again.
const RECORD_TIMEOUT: Duration = Duration::from_secs(10);
/// Default limit of [`WorkerOptions::inflight_bytes`].
const DEFAULT_INFLIGHT_BYTES: u64 = 256 << 20;
/// Default limit of [`WorkerOptions::slots`]. At a delay of 250 ms it fills 100 MiB/s with blocks of 4 MiB, of which 64 fit into
/// memory, and 1 MiB/s with blocks of 4 KiB.
pub const DEFAULT_SLOTS: u32 = 128;

/// The bounds of a worker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WorkerOptions {
    /// Most concurrent tasks on one bucket, for each zone of each cluster. The adaptive limit gets this high only if throughput gains from it.
    pub slots: u32,
    /// Bytes a second that are read from buckets, and as many that are written; `None`: no bound.
    pub bandwidth: Option<u64>,
    /// Limit of the blocks in memory, in bytes.
    pub inflight_bytes: u64,
}

impl Default for WorkerOptions {
    fn default() -> WorkerOptions {
        WorkerOptions { slots: DEFAULT_SLOTS, bandwidth: None, inflight_bytes: DEFAULT_INFLIGHT_BYTES }
    }
}

/// Why a worker could not start.
#[derive(Debug, thiserror::Error)]
pub enum WorkerError {
    #[error(transparent)]
    Connect(#[from] ConnectError),
    #[error("a worker with 0 slots does nothing; give it at least 1")]
    NoSlots,
}

/// A client that executes leased tasks.
pub struct Worker;

impl Worker {
    /// Runs until `shutdown` is true, or an operator has drained it. Keeps trying clusters that it cannot reach, which does not delay the others.
    #[boxed]
    pub async fn run(config: ClientConfig, options: WorkerOptions, shutdown: watch::Receiver<bool>) -> Result<(), WorkerError> {
        let counters = Arc::new(Counters::new(&config.region));
        Worker::run_counted(counters, (None, None), config, options, shutdown).await
    }

    /// Like [`Worker::run`], as a service. It watches the buckets for the idle clients of its region, and repacks if no mount does.
    #[boxed]
    pub async fn serve(config: ClientConfig, options: WorkerOptions, shutdown: watch::Receiver<bool>) -> Result<(), WorkerError> {
        let (counters, (to_repack, zones)) = (Arc::new(Counters::new(&config.region)), mpsc::channel(MAX_ZONES.into()));
        tokio::select! {
            done = Worker::run_counted(counters, (None, Some(to_repack)), config.clone(), options, shutdown) => done,
            never = repacking::run(config, zones) => match never {},
        }
    }

    /// Like [`Worker::run`], with the caller's counters. Without a bandwidth in `options`, the worker shares the caller's.
    pub(crate) async fn run_counted(
        counters: Arc<Counters>,
        (shared, to_repack): (Option<Arc<Bandwidth>>, Option<mpsc::Sender<ZoneId>>),
        mut config: ClientConfig,
        options: WorkerOptions,
        mut shutdown: watch::Receiver<bool>,
    ) -> Result<(), WorkerError> {
        if options.slots == 0 {
            return Err(WorkerError::NoSlots);
        }
        // `first_bucket` is only for the reads and writes of a mount. The ledgers refer to the regions' buckets.
        config.first_bucket = None;
        config.connections.background = true;
        let stores = Arc::new(Stores::open(&config, &counters).await?);
        config.metadata = MetadataChoice::Primary;
        let (record, welcome) = loop {
            let asked = tokio::select! {
                _ = shutdown.wait_for(|stop| *stop) => return Ok(()),
                asked = crate::session::fetch_record(&config, RECORD_TIMEOUT) => asked,
            };
            match asked {
                Ok(fetched) => break fetched,
                Err(ConnectError::NoLeader { last, .. }) => tracing::debug!(last, "no metadata node answers yet"),
                Err(error) => return Err(error.into()),
            }
        };
        stores.follow_at(crate::session::link::rank(&welcome), record.clone()).await;
        health::watch(&stores, &config.volume, Watched::All);
        let memory = task::CopyBudget::new(options.inflight_bytes, record.block_size);
        let bandwidth = options.bandwidth.map(|bytes| Arc::new(Bandwidth::new(bytes))).or(shared);
        let mut tasks = task::Tasks::new(&config.volume, record, stores, memory, bandwidth);
        tasks.to_repack = to_repack;
        let tasks = Arc::new(tasks);
        let info =
            SessionInfo { host: config.host.clone(), mount: config.mount.clone(), options: config.options.clone(), bucket: None };
        let (mut sessions, mut running) = (JoinSet::new(), BTreeMap::<ClusterId, AbortHandle>::new());
        loop {
            let clusters = clusters(&config, tasks.stores.record().as_deref().unwrap_or(&tasks.record));
            running.extract_if(.., |cluster, _| !clusters.contains_key(cluster)).for_each(|(_, session)| session.abort());
            for (cluster, nodes) in clusters {
                let (volume, info, tasks) = (config.volume.clone(), info.clone(), tasks.clone());
                let session = session::WorkerSession {
                    identity: config.identity.clone(),
                    volume,
                    zone: ZoneId::FIRST,
                    zones: Default::default(),
                    nodes,
                    info,
                    slots: options.slots,
                    tasks,
                };
                running.entry(cluster).or_insert_with(|| sessions.spawn(zones::serve_all(session, shutdown.clone())));
            }
            tokio::select! {
                _ = shutdown.wait_for(|stop| *stop) => break,
                () = tasks.stores.changed.notified() => {}
                // Only the session of a drained worker ends by itself.
                Some(ended) = sessions.join_next() => if ended.is_ok() { break },
            }
        }
        while sessions.join_next().await.is_some() {}
        Ok(())
    }
}

/// The volume's present clusters, each with the nodes that the configuration or the record name. Mirrors come and go while a worker runs.
fn clusters(config: &ClientConfig, record: &VolumeRecord) -> BTreeMap<ClusterId, Vec<String>> {
    let of_region = |region: &RegionRecord| {
        let configured =
            config.clusters.iter().filter(|cluster| cluster.region == region.name).flat_map(|cluster| &cluster.nodes);
        let recorded = region.nodes.iter().filter(|node| !configured.clone().any(|known| known == *node));
        Some((region.cluster?, configured.clone().chain(recorded).cloned().collect::<Vec<_>>()))
    };
    record.present().filter_map(of_region).filter(|(_, nodes)| !nodes.is_empty()).collect()
}
