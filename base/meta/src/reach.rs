//! Finds the bytes of a slice that the files below a directory have, and that a token for that directory may therefore read (law 31).
//!
//! The file to which a slice was written has all of it, also what it has overwritten since. Any other file has the bytes that it refers to.

use crate::access::within;
use crate::key;
use crate::kv::{KvRead, StorageError};
use crate::packs::Referrer;
use crate::slice_index::{at_location, location};
use crate::txn::SharedRead;
use farshore_types::{Ino, SliceId};
use std::collections::BTreeSet;
use std::ops::Range;

/// All bytes of any slice.
pub const WHOLE_SLICE: Range<u32> = 0..u32::MAX;

/// Bytes of a slice, with a file and its chunk that have some of them.
pub type Reached = ((Ino, u32), Range<u32>);

/// What the files of this zone below `root` have of a slice. If that is all of it, the only range is [`WHOLE_SLICE`].
pub fn reached_bytes(kv: &dyn KvRead, id: SliceId, root: Ino) -> Result<Vec<Reached>, StorageError> {
    let Some(location) = location(&kv, id)? else { return Ok(Vec::new()) };
    let (slice, _) = at_location(&kv, id, location)?;
    if !location.sharing.is_detached && within(&kv, slice.ino, root)? {
        return Ok(vec![((slice.ino, slice.chunk), WHOLE_SLICE)]);
    }
    let (all, mut found, mut parts, mut bytes) = (key::references(id), Vec::new(), BTreeSet::new(), 0);
    for row in kv.rows(&all, &all.end())? {
        let Some(Referrer { ino, at, part, .. }) = Referrer::read(&kv, row?.0)? else { continue };
        if parts.contains(&(part.position, part.end())) || !within(&kv, ino, root)? {
            continue;
        }
        parts.insert((part.position, part.end()));
        bytes += u64::from(part.length);
        let covered = || parts.iter().fold(0, |covered, &(start, end)| if start <= covered { end.max(covered) } else { covered });
        if bytes >= u64::from(slice.size) && covered() >= slice.size {
            return Ok(vec![((ino, at.chunk), WHOLE_SLICE)]);
        }
        found.push(((ino, at.chunk), part.position..part.end()));
    }
    Ok(found)
}
