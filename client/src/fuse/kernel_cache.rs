//! Records what the kernel may have cached of each inode through one mount, and decides whether it may keep it.
//!
//! The kernel keeps names and attributes for a set time, and pages until they are invalidated. An open compares the leader's version of the
//! file with all versions that the kernel may have (close-to-open). A version stops counting only when its invalidation is complete.

use super::access::KernelAccess;
use super::changes::{ChangeOrder, Stamp, Subject};
use super::kernel_names::KernelNames;
use super::summaries::Summaries;
use farshore_types::{Attr, Ino, Locked, LogIndex, NodeKind};
use quick_cache::unsync::Cache;
use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU64;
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
    /// Set while the kernel may still have pages of an older version.
    pending: Option<PageDrop>,
}

/// Names one change of a file's version, for which the kernel must drop its pages.
pub(super) type PageDrop = NonZeroU64;

#[derive(Clone, Debug)]
struct SentAttributes {
    attr: Attr,
    /// Whether the kernel has no attributes of another version. Of two answers it may keep the one that was sent first.
    is_alone: bool,
}

/// The kernel's caches, as far as this client has filled them.
#[derive(Debug)]
pub(super) struct KernelCache {
    /// The version of each file from which the kernel's pages may come.
    pages: Mutex<BTreeMap<Ino, Pages>>,
    /// At so many, closed files are forgotten, and the kernel drops their pages at their next open.
    pages_max: usize,
    /// The attributes that the kernel was sent last. Entries may be evicted.
    attributes: Mutex<Cache<Ino, SentAttributes>>,
    pub names: KernelNames,
    pub access: KernelAccess,
    pub changes: ChangeOrder,
    pub summaries: Summaries,
}

impl KernelCache {
    /// The records of a mount whose metadata cache takes so many files.
    pub fn new(files: usize) -> Self {
        let (pages_max, attributes) = (files.max(PAGES_MIN), Mutex::new(Cache::new(ATTRIBUTES_MAX)));
        let (pages, names, access, changes, summaries) = Default::default();
        KernelCache { pages, pages_max, attributes, names, access, changes, summaries }
    }

