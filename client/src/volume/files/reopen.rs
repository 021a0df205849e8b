//! Opens a file that this client holds open already, without a query. Only a mount with an open cache does so (law 29).

use super::{FileHandle, OpenFlags};
use crate::volume::Volume;
use farshore_types::Attr;

impl Volume {
    /// The attributes with which the file can be opened again. `None` if only the leader can say what the file is now: another client
    /// has changed it, it has lost its last name, or the caches were dropped.
    pub(crate) fn reopenable(&self, held: &FileHandle) -> Option<Attr> {
        self.valid(held).ok()?;
        self.cache().content_attributes(held.ino(), self.cache_time(held.ino())).filter(|attr| attr.nlink > 0)
    }

    /// Another handle of the same file, for reading. The caller must not release `held` during this call.
    pub(crate) fn reopen(&self, held: &FileHandle) -> Option<(FileHandle, Attr)> {
        let (ino, attr) = (held.ino(), self.reopenable(held)?);
        let (inode, history) = (self.open.enter(ino), self.session.count_open(ino));
        if history != held.0.history {
            self.session.closed(ino, history);
            self.open.leave(&inode);
            return None;
        }
        Some((FileHandle::new(inode, OpenFlags { read: true, ..OpenFlags::default() }, history), self.with_local(attr)))
    }
}
