//! Passes this client's record of its locks to another process. The cluster's table stays as it is, because the session does.

use super::LockedVersion;
use super::held::{Keeper, OwnLocks};
use crate::volume::Volume;
use crate::volume::files::FileHandle;
use crate::volume::table::OpenInode;
use farshore_types::{Attr, LockFamily, LockTable};
use serde::{Deserialize, Serialize};
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use tokio::sync::MutexGuard;

/// This client's locks on one file.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::volume) struct LocksState {
    /// Whether only this client knows of them.
    is_local: bool,
    table: LockTable,
    /// Each owner, with the number of the handle whose end releases its locks.
    owners: Vec<(LockFamily, u64, u64)>,
    /// The attributes of the [`LockedVersion`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    version: Option<Attr>,
}

impl OpenInode {
    /// Whether a program still counts on a lock that has ended with its session.
    pub(in crate::volume) fn has_lost_locks(&self) -> bool {
        self.locks.own().keeper == Keeper::Lost
    }

    /// `numbers` has the number of each handle, by its id.
    pub(in crate::volume) fn locks_state(&self, numbers: &HashMap<usize, u64>) -> Option<LocksState> {
        let own = self.locks.own();
        let owners = own.handles.iter().filter_map(|((family, owner), id)| Some((*family, *owner, *numbers.get(id)?))).collect();
        let (is_local, version) = (own.keeper == Keeper::Client, own.version.as_ref().map(|version| version.attr.clone()));
        (!own.table.is_empty()).then(|| LocksState { is_local, table: own.table.clone(), owners, version })
    }
}

impl Volume {
    /// The number of requests about locks that run or wait.
    pub(crate) fn lock_requests(&self) -> usize {
        Arc::strong_count(&self.open.locked.requests) - 1
    }

    /// Keeps all requests about these files' locks from their next step until the guards are dropped. Waiting requests keep their places.
    pub(crate) async fn freeze_locks<'a>(&self, handles: &'a [(u64, FileHandle)]) -> Vec<MutexGuard<'a, ()>> {
        let (mut turns, mut frozen) = (Vec::new(), HashSet::new());
        for (_, handle) in handles {
            if frozen.insert(Arc::as_ptr(handle.inode()) as usize) {
                turns.push(handle.inode().locks.turn.lock().await);
            }
        }
        turns
    }

    pub(in crate::volume) fn adopt_locks(&self, inode: &Arc<OpenInode>, state: LocksState, handles: &HashMap<u64, FileHandle>) {
        let keeper = if state.is_local { Keeper::Client } else { Keeper::Session(self.session.generation()) };
        let owners = state.owners.into_iter();
        let owners = owners.filter_map(|(family, owner, number)| Some(((family, owner), handles.get(&number)?.id()))).collect();
        let version = state.version.map(|attr| Arc::new(LockedVersion::new(attr, Vec::new())));
        self.open.locked.change(inode, |own| *own = OwnLocks { table: state.table, keeper, handles: owners, version });
    }
}
