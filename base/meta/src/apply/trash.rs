//! Moves inodes into the trash, and out of it. [`crate::trash`] describes the rows.
//!
//! The removal of a name and the move are one operation, which also makes the directories that it needs. So no expiry comes between
//! them, and a repeated request gets the kept reply (law 10). What leaves the trash for good becomes an orphan, which a purge frees once
//! nobody holds it open.

use super::{Apply, Fail, outcome};
use crate::change::Touched;
use crate::inode::{Body, Inode};
use crate::key;
use crate::kv::StorageError;
use crate::removed_links::LinkRow;
use crate::reserved;
use crate::row::{Dentry, encode};
use crate::trash::{HOUR_AFTER_BINS_US, MAX_EVICTED, Origin, origin, origin_key, queue, queue_key};
use crate::txn::SharedRead;
use farshore_types::trash::{
    DRAFT_PREFIX, HOUR_US, MAX_TRASH_DAYS, TrashCursor, UPLOAD_XATTR, UPLOADS_NAME, UPLOADS_SKIP_SINCE, hour_name, hour_of,
    name_in_trash,
};
use farshore_types::{Attr, ErrorKind, Ino, InodeFlags, JobId, LogTime, NodeKind, SET_TIME_SINCE};

/// The levels of the trash's directories: the top, an hour and a bin.
const LEVELS: u32 = 3;
/// The work of evicting one inode. An entry thus makes as many orphans as the leader purges with one.
const EVICTION_WORK: usize = 4;
/// Everybody may list the top and an hour, and only root changes them.
const LISTED_MODE: u16 = 0o555;
/// Only its owner enters a bin, because the directories that shielded its files are no longer above them.
const BIN_MODE: u16 = 0o700;

