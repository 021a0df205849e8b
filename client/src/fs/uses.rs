//! Checks permissions for a server that finds its inodes itself.

use super::caller::{Caller, READ, SEARCH, WRITE};
use super::{Cause, Volume};
use farshore_types::Attr;

/// What a server is about to do with an inode.
#[derive(Clone, Copy, Debug)]
pub enum Use<'a> {
    /// Looks a name up in the directory.
    Search,
    /// Shows the directory's entries with their attributes.
    List,
    /// Shows the content, or the extended attributes in `user.`.
    Read,
    /// Changes the content.
    Write,
    /// Changes an extended attribute in `user.`.
    Describe,
    /// Adds a name to the directory.
    Create,
    /// Takes a name of this inode out of the directory.
    Remove(&'a Attr),
}

impl Caller {
    /// Fails unless the caller may use the inode in this way.
    #[doc(hidden)]
    pub async fn check_use(&self, volume: &Volume, attr: &Attr, what: Use<'_>) -> Result<(), Cause> {
        let inode = volume.permissions(attr).await?;
        match what {
            Use::Search => self.check(SEARCH, &inode, "search a directory on the way"),
            Use::List => self.check(READ | SEARCH, &inode, "list a directory"),
            Use::Read => self.check(READ, &inode, "read the file"),
            Use::Write => self.check(WRITE, &inode, "write to the file"),
            Use::Describe => self.check_change_xattr(&inode, b"user.any"),
            Use::Create => self.check_create(&inode),
            Use::Remove(entry) => self.check_remove(&inode, entry),
        }
    }
}
