//! The rows by which a zone keeps within its shares of the quotas, and what its leader reports about them (law 43).
//!
//! Every zone has every quota, and counts its own usage. Only one zone lists a quota: that of its directory, or else zone 0.

use super::book::{Book, exceeds};
use super::{ACCOUNTING, Accounting, QuotaRecord, records, scopes, target_of, with_target};
use crate::header::Header;
use crate::key::{self, Key, ZONE_TAG};
use crate::kv::{KvRead, StorageError};
use crate::moves::places::next_zone;
use crate::parts::{ANCHORS, junctions_at, part_key};
use crate::row::decode;
use crate::txn::SharedRead;
use crate::waiting::all_waiting;
use farshore_types::LogIndex;
use farshore_types::quota::{Amount, Limits, QuotaTarget};
use farshore_types::zone::{Demand, Holding, Shortage, Statement, Tally, TallyLine, ZoneId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// What zone 0 has on record about one zone.
pub type Statements = BTreeMap<QuotaTarget, Statement>;

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ShareRow {
    pub share: Amount,
    pub shortage: Option<Shortage>,
    /// What the other zones have used lately. It is shown, and decides nothing.
    pub elsewhere: Amount,
}

/// Whether a change has room in a quota. The worse result is the greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Room {
    Free,
    /// It exceeds the zone's share, but other zones may have room.
    Elsewhere,
    None,
}

pub(crate) fn capped(limits: Limits, most: Amount) -> Limits {
    Limits { bytes: limits.bytes.map(|limit| limit.min(most.bytes)), inodes: limits.inodes.map(|limit| limit.min(most.inodes)) }
}

impl ShareRow {
    /// The only zone of a volume has all of each quota.
    pub const WHOLE: ShareRow =
        ShareRow { share: Amount { bytes: u64::MAX, inodes: u64::MAX }, shortage: None, elsewhere: Amount::ZERO };

    /// For a request that has arrived with the entry `since`. An earlier shortage may have ended by a removal in another zone.
    pub fn room(&self, limits: Limits, taken: Amount, growth: Amount, since: LogIndex) -> Room {
        let is_above = |limits| exceeds(limits, taken.plus(growth), growth);
        let most =
            self.shortage.filter(|shortage| since <= shortage.index).map_or(limits, |shortage| capped(limits, shortage.most));
        match is_above(capped(limits, self.share)) {
            false => Room::Free,
            true if is_above(most) => Room::None,
            true => Room::Elsewhere,
        }
    }
}

pub(crate) fn share_key(target: QuotaTarget) -> Key {
    with_target(Key::tag(ZONE_TAG).with(&[4]), target)
}

fn books_key() -> Key {
    Key::tag(ZONE_TAG).with(&[5])
}

pub(crate) fn book_key(target: QuotaTarget) -> Key {
    with_target(books_key(), target)
}

pub(crate) fn share_row(shared: &impl SharedRead, target: QuotaTarget) -> Result<ShareRow, StorageError> {
    Ok(shared.row(&share_key(target))?.unwrap_or_default())
}

/// Whether this zone lists a quota.
pub(crate) fn is_listed(shared: &impl SharedRead, header: &Header, target: QuotaTarget) -> Result<bool, StorageError> {
    let QuotaTarget::Directory(ino) = target else { return Ok(header.zone().is_first()) };
    Ok(header.zones.is_none() || (next_zone(shared, header, ino)?.is_none() && shared.bytes(&key::inode(ino))?.is_some()))
}

/// Whether the volume has quotas, or has had some until lately.
pub fn counts_usage(kv: &dyn KvRead) -> Result<bool, StorageError> {
    Ok(kv.bytes(ACCOUNTING)?.is_some())
}

/// In zone 0.
pub fn statements(kv: &dyn KvRead, zone: ZoneId) -> Result<Statements, StorageError> {
    let mut found = Statements::new();
    for row in SharedRead::rows(&kv, &books_key(), &books_key().end())? {
        let (key, value) = row?;
        if let Some(statement) = decode::<Book>(key, value)?.statement(zone) {
            found.insert(target_of(&key[1..])?, statement);
        }
    }
    Ok(found)
}

/// The figures of other zones' usage that this zone does not have yet.
pub fn news_from_elsewhere(kv: &dyn KvRead, statements: &Statements) -> Result<Vec<(QuotaTarget, Amount)>, StorageError> {
    let mut news = Vec::new();
    for (target, Statement { elsewhere, .. }) in statements {
        news.extend((share_row(&kv, *target)?.elsewhere != *elsewhere).then_some((*target, *elsewhere)));
    }
    Ok(news)
}

/// What this zone has to tell a zone 0 that has these statements.
pub fn tally(kv: &dyn KvRead, statements: &Statements) -> Result<Tally, StorageError> {
    tally_of(&kv, &crate::header(kv)?, statements)
}

pub(crate) fn tally_of(shared: &impl SharedRead, header: &Header, statements: &Statements) -> Result<Tally, StorageError> {
    let mut tally =
        Tally { zone: header.zone(), index: header.index, orders: header.zones.unwrap_or_default().orders, lines: vec![] };
    let Some(accounting) = shared.row::<Accounting>(ACCOUNTING)? else { return Ok(tally) };
    let waiting = all_waiting(shared)?;
    for QuotaRecord { target, limits, used } in records(shared, accounting.phase)? {
        let (is_listed, row) = (is_listed(shared, header, target)?, share_row(shared, target)?);
        // `statfs` shows some quotas also in zones that use nothing of them.
        let (is_shown, is_alone) = match target {
            QuotaTarget::Directory(ino) if is_listed => (true, junctions_at(shared, ino)? == 0),
            QuotaTarget::Directory(ino) if next_zone(shared, header, ino)?.is_none() => {
                tally.lines.push((target, TallyLine::Gone));
                continue;
            }
            QuotaTarget::Directory(ino) => (shared.bytes(&part_key(ANCHORS, ino))?.is_some(), false),
            _ => (is_listed || target == QuotaTarget::Volume, false),
        };
        let holding =
            Holding { share: row.share, used, reserved: accounting.reserved.plus(scopes::reserved_from(shared, target)?) };
        let requests = waiting.iter().filter_map(|request| Some((request.needs(target, header.time)?, request.since)));
        let unmet = requests.filter(|(growth, since)| row.room(limits, holding.taken(), *growth, *since) == Room::Elsewhere);
        // The smallest goes first, because the others may have to wait for a dead zone.
        let demand = unmet.min_by_key(|(growth, since)| (growth.bytes, *since)).map(|(growth, since)| {
            let (total, part) = (holding.taken().plus(growth), |growth: u64, total| if growth > 0 { total } else { 0 });
            Demand { since, share: Amount { bytes: part(growth.bytes, total.bytes), inodes: part(growth.inodes, total.inodes) } }
        });
        let is_news = statements.get(&target).map_or(is_shown || demand.is_some() || holding != Holding::default(), |known| {
            let has_changed = known.is_awaited || known.holding != holding || known.demand != demand.map(|demand| demand.since);
            // The rest waits for an order that is on its way.
            known.holding.taken() != holding.taken() || (has_changed && known.order <= tally.orders)
        });
        tally.lines.extend(is_news.then_some((target, TallyLine::Held { holding, demand, is_alone })));
    }
    Ok(tally)
}
