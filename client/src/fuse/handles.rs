//! Handle numbers of open files and directories.

use farshore_types::Locked;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

/// Limit of open files, and of open directories, in one mount. Beyond it open fails with ENFILE.
const OPEN_MAX: usize = 1 << 20;

/// Open files or open directories, by their handle number.
#[derive(Debug)]
pub(super) struct Table<T> {
    next: AtomicU64,
    /// Read and written under the lock of `open`.
    is_closed: AtomicBool,
    open: Mutex<BTreeMap<u64, Arc<T>>>,
}

impl<T> Default for Table<T> {
    fn default() -> Self {
        Table { next: AtomicU64::new(1), is_closed: AtomicBool::new(false), open: Mutex::new(BTreeMap::new()) }
    }
}

impl<T> Table<T> {
    /// Returns a handle number that was never used before, or `thing` as the error if too many are open or the table is closed.
    pub fn insert(&self, thing: T) -> Result<u64, T> {
        let mut open = self.open.locked();
        if open.len() >= OPEN_MAX || self.is_closed.load(Ordering::Relaxed) {
            return Err(thing);
        }
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let before = open.insert(number, Arc::new(thing));
        assert!(before.is_none(), "a handle's number is never given twice");
        Ok(number)
    }

    pub fn get(&self, number: u64) -> Option<Arc<T>> {
        self.open.locked().get(&number).cloned()
    }

    pub fn any(&self, is_wanted: impl Fn(&T) -> bool) -> bool {
        self.open.locked().values().any(|thing| is_wanted(thing))
    }

    pub fn remove(&self, number: u64) -> Option<Arc<T>> {
        self.open.locked().remove(&number)
    }

    /// The present entries, with their numbers.
    pub fn all(&self) -> Vec<(u64, Arc<T>)> {
        self.open.locked().iter().map(|(number, thing)| (*number, thing.clone())).collect()
    }

    pub fn next_number(&self) -> u64 {
        self.next.load(Ordering::Relaxed)
    }

    /// Takes the entries of another process's table, and the number that it would have given next.
    pub fn restore(&self, next: u64, things: Vec<(u64, T)>) {
        self.open.locked().extend(things.into_iter().map(|(number, thing)| (number, Arc::new(thing))));
        self.next.store(next, Ordering::Relaxed);
    }

    /// Refuses all further entries, and returns the present ones.
    pub fn close(&self) -> Vec<Arc<T>> {
        let open = self.open.locked();
        self.is_closed.store(true, Ordering::Relaxed);
        open.values().cloned().collect()
    }

    /// Removes and returns everything.
    pub fn drain(&self) -> Vec<Arc<T>> {
        std::mem::take(&mut *self.open.locked()).into_values().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_is_never_given_twice() {
        let table = Table::default();
        let first = table.insert("a").unwrap();
        assert_eq!(table.remove(first).as_deref(), Some(&"a"));
        let second = table.insert("b").unwrap();
        assert_ne!(first, second);
        assert_eq!(table.get(first), None);
        assert_eq!(table.drain().len(), 1);
        assert!(table.drain().is_empty());
    }
}
