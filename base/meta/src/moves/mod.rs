//! The rows of moves and transfers (law 44). `apply/moves/` changes them.
//!
//! | key | row |
//! |---|---|
//! | `>` 0 | in zone 0: the last transfer, and whether it is open |
//! | `>` 1 number | in zone 0: a move |
//! | `>` 2 ino | in zone 0: a directory that visits another zone |
//! | `>` 3 | the open transfer of which this zone is the source or the target |
//! | `>` 4 | what the zone has prepared for it |
//! | `>` 5 ino | a directory that it concerns |
//! | `>` 6 page | staged cargo |
//! | `>` 7 | its permit |
//! | `>` 8 ino | a *forward*: the zone to which an inode has gone |
//! | `>` 9 slice | the zones to which a slice is lent |
//! | `>` 10 | the failovers at which this zone was a lender |
//! | `>` 10 slice | the zone from which it is borrowed, unless that has issued it |
//! | `>` 11 | the number of the last notice |
//! | `>` 12 zone number | a notice that the zone has not taken |
//! | `>` 13 zone | the number up to which all notices from a zone are taken |
//! | `>` 14 | in zone 0: whether the balancer acts by itself |
//! | `>` 15 zone number | a notice that was taken before an earlier one |
//! | `>` 16 | the rename that the open transfer carries |
//! | `>` 17 | in zone 0: the outcome of a carry's preparation, until its request has taken it |

pub(crate) mod cargo;
pub(crate) mod loans;
pub(crate) mod places;
pub(crate) mod plan;
pub(crate) mod samples;

pub(crate) use crate::move_rows::Row;

use crate::kv::{KvRead, StorageError};
use crate::row::{decode, key_id};
use crate::txn::SharedRead;
use farshore_types::zone::{Move, Obstacle, Transfer, Waybill, ZoneId};
use farshore_types::{Ino, LogTime};
use serde::{Deserialize, Serialize};

/// What the open transfer means for a directory of its source, or for the new directory of a carried file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Mark {
    /// It is to be frozen, so it and its files get no new leases.
    Claimed,
    /// It lies above a frozen one, and keeps its place.
    Above,
    /// Neither it nor its files change.
    Frozen,
}

/// A directory that is to return to its `home`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Visit {
    pub directory: Ino,
    pub home: ZoneId,
    pub host: ZoneId,
    pub since: LogTime,
    /// How many have come with it.
    pub inodes: u64,
}

/// What a zone has made of the open transfer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Prepared {
    /// It has no members until something is frozen. A target has one only for a carry, with the new directory and its quotas' growth.
    pub waybill: Waybill,
    /// The members' subdirectories that do not go along, each with its zone.
    pub left: Vec<(Ino, ZoneId)>,
    /// Why directories that were asked for are not frozen. In the target: why it does not take a member.
    pub obstacles: Vec<(Ino, Obstacle)>,
}

/// In zone 0: the volume's last transfer, and whether it is open.
pub fn last_transfer(kv: &dyn KvRead) -> Result<Option<(Transfer, bool)>, StorageError> {
    kv.row(&Row::Last.key())
}

/// In zone 0: the last moves, in the order of their requests.
pub fn moves(kv: &dyn KvRead) -> Result<Vec<Move>, StorageError> {
    Row::Move.all(&kv)
}

/// In zone 0: whether the balancer acts by itself.
pub fn is_balancing(kv: &dyn KvRead) -> Result<bool, StorageError> {
    Ok(kv.row(&Row::Balancing.key())?.unwrap_or(true))
}

/// In zone 0.
pub fn visits(kv: &dyn KvRead) -> Result<Vec<Visit>, StorageError> {
    Row::Visit.all(&kv)
}

/// The transfer in which this zone takes part, unless it has carried out the decision.
pub fn open_transfer(kv: &dyn KvRead) -> Result<Option<Transfer>, StorageError> {
    kv.row(&Row::Open.key())
}

/// `None` unless the transfer with this number is open here.
pub fn prepared(kv: &dyn KvRead, number: u64) -> Result<Option<Prepared>, StorageError> {
    let open = open_transfer(kv)?.filter(|open| open.number == number);
    open.map(|_| Ok(kv.row(&Row::Prepared.key())?.unwrap_or_default())).transpose()
}

/// The directories that the open transfer has frozen in this zone, and any file that it has frozen alone.
pub fn frozen_directories(kv: &dyn KvRead) -> Result<Vec<Ino>, StorageError> {
    let (all, mut frozen) = (Row::Mark.key(), Vec::new());
    for row in SharedRead::rows(&kv, &all, &all.end())? {
        let (key, value) = row?;
        if decode::<Mark>(key, value)? == Mark::Frozen {
            frozen.push(Ino(key_id(key, all.len())?));
        }
    }
    Ok(frozen)
}

/// In zone 0: whether a request has yet to take the outcome of a carry's preparation.
pub fn has_ready_carry(kv: &dyn KvRead) -> Result<bool, StorageError> {
    Ok(kv.bytes(&Row::Ready.key())?.is_some())
}
