//! The clients and the open files, by the numbers that callers know them by. A wrong number is an error, where a wrong pointer would crash.

use crate::boundary::{Failure, Result};
use farshore_types::Locked;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicI64, Ordering};

/// All tables share the numbers, so that a file is never taken for a client.
static NEXT: AtomicI64 = AtomicI64::new(1);

pub struct Table<T> {
    /// What the entries are, for messages.
    noun: &'static str,
    entries: Mutex<BTreeMap<i64, T>>,
}

impl<T: Clone> Table<T> {
    pub const fn new(noun: &'static str) -> Table<T> {
        Table { noun, entries: Mutex::new(BTreeMap::new()) }
    }

    pub fn insert(&self, entry: T) -> i64 {
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        self.entries.locked().insert(number, entry);
        number
    }

    pub fn get(&self, number: i64) -> Result<T> {
        self.entries.locked().get(&number).cloned().ok_or_else(|| self.closed())
    }

    pub fn remove(&self, number: i64) -> Result<T> {
        self.entries.locked().remove(&number).ok_or_else(|| self.closed())
    }

    pub fn remove_all(&self, is_removed: impl Fn(&T) -> bool) -> Vec<T> {
        self.entries.locked().extract_if(.., |_, entry| is_removed(entry)).map(|(_, entry)| entry).collect()
    }

    fn closed(&self) -> Failure {
        Failure::new(libc::EBADF, format!("the {} is closed", self.noun))
    }
}
