//! The groups of a node's process, which start, fail and are removed each on its own (decision 0120).
//!
//! Only one change of a volume's group is under way at a time. A group that fails leaves the others running, and the listener answers its
//! calls with the reason. The process ends when its last group has ended by itself. A group whose state or log is damaged starts
//! again at once, and so repairs it. After any other failure it starts again when the disk has room.

use crate::declared::Declared;
use crate::group::Running;
use crate::{RunConfig, RunError, layout};
use farshore_control::internal::enrollment::HostService;
use farshore_primary::boot::{self, Footprint};
use farshore_primary::grpc::{GroupControl, HostOutcome, Routes, SharedCalls};
use farshore_primary::{local, telemetry};
use farshore_types::zone::ZoneId;
use farshore_types::{Locked, Uuid};
use farshore_wire::accept::Caller;
use futures::future::{BoxFuture, join_all};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};
use tokio::sync::{OwnedMutexGuard, Semaphore, mpsc};
use tokio::task::JoinHandle;

/// Most groups that open their directories at once. Further ones wait.
const OPENING_MAX: usize = 4;
/// How often, and how many times, a removal looks whether the tasks of its group have ended. Then it deletes the files anyway.
const RELEASE_POLL: Duration = Duration::from_millis(20);
const RELEASE_POLLS: u32 = 100;
/// The same for a repair, which is left to the next process if those tasks have not ended.
const REPAIR_POLLS: u32 = 1500;
/// Most repairs and other restarts of a group in a row, each less than [`SOUND_AFTER`] after the last. At the next failure the group ends.
const REPAIRS_MAX: u32 = 3;
const SOUND_AFTER: Duration = Duration::from_secs(3600);
/// A disk with less room than one segment of a log counts as full. A group that waits for room looks at this interval.
const ROOM_BYTES_MIN: u64 = 64 << 20;
const ROOM_POLL: Duration = Duration::from_secs(2);

/// A group and the task that watches it.
type Watched = (Arc<Running>, JoinHandle<()>);

pub struct Groups {
    pub routes: Arc<Routes>,
    /// The node's directory.
    root: PathBuf,
    shared: Arc<SharedCalls>,
    /// `None`: the node has no topology, and so gets no further volume.
    declared: Option<Declared>,
    running: Mutex<BTreeMap<String, Watched>>,
    /// A lock for each volume whose group is being changed.
    turns: Mutex<BTreeMap<String, Weak<tokio::sync::Mutex<()>>>>,
    opening: Semaphore,
    /// The starts that belong to the start of the process, and have not ended.
    starting: AtomicUsize,
    is_stopping: AtomicBool,
    /// Takes the outcome of the process.
    end: mpsc::Sender<Result<(), RunError>>,
}

impl Groups {
    pub fn new(first: &RunConfig, declared: Option<Declared>, end: mpsc::Sender<Result<(), RunError>>) -> Arc<Groups> {
        Arc::new(Groups {
            routes: Arc::default(),
            root: declared.as_ref().map_or_else(|| first.directory.clone(), Declared::root),
            shared: Arc::new(SharedCalls::new(first.tls.clone())),
            declared,
            running: Mutex::default(),
            turns: Mutex::default(),
            opening: Semaphore::new(OPENING_MAX),
            starting: AtomicUsize::new(0),
            is_stopping: AtomicBool::new(false),
            end,
        })
    }

    pub fn host(&self) -> Option<Arc<HostService>> {
        self.declared.as_ref()?.host.clone()
    }

    /// Starts the first group, and the other declared ones in the background. Fails if the first is the only one and does not start.
    pub async fn start_all(self: &Arc<Self>, first: RunConfig) -> Result<(), RunError> {
        let name = first.node.volume.clone();
        let mut further = self.declared.as_ref().map(Declared::groups).unwrap_or_default();
        further.retain(|volume| *volume != name);
        if further.is_empty() {
            return self.launch(first, 0).await;
        }
        self.starting.store(further.len() + 1, Ordering::SeqCst);
        for volume in further {
            self.routes.set(&volume, Err(format!("volume `{volume}` is starting on this node")));
            let (groups, turn) = (self.clone(), self.turn(&volume).await);
            tokio::spawn(async move {
                let started = groups.launch_declared(&volume, true, 0).await;
                groups.started(&volume, started, 0);
                drop(turn);
            });
        }
        let started = self.launch(first, 0).await;
        self.started(&name, started, 0);
        Ok(())
    }