/// Into the trash.
impl Apply<'_> {
    pub(super) fn set_trash_days(&mut self, days: u32) -> Result<(), Fail> {
        let mut volume = self.volume.clone().ok_or(ErrorKind::NotFound)?;
        if days > MAX_TRASH_DAYS {
            return Err(ErrorKind::InvalidArgument.into());
        }
        if volume.trash_days != days {
            volume.trash_days = days;
            volume.revision += 1;
            self.txn.put(key::VOLUME, encode(&volume))?;
            self.volume = Some(volume);
        }
        Ok(())
    }

    /// Like [`Apply::drop_name`], but an inode that loses its last name goes to the trash, if the volume has one.
    pub(super) fn remove_name(&mut self, dentry: Dentry, parent: Ino, name: &[u8]) -> Result<Attr, StorageError> {
        if dentry.kind == NodeKind::Directory && !self.is_local(dentry.ino)? {
            return self.drop_junction(dentry.ino);
        }
        let is_draft = self.header.version >= UPLOADS_SKIP_SINCE
            && dentry.kind != NodeKind::Directory
            && name.starts_with(DRAFT_PREFIX.as_bytes());
        if !self.has_trash() || is_draft || self.holds_uploads(parent)? {
            return self.drop_name(dentry, parent);
        }
        let (ino, time) = (dentry.ino, self.header.time);
        let inode = self.named_inode(ino)?;
        if self.is_placed_upload(ino, &inode)? {
            return self.drop_name(dentry, parent);
        }
        let is_last = inode.is_directory() || inode.nlink == 1;
        if !is_last {
            let attr = self.drop_name(dentry, parent)?;
            self.remember_link(TrashCursor { time, ino }, &LinkRow { parent, name: name.to_vec(), changed: attr.ctime })?;
            return Ok(attr);
        }
        if !self.has_numbers_for_trash()? || inode.flags.has_any(InodeFlags::TRASH) {
            return self.drop_name(dentry, parent);
        }
        let home = self.grant.filter(|grant| grant.is_confined()).map_or(parent, |grant| grant.root);
        self.move_to_trash(ino, inode, &Origin { time, parent, name: name.to_vec(), home })
    }

    pub(super) fn has_trash(&self) -> bool {
        self.volume.as_ref().is_some_and(|volume| volume.trash_days > 0)
    }

    /// One more number is left for the whiteout of a rename.
    pub(super) fn has_numbers_for_trash(&self) -> Result<bool, StorageError> {
        Ok(outcome(self.first_id(self.header.next_ino, LEVELS + 1, LEVELS + 1))?.is_ok())
    }

    pub(super) fn move_to_trash(&mut self, ino: Ino, mut inode: Inode, origin: &Origin) -> Result<Attr, StorageError> {
        self.put_in_trash(ino, &mut inode, origin)?;
        if let Body::Directory { lease } = &mut inode.body {
            // The holder forgets the lease of a directory that it removes, and would never release it.
            *lease = None;
        }
        inode.changed(self.stamp());
        self.put_inode(ino, &inode)?;
        self.touch(Touched::Inode(ino));
        Ok(inode.attr(ino))
    }

    /// Whether a directory is an upload or has uploads. A part that is removed is in its object or was given up, and in the trash it would
    /// count in quotas a second time.
    fn holds_uploads(&self, mut directory: Ino) -> Result<bool, StorageError> {
        for level in 0..2 {
            if self.header.version < UPLOADS_SKIP_SINCE || directory == Ino::ROOT {
                break;
            }
            let inode = self.named_inode(directory)?;
            let has_name = self.dentry(inode.parent, UPLOADS_NAME)?.is_some_and(|uploads| uploads.ino == directory);
            if has_name || (level == 0 && self.is_placed_upload(directory, &inode)?) {
                return Ok(true);
            }
            directory = inode.parent;
        }
        Ok(false)
    }

    /// Whether an inode is an upload that is a top or lies in one, so that another zone may have the name of its parent.
    fn is_placed_upload(&self, ino: Ino, inode: &Inode) -> Result<bool, StorageError> {
        Ok(self.header.zones.is_some()
            && inode.is_directory()
            && inode.flags.has_any(InodeFlags::OTHER_XATTRS)
            && self.txn.bytes(&key::xattr(ino, UPLOAD_XATTR))?.is_some()
            && inode.flags.with(self.named_inode(inode.parent)?.flags).has_any(InodeFlags::TOP))
    }

    /// Gives an inode its name in the trash. The caller stores the inode.
    pub(super) fn put_in_trash(&mut self, ino: Ino, inode: &mut Inode, origin: &Origin) -> Result<(), StorageError> {
        let bin = self.bin(inode.uid, origin.time)?;
        self.enqueue(ino, origin)?;
        self.add_to_trash(bin, &name_in_trash(origin.parent, ino, &origin.name), Dentry { ino, kind: inode.kind() })?;
        inode.flags.set(InodeFlags::TRASHED, true);
        self.reparent(ino, inode, bin);
        Ok(())
    }

    /// The bin of this owner and the hour of `time`. Makes it if it does not exist.
    fn bin(&mut self, uid: u32, time: LogTime) -> Result<Ino, StorageError> {
        let top = self.trash_top()?;
        let (name, end) = (hour_name(time), hour_of(time).0.saturating_add(HOUR_US));
        let hour = self.trash_directory((top, name), LogTime(end.saturating_add(HOUR_AFTER_BINS_US)), LISTED_MODE, 0)?;
        self.trash_directory((hour, uid.to_string()), LogTime(end), BIN_MODE, uid)
    }

    /// The top of the trash. Makes it if it does not exist.
    pub(super) fn trash_top(&mut self) -> Result<Ino, StorageError> {
        if let Some(top) = reserved::TRASH.directory(&self.txn)? {
            return Ok(top);
        }
        let top = self.new_trash_directory(Ino::ROOT, LISTED_MODE, 0)?;
        self.txn.put(key::TRASH, encode(&top))?;
        Ok(top)
    }

    fn trash_directory(
        &mut self,
        (parent, name): (Ino, String),
        time: LogTime,
        mode: u16,
        uid: u32,
    ) -> Result<Ino, StorageError> {
        if let Some(dentry) = self.dentry(parent, name.as_bytes())? {
            return Ok(dentry.ino);
        }
        let ino = self.new_trash_directory(parent, mode, uid)?;
        self.add_to_trash(parent, name.as_bytes(), Dentry { ino, kind: NodeKind::Directory })?;
        self.enqueue(ino, &Origin { time, parent, name: name.into_bytes(), home: parent })?;
        Ok(ino)
    }

    /// The caller has checked that a number is left.
    fn new_trash_directory(&mut self, parent: Ino, mode: u16, uid: u32) -> Result<Ino, StorageError> {
        let ino = Ino(self.header.slot.id(self.header.next_ino));
        self.header.next_ino += 1;
        let inode = Inode {
            body: Body::Directory { lease: None },
            mode,
            uid,
            gid: 0,
            nlink: 2,
            parent,
            version: self.index,
            ctime: self.now,
            mtime: None,
            atime: None,
            btime: self.birth_time(),
            flags: InodeFlags::TRASH_DIRECTORY,
            cuts: Vec::new(),
            holes: 0,
            unnamed: None,
            moved: None,
        };
        self.put_new_inode(ino, &inode)?;
        self.charge(0, 1)?;
        Ok(ino)
    }

    fn enqueue(&mut self, ino: Ino, origin: &Origin) -> Result<(), StorageError> {
        self.txn.put(&queue_key(origin.time, ino), encode(&()))?;
        self.txn.put(&origin_key(ino), encode(origin))
    }

    fn add_to_trash(&mut self, parent: Ino, name: &[u8], dentry: Dentry) -> Result<(), StorageError> {
        let mut directory = self.named_inode(parent)?;
        directory.nlink += u32::from(dentry.kind == NodeKind::Directory);
        self.put_entry(parent, name, dentry)?;
        self.put_modified(parent, directory)?;
        // The reply does not tell the client that this directory has changed, so it needs the invalidation too (law 29).
        self.changes.touched.push((None, Touched::Inode(parent)));
        Ok(())
    }
}

