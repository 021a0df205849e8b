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
use farshore_types::{LogIndex, Rank, SliceId};
use std::collections::BTreeMap;

/// Most notices in one entry.
const PAGE: usize = 1024;

pub(crate) fn notice_key(to: ZoneId, number: u64) -> Key {
    Row::Notice.of(to.0).with(&crate::packed::id(number))
}

/// The zones to which this one has lent a slice, once for each loan.
pub fn borrowers(kv: &dyn KvRead, slice: SliceId) -> Result<Vec<ZoneId>, StorageError> {
    Ok(kv.row(&Row::Borrowers.of(slice.0))?.unwrap_or_default())
}

/// The failovers at which this zone was a lender, by their counts. Each has the last index at which the zone still kept all that it had lent
/// then, or `None` while it does.
pub(crate) type LentAtFailovers = BTreeMap<u32, Option<LogIndex>>;

pub(crate) fn lent_at_failovers(shared: &impl SharedRead) -> Result<LentAtFailovers, StorageError> {
    Ok(shared.row(&Row::Lender.key())?.unwrap_or_default())
}

/// What this zone has dropped after this index may belong to a file that another zone has lost in a failover after the epoch `after`.
pub fn loans_kept_until(kv: &dyn KvRead, after: Rank) -> Result<Option<LogIndex>, StorageError> {
    Ok(lent_at_failovers(&kv)?
        .into_iter()
        .filter(|(failovers, _)| *failovers > after.failovers)
        .filter_map(|(_, kept)| kept)
        .min())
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

/// A page of the notices for a zone from the number `first` on, which the entries up to `through` have made. Each comes after its number.
pub fn notices(kv: &dyn KvRead, to: ZoneId, first: u64, through: LogIndex) -> Result<Vec<(u64, Notice)>, StorageError> {
    let (all, mut found) = (Row::Notice.of(to.0), Vec::new());
    for row in SharedRead::rows(&kv, &notice_key(to, first), &all.end())?.take(PAGE) {
        let (key, value) = row?;
        let (index, notice): (LogIndex, Notice) = decode(key, value)?;
        found.extend((index <= through).then_some((key_id(key, all.len())?, notice)));
    }
    Ok(found)
}
