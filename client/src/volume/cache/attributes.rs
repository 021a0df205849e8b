//! Attributes of one inode, as the cluster has answered them, and how long they may be used.

use super::changes::ChangeSeq;
use farshore_types::{Attr, InodeFlags, LogIndex};
use std::time::Instant;

/// A lower bound for the index of the entry that has last changed an inode, in its present zone.
pub(crate) fn changed_at(attr: &Attr) -> LogIndex {
    if attr.flags.has_any(InodeFlags::MOVED) { LogIndex(1) } else { attr.version }
}

/// How long attributes may be used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Validity {
    /// Other clients have changed the inode, or may have. The client must ask the cluster before the next use.
    #[default]
    Expired,
    /// An invalidation may have crossed the answer. Programs may be shown the attributes until this time, but reads and
    /// appends may not rely on them.
    Until(Instant),
    /// Usable until the next invalidation, which the client will receive.
    UntilInvalidated,
}

#[derive(Debug, Default)]
pub(super) struct Attributes {
    attr: Option<Attr>,
    /// A lower bound for the index of the state that the attributes come from.
    as_of: LogIndex,
    validity: Validity,
    /// The last change. Answers to earlier queries are too old.
    changed: ChangeSeq,
}

impl Attributes {
    pub fn get(&self) -> Option<&Attr> {
        self.attr.as_ref()
    }

    pub fn as_of(&self) -> LogIndex {
        self.as_of
    }

    /// Whether reads and appends may rely on the attributes.
    pub fn is_current(&self) -> bool {
        self.validity == Validity::UntilInvalidated
    }

    /// Whether the attributes may be shown to programs.
    pub fn is_valid_at(&self, now: Instant) -> bool {
        match self.validity {
            Validity::Expired => false,
            Validity::Until(end) => now <= end,
            Validity::UntilInvalidated => true,
        }
    }

    pub fn is_unchanged_since(&self, since: ChangeSeq) -> bool {
        self.changed <= since
    }

    pub fn set(&mut self, attr: Attr, as_of: LogIndex, validity: Validity) {
        (self.attr, self.as_of, self.validity) = (Some(attr), as_of, validity);
    }

    /// Stores the attributes after a change by this client. Keeps the validity: an invalidation for a newer change by
    /// another client may have arrived before this answer.
    pub fn update(&mut self, attr: Attr, as_of: LogIndex) {
        self.set(attr, as_of, self.validity);
    }

    /// Records a change. Answers to earlier queries are too old.
    pub fn changed(&mut self, at: ChangeSeq) {
        self.changed = at;
    }

    pub fn expire(&mut self, at: ChangeSeq) {
        self.changed(at);
        self.validity = Validity::Expired;
    }

    /// Lets the next answer replace these attributes, even if its version is lower, as it may be in another history.
    pub fn forget_version(&mut self) {
        if let Some(attr) = &mut self.attr {
            attr.version = LogIndex(0);
        }
    }

    pub fn discard(&mut self, at: ChangeSeq) {
        self.expire(at);
        self.attr = None;
    }
}
