//! This cluster's own rows outside the ledger: keys in `Space::Local` that begin with `P`.
//!
//! - `Pa`: the last applied Raft entry, and the membership
//! - `Pi<LogIndex>`: position of a shared entry in this node's Raft log
//! - `Pf`: the followed lineage
//! - `Pv`: the volume
//! - `Pc`: counters, which no rewind changes (law 7)
//! - `Pg<node>`: nodes that were removed from the cluster
//! - `Pn<cluster>`: addresses of another cluster's nodes
//! - `Pd<LogIndex>`: digests
//! - `PD`: the index at which this cluster diverged
//! - `PR`: present once this cluster has left the volume
//! - `Ps`: the first epoch that this cluster started
//! - `Ph`: decisions about handovers
//! - `PH`: the clients that may trust promises
//! - `Pl...`: records of losses (see `handover::losses`)
//! - `Px`, `Pk` and `Pw`: what the chain has shown about a second history (see `handover::history`)
//! - `Pt<token>` and `Pu<number>`: revoked tokens (see `revocations`)
//! - `Pq<LogIndex>`: the entries that have entered a cut (see `zones::boundaries`)
//! - `Pr`: a keyring that a failover has undone (see `keyring`)
//! - `Pz` and `Z...`: a snapshot whose rows are arriving (see `reset`)

use crate::machine::member::{LogId, StoredMembership};
use farshore_meta::kv::{KvRead, KvWrite, Space, StorageError};
use farshore_types::{Chain, ClusterId, Digest, EpochId, Lineage, LogIndex, LogTime, NodeId, RaftIndex, SessionId, VolumeRecord};
use farshore_wire::handover::Ballot;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::collections::BTreeSet;

const APPLIED: &[u8] = b"Pa";
const FOLLOWED: &[u8] = b"Pf";
const COUNTERS: &[u8] = b"Pc";
const VOLUME: &[u8] = b"Pv";
const DIVERGED: &[u8] = b"PD";
const RETIRED: &[u8] = b"PR";
const FIRST_START: &[u8] = b"Ps";
const DECISIONS: &[u8] = b"Ph";
const HOLDERS: &[u8] = b"PH";
const DIGEST: &[u8] = b"Pd";
const POSITION: &[u8] = b"Pi";
const GONE: &[u8] = b"Pg";
const GONE_END: &[u8] = b"Ph";
const NODES: &[u8] = b"Pn";
/// Version of these rows' encoding.
const VERSION: u8 = 1;

/// The last applied Raft entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaftApplied {
    pub log_id: Option<LogId>,
    pub membership: StoredMembership,
}

/// Counters in local state, which no rewind changes (law 7).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counters {
    /// Slots of its stripe that this cluster has used or skipped.
    pub starts: u16,
    /// The highest epoch number that this cluster has heard of.
    pub heard: u64,
}

/// Position of a shared entry in this node's Raft log, and its time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    pub raft: RaftIndex,
    pub time: LogTime,
    /// The chain at this index.
    pub chain: Chain,
}

pub(crate) fn load<T: DeserializeOwned>(kv: &dyn KvRead, key: &[u8]) -> Result<Option<T>, StorageError> {
    let Some(bytes) = kv.get(Space::Local, key)? else { return Ok(None) };
    match bytes.split_first() {
        Some((&VERSION, rest)) => {
            postcard::from_bytes(rest).map(Some).map_err(|_| StorageError::damaged(Space::Local, key, "cannot be decoded"))
        }
        _ => Err(StorageError::damaged(Space::Local, key, "has an unknown version")),
    }
}

pub(crate) fn save<T: Serialize>(kv: &mut dyn KvWrite, key: &[u8], value: &T) -> Result<(), StorageError> {
    let bytes = postcard::to_extend(value, vec![VERSION]).expect("local rows always serialise into memory");
    kv.put(Space::Local, key, &bytes)
}

pub fn applied(kv: &dyn KvRead) -> Result<RaftApplied, StorageError> {
    Ok(load(kv, APPLIED)?.unwrap_or_default())
}

pub fn set_applied(kv: &mut dyn KvWrite, applied: &RaftApplied) -> Result<(), StorageError> {
    save(kv, APPLIED, applied)
}

pub fn followed(kv: &dyn KvRead) -> Result<Lineage, StorageError> {
    Ok(load(kv, FOLLOWED)?.unwrap_or_default())
}

