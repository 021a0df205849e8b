//! A transfer copies no block. The source *lends* each slice of the files, and keeps it until the target has *repaid* it by a notice.
//!
//! The target has a borrowed slice in its index like any other, and may lend it on. But only the issuing zone counts its bytes, and only that
//! zone's ledger copies and deletes its blocks.

use super::Row;
use crate::key::Key;
use crate::kv::{KvRead, StorageError};
use crate::row::{decode, key_id};
use crate::txn::SharedRead;
use farshore_types::zone::{Notice, ZoneId};
use farshore_types::{LogIndex, SliceId};

/// Most notices in one entry.
const PAGE: usize = 1024;

pub(crate) fn notice_key(to: ZoneId, number: u64) -> Key {
    Row::Notice.of(to.0).with(&crate::packed::id(number))
}

pub(crate) fn is_lent(shared: &impl SharedRead, slice: SliceId) -> Result<bool, StorageError> {
    Ok(shared.bytes(&Row::Borrowers.of(slice.0))?.is_some())
}

/// The zones to which this one has lent a slice, once for each loan.
pub fn borrowers(kv: &dyn KvRead, slice: SliceId) -> Result<Vec<ZoneId>, StorageError> {
    Ok(kv.row(&Row::Borrowers.of(slice.0))?.unwrap_or_default())
}

/// Whether this zone may ever have lent a slice.
pub fn has_lent(kv: &dyn KvRead) -> Result<bool, StorageError> {
    let has_any =
        |row: Row| Ok::<_, StorageError>(SharedRead::rows(&kv, &row.key(), &row.key().end())?.next().transpose()?.is_some());
    Ok(has_any(Row::Borrowers)? || has_any(Row::Taken)?)
}

/// The zones for which notices wait, each with the entry that has made the first.
pub fn notified_zones(kv: &dyn KvRead) -> Result<Vec<(ZoneId, LogIndex)>, StorageError> {
    let (mut zones, mut from) = (Vec::new(), Row::Notice.key());
    while let Some((key, value)) = SharedRead::rows(&kv, &from, &Row::Notice.key().end())?.next().transpose()? {
        let zone = key_id(key, 2)?;
        zones.push((ZoneId(zone as u16), decode::<(LogIndex, Notice)>(key, value)?.0));
        from = Row::Notice.of(zone).end();
    }
    Ok(zones)
}

/// The first notices for a zone that the entries up to `through` have made, each after its number.
pub fn notices(kv: &dyn KvRead, to: ZoneId, through: LogIndex) -> Result<Vec<(u64, Notice)>, StorageError> {
    let (all, mut found) = (Row::Notice.of(to.0), Vec::new());
    for row in SharedRead::rows(&kv, &all, &all.end())?.take(PAGE) {
        let (key, value) = row?;
        let (index, notice): (LogIndex, Notice) = decode(key, value)?;
        found.extend((index <= through).then_some((key_id(key, all.len())?, notice)));
    }
    Ok(found)
}
