//! Builds large trees quickly, and counts what a call reads.

use super::{ALICE, History, chain_after, make};
use farshore_meta::kv::{KvRead, KvWrite, Order, Rows, Space, StorageError, Store};
use farshore_meta::{MAX_ENTRY_REQUESTS, Stamped, apply_shared};
use farshore_types::*;
use std::cell::Cell;

/// A transaction that counts each lookup, each scan and each row that a scan yields.
pub struct Counting<'s> {
    kv: Box<dyn KvWrite + 's>,
    pub reads: Cell<usize>,
}

impl<'s> Counting<'s> {
    pub fn new(kv: Box<dyn KvWrite + 's>) -> Self {
        Counting { kv, reads: Cell::new(0) }
    }

    fn count(&self) {
        self.reads.set(self.reads.get() + 1);
    }
}

impl KvRead for Counting<'_> {
    fn get<'a>(&'a self, space: Space, key: &[u8]) -> Result<Option<&'a [u8]>, StorageError> {
        self.count();
        self.kv.get(space, key)
    }

    fn range<'a>(&'a self, space: Space, from: &[u8], to: Option<&[u8]>, order: Order) -> Result<Rows<'a>, StorageError> {
        self.count();
        Ok(Box::new(self.kv.range(space, from, to, order)?.inspect(|_| self.count())))
    }
}

impl KvWrite for Counting<'_> {
    fn put(&mut self, space: Space, key: &[u8], value: &[u8]) -> Result<(), StorageError> {
        self.kv.put(space, key, value)
    }

    fn delete(&mut self, space: Space, key: &[u8]) -> Result<(), StorageError> {
        self.kv.delete(space, key)
    }

    fn clear(&mut self, space: Space) -> Result<(), StorageError> {
        self.kv.clear(space)
    }

    fn commit(self: Box<Self>) -> Result<(), StorageError> {
        self.kv.commit()
    }
}

impl<S: Store> History<S> {
    /// Applies Alice's operations, which must succeed, and returns how much they have read. It leaves out the checks of
    /// [`History::apply`], which read the whole state after each entry.
    pub fn apply_many(&mut self, ops: impl IntoIterator<Item = Op>) -> usize {
        let mut reads = 0;
        for some in Vec::from_iter(ops).chunks(MAX_ENTRY_REQUESTS) {
            let requests = some.iter().map(|op| self.request(ALICE, op.clone())).collect();
            let (before, entry) = (self.header(), self.entry(SharedBody::Batch(requests)));
            let mut kv = Counting::new(self.store.write().unwrap());
            let (index, chain) = (before.index.next(), chain_after(before.chain, &entry));
            let applied = apply_shared(&mut kv, &Stamped { index, chain, entry: &entry, known: self.known }).unwrap();
            assert_eq!(applied.outcomes.iter().find(|outcome| outcome.is_err()), None);
            reads += kv.reads.get();
            kv.kv.commit().unwrap();
            self.acknowledged = self.used[&ALICE];
        }
        reads
    }

    /// Makes an inode under each name in a directory.
    pub fn make_many(&mut self, places: impl Iterator<Item = (Ino, String)>, node: NewNode) -> Vec<Ino> {
        let first = self.header().next_ino;
        self.apply_many(places.map(|(parent, name)| make(parent, &name, node.clone())));
        (first..self.header().next_ino).map(Ino).collect()
    }

    /// Makes so many directories of one name, each in the one before, and returns the deepest.
    pub fn nest(&mut self, top: Ino, name: &str, depth: usize) -> Ino {
        let parents = std::iter::once(top).chain((self.header().next_ino..).map(Ino)).take(depth);
        self.make_many(parents.map(|parent| (parent, name.to_owned())), NewNode::Directory).pop().unwrap()
    }
}
