//! Keeps each top's list of [`crate::anchors`] true (law 43).

use crate::anchors::{Anchors, AnchorsRow, of_top};
use crate::apply::{Apply, Fail};
use crate::inode::Inode;
use crate::kv::StorageError;
use crate::moves::places::onward;
use crate::parts::{ANCHORS, UNANNOUNCED, junctions_at, part_key, top_row};
use crate::plant::{self, MetaFault};
use crate::quotas::delta::Deltas;
use crate::quotas::quota_key;
use crate::row::encode;
use crate::txn::SharedRead;
use crate::waiting::anchored_key;
use farshore_types::quota::QuotaTarget;
use farshore_types::zone::Premise;
use farshore_types::{ErrorKind, Ino, LogIndex};
use std::collections::BTreeSet;

impl Apply<'_> {
    /// To be called when a directory has got or lost a quota or a token.
    pub(in crate::apply) fn anchor_changed(&mut self, directory: Ino) -> Result<(), StorageError> {
        let row = part_key(ANCHORS, directory);
        if self.is_local(directory)? {
            self.announce(directory)?;
        } else if self.txn.bytes(&row)?.is_some() && !Anchors::read(&self.txn)?.contain(&self.txn, directory)? {
            self.txn.delete(&row)?;
        }
        Ok(())
    }

    fn announce(&mut self, directory: Ino) -> Result<(), StorageError> {
        if junctions_at(&self.txn, directory)? > 0 {
            self.txn.put(&part_key(UNANNOUNCED, directory), encode(&self.index))?;
        }
        Ok(())
    }

    pub(in crate::apply) fn announced(&mut self, directory: Ino, since: LogIndex) -> Result<(), Fail> {
        let row = part_key(UNANNOUNCED, directory);
        (self.txn.row(&row)? == Some(since)).then_some(()).ok_or(ErrorKind::Changed)?;
        Ok(self.txn.delete(&row)?)
    }

    pub(in crate::apply) fn anchor_tops(&mut self, after: LogIndex, tops: &[(Ino, Vec<Ino>)]) -> Result<(), Fail> {
        for (top, _) in tops {
            let may_have_moved = self.transfer()?.is_some() || onward(&self.txn, *top)?.is_some();
            if may_have_moved || self.txn.row::<AnchorsRow>(&part_key(ANCHORS, *top))?.is_some_and(|row| row.index > after) {
                return Err(ErrorKind::Changed.into());
            }
        }
        let (known, mut adds_quota) = (Anchors::read(&self.txn)?, false);
        for (top, anchors) in tops {
            if top_row(&self.txn, *top)?.is_none() {
                continue;
            }
            let former = self.set_anchors(*top, anchors)?;
            let is_in_use = !self.has_none(&crate::key::entries(*top))? || !self.has_none(&crate::key::journal_lease(*top))?;
            for anchor in anchors {
                let has_quota = self.txn.bytes(&quota_key(QuotaTarget::Directory(*anchor)))?.is_some();
                adds_quota |= is_in_use && has_quota && !former.contains(anchor);
            }
            self.note_foreign_anchors(&known, anchors)?;
        }
        // A journal may have a lease in such a part, and has reserved nothing from that quota.
        if adds_quota {
            self.recall_all_reservations()?;
            self.notify_recalled()?;
        }
        Ok(())
    }

    /// Gives each of these anchors that lies in another zone the list of those above it.
    pub(in crate::apply) fn note_foreign_anchors(&mut self, known: &Anchors, anchors: &[Ino]) -> Result<(), StorageError> {
        for (at, anchor) in anchors.iter().enumerate() {
            if !self.is_local(*anchor)? && known.contain(&self.txn, *anchor)? {
                self.put_anchors(*anchor, &anchors[at + 1..])?;
            }
        }
        Ok(())
    }

    /// Returns those that the top had before.
    pub(super) fn set_anchors(&mut self, top: Ino, anchors: &[Ino]) -> Result<Vec<Ino>, StorageError> {
        let former = self.replace_anchors(top, anchors)?;
        if former != anchors {
            self.announce(top)?;
        }
        Ok(former)
    }

    /// Deletes the list of a directory that is about to be neither a top nor an anchor of another zone.
    pub(in crate::apply) fn clear_anchors(&mut self, ino: Ino) -> Result<(), StorageError> {
        if self.txn.bytes(&part_key(ANCHORS, ino))?.is_some() {
            self.replace_anchors(ino, &[])?;
            self.txn.delete(&part_key(ANCHORS, ino))?;
        }
        Ok(())
    }

    /// As [`Apply::set_anchors`], if the parts below the top have the right ones already.
    pub(in crate::apply) fn replace_anchors(&mut self, top: Ino, anchors: &[Ino]) -> Result<Vec<Ino>, StorageError> {
        self.settle_usage()?;
        let former = of_top(&self.txn, top)?;
        self.put_anchors(top, anchors)?;
        if former != anchors {
            self.store_usage(&Deltas::of_anchoring(&self.txn, top, &former, anchors)?)?;
        }
        Ok(former)
    }

    /// A removed top keeps its anchors for what was removed from it, until it is purged or comes back as a plain directory.
    pub(in crate::apply) fn forget_anchors(&mut self, ino: Ino, inode: &Inode) -> Result<(), StorageError> {
        if self.header.zones.is_some() && inode.is_directory() { self.delete_all(part_key(ANCHORS, ino)) } else { Ok(()) }
    }

    pub(in crate::apply) fn put_anchors(&mut self, ino: Ino, anchors: &[Ino]) -> Result<(), StorageError> {
        self.txn.put(&part_key(ANCHORS, ino), encode(&AnchorsRow { index: self.index, anchors: anchors.to_vec() }))
    }

    /// Lets the request wait until a top has the anchors of the way up from its future junction.
    pub(super) fn await_anchors(&mut self, top: Ino, way: &[Ino]) -> Result<(), Fail> {
        let anchors = Anchors::read(&self.txn)?.along(&self.txn, way)?;
        // An earlier attempt may have given the top an anchor that it must not keep.
        let attempted = anchored_key(self.waiting_request()?.session).with(&crate::packed::id(top.0));
        if (anchors.is_empty() && self.txn.bytes(&attempted)?.is_none()) || plant::has(MetaFault::UnanchoredTop) {
            return Ok(());
        }
        self.txn.put(&attempted, encode(&()))?;
        self.await_premise(top, Premise::Anchored(anchors))?;
        Ok(self.txn.delete(&attempted)?)
    }

    /// Refuses to take junctions from one way up to another if their tops would need other anchors.
    pub(super) fn check_same_anchors(&self, left: &[Ino], entered: &[Ino]) -> Result<(), Fail> {
        let anchors = Anchors::read(&self.txn)?;
        if plant::has(MetaFault::RenamedPastAnchor) {
            return Ok(());
        }
        if anchors.along(&self.txn, left)? != anchors.along(&self.txn, entered)? {
            return Err(ErrorKind::Unsupported.into());
        }
        for passed in BTreeSet::from_iter(left).symmetric_difference(&BTreeSet::from_iter(entered)) {
            if self.txn.bytes(&part_key(UNANNOUNCED, **passed))?.is_some() {
                return Err(ErrorKind::Leased.into());
            }
        }
        Ok(())
    }
}
