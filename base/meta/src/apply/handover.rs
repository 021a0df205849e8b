//! The entries that hand a volume over to another primary (laws 14, 21, 22).
//!
//! A client may repeat an operation that a failover dropped, under the same sequence; the operation is then not lost. To detect
//! such repeats, the state keeps the last sequence of each session that was open at a failover, even after the session ends,
//! until an operator dismisses the losses.

use super::{Apply, Fail};
use crate::change::Event;
use crate::key::{self, Key};
use crate::kv::{KvRead, Space, StorageError};
use crate::query::session_id;
use crate::row::{Window, decode, encode};
use crate::txn::SharedRead;
use farshore_types::{Epoch, ErrorKind, Freeze, LogIndex, Rank, Sequence, SessionId, Slot};

/// Most expired sessions whose last sequence is kept. The oldest are evicted first.
const EXPIRED_MAX: usize = 1024;

/// Losses of epochs below this rank are dismissed.
pub fn dismissed(kv: &dyn KvRead) -> Result<Rank, StorageError> {
    Ok(dismissal(kv)?.0)
}

/// The rank of [`dismissed`], and the index of the entry that dismissed the losses.
pub fn dismissal(kv: &dyn KvRead) -> Result<(Rank, LogIndex), StorageError> {
    Ok(kv.row(key::DISMISSED)?.unwrap_or_default())
}

/// The last applied sequence of each session that was open at a failover whose losses are not dismissed, and of those that expired last.
pub fn last_sequences(kv: &dyn KvRead) -> Result<Vec<(SessionId, Sequence)>, StorageError> {
    let all = Key::tag(key::SURVIVOR_TAG);
    let mut found = vec![];
    for row in kv.scan(Space::Shared, &all, Some(&all.end()))? {
        let (key, value) = row?;
        let session = session_id(key)?;
        let open: Option<Window> = kv.row(&key::window(session))?;
        found.push((session, open.map_or(decode(key, value)?, |window| window.high)));
    }
    let expired = Key::tag(key::EXPIRED_TAG);
    for row in kv.scan(Space::Shared, &expired, Some(&expired.end()))? {
        let (key, value) = row?;
        found.push(decode(key, value)?);
    }
    found.sort_unstable();
    found.dedup();
    Ok(found)
}

impl Apply<'_> {
    pub(super) fn start(&mut self, epoch: Epoch, slot: Slot) -> Result<(), Fail> {
        // A new zone begins in the volume's first epoch, whose cluster may have left long ago.
        let is_new_zone = self.header.zones.is_some() && self.volume.is_none();
        if self.header.lineage.head().is_some() && !is_new_zone && epoch.parent.cluster != epoch.id.cluster {
            self.roster_add(epoch.parent.cluster)?;
        }
        if epoch.failovers > self.header.lineage.rank().failovers {
            let windows = Key::tag(key::WINDOW_TAG);
            for window in self.txn.keys(&windows, &windows.end())? {
                self.txn.put(&key::survivor(session_id(&window)?), encode(&Sequence(0)))?;
            }
            self.note_loans_at_failover(&epoch)?;
        }
        self.header.lineage.0.push(epoch);
        self.header.slots.push((slot, self.header.next_slice));
        self.header.slot = slot;
        self.header.frozen = None;
        self.begin_cut();
        self.txn.put(key::LINEAGE, self.header.lineage_row())?;
        self.event(Event::Lineage(self.header.lineage.clone()));
        Ok(())
    }

    /// Freezes the volume for a switchover. Refuses a target that is the primary itself or is retired: no cluster would decide
    /// that attempt.
    pub(super) fn freeze(&mut self, freeze: Freeze) -> Result<(), Fail> {
        let has_left = self.volume.as_ref().is_some_and(|volume| volume.is_retired(freeze.to));
        if has_left || freeze.to == self.header.lineage.head_id().cluster {
            return Err(ErrorKind::InvalidArgument.into());
        }
        self.header.frozen = Some(freeze);
        self.begin_cut();
        self.event(Event::Frozen);
        Ok(())
    }

    /// Saves the last sequence of a session that was open at a failover. Call this before the session's window is removed.
    pub(super) fn keep_last_sequence(&mut self, session: SessionId) -> Result<(), StorageError> {
        let key = key::survivor(session);
        if self.txn.bytes(&key)?.is_some()
            && let Some(window) = self.txn.row::<Window>(&key::window(session))?
        {
            self.txn.put(&key, encode(&window.high))?;
        }
        Ok(())
    }

    /// Ends a silent session, and keeps its last sequence if replies are unacknowledged. The client may have moved to a rival
    /// primary and repeated those requests there. A failover back to this history needs the sequence to recognise the repeats.
    pub(super) fn expire(&mut self, session: SessionId) -> Result<(), Fail> {
        let window: Option<Window> = self.txn.row(&key::window(session))?;
        self.end_session(session)?;
        if let Some(window) = window.filter(|window| window.high > window.acknowledged) {
            let all = Key::tag(key::EXPIRED_TAG);
            for oldest in self.txn.keys(&all, &all.end())?.iter().rev().skip(EXPIRED_MAX - 1) {
                self.txn.delete(oldest)?;
            }
            self.txn.put(&all.with(&self.index.0.to_be_bytes()), encode(&(session, window.high)))?;
        }
        Ok(())
    }

    pub(super) fn dismiss_losses(&mut self) -> Result<(), StorageError> {
        self.delete_all(Key::tag(key::SURVIVOR_TAG))?;
        self.txn.put(key::DISMISSED, encode(&(self.header.lineage.rank(), self.index)))
    }
}
