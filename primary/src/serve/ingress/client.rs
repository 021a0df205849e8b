//! One connected client in the registry, and the invalidations that wait for it.

use super::registry::FarClient;
use super::route::Route;
use crate::host::SharedHost;
use farshore_meta::Touched;
use farshore_types::{Ino, LogIndex, SessionInfo};
use farshore_wire::usage::Activity;
use farshore_wire::v1::{self, ServerFrame, hello::Kind, server_frame::Frame};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::{Notify, mpsc};

/// Most invalidations that wait for one client; past it the client drops all its caches (law 27).
const PENDING_INVALIDATIONS: usize = 8192;

/// Invalidations that wait for a client.
#[derive(Default)]
pub(super) struct PendingInvalidations {
    pub index: LogIndex,
    pub touched: BTreeSet<Touched>,
    pub reset: bool,
    /// The directories whose promises are recalled, which the client's table bounds, and the last serial.
    recalled: Vec<u64>,
    recall_serial: u64,
    /// The inodes that it held open, and that have left the zone. No reset covers these.
    pub departed: Vec<u64>,
}

/// A connected client.
pub struct Client {
    pub kind: Kind,
    pub info: SessionInfo,
    pub region: String,
    /// Version and process id of its program.
    pub program: (String, u32),
    pub token: Option<farshore_types::TokenId>,
    pub activity: Activity,
    pub(super) out: mpsc::Sender<ServerFrame>,
    /// The node's clock, which timestamps each frame. Clients use these timestamps to date changes that they send later.
    pub(super) host: SharedHost,
    pub wake: Arc<Notify>,
    pub heard_us: u64,
    /// Inodes that the client holds open. It reports each inode once, however many handles it has, so a repeated report after a
    /// reconnect changes nothing.
    pub(super) opens: BTreeSet<Ino>,
    /// The highest id of a query so far.
    pub(super) last_query: u64,
    /// The open inodes that a report of promises has named, each with `last_query` at that time. A report overtakes queued queries.
    pub(super) reported: BTreeMap<Ino, u64>,
    /// Directories that the client created on this connection, and their parents.
    pub(super) made: BTreeSet<Ino>,
    pub(super) pending: PendingInvalidations,
    pub(super) closed: bool,
    /// Whether the client sees only a subdirectory.
    pub(super) is_confined: bool,
    /// Tells two connections of one session apart.
    pub(super) connection: u64,
    /// The highest version that the client knows.
    pub machine: u32,
    pub route: Route,
    pub(super) far: FarClient,
}

impl Client {
    /// Sends the pending invalidations, then the frame: a client that gets an answer must have got the invalidations of all
    /// earlier changes. Nothing may precede a welcome.
    pub(super) fn send(&mut self, frame: Frame) {
        // A closed client gets nothing: it would mistake an index of a new epoch for an index of the epoch in which it was welcomed (law
        // 9).
        if self.closed {
            return;
        }
        if !matches!(frame, Frame::Welcome(_))
            && let Some(message) = self.take_invalidations()
        {
            self.push(Frame::Invalidations(message));
        }
        self.push(frame);
    }

    /// Takes the pending invalidations, if there are any.
    pub(super) fn take_invalidations(&mut self) -> Option<v1::Invalidations> {
        let PendingInvalidations { touched, recalled, departed, reset, .. } = &self.pending;
        if self.closed || (touched.is_empty() && recalled.is_empty() && departed.is_empty() && !reset) {
            return None;
        }
        let pending = std::mem::take(&mut self.pending);
        let mut message = v1::Invalidations { log_index: pending.index.0, reset: pending.reset, ..Default::default() };
        (message.recalled, message.recall_serial, message.departed) = (pending.recalled, pending.recall_serial, pending.departed);
        // A reset covers them all.
        for touched in pending.touched.into_iter().filter(|_| !(pending.reset && self.is_confined)) {
            match touched {
                Touched::Inode(ino) => message.inodes.push(ino.0),
                Touched::Slices(ino) => message.slices.push(ino.0),
                Touched::Locks(ino) => message.locks.push(ino.0),
                Touched::Entry { parent, name } => {
                    message.entries.push(v1::TouchedEntry { parent: parent.0, name: name.into() });
                }
            }
        }
        Some(message)
    }

    /// Queues an invalidation, which the client gets before any other frame.
    pub(super) fn touched(&mut self, touched: Touched, index: LogIndex) {
        self.far.touched(&touched);
        self.pending.index = self.pending.index.max(index);
        if self.pending.touched.len() < PENDING_INVALIDATIONS {
            self.pending.touched.insert(touched);
        } else {
            self.pending.reset = true;
        }
        self.wake.notify_one();
    }

    /// Queues the recall of a promise in the same way.
    pub(super) fn recall(&mut self, directory: Ino, serial: u64) {
        self.pending.recalled.push(directory.0);
        self.pending.recall_serial = serial;
        self.wake.notify_one();
    }

    pub(super) fn push(&mut self, frame: Frame) {
        if self.out.try_send(ServerFrame { frame: Some(frame), now_us: self.host.wall_us() }).is_err() {
            self.closed = true;
            self.wake.notify_one();
        }
    }
}