    fn started(self: &Arc<Self>, volume: &str, result: Result<(), RunError>, repairs: u32) {
        self.starting.fetch_sub(1, Ordering::SeqCst);
        if result.is_err() {
            self.ended(volume, result, repairs);
        }
    }

    /// Reports a group that has ended by itself or did not start, and ends the process if it was the last.
    fn ended(self: &Arc<Self>, volume: &str, result: Result<(), RunError>, repairs: u32) {
        let why = result.as_ref().map_or_else(ToString::to_string, |_| "its cluster has taken this node out".to_owned());
        // A disk that has room now may have been full a moment ago, and the error does not always say so.
        let is_full = self.is_disk_full();
        let starts_again = result.is_err() && (is_full || repairs < REPAIRS_MAX);
        if self.starting.load(Ordering::SeqCst) == 0 && self.running.locked().is_empty() {
            // If the queue is full, the process ends already.
            let _ = self.end.try_send(result);
        } else {
            tracing::error!(volume, %why, "a volume does not run on this node; the others go on");
            if starts_again {
                tokio::spawn(self.clone().launch_with_room(volume.to_owned(), repairs + u32::from(!is_full)));
            }
        }
        let until = if is_full { "its disk has room again" } else { "it or the node is restarted" };
        self.routes.set(volume, Err(format!("volume `{volume}` does not run on this node until {until}: {why}")));
    }

    fn is_disk_full(&self) -> bool {
        farshore_disk::usage(&self.root).is_ok_and(|disk| disk.f_bavail * disk.f_frsize < ROOM_BYTES_MIN)
    }

