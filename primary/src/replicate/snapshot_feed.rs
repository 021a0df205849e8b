//! Streams the shared state to a mirror whose next entries are no longer in the log here (law 25).
//!
//! The rows are those of a checkpoint, in the order of their keys. After a break the mirror names the snapshot and the last key that it
//! has, and gets the rest. So the checkpoint stays until the mirror follows the changelog from there, and so does the log after it, within
//! the retention limit.

use super::feed::Feed;
use crate::consensus::raft::snapshot::{CheckpointError, SnapshotBody};
use crate::machine::reset::Announced;
use farshore_meta::kv::Space;
use farshore_types::{ClusterId, Locked, LogIndex};
use farshore_wire::check_header;
use farshore_wire::dial::STREAM_MESSAGE_BYTES;
use farshore_wire::v1::{SnapshotChunk, SnapshotRequest, TailFrame, tail_frame::Frame as In};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::mpsc::{self, error::TrySendError};

/// About how many bytes of rows the first chunk has, and the largest one. Each chunk is twice as large as the last, so that even a
/// short-lived connection delivers some rows.
const CHUNK_BYTES: (usize, usize) = (4 << 10, STREAM_MESSAGE_BYTES);
/// Pause before the next attempt while the receiver's queue is full.
const FULL: Duration = Duration::from_millis(2);
/// Longest interval between keep-alives to the mirror, also while a checkpoint is being written.
const ALIVE: Duration = Duration::from_secs(1);

/// Rows of one chunk, encoded with postcard.
pub type Rows = Vec<(Vec<u8>, Vec<u8>)>;

/// A checkpoint that a mirror takes.
struct MirrorSnapshot {
    /// Keeps the checkpoint's file from being removed.
    body: SnapshotBody,
    /// openraft's index of the checkpoint. The mirror needs the log after it.
    last: Option<u64>,
    announced: Announced,
    /// Bytes of the rows that the mirror gets.
    bytes: u64,
}

/// The snapshot that each mirror takes. A restart forgets them, and the mirrors begin again.
#[derive(Default)]
pub struct MirrorSnapshots {
    all: Mutex<BTreeMap<ClusterId, Arc<MirrorSnapshot>>>,
    /// Held while a snapshot is prepared. A mirror whose stream breaks meanwhile then finds it ready.
    preparing: Mutex<()>,
}

impl MirrorSnapshots {
    fn all(&self) -> MutexGuard<'_, BTreeMap<ClusterId, Arc<MirrorSnapshot>>> {
        self.all.lock().expect("no one panics while holding the mirrors' snapshots")
    }

    /// Records that a mirror has applied the entries up to `applied`. From its snapshot's index on it no longer needs the snapshot.
    pub fn applied(&self, mirror: ClusterId, applied: LogIndex) {
        self.all().retain(|cluster, snapshot| *cluster != mirror || applied < snapshot.announced.index);
    }
}

impl Feed {
    /// Streams a checkpoint's shared rows to a mirror, and handles its acknowledgements meanwhile. The first chunk announces the
    /// snapshot.
    ///
    /// Long reads use the checkpoint's file, never a read transaction (law 27). If something fails, the stream ends early, and the mirror
    /// asks again.
    pub async fn serve_shared_snapshot(
        self: &Arc<Self>,
        mut input: mpsc::Receiver<TailFrame>,
        output: mpsc::Sender<SnapshotChunk>,
    ) {
        let Some(TailFrame { frame: Some(In::Snapshot(request)) }) = input.recv().await else { return };
        if let Err(error) = check_header(request.header.as_ref(), &self.config.volume, 0) {
            return tracing::warn!(%error, "a stranger asks for a snapshot");
        }
        let Ok(mirror) = u8::try_from(request.cluster).map(ClusterId) else { return };
        let (done, mut finished) = tokio::sync::oneshot::channel();
        let (feed, chunks) = (self.clone(), output.clone());
        self.host.run(Box::new(move || {
            if let Err(error) = feed.stream_rows(mirror, &request, &chunks) {
                tracing::warn!(%error, "a snapshot for a mirror was not streamed to its end");
                feed.mirror_snapshots.all().remove(&mirror);
                error.stop_if_of_state(&feed.registry);
            }
            // This fails only if the node is stopping and no longer waits.
            let _ = done.send(());
        }));
        loop {
            let heard = tokio::select! {
                biased;
                // Only the thread's end matters here, because the thread logs its own errors.
                _ = &mut finished => return,
                heard = self.host.timeout(ALIVE, input.recv()) => heard,
            };
            match heard {
                Some(Some(TailFrame { frame: Some(In::Acknowledge(acknowledge)) })) => {
                    if let Err(refused) = self.record_ack(mirror, &acknowledge) {
                        return tracing::warn!(text = %refused.text, "a mirror's report is not understood");
                    }
                }
                Some(_) => return,
                None => {}
            }
            // If the queue is full, the queued chunks serve as keep-alives.
            let _ = output.try_send(SnapshotChunk::default());
        }
    }

