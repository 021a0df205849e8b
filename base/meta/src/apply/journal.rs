//! Applies the changes that clients have kept back in journals: each once and in order, whichever session sends it (law 10).
//!
//! A journal has a lease on every inode of which it may keep changes. While that is in force, other sessions change no name in the
//! inode and no name of it: they get `Leased`, which also recalls the lease. So do their changes of its content and attributes, if
//! their client knows journals. Those of an older client succeed and only recall the lease, since that client would drop its data after
//! a refusal. The leader holds queries back.
//!
//! A change that the holder does not learn of marks the lease, and the journal's next change of that inode is refused.

use super::tree::NewInode;
use super::{Apply, Fail, MAX_ALLOC_INOS, MAX_SESSION_TEXT};
use crate::change::{Event, Touched};
use crate::journals::{JournalRow, LeaseRow, holder};
use crate::key::{self, Key};
use crate::kv::StorageError;
use crate::plant::{self, MetaFault};
use crate::row::{InoRange, Window, encode, key_id};
use crate::txn::SharedRead;
use farshore_types::{
    Change, ErrorKind, ExtendedChange, Ino, InodeFlags, JOURNALS_SINCE, JournalAction, MAX_RELEASED_INODES, Op, Reply,
    SessionField, SessionId, SliceId, Uuid,
};

/// Most journals of one volume, inclusive. At this bound, a new one fails with `NoSpace`.
pub const MAX_JOURNALS: usize = 4096;
/// Most ranges of unused inode numbers of one journal, inclusive. At this bound, a request for more fails with `NoSpace`.
const MAX_INO_RANGES: usize = 64;
/// An inode with one of these flags gets no lease, because a client cannot predict what a change of it does.
const UNPREDICTABLE: InodeFlags =
    InodeFlags::PROTECTIONS.with(InodeFlags::ACCESS_ACL).with(InodeFlags::DEFAULT_ACL).with(InodeFlags::CAPABILITY);

