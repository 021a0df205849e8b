//! The life of a clone: a session begins it, drives it step by step, and gives the complete copy its name in one operation. The job
//! [`JobId::CloneTree`] removes a copy whose session has cancelled it, has ended or has fallen silent, so no hidden tree stays behind.

use super::op::{MAX_LINKS, check_name};
use super::{Apply, Fail};
use crate::access::within_at;
use crate::change::Touched;
use crate::clones::{self, CloneRow, TOP, branch_row};
use crate::inode::{Body, Inode};
use crate::key::{self, Key};
use crate::kv::StorageError;
use crate::parts::{TRUNKS, part_key};
use crate::row::{Dentry, decode, encode};
use crate::txn::SharedRead;
use farshore_types::{
    CloneAction, CloneProgress, Cloner, ErrorKind, Ino, JobId, MAX_CLONER_GROUPS, NodeKind, Reply, SET_GID, SessionId,
};

/// A clone is given up after so many microseconds without a step, by the times of the entries. A clock that jumps costs only the clone.
pub const CLONE_SILENCE_US: u64 = 60_000_000;

/// Names with their entries, in order.
type Entries<'a> = Box<dyn Iterator<Item = Result<(Vec<u8>, Dentry), StorageError>> + 'a>;

impl Apply<'_> {
    pub(super) fn clone_tree(&mut self, session: SessionId, action: &CloneAction) -> Result<Reply, Fail> {
        match action {
            CloneAction::Begin { source, parent, cloner } => self.begin_clone(session, Some(*source), *parent, cloner),
            CloneAction::Step { clone } => {
                let row = self.own_clone(session, *clone)?;
                self.step_clone(row)
            }
            CloneAction::Finish { clone, parent, name } => {
                let row = self.own_clone(session, *clone)?;
                self.finish_clone(row, *parent, name)
            }
            CloneAction::Cancel { clone } => {
                let row = self.own_clone(session, *clone)?;
                self.put_clone(&CloneRow { session: None, ..row })?;
                Ok(Reply::Done)
            }
        }
    }

    pub(super) fn own_clone(&self, session: SessionId, clone: Ino) -> Result<CloneRow, Fail> {
        let row: Option<CloneRow> = self.txn.row(&key::job(JobId::CloneTree(clone)))?;
        let is_trusted = branch_row(&self.txn, clone)?.is_none_or(|branch| branch.is_trusted);
        Ok(row.filter(|row| row.session == Some(session) && is_trusted).ok_or(ErrorKind::Stale)?)
    }

    pub(super) fn put_clone(&mut self, row: &CloneRow) -> Result<(), StorageError> {
        self.txn.put(&key::job(JobId::CloneTree(row.progress.clone)), encode(row))
    }

    /// Without a source, the holder stays empty until it gets the junction of a branch.
    pub(super) fn begin_clone(
        &mut self,
        session: SessionId,
        source: Option<Ino>,
        parent: Ino,
        cloner: &Cloner,
    ) -> Result<Reply, Fail> {
        if cloner.groups.len() > MAX_CLONER_GROUPS {
            return Err(ErrorKind::InvalidArgument.into());
        }
        let dir = self.inode(parent)?;
        if !dir.is_directory() {
            return Err(ErrorKind::NotDirectory.into());
        }
        if dir.is_removed() || self.inode(source.unwrap_or(parent))?.nlink == 0 {
            return Err(ErrorKind::NotFound.into());
        }
        dir.check_change(true)?;
        let clone = Ino(self.first_id(self.header.next_ino, 2, 2)?);
        let inherited = (dir.mode & SET_GID != 0).then_some(dir.gid);
        let mut row = CloneRow::new(clone, (Some(session), self.header.time), parent, cloner.clone(), inherited);
        let top = source.map(|source| self.plan_copy(&row, source, clone)).transpose()?;
        self.header.next_ino += 1;
        // With the root as its parent, the holder is outside every subdirectory that a token is confined to.
        let mut holder = self.copied_inode(&dir, Ino::ROOT);
        (holder.nlink, holder.mode) = (0, 0);
        (holder.uid, holder.gid) = (cloner.uid, row.gid);
        self.put_new_inode(clone, &holder)?;
        self.charge(0, 1)?;
        if let Some(top) = top {
            self.put_copy(&mut row, top, Some((clone, TOP)), 0)?;
        }
        self.put_clone(&row)?;
        Ok(Reply::Cloning(row.progress))
    }

    /// Copies until the budget is spent, and at least one item. An item that fails after others is left to the next step, which fails
    /// with it and has then changed nothing.
    fn step_clone(&mut self, mut row: CloneRow) -> Result<Reply, Fail> {
        let (mut is_first, mut page, mut reached) = (true, None, row.progress.clone);
        while !row.progress.is_complete && (is_first || self.budget > 0) {
            match self.copy_next(&mut row, &mut page) {
                Ok(None) => row.progress.items += 1,
                Ok(Some(junction)) => {
                    reached = junction;
                    break;
                }
                // The lease is recalled. The step counts as a sign of life, since its holder may need a while to commit.
                Err(Fail::Kind(ErrorKind::Leased)) => break,
                Err(Fail::Kind(_)) if !is_first => break,
                Err(error) => return Err(error),
            }
            self.spend(1);
            is_first = false;
        }
        row.heard = self.header.time;
        if row.progress.is_complete && branch_row(&self.txn, reached)?.is_some() {
            self.txn.delete(&key::job(JobId::CloneTree(reached)))?;
        } else {
            self.put_clone(&row)?;
        }
        Ok(Reply::Cloning(CloneProgress { clone: reached, ..row.progress }))
    }

    fn finish_clone(&mut self, row: CloneRow, parent: Ino, name: &[u8]) -> Result<Reply, Fail> {
        let clone = row.progress.clone;
        check_name(name)?;
        let mut dir = self.directory(parent)?;
        // A client that guesses the numbers of hidden directories can move the destination into the copy.
        if !row.progress.is_complete || parent != row.parent || within_at(self.header.version, &self.txn, parent, clone)? {
            return Err(ErrorKind::InvalidArgument.into());
        }
        if self.dentry(parent, name)?.is_some() {
            return Err(ErrorKind::Exists.into());
        }
        let top = self.dentry(clone, TOP)?.ok_or(ErrorKind::Stale)?;
        let mut inode = self.named_inode(top.ino)?;
        if inode.is_directory() && dir.nlink >= MAX_LINKS {
            return Err(ErrorKind::TooManyLinks.into());
        }
        if !inode.is_directory() && inode.nlink > 1 {
            return Err(ErrorKind::Changed.into());
        }
        self.carry_branches(clone, parent)?;
        self.txn.delete(&key::entry(clone, TOP))?;
        self.put_entry(parent, name, top)?;
        inode.parent = parent;
        inode.changed(self.stamp());
        self.put_inode(top.ino, &inode)?;
        self.touch(Touched::Inode(top.ino));
        dir.nlink += u32::from(inode.is_directory());
        self.put_modified(parent, dir)?;
        self.put_clone(&CloneRow { session: None, ..row })?;
        self.tidy_clone(clone)?;
        Ok(Reply::Attr(inode.attr(top.ino)))
    }

    /// Goes on with the job of a clone. It does nothing while the session drives the clone, or for a branch.
    pub(super) fn tidy_clone(&mut self, clone: Ino) -> Result<(), StorageError> {
        let job = key::job(JobId::CloneTree(clone));
        let (Some(row), None) = (self.txn.row::<CloneRow>(&job)?, branch_row(&self.txn, clone)?) else { return Ok(()) };
        if let Some(session) = row.session {
            let is_silent = self.header.time.0.saturating_sub(row.heard.0) >= CLONE_SILENCE_US;
            if !is_silent && !self.has_ended(session)? {
                return Ok(());
            }
            self.put_clone(&CloneRow { session: None, ..row })?;
        }
        if self.delete_some(clones::pending_all(clone))?
            && self.delete_some(clones::linked_all(clone))?
            && self.empty_holder(clone)?
        {
            self.txn.delete(&job)?;
            self.txn.delete(&key::inode(clone))?;
            self.delete_present(&part_key(TRUNKS, clone))?;
            self.charge(0, -1)?;
        }
        Ok(())
    }

    fn has_ended(&self, session: SessionId) -> Result<bool, StorageError> {
        Ok(self.txn.bytes(&key::window(session))?.is_none())
    }

    /// Deletes rows with this prefix until the budget is spent. Returns whether none is left.
    pub(super) fn delete_some(&mut self, prefix: Key) -> Result<bool, StorageError> {
        let rows = self.txn.rows(&prefix, &prefix.end())?.take(self.budget.saturating_add(1));
        let keys = rows.map(|row| row.map(|(key, _)| key.to_vec())).collect::<Result<Vec<_>, StorageError>>()?;
        let is_all = keys.len() <= self.budget;
        self.spend(keys.len());
        keys.iter().try_for_each(|key| self.txn.delete(key))?;
        Ok(is_all)
    }

    /// Removes the hidden tree from its leaves up, until the budget is spent. Returns whether nothing is left. The way down costs no
    /// budget, or a deep tree would never shrink; [`crate::MAX_PATH_DEPTH`] bounds it.
    fn empty_holder(&mut self, clone: Ino) -> Result<bool, StorageError> {
        let mut path = vec![clone];
        while let Some(&directory) = path.last() {
            let Some((name, dentry)) = self.first_entry(directory)? else {
                path.pop();
                continue;
            };
            if self.budget == 0 {
                return Ok(false);
            }
            if dentry.kind == NodeKind::Directory && !self.has_none(&key::entries(dentry.ino))? {
                path.push(dentry.ino);
                continue;
            }
            self.txn.delete(&key::entry(directory, &name))?;
            self.drop_copied_name(dentry, directory)?;
            self.purge(dentry.ino)?;
            if dentry.kind == NodeKind::Directory && directory != clone {
                let dir = self.named_inode(directory)?;
                self.put_inode(directory, &Inode { nlink: dir.nlink - 1, body: Body::Directory { lease: None }, ..dir })?;
            }
            self.spend(1);
        }
        Ok(true)
    }

    /// The first entry of a directory in the order of names.
    pub(super) fn first_entry(&self, directory: Ino) -> Result<Option<(Vec<u8>, Dentry)>, StorageError> {
        self.entries_after(directory, b"")?.next().transpose()
    }

    /// The entries of a directory after this name.
    pub(super) fn entries_after<'s>(&'s self, directory: Ino, after: &[u8]) -> Result<Entries<'s>, StorageError> {
        let all = key::entries(directory);
        // No name contains a zero byte, so the next one is not below this key.
        let from = [&all[..], after, &[0u8][..]].concat();
        let rows = self.txn.rows(&from, &all.end())?;
        Ok(Box::new(rows.map(move |row| row.and_then(|(key, value)| Ok((key[all.len()..].to_vec(), decode(key, value)?))))))
    }
}
