//! Finds the bytes of a slice that the files below a directory show, and that a token for that directory may therefore read (law 31).
//!
//! Bytes that a file has overwritten or cut off are not among them. They may be older than the token, or than the file's place.

use crate::access::within;
use crate::crowded::CrowdedMark;
use crate::inode::Inode;
use crate::key;
use crate::kv::{KvRead, StorageError};
use crate::packs::Referrer;
use crate::query::chunk_views;
use crate::slice_index::{at_location, location};
use crate::txn::SharedRead;
use farshore_types::{ExtentView, Ino, Merge, SliceId, Uncovered, visible_spans};
use std::ops::Range;

/// All bytes of any slice.
pub const WHOLE_SLICE: Range<u32> = 0..u32::MAX;

/// Bytes of a slice, with a file and its chunk that show some of them.
pub type Reached = ((Ino, u32), Range<u32>);

/// Those of the `wanted` bytes of a slice that the files of this zone below `root` show. If they show all that the slice has of those, the
/// only range is `wanted`.
pub fn reached_bytes(kv: &dyn KvRead, id: SliceId, root: Ino, wanted: &Range<u32>) -> Result<Vec<Reached>, StorageError> {
    let Some(location) = location(&kv, id)? else { return Ok(Vec::new()) };
    let ((slice, _), all) = (at_location(&kv, id, location)?, key::references(id));
    let storing = (!location.sharing.is_detached).then_some(Ok(((slice.ino, slice.chunk), WHOLE_SLICE)));
    let referring = kv.rows(&all, &all.end())?.filter_map(|row| row.and_then(|(key, _)| Referrer::read(&kv, key)).transpose());
    let referring = referring.map(|it| it.map(|Referrer { ino, at, part, .. }| ((ino, at.chunk), part.position..part.end())));
    let (mut lacking, mut found, mut last) = (Uncovered::new(wanted.start..wanted.end.min(slice.size)), Vec::new(), None);
    for user in storing.into_iter().chain(referring) {
        let (file, part): Reached = user?;
        if lacking.meeting(&part).next().is_none() || last.replace(file) == Some(file) || !within(&kv, file.0, root)? {
            continue;
        }
        let views = views_of(kv, file)?;
        for span in visible_spans(&views).iter().filter(|span| views[span.extent].slice.id == id) {
            found.extend(lacking.cover(span.in_slice()).into_iter().map(|bytes| (file, bytes)));
        }
        if lacking.is_empty() {
            return Ok(vec![(file, wanted.clone())]);
        }
    }
    Ok(found)
}

/// Whether a merge could bring hidden bytes to light, because it leaves out some of what it replaces. One that names another mark than the
/// chunk's may meet other extents when it is applied, and counts as such.
pub fn may_uncover(kv: &dyn KvRead, merge: &Merge) -> Result<bool, StorageError> {
    if kv.row::<CrowdedMark>(&key::crowded(merge.ino, merge.chunk))?.is_none_or(|mark| mark.since != merge.since) {
        return Ok(true);
    }
    let (views, mut left_out) = (views_of(kv, (merge.ino, merge.chunk))?, Uncovered::new(0..u32::MAX));
    for range in &merge.ranges {
        left_out.cover(range.position..range.position.saturating_add(range.length));
    }
    let mut replaced = views.iter().filter(|view| (merge.first..=merge.last).contains(&view.order)).flat_map(|view| &view.ranges);
    let has_older = views.first().is_some_and(|view| view.order < merge.first);
    Ok(has_older && replaced.any(|range| left_out.meeting(&(range.position..range.end())).next().is_some()))
}

fn views_of(kv: &dyn KvRead, (ino, chunk): (Ino, u32)) -> Result<Vec<ExtentView>, StorageError> {
    kv.row::<Inode>(&key::inode(ino))?.map_or(Ok(Vec::new()), |inode| chunk_views(&kv, ino, &inode, chunk))
}
