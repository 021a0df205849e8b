//! The access time. A read is no change: it keeps `ctime` and the version, and waits for no holder of a promise.

use super::{Apply, Fail};
use crate::key;
use crate::row::encode;
use farshore_types::{Ino, Reply};

impl Apply<'_> {
    pub(super) fn set_atime(&mut self, ino: Ino) -> Result<Reply, Fail> {
        let mut inode = self.inode(ino)?;
        if !inode.flags.allow_write(true) {
            return Ok(Reply::Attr(inode.attr(ino)));
        }
        inode.set_times(self.now, inode.mtime(), inode.ctime);
        // `put_inode` would end a region's promise for the directory.
        self.txn.put(&key::inode(ino), encode(&inode))?;
        self.changes.unawaited.push(inode.scope(ino));
        Ok(Reply::Attr(inode.attr(ino)))
    }
}
