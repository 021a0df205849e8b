//! A log in memory, for the simulator. Entries are durable at once, or when the caller flushes them.

use super::log::{Flushed, LogFailure, RaftLog, Record};
use farshore_types::RaftIndex;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};

#[derive(Default)]
struct Inner {
    records: BTreeMap<u64, Arc<[u8]>>,
    last: u64,
    flushed: u64,
    small: BTreeMap<String, Vec<u8>>,
    callbacks: VecDeque<(u64, Flushed)>,
    delayed: bool,
    failure: Option<LogFailure>,
}

/// The log. Clones share it, so a clone that outlives its node stands for the node's disk.
#[derive(Clone, Default)]
pub struct MemoryLog(Arc<Mutex<Inner>>);

impl MemoryLog {
    /// A log whose appends wait for [`MemoryLog::flush`].
    pub fn delayed() -> Self {
        MemoryLog(Arc::new(Mutex::new(Inner { delayed: true, ..Inner::default() })))
    }

    fn inner(&self) -> std::sync::MutexGuard<'_, Inner> {
        self.0.lock().expect("no one panics while holding the log")
    }

    /// Makes all appended entries durable and runs their callbacks. Returns whether there were any.
    pub fn flush(&self) -> bool {
        let done: Vec<Flushed> = {
            let mut inner = self.inner();
            inner.flushed = inner.last;
            inner.callbacks.drain(..).map(|(_, done)| done).collect()
        };
        let any = !done.is_empty();
        done.into_iter().for_each(|done| done(Ok(())));
        any
    }

    /// Fails a flush: drops all entries that are not durable, and reports the failure to their callbacks.
    pub fn fail(&self, why: &str) {
        let failure = LogFailure(why.to_owned());
        let done: Vec<Flushed> = {
            let mut inner = self.inner();
            inner.failure = Some(failure.clone());
            let flushed = inner.flushed;
            inner.records.retain(|&index, _| index <= flushed);
            inner.last = flushed;
            inner.callbacks.drain(..).map(|(_, done)| done).collect()
        };
        done.into_iter().for_each(|done| done(Err(failure.clone())));
    }

    /// Drops everything that was not flushed, as a kill does.
    pub fn crash(&self) {
        let mut inner = self.inner();
        inner.callbacks.clear();
        let flushed = inner.flushed;
        inner.records.retain(|&index, _| index <= flushed);
        inner.last = flushed;
    }

    /// Copies the durable part into a separate log. Tasks of the killed process that still run cannot change it.
    pub fn survivor(&self) -> MemoryLog {
        let inner = self.inner();
        let records = inner.records.iter().filter(|(index, _)| **index <= inner.flushed);
        MemoryLog(Arc::new(Mutex::new(Inner {
            records: records.map(|(index, record)| (*index, record.clone())).collect(),
            last: inner.flushed,
            flushed: inner.flushed,
            small: inner.small.clone(),
            callbacks: VecDeque::new(),
            delayed: inner.delayed,
            failure: None,
        })))
    }
}

impl RaftLog for MemoryLog {
    fn append(&self, records: Vec<Record>, done: Flushed) {
        let mut inner = self.inner();
        for (index, bytes) in records {
            inner.last = index.0;
            inner.records.insert(index.0, bytes);
        }
        let last = inner.last;
        if inner.delayed {
            inner.callbacks.push_back((last, done));
        } else {
            inner.flushed = last;
            drop(inner);
            done(Ok(()));
        }
    }

    fn read(&self, from: RaftIndex, to: RaftIndex, max_bytes: usize) -> Result<Vec<Record>, LogFailure> {
        if to < from {
            return Ok(vec![]);
        }
        let inner = self.inner();
        let mut bytes = 0;
        let mut records: Vec<Record> = vec![];
        for (&index, record) in inner.records.range(from.0..=to.0) {
            if !records.is_empty() && bytes + record.len() > max_bytes {
                break;
            }
            bytes += record.len();
            records.push((RaftIndex(index), record.clone()));
        }
        Ok(records)
    }

    fn truncate_after(&self, index: RaftIndex) -> Result<(), LogFailure> {
        let mut inner = self.inner();
        inner.records.retain(|&at, _| at <= index.0);
        inner.last = inner.last.min(index.0);
        inner.flushed = inner.flushed.min(index.0);
        Ok(())
    }

    fn purge(&self, upto: RaftIndex) -> Result<(), LogFailure> {
        let mut inner = self.inner();
        inner.records.retain(|&at, _| at > upto.0);
        inner.last = inner.last.max(upto.0);
        inner.flushed = inner.flushed.max(upto.0);
        Ok(())
    }

    fn last(&self) -> RaftIndex {
        let inner = self.inner();
        RaftIndex(inner.records.last_key_value().map_or(0, |(&index, _)| index))
    }

    fn flushed(&self) -> RaftIndex {
        RaftIndex(self.inner().flushed)
    }

    fn bytes_above(&self, index: RaftIndex) -> u64 {
        self.inner().records.range(index.0 + 1..).map(|(_, record)| record.len() as u64).sum()
    }

    fn retained_bytes(&self) -> u64 {
        self.inner().records.values().map(|record| record.len() as u64).sum()
    }

    fn load_small(&self, name: &str) -> Result<Option<Vec<u8>>, LogFailure> {
        Ok(self.inner().small.get(name).cloned())
    }

    fn store_small(&self, name: &str, bytes: &[u8]) -> Result<(), LogFailure> {
        self.inner().small.insert(name.to_owned(), bytes.to_vec());
        Ok(())
    }

    fn failure(&self) -> Option<LogFailure> {
        self.inner().failure.clone()
    }

    fn forget_failure(&self) -> Result<(), LogFailure> {
        Ok(())
    }
}
