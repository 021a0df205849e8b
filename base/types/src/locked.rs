//! Locks mutexes whatever became of their last holder.

use std::sync::{Mutex, MutexGuard, PoisonError};

/// A mutex whose data is valid between any two statements.
pub trait Locked<T> {
    /// Locks it, even if a thread panicked while it held the lock.
    fn locked(&self) -> MutexGuard<'_, T>;
}

impl<T> Locked<T> for Mutex<T> {
    fn locked(&self) -> MutexGuard<'_, T> {
        self.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
