//! Walks the source of a clone, directory by directory, and copies one item at a time: an entry with its inode and first chunk, or a
//! further chunk. Each item makes all its checks before its first write.
//!
//! The source may change between two steps. An item is copied as it is at its own step, as `cp -r` would find it.

use super::copy::chunk_after;
use super::op::MAX_LINKS;
use super::{Apply, Fail};
use crate::access::within_at;
use crate::clones::{self, CloneRow, FileCursor, PendingDirectory};
use crate::holes::start_of;
use crate::inode::{Body, Inode};
use crate::key;
use crate::kv::StorageError;
use crate::query::{MAX_PATH_DEPTH, chunk_views};
use crate::row::{Dentry, decode, encode, key_id};
use crate::txn::SharedRead;
use farshore_types::snapshot::RESTORES_UNLIMITED_SINCE;
use farshore_types::xattr::{ACCESS_ACL, Namespace};
use farshore_types::{Acl, CHUNK_SIZE, Cloner, ErrorKind, ExtentView, Ino, InodeFlags, NodeKind, SET_GID, Xattr};

const READ: u16 = 0o4;
const SEARCH: u16 = 0o1;
const GROUP_BITS: u16 = 0o070;
const PERMISSION_BITS: u16 = 0o777;
const STICKY: u16 = 0o1000;
/// Most entries of a [`Page`].
const PAGE_ENTRIES: usize = 64;

/// All that the copy of an inode needs, after all checks.
pub(super) struct PlannedCopy {
    source: Ino,
    original: Inode,
    copy: Inode,
    xattrs: Vec<Xattr>,
    /// The extents of the first chunk.
    views: Vec<ExtentView>,
}

/// The next entries of the directory that a step is copying. A step writes only to the copy, so they hold until it ends.
pub(super) struct Page {
    /// The directory's copy.
    copy: Ino,
    pending: PendingDirectory,
    entries: std::vec::IntoIter<(Vec<u8>, Dentry)>,
}