    fn pages(&self) -> MutexGuard<'_, BTreeMap<Ino, Pages>> {
        self.pages.locked()
    }

    /// Records an open of a file at this version. Returns `None` if the kernel may keep its pages. Otherwise the kernel must drop them
    /// when it gets the answer, and so must all further opens until [`KernelCache::dropped`] is called.
    pub fn open(&self, ino: Ino, version: LogIndex) -> Option<PageDrop> {
        let mut pages = self.pages();
        if pages.len() >= self.pages_max && !pages.contains_key(&ino) {
            pages.retain(|_, file| file.opens > 0);
        }
        let file = pages.entry(ino).or_insert(Pages { version: LogIndex(0), opens: 0, pending: None });
        if std::mem::replace(&mut file.version, version) != version {
            file.pending = PageDrop::new(self.changes.next());
        }
        file.opens += 1;
        file.pending
    }

    /// Records that the kernel has dropped a file's pages.
    pub fn dropped(&self, ino: Ino, drop: PageDrop) {
        if let Some(file) = self.pages().get_mut(&ino) {
            file.pending.take_if(|pending| *pending == drop);
        }
    }

    /// `false` if the kernel uses no page of the file before it has dropped them all at an open.
    pub fn may_have_pages(&self, ino: Ino) -> bool {
        self.pages().contains_key(&ino)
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
        let (mut pages, attributes) = (self.pages(), self.attributes.locked());
        let inodes =
            pages.iter().filter(|(ino, file)| file.opens > 0 || attributes.contains_key(*ino)).map(|(ino, _)| *ino).collect();
        pages.retain(|_, file| {
            file.version = LogIndex(0);
            file.opens > 0
        });
        inodes
    }

    /// Records that an inode's attributes have changed, so that the answers to earlier queries are too old.
    pub fn changed(&self, ino: Ino) {
        self.changes.record(Subject::Inode(ino));
    }

    /// The same for a name, and for the attributes of its directory.
    pub fn name_changed(&self, parent: Ino, name: &[u8]) {
        self.changes.record(Subject::Name(parent, name));
        self.changed(parent);
    }

    /// Records that the kernel may cache these attributes, which were asked for at `since`. Returns `false` if it may not, because the
    /// answer was overtaken.
    pub fn send_attributes(&self, attr: &Attr, since: Stamp) -> bool {
        let is_unchanged = |subject| self.changes.is_unchanged(subject, since);
        let mut attributes = self.attributes.locked();
        let last = attributes.get(&attr.ino);
        let has_other_names = attr.nlink > 1 && attr.kind != NodeKind::Directory;
        let is_current = is_unchanged(Subject::Inode(attr.ino))
            && (!has_other_names || is_unchanged(Subject::LinkCounts))
            && (is_unchanged(Subject::SentAttributes(attr.ino)) || last.is_some_and(|last| last.attr == *attr));
        if is_current {
            let is_alone = last.is_none_or(|last| last.is_alone && last.attr.version == attr.version);
            attributes.insert(attr.ino, SentAttributes { attr: attr.clone(), is_alone });
            self.changes.record(Subject::SentAttributes(attr.ino));
        }
        is_current
    }

    /// Records that the kernel has dropped an inode's attributes after `since`, for an open that has found these.
    pub fn attributes_dropped(&self, attr: &Attr, since: Stamp) {
        let mut attributes = self.attributes.locked();
        if self.changes.is_unchanged(Subject::SentAttributes(attr.ino), since) {
            attributes.insert(attr.ino, SentAttributes { attr: attr.clone(), is_alone: true });
        }
    }

    /// The attributes that the kernel was sent last.
    pub fn last_attributes(&self, ino: Ino) -> Option<Attr> {
        self.attributes.locked().get(&ino).map(|sent| sent.attr.clone())
    }

    /// Whether the kernel's attributes of an inode, if it has any, certainly have this version.
    pub fn has_attributes_of(&self, ino: Ino, version: LogIndex) -> bool {
        self.attributes.locked().get(&ino).is_some_and(|sent| sent.is_alone && sent.attr.version == version)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn attr(ino: u64, version: u64) -> Attr {
        Attr { version: LogIndex(version), ..Attr::zero(Ino(ino), NodeKind::File) }
    }

    fn send(kernel: &KernelCache, attr: &Attr) {
        assert!(kernel.send_attributes(attr, kernel.changes.stamp()));
    }

    /// Completes an open, and returns whether the kernel has kept its pages.
    fn keeps(kernel: &KernelCache, ino: u64, version: u64) -> bool {
        kernel.open(Ino(ino), LogIndex(version)).inspect(|drop| kernel.dropped(Ino(ino), *drop)).is_none()
    }

    #[test]
    fn pages_are_kept_only_while_the_version_stands_still() {
        let kernel = KernelCache::new(0);
        assert!(!keeps(&kernel, 5, 3), "nothing is known of a first open");
        assert!(keeps(&kernel, 5, 3));
        assert!(!keeps(&kernel, 5, 4), "another client wrote");
        for _ in 0..3 {
            assert!(kernel.is_open(Ino(5)));
            kernel.close(Ino(5));
        }
        assert!(!kernel.is_open(Ino(5)));
        assert!(keeps(&kernel, 5, 4), "a closed file is remembered");
    }

    #[test]
    fn law_29_every_open_drops_the_pages_until_one_has_done_so_for_the_present_version() {
        let kernel = KernelCache::new(0);
        let earlier = kernel.open(Ino(5), LogIndex(3)).unwrap();
        assert!(kernel.open(Ino(5), LogIndex(4)).is_some(), "this one is interrupted, or its caller has not run yet");
        kernel.dropped(Ino(5), earlier);
        assert!(!keeps(&kernel, 5, 4));
        assert!(keeps(&kernel, 5, 4));
    }

    #[test]
    fn law_29_overtaken_attributes_are_not_cached() {
        let kernel = KernelCache::new(0);
        let slow = kernel.changes.stamp();
        send(&kernel, &attr(7, 2));
        assert!(!kernel.send_attributes(&attr(7, 1), slow), "a later answer has shown another version");
        assert!(kernel.send_attributes(&attr(7, 2), slow), "equal answers do not overtake each other");
        kernel.changed(Ino(7));
        assert!(!kernel.send_attributes(&attr(7, 2), slow), "a buffered write keeps the version");
        let slow = kernel.changes.stamp();
        kernel.changes.record(Subject::LinkCounts);
        assert!(!kernel.send_attributes(&Attr { nlink: 2, ..attr(8, 1) }, slow));
    }

    #[test]
    fn law_29_an_older_version_counts_until_its_invalidation_is_complete() {
        let kernel = KernelCache::new(0);
        assert!(!kernel.has_attributes_of(Ino(7), LogIndex(1)));
        send(&kernel, &attr(7, 1));
        assert!(kernel.has_attributes_of(Ino(7), LogIndex(1)) && !kernel.has_attributes_of(Ino(7), LogIndex(2)));
        let before = kernel.changes.stamp();
        send(&kernel, &attr(7, 2));
        kernel.attributes_dropped(&attr(7, 2), before);
        assert!(!kernel.has_attributes_of(Ino(7), LogIndex(2)));
        kernel.attributes_dropped(&attr(7, 2), kernel.changes.stamp());
        assert!(kernel.has_attributes_of(Ino(7), LogIndex(2)));
    }

    #[test]
    fn a_reset_names_what_the_kernel_may_hold_and_trusts_none_of_it_again() {
        let kernel = KernelCache::new(0);
        keeps(&kernel, 1, 3);
        keeps(&kernel, 2, 3);
        kernel.close(Ino(2));
        send(&kernel, &attr(2, 3));
        assert_eq!(kernel.reset(), BTreeSet::from([Ino(1), Ino(2)]));
        assert!(!keeps(&kernel, 1, 3));
        assert!(!keeps(&kernel, 2, 3));
        assert!(kernel.is_open(Ino(1)));
    }

    #[test]
    fn law_27_at_the_bound_closed_files_are_forgotten_and_open_ones_are_not() {
        let kernel = KernelCache::new(0);
        keeps(&kernel, 1, 3);
        for ino in 2..PAGES_MIN as u64 + 2 {
            keeps(&kernel, ino, 3);
            kernel.close(Ino(ino));
        }
        assert!(kernel.pages().len() <= PAGES_MIN);
        assert!(kernel.is_open(Ino(1)));
        assert!(!keeps(&kernel, 2, 3));
    }

    #[test]
    fn law_27_the_last_attributes_of_so_many_inodes_are_known() {
        let kernel = KernelCache::new(0);
        (0..2 * ATTRIBUTES_MAX as u64).for_each(|ino| send(&kernel, &attr(ino, 1)));
        assert!(kernel.attributes.locked().len() <= ATTRIBUTES_MAX);
        send(&kernel, &attr(7, 2));
        assert_eq!(kernel.last_attributes(Ino(7)), Some(attr(7, 2)));
    }
}
