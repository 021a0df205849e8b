//! Uncopied intervals: `[added, dropped)` of blocks that were dropped before they were copied (law 13).
//!
//! Above the committed floor each interval has a row of its own, because a rewind removes exactly those whose drop it
//! undoes. A second set of rows holds their union as disjoint intervals, so that one lookup finds the watermark. The blocks
//! that one entry drops leave intervals with the same end, so the union takes them as one. An interval ends when its blocks are copied
//! after all. The union then covers too much, until it is cut at a goal or rebuilt.

use super::{Ledger, missed};
use crate::plant::{self, Plant};
use crate::rows::{self, Key, KeyReader, end_of, prefix};
use farshore_meta::kv::{KvRead, Space, StorageError};
use farshore_types::LogIndex;

fn uncopied_key(added: LogIndex, dropped: LogIndex) -> Vec<u8> {
    Key::new(prefix::UNCOPIED).number(dropped.0).number(added.0).done()
}

fn union_key(added: LogIndex) -> Vec<u8> {
    Key::new(prefix::UNCOPIED_UNION).number(added.0).done()
}

/// The interval of the union with the highest start at or before `index`.
fn union_before(kv: &dyn KvRead, index: LogIndex) -> Result<Option<(LogIndex, LogIndex)>, StorageError> {
    let (from, to) = (union_key(LogIndex(0)), union_key(index.next()));
    match kv.scan_back(Space::Local, &from, Some(&to))?.next() {
        None => Ok(None),
        Some(row) => {
            let (key, bytes) = row?;
            Ok(Some((KeyReader::new(key, prefix::UNCOPIED_UNION)?.index()?, rows::decode(key, bytes)?)))
        }
    }
}

/// The start of the union's interval that contains `index`, if any. One lookup suffices, since the union's intervals are
/// disjoint and maximal.
pub(crate) fn uncopied_at(kv: &dyn KvRead, index: LogIndex) -> Result<Option<LogIndex>, StorageError> {
    Ok(union_before(kv, index)?.filter(|(_, dropped)| index < *dropped).map(|(added, _)| added))
}

/// Whether the union covers an index from this one on.
pub(crate) fn ends_after(kv: &dyn KvRead, index: LogIndex) -> Result<bool, StorageError> {
    Ok(union_before(kv, LogIndex(u64::MAX - 1))?.is_some_and(|(_, dropped)| dropped > index))
}

/// Whether a block with this interval was dropped before it was copied.
pub(crate) fn is_uncopied(kv: &dyn KvRead, added: LogIndex, dropped: LogIndex) -> Result<bool, StorageError> {
    Ok(added == dropped || rows::get::<()>(kv, &uncopied_key(added, dropped))?.is_some())
}

/// Whether this entry has dropped any block before it was copied.
pub(crate) fn any_ends_at(kv: &dyn KvRead, dropped: LogIndex) -> Result<bool, StorageError> {
    let [from, to] = [dropped, dropped.next()].map(|index| uncopied_key(LogIndex(0), index));
    Ok(kv.scan(Space::Local, &from, Some(&to))?.next().transpose()?.is_some())
}

/// All intervals with `dropped >= from`, in order of their drop.
pub(crate) fn uncopied_from(kv: &dyn KvRead, from: LogIndex) -> Result<Vec<(LogIndex, LogIndex)>, StorageError> {
    let start = Key::new(prefix::UNCOPIED).number(from.0).done();
    kv.scan(Space::Local, &start, Some(&end_of(prefix::UNCOPIED)))?
        .map(|row| {
            let mut reader = KeyReader::new(row?.0, prefix::UNCOPIED)?;
            let dropped = reader.index()?;
            Ok((reader.index()?, dropped))
        })
        .collect()
}

/// The most intervals that one entry forgets. Later entries forget the rest.
const FORGOTTEN_MAX: usize = 4096;

impl Ledger<'_, '_> {
    /// Adds the interval of a block that was dropped before it was copied. [`Ledger::close`] adds it to the union.
    pub fn add_uncopied(&mut self, added: LogIndex, dropped: LogIndex) -> Result<(), StorageError> {
        if self.put_uncopied(added, dropped)? {
            let (first, last) = self.uncopied.unwrap_or((added, dropped));
            assert!(last == dropped, "one entry drops all its blocks at the same index");
            self.uncopied = Some((first.min(added), last));
        }
        Ok(())
    }

    /// Stores an interval, and returns whether it is new.
    fn put_uncopied(&mut self, added: LogIndex, dropped: LogIndex) -> Result<bool, StorageError> {
        assert!(added <= dropped, "no block is dropped before it is added");
        let key = uncopied_key(added, dropped);
        if added == dropped || self.txn.get(&key)?.is_some() {
            return Ok(false);
        }
        rows::put(self.txn, &key, &())?;
        self.counters.uncopied += 1;
        Ok(true)
    }

    /// Removes an interval whose blocks are all copied.
    pub(super) fn remove_uncopied(&mut self, added: LogIndex, dropped: LogIndex) -> Result<(), StorageError> {
        if is_uncopied(self.txn.read(), added, dropped)? {
            self.txn.delete(&uncopied_key(added, dropped))?;
            self.counters.uncopied = self.counters.uncopied.checked_sub(1).expect("an uncopied interval is counted");
        }
        Ok(())
    }

