//! Slice ids. Sessions get them in ranges, use them up by commits, and close the rest (law 17). The key of a range's row has the
//! last id and its value the length, so commits in ascending order shorten the range in place. An id can be committed only once,
//! so that a late retry cannot bring a dropped slice back. [`IssuedSlices`] says which ids are used up.

use super::session::MAX_ISSUED_RANGES;
use super::{Apply, Fail};
use crate::header::{Header, header};
use crate::key;
use crate::kv::{KvRead, Space, StorageError};
use crate::row::{Window, decode, encode, key_number};
use crate::txn::SharedRead;
use farshore_types::load::LoadState;
use farshore_types::{COUNTER_BITS, ErrorKind, Reply, SessionId, SliceId};
use std::collections::BTreeMap;

/// Most ids of one [`farshore_types::Op::AllocSlices`], inclusive.
pub const MAX_ALLOC_SLICES: u32 = 65_536;

/// Ids `first..=last`, issued to a session and not committed yet.
#[derive(Clone, Copy)]
pub(super) struct IssuedRange {
    first: u64,
    last: u64,
}

impl IssuedRange {
    fn read((key, value): (&[u8], &[u8])) -> Result<IssuedRange, StorageError> {
        let last = key_number(key, 17)?;
        let count: u32 = decode(key, value)?;
        let first = u64::from(count).checked_sub(1).and_then(|before| last.checked_sub(before));
        let first = first.ok_or_else(|| StorageError::damaged(Space::Shared, key, "the range is empty or begins below 0"))?;
        Ok(IssuedRange { first, last })
    }
}

/// The range of the session that contains `id`.
pub(super) fn issued_range(
    shared: &impl SharedRead,
    session: SessionId,
    id: SliceId,
) -> Result<Option<IssuedRange>, StorageError> {
    let row = shared.rows(&key::issued(session, id), &key::issued_all(session).end())?.next().transpose()?;
    Ok(row.map(IssuedRange::read).transpose()?.filter(|range| range.first <= id.0))
}

/// Whether a session has got this id, and may still commit it.
pub fn is_issued_to(kv: &dyn KvRead, session: SessionId, id: SliceId) -> Result<bool, StorageError> {
    Ok(issued_range(&kv, session, id)?.is_some())
}

/// The slice ids that one state has issued, and those that sessions may still commit.
pub struct IssuedSlices {
    header: Header,
    /// The number of failovers whose losses are dismissed.
    dismissed: u32,
    /// Ranges that are issued and not used up: first id -> last id.
    open: BTreeMap<u64, u64>,
    load: Option<LoadState>,
}

impl IssuedSlices {
    /// Reads the ranges of all sessions.
    pub fn read(kv: &dyn KvRead) -> Result<IssuedSlices, StorageError> {
        let all = key::Key::tag(key::ISSUED_TAG);
        let ranges = kv.scan(Space::Shared, &all, Some(&all.end()))?;
        let open = ranges.map(|row| IssuedRange::read(row?).map(|range| (range.first, range.last)));
        Ok(IssuedSlices {
            header: header(kv)?,
            dismissed: super::dismissed(kv)?.failovers,
            open: open.collect::<Result<_, _>>()?,
            load: crate::settings::load_state(kv)?,
        })
    }

    /// Whether no commit can name a slice id any more (law 17): this history issued the id, and its session has ended, has closed the
    /// id or has committed it. False for ids of another history and for those that a rewind took back. Such ids are unknown, and
    /// an unknown object is not an orphan.
    ///
    /// An object with such an id is an orphan only if no live slice has the id ([`crate::slice_record`]) and the ledger does not list
    /// it. A dropped slice keeps its blocks until the floors have passed its drop (law 14).
    ///
    /// Any id from before a failover may be that of a lost write. It is unknown until the losses are dismissed, and used up afterwards.
    ///
    /// A load may still add any id until its last record. After that no entry adds a foreign one.
    pub fn is_used_up(&self, id: SliceId) -> bool {
        if !self.header.owns_slice(id) {
            return false;
        }
        if let Some(load) = self.load.filter(|load| !load.is_finished() || id.foreign().is_some()) {
            return load.is_finished();
        }
        if let Some(epoch) =
            self.header.epoch_of(id.slot()).filter(|epoch| epoch.failovers < self.header.lineage.rank().failovers)
        {
            return id != SliceId::HOLE && epoch.failovers < self.dismissed;
        }
        let is_open = self.open.range(..=id.0).next_back().is_some_and(|(_, last)| id.0 <= *last);
        id != SliceId::HOLE && self.header.has_issued(id) && !is_open
    }
}

