//! Replaces the shared state by a snapshot of the primary.
//!
//! The rows arrive as entries of the mirror's own Raft log and wait in a staging area of the local space. When all of them are
//! there and their digest is the announced one, one transaction makes them the shared state, on every node at the same Raft entry
//! (law 19). Local state stays (law 2).

use crate::machine::proposal::Proposal;
use crate::plant::{ZoneFault, has_zone_fault};
use farshore_meta::kv::{KvRead, KvWrite, Order, Row, Rows, Space, StorageError};
use farshore_types::{Chain, Digest, Lineage, LogIndex};
use serde::{Deserialize, Serialize};

/// The announced snapshot, while its rows arrive.
const ANNOUNCED: &[u8] = b"Pz";
/// Prefix of staged rows, and the first key after them.
const STAGED: &[u8] = b"Z";
const STAGED_END: &[u8] = b"[";
/// Most rows that a commit moves at a time, which bounds its memory (law 27).
const MOVE_ROWS: usize = 4096;

/// A snapshot whose rows are arriving.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Announced {
    pub snapshot: [u8; 16],
    pub index: LogIndex,
    pub chain: Chain,
    pub digest: Digest,
    pub lineage: Lineage,
}

impl Announced {
    /// The proposal that announces the snapshot to this cluster's nodes.
    pub fn proposal(self) -> Proposal {
        let Announced { snapshot, index, chain, digest, lineage } = self;
        Proposal::ResetBegin { snapshot, index, chain, digest, lineage }
    }
}

pub(crate) fn announced(kv: &dyn KvRead) -> Result<Option<Announced>, StorageError> {
    let Some(bytes) = kv.get(Space::Local, ANNOUNCED)? else { return Ok(None) };
    postcard::from_bytes(bytes).map(Some).map_err(|_| StorageError::damaged(Space::Local, ANNOUNCED, "cannot be decoded"))
}

/// The snapshot whose rows are arriving, and the last key of those that have; zeros and an empty key if there is none. Rows arrive in the
/// order of their keys.
pub fn staged(kv: &dyn KvRead) -> Result<([u8; 16], Vec<u8>), StorageError> {
    let Some(announced) = announced(kv)? else { return Ok(Default::default()) };
    let last = kv.scan_back(Space::Local, STAGED, Some(STAGED_END))?.next().transpose()?;
    Ok((announced.snapshot, last.map_or(vec![], |(key, _)| key[STAGED.len()..].to_vec())))
}

/// Announces a snapshot, and drops the staged rows of an earlier one.
pub fn begin(kv: &mut dyn KvWrite, snapshot: &Announced) -> Result<(), StorageError> {
    clear(kv, Space::Local, STAGED, Some(STAGED_END))?;
    let bytes = postcard::to_stdvec(snapshot).expect("an announcement always serialises into memory");
    kv.put(Space::Local, ANNOUNCED, &bytes)
}

/// Stages rows of the announced snapshot. Ignores rows of another one.
pub fn stage(kv: &mut dyn KvWrite, snapshot: [u8; 16], rows: &[(Vec<u8>, Vec<u8>)]) -> Result<(), StorageError> {
    if announced(kv)?.is_none_or(|announced| announced.snapshot != snapshot) {
        return Ok(());
    }
    for (key, value) in rows {
        kv.put(Space::Local, &[STAGED, key].concat(), value)?;
    }
    Ok(())
}

/// Makes the staged rows the shared state, and leaves the before-images to the caller. Changes nothing and returns `None` if they are not
/// the announced snapshot.
pub fn commit(kv: &mut dyn KvWrite, snapshot: [u8; 16]) -> Result<Option<Announced>, StorageError> {
    let Some(announced) = announced(kv)?.filter(|announced| announced.snapshot == snapshot) else { return Ok(None) };
    let digest = farshore_meta::digest_of(&Staged(kv))?;
    if digest != announced.digest {
        return Ok(None);
    }
    clear(kv, Space::Shared, &[], None)?;
    loop {
        let rows: Vec<(Vec<u8>, Vec<u8>)> = kv
            .scan(Space::Local, STAGED, Some(STAGED_END))?
            .take(MOVE_ROWS)
            .map(|row| row.map(|(key, value)| (key.to_vec(), value.to_vec())))
            .collect::<Result<_, _>>()?;
        if rows.is_empty() {
            break;
        }
        for (key, value) in rows {
            kv.put(Space::Shared, &key[STAGED.len()..], &value)?;
            kv.delete(Space::Local, &key)?;
        }
    }
    kv.delete(Space::Local, ANNOUNCED)?;
    let header = farshore_meta::header(kv)?;
    assert_eq!((header.index, header.chain), (announced.index, announced.chain), "a snapshot's rows hold its own header");
    Ok(Some(announced))
}

/// Keeps the way back from a snapshot that has just become the state, and returns whether it does. `old` is the replaced state, if the
/// snapshot continues it.
///
/// The old state is the recovery point until the snapshot's blocks are copied (law 20). Each zone takes its snapshot alone, so the last
/// cut that all had in common must also stay within reach until all have reached a later one (law 42).
pub fn keep_way_back(kv: &mut dyn KvWrite, old: Option<&dyn KvRead>) -> Result<bool, StorageError> {
    let header = farshore_meta::header(kv)?;
    let is_needed = header.version >= farshore_meta::SKIPS_SINCE && !has_zone_fault(ZoneFault::SnapshotFinal);
    // A further zone is empty at the cuts before its birth, but an empty zone 0 is no state of the volume.
    let is_state = |index| index < header.index && (index > LogIndex(0) || !header.zone().is_first());
    match old {
        Some(old) if is_needed && is_state(farshore_meta::header(old)?.index) => {
            farshore_meta::keep_skipped(kv, old).map(|()| true)
        }
        _ => clear(kv, Space::Undo, &[], None).map(|()| false),
    }
}

/// Reads the staged rows as if they were the shared state already.
struct Staged<'k>(&'k dyn KvRead);

fn unstaged(row: Row<'_>) -> Row<'_> {
    row.map(|(key, value)| (&key[STAGED.len()..], value))
}

impl KvRead for Staged<'_> {
    fn get<'a>(&'a self, _: Space, key: &[u8]) -> Result<Option<&'a [u8]>, StorageError> {
        self.0.get(Space::Local, &[STAGED, key].concat())
    }

    fn range<'a>(&'a self, _: Space, from: &[u8], to: Option<&[u8]>, order: Order) -> Result<Rows<'a>, StorageError> {
        let end = to.map_or(STAGED_END.to_vec(), |to| [STAGED, to].concat());
        Ok(Box::new(self.0.range(Space::Local, &[STAGED, from].concat(), Some(&end), order)?.map(unstaged)))
    }
}

pub(crate) fn clear(kv: &mut dyn KvWrite, space: Space, from: &[u8], to: Option<&[u8]>) -> Result<(), StorageError> {
    loop {
        let keys: Vec<Vec<u8>> =
            kv.scan(space, from, to)?.take(MOVE_ROWS).map(|row| row.map(|(key, _)| key.to_vec())).collect::<Result<_, _>>()?;
        if keys.is_empty() {
            return Ok(());
        }
        for key in keys {
            kv.delete(space, &key)?;
        }
    }
}