    /// Takes an index out of the union, unless an interval contains it. Returns whether the union lacks it then. It reads the intervals that
    /// were dropped since.
    pub fn reach(&mut self, index: LogIndex) -> Result<bool, StorageError> {
        let Some((start, end)) = union_before(self.txn.read(), index)?.filter(|(_, end)| index < *end) else { return Ok(true) };
        let [from, to] = [index, end].map(|dropped| uncopied_key(LogIndex(0), dropped.next()));
        let mut next = end;
        for row in self.txn.read().scan(Space::Local, &from, Some(&to))? {
            let mut reader = KeyReader::new(row?.0, prefix::UNCOPIED)?;
            reader.index()?;
            next = next.min(reader.index()?);
        }
        if plant::is(Plant::GoalSkipsDropped) {
            next = next.max(index.next());
        }
        if next <= index {
            return Ok(false);
        }
        self.txn.delete(&union_key(start))?;
        for (added, dropped) in [(start, index), (next, end)].into_iter().filter(|(added, dropped)| added < dropped) {
            rows::put(self.txn, &union_key(added), &dropped)?;
        }
        Ok(true)
    }

    /// Adds an interval to the union.
    pub(super) fn join(&mut self, mut added: LogIndex, mut dropped: LogIndex) -> Result<(), StorageError> {
        let (from, to, mut joined) = (union_key(LogIndex(0)), union_key(dropped.next()), vec![]);
        // Uses a single scan: in shared state, each further scan would step over the rows that this entry has deleted.
        for row in self.txn.read().scan_back(Space::Local, &from, Some(&to))? {
            let (key, bytes) = row?;
            let end: LogIndex = rows::decode(key, bytes)?;
            if end < added {
                break;
            }
            added = added.min(KeyReader::new(key, prefix::UNCOPIED_UNION)?.index()?);
            dropped = dropped.max(end);
            joined.push(key.to_vec());
        }
        joined.iter().try_for_each(|key| self.txn.delete(key))?;
        rows::put(self.txn, &union_key(added), &dropped)
    }

    /// Forgets intervals that end at or below the committed floor (laws 13, 14), at most [`FORGOTTEN_MAX`]. Intervals left over
    /// do no harm: below the floor data_synced is null.
    pub fn trim_uncopied(&mut self, floor: LogIndex) -> Result<(), StorageError> {
        let end = Key::new(prefix::UNCOPIED).number(floor.0.saturating_add(1)).done();
        let mut forgotten = self.txn.keys(prefix::UNCOPIED, &end, FORGOTTEN_MAX)?;
        self.counters.uncopied = self
            .counters
            .uncopied
            .checked_sub(forgotten.len() as u64)
            .expect("an uncopied interval is counted before it is forgotten");
        forgotten.extend(self.txn.keys(prefix::MISSED, &missed::key_after(floor), FORGOTTEN_MAX)?);
        for row in self.txn.read().scan(Space::Local, prefix::UNCOPIED_UNION, Some(&union_key(floor)))?.take(FORGOTTEN_MAX) {
            let (key, bytes) = row?;
            if rows::decode::<LogIndex>(key, bytes)? <= floor {
                forgotten.push(key.to_vec());
            }
        }
        forgotten.iter().try_for_each(|key| self.txn.delete(key))
    }

    /// After a rewind to `to`: removes the intervals that end beyond it, completely. Their blocks are live again and owed
    /// (law 20).
    pub fn rewind_uncopied(&mut self, to: LogIndex) -> Result<(), StorageError> {
        if plant::is(Plant::MergeIntervals) {
            return self.cut_uncopied(to);
        }
        let beyond = self.txn.delete_range(&Key::new(prefix::UNCOPIED).number(to.0 + 1).done(), &end_of(prefix::UNCOPIED))?;
        self.counters.uncopied =
            self.counters.uncopied.checked_sub(beyond).expect("an uncopied interval is counted before it is forgotten");
        self.txn.delete_range(&missed::key_after(to), &end_of(prefix::MISSED))?;
        if beyond > 0 || ends_after(self.txn.read(), to)? { self.rebuild_union() } else { Ok(()) }
    }

    /// The planted fault: merged intervals cannot be told apart, so a rewind can only cut them.
    fn cut_uncopied(&mut self, to: LogIndex) -> Result<(), StorageError> {
        let cut = uncopied_from(self.txn.read(), LogIndex(0))?;
        self.clear_uncopied()?;
        for (added, dropped) in cut.into_iter().filter(|(added, _)| *added <= to) {
            self.put_uncopied(added, dropped.min(to.next()))?;
        }
        self.rebuild_union()
    }

    fn rebuild_union(&mut self) -> Result<(), StorageError> {
        self.txn.delete_range(prefix::UNCOPIED_UNION, &end_of(prefix::UNCOPIED_UNION))?;
        for (added, dropped) in uncopied_from(self.txn.read(), LogIndex(0))? {
            self.join(added, dropped)?;
        }
        Ok(())
    }

    /// Forgets all intervals, because the bucket or the history was replaced.
    pub fn clear_uncopied(&mut self) -> Result<(), StorageError> {
        self.txn.delete_range(prefix::UNCOPIED, &end_of(prefix::UNCOPIED))?;
        self.txn.delete_range(prefix::UNCOPIED_UNION, &end_of(prefix::UNCOPIED_UNION))?;
        self.txn.delete_range(prefix::MISSED, &end_of(prefix::MISSED))?;
        self.counters.uncopied = 0;
        Ok(())
    }
}
