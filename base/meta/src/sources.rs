//! Reads the sources of slices (law 32). [`crate::apply`] records them, and forgets them once every region has passed their slice.

use crate::key::{self, Key};
use crate::kv::{KvRead, StorageError};
use crate::row::key_id;
use crate::txn::SharedRead;
use farshore_types::{LogIndex, SliceId, Sources};

/// The sources of a slice that the entry `added` committed, also if it is dropped by now.
pub fn sources(kv: &dyn KvRead, slice: SliceId, added: LogIndex) -> Result<Option<Sources>, StorageError> {
    kv.row(&key::sources(added, slice))
}

/// The first entry after this one (exclusive) that added a slice whose sources are kept.
pub fn first_with_sources(kv: &dyn KvRead, after: LogIndex) -> Result<Option<LogIndex>, StorageError> {
    let mut rows = SharedRead::rows(&kv, &key::sources_at(after).end(), &Key::tag(key::SOURCES_TAG).end())?;
    rows.next().map(|row| Ok(LogIndex(key_id(row?.0, 1)?))).transpose()
}
