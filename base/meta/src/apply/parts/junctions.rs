//! The steps in the zone of a junction, and the checks that every operation needs in a volume with several zones.

use crate::anchors::way_above;
use crate::apply::op::check_name;
use crate::apply::rename::{EntryName, MAX_DEPTH};
use crate::apply::tree::NewInode;
use crate::apply::{Apply, Fail, MAX_LINKS};
use crate::change::Touched;
use crate::inode::{Body, Inode};
use crate::key;
use crate::kv::StorageError;
use crate::moves::Row;
use crate::parts::{COUNTS, JUNCTIONS, junctions_at, part_key, top_row};
use crate::plant::{self, MetaFault};
use crate::row::{Dentry, encode};
use crate::txn::SharedRead;
use farshore_types::trash::UPLOADS_NAME;
use farshore_types::zone::{NEEDS_MEETING, ZoneId, parse_top_name, spread};
use farshore_types::{Attr, ErrorKind, Ino, InodeFlags, JournalAction, NewNode, NodeKind, Op, RenameMode, Reply};

/// Directories, and the number of junctions that each of them gains.
type Gain = (Vec<Ino>, i64);

impl Apply<'_> {
    pub(super) fn attach(&mut self, parent: Ino, name: &[u8], top: Ino, zone: ZoneId) -> Result<Reply, Fail> {
        check_name(name)?;
        self.check_foreign_top(top, zone)?;
        let (mut directory, way) = (self.directory(parent)?, self.way_up(parent)?);
        if self.dentry(parent, name)?.is_some() {
            return Err(ErrorKind::Exists.into());
        }
        if directory.nlink >= MAX_LINKS {
            return Err(ErrorKind::TooManyLinks.into());
        }
        self.await_anchors(top, &way)?;
        self.put_entry(parent, name, Dentry { ino: top, kind: NodeKind::Directory })?;
        directory.nlink += 1;
        self.put_modified(parent, directory)?;
        Ok(Reply::Attr(self.put_junction(top, parent, zone)?))
    }

    /// Refuses a number that no top of `zone` can have, or that has a junction here already.
    pub(super) fn check_foreign_top(&self, top: Ino, zone: ZoneId) -> Result<(), Fail> {
        self.check_other_zone(zone)?;
        let is_known = top <= ZoneId::of_id(top.0).root() || self.is_local(top)? || self.txn.bytes(&key::inode(top))?.is_some();
        if is_known { Err(ErrorKind::InvalidArgument.into()) } else { Ok(()) }
    }

    /// Gives a top its junction in the copy of a directory, which keeps its times.
    pub(super) fn attach_copy(&mut self, (parent, name): EntryName, top: Ino) -> Result<(), StorageError> {
        let mut directory = self.named_inode(parent)?;
        // The holder of a clone has no links.
        directory.nlink += u32::from(directory.nlink > 0);
        self.put_corrected(parent, directory)?;
        self.put_entry(parent, name, Dentry { ino: top, kind: NodeKind::Directory })?;
        self.put_junction(top, parent, ZoneId::of_id(top.0)).map(drop)
    }

    /// As [`Apply::drop_name`], in a snapshot or a clone that is being removed. The zone of a junction's top removes that by itself.
    pub(in crate::apply) fn drop_copied_name(&mut self, dentry: Dentry, parent: Ino) -> Result<(), StorageError> {
        if self.is_local(dentry.ino)? {
            return self.drop_name(dentry, parent).map(drop);
        }
        self.count_junctions((way_above(&self.txn, dentry.ino)?, -1))?;
        self.drop_junction(dentry.ino).map(drop)
    }

    /// Stores the junction of a top in `zone`, without its name. Only the top counts as a used inode.
    pub(in crate::apply) fn put_junction(&mut self, top: Ino, parent: Ino, zone: ZoneId) -> Result<Attr, StorageError> {
        let new = NewInode { node: &NewNode::Directory, mode: 0, uid: 0, gid: 0, number: None, holder: None };
        let directory = self.named_inode(parent)?;
        let mut junction = self.new_inode((parent, &directory), &new, Body::Directory { lease: None });
        junction.flags = InodeFlags::JUNCTION;
        junction.flags.set(InodeFlags::SNAPSHOT, directory.flags.has_any(InodeFlags::SNAPSHOT));
        self.put_new_inode(top, &junction)?;
        self.txn.put(&part_key(JUNCTIONS, top), encode(&zone))?;
        self.count_junctions(([vec![top], way_above(&self.txn, top)?].concat(), 1))?;
        Ok(junction.attr(top))
    }

    /// Deletes a junction that has lost its name. Programs hold its top open, and the trash takes that.
    pub(in crate::apply) fn drop_junction(&mut self, ino: Ino) -> Result<Attr, StorageError> {
        let mut junction = Inode { nlink: 0, ..self.named_inode(ino)? };
        junction.changed(self.stamp());
        [key::inode(ino), part_key(JUNCTIONS, ino), part_key(COUNTS, ino)].iter().try_for_each(|key| self.txn.delete(key))?;
        self.touch(Touched::Inode(ino));
        Ok(junction.attr(ino))
    }

    /// Lets `perform` carry out an operation, if it keeps the zones one tree. `junction` is the one that it may make or remove.
    pub(in crate::apply) fn beside_zones(
        &mut self,
        op: &Op,
        junction: Option<Ino>,
        perform: impl FnOnce(&mut Self) -> Result<Reply, Fail>,
    ) -> Result<Reply, Fail> {
        self.check_residents(op)?;
        match op {
            Op::Journal { action: JournalAction::Lease { ino }, .. } => self.check_unsealed(*ino)?,
            // A client has already shown a directory that has a number to its program, so that one is made here.
            Op::Make { parent, name, node: NewNode::Directory, .. }
            | Op::MakeAs { parent, name, node: NewNode::Directory, ino: None, .. }
                if junction.is_none() =>
            {
                self.check_placement((*parent, name))?
            }
            _ => {}
        }
        let effective = op.effective();
        for (parent, name) in effective.names() {
            self.check_unsealed(parent)?;
            if matches!(*effective, Op::Rmdir { .. } | Op::Rename { .. })
                && let Some(named) = self.subdirectory((parent, name))?
            {
                self.check_tree_stays(named)?;
            }
        }
        let gains = match &*effective {
            Op::Rmdir { parent, name } => self.plan_removal(*parent, self.subdirectory((*parent, name))?, junction)?,
            Op::Rename { parent, name, new_parent, new_name, mode } => {
                self.plan_rename((*parent, name), (*new_parent, new_name), *mode, junction)?
            }
            _ => Vec::new(),
        };
        effective.names().last().map_or(Ok(()), |name| self.check_no_top_name(*name))?;
        let reply = perform(self)?;
        // The parts may lie below others now than a permit says.
        if !gains.is_empty() && self.txn.bytes(&Row::Permit.key())?.is_some() {
            self.txn.put(&Row::Permit.key(), encode(&Vec::<Vec<Ino>>::new()))?;
        }
        gains.into_iter().try_for_each(|gain| self.count_junctions(gain))?;
        Ok(reply)
    }

    /// Refuses a new entry that would take the paths of a part.
    pub(in crate::apply) fn check_no_top_name(&self, (parent, name): EntryName) -> Result<(), Fail> {
        let is_taken = parent == Ino::ROOT && parse_top_name(name).is_some() && self.dentry(parent, name)?.is_none();
        if is_taken { Err(ErrorKind::InvalidArgument.into()) } else { Ok(()) }
    }

    /// Fails with `Changed` if a new directory belongs in another zone. It stays with its parent if the session may make no junction.
    fn check_placement(&self, (parent, name): EntryName) -> Result<(), Fail> {
        check_name(name)?;
        let zone = spread(name, self.header.zone_count());
        let belongs_elsewhere = self.inode(parent)?.flags.has_any(InodeFlags::SPREADS)
            && zone != self.header.zone()
            && name != UPLOADS_NAME
            && self.grant.is_some_and(|grant| !grant.is_confined())
            && self.dentry(parent, name)?.is_none();
        if belongs_elsewhere { Err(ErrorKind::Changed.into()) } else { Ok(()) }
    }

    fn subdirectory(&self, (parent, name): EntryName) -> Result<Option<Ino>, Fail> {
        check_name(name)?;
        Ok(self.dentry(parent, name)?.filter(|dentry| dentry.kind == NodeKind::Directory).map(|dentry| dentry.ino))
    }

    /// Fails with `Changed` unless an operation removes exactly the junction that it may, so its success says that the junction is gone.
    fn plan_removal(&self, parent: Ino, removed: Option<Ino>, junction: Option<Ino>) -> Result<Vec<Gain>, Fail> {
        let is_junction = removed.map_or(Ok(false), |ino| self.is_local(ino).map(|is_local| !is_local))?;
        if removed.filter(|_| is_junction) != junction {
            return Err(ErrorKind::Changed.into());
        }

        junction.iter().map(|_| Ok((self.way_up(parent)?, -1))).collect()
    }

    fn plan_rename(&self, old: EntryName, new: EntryName, mode: RenameMode, junction: Option<Ino>) -> Result<Vec<Gain>, Fail> {
        let (source, target) = (self.subdirectory(old)?, self.subdirectory(new)?);
        // Only a directory can replace one, so the rename has its own refusal.
        if source.is_none() && target.is_some() && mode != RenameMode::Exchange {
            return Ok(Vec::new());
        }
        let replaces = old != new && mode != RenameMode::Exchange && !mode.keeps_target();
        let moves = [(source, old.0, new), (target.filter(|_| mode == RenameMode::Exchange), new.0, old)];
        let mut gains = Vec::new();
        for (moved, from, to) in moves {
            if let Some(moved) = moved {
                gains.extend(self.plan_move(moved, from, to)?);
            }
        }
        gains.extend(self.plan_removal(new.0, target.filter(|_| replaces), junction)?);
        Ok(gains)
    }

    /// Only a directory with junctions at or below it concerns other zones.
    fn plan_move(&self, moved: Ino, from: Ino, to: EntryName) -> Result<Vec<Gain>, Fail> {
        let carried = junctions_at(&self.txn, moved)?.cast_signed();
        if carried == 0 {
            return Ok(Vec::new());
        }
        let (left, entered) = (self.way_up(from)?, self.way_up(to.0)?);
        if let part = self.part_of(&entered)?
            && part != self.part_of(&left)?
            && !plant::has(MetaFault::LocalLoopCheck)
        {
            self.check_permit(moved, part)?;
        }
        if entered.contains(&moved) {
            return Err(ErrorKind::InvalidArgument.into());
        }
        self.check_outside_branches(&entered)?;
        self.check_same_anchors(&left, &entered)?;
        Ok(vec![(entered, carried), (left, -carried)])
    }

    /// Refuses to put a directory into a part that lies below it. This zone cannot see that, so it needs a permit.
    fn check_permit(&self, moved: Ino, part: Option<Ino>) -> Result<(), Fail> {
        let ways: Vec<Vec<Ino>> = self.txn.row(&Row::Permit.key())?.unwrap_or_default();
        for top in ways.into_iter().find(|way| way.first() == part.as_ref()).ok_or(NEEDS_MEETING)? {
            if self.txn.bytes(&part_key(JUNCTIONS, top))?.is_some() && self.way_up(top)?.contains(&moved) {
                return Err(ErrorKind::InvalidArgument.into());
            }
        }
        Ok(())
    }

    /// The top at which a way up ends; `None` if it leads to the volume's root.
    fn part_of(&self, way: &[Ino]) -> Result<Option<Ino>, StorageError> {
        way.last().map_or(Ok(None), |last| Ok(top_row(&self.txn, *last)?.map(|_| *last)))
    }

    /// A directory and those above it, without the zone's root. Fails beyond [`MAX_DEPTH`], and where no path leads.
    pub(super) fn way_up(&self, mut at: Ino) -> Result<Vec<Ino>, Fail> {
        let mut way = Vec::new();
        while at != Ino::ROOT {
            let directory = self.inode(at)?;
            directory.is_directory().then_some(()).ok_or(ErrorKind::NotDirectory)?;
            (!directory.is_removed()).then_some(()).ok_or(ErrorKind::NotFound)?;
            (way.len() < MAX_DEPTH).then_some(()).ok_or(ErrorKind::InvalidArgument)?;
            way.push(at);
            at = directory.parent;
        }
        Ok(way)
    }

    pub(in crate::apply) fn count_junctions(&mut self, (directories, gained): Gain) -> Result<(), StorageError> {
        directories.into_iter().try_for_each(|ino| match junctions_at(&self.txn, ino)?.saturating_add_signed(gained) {
            0 => self.txn.delete(&part_key(COUNTS, ino)),
            count => self.txn.put(&part_key(COUNTS, ino), encode(&count)),
        })
    }
}