impl Apply<'_> {
    /// The first of `count` new ids, with `counter` from the header. `count` must be from 1 to `max` (inclusive).
    pub(super) fn first_id(&self, counter: u64, count: u32, max: u32) -> Result<u64, Fail> {
        if !(1..=max).contains(&count) {
            return Err(ErrorKind::InvalidArgument.into());
        }
        if counter + u64::from(count) > self.header.zones.map_or(1 << COUNTER_BITS, |own| own.zone.counters().end) {
            return Err(ErrorKind::NoSpace.into());
        }
        Ok(self.header.slot.id(counter))
    }

    pub(super) fn alloc_slices(&mut self, session: SessionId, window: &mut Window, count: u32) -> Result<Reply, Fail> {
        let first = self.first_id(self.header.next_slice, count, MAX_ALLOC_SLICES)?;
        let mut range = IssuedRange { first, last: first + u64::from(count) - 1 };
        let all = key::issued_all(session);
        let before = self.txn.last(&all, &all.end())?.map(IssuedRange::read).transpose()?;
        let adjoining = before.filter(|before| before.last + 1 == first && range.last - before.first < u64::from(u32::MAX));
        match adjoining {
            Some(before) => {
                self.delete_range(session, window, before)?;
                range.first = before.first;
            }
            None if window.ranges >= MAX_ISSUED_RANGES => return Err(ErrorKind::InvalidArgument.into()),
            None => {}
        }
        self.put_range(session, window, range)?;
        self.header.next_slice += u64::from(count);
        Ok(Reply::Slices { first: SliceId(first), count })
    }

    pub(super) fn close_slices(&mut self, session: SessionId, window: &mut Window, below: SliceId) -> Result<Reply, Fail> {
        let closed = self.txn.keys(&key::issued_all(session), &key::issued(session, below))?;
        for key in &closed {
            self.txn.delete(key)?;
        }
        window.ranges -= closed.len() as u32;
        if let Some(range) = issued_range(&self.txn, session, below)? {
            self.shorten(session, IssuedRange { first: below.0, ..range })?;
        }
        Ok(Reply::Done)
    }

    /// Removes a committed id from the session's ranges. The caller has checked that it was issued.
    pub(super) fn consume_slice(&mut self, session: SessionId, window: &mut Window, id: SliceId) -> Result<(), StorageError> {
        let Some(range) = issued_range(&self.txn, session, id)? else {
            return Err(StorageError::damaged(Space::Shared, &key::issued(session, id), "no range has the issued id"));
        };
        if id.0 < range.last {
            self.shorten(session, IssuedRange { first: id.0 + 1, ..range })?;
        } else {
            self.delete_range(session, window, range)?;
        }
        if range.first < id.0 {
            self.put_range(session, window, IssuedRange { last: id.0 - 1, ..range })?;
        }
        Ok(())
    }

    fn shorten(&mut self, session: SessionId, range: IssuedRange) -> Result<(), StorageError> {
        assert!(range.first <= range.last, "an empty range has no row");
        let count = u32::try_from(range.last - range.first + 1).expect("ranges grow to 2^32 - 1 ids at most");
        self.txn.put(&key::issued(session, SliceId(range.last)), encode(&count))
    }

    fn put_range(&mut self, session: SessionId, window: &mut Window, range: IssuedRange) -> Result<(), StorageError> {
        window.ranges += 1;
        self.shorten(session, range)
    }

    fn delete_range(&mut self, session: SessionId, window: &mut Window, range: IssuedRange) -> Result<(), StorageError> {
        window.ranges -= 1;
        self.txn.delete(&key::issued(session, SliceId(range.last)))
    }
}
