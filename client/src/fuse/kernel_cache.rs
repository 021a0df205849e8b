//! Records what the kernel may have cached of each inode through one mount, and decides whether it may keep it.
//!
//! The kernel keeps names and attributes for a set time, and pages until they are invalidated. An open compares the
//! leader's version of the file with the versions that the kernel was sent (close-to-open).

use super::summaries::Summaries;
use farshore_types::{Attr, Ino, Locked, LogIndex};
use quick_cache::sync::Cache;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard};

/// The page versions of at least so many inodes are remembered.
const PAGES_MIN: usize = 1 << 16;
/// Most inodes whose last attributes are remembered. Without an entry, an open refreshes the kernel's attributes needlessly, and
/// an inode that another client removes while it is used here cannot be shown any more.
const ATTRIBUTES_MAX: usize = 1 << 16;

#[derive(Debug)]
struct Pages {
    version: LogIndex,
    opens: u32,
}

/// The kernel's caches, as far as this client has filled them.
#[derive(Debug)]
pub(super) struct KernelCache {
    /// The version of each file from which the kernel's pages may come.
    pages: Mutex<BTreeMap<Ino, Pages>>,
    /// At so many, closed files are forgotten, and the kernel drops their pages at their next open.
    pages_max: usize,
    /// The attributes that the kernel was sent last. Entries may be evicted.
    attributes: Cache<Ino, Attr>,
    pub summaries: Summaries,
}

impl KernelCache {
    /// The records of a mount whose metadata cache takes so many files.
    pub fn new(files: usize) -> Self {
        let (pages_max, attributes) = (files.max(PAGES_MIN), Cache::new(ATTRIBUTES_MAX));
        KernelCache { pages: Mutex::default(), pages_max, attributes, summaries: Summaries::default() }
    }

    fn pages(&self) -> MutexGuard<'_, BTreeMap<Ino, Pages>> {
        self.pages.locked()
    }

    /// Records an open of a file at this version. Returns whether the kernel may keep its pages, which is so if they
    /// have the same version.
    pub fn open(&self, ino: Ino, version: LogIndex) -> bool {
        let mut pages = self.pages();
        if pages.len() >= self.pages_max && !pages.contains_key(&ino) {
            pages.retain(|_, file| file.opens > 0);
        }
        let file = pages.entry(ino).or_insert(Pages { version: LogIndex(0), opens: 0 });
        let same = file.version == version;
        file.version = version;
        file.opens += 1;
        same
    }

    /// Records that one handle of a file was closed.
    pub fn close(&self, ino: Ino) {
        if let Some(file) = self.pages().get_mut(&ino) {
            assert!(file.opens > 0, "a file is closed as often as it was opened");
            file.opens -= 1;
        }
    }

    /// Records a write that has bypassed the kernel's pages, so that the next open drops them. Returns whether the file is open through
    /// another handle too, which may read them before that.
    pub fn bypassed(&self, ino: Ino) -> bool {
        self.pages().get_mut(&ino).is_some_and(|file| {
            file.version = LogIndex(0);
            file.opens > 1
        })
    }

    /// Whether this mount has the file open.
    pub fn is_open(&self, ino: Ino) -> bool {
        self.pages().get(&ino).is_some_and(|file| file.opens > 0)
    }

    /// Forgets the versions of all pages, so that the kernel drops a file's pages at its next open. Returns the inodes
    /// that the kernel may show without an open.
    pub fn reset(&self) -> BTreeSet<Ino> {
        self.summaries.expire_all();
        let mut pages = self.pages();
        let inodes = pages
            .iter()
            .filter(|(ino, file)| file.opens > 0 || self.attributes.contains_key(*ino))
            .map(|(ino, _)| *ino)
            .collect();
        pages.retain(|_, file| {
            file.version = LogIndex(0);
            file.opens > 0
        });
        inodes
    }

    /// Records that the kernel is sent these attributes.
    pub fn attributes_sent(&self, attr: &Attr) {
        self.attributes.insert(attr.ino, attr.clone());
        self.summaries.learn(attr);
    }

    /// The attributes that the kernel was sent last.
    pub fn last_attributes(&self, ino: Ino) -> Option<Attr> {
        self.attributes.get(&ino)
    }

    /// Whether the kernel's attributes of an inode, if it has any, certainly have this version.
    pub fn has_attributes_of(&self, ino: Ino, version: LogIndex) -> bool {
        self.last_attributes(ino).is_some_and(|attr| attr.version == version)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_types::NodeKind;

    #[test]
    fn pages_are_kept_only_while_the_version_stands_still() {
        let kernel = KernelCache::new(0);
        assert!(!kernel.open(Ino(5), LogIndex(3)), "nothing is known of a first open");
        assert!(kernel.open(Ino(5), LogIndex(3)));
        assert!(!kernel.open(Ino(5), LogIndex(4)), "another client wrote");
        for _ in 0..3 {
            assert!(kernel.is_open(Ino(5)));
            kernel.close(Ino(5));
        }
        assert!(!kernel.is_open(Ino(5)));
        assert!(kernel.open(Ino(5), LogIndex(4)), "a closed file is remembered");
    }

    #[test]
    fn a_reset_names_what_the_kernel_may_hold_and_trusts_none_of_it_again() {
        let kernel = KernelCache::new(0);
        kernel.open(Ino(1), LogIndex(3));
        kernel.open(Ino(2), LogIndex(3));
        kernel.close(Ino(2));
        kernel.attributes_sent(&Attr::zero(Ino(2), NodeKind::File));
        assert_eq!(kernel.reset(), BTreeSet::from([Ino(1), Ino(2)]));
        assert!(!kernel.open(Ino(1), LogIndex(3)));
        assert!(!kernel.open(Ino(2), LogIndex(3)));
        assert!(kernel.is_open(Ino(1)));
    }

    #[test]
    fn law_27_at_the_bound_closed_files_are_forgotten_and_open_ones_are_not() {
        let kernel = KernelCache::new(0);
        kernel.open(Ino(1), LogIndex(3));
        for ino in 2..PAGES_MIN as u64 + 2 {
            kernel.open(Ino(ino), LogIndex(3));
            kernel.close(Ino(ino));
        }
        assert!(kernel.pages().len() <= PAGES_MIN);
        assert!(kernel.is_open(Ino(1)));
        assert!(!kernel.open(Ino(2), LogIndex(3)));
    }

    #[test]
    fn law_27_the_last_attributes_of_so_many_inodes_are_known() {
        let kernel = KernelCache::new(0);
        let attr = |ino, version| Attr { version: LogIndex(version), ..Attr::zero(Ino(ino), NodeKind::File) };
        assert!(!kernel.has_attributes_of(Ino(7), LogIndex(1)));
        kernel.attributes_sent(&attr(7, 1));
        assert!(kernel.has_attributes_of(Ino(7), LogIndex(1)) && !kernel.has_attributes_of(Ino(7), LogIndex(2)));
        kernel.attributes_sent(&attr(7, 2));
        assert_eq!(kernel.last_attributes(Ino(7)), Some(attr(7, 2)));
        (0..2 * ATTRIBUTES_MAX as u64).for_each(|ino| kernel.attributes_sent(&attr(ino, 1)));
        assert!(kernel.attributes.len() <= ATTRIBUTES_MAX);
    }
}