/// The operations of journals.
impl Apply<'_> {
    pub(super) fn journal(
        &mut self,
        session: SessionId,
        window: &mut Window,
        id: Uuid,
        action: &JournalAction,
    ) -> Result<Reply, Fail> {
        let row: Option<JournalRow> = self.txn.row(&key::journal(id))?;
        let is_owner = row.as_ref().is_some_and(|row| row.owner == session);
        let (row, reply) = match (action, row) {
            (JournalAction::Open { claim, adopt, directory }, row) => {
                let is_new = row.is_none();
                let row = self.open_journal(session, row, (*claim, *adopt), directory)?;
                if is_new {
                    self.reserve(id, session)?;
                }
                let (applied, room) = (row.applied, self.reservation(id)?.map(|reservation| reservation.left));
                (row, room.map_or(Reply::Journal { applied }, |room| Reply::Reserved { applied, room }))
            }
            (JournalAction::Apply { first, last, change }, row) => {
                return self.apply_next(session, (id, row), (*first, *last), |it, row| {
                    it.apply_change(session, window, (id, row), change)
                });
            }
            (JournalAction::Release { .. } | JournalAction::Close, _) if !is_owner => return Ok(Reply::Done),
            (_, None) => return Err(ErrorKind::NotPermitted.into()),
            _ if !is_owner => return Err(ErrorKind::NotPermitted.into()),
            (JournalAction::AllocInos { count }, Some(mut row)) => {
                let next = self.first_id(self.header.next_ino, *count, MAX_ALLOC_INOS)?;
                if row.inos.len() >= MAX_INO_RANGES {
                    return Err(ErrorKind::NoSpace.into());
                }
                self.header.next_ino += u64::from(*count);
                row.inos.push(InoRange { next, end: next + u64::from(*count) });
                (row, Reply::Inos { first: Ino(next), count: *count })
            }
            (JournalAction::Lease { ino }, Some(_)) => return self.grant_lease(id, *ino),
            (JournalAction::Release { inos }, Some(_)) if inos.len() > MAX_RELEASED_INODES => {
                return Err(ErrorKind::InvalidArgument.into());
            }
            (JournalAction::Release { inos }, Some(_)) => {
                inos.iter().try_for_each(|ino| self.end_lease(id, *ino))?;
                return Ok(Reply::Done);
            }
            (JournalAction::Report { kept, is_stalled }, Some(row)) => {
                (JournalRow { kept: *kept, is_stalled: *is_stalled, ..row }, Reply::Done)
            }
            (JournalAction::Close, Some(row)) => return Ok(self.close_journal(id, row.applied)?),
        };
        self.txn.put(&key::journal(id), encode(&row))?;
        Ok(reply)
    }

    fn open_journal(
        &mut self,
        session: SessionId,
        row: Option<JournalRow>,
        (claim, adopt): (u64, bool),
        directory: &str,
    ) -> Result<JournalRow, Fail> {
        if directory.len() > MAX_SESSION_TEXT {
            return Err(ErrorKind::InvalidArgument.into());
        }
        let (root, info) = (self.grant.map_or(Ino::ROOT, |grant| grant.root), self.session_row(session)?.info);
        let all = Key::tag(key::JOURNAL_TAG);
        // Records mean the root of their writer's token. An operator who has no records may take any journal in order to close it.
        let is_dismissal = root == Ino::ROOT && directory.is_empty();
        let (applied, inos, kept, is_stalled) = match row {
            Some(row) if row.claim != claim && !adopt => return Err(ErrorKind::NotPermitted.into()),
            Some(row) if row.root != root && !is_dismissal => return Err(ErrorKind::Denied.into()),
            Some(row) => (row.applied, row.inos, row.kept, row.is_stalled),
            None if self.txn.keys(&all, &all.end())?.len() >= MAX_JOURNALS => return Err(ErrorKind::NoSpace.into()),
            None => Default::default(),
        };
        self.has_journals = Some(true);
        let (host, mount, directory) = (info.host, info.mount, directory.to_owned());
        Ok(JournalRow { owner: session, claim, root, applied, inos, kept, is_stalled, host, mount, directory })
    }

    fn close_journal(&mut self, id: Uuid, applied: u64) -> Result<Reply, StorageError> {
        let all = key::leased_inodes(id);
        let rows = self.txn.rows(&all, &all.end())?.take(MAX_RELEASED_INODES);
        let inos = rows.map(|row| Ok(Ino(key_id(row?.0, all.len())?))).collect::<Result<Vec<Ino>, StorageError>>()?;
        inos.iter().try_for_each(|ino| self.end_lease(id, *ino))?;
        if inos.len() == MAX_RELEASED_INODES {
            return Ok(Reply::Journal { applied });
        }
        self.release_reservation(id)?;
        self.txn.delete(&key::journal(id))?;
        Ok(Reply::Done)
    }

    /// As [`JournalAction::Apply`].
    pub(super) fn apply_extended_change(
        &mut self,
        session: SessionId,
        window: &mut Window,
        (id, sequence): (Uuid, u64),
        change: &ExtendedChange,
    ) -> Result<Reply, Fail> {
        let op = change.op();
        self.authorize(&op)?;
        let row = self.txn.row(&key::journal(id))?;
        self.apply_next(session, (id, row), (sequence, sequence), |it, _| {
            it.check_leased(id, &op)?;
            match change {
                ExtendedChange::Truncate { .. } => it.dispatch(session, &op, window),
                ExtendedChange::WritePacked(write) => it.write_packed(session, window, write),
            }
        })
    }

    /// Lets `perform` carry out the records from `first` to `last`, if they are the next ones of a journal that the session owns.
    fn apply_next(
        &mut self,
        session: SessionId,
        (id, row): (Uuid, Option<JournalRow>),
        (first, last): (u64, u64),
        perform: impl FnOnce(&mut Self, &mut JournalRow) -> Result<Reply, Fail>,
    ) -> Result<Reply, Fail> {
        let mut row = row.filter(|row| row.owner == session).ok_or(ErrorKind::NotPermitted)?;
        if (row.applied.checked_add(1) != Some(first) && !plant::has(MetaFault::RefusalSkipped)) || last < first {
            return Err(ErrorKind::InvalidArgument.into());
        }
        let reply = perform(self, &mut row)?;
        self.txn.put(&key::journal(id), encode(&JournalRow { applied: last, ..row }))?;
        Ok(reply)
    }

    /// Fails with `Changed` unless the journal has the lease on each inode of an operation, and knows of all its changes.
    fn check_leased(&self, journal: Uuid, op: &Op) -> Result<(), Fail> {
        for ino in self.named_by(op)?.into_iter().chain(op.subjects()) {
            if self.lease(ino)? != Some(LeaseRow { journal, is_changed: false }) {
                return Err(ErrorKind::Changed.into());
            }
        }
        Ok(())
    }

    fn apply_change(
        &mut self,
        session: SessionId,
        window: &mut Window,
        (id, row): (Uuid, &mut JournalRow),
        change: &Change,
    ) -> Result<Reply, Fail> {
        let op = change.op();
        let Change::Make { parent, name, node, mode, uid, gid, ino } = change else {
            self.check_leased(id, &op)?;
            return self.dispatch(session, &op, window);
        };
        // A free name can be taken whatever else has become of the directory.
        let at = row.inos.iter().position(|range| (range.next..range.end).contains(&ino.0)).ok_or(ErrorKind::Changed)?;
        if !self.header.slot_is_open(SliceId(ino.0).slot()) {
            return Err(ErrorKind::Stale.into());
        }
        let is_foreign = self.lease(*parent)?.is_some_and(|lease| lease.journal != id);
        if is_foreign {
            // Another journal of the same session must give the lease back too, or it would take this name for a conflict.
            self.check_unleased(*parent, None)?;
        }
        let new = NewInode { node, mode: *mode, uid: *uid, gid: *gid, number: Some((None, *ino)), holder: None };
        let reply = self.make(*parent, name, &new)?;
        if is_foreign {
            self.tell_holder(*parent)?;
        }
        row.inos.drain(..at);
        row.inos[0].next = ino.0 + 1;
        self.begin_lease(id, *ino)?;
        Ok(reply)
    }
}

