//! What a mount passes to the next process besides the descriptor: all that the kernel may still refer to.
//!
//! The kernel knows inodes by the volume's numbers, so there is no table of them and no count of lookups. The new process knows no
//! version of the kernel's pages. So it invalidates those of open files when it connects, and the others at their next open.

use super::waiters::Waiter;
use crate::fuse::access::AccessState;
use crate::fuse::caller::{Thread, Writers};
use crate::fuse::cursor::{Cursor, Positions};
use crate::fuse::dir::OpenDirectory;
use crate::fuse::file::OpenFile;
use crate::fuse::shared::Shared;
use crate::volume::FileHandle;
use crate::volume::{Adoption, VolumeState};
use farshore_types::{Attr, Ino, Locked, LogIndex};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::io;
use std::sync::atomic::AtomicU64;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct State {
    volume: VolumeState,
    /// The numbers that the next handles get.
    next_file: u64,
    next_dir: u64,
    files: Vec<FileState>,
    dirs: Vec<(u64, Positions)>,
    /// Inodes without a name that the kernel still uses.
    removed: Vec<Attr>,
    /// Opens that the kernel is about to repeat.
    reopens: VecDeque<(Thread, Ino)>,
    waiters: Vec<Waiter>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    access: Option<AccessState>,
}

#[derive(Debug, Serialize, Deserialize)]
struct FileState {
    number: u64,
    /// Whether its writes may append. A process of version 3 needs this, and all later ones let any write append.
    appends_here: bool,
    is_direct: bool,
    only_unlocks: bool,
}

impl Shared {
    /// The volume's handles of the open files, with their numbers.
    pub(super) fn numbered_handles(&self) -> Vec<(u64, FileHandle)> {
        self.files.all().into_iter().map(|(number, file)| (number, file.handle.clone())).collect()
    }

    /// No request may run.
    pub(super) async fn state(&self, volume: VolumeState, waiters: Vec<Waiter>) -> State {
        let files = self.files.all().into_iter().map(|(number, file)| {
            let OpenFile { is_direct, only_unlocks, .. } = *file;
            FileState { number, appends_here: true, is_direct, only_unlocks }
        });
        let (files, mut dirs) = (files.collect(), Vec::new());
        for (number, directory) in self.dirs.all() {
            dirs.push((number, directory.lock().await.cursor.positions()));
        }
        let (next_file, next_dir, reopens) = (self.files.next_number(), self.dirs.next_number(), self.reopens.0.locked().clone());
        let (removed, access) = (self.removed.all(), Some(self.kernel.access.state()));
        State { volume, next_file, next_dir, files, dirs, removed, reopens, waiters, access }
    }

    /// Fills a mount that has had no request yet. Also returns the requests that wait for locks.
    pub(super) async fn restore(&self, state: State) -> io::Result<(Adoption, Vec<Waiter>)> {
        let (adoption, mut handles) = self.volume.adopt(state.volume).await.map_err(io::Error::other)?;
        let mut files = Vec::new();
        for FileState { number, is_direct, only_unlocks, .. } in state.files {
            let handle = handles.remove(&number).ok_or_else(|| io::Error::other("the mount's state lacks an open file"))?;
            self.kernel.open(handle.ino(), LogIndex(0));
            let (writers, locked_version, page_drop) = (Writers::default(), AtomicU64::new(0), AtomicU64::new(0));
            files.push((number, OpenFile { handle, writers, is_direct, only_unlocks, locked_version, page_drop }));
        }
        self.files.restore(state.next_file, files);
        let dirs = state.dirs.into_iter().map(|(number, positions)| {
            (number, OpenDirectory::new(Cursor::with_positions(positions), self.kernel.changes.stamp()).into())
        });
        self.dirs.restore(state.next_dir, dirs.collect());
        state.removed.into_iter().for_each(|attr| self.removed.keep(attr));
        state.access.into_iter().for_each(|access| self.kernel.access.adopt(access, &self.kernel.changes));
        *self.reopens.0.locked() = state.reopens;
        Ok((adoption, state.waiters))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;

    const GOLDEN: &str = r#"{
        "volume": {
            "session": {
                "id": [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16], "sequence": 17, "epoch": {"number": 2, "cluster": 1},
                "rank": {"failovers": 1, "epoch": {"number": 2, "cluster": 1}}, "highest_index": 90, "chain_index": 80, "chain": [7, 7]
            },
            "handles": [{"number": 3, "ino": 5, "read": true, "write": true, "append": false, "keep_set_id": true, "is_stale": false}],
            "inodes": [{
                "ino": 5, "attr": null, "has_lost_change": true,
                "locks": {"is_local": false, "owners": [["Flock", 11, 3]], "table": {"waiting": [], "held": [{
                    "session": [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0],
                    "lock": {"family": "Flock", "owner": 11, "pid": 12, "mode": "Shared", "start": 0, "end": 9223372036854775807}
                }]}}
            }]
        },
        "next_file": 4, "next_dir": 2,
        "files": [{"number": 3, "appends_here": true, "is_direct": false, "only_unlocks": false}],
        "dirs": [[1, {"marks": [{"next": 3, "name": [97]}], "every": 1, "top": 3}]],
        "removed": [{
            "ino": 6, "kind": "Directory", "mode": 493, "uid": 1, "gid": 2, "nlink": 0, "size": 4096, "rdev": 0, "version": 70,
            "atime": {"secs": 1, "nanos": 2}, "mtime": {"secs": 3, "nanos": 4}, "ctime": {"secs": 5, "nanos": 6}
        }],
        "reopens": [[13, 5]],
        "waiters": [{
            "request": 40, "thread": 14, "handle": 3,
            "lock": {"family": "Record", "owner": 15, "pid": 14, "mode": "Exclusive", "start": 1, "end": 2}
        }]
    }"#;

    /// Releases exchange the state, so no field may go or change its form.
    #[test]
    fn law_26_the_state_keeps_its_format() {
        let golden: Value = serde_json::from_str(GOLDEN).unwrap();
        let state: State = serde_json::from_value(golden.clone()).unwrap();
        assert_eq!(serde_json::to_value(&state).unwrap(), golden);
    }
}