    /// Starts a group when the disk has room, unless it was started or deleted meanwhile.
    fn launch_with_room(self: Arc<Self>, volume: String, repairs: u32) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            tokio::time::sleep(ROOM_POLL).await;
            while self.is_disk_full() {
                tokio::time::sleep(ROOM_POLL).await;
            }
            let _turn = self.turn(&volume).await;
            let directory = layout::directory(&self.root, &volume, layout::owner(&self.root).as_ref() == Some(&volume));
            let is_wanted = self.routes.get(&volume).is_none() && directory.join(boot::IDENTITY).exists();
            if is_wanted && !self.is_stopping.load(Ordering::SeqCst) {
                self.starting.fetch_add(1, Ordering::SeqCst);
                let started = self.launch_declared(&volume, false, repairs).await;
                self.started(&volume, started, repairs);
            }
        })
    }

    /// Waits until no other change of this volume's group is under way.
    async fn turn(&self, volume: &str) -> OwnedMutexGuard<()> {
        let lock = {
            let mut turns = self.turns.locked();
            turns.retain(|_, lock| lock.strong_count() > 0);
            let lock: Arc<tokio::sync::Mutex<()>> = turns.get(volume).and_then(Weak::upgrade).unwrap_or_default();
            turns.insert(volume.to_owned(), Arc::downgrade(&lock));
            lock
        };
        lock.lock_owned().await
    }

    async fn launch_declared(self: &Arc<Self>, volume: &str, at_start: bool, repairs: u32) -> Result<(), RunError> {
        let Some(declared) = &self.declared else {
            return Err(RunError::Undeclared(format!("this node runs without a topology, so it cannot start volume `{volume}`")));
        };
        let config = declared.configure(volume, at_start).await.map_err(|error| RunError::Undeclared(error.to_string()))?;
        self.launch(config, repairs).await
    }

    /// Starts a group that was just repaired so many times in a row.
    async fn launch(self: &Arc<Self>, config: RunConfig, repairs: u32) -> Result<(), RunError> {
        let footprint = if config.directory == self.root { Footprint::Full } else { Footprint::Small };
        let volume = config.node.volume.clone();
        telemetry::show_volume(&volume, true);
        let permit = self.opening.acquire().await;
        let placement = self.declared.as_ref().map(|declared| declared.placement.clone());
        let running = Arc::new(Running::start(config.clone(), footprint, self.shared.clone(), placement).await?);
        drop(permit);
        if self.is_stopping.load(Ordering::SeqCst) {
            return running.stop(None).await;
        }
        self.routes.set(&volume, Ok(running.group.clone()));
        // The watcher is started under the lock, so that it finds its own entry.
        let mut all = self.running.locked();
        let watcher = tokio::spawn(self.clone().watch(config, running.clone(), repairs));
        all.insert(volume, (running, watcher));
        Ok(())
    }

    // Boxed, because it and `launch` call each other.
    fn watch(self: Arc<Self>, config: RunConfig, running: Arc<Running>, repairs: u32) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let (volume, began) = (config.node.volume.clone(), Instant::now());
            let mut why = running.watch().await;
            let _turn = self.turn(&volume).await;
            if self.is_stopping.load(Ordering::SeqCst) {
                return;
            }
            let repairs = if began.elapsed() < SOUND_AFTER { repairs } else { 0 };
            if boot::is_repairable(&why) {
                if repairs < REPAIRS_MAX {
                    return self.repair(config, running, why, repairs + 1).await;
                }
                why += &format!(
                    ", and that after {repairs} repairs: check this machine's disk and memory, and then start the node with `farshore up`, \
                     or move it with `farshore node replace`"
                );
            } else if self.is_disk_full() {
                // A short write of the state is reported as an error of the device.
                why = format!("no space left on the disk, see runbooks/disk-full.md: {why}");
            }
            let result = running.stop(Some(why)).await;
            self.running.locked().remove(&volume);
            self.ended(&volume, result, repairs);
        })
    }

    /// Stops a group whose files are damaged, and starts it again from what is intact, or else from its peers (law 24).
    async fn repair(self: &Arc<Self>, config: RunConfig, running: Arc<Running>, why: String, repairs: u32) {
        let volume = config.node.volume.clone();
        tracing::error!(volume, %why, "the node stops serving, and repairs its files; if this recurs, check the disk and the memory");
        running.group.node.count_repairs(1);
        self.starting.fetch_add(1, Ordering::SeqCst);
        self.routes.set(&volume, Err(format!("this node repairs its files of volume `{volume}`: {why}")));
        let mut result = running.stop(Some(why)).await;
        self.running.locked().remove(&volume);
        if result.is_err() && release(running, REPAIR_POLLS).await {
            result = self.launch(config, repairs).await.inspect(|()| tracing::info!(volume, "the node has repaired its files"));
        }
        self.starting.fetch_sub(1, Ordering::SeqCst);
        if self.routes.get(&volume).is_none() {
            self.ended(&volume, result, repairs);
        }
    }

    fn all(&self) -> Vec<Arc<Running>> {
        self.running.locked().values().map(|(running, _)| running.clone()).collect()
    }

    /// Begins a planned stop: hands over every leadership, and ends the clients' streams, for which the listener would wait.
    pub async fn begin_stop(&self) {
        self.is_stopping.store(true, Ordering::SeqCst);
        let all = self.all();
        join_all(all.iter().map(|running| running.hand_over_leadership())).await;
        all.iter().for_each(|running| running.group.node.registry.stop());
    }

    pub async fn stop(&self) {
        self.is_stopping.store(true, Ordering::SeqCst);
        let (all, mut stopped) = (std::mem::take(&mut *self.running.locked()), vec![]);
        for (volume, (running, watcher)) in all {
            watcher.abort();
            self.routes.forget(&volume);
            // A stop without a failure has no error.
            let _ = running.stop(None).await;
            stopped.push(running.flush_state());
        }
        join_all(stopped).await;
    }

    async fn add(self: Arc<Self>, volume: String) -> Result<(), String> {
        let _turn = self.turn(&volume).await;
        if self.routes.get(&volume).is_some() {
            return Ok(());
        }
        self.launch_declared(&volume, false, 0).await.map_err(|error| error.to_string())?;
        tracing::info!(%volume, "the node runs a further volume");
        Ok(())
    }

    fn check_removable(&self, volume: &str, uuid: Option<Uuid>) -> Result<(), String> {
        if self
            .declared
            .as_ref()
            .map_or(Ok(false), |declared| declared.is_protected(ZoneId::of_group(volume).0))
            .map_err(|error| error.to_string())?
        {
            return Err(format!(
                "volume.{volume}.delete_protection is set in this node's topology: set it to false, and apply that"
            ));
        }
        let known = self.routes.get(volume).map(|group| group.node.state.read(local::known_volume)).transpose();
        match (known.map_err(|stopped| stopped.to_string())?.flatten(), uuid) {
            (Some(known), Some(uuid)) if known.uuid != uuid => {
                Err(format!("volume `{volume}` of this node is {}, not {uuid}: check --dir and the topology", known.uuid))
            }
            _ => Ok(()),
        }
    }

    /// Deletes the groups of all zones of a volume.
    async fn delete(self: Arc<Self>, volume: String, uuid: Option<Uuid>) -> Result<(), String> {
        if !ZoneId::of_group(&volume).1.is_first() {
            return Err("a zone cannot be removed: `farshore destroy` deletes its whole volume".to_owned());
        }
        let mut groups = layout::further_zones(&self.root, &volume)
            .map_err(|error| format!("cannot list {}: {error}", self.root.display()))?;
        groups.push(volume);
        groups.iter().try_for_each(|group| self.check_removable(group, uuid))?;
        for group in groups {
            self.delete_group(group, uuid).await?;
        }
        Ok(())
    }

    async fn delete_group(&self, volume: String, uuid: Option<Uuid>) -> Result<(), String> {
        let _turn = self.turn(&volume).await;
        self.check_removable(&volume, uuid)?;
        self.routes.forget(&volume);
        let watched = self.running.locked().remove(&volume);
        if let Some((running, watcher)) = watched {
            watcher.abort();
            running.stop(None).await.map_err(|error| error.to_string())?;
            release(running, RELEASE_POLLS).await;
        }
        let (root, name) = (self.root.clone(), volume.clone());
        let removed =
            tokio::task::spawn_blocking(move || layout::remove(&root, &name)).await.map_err(|error| error.to_string())?;
        removed.map_err(|error| format!("cannot delete the volume's files in {}: {error}", self.root.display()))?;
        telemetry::show_volume(&volume, false);
        tracing::info!(%volume, "the node has no files of this volume any more");
        Ok(())
    }
}