impl Apply<'_> {
    /// Copies the next item, or finds that the clone is complete. `page` lasts for one step, and begins as `None`.
    /// If the item is a junction, it only returns that.
    pub(super) fn copy_next(&mut self, row: &mut CloneRow, page: &mut Option<Page>) -> Result<Option<Ino>, Fail> {
        if let Some(file) = row.file {
            return self.copy_later_chunk(row, file).map(|()| None);
        }
        let clone = row.progress.clone;
        if page.as_ref().is_none_or(|page| page.entries.as_slice().is_empty()) {
            *page = self.next_page(clone)?;
        }
        let Some(Page { copy, pending, entries }) = page else {
            row.progress.is_complete = true;
            return Ok(None);
        };
        let key = clones::pending(clone, *copy);
        let Some((name, dentry)) = entries.next() else { return Ok(self.txn.delete(&key).map(|()| None)?) };
        if dentry.kind == NodeKind::Directory && !self.is_local(dentry.ino)? {
            return Ok(Some(dentry.ino));
        }
        self.copy_entry(row, dentry.ino, (*copy, &name), pending.depth + 1)?;
        pending.after = name;
        self.txn.put(&key, encode(&*pending))?;
        Ok(None)
    }

    /// The copy of the directory whose next entry is `source`, and its row as it will be after that entry. Fails with `Changed` if the clone
    /// is at another entry.
    pub(super) fn after_entry(&self, clone: Ino, source: Ino) -> Result<(Ino, PendingDirectory), Fail> {
        let Page { copy, pending, mut entries } = self.next_page(clone)?.ok_or(ErrorKind::Changed)?;
        let (after, _) = entries.next().filter(|(_, dentry)| dentry.ino == source).ok_or(ErrorKind::Changed)?;
        self.hidden_inode(copy)?;
        Ok((copy, PendingDirectory { after, ..pending }))
    }

    /// Reads on in the first pending directory. A page ends with its first subdirectory, whose copy may become the first pending one.
    fn next_page(&self, clone: Ino) -> Result<Option<Page>, StorageError> {
        let Some((copy, pending)) = self.first_pending(clone)? else { return Ok(None) };
        let mut entries = Vec::new();
        // A directory that has left the token's subdirectory counts as removed.
        if self.is_reachable(pending.source)? {
            for entry in self.entries_after(pending.source, &pending.after)?.take(PAGE_ENTRIES) {
                let (name, dentry) = entry?;
                entries.push((name, dentry));
                if dentry.kind == NodeKind::Directory {
                    break;
                }
            }
        }
        Ok(Some(Page { copy, pending, entries: entries.into_iter() }))
    }

    fn first_pending(&self, clone: Ino) -> Result<Option<(Ino, PendingDirectory)>, StorageError> {
        let all = clones::pending_all(clone);
        let Some(row) = self.txn.rows(&all, &all.end())?.next() else { return Ok(None) };
        let (key, value) = row?;
        Ok(Some((Ino(key_id(key, all.len())?), decode(key, value)?)))
    }

    fn is_reachable(&self, ino: Ino) -> Result<bool, StorageError> {
        within_at(self.header.version, &self.txn, ino, self.grant.map_or(Ino::ROOT, |grant| grant.root))
    }

    /// Reads an inode of the hidden tree. A client that guesses its number can have removed it.
    fn hidden_inode(&self, ino: Ino) -> Result<Inode, Fail> {
        Ok(self.txn.row::<Inode>(&key::inode(ino))?.filter(|inode| inode.nlink > 0).ok_or(ErrorKind::Changed)?)
    }

    fn copy_entry(&mut self, row: &mut CloneRow, source: Ino, (parent, name): (Ino, &[u8]), depth: u32) -> Result<(), Fail> {
        let mut dir = self.hidden_inode(parent)?;
        if self.dentry(parent, name)?.is_some() {
            return Err(ErrorKind::Changed.into());
        }
        if depth as usize >= MAX_PATH_DEPTH {
            return Err(ErrorKind::NameTooLong.into());
        }
        if let Some(copy) = self.txn.row::<Ino>(&clones::linked(self.trunk_of(row.progress.clone)?, source))? {
            return self.link_copy(copy, parent, name);
        }
        let planned = self.plan_copy(row, source, parent)?;
        if planned.copy.is_directory() {
            if dir.nlink >= MAX_LINKS {
                return Err(ErrorKind::TooManyLinks.into());
            }
            dir.nlink += 1;
            self.txn.put(&key::inode(parent), encode(&dir))?;
        }
        Ok(self.put_copy(row, planned, Some((parent, name)), depth)?)
    }

    /// Gives a copy a further name, as its source has one inside the tree.
    fn link_copy(&mut self, ino: Ino, parent: Ino, name: &[u8]) -> Result<(), Fail> {
        let mut inode = self.hidden_inode(ino)?;
        if inode.nlink >= MAX_LINKS {
            return Err(ErrorKind::TooManyLinks.into());
        }
        if inode.nlink == 1 {
            self.count_link(ino, inode.parent, true)?;
        }
        self.count_link(ino, parent, true)?;
        inode.nlink += 1;
        self.txn.put(&key::inode(ino), encode(&inode))?;
        Ok(self.txn.put_new(&key::entry(parent, name), encode(&Dentry { ino, kind: inode.kind() }))?)
    }

    /// Reads and checks a source. Fails with `Leased`, and recalls the lease, while another client may keep changes of it back.
    pub(super) fn plan_copy(&mut self, row: &CloneRow, source: Ino, parent: Ino) -> Result<PlannedCopy, Fail> {
        self.first_id(self.header.next_ino, 1, 1)?;
        if self.has_journals()? {
            self.check_unleased(source, row.session)?;
        }
        let original = self.named_inode(source)?;
        // Its entries may be about to leave this zone.
        if original.is_directory() && self.is_frozen(source)? {
            return Err(ErrorKind::Leased.into());
        }
        // The entries of a directory in the trash may come from anywhere.
        if original.flags.has_any(InodeFlags::TRASH) && !self.is_reachable(source)? {
            return Err(ErrorKind::Denied.into());
        }
        let mut xattrs = crate::xattrs::all(&self.txn, source, &original)?;
        check_readable(&row.cloner, source, &original, &xattrs)?;
        let views = if original.size() > 0 { chunk_views(&self.txn, source, &original, 0)? } else { Vec::new() };
        self.check_copyable(&row.cloner, &original, &views)?;
        let mut copy = self.copied_inode(&original, parent);
        let Cloner { uid, umask, preserve, .. } = row.cloner;
        let keeps_owner = preserve && uid == 0;
        let (atime, mtime) = if preserve { (original.atime(), original.mtime()) } else { (self.now, self.now) };
        copy.set_times(atime, mtime, self.now);
        copy.btime = self.birth_time();
        if !keeps_owner {
            (copy.uid, copy.gid) = (uid, row.gid);
            let mode = if preserve { original.mode } else { original.attr(source).mode_without_acl() & !umask };
            if original.kind() != NodeKind::Symlink {
                copy.mode =
                    (mode & (PERMISSION_BITS | STICKY)) | if row.inherits_gid && copy.is_directory() { SET_GID } else { 0 };
            }
            xattrs.retain(|xattr| match Namespace::of(&xattr.name) {
                Ok(Namespace::User) => true,
                Ok(Namespace::Acl) => preserve,
                _ => xattr.name == farshore_types::xattr::IMPORT_XATTR,
            });
        }
        Ok(PlannedCopy { source, original, copy, xattrs, views })
    }

    /// Refuses a copy of slices that are shared too often. A snapshot is taken without that check, so root can also restore it without.
    fn check_copyable(&self, cloner: &Cloner, source: &Inode, views: &[ExtentView]) -> Result<(), Fail> {
        let is_restore = cloner.uid == 0 && source.flags.has_any(InodeFlags::SNAPSHOT);
        if is_restore && self.header.version >= RESTORES_UNLIMITED_SINCE { Ok(()) } else { self.check_references(views) }
    }

    /// Stores a planned copy under a free name, and records what remains to be copied of it. The top of a branch has no name.
    pub(super) fn put_copy(
        &mut self,
        row: &mut CloneRow,
        planned: PlannedCopy,
        place: Option<(Ino, &[u8])>,
        depth: u32,
    ) -> Result<(), StorageError> {
        let PlannedCopy { source, original, mut copy, xattrs, views } = planned;
        let (clone, ino) = (row.progress.clone, Ino(self.header.slot.id(self.header.next_ino)));
        self.header.next_ino += 1;
        self.copy_xattrs(ino, &mut copy, xattrs)?;
        self.copy_extents(ino, 0, &views)?;
        self.put_new_inode(ino, &copy)?;
        if let Some((parent, name)) = place {
            self.txn.put_new(&key::entry(parent, name), encode(&Dentry { ino, kind: copy.kind() }))?;
        }
        self.charge(0, 1)?;
        if original.is_directory() {
            self.txn.put_new(&clones::pending(clone, ino), encode(&PendingDirectory { source, depth, after: Vec::new() }))?;
        } else if original.nlink > 1 {
            self.txn.put_new(&clones::linked(self.trunk_of(clone)?, source), encode(&ino))?;
        }
        if original.size() > CHUNK_SIZE {
            row.file = Some(FileCursor { source, version: original.version, copy: ino, chunk: 1 });
        }
        row.progress.inodes += 1;
        row.progress.bytes = row.progress.bytes.saturating_add(original.size());
        Ok(())
    }

    /// Copies a chunk of a long file. Fails with `Changed` if the source has become shorter or is gone: zeros would take its place.
    fn copy_later_chunk(&mut self, row: &mut CloneRow, file: FileCursor) -> Result<(), Fail> {
        let mut copy = self.hidden_inode(file.copy)?;
        let source = self.txn.row::<Inode>(&key::inode(file.source))?;
        let source = source.filter(|source| source.size() >= copy.size()).ok_or(ErrorKind::Changed)?;
        if !self.is_reachable(file.source)? || !self.has_none(&key::chunk(file.copy, file.chunk))? {
            return Err(ErrorKind::Changed.into());
        }
        let views = chunk_views(&self.txn, file.source, &source, file.chunk)?;
        self.check_copyable(&row.cloner, &source, &views)?;
        self.copy_extents(file.copy, file.chunk, &views)?;
        // The count of holes must never be too high, and that of a changed source says nothing about the chunks that were copied before.
        let is_same = source.version == file.version && source.size() == copy.size();
        copy.holes = if is_same { copy.holes.min(source.holes) } else { 0 };
        if source.flags.has_any(InodeFlags::PARTIAL_SLICES) {
            copy.flags.set(InodeFlags::PARTIAL_SLICES, true);
        }
        // Bytes that the source has gained in this chunk are hidden, or they would appear when the copy grows.
        let (start, size) = (start_of(file.chunk), copy.size());
        if source.size() > size && size < start + CHUNK_SIZE {
            self.hide_rest(file, (size - start) as u32)?;
        }
        self.txn.put(&key::inode(file.copy), encode(&copy))?;
        let next = chunk_after(&self.txn, file.source, file.chunk)?.filter(|chunk| start_of(*chunk) < size);
        row.file = next.map(|chunk| FileCursor { chunk, ..file });
        Ok(())
    }

    /// Puts a hole over the copy's last chunk from this position on.
    fn hide_rest(&mut self, file: FileCursor, position: u32) -> Result<(), StorageError> {
        let hole = crate::row::Extent::new(position, CHUNK_SIZE as u32 - position, None);
        self.put_extent(file.copy, file.chunk, &hole).map(drop)
    }
}