/// Leases.
impl Apply<'_> {
    fn lease(&self, ino: Ino) -> Result<Option<LeaseRow>, StorageError> {
        self.txn.row(&key::journal_lease(ino))
    }

    /// A lease that is not in force may cover records of a client that will return. If a guess took it, they would all become a conflict.
    pub(super) fn lease_ahead(
        &mut self,
        session: SessionId,
        window: &mut Window,
        journal: Uuid,
        ino: Ino,
    ) -> Result<Reply, Fail> {
        let op = Op::Journal { journal, action: JournalAction::Lease { ino } };
        self.guarded(session, &op, None, |apply| {
            if apply.lease(ino)?.is_some_and(|lease| lease.journal != journal) {
                return Err(ErrorKind::Leased.into());
            }
            apply.dispatch(session, &op, window)
        })
    }

    fn grant_lease(&mut self, id: Uuid, ino: Ino) -> Result<Reply, Fail> {
        let mut inode = self.inode(ino)?;
        if inode.is_removed() {
            return Err(ErrorKind::NotFound.into());
        }
        if inode.flags.has_any(UNPREDICTABLE) || inode.is_trash_directory() || self.is_journal_recalled(id)? {
            return Err(ErrorKind::Protected.into());
        }
        self.check_holder(&mut inode)?;
        self.cover_lease(id, ino, &inode)?;
        if let Some(former) = self.lease(ino)?.filter(|lease| lease.journal != id) {
            self.check_unleased(ino, None)?;
            self.end_lease(former.journal, ino)?;
        }
        self.begin_lease(id, ino)?;
        // The grant counts as a change of the inode, so that no cache and no other region answers for it any more.
        if !plant::has(MetaFault::GrantRecallsNothing) {
            self.put_inode(ino, &inode)?;
        }
        self.touch(Touched::Inode(ino));
        Ok(Reply::Attr(inode.attr(ino)))
    }

    fn begin_lease(&mut self, journal: Uuid, ino: Ino) -> Result<(), StorageError> {
        self.txn.put(&key::journal_lease(ino), encode(&LeaseRow { journal, is_changed: false }))?;
        self.txn.put(&key::leased_inode(journal, ino), encode(&()))
    }

    fn end_lease(&mut self, journal: Uuid, ino: Ino) -> Result<(), StorageError> {
        if self.lease(ino)?.is_some_and(|lease| lease.journal == journal) {
            self.txn.delete(&key::journal_lease(ino))?;
            self.txn.delete(&key::leased_inode(journal, ino))?;
        }
        Ok(())
    }

    /// Whether the volume has any journal. It is read once for each entry, so that a volume without one pays for no lease.
    pub(super) fn has_journals(&mut self) -> Result<bool, StorageError> {
        if self.has_journals.is_none() {
            self.has_journals = Some(!self.has_none(&Key::tag(key::JOURNAL_TAG))?);
        }
        Ok(self.has_journals == Some(true))
    }

    /// Applies an operation that comes from no journal, on a volume that has some.
    pub(super) fn beside_journals(
        &mut self,
        session: SessionId,
        op: &Op,
        perform: impl FnOnce(&mut Self) -> Result<Reply, Fail>,
    ) -> Result<Reply, Fail> {
        for ino in self.named_by(op)? {
            self.check_unleased(ino, Some(session))?;
        }
        for ino in op.subjects().filter(|_| op.waits_for_leases()) {
            // An older client does not repeat a change of an inode that was refused with `Leased`.
            if self.lease(ino)?.is_some() && self.client_version(session)? >= JOURNALS_SINCE {
                self.check_unleased(ino, Some(session))?;
            }
        }
        let before = self.changes.touched.len();
        let reply = perform(self)?;
        let changed = |(_, touched): &(Option<SessionId>, Touched)| matches!(touched, Touched::Inode(_)).then(|| touched.ino());
        let inos: Vec<Ino> = self.changes.touched[before..].iter().filter_map(changed).collect();
        inos.into_iter().try_for_each(|ino| self.tell_holder(ino))?;
        Ok(reply)
    }

    /// The version that a session's client knows; 0 if the session does not say.
    pub(super) fn client_version(&self, session: SessionId) -> Result<u32, StorageError> {
        let fields = self.session_row(session)?.fields;
        Ok(fields.iter().map(|SessionField::Capabilities(client)| client.version).max().unwrap_or(0))
    }

    /// The directories in which an operation changes names, and the inodes that have these names now.
    fn named_by(&self, op: &Op) -> Result<Vec<Ino>, Fail> {
        let mut inos = Vec::new();
        for (directory, name) in op.names() {
            inos.push(directory);
            if super::op::check_name(name).is_ok() {
                inos.extend(self.dentry(directory, name)?.map(|dentry| dentry.ino));
            }
        }
        Ok(inos)
    }

    /// Fails with `Leased`, and recalls the lease, if one is in force on the inode and `except` is not its holder.
    pub(super) fn check_unleased(&mut self, ino: Ino, except: Option<SessionId>) -> Result<(), Fail> {
        let Some(lease) = self.lease(ino)? else { return Ok(()) };
        let Some(holder) = holder(&self.txn, lease.journal)?.filter(|holder| Some(*holder) != except) else { return Ok(()) };
        self.event(Event::Recalled { holder, directory: ino });
        Err(ErrorKind::Leased.into())
    }

    /// Recalls the lease on an inode that the present session has changed, or marks it if no holder would take notice.
    pub(super) fn tell_holder(&mut self, ino: Ino) -> Result<(), StorageError> {
        let Some(lease) = self.lease(ino)? else { return Ok(()) };
        match holder(&self.txn, lease.journal)?.filter(|holder| Some(*holder) != self.session) {
            Some(holder) => self.event(Event::Recalled { holder, directory: ino }),
            None if plant::has(MetaFault::LeaseNotMarked) => {}
            None => self.txn.put(&key::journal_lease(ino), encode(&LeaseRow { is_changed: true, ..lease }))?,
        }
        Ok(())
    }
}
