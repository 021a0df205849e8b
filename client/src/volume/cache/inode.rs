//! The cached state of an open inode: its attributes, and the slices of its chunks.

use super::CONTACT_AGE_MAX;
use super::attributes::{Attributes, Validity};
use super::changes::ChangeSeq;
use farshore_types::{Attr, ExtentView, LogIndex};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

/// Most chunks of one inode whose slices are cached. At the limit all are forgotten (law 27).
pub(super) const CHUNKS_MAX: usize = 1024;

#[derive(Debug, Default)]
pub(super) struct CachedInode {
    pub attributes: Attributes,
    slices: BTreeMap<u32, Arc<[ExtentView]>>,
    /// The version in the last answer to an operation on names.
    named: Option<LogIndex>,
}

impl CachedInode {
    /// The version of the file, if no other client has changed it since the cluster has answered.
    pub fn current_version(&self) -> Option<LogIndex> {
        self.version().filter(|_| self.attributes.is_current())
    }

    fn version(&self) -> Option<LogIndex> {
        self.attributes.get().map(|attr| attr.version)
    }

    /// Takes the cluster's answer to a query that was sent at `since`.
    pub fn answered(&mut self, attr: &Attr, as_of: LogIndex, since: ChangeSeq, at: ChangeSeq, now: Instant) {
        let before = self.version().unwrap_or_default();
        if attr.version < before {
            return;
        }
        let crossed = !self.attributes.is_unchanged_since(since);
        let validity = if crossed { Validity::Until(now + CONTACT_AGE_MAX) } else { Validity::UntilInvalidated };
        self.attributes.set(attr.clone(), as_of, validity);
        if attr.version > before {
            self.slices.clear();
            self.attributes.changed(at);
        }
    }

    /// Takes the attributes in the answer that created the inode. They are valid only briefly, since the cache did not
    /// record changes by other clients before the inode was open here.
    pub fn created(&mut self, attr: &Attr, as_of: LogIndex, now: Instant) {
        if self.attributes.get().is_none() {
            self.attributes.set(attr.clone(), as_of, Validity::Until(now + CONTACT_AGE_MAX));
        }
    }

    /// Takes the attributes of a file that this client has created and the cluster does not know yet. No other client
    /// can change it.
    pub fn created_locally(&mut self, attr: &Attr) {
        self.attributes.set(attr.clone(), LogIndex(u64::MAX), Validity::UntilInvalidated);
    }

    /// Takes the cluster's answer to the creation of a file that this client had created locally. The answer to a
    /// commit in the same log entry may have arrived first. It has the same version and is newer, so it stays.
    pub fn created_at_cluster(&mut self, attr: &Attr, as_of: LogIndex, at: ChangeSeq) {
        if self.version().is_none_or(|before| before < attr.version) {
            self.attributes.update(attr.clone(), as_of);
            self.attributes.changed(at);
        }
    }

    /// Takes the attributes after a commit by this client. The commits of one inode are answered in their order.
    pub fn committed(&mut self, attr: &Attr, as_of: LogIndex, at: ChangeSeq) {
        if self.version().is_none_or(|before| before <= attr.version) {
            self.attributes.update(attr.clone(), as_of);
        }
        if self.named == Some(attr.version) {
            self.attributes.expire(at);
        }
        self.attributes.changed(at);
        self.slices.clear();
    }

    /// Takes the attributes after an operation on names. It may share its log entry, and so its version, with a commit or with another such
    /// operation. Either may have been applied last, so the cluster must be asked again. Until then the commit's length counts.
    pub fn named(&mut self, attr: &Attr, as_of: LogIndex, at: ChangeSeq) {
        if self.version() == Some(attr.version) {
            self.invalidated(at);
        } else {
            self.committed(attr, as_of, at);
        }
        self.named = self.named.max(Some(attr.version));
    }

    /// Another client has merged extents of the file, which keeps its version and has other slices now.
    pub fn merged(&mut self, at: ChangeSeq) {
        self.attributes.changed(at);
        self.slices.clear();
    }

    /// Another client has changed the inode.
    pub fn invalidated(&mut self, at: ChangeSeq) {
        self.attributes.expire(at);
        self.slices.clear();
    }

    pub fn slices(&self, chunk: u32) -> Option<Arc<[ExtentView]>> {
        self.slices.get(&chunk).filter(|_| self.attributes.is_current()).cloned()
    }

    /// Takes the cluster's answer to a query that was sent at `since`. Returns whether it belongs to the current version.
    pub fn slices_answered(&mut self, chunk: u32, slices: Arc<[ExtentView]>, since: ChangeSeq) -> bool {
        let is_current = self.attributes.is_current() && self.attributes.is_unchanged_since(since);
        if is_current {
            if self.slices.len() >= CHUNKS_MAX {
                self.slices.clear();
            }
            self.slices.insert(chunk, slices);
        }
        is_current
    }

    /// Invalidates everything, since it may come from another history. The length stays, for an append that has already
    /// asked for it and waits for buffer space.
    pub fn discard(&mut self, at: ChangeSeq) {
        self.attributes.expire(at);
        self.attributes.forget_version();
        self.slices.clear();
    }
}
