//! Inodes without a name that the kernel still uses: a working directory that was removed, a pipe, a file that was opened with `O_PATH`.
//!
//! The cluster keeps an unlinked inode only while a client has it open for reading or writing, and does not know of other uses. So the
//! mount keeps the attributes that an inode had when it lost its last name, until the kernel forgets the inode. If another client has
//! removed the inode, the mount keeps the attributes that it last sent to the kernel.
//!
//! Attributes are enough: a removed directory is empty, and nothing can be created in it. The kernel enforces that if this mount has
//! removed the directory, and otherwise the cluster does.

use crate::volume::SetAttr;
use farshore_types::{Attr, Ino, Locked};
use std::collections::BTreeMap;
use std::sync::Mutex;

/// Most inodes that are kept. At the limit the one with the lowest number goes, and answers ESTALE from then on (law 27).
const REMOVED_MAX: usize = 1 << 14;

#[derive(Debug, Default)]
pub(super) struct Removed(Mutex<BTreeMap<Ino, Attr>>);

impl Removed {
    /// Keeps an inode. Must be called before the removal is answered, since the kernel may forget the inode right after that.
    pub fn keep(&self, attr: Attr) {
        let mut removed = self.0.locked();
        removed.insert(attr.ino, attr);
        if removed.len() > REMOVED_MAX {
            removed.pop_first();
        }
    }

    pub fn attr(&self, ino: Ino) -> Option<Attr> {
        self.0.locked().get(&ino).cloned()
    }

    pub fn all(&self) -> Vec<Attr> {
        self.0.locked().values().cloned().collect()
    }

    /// Changes attributes, but not the length, since the content is gone. Nobody but this mount sees the change.
    pub fn change(&self, ino: Ino, change: SetAttr) -> Option<Attr> {
        let mut removed = self.0.locked();
        let attr = removed.get_mut(&ino).filter(|_| change.size.is_none())?;
        change.over(attr);
        Some(attr.clone())
    }

    /// Forgets an inode, which the kernel no longer uses.
    pub fn forget(&self, ino: Ino) {
        self.0.locked().remove(&ino);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_types::NodeKind;

    fn directory(ino: u64) -> Attr {
        Attr { nlink: 0, ..Attr::zero(Ino(ino), NodeKind::Directory) }
    }

    #[test]
    fn a_removed_inode_answers_until_the_kernel_forgets_it() {
        let removed = Removed::default();
        removed.keep(directory(5));
        assert_eq!(removed.attr(Ino(5)), Some(directory(5)));
        let changed = removed.change(Ino(5), SetAttr { mode: Some(0o700), ..SetAttr::default() });
        assert_eq!(changed.map(|attr| attr.mode), Some(0o700));
        assert_eq!(removed.attr(Ino(5)).map(|attr| attr.mode), Some(0o700));
        removed.forget(Ino(5));
        assert_eq!((removed.attr(Ino(5)), removed.change(Ino(5), SetAttr::default())), (None, None));
    }

    #[test]
    fn law_27_removed_inodes_are_bounded() {
        let removed = Removed::default();
        (0..=REMOVED_MAX as u64).for_each(|ino| removed.keep(directory(ino)));
        assert_eq!((removed.attr(Ino(0)), removed.attr(Ino(1))), (None, Some(directory(1))));
    }
}
