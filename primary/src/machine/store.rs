//! A node's store without its type. A node of a process uses LMDB, the simulator a store in memory, and a test one that fails: with one
//! type for all of them, consensus is compiled once for each runtime and not once for each store.

use farshore_meta::kv::{KvRead, KvWrite, StorageError, Store};
use std::sync::Arc;

/// The methods of [`Store`], which itself cannot be a trait object because it is `Clone`.
trait AnyStore: Send + Sync {
    fn read(&self) -> Result<Box<dyn KvRead + '_>, StorageError>;
    fn read_through(&self) -> Result<Box<dyn KvRead + '_>, StorageError>;
    fn write(&self) -> Result<Box<dyn KvWrite + '_>, StorageError>;
    fn replace(&self) -> Result<Box<dyn KvWrite + '_>, StorageError>;
    fn check(&self) -> Result<(), StorageError>;
}

impl<S: Store> AnyStore for S {
    fn read(&self) -> Result<Box<dyn KvRead + '_>, StorageError> {
        Store::read(self)
    }

    fn read_through(&self) -> Result<Box<dyn KvRead + '_>, StorageError> {
        Store::read_through(self)
    }

    fn write(&self) -> Result<Box<dyn KvWrite + '_>, StorageError> {
        Store::write(self)
    }

    fn replace(&self) -> Result<Box<dyn KvWrite + '_>, StorageError> {
        Store::replace(self)
    }

    fn check(&self) -> Result<(), StorageError> {
        Store::check(self)
    }
}

/// Any store. Clones share its state.
#[derive(Clone)]
pub struct SharedStore(Arc<dyn AnyStore>);

impl SharedStore {
    pub fn new(store: impl Store) -> SharedStore {
        SharedStore(Arc::new(store))
    }
}

impl Store for SharedStore {
    fn read(&self) -> Result<Box<dyn KvRead + '_>, StorageError> {
        self.0.read()
    }

    fn read_through(&self) -> Result<Box<dyn KvRead + '_>, StorageError> {
        self.0.read_through()
    }

    fn write(&self) -> Result<Box<dyn KvWrite + '_>, StorageError> {
        self.0.write()
    }

    fn replace(&self) -> Result<Box<dyn KvWrite + '_>, StorageError> {
        self.0.replace()
    }

    fn check(&self) -> Result<(), StorageError> {
        self.0.check()
    }
}