/// Drops a stopped group, and waits for its last tasks, which could still write into its directory. Returns whether they have ended.
async fn release(running: Arc<Running>, polls: u32) -> bool {
    let log = Arc::downgrade(&running.group.node.log);
    drop(running);
    for _ in 0..polls {
        // The log's threads end a moment after its last owner.
        let is_released = log.strong_count() == 0;
        tokio::time::sleep(RELEASE_POLL).await;
        if is_released {
            return true;
        }
    }
    false
}

/// Runs a change in a task of its own, so that a caller who hangs up does not interrupt it.
fn detached(change: impl Future<Output = Result<(), String>> + Send + 'static) -> BoxFuture<'static, Result<(), String>> {
    let task = tokio::spawn(change);
    Box::pin(async move { task.await.unwrap_or_else(|error| Err(error.to_string())) })
}

impl GroupControl for Groups {
    fn start(self: Arc<Self>, volume: String) -> BoxFuture<'static, Result<(), String>> {
        detached(self.add(volume))
    }

    fn remove(self: Arc<Self>, volume: String, uuid: Option<Uuid>) -> BoxFuture<'static, Result<(), String>> {
        detached(self.delete(volume, uuid))
    }

    fn answer_host(self: Arc<Self>, caller: Caller, request: serde_json::Value) -> BoxFuture<'static, HostOutcome> {
        let answer = tokio::task::spawn_blocking(move || match self.host() {
            Some(host) => host.answer(caller, request),
            None => (Err("neither `format --listen` nor `node join` has set this host up".to_owned()), None),
        });
        Box::pin(async { answer.await.unwrap_or_else(|error| (Err(error.to_string()), None)) })
    }
}
