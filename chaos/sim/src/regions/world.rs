//! What the tasks of a world of three regions share: its mounts, and the history of their programs.

use super::journal::Journal;
use super::mount::Mount;
use super::script::{Client, Role, Script};
use super::{reader, writer};
use crate::common::Common;
use farshore_history::mounts::History;
use farshore_types::Locked;
use openraft::AsyncRuntime;
use openraft_rt_sim::SimRuntime;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// The number of files that a mount holds open at a time.
const HOLDERS: usize = 3;

pub struct World {
    pub common: Arc<Common>,
    pub script: Script,
    /// All mounts by their numbers, also the dead ones.
    mounts: Mutex<Vec<Arc<Mount>>>,
    history: Mutex<History>,
    /// The journals that are not closed, also those of dead mounts.
    journals: Mutex<Vec<Arc<Journal>>>,
    /// The close-to-open reads that a mirror has answered in less than a round trip to the primary.
    pub promised_reads: AtomicU64,
    /// The reads that a mount has answered itself.
    pub local_reads: AtomicU64,
    /// Files that were opened before this time may be lost, because a fault has outlasted what a cluster waits for.
    pub silenced_us: AtomicU64,
    pub has_failed_over: AtomicBool,
}

impl World {
    pub fn new(common: Arc<Common>, script: Script) -> Arc<World> {
        Arc::new(World {
            common,
            script,
            mounts: Mutex::default(),
            history: Mutex::default(),
            journals: Mutex::default(),
            promised_reads: AtomicU64::new(0),
            local_reads: AtomicU64::new(0),
            silenced_us: AtomicU64::new(0),
            has_failed_over: AtomicBool::new(false),
        })
    }

    pub fn history(&self) -> MutexGuard<'_, History> {
        self.history.locked()
    }

    pub fn journals(&self) -> MutexGuard<'_, Vec<Arc<Journal>>> {
        self.journals.locked()
    }

    /// The mounts that are alive.
    pub fn mounts(&self) -> Vec<Arc<Mount>> {
        self.mounts.locked().iter().filter(|mount| mount.is_alive()).cloned().collect()
    }

    pub fn client_of(&self, mount: u32) -> Client {
        self.mounts.locked()[mount as usize].client
    }

    pub fn has_failed_over(&self) -> bool {
        self.has_failed_over.load(Ordering::Relaxed)
    }

    /// Starts a mount and its programs.
    pub fn mount(self: &Arc<Self>, client: Client) {
        let number = self.mounts.locked().len() as u32;
        let mount = Mount::start(&self.common, number, client);
        self.mounts.locked().push(mount.clone());
        if matches!(client.role, Role::Writer | Role::WriteBack) {
            drop(SimRuntime::spawn(writer::run(self.clone(), mount.clone())));
        }
        if client.role == Role::WriteBack {
            Journal::adopt_all(self, &mount);
            return;
        }
        if client.role == Role::Rereader {
            drop(SimRuntime::spawn(reader::reread(self.clone(), mount.clone())));
        }
        if self.script.browses {
            drop(SimRuntime::spawn(reader::browse(self.clone(), mount.clone())));
        }
        if self.script.holds && client.role != Role::Probe {
            for _ in 0..HOLDERS {
                drop(SimRuntime::spawn(reader::hold_files(self.clone(), mount.clone())));
            }
        }
    }

    /// Sleeps for a drawn number of microseconds within these bounds.
    pub async fn dawdle(&self, (low, high): (u64, u64)) {
        SimRuntime::sleep(Duration::from_micros(self.common.dice.between(low, high))).await;
    }
}
