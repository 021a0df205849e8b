//! Reads shared entries by their LogIndex: from this node's Raft log, or else from another member's.

use super::{Feed, refused};
use crate::consensus::raft::types::{Entry, EntryPayload};
use crate::machine::history::chain_at;
use crate::machine::local::{self, Position};
use crate::machine::proposal::Proposal;
use crate::machine::state::Stopped;
use farshore_changelog::extend;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::{Chain, LogIndex, SharedEntry};
use farshore_wire::dial::STREAM_MESSAGE_BYTES;
use farshore_wire::v1::{TailRefused, tail_refused::Kind as Why};
use prost::bytes::Bytes;

/// Bytes of log read at once.
const BATCH_BYTES: usize = STREAM_MESSAGE_BYTES;

impl Feed {
    /// The chain at `cursor`, and the canonical bytes of 1 to `limit` entries after it; `None` if there is none yet.
    pub(crate) async fn read_after(&self, cursor: LogIndex, limit: u64) -> Result<Option<(Chain, Vec<Bytes>)>, TailRefused> {
        let (chain, positions) = match self.state.read(|kv| positions_after(kv, cursor, limit))? {
            After::Nothing => return Ok(None),
            After::Entries(chain, positions) => (chain, positions),
            After::Trimmed(index) => return Err(refused(Why::Trimmed, format!("the log no longer holds {index}"))),
        };
        let mut entries = self.canonical(&positions)?;
        if entries.is_empty() {
            entries = self.canonical_of_peers(cursor, chain, &positions).await?;
        }
        Ok(Some((chain, entries)))
    }

    /// See [`crate::Node::entries`].
    pub(crate) async fn entries(&self, (mut cursor, last): (LogIndex, LogIndex)) -> Result<Vec<SharedEntry>, Stopped> {
        let mut all = vec![];
        while cursor < last {
            let read = self.read_after(cursor, last.0 - cursor.0).await.ok().flatten().map_or(vec![], |(_, read)| read);
            if read.is_empty() {
                all.clear();
            }
            for canonical in &read {
                all.push(self.state.or_stop(farshore_meta::decode_entry(canonical))?);
            }
            cursor.0 += read.len().max(1) as u64;
        }
        if self.registry.stop_reason().is_some() { Err(Stopped) } else { Ok(all) }
    }

    /// Reads the canonical bytes at these positions from this node's log. Returns only the first ones if a read is too short for
    /// all, and none if the log begins later.
    fn canonical(&self, positions: &[Position]) -> Result<Vec<Bytes>, TailRefused> {
        let (Some(first), Some(last)) = (positions.first(), positions.last()) else { return Ok(vec![]) };
        // Purged entries are no error. A log that cannot be read stops this node (law 24), and the mirror goes on with the next leader.
        let records = self.state.or_stop(self.log.read(first.raft, last.raft, BATCH_BYTES))?;
        let mut wanted = positions.iter().peekable();
        let mut entries = vec![];
        for (index, bytes) in records {
            if wanted.next_if(|position| position.raft == index).is_none() {
                continue;
            }
            entries.push(
                canonical_of(&bytes)
                    .ok_or_else(|| refused(Why::Invalid, format!("the log's entry {index} is not a shared one")))?,
            );
        }
        Ok(entries)
    }

    /// Reads the same bytes from the other members' logs. A leader that started from a snapshot needs them, so that the mirror
    /// need not take a snapshot as well. The chain, which came with the snapshot, proves every entry.
    async fn canonical_of_peers(
        &self,
        cursor: LogIndex,
        mut chain: Chain,
        positions: &[Position],
    ) -> Result<Vec<Bytes>, TailRefused> {
        let (Some(first), Some(last)) = (positions.first(), positions.last()) else { return Ok(vec![]) };
        let mut wanted = positions.iter().peekable();
        let (mut index, mut entries, mut size) = (cursor, vec![], 0);
        for (at, bytes) in self.peers.entries(first.raft, last.raft).await {
            let Some(position) = wanted.next_if(|position| position.raft == at) else { continue };
            let Some(canonical) = canonical_of(&bytes) else { break };
            index = index.next();
            chain = extend(&chain, index, &canonical);
            if chain != position.chain {
                tracing::error!(%index, "a peer's log holds another entry than this cluster's history");
                break;
            }
            size += canonical.len();
            entries.push(canonical);
            // A peer sends more at once than a message between regions may have.
            if size >= BATCH_BYTES {
                break;
            }
        }
        if entries.is_empty() {
            return Err(refused(Why::Trimmed, format!("no node's log holds the entries after {cursor} any more")));
        }
        Ok(entries)
    }
}

/// The entries after a cursor.
enum After {
    Nothing,
    /// The chain at the cursor, and the positions of the entries after it.
    Entries(Chain, Vec<Position>),
    /// The log no longer holds this index.
    Trimmed(LogIndex),
}

fn positions_after(kv: &dyn KvRead, cursor: LogIndex, limit: u64) -> Result<After, StorageError> {
    let header = farshore_meta::header(kv)?;
    if header.index <= cursor {
        return Ok(After::Nothing);
    }
    let mut positions: Vec<Position> = vec![];
    for index in cursor.next().0..=header.index.0.min(cursor.0 + limit) {
        match local::position(kv, LogIndex(index))? {
            Some(position) => positions.push(position),
            None => return Ok(After::Trimmed(LogIndex(index))),
        }
    }
    Ok(chain_at(kv, cursor)?.map_or(After::Trimmed(cursor), |chain| After::Entries(chain, positions)))
}

/// The canonical bytes inside a Raft entry; `None` when it carries no shared entry.
fn canonical_of(bytes: &[u8]) -> Option<Bytes> {
    let entry: Entry = postcard::from_bytes(bytes).ok()?;
    let EntryPayload::Normal(payload) = entry.payload else { return None };
    match Proposal::decode(&payload.0).ok()? {
        Proposal::Shared(canonical) | Proposal::Mirrored { canonical, .. } => Some(canonical.into()),
        _ => None,
    }
}
