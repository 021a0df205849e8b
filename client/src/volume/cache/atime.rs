//! What the cache does when this client has recorded an access time.

use super::MetadataCache;
use super::changes::ChangeTarget;
use farshore_types::{Attr, LogIndex};

impl MetadataCache {
    /// Takes the attributes in the answer. The inode keeps its version, so an open file keeps its slices.
    pub fn accessed(&self, attr: &Attr, as_of: LogIndex) {
        let mut state = self.state();
        let at = state.changes.next();
        state.own.changed(ChangeTarget::Inode(attr.ino), at);
        state.directories.drop_attributes(attr.ino, at);
        if let Some(inode) = state.inodes.get_mut(&attr.ino)
            && let Some(known) = inode.attributes.get().filter(|known| known.version == attr.version)
        {
            let accessed = Attr { atime: attr.atime, ..known.clone() };
            inode.attributes.update(accessed, as_of);
        }
    }
}
