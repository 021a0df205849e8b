//! Shows the shared state of an earlier index through the before-images, without changing the store (law 20).

use crate::kv::{KvRead, Order, Rows, Space, StorageError, merged};
use crate::undo::images_of;
use farshore_types::LogIndex;
use std::collections::BTreeMap;
use std::ops::Bound;

/// An earlier state. Its memory grows with the number of rows that have changed since. The other spaces are the present ones,
/// so it has no earlier paths.
pub struct Earlier<'a> {
    kv: &'a dyn KvRead,
    /// The earlier values of those rows; `None` if a row was absent.
    rows: BTreeMap<&'a [u8], Option<&'a [u8]>>,
}

impl<'a> Earlier<'a> {
    /// The state after the entry `index`; `None` if that is not applied, or if the before-images do not reach it.
    pub fn at(kv: &'a dyn KvRead, index: LogIndex) -> Result<Option<Earlier<'a>>, StorageError> {
        let (applied, mut rows) = (crate::header(kv)?.index, BTreeMap::new());
        for later in (index.next().0..=applied.0).rev() {
            let Some(images) = images_of(kv, LogIndex(later))? else { return Ok(None) };
            rows.extend(images.into_iter().map(|image| (image.key, image.value)));
        }
        Ok((index <= applied).then_some(Earlier { kv, rows }))
    }
}

impl KvRead for Earlier<'_> {
    fn get<'a>(&'a self, space: Space, key: &[u8]) -> Result<Option<&'a [u8]>, StorageError> {
        match self.rows.get(key) {
            Some(value) if space == Space::Shared => Ok(*value),
            _ => self.kv.get(space, key),
        }
    }

    fn range<'a>(&'a self, space: Space, from: &[u8], to: Option<&[u8]>, order: Order) -> Result<Rows<'a>, StorageError> {
        let changed = self.rows.range::<[u8], _>((Bound::Included(from), Bound::Unbounded)).map(|(key, value)| (*key, *value));
        let changed = changed.take_while(|(key, _)| space == Space::Shared && to.is_none_or(|to| *key < to));
        Ok(merged(self.kv.range(space, from, to, order)?, changed.collect(), order))
    }
}