/// Fails with `Denied` unless the user may read the file, or list the directory. Only the user 0 may copy a device.
fn check_readable(cloner: &Cloner, ino: Ino, inode: &Inode, xattrs: &[Xattr]) -> Result<(), ErrorKind> {
    let wanted = match inode.body {
        _ if cloner.uid == 0 => return Ok(()),
        Body::File { .. } => READ,
        Body::Directory { .. } => READ | SEARCH,
        Body::CharDevice { .. } | Body::BlockDevice { .. } => return Err(ErrorKind::NotPermitted),
        Body::Symlink { .. } | Body::Fifo | Body::Socket => return Ok(()),
    };
    let is_member = |gid: u32| gid == cloner.gid || cloner.groups.contains(&gid);
    // Linux ignores an ACL whose mask allows nothing.
    let acl = xattrs.iter().find(|xattr| xattr.name == ACCESS_ACL && inode.mode & GROUP_BITS != 0);
    let is_allowed = match acl.and_then(|xattr| Acl::parse(&xattr.value)) {
        Some(acl) => acl.allows(wanted, &inode.attr(ino), cloner.uid, is_member),
        None if cloner.uid == inode.uid => (inode.mode >> 6) & wanted == wanted,
        None if is_member(inode.gid) => (inode.mode >> 3) & wanted == wanted,
        None => inode.mode & wanted == wanted,
    };
    if is_allowed { Ok(()) } else { Err(ErrorKind::Denied) }
}
