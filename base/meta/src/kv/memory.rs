//! A store in memory, for the simulator and the models.
//!
//! Committed maps are shared with readers by reference count: a read transaction is a snapshot because a commit copies a
//! map that a reader still holds. A write transaction keeps its changes in an overlay of its own, which a commit merges
//! and a drop discards. A second writer waits for the first one.

use super::{KvRead, KvWrite, Order, Rows, Space, StorageError, Store, bounds, check_key, merged, names};
use farshore_types::Locked;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};

type Bytes = Arc<[u8]>;
type Map = BTreeMap<Bytes, Bytes>;
type Overlay = BTreeMap<Bytes, Option<Bytes>>;

#[derive(Default)]
struct Inner {
    maps: RwLock<[Arc<Map>; 4]>,
    writer: Mutex<()>,
}

/// The store in memory.
#[derive(Clone, Default)]
pub struct Memory {
    inner: Arc<Inner>,
}

impl Memory {
    /// An empty store.
    pub fn new() -> Self {
        Memory::default()
    }

    fn maps(&self) -> [Arc<Map>; 4] {
        self.inner.maps.read().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl Store for Memory {
    fn read(&self) -> Result<Box<dyn KvRead + '_>, StorageError> {
        Ok(Box::new(Reader { maps: self.maps() }))
    }

    fn write(&self) -> Result<Box<dyn KvWrite + '_>, StorageError> {
        let guard = self.inner.writer.locked();
        Ok(Box::new(Writer {
            base: self.maps(),
            overlay: Default::default(),
            cleared: [false; 4],
            store: &self.inner,
            _guard: guard,
        }))
    }

    fn replace(&self) -> Result<Box<dyn KvWrite + '_>, StorageError> {
        let mut kv = self.write()?;
        Space::ALL.into_iter().try_for_each(|space| kv.clear(space))?;
        Ok(kv)
    }
}

struct Reader {
    maps: [Arc<Map>; 4],
}

impl KvRead for Reader {
    fn get<'a>(&'a self, space: Space, key: &[u8]) -> Result<Option<&'a [u8]>, StorageError> {
        Ok(self.maps[space as usize].get(key).map(|value| &**value))
    }

    fn range<'a>(&'a self, space: Space, from: &[u8], to: Option<&[u8]>, order: Order) -> Result<Rows<'a>, StorageError> {
        Ok(stored(&self.maps[space as usize], from, to, order))
    }
}

/// The rows of a range in a map.
fn stored<'a>(map: &'a Map, from: &[u8], to: Option<&[u8]>, order: Order) -> Rows<'a> {
    let rows = bounds(from, to).map(|range| map.range::<[u8], _>(range)).into_iter().flatten();
    let rows = rows.map(|(key, value)| Ok((&**key, &**value)));
    if order == Order::Ascending { Box::new(rows) } else { Box::new(rows.rev()) }
}

struct Writer<'s> {
    base: [Arc<Map>; 4],
    overlay: [Overlay; 4],
    /// A cleared space reads as its overlay alone.
    cleared: [bool; 4],
    store: &'s Inner,
    _guard: MutexGuard<'s, ()>,
}

impl KvRead for Writer<'_> {
    fn get<'a>(&'a self, space: Space, key: &[u8]) -> Result<Option<&'a [u8]>, StorageError> {
        let at = space as usize;
        Ok(match self.overlay[at].get(key) {
            Some(changed) => changed.as_deref(),
            None if self.cleared[at] => None,
            None => self.base[at].get(key).map(|value| &**value),
        })
    }

    fn range<'a>(&'a self, space: Space, from: &[u8], to: Option<&[u8]>, order: Order) -> Result<Rows<'a>, StorageError> {
        let at = space as usize;
        let base: Rows = if self.cleared[at] { Box::new(std::iter::empty()) } else { stored(&self.base[at], from, to, order) };
        let written = bounds(from, to).map(|range| self.overlay[at].range::<[u8], _>(range)).into_iter().flatten();
        Ok(merged(base, written.map(|(key, value)| (&**key, value.as_deref())).collect(), order))
    }
}

impl KvWrite for Writer<'_> {
    fn put(&mut self, space: Space, key: &[u8], value: &[u8]) -> Result<(), StorageError> {
        check_key(key)?;
        names::remove(self, space, key)?;
        self.overlay[space as usize].insert(key.into(), Some(value.into()));
        names::add(self, space, key, value)
    }

    fn delete(&mut self, space: Space, key: &[u8]) -> Result<(), StorageError> {
        names::remove(self, space, key)?;
        self.overlay[space as usize].insert(key.into(), None);
        Ok(())
    }

    fn clear(&mut self, space: Space) -> Result<(), StorageError> {
        for space in [space, Space::Names].into_iter().filter(|other| other.goes_with(space)) {
            self.overlay[space as usize].clear();
            self.cleared[space as usize] = true;
        }
        Ok(())
    }

    fn commit(self: Box<Self>) -> Result<(), StorageError> {
        let Writer { base, overlay, cleared, store, _guard } = *self;
        // Drops this transaction's references, so that `make_mut` copies only the maps that a reader still holds.
        drop(base);
        let mut maps = store.maps.write().unwrap_or_else(PoisonError::into_inner);
        for ((map, changes), cleared) in maps.iter_mut().zip(overlay).zip(cleared) {
            if cleared {
                *map = Arc::default();
            }
            if changes.is_empty() {
                continue;
            }
            let map = Arc::make_mut(map);
            for (key, value) in changes {
                match value {
                    Some(value) => map.insert(key, value),
                    None => map.remove(&key),
                };
            }
        }
        Ok(())
    }
}
