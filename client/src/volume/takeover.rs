//! Passes a volume's session and open files to another process (decision 0114).
//!
//! No written data, no journal and no lease passes: the old process commits and releases them first. Caches do not pass
//! either, since invalidations are lost between the two connections (law 29).

use super::Volume;
use super::files::{FileHandle, OpenFlags};
use super::locks::LocksState;
use super::names::attributes::commit_in_background;
use super::table::OpenInode;
use crate::error::FsError;
use crate::session::{PausedSession, SessionState, Vacancy};
use farshore_types::zone::ZoneId;
use farshore_types::{Attr, Ino, Query};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

/// The history of a handle that is stale already. Histories are counted from 1.
const NO_HISTORY: u64 = 0;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct VolumeState {
    session: SessionState,
    handles: Vec<HandleState>,
    /// The inodes of the handles that are not stale.
    inodes: Vec<InodeState>,
    /// The directory that shows the further zones' trash.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    grafts: Option<Ino>,
    /// The zones of the open inodes that have moved.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    places: Vec<(Ino, ZoneId)>,
}

#[derive(Debug, Serialize, Deserialize)]
struct HandleState {
    number: u64,
    ino: Ino,
    read: bool,
    write: bool,
    append: bool,
    keep_set_id: bool,
    is_stale: bool,
}

#[derive(Debug, Serialize, Deserialize)]
struct InodeState {
    ino: Ino,
    /// The last known attributes.
    attr: Option<Attr>,
    /// Whether a change was discarded, and no program has got the error yet.
    has_lost_change: bool,
    locks: Option<LocksState>,
}

/// A volume that has another process's open files, and does not use that process's session yet.
pub(crate) struct Adoption {
    vacancy: Vacancy,
    session: SessionState,
}

impl Adoption {
    /// Connects with the session. The other process must have disconnected.
    pub fn complete(self) {
        // An error means that the volume was shut down.
        let _ = self.vacancy.send(self.session);
    }
}

impl Volume {
    /// Commits all changes. Errors are kept for the programs that made them, and the commits go on if the caller gives up.
    pub(crate) async fn commit_for_writers(&self) {
        let commit = |inode: Arc<OpenInode>| {
            let session = self.session.clone();
            tokio::spawn(async move { commit_in_background(&inode, &session).await })
        };
        let commits: Vec<_> = self.open.dirty().into_iter().map(commit).collect();
        futures::future::join_all(commits).await;
        // The inode keeps the error of its creation.
        let _ = self.creations.wait_all().await;
        // A journal that does not drain makes `pause` fail.
        let _ = self.commit_kept_while_moving().await;
    }

    /// Waits for an answer of each zone that the session uses. It also asks for the volume's figures, so that the calls of `statfs` which
    /// park the mount's threads wait for no other zone.
    pub(crate) async fn hear_zones(&self) -> Result<(), FsError> {
        for zone in self.session.used_zones().into_iter().filter(|zone| zone.0 != self.zone_of(Ino::ROOT)) {
            // A refusal is an answer too.
            let _ = self.session.query_zone(zone, Query::StatFs).await;
        }
        self.statfs().await.map(drop)
    }

    /// Commits, pauses the session, and describes these numbered handles. No call on the volume may run, and the locks must be frozen.
    /// The error says what keeps the state from being passed on.
    pub(crate) async fn pause(&self, handles: &[(u64, FileHandle)]) -> Result<(PausedSession<'_>, VolumeState), String> {
        self.commit_for_writers().await;
        if let Some(inode) = self.open.dirty().into_iter().find(|inode| !inode.is_clean()) {
            return Err(format!("changes of inode {} cannot be committed; see the mount's log", inode.ino));
        }
        self.finish_journal().await.map_err(|error| format!("what it keeps back cannot be committed: {error}"))?;
        self.stall_monitor.settle().await;
        // The next process would never release a top that this one holds.
        drop(self.changing_tops.write().await);
        self.creations.release_all_leases().await.map_err(|error| format!("its leases cannot be released: {error}"))?;
        let (paused, session) = self.session.pause().await.map_err(|error| error.to_string())?;
        let numbers: HashMap<usize, u64> = handles.iter().map(|(number, handle)| (handle.id(), *number)).collect();
        let (mut states, mut inodes) = (Vec::new(), BTreeMap::new());
        for (number, handle) in handles {
            let (ino, inode, OpenFlags { read, write, append, keep_set_id, .. }) = (handle.ino(), handle.inode(), handle.flags());
            if inode.has_lost_locks() {
                return Err(format!("a program has lost its lock on inode {ino}, and must close that file first"));
            }
            let is_stale = self.valid(handle).is_err() || inode.wait_created().await.is_err();
            states.push(HandleState { number: *number, ino, read, write, append, keep_set_id, is_stale });
            if !is_stale {
                inodes.entry(ino).or_insert_with(|| InodeState {
                    ino,
                    attr: self.cache().last_known(ino),
                    has_lost_change: inode.writer.has_lost(),
                    locks: inode.locks_state(&numbers),
                });
            }
        }
        let zones = inodes.keys().map(|ino| (*ino, self.session.zone_of(ino.0)));
        let places = zones.filter(|(ino, zone)| self.session.sees_zones() && *zone != ZoneId::of_id(ino.0)).collect();
        let grafts = self.grafts.known_in(self.session.history());
        Ok((paused, VolumeState { session, handles: states, inodes: inodes.into_values().collect(), grafts, places }))
    }

    /// Ends this volume's own session, and opens the handles of another process, which it returns by their numbers. Nothing may be open
    /// here. If the adoption is dropped, the volume can only be shut down.
    pub(crate) async fn adopt(&self, state: VolumeState) -> Result<(Adoption, HashMap<u64, FileHandle>), FsError> {
        let vacancy =
            self.session.vacate(&state.session).await.map_err(|error| FsError::of_op(error, "end this process's own session"))?;
        self.grafts.adopt(self.session.history(), state.grafts);
        state.places.iter().for_each(|(ino, zone)| self.session.adopt_place(*ino, *zone));
        let open = |state: &HandleState| {
            let HandleState { number, ino, read, write, append, keep_set_id, is_stale } = *state;
            let history = if is_stale { NO_HISTORY } else { self.session.count_open(ino) };
            let flags = OpenFlags { read, write, append, truncate: false, keep_set_id };
            (number, FileHandle::new(self.open.enter(ino), flags, history))
        };
        // A stale handle shares no inode with a valid one of the same number (law 9).
        let mut handles: HashMap<u64, FileHandle> = state.handles.iter().filter(|handle| handle.is_stale).map(open).collect();
        let stale: HashSet<Ino> = handles.values().map(FileHandle::ino).collect();
        self.open.strand(|inode| stale.contains(&inode.ino));
        handles.extend(state.handles.iter().filter(|handle| !handle.is_stale).map(open));
        for InodeState { ino, attr, has_lost_change, locks } in state.inodes {
            let Some(inode) = self.open.get(ino) else { continue };
            if let Some(attr) = attr {
                let version = attr.version;
                self.cache().answered(&(attr, version), self.cache().seq(), self.cache_time(ino));
                self.cache().discard(ino);
            }
            if has_lost_change {
                inode.writer.lose(FsError::io(format!("a change of inode {ino} was discarded before a takeover")));
            }
            if let Some(locks) = locks {
                self.adopt_locks(&inode, locks, &handles);
            }
        }
        Ok((Adoption { vacancy, session: state.session }, handles))
    }
}
