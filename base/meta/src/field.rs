//! The optional fields of rows, by which any kind of row can grow (decision 0097).
//!
//! A row without optional fields has the bytes of version 1, in a volume of any version. A row with some has the version of the newest
//! one, and lists them between its first byte and its body. So a value has one encoding, and raising a volume's version rewrites no row.

use crate::cut::Cut;
use crate::row::Reference;
use crate::slice_index::Sharing;
use crate::unnamed::Unnamed;
use farshore_types::{InodeFlags, SessionField};
use serde::{Deserialize, Serialize};

/// An optional field. A field that has its default value is left out.
///
/// The order of the variants is part of the persisted format: append, never reorder.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Field {
    /// Of an inode.
    Flags(InodeFlags),
    /// Of a file.
    Cuts(Vec<Cut>),
    /// Of the row that stores a slice.
    StoredLengths(Vec<u32>),
    /// Of an extent.
    Reference(Reference),
    /// Of a row of the slice index, for the slice at this position.
    Sharing(u8, Sharing),
    /// Of a session.
    Session(SessionField),
    /// Of an inode whose birth time is its atime, as it is until a program sets that.
    BornAtAtime,
    /// Of any other inode with a birth time: the microseconds from it to the ctime.
    BornBeforeCtime(u64),
    /// Of a file: the bytes in its holes.
    Holes(u64),
    /// Of a file.
    Unnamed(Unnamed),
    /// Of a reference that is the copy of a merged extent.
    Ranges(Vec<farshore_types::ChunkRange>),
    /// Of an inode that was changed after the volume's time went back: the microseconds from its ctime to its birth time.
    BornAfterCtime(u64),
    /// Of the header.
    Zones(Box<farshore_types::zone::ZoneHeader>),
    /// Of an inode.
    Moved(Box<crate::inode::Moved>),
}

impl Field {
    /// The version that introduced this field.
    pub fn since(&self) -> u32 {
        match self {
            Field::Flags(_) | Field::Cuts(_) | Field::StoredLengths(_) | Field::Reference(_) | Field::Sharing(..) => 2,
            Field::Holes(_) | Field::Unnamed(_) => 2,
            Field::Ranges(_) => 2,
            Field::Zones(_) | Field::Moved(_) => farshore_types::zone::ZONES_SINCE,
            Field::Session(field) => field.since(),
            Field::BornAtAtime | Field::BornBeforeCtime(_) => farshore_types::xattr::XATTRS_SINCE,
            Field::BornAfterCtime(_) => farshore_types::SET_TIME_SINCE,
        }
    }
}