    fn stream_rows(
        &self,
        mirror: ClusterId,
        request: &SnapshotRequest,
        output: &mpsc::Sender<SnapshotChunk>,
    ) -> Result<(), CheckpointError> {
        let snapshot = self.snapshot_for(mirror)?;
        let goes_on = snapshot.announced.snapshot[..] == request.snapshot[..];
        let meta = postcard::to_stdvec(&snapshot.announced).expect("an announcement always serialises into memory");
        let first = SnapshotChunk { meta: meta.into(), total_bytes: snapshot.bytes, ..Default::default() };
        let mut rows = RowStream {
            output,
            after: if goes_on { &request.after[..] } else { &[] },
            total_bytes: snapshot.bytes,
            done_bytes: 0,
            rows: vec![],
            bytes: 0,
            full: CHUNK_BYTES.0,
            open: push(output, first),
        };
        farshore_meta::read_dump(&mut snapshot.body.open()?, &mut |space, key, value| {
            if space == Space::Shared {
                rows.add(key, value);
            }
            Ok(())
        })?;
        rows.flush();
        Ok(())
    }

    /// The snapshot that the mirror began to take, if the log after it is still here, or else a new one.
    fn snapshot_for(&self, mirror: ClusterId) -> Result<Arc<MirrorSnapshot>, CheckpointError> {
        let _preparing = self.mirror_snapshots.preparing.locked();
        let purged = self.consensus.progress().purged.map(|id| id.index);
        let known = self.mirror_snapshots.all().get(&mirror).cloned();
        let lineage = self.state.header()?.lineage;
        let is_kept = |of: &Announced| lineage.reach(of.index, &of.lineage) == of.index;
        if let Some(known) = known.filter(|known| purged <= known.last && is_kept(&known.announced)) {
            return Ok(known);
        }
        // Frees the old checkpoint before another one takes its place on the disk.
        self.mirror_snapshots.all().remove(&mirror);
        let snapshot = Arc::new(self.new_snapshot()?);
        self.mirror_snapshots.all().insert(mirror, snapshot.clone());
        Ok(snapshot)
    }

    fn new_snapshot(&self) -> Result<MirrorSnapshot, CheckpointError> {
        let (meta, body) = self.checkpoints.take(self.state.store())?;
        let mut bytes = 0;
        let header = farshore_meta::read_dump(&mut body.open()?, &mut |space, key, value| {
            bytes += if space == Space::Shared { row_bytes(key, value) } else { 0 };
            Ok(())
        })?;
        let lineage = self.state.header()?.lineage;
        let announced =
            Announced { snapshot: self.host.random(), index: header.index, chain: header.chain, digest: header.digest, lineage };
        Ok(MirrorSnapshot { body, last: meta.last_log_id.map(|id| id.index), announced, bytes })
    }
}

fn row_bytes(key: &[u8], value: &[u8]) -> u64 {
    (key.len() + value.len()) as u64
}

/// Gathers rows into chunks.
struct RowStream<'a> {
    output: &'a mpsc::Sender<SnapshotChunk>,
    /// The mirror has the rows up to this key.
    after: &'a [u8],
    total_bytes: u64,
    /// Bytes of the rows so far, with those that the mirror has.
    done_bytes: u64,
    /// The next chunk's rows, their bytes, and how many bytes make it full.
    rows: Rows,
    bytes: usize,
    full: usize,
    /// Whether the receiver is still there.
    open: bool,
}

impl RowStream<'_> {
    fn add(&mut self, key: &[u8], value: &[u8]) {
        self.done_bytes += row_bytes(key, value);
        if !self.open || key <= self.after {
            return;
        }
        self.bytes += key.len() + value.len();
        self.rows.push((key.to_vec(), value.to_vec()));
        // The last chunk is sent only after the whole dump has been read and verified.
        if self.bytes >= self.full && self.done_bytes < self.total_bytes {
            self.flush();
            self.full = (self.full * 2).min(CHUNK_BYTES.1);
        }
    }

    fn flush(&mut self) {
        if !self.open {
            return;
        }
        let data = postcard::to_stdvec(&std::mem::take(&mut self.rows)).expect("rows always serialise into memory");
        self.bytes = 0;
        let (done_bytes, total_bytes) = (self.done_bytes, self.total_bytes);
        self.open = push(self.output, SnapshotChunk { done_bytes, total_bytes, ..SnapshotChunk::new(&data) });
    }
}

/// Sends a chunk. Returns whether the receiver is still there.
fn push(output: &mpsc::Sender<SnapshotChunk>, mut chunk: SnapshotChunk) -> bool {
    loop {
        match output.try_send(chunk) {
            Ok(()) => return true,
            Err(TrySendError::Closed(_)) => return false,
            Err(TrySendError::Full(back)) => {
                chunk = back;
                std::thread::sleep(FULL);
            }
        }
    }
}
