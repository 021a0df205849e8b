//! Tells two histories apart by the chain where their lineages agree (laws 8, 19).
//!
//! A primary that starts on an older copy of its disks writes a second history under the epoch of the first one. It *halts* as soon as
//! anybody shows it an entry of that epoch which it lacks. A failover then chooses one of the histories. A cluster that holds the other
//! one commits the last common index, and leaves its *branch* like any tail. Both histories have issued the same slice ids, so each of
//! these clusters verifies its bucket once it has reached the new epoch.

use super::losses;
use crate::machine::local::{self, load, save};
use farshore_meta::kv::{KvRead, KvWrite, Space, StorageError};
use farshore_syncer::LocalTxn;
use farshore_types::loss::{LossRecord, LostBranch};
use farshore_types::{Chain, ClusterId, LogIndex, Rank, Role};
use serde::{Deserialize, Serialize};

/// The epoch in which this cluster has halted, and the evidence.
const HALTED: &[u8] = b"Px";
/// The last index that this cluster's branch shares with the newest history.
const COMMON: &[u8] = b"Pk";
/// The rank from which on the bucket is to be verified.
const VERIFY: &[u8] = b"Pw";

/// An entry that somebody knows to be committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark {
    /// The rank of the entry's epoch.
    pub rank: Rank,
    pub index: LogIndex,
    /// The chain at `index`, if it is known.
    pub chain: Option<Chain>,
}

/// What a leader has learned from its region's bucket about copies of its cluster (law 19). `farshore-node` finds that out.
#[derive(Clone, Debug, Default)]
pub struct Ownership {
    /// Whether a copy may use the same buckets. The leader then deletes nothing.
    pub is_in_doubt: bool,
    /// The leader of a copy that runs now, for people.
    pub copy: Option<String>,
    /// Why the doubt lasts, if the bucket is the cause.
    pub trouble: Option<String>,
}

/// What has shown a primary that it has lost entries. The order of the variants is part of the persisted format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Evidence {
    Mirror,
    Witness,
    Backup,
    Client,
    Bucket,
    Zone,
}

impl Evidence {
    /// The version that introduced this evidence.
    pub fn since(self) -> u32 {
        match self {
            Evidence::Mirror | Evidence::Witness | Evidence::Backup | Evidence::Client | Evidence::Bucket => 2,
            Evidence::Zone => farshore_types::zone::ZONES_SINCE,
        }
    }

    /// Why the primary does not serve, as the end of a sentence.
    pub fn cause(self) -> &'static str {
        match self {
            Evidence::Mirror => "it runs on an older copy of its disks: a mirror has entries that it lacks",
            Evidence::Witness => "it runs on an older copy of its disks: the witness knows entries that it lacks",
            Evidence::Backup => "it runs on an older copy of its disks: a backup has entries that it lacks",
            Evidence::Client => "it runs on an older copy of its disks: a client has seen entries that it lacks",
            Evidence::Zone => "it runs on an older copy of its disks: one zone knows entries that another has lost",
            Evidence::Bucket => "it runs on an older copy of its disks: its bucket has what another copy has written",
        }
    }
}

/// Whether `own` is the primary, and the mark names an entry that this cluster has made itself and no longer has. A node that is behind its
/// cluster gets `true` as well, so only [`crate::Node::check_mark`] acts on it.
pub fn contradicts(kv: &dyn KvRead, own: ClusterId, mark: &Mark, evidence: Evidence) -> Result<bool, StorageError> {
    let header = farshore_meta::header(kv)?;
    let rank = header.lineage.rank();
    if mark.rank.epoch.cluster != own || mark.rank < rank || crate::role(kv, own)? != Role::Primary {
        return Ok(false);
    }
    let differs = chain_at(kv, mark.index)?.zip(mark.chain).is_some_and(|(ours, theirs)| ours != theirs);
    // A zone names a cut, without its chain. A second history soon passes that index, but begins no cut before the zone is heard (law 42).
    let last = if evidence == Evidence::Zone { header.zones.unwrap_or_default().entered.cut.index } else { header.index };
    Ok(mark.rank > rank || mark.index > last || differs)
}

/// The evidence on which this cluster has halted, until a newer epoch begins.
pub fn halted(kv: &dyn KvRead) -> Result<Option<Evidence>, StorageError> {
    let Some((rank, evidence)) = load::<(Rank, Evidence)>(kv, HALTED)? else { return Ok(None) };
    Ok((crate::newest_lineage(kv)?.rank() == rank).then_some(evidence))
}

/// Applies [`Proposal::Halt`].
pub(crate) fn halt(kv: &mut dyn KvWrite, rank: Rank, evidence: Evidence) -> Result<(), StorageError> {
    if crate::newest_lineage(kv)?.rank() != rank || halted(kv)?.is_some() {
        return Ok(());
    }
    save(kv, HALTED, &(rank, evidence))?;
    save(kv, VERIFY, &Rank { failovers: rank.failovers.saturating_add(1), ..Rank::default() })
}