pub fn set_followed(kv: &mut dyn KvWrite, lineage: &Lineage) -> Result<(), StorageError> {
    save(kv, FOLLOWED, lineage)
}

/// The volume that this cluster serves. A mirror knows it before it has applied the first entry.
pub fn home_volume(kv: &dyn KvRead) -> Result<Option<VolumeRecord>, StorageError> {
    load(kv, VOLUME)
}

/// The volume's record in the shared state, or else [`home_volume`], which a mirror has before its first entry.
pub fn known_volume(kv: &dyn KvRead) -> Result<Option<VolumeRecord>, StorageError> {
    match farshore_meta::volume(kv)? {
        Some(volume) => Ok(Some(volume)),
        None => home_volume(kv),
    }
}

pub fn set_home_volume(kv: &mut dyn KvWrite, volume: &VolumeRecord) -> Result<(), StorageError> {
    save(kv, VOLUME, volume)
}

pub fn counters(kv: &dyn KvRead) -> Result<Counters, StorageError> {
    Ok(load(kv, COUNTERS)?.unwrap_or_default())
}

pub fn set_counters(kv: &mut dyn KvWrite, counters: &Counters) -> Result<(), StorageError> {
    save(kv, COUNTERS, counters)
}

fn gone_key(node: NodeId) -> [u8; 10] {
    let mut key = [0; 10];
    key[..2].copy_from_slice(GONE);
    key[2..].copy_from_slice(&node.0.to_be_bytes());
    key
}

/// The name of the node if it was removed from this cluster. Its id is never used again.
pub fn removed(kv: &dyn KvRead, node: NodeId) -> Result<Option<String>, StorageError> {
    load(kv, &gone_key(node))
}

pub fn set_removed(kv: &mut dyn KvWrite, node: NodeId, name: &str) -> Result<(), StorageError> {
    save(kv, &gone_key(node), &name.to_owned())
}

/// All nodes that were removed.
pub fn all_removed(kv: &dyn KvRead) -> Result<Vec<NodeId>, StorageError> {
    kv.scan(Space::Local, GONE, Some(GONE_END))?.map(|row| row.map(|(key, _)| NodeId(index_of(key).0))).collect()
}

fn nodes_key(cluster: ClusterId) -> [u8; 3] {
    [NODES[0], NODES[1], cluster.0]
}

/// The last reported addresses of another cluster's nodes; empty before the first report.
pub fn nodes_of(kv: &dyn KvRead, cluster: ClusterId) -> Result<Vec<String>, StorageError> {
    Ok(load(kv, &nodes_key(cluster))?.unwrap_or_default())
}

pub fn set_nodes_of(kv: &mut dyn KvWrite, cluster: ClusterId, addresses: &[String]) -> Result<(), StorageError> {
    save(kv, &nodes_key(cluster), &addresses.to_vec())
}

fn position_key(index: LogIndex) -> [u8; 10] {
    let mut key = [0; 10];
    key[..2].copy_from_slice(POSITION);
    key[2..].copy_from_slice(&index.0.to_be_bytes());
    key
}

/// Position of the shared entry at `index`; `None` if it is trimmed or not applied yet.
pub fn position(kv: &dyn KvRead, index: LogIndex) -> Result<Option<Position>, StorageError> {
    load(kv, &position_key(index))
}

pub fn set_position(kv: &mut dyn KvWrite, index: LogIndex, position: Position) -> Result<(), StorageError> {
    save(kv, &position_key(index), &position)
}

/// The first shared entry that this node can still read from its log.
pub fn first_position(kv: &dyn KvRead) -> Result<Option<LogIndex>, StorageError> {
    let mut rows = kv.scan(Space::Local, &position_key(LogIndex(0)), Some(b"Pj"))?;
    rows.next().map(|row| row.map(|(key, _)| index_of(key))).transpose()
}

fn index_of(key: &[u8]) -> LogIndex {
    let mut bytes = [0; 8];
    bytes.copy_from_slice(&key[2..10]);
    LogIndex(u64::from_be_bytes(bytes))
}

/// Forgets the positions of at most `limit` entries, from `from` (inclusive) to `below` (exclusive). Returns how many it forgot.
pub fn forget_positions(kv: &mut dyn KvWrite, from: LogIndex, below: LogIndex, limit: usize) -> Result<usize, StorageError> {
    let doomed: Vec<Vec<u8>> = kv
        .scan(Space::Local, &position_key(from), Some(&position_key(below)))?
        .take(limit)
        .map(|row| row.map(|(key, _)| key.to_vec()))
        .collect::<Result<_, _>>()?;
    for key in &doomed {
        kv.delete(Space::Local, key)?;
    }
    Ok(doomed.len())
}

