//! Finds the directories for which a mirror needs promises (law 34).

use crate::inode::Inode;
use crate::key;
use crate::kv::{KvRead, StorageError};
use crate::row::{Dentry, decode};
use crate::txn::SharedRead;
use farshore_types::{Ino, NodeKind};

/// The directory whose promise covers an open of the inode: the inode itself if it is a directory, else the parent of its only name.
/// `None` for an inode with no name or several, since such an inode may change without any change in one given directory.
pub fn deciding_directory(kv: &dyn KvRead, ino: Ino) -> Result<Option<Ino>, StorageError> {
    Ok(match kv.row::<Inode>(&key::inode(ino))? {
        Some(inode) if inode.is_directory() => (inode.nlink > 0).then_some(ino),
        Some(inode) => (inode.nlink == 1).then_some(inode.parent),
        None => None,
    })
}

/// At most `limit` directories below `root`, the nearest first. Reads at most `names_left` names, which it counts down.
pub fn directories_below(kv: &dyn KvRead, root: Ino, limit: usize, names_left: &mut usize) -> Result<Vec<Ino>, StorageError> {
    let (mut found, mut next) = (vec![root], 0);
    while let Some(&directory) = found.get(next).filter(|_| found.len() <= limit && *names_left > 0) {
        next += 1;
        let Some(inode) = kv.row::<Inode>(&key::inode(directory))?.filter(Inode::is_directory) else { continue };
        // The link count says how many subdirectories there are, so the names of a leaf are not read.
        let wanted = (found.len() + inode.nlink.saturating_sub(2) as usize).min(limit + 1);
        let all = key::entries(directory);
        for row in SharedRead::rows(&kv, &all, &all.end())? {
            if found.len() >= wanted || *names_left == 0 {
                break;
            }
            *names_left -= 1;
            let (key, value) = row?;
            let dentry: Dentry = decode(key, value)?;
            found.extend((dentry.kind == NodeKind::Directory).then_some(dentry.ino));
        }
    }
    Ok(found.split_off(1))
}
