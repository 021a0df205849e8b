//! Recounts the slices: each is stored once, where the index says, and the index counts the extents that refer to it.
//!
//! A wrong list of references is reported before the count that follows from it. A repair takes the faults in that order, so it never
//! lowers a count without having listed the references that remain.

use super::places::Place;
use super::{Counter, difference};
use crate::inode::{Body, Inode};
use crate::key;
use crate::kv::StorageError;
use crate::moves::Row;
use crate::row::{Extent, Reference, decode, extent_key, key_id};
use crate::slice_index::is_lent;
use crate::slice_index::{self, ExtentKey, SliceIndexRow, SliceLocation};
use crate::txn::SharedRead;
use farshore_types::zone::ZoneId;
use farshore_types::{Correction, FaultKind, Ino, JobId, SliceId, counted};
use std::collections::BTreeMap;

/// For each slice, the extents that refer to it without being listed. It has at most one slice for each listed fault.
type Unlisted = BTreeMap<SliceId, u64>;

impl Counter<'_> {
    pub(super) fn count_slices(&mut self) -> Result<(), StorageError> {
        let (mut unlisted, mut leaking) = (Unlisted::new(), None);
        self.each(key::INODE_TAG, |counter, key, value| {
            counter.count_inline(Ino(key_id(key, 1)?), &decode::<Inode>(key, value)?)
        })?;
        self.each(key::EXTENT_TAG, |counter, key, value| counter.count_extent((&mut unlisted, &mut leaking), key, value))?;
        self.each(key::DETACHED_TAG, |counter, key, value| {
            let (id, extent) = (SliceId(key_id(key, 1)?), decode::<Extent>(key, value)?);
            counter.count_stored((id, extent.size()), None, Place::Leaked)
        })?;
        self.each(key::REFERENCE_TAG, |counter, key, _| counter.check_listed(key))?;
        self.each(key::SLICE_INDEX_TAG, |counter, key, value| {
            let slices = decode::<SliceIndexRow>(key, value)?.slices(key_id(key, 1)?);
            slices.into_iter().try_for_each(|(id, location)| counter.check_indexed(id, location, &unlisted))
        })?;
        self.each(key::MOVE_TAG, |_, key, value| match key {
            [_, kind, _, ..] if *kind == Row::Borrowers as u8 => decode::<Vec<ZoneId>>(key, value).map(drop),
            [_, kind, _, ..] if *kind == Row::Lender as u8 => decode::<ZoneId>(key, value).map(drop),
            _ => Ok(()),
        })?;
        let mut last = None;
        self.each(key::XATTR_TAG, |counter, key, _| {
            let ino = Ino(key_id(key, 1)?);
            if last.replace(ino) != Some(ino) && !counter.has(&key::inode(ino))? && !counter.is_reclaimed(ino)? {
                let what = "the inode is gone, and no job removes its extended attributes".to_owned();
                counter.fault(FaultKind::Leak, Some(ino), what, Some(Correction::Reclaim { ino }));
            }
            Ok(())
        })
    }

    fn is_reclaimed(&self, ino: Ino) -> Result<bool, StorageError> {
        self.has(&key::job(JobId::Reclaim(ino)))
    }

    fn count_inline(&mut self, ino: Ino, inode: &Inode) -> Result<(), StorageError> {
        if !inode.cuts.is_empty() && !self.is_reclaimed(ino)? {
            let what = "no job removes the extents that were cut off it".to_owned();
            self.fault(FaultKind::Leak, Some(ino), what, Some(Correction::Reclaim { ino }));
        }
        let Body::File { inline: Some(inline), .. } = &inode.body else { return Ok(()) };
        let place = self.place_of_file(ino, inode)?;
        self.count_stored((inline.slice.id, inline.length), Some((ino, None)), place)
    }

    /// What keeps an extent, and whether its inode exists.
    fn place_of_extent(&mut self, ino: Ino, at: ExtentKey, extent: &Extent) -> Result<(Place, bool), StorageError> {
        let inode = self.kv.row::<Inode>(&key::inode(ino))?;
        let place = match &inode {
            Some(inode) if !inode.has_cut_off(at, extent) => self.place_of_file(ino, inode)?,
            _ if self.is_reclaimed(ino)? => Place::Removing,
            _ => Place::Leaked,
        };
        Ok((place, inode.is_some()))
    }

    /// `leaking` is the last file that was reported for its extents.
    fn count_extent(
        &mut self,
        (unlisted, leaking): (&mut Unlisted, &mut Option<Ino>),
        key: &[u8],
        value: &[u8],
    ) -> Result<(), StorageError> {
        let (ino, (chunk, order)) = (Ino(key_id(key, 1)?), extent_key(key)?);
        let (at, extent) = (ExtentKey { chunk, order }, decode::<Extent>(key, value)?);
        let (place, has_inode) = self.place_of_extent(ino, at, &extent)?;
        if place == Place::Leaked && !has_inode && leaking.replace(ino) != Some(ino) {
            let what = "the inode is gone, and no job removes its extents".to_owned();
            self.fault(FaultKind::Leak, Some(ino), what, Some(Correction::Reclaim { ino }));
        }
        if let Some(slice) = &extent.slice {
            return self.count_stored((slice.id, extent.size()), Some((ino, Some(at))), place);
        }
        let Some(Reference { slice, .. }) = extent.reference else { return Ok(()) };
        if slice_index::location(&self.kv, slice)?.is_none() {
            self.fault(FaultKind::Slices, Some(ino), format!("it refers to slice {slice}, which the index lacks"), None);
        } else if !self.has(&key::reference(slice, ino, at))? {
            let what = format!("its reference to slice {slice} is not listed");
            self.fault(FaultKind::References, Some(ino), what, Some(Correction::Reference { slice, ino, chunk, order }));
            if self.found.more_faults == 0 {
                *unlisted.entry(slice).or_default() += 1;
            }
        }
        Ok(())
    }

    /// Counts a slice that is stored with this file and row, or with `None` in a row of its own.
    fn count_stored(
        &mut self,
        (id, size): (SliceId, u32),
        stored: Option<(Ino, Option<ExtentKey>)>,
        mut place: Place,
    ) -> Result<(), StorageError> {
        let location = slice_index::location(&self.kv, id)?;
        let indexed = location.map(|location| (!location.sharing.is_detached).then_some((location.ino, location.row)));
        if indexed != Some(stored) {
            let what = format!("slice {id} is not stored where the index says, or the index lacks it");
            self.fault(FaultKind::Slices, stored.map(|(ino, _)| ino), what, None);
        }
        // A slice counts in its issuing zone, which does not know what keeps it elsewhere.
        if !self.header.owns_slice(id) {
            return Ok(());
        }
        self.found.slices += 1;
        self.found.bytes += u64::from(size);
        if place != Place::Files && is_lent(&self.kv, id)? {
            place = Place::Files;
        }
        if place != Place::Files && location.is_some_and(|location| location.sharing.references > 0) {
            for (ino, at, extent) in self.referrers(id)? {
                place = place.min(self.place_of_extent(ino, at, &extent)?.0);
            }
        }
        place.charge(&mut self.found.held, size);
        Ok(())
    }

    /// The extent with this key, if it refers to the slice.
    fn referrer(&self, slice: SliceId, ino: Ino, at: ExtentKey) -> Result<Option<Extent>, StorageError> {
        let extent = self.kv.row::<Extent>(&key::extent(ino, at.chunk, at.order))?;
        Ok(extent.filter(|extent| extent.reference.is_some_and(|reference| reference.slice == slice)))
    }

    /// The extents that are listed as references to a slice, and do refer to it.
    fn referrers(&self, id: SliceId) -> Result<Vec<(Ino, ExtentKey, Extent)>, StorageError> {
        let (all, mut found) = (key::references(id), Vec::new());
        for row in SharedRead::rows(&self.kv, &all, &all.end())? {
            let (_, ino, at) = key::reference_of(row?.0)?;
            found.extend(self.referrer(id, ino, at)?.map(|extent| (ino, at, extent)));
        }
        Ok(found)
    }

    fn check_listed(&mut self, key: &[u8]) -> Result<(), StorageError> {
        let (slice, ino, at) = key::reference_of(key)?;
        if self.referrer(slice, ino, at)?.is_none() {
            let what = format!("a reference to slice {slice} is listed for it, which it does not have");
            let correction = Correction::Reference { slice, ino, chunk: at.chunk, order: at.order };
            self.fault(FaultKind::References, Some(ino), what, Some(correction));
        }
        Ok(())
    }

    fn check_indexed(&mut self, id: SliceId, location: SliceLocation, unlisted: &Unlisted) -> Result<(), StorageError> {
        let is_detached = location.sharing.is_detached;
        let owner = (!is_detached).then_some(location.ino);
        let stored = match is_detached {
            true => slice_index::detached(&self.kv, id).map(drop),
            false => slice_index::at_location(&self.kv, id, location).map(drop),
        };
        if let Err(StorageError::Damaged { .. }) = stored {
            self.fault(FaultKind::Slices, owner, format!("the index has slice {id}, which is not stored there"), None);
            return Ok(());
        }
        stored?;
        // Readers of the index find the file of a detached slice by its first listed reference.
        self.found.index_is_broken |= is_detached && slice_index::at_location(&self.kv, id, location).is_err();
        let references = self.referrers(id)?.len() as u64 + unlisted.get(&id).copied().unwrap_or(0);
        let recorded = u64::from(location.sharing.references);
        let is_leaked = is_detached && references == 0 && !is_lent(&self.kv, id)?;
        if references != recorded || is_leaked {
            let what = format!("slice {id} records {}, and has {references}", counted(recorded, "reference"));
            let correction = Correction::References { slice: id, by: difference(references, recorded) };
            self.fault(if is_leaked { FaultKind::Leak } else { FaultKind::References }, owner, what, Some(correction));
        }
        Ok(())
    }
}
