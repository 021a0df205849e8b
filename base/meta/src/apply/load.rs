//! Fills an empty volume with the records of a dump (decision 0134).
//!
//! Each record is checked and written by itself, and the first one that is refused ends its entry. Nothing else changes the tree until the
//! last record is there, so no slice is dropped that a later record shows again. The code makes no scans, which are slow in an entry that
//! has written thousands of rows, and so it marks no chunk as crowded.

use super::op::{MAX_LINKS, check_name};
use super::share::{NewReferences, referred_by};
use super::tree::{MODE_BITS, new_body};
use super::{Apply, Fail, MAX_RANGES, outcome};
use crate::change::Touched;
use crate::header::Header;
use crate::inode::{Body, InlineExtent, Inode};
use crate::key;
use crate::row::{Dentry, Extent, Merged, Reference, StoredSlice, encode};
use crate::slice_index::{self, ExtentKey, SliceLocation};
use crate::trash::Origin;
use crate::txn::SharedRead;
use crate::xattrs::XattrRow;
use farshore_types::load::{InodeRecord, LoadPlan, LoadState, LoadStep, MAX_STEP_BYTES, MAX_STEP_RECORDS, Record};
use farshore_types::quota::QuotaChange;
use farshore_types::xattr::{IMPORT_XATTR, MAX_XATTR_VALUE, Namespace};
use farshore_types::zone::{ZoneChange, ZoneId};
use farshore_types::{
    Acl, CHUNK_SIZE, COUNTER_BITS, Control, ErrorKind, ExtentOrder, ExtentView, Features, Ino, InodeFlags, LogIndex, LogTime,
    MAX_FILE_SIZE, NewSlice, RESERVED_SLOT, SET_TIME_SINCE, SliceId, Timestamp, Uuid, Xattr, file_offset,
};

const _: () = assert!(MAX_STEP_RECORDS <= u16::MAX as usize, "a u16 numbers the extents of an entry");

fn require(holds: bool) -> Result<(), Fail> {
    if holds { Ok(()) } else { Err(ErrorKind::InvalidArgument.into()) }
}

/// Whether no later entry issues this id, if the counters go on from `next` (law 7).
fn is_below(id: u64, next: u64) -> bool {
    id >> COUNTER_BITS < u64::from(RESERVED_SLOT.0) && (1..next).contains(&(id % (1 << COUNTER_BITS)))
}

