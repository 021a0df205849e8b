//! Replaces the mirror's state by the primary's snapshot when the primary's log no longer has the entries that the mirror
//! needs. The snapshot's rows travel through the mirror's own Raft log, so that every node has all of them before they take
//! effect (law 19).
//!
//! Each zone takes its snapshot alone, and keeps the way back to its former state (laws 20, 42).
//!
//! On a slow link the transfer takes hours. Rows that have arrived survive a broken stream and a change of leader: the next attempt asks
//! only for the remaining rows.

use crate::acknowledge::Acknowledgements;
use crate::pace::Pace;
use crate::upstream::{Upstream, UpstreamError};
use farshore_primary::raft::types::Response;
use farshore_primary::{Announced, Node, Proposal, ProposeError, Rows, Stopped, staged};
use farshore_wire::dial::STREAM_STALLED;
use farshore_wire::parts::Part;
use farshore_wire::v1::{SnapshotChunk, SnapshotRequest, tail_frame::Frame};
use farshore_wire::view::CatchUpView;
use farshore_wire::{BatchError, header};
use std::sync::Arc;
use std::time::Duration;

/// The longest wait for a chunk before the mirror sends a due report and checks for a stall.
const POLL: Duration = Duration::from_millis(500);
/// Time between two lines about the progress in the node's log, in microseconds.
const LOG_US: u64 = 30_000_000;

/// Why a snapshot was not taken. The next attempt goes on with the rows that have arrived.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    #[error(transparent)]
    Upstream(#[from] UpstreamError),
    #[error(transparent)]
    Propose(#[from] ProposeError),
    #[error(transparent)]
    Stopped(#[from] Stopped),
    #[error("the primary has sent no whole chunk for {STREAM_STALLED:?}")]
    Stalled,
    #[error("the stream ended before the snapshot did")]
    Cut,
    #[error("the snapshot's stream is malformed")]
    Malformed,
    #[error(transparent)]
    Chunk(#[from] BatchError),
    #[error("the digest of the snapshot's rows differs from the announced one; the next attempt begins again")]
    Digest,
}

/// Fetches a snapshot from `address` and makes it the shared state of this cluster.
pub async fn take(node: &Arc<Node>, upstream: &dyn Upstream, address: &str) -> Result<(), SnapshotError> {
    // Until its leadership is confirmed, this node may not have applied all rows that an earlier leader proposed.
    node.consensus.confirm_lead().await?;
    let (known, after) = node.state.read(staged)?;
    let request = SnapshotRequest {
        header: Some(header(&node.config.volume, 0)),
        cluster: u32::from(node.config.cluster.0),
        snapshot: known.to_vec().into(),
        after: after.into(),
    };
    let (mut acknowledgements, frames) = Acknowledgements::begin(Frame::Snapshot(request));
    let mut chunks = upstream.snapshot(address, frames).await?;
    let mut announced = None;
    let mut progress = Progress::default();
    let mut heard = node.host.boot_us();
    loop {
        acknowledgements.send_due(node)?;
        let chunk = match node.host.timeout(POLL, chunks.recv()).await {
            Some(chunk) => chunk.ok_or(SnapshotError::Cut)?,
            None if node.host.boot_us() - heard > STREAM_STALLED.as_micros() as u64 => return Err(SnapshotError::Stalled),
            None => continue,
        };
        if !chunk.meta.is_empty() {
            announced = Some(begin(node, &chunk, known).await?);
        }
        if !chunk.data.is_empty() {
            let announced = announced.as_ref().ok_or(SnapshotError::Malformed)?;
            stage(node, announced, &chunk).await?;
            progress.show(node, &chunk);
            if chunk.done_bytes == chunk.total_bytes {
                // The time of this step grows with the volume.
                node.observations.heartbeats.rest(Part::Tailer);
                return commit(node, announced).await;
            }
        }
        // Time spent on this cluster's own disks does not count as silence of the primary.
        heard = node.host.boot_us();
        node.alive(Part::Tailer);
    }
}

/// Prepares this cluster for the announced snapshot, unless that snapshot is `known`, whose rows are partly staged already.
async fn begin(node: &Node, chunk: &SnapshotChunk, known: [u8; 16]) -> Result<Announced, SnapshotError> {
    let announced: Announced = postcard::from_bytes(&chunk.meta).map_err(|_| SnapshotError::Malformed)?;
    let bytes = chunk.total_bytes;
    if announced.snapshot == known {
        tracing::info!(index = %announced.index, bytes, "going on with a snapshot of the primary");
    } else {
        tracing::info!(index = %announced.index, bytes, "taking a snapshot of the primary");
        node.consensus.propose(&announced.clone().proposal()).await?;
    }
    Ok(announced)
}

async fn stage(node: &Node, announced: &Announced, chunk: &SnapshotChunk) -> Result<(), SnapshotError> {
    let rows: Rows = postcard::from_bytes(&chunk.plain()?).map_err(|_| SnapshotError::Malformed)?;
    // One proposal at a time: if one fails, no later row may be there, or the next attempt would leave a gap.
    node.consensus.propose(&Proposal::ResetRows { snapshot: announced.snapshot, rows }).await?;
    Ok(())
}

async fn commit(node: &Node, announced: &Announced) -> Result<(), SnapshotError> {
    tracing::info!(index = %announced.index, "the snapshot has arrived and becomes the state");
    match node.consensus.propose(&Proposal::ResetCommit { snapshot: announced.snapshot }).await? {
        Response::Shared { .. } => {
            tracing::info!(index = %announced.index, "the snapshot has become the state");
            Ok(())
        }
        _ => {
            // Drops the rows.
            node.consensus.propose(&announced.clone().proposal()).await?;
            Err(SnapshotError::Digest)
        }
    }
}

/// Shows the progress in views and in the node's log.
#[derive(Default)]
struct Progress {
    pace: Pace,
    logged_us: u64,
}

impl Progress {
    fn show(&mut self, node: &Node, chunk: &SnapshotChunk) {
        let (now, done, total) = (node.host.boot_us(), chunk.done_bytes, chunk.total_bytes);
        self.pace.mark(now, done, total);
        let seconds_left = self.pace.seconds_left();
        if now - self.logged_us > LOG_US {
            self.logged_us = now;
            tracing::info!(done, total, ?seconds_left, "bytes of the primary's snapshot have arrived");
        }
        let snapshot_progress = Some(done as f64 / total.max(1) as f64);
        *node.observations.catch_up() = Some(CatchUpView { entries_per_second: None, snapshot_progress, seconds_left });
    }
}