/// Out of the trash.
impl Apply<'_> {
    /// Like [`Apply::directory`], for an operation that only takes a name away. The trash allows that too.
    pub(super) fn source_directory(&self, ino: Ino) -> Result<Inode, Fail> {
        match self.directory(ino) {
            Err(Fail::Kind(ErrorKind::NotPermitted)) => {
                Ok(Some(self.inode(ino)?).filter(Inode::is_trash_directory).ok_or(ErrorKind::NotPermitted)?)
            }
            other => other,
        }
    }

    /// Ends an inode's time in the trash, if it is there, and returns its home. The caller moves or drops its name, and stores it.
    pub(super) fn leave_trash(&mut self, ino: Ino, inode: &mut Inode) -> Result<Option<Ino>, StorageError> {
        if !inode.flags.has_any(InodeFlags::TRASH) {
            return Ok(None);
        }
        let Origin { time, home, .. } = origin(&self.txn, ino)?;
        self.txn.delete(&queue_key(time, ino))?;
        self.txn.delete(&origin_key(ino))?;
        // A directory of the trash leaves it only as an orphan. It keeps its flag, so that no quota counts it until the purge.
        inode.flags.set(InodeFlags::TRASHED, false);
        Ok(Some(home))
    }

    /// Evicts what was removed up to `through` (inclusive) until the budget is spent. Returns whether nothing of it is left.
    pub(super) fn expire_trash(&mut self, through: LogTime) -> Result<bool, StorageError> {
        let (through, limit) = (through.min(self.header.time), self.budget.div_ceil(EVICTION_WORK));
        let mut due = queue(&self.txn, TrashCursor::default(), limit)?;
        due.retain(|queued| queued.time <= through);
        for queued in &due {
            self.txn.delete(&queue_key(queued.time, queued.ino))?;
            self.evict(queued.ino)?;
            self.spend(EVICTION_WORK);
        }
        Ok(self.forget_links(LogTime(0)..=through)? && due.len() < limit)
    }

    pub(super) fn evict_chosen(&mut self, entries: &[TrashCursor]) -> Result<(), Fail> {
        if entries.len() > MAX_EVICTED {
            return Err(ErrorKind::InvalidArgument.into());
        }
        for TrashCursor { time, ino } in entries {
            // An inode that was restored meanwhile has no such row, also if it was removed once more.
            if self.txn.bytes(&queue_key(*time, *ino))?.is_some() && self.named_inode(*ino)?.is_trashed() {
                self.evict(*ino)?;
            }
        }
        Ok(())
    }

    /// Records the job that evicts all that was removed so far, and begins it.
    pub(super) fn begin_emptying_trash(&mut self) -> Result<(), StorageError> {
        self.txn.put(&key::job(JobId::EmptyTrash), encode(&self.header.time))?;
        self.empty_trash()
    }

    /// Goes on with the job [`JobId::EmptyTrash`], whose row has the time of the last removal that it evicts.
    pub(super) fn empty_trash(&mut self) -> Result<(), StorageError> {
        let job = key::job(JobId::EmptyTrash);
        let Some(through) = self.txn.row::<LogTime>(&job)? else { return Ok(()) };
        if self.expire_trash(through)? && self.evict_misdated()? { self.txn.delete(&job) } else { Ok(()) }
    }

    /// Evicts what was removed while a clock was ahead, until the budget is spent. Returns whether nothing of it is left.
    fn evict_misdated(&mut self) -> Result<bool, StorageError> {
        if self.header.version < SET_TIME_SINCE {
            return Ok(true);
        }
        let ahead = LogTime(self.header.time.0.saturating_add(1));
        let mut from = TrashCursor { time: ahead, ino: Ino(0) };
        while let Some(queued) = queue(&self.txn, from, 1)?.pop() {
            from = TrashCursor { ino: Ino(queued.ino.0 + 1), ..queued };
            // The directories of the trash are queued ahead of their time, and go with their content.
            if self.named_inode(queued.ino)?.is_trashed() {
                if self.budget == 0 {
                    return Ok(false);
                }
                self.evict(queued.ino)?;
                self.spend(EVICTION_WORK);
            }
        }
        self.forget_links(ahead..=LogTime(u64::MAX))
    }

    /// Makes an inode of the trash an orphan, and then each directory below the top that this leaves empty.
    fn evict(&mut self, mut ino: Ino) -> Result<(), StorageError> {
        for _ in 0..LEVELS {
            let Some(Origin { parent, name, .. }) = self.txn.row::<Origin>(&origin_key(ino))? else { break };
            let inode = self.named_inode(ino)?;
            if inode.is_directory() && !self.has_none(&key::entries(ino))? {
                break;
            }
            let name = if inode.is_trashed() { name_in_trash(parent, ino, &name) } else { name };
            let mut directory = self.named_inode(inode.parent)?;
            self.delete_entry(inode.parent, &name)?;
            self.drop_name(Dentry { ino, kind: inode.kind() }, inode.parent)?;
            directory.nlink -= u32::from(inode.is_directory());
            self.put_modified(inode.parent, directory)?;
            ino = inode.parent;
        }
        Ok(())
    }
}
