//! Finds the directories for which a mirror or a client needs promises (laws 29 and 34).

use crate::inode::Inode;
use crate::key;
use crate::kv::{KvRead, StorageError};
use crate::moves::{Mark, Row};
use crate::row::{Dentry, decode};
use crate::txn::SharedRead;
use farshore_types::{Attr, Ino, InodeFlags, NodeKind};

/// The directory whose promise covers an open of the inode: the inode itself if it is a directory, else the parent of its only name.
/// `None` for an inode with no name or several, since such an inode may change without any change in one given directory.
pub fn deciding_directory(kv: &dyn KvRead, ino: Ino) -> Result<Option<Ino>, StorageError> {
    Ok(kv.row::<Inode>(&key::inode(ino))?.and_then(|inode| decided_by(ino, &inode)))
}

fn decided_by(ino: Ino, inode: &Inode) -> Option<Ino> {
    if inode.is_directory() { (inode.nlink > 0).then_some(ino) } else { (inode.nlink == 1).then_some(inode.parent) }
}

/// The directory under whose promise a client may keep what it has read of an inode. Beyond [`deciding_directory`], that leaves out what
/// changes without waiting for a recall: an inode with a journal's lease, in force or not, the trash, the list of snapshots, and
/// what lies in another zone or is frozen for its way there.
pub fn covering_directory(kv: &dyn KvRead, ino: Ino) -> Result<Option<Ino>, StorageError> {
    let Some(inode) = kv.row::<Inode>(&key::inode(ino))? else { return Ok(None) };
    let is_left_out = inode.is_removed()
        || inode.is_trash_directory()
        || inode.flags.has_any(InodeFlags::JUNCTION)
        || kv.bytes(&key::journal_lease(ino))?.is_some()
        || (inode.is_directory()
            && !inode.flags.has_any(InodeFlags::TOP)
            && crate::reserved::name_of(&kv, inode.parent, ino)?.is_some());
    let Some(directory) = decided_by(ino, &inode).filter(|_| !is_left_out) else { return Ok(None) };
    Ok((kv.row(&Row::Mark.of(directory.0))? != Some(Mark::Frozen)).then_some(directory))
}

/// The same for an inode that was found in `directory`, which covers itself. It does not read a file's inode again. A junction only says
/// that its top must be asked, so it belongs to its name.
pub fn covering_directory_of_entry(kv: &dyn KvRead, directory: Ino, found: &Attr) -> Result<Option<Ino>, StorageError> {
    if found.flags.has_any(InodeFlags::JUNCTION) {
        return Ok(Some(directory));
    }
    if found.kind == NodeKind::Directory {
        return covering_directory(kv, found.ino);
    }
    Ok((found.nlink == 1 && kv.bytes(&key::journal_lease(found.ino))?.is_none()).then_some(directory))
}

/// The directories between `directory` and `root`, both exclusive. `None` unless it is a directory that lies within `root`, at a depth of
/// at most `depth_max`.
pub fn directories_above(kv: &dyn KvRead, directory: Ino, root: Ino, depth_max: usize) -> Result<Option<Vec<Ino>>, StorageError> {
    let (mut above, mut at) = (Vec::new(), directory);
    while at != root {
        let inode = kv.row::<Inode>(&key::inode(at))?.filter(|inode| inode.is_directory() && !inode.is_removed());
        let Some(inode) = inode.filter(|_| at != Ino::ROOT && above.len() < depth_max) else { return Ok(None) };
        at = inode.parent;
        above.push(at);
    }
    above.pop();
    Ok(Some(above))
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