/// Digests are stored at multiples of this index, so that two clusters have some in common while both advance.
const DIGEST_EVERY: u64 = 128;
/// Number of digests that are stored.
const DIGESTS: u64 = 64;

fn digest_key(index: u64) -> [u8; 10] {
    let mut key = [0; 10];
    key[..2].copy_from_slice(DIGEST);
    key[2..].copy_from_slice(&index.to_be_bytes());
    key
}

/// Stores the digest at `index` if that is a multiple of `DIGEST_EVERY`, and deletes the oldest one.
pub fn store_digest(kv: &mut dyn KvWrite, index: LogIndex) -> Result<(), StorageError> {
    if !index.0.is_multiple_of(DIGEST_EVERY) {
        return Ok(());
    }
    let digest = farshore_meta::digest(kv)?;
    save(kv, &digest_key(index.0), &digest)?;
    match index.0.checked_sub(DIGESTS * DIGEST_EVERY) {
        Some(old) => kv.delete(Space::Local, &digest_key(old)),
        None => Ok(()),
    }
}

/// The digest at `index`, if it is stored.
pub fn digest_at(kv: &dyn KvRead, index: LogIndex) -> Result<Option<Digest>, StorageError> {
    load(kv, &digest_key(index.0))
}

/// Forgets the digests of a history that was replaced.
pub(crate) fn forget_digests(kv: &mut dyn KvWrite) -> Result<(), StorageError> {
    super::reset::clear(kv, Space::Local, DIGEST, Some(b"Pe"))
}

/// The highest index up to `index` at which a digest is stored.
pub fn digest_point(index: LogIndex) -> LogIndex {
    LogIndex(index.0 - index.0 % DIGEST_EVERY)
}

/// The index at which this cluster was found to differ from its primary.
pub fn diverged(kv: &dyn KvRead) -> Result<Option<LogIndex>, StorageError> {
    load(kv, DIVERGED)
}

pub fn set_diverged(kv: &mut dyn KvWrite, index: LogIndex) -> Result<(), StorageError> {
    save(kv, DIVERGED, &index)
}

/// Whether this cluster has committed that it has left the volume (law 14).
pub fn is_retired(kv: &dyn KvRead) -> Result<bool, StorageError> {
    Ok(load::<()>(kv, RETIRED)?.is_some())
}

pub fn set_retired(kv: &mut dyn KvWrite) -> Result<(), StorageError> {
    save(kv, RETIRED, &())
}

/// This cluster's decisions about handovers. No rewind changes them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Decisions {
    /// The last attempt at a switchover that this cluster has voided (law 21).
    pub voided: Option<EpochId>,
    /// This cluster's own epoch whose tail it has given up without being able to rewind. A snapshot replaces that tail.
    pub yielded: Option<EpochId>,
    pub promised: Ballot,
}

pub fn decisions(kv: &dyn KvRead) -> Result<Decisions, StorageError> {
    Ok(load(kv, DECISIONS)?.unwrap_or_default())
}

pub(crate) fn decide(kv: &mut dyn KvWrite, change: impl FnOnce(&mut Decisions)) -> Result<(), StorageError> {
    let mut all = decisions(kv)?;
    change(&mut all);
    save(kv, DECISIONS, &all)
}

/// Number of the first epoch that this cluster has started.
pub fn first_start(kv: &dyn KvRead) -> Result<Option<u64>, StorageError> {
    load(kv, FIRST_START)
}

pub fn store_first_start(kv: &mut dyn KvWrite, number: u64) -> Result<(), StorageError> {
    if first_start(kv)?.is_none() { save(kv, FIRST_START, &number) } else { Ok(()) }
}

/// The clients that may trust promises which a leader of this cluster has given as the primary.
pub(crate) fn holders(kv: &dyn KvRead) -> Result<BTreeSet<SessionId>, StorageError> {
    Ok(load(kv, HOLDERS)?.unwrap_or_default())
}

pub(crate) fn change_holders(kv: &mut dyn KvWrite, added: &[SessionId], removed: &[SessionId]) -> Result<(), StorageError> {
    let mut all = holders(kv)?;
    for session in removed {
        all.remove(session);
    }
    all.extend(added);
    save(kv, HOLDERS, &all)
}
