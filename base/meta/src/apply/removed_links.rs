//! Remembers and forgets the names that were removed while their inodes had others. [`crate::removed_links`] describes the rows.

use super::Apply;
use crate::kv::StorageError;
use crate::removed_links::{LinkRow, all, count_key, counts, cursor_of, rows_at};
use crate::row::{decode, encode};
use crate::trash::{Origin, origin};
use crate::txn::SharedRead;
use farshore_types::trash::{REMOVED_LINKS_SINCE, TrashCursor};
use farshore_types::{Ino, LogTime};
use std::ops::RangeInclusive;

impl Apply<'_> {
    pub(super) fn remember_link(&mut self, removed: TrashCursor, link: &LinkRow) -> Result<(), StorageError> {
        if self.header.version < REMOVED_LINKS_SINCE {
            return Ok(());
        }
        let counter = count_key(removed.ino, link.parent);
        let count: u64 = self.txn.row(&counter)?.unwrap_or_default();
        let mut number = count;
        while !self.txn.put_absent(&rows_at(removed).with(&number.to_be_bytes()), encode(link))? {
            number += 1;
        }
        self.txn.put(&counter, encode(&(count + 1)))
    }

    /// Prepares the move of an inode out of the trash. If it had several names, and goes to another than its last one, that one becomes a
    /// removed link. So two trees that shared the file can both be restored.
    pub(super) fn remember_last_name(&mut self, ino: Ino, new: (Ino, &[u8])) -> Result<(), StorageError> {
        if self.has_none(&counts(ino))? {
            return Ok(());
        }
        let Origin { time, parent, name, .. } = origin(&self.txn, ino)?;
        if (parent, name.as_slice()) == new {
            return Ok(());
        }
        let changed = self.named_inode(ino)?.ctime;
        self.remember_link(TrashCursor { time, ino }, &LinkRow { parent, name, changed })
    }

    /// Forgets the links that were removed at these times, until the budget is spent. Returns whether none of them is left.
    pub(super) fn forget_links(&mut self, times: RangeInclusive<LogTime>) -> Result<bool, StorageError> {
        let from = rows_at(TrashCursor { time: *times.start(), ino: Ino(0) });
        loop {
            let first = self
                .txn
                .rows(&from, &all().end())?
                .next()
                .transpose()?
                .map(|(key, value)| (key.to_vec(), decode::<LinkRow>(key, value)));
            let Some((key, link)) = first else { return Ok(true) };
            let TrashCursor { time, ino } = cursor_of(&key)?;
            if !times.contains(&time) || self.budget == 0 {
                return Ok(!times.contains(&time));
            }
            self.txn.delete(&key)?;
            let counter = count_key(ino, link?.parent);
            match self.txn.row::<u64>(&counter)? {
                Some(count @ 2..) => self.txn.put(&counter, encode(&(count - 1)))?,
                _ => self.txn.delete(&counter)?,
            }
            self.spend(1);
        }
    }
}
