//! What the mount has last learnt about the flags of each inode, from the attributes that passed through it.
//!
//! The kernel asks for an inode's ACL whenever it has refreshed the attributes, and for its capabilities before the next write. Nearly all
//! inodes have neither, and their summaries say so without a query to the cluster.

use farshore_types::{Attr, Ino, InodeFlags, Locked, LogIndex};
use quick_cache::sync::Cache;
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// Most inodes that have a summary. Without one, the mount asks for the attributes.
const SUMMARIES_MAX: usize = 1 << 16;
/// For so long a summary is not replaced by one of an older version, whose answer it has overtaken.
const OVERTAKEN_WITHIN: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug)]
pub(super) struct Summary {
    pub flags: InodeFlags,
    pub version: LogIndex,
    pub mode: u16,
    pub gid: u32,
    /// `None` once another client has changed the inode.
    learnt: Option<Instant>,
}

#[derive(Debug)]
pub(super) struct Summaries {
    of: Cache<Ino, Summary>,
    /// When invalidations were last lost.
    reset: Mutex<Option<Instant>>,
}

impl Default for Summaries {
    fn default() -> Summaries {
        Summaries { of: Cache::new(SUMMARIES_MAX), reset: Mutex::default() }
    }
}

impl Summaries {
    pub fn learn(&self, attr: &Attr) -> Summary {
        if let Some(newer) = self.recent(attr.ino, OVERTAKEN_WITHIN).filter(|known| known.version > attr.version) {
            return newer;
        }
        let Attr { flags, version, mode, gid, .. } = *attr;
        let summary = Summary { flags, version, mode, gid, learnt: Some(Instant::now()) };
        self.of.insert(attr.ino, summary);
        summary
    }

    /// The last summary, however old it is.
    pub fn last(&self, ino: Ino) -> Option<Summary> {
        self.of.get(&ino)
    }

    /// The summary, if it is younger than `age` and no change by another client is known.
    pub fn recent(&self, ino: Ino, age: Duration) -> Option<Summary> {
        self.last(ino)
            .filter(|summary| summary.learnt > *self.reset.locked() && summary.learnt.is_some_and(|at| at.elapsed() < age))
    }

    /// Records that another client has changed the inode.
    pub fn expire(&self, ino: Ino) {
        if let Some(summary) = self.last(ino) {
            self.of.insert(ino, Summary { learnt: None, ..summary });
        }
    }

    /// Records that other clients may have changed any inode.
    pub fn expire_all(&self) {
        *self.reset.locked() = Some(Instant::now());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_types::NodeKind;

    #[test]
    fn a_summary_is_recent_until_its_inode_may_have_changed() {
        let (summaries, ino, long) = (Summaries::default(), Ino(5), Duration::MAX);
        let versions = || [summaries.recent(ino, long), summaries.last(ino)].map(|summary| summary.map(|it| it.version.0));
        let learn = |version| summaries.learn(&Attr { version: LogIndex(version), ..Attr::zero(ino, NodeKind::File) });
        learn(7);
        assert_eq!(versions(), [Some(7), Some(7)]);
        assert!(summaries.recent(ino, Duration::ZERO).is_none());
        summaries.expire(ino);
        assert_eq!(versions(), [None, Some(7)]);
        learn(8);
        summaries.expire_all();
        assert_eq!(versions(), [None, Some(8)]);
        assert_eq!(learn(3).version, LogIndex(3), "another history may have lower versions");
    }
}