impl Apply<'_> {
    /// Refuses what would change the tree, or copy it, while it is being loaded.
    pub(super) fn check_not_loading(&self, control: &Control) -> Result<(), Fail> {
        use Control as C;
        let opens = matches!(control, C::OpenSession { .. } | C::OpenSessionBy { .. } | C::OpenSessionWith { .. });
        let changes = matches!(
            control,
            C::ExpireTrash { .. } | C::EmptyTrash | C::EvictTrash(_) | C::Repair(_) | C::Quota(_) | C::Snapshot(_)
        );
        let adds_zone = matches!(control, C::Zone(ZoneChange::Add(_)));
        if (opens || changes || adds_zone) && self.txn.row::<LoadState>(key::LOAD)?.is_some_and(|state| !state.is_finished()) {
            return Err(ErrorKind::Busy.into());
        }
        Ok(())
    }

    pub(super) fn load(&mut self, step: &LoadStep) -> Result<(), Fail> {
        match (step, self.txn.row::<LoadState>(key::LOAD)?) {
            (LoadStep::Begin(plan), None) => self.begin_load(plan),
            (LoadStep::Begin(plan), Some(state)) if plan.id == state.plan.id => Ok(()),
            (LoadStep::Begin(_), Some(_)) => Err(ErrorKind::Exists.into()),
            (LoadStep::Add { id, position, records }, Some(state)) => self.add_records(state, (*id, *position), records),
            (LoadStep::Add { .. }, None) => Err(ErrorKind::Changed.into()),
        }
    }

    fn begin_load(&mut self, plan: &LoadPlan) -> Result<(), Fail> {
        let volume = self.volume.as_ref().ok_or(ErrorKind::NotFound)?;
        let has_origin = volume.region_by_id(plan.origin.region).is_some_and(|it| it.incarnation == plan.origin.incarnation);
        // Half of each counter is left for the volume's own life.
        require(has_origin && plan.records > 0 && plan.next_ino.max(plan.next_slice) <= 1 << (COUNTER_BITS - 1))?;
        // A load fills zone 0.
        require(
            self.header.zones.is_none()
                || (self.header.zone().is_first() && plan.next_ino.max(plan.next_slice) <= ZoneId::FIRST.counters().end),
        )?;
        let (new, header) = (Header::default(), &self.header);
        if (header.next_ino, header.next_slice, header.sessions) != (new.next_ino, new.next_slice, 0) {
            return Err(ErrorKind::NotEmpty.into());
        }
        self.header.next_ino = plan.next_ino.max(new.next_ino);
        self.header.next_slice = plan.next_slice.max(new.next_slice);
        self.require_features(Features::SHARED_SLICES.with(Features::COMPRESSION))?;
        Ok(self.txn.put(key::LOAD, encode(&LoadState { plan: *plan, position: 0 }))?)
    }

    fn add_records(&mut self, mut state: LoadState, (id, position): (Uuid, u64), bytes: &[u8]) -> Result<(), Fail> {
        if (id, position) != (state.plan.id, state.position) {
            return Err(ErrorKind::Changed.into());
        }
        require(bytes.len() <= MAX_STEP_BYTES)?;
        let records: Vec<Record> = postcard::from_bytes(bytes).map_err(|_| ErrorKind::InvalidArgument)?;
        require(records.len() <= MAX_STEP_RECORDS && records.len() as u64 <= state.plan.records - position)?;
        let plan = state.plan;
        let added = records.into_iter().try_for_each(|record| self.add_record(&plan, record).map(|()| state.position += 1));
        self.txn.put(key::LOAD, encode(&state))?;
        added
    }

    fn add_record(&mut self, plan: &LoadPlan, record: Record) -> Result<(), Fail> {
        match record {
            Record::Inode(inode) => self.load_inode(plan, &inode),
            Record::Xattr { ino, xattr } => self.load_xattr(ino, xattr),
            Record::Extent { ino, chunk, view } => self.load_extent(plan, ino, chunk, view),
            Record::Name { ino, parent, name } => self.load_name(ino, parent, &name),
            Record::Removed { ino, parent, name, time } => self.load_removed(ino, parent, name, time),
            Record::Quota { target, limits } => {
                let set = QuotaChange::Set { target, bytes: limits.bytes, inodes: limits.inodes };
                self.change_quota(&set)?;
                Ok(self.order_copies(&Control::Quota(set))?)
            }
        }
    }

    /// The inode has no links until a later record names it.
    fn load_inode(&mut self, plan: &LoadPlan, record: &InodeRecord) -> Result<(), Fail> {
        let InodeRecord { ino, mode, uid, gid, size, holes, atime, mtime, ctime, .. } = *record;
        let mut body = new_body(&record.node, None)?;
        match &mut body {
            Body::File { size: length, .. } => *length = size,
            _ => require(size == 0)?,
        }
        let has_times = [atime, mtime, ctime].iter().all(|time| time.nanos < 1_000_000_000);
        require(has_times && size <= MAX_FILE_SIZE && holes <= size && is_below(ino.0, plan.next_ino))?;
        // A row can only express a birth time relative to a ctime of whole microseconds.
        let is_in_order = |btime: Timestamp| btime <= ctime || self.header.version >= SET_TIME_SINCE;
        let btime = record.btime.filter(|btime| is_in_order(*btime) && btime.to_log_time().and(ctime.to_log_time()).is_some());
        let mut inode = Inode {
            body,
            mode: mode & MODE_BITS,
            uid,
            gid,
            nlink: 0,
            parent: Ino::ROOT,
            version: self.index,
            ctime,
            mtime: None,
            atime: None,
            btime,
            flags: record.flags.protections(),
            cuts: Vec::new(),
            holes,
            unnamed: None,
            moved: None,
        };
        inode.set_times(atime, mtime, ctime);
        if ino == Ino::ROOT {
            let root = self.named_inode(ino)?;
            require(inode.is_directory() && !root.flags.has_any(InodeFlags::XATTRS))?;
            return self.put_loaded(ino, Inode { nlink: root.nlink, ..inode });
        }
        if !self.txn.put_absent(&key::inode(ino), encode(&inode))? {
            return Err(ErrorKind::Exists.into());
        }
        Ok(self.charge(0, 1)?)
    }

    /// Only the root can be in the cache of a client, which has read the empty volume.
    fn put_loaded(&mut self, ino: Ino, mut inode: Inode) -> Result<(), Fail> {
        inode.version = self.index;
        if ino == Ino::ROOT {
            self.touch(Touched::Inode(ino));
        }
        Ok(self.put_inode(ino, &inode)?)
    }

    fn load_xattr(&mut self, ino: Ino, Xattr { name, value }: Xattr) -> Result<(), Fail> {
        let mut inode = self.inode(ino)?;
        require(value.len() <= MAX_XATTR_VALUE)?;
        if name == IMPORT_XATTR {
            self.begin_import(ino, &mut inode)?;
        } else {
            require(Namespace::of(&name)? != Namespace::Acl || Acl::parse(&value).is_some())?;
        }
        inode.flags.set(InodeFlags::of_xattr(&name), true);
        self.txn.put(&key::xattr(ino, &name), encode(&XattrRow(value)))?;
        self.put_loaded(ino, inode)
    }

    fn load_name(&mut self, ino: Ino, parent: Ino, name: &[u8]) -> Result<(), Fail> {
        check_name(name)?;
        let (mut directory, mut inode) = (self.inode(parent)?, self.inode(ino)?);
        let is_in_tree = directory.is_directory() && !directory.is_removed() && !directory.is_trash_directory();
        // A directory gets its only name in one that has a name already, so the names form no circle.
        let takes_name = if inode.is_directory() { inode.nlink == 0 } else { !inode.is_trashed() };
        require(is_in_tree && takes_name && inode.nlink.max(directory.nlink) < MAX_LINKS)?;
        if !self.txn.put_absent(&key::entry(parent, name), encode(&Dentry { ino, kind: inode.kind() }))? {
            return Err(ErrorKind::Exists.into());
        }
        if parent == Ino::ROOT {
            self.touch(Touched::Entry { parent, name: name.to_vec() });
        }
        if inode.nlink == 1 {
            self.count_link(ino, inode.parent, true)?;
        }
        match inode.nlink {
            0 => inode.parent = parent,
            _ => self.count_link(ino, parent, true)?,
        }
        inode.nlink += 1;
        if inode.is_directory() {
            (inode.nlink, directory.nlink) = (2, directory.nlink + 1);
            self.put_loaded(parent, directory)?;
        }
        self.put_loaded(ino, inode)
    }

    fn load_removed(&mut self, ino: Ino, parent: Ino, name: Vec<u8>, time: LogTime) -> Result<(), Fail> {
        check_name(&name)?;
        let mut inode = self.inode(ino)?;
        require(inode.nlink == 0)?;
        inode.nlink = if inode.is_directory() { 2 } else { 1 };
        self.put_in_trash(ino, &mut inode, &Origin { time: time.min(self.header.time), parent, name, home: parent })?;
        self.put_loaded(ino, inode)
    }

    fn load_extent(&mut self, plan: &LoadPlan, ino: Ino, chunk: u32, view: ExtentView) -> Result<(), Fail> {
        let mut inode = self.inode(ino)?;
        inode.check_own_content()?;
        let Body::File { size, inline } = &mut inode.body else { return Err(ErrorKind::InvalidArgument.into()) };
        let (Some(first), Some(last)) = (view.ranges.first(), view.ranges.last()) else { return require(false) };
        let is_apart = view.ranges.windows(2).all(|pair| pair[0].end() < pair[1].position);
        let is_inside = u64::from(last.end()) <= CHUNK_SIZE && file_offset(chunk, last.end()) <= *size;
        require(is_apart && is_inside && view.ranges.len() <= MAX_RANGES && view.ranges.iter().all(|range| range.length > 0))?;
        let (id, at) = (view.slice.id, ExtentKey { chunk, order: self.next_order() });
        let mut extent = Extent::new(first.position, last.end() - first.position, None);
        if id == SliceId::HOLE {
            require(view.ranges.len() == 1)?;
            return self.put_loaded_extent(ino, at, &extent);
        }
        require(u64::from(view.offset) + view.length() <= u64::from(view.slice.size))?;
        if let Some(location) = slice_index::location(&self.txn, id)? {
            let known = if location.sharing.is_detached {
                slice_index::detached(&self.txn, id)?.1
            } else {
                slice_index::at_location(&self.txn, id, location)?.0.size
            };
            require(
                known == view.slice.size
                    && outcome(NewReferences::at(self.header.version).check(&self.txn, referred_by(&view)))?.is_ok(),
            )?;
        } else {
            let slice = self.loaded_slice(plan, &view)?;
            let new = NewSlice { chunk, position: first.position, id, size: view.slice.size, checksums: Vec::new() };
            let is_whole = view.ranges.len() == 1 && !view.is_partial();
            if is_whole && view.order == ExtentOrder::INLINE && (chunk, first.position) == (0, 0) && inline.is_none() {
                *inline = Some(InlineExtent { length: new.size, added: self.index, slice });
                self.add_slice(&new, Some(plan.origin), SliceLocation::new(ino, None))?;
                return self.put_loaded(ino, inode);
            }
            if is_whole {
                self.add_slice(&new, Some(plan.origin), SliceLocation::new(ino, Some(at)))?;
                return self.put_loaded_extent(ino, at, &Extent { slice: Some(slice), ..extent });
            }
            self.add_detached(ino, &new, slice)?;
            self.recognise_pack(&view)?;
        }
        self.add_reference(referred_by(&view), ino, at)?;
        if view.is_partial() {
            inode.flags.set(InodeFlags::PARTIAL_SLICES, true);
            self.put_loaded(ino, inode)?;
        }
        extent.reference = Some(Reference { slice: id, offset: view.offset });
        extent.merged = (view.ranges.len() > 1).then_some(Merged { added: LogIndex(0), ranges: view.ranges });
        self.put_loaded_extent(ino, at, &extent)
    }

    fn put_loaded_extent(&mut self, ino: Ino, at: ExtentKey, extent: &Extent) -> Result<(), Fail> {
        self.sub += 1;
        Ok(self.txn.put_new(&key::extent(ino, at.chunk, at.order), encode(extent))?)
    }

    /// Checks a slice that no earlier record has shown.
    fn loaded_slice(&self, plan: &LoadPlan, view: &ExtentView) -> Result<StoredSlice, Fail> {
        let (volume, id) = (self.volume.as_ref().ok_or(ErrorKind::NotFound)?, view.slice.id);
        let (blocks, lengths) = (view.slice.size.div_ceil(volume.block_size) as usize, &view.stored_lengths);
        let is_known = match id.foreign() {
            Some((encoding, _)) => encoding.cipher.is_some() == volume.encrypted,
            None => is_below(id.0, plan.next_slice),
        };
        let has_lengths = if lengths.is_empty() { !volume.encrypted } else { lengths.len() == blocks && !lengths.contains(&0) };
        require(is_known && has_lengths && u64::from(view.slice.size) <= CHUNK_SIZE && view.slice.checksums.len() == blocks)?;
        let slice = StoredSlice::new(id, self.header.time, Some(plan.origin), view.slice.checksums.clone());
        Ok(StoredSlice { stored_lengths: lengths.clone(), ..slice })
    }
}