/// The last index that this cluster shares with the newest history, if it holds a branch.
pub fn common(kv: &dyn KvRead) -> Result<Option<LogIndex>, StorageError> {
    load(kv, COMMON)
}

/// Whether the newest lineage alone shows that it does not say where this cluster's history leaves it: it continues an entry that has
/// another chain here, or an entry of this cluster's own epoch that is not here. The chains must be compared then.
fn is_in_doubt(kv: &dyn KvRead, own: ClusterId) -> Result<bool, StorageError> {
    let (header, newest) = (farshore_meta::header(kv)?, crate::newest_lineage(kv)?);
    let Some(fork) = newest.fork_index(&header.lineage) else { return Ok(false) };
    if common(kv)?.is_some() || load::<Rank>(kv, VERIFY)? == Some(newest.rank()) {
        return Ok(false);
    }
    if header.index < fork {
        let head = header.lineage.head_id();
        return Ok(head.cluster == own && local::first_start(kv)?.is_some_and(|first| first <= head.number));
    }
    let theirs = newest.0.iter().find(|epoch| epoch.start == fork);
    Ok(chain_at(kv, fork)?.zip(theirs).is_some_and(|(ours, theirs)| ours != theirs.chain))
}

/// Whether a leader must compare chains before it records, rewinds or follows. `compared` is [`crate::handover::HandoverState::compared`].
pub fn awaits_comparison(kv: &dyn KvRead, own: ClusterId, compared: Rank) -> Result<bool, StorageError> {
    Ok(is_in_doubt(kv, own)? && crate::newest_lineage(kv)?.rank() != compared)
}

/// Applies [`Proposal::Common`]. Returns whether the state is still the one that was compared.
pub(crate) fn set_common(kv: &mut dyn KvWrite, chain: Chain, index: LogIndex) -> Result<bool, StorageError> {
    let (header, newest) = (farshore_meta::header(kv)?, crate::newest_lineage(kv)?.rank());
    if header.chain != chain || newest == header.lineage.rank() {
        return Ok(false);
    }
    if index < header.index {
        let end = (header.lineage.rank(), header.index);
        losses::store(kv, end, &[LossRecord::Branch(LostBranch { end, common: index })])?;
        save(kv, COMMON, &index)?;
    }
    save(kv, VERIFY, &newest)?;
    Ok(true)
}

/// Forgets the branch if a rewind to `to` has removed it.
pub(crate) fn rewound(kv: &mut dyn KvWrite, to: LogIndex) -> Result<(), StorageError> {
    if common(kv)?.is_some_and(|common| to <= common) { kv.delete(Space::Local, COMMON) } else { Ok(()) }
}

/// Forgets the branch that ends at `end`, because this cluster has started an epoch on it. Its entries are not lost any more.
pub(crate) fn promoted(kv: &mut dyn KvWrite, end: (Rank, LogIndex)) -> Result<(), StorageError> {
    if common(kv)?.is_none() {
        return Ok(());
    }
    kv.delete(Space::Local, COMMON)?;
    losses::forget_branch(kv, end)
}

/// Owes all blocks as unverified, if the state has just reached the epoch that has ended a second history. Until then it has taken the
/// blocks that were written to its own bucket on trust, although the other history may have deleted them or taken their names.
pub(crate) fn verify_bucket_if_due(kv: &mut dyn KvWrite) -> Result<(), StorageError> {
    let Some(from) = load::<Rank>(kv, VERIFY)? else { return Ok(()) };
    let header = farshore_meta::header(kv)?;
    if header.lineage.rank() < from {
        return Ok(());
    }
    kv.delete(Space::Local, VERIFY)?;
    farshore_syncer::after_reset(&mut LocalTxn::new(kv), None, header.index).map(drop)
}

/// The last index that this cluster shares with the newest lineage, if it has entries after that.
pub fn fork(kv: &dyn KvRead) -> Result<Option<LogIndex>, StorageError> {
    let header = farshore_meta::header(kv)?;
    let by_lineage = crate::newest_lineage(kv)?.fork_index(&header.lineage);
    Ok(by_lineage.into_iter().chain(common(kv)?).min().filter(|fork| *fork < header.index))
}

/// The chain at an index; `None` when it is trimmed.
pub(crate) fn chain_at(kv: &dyn KvRead, index: LogIndex) -> Result<Option<Chain>, StorageError> {
    match local::position(kv, index)? {
        Some(position) => Ok(Some(position.chain)),
        None if index == LogIndex(0) => Ok(Some(Chain::default())),
        None => farshore_meta::chain_at(kv, index),
    }
}
