//! Lets a restore be broken off, but not while directories are out of their zones or a tree lacks its entries.

use crate::{Context, Error};
use farshore_types::Locked;
use farshore_types::name::printable;
use std::pin::Pin;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

/// A session that is not closed within this time is left to expire.
const CLEANUP_MAX: Duration = Duration::from_secs(5);

/// Resolves when the caller wants the restore to end.
pub(super) type Stop<'a> = Pin<&'a mut (dyn Future<Output = ()> + Send + 'a)>;

#[derive(Default)]
pub(super) struct Interruption {
    is_requested: AtomicBool,
    /// What a killed restore would leave behind. While this is `None`, the restore can be dropped.
    leftovers: Mutex<Option<String>>,
}

impl Interruption {
    /// Drops the work when `stop` resolves, unless the work has deferred that.
    pub async fn run<T>(
        &self,
        context: &Context,
        stop: &mut Stop<'_>,
        work: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let mut work = Box::pin(work);
        tokio::select! {
            done = &mut work => return done,
            () = stop => self.is_requested.store(true, Relaxed),
        }
        let Some(leftovers) = self.leftovers.locked().clone() else {
            return Err(Error::failed(
                "interrupted",
                "a copy appears whole or not at all; repeat the command unless the files are back",
            ));
        };
        context
            .note(&printable(&format!("interrupted: the restore first ends its present step; if you kill it now, {leftovers}")));
        work.await
    }

    /// Waits for work that cannot change the outcome any more.
    pub async fn clean_up(&self, stop: Stop<'_>, work: impl Future) {
        tokio::select! {
            _ = tokio::time::timeout(CLEANUP_MAX, work) => {}
            () = stop, if !self.is_requested.load(Relaxed) => {}
        }
    }

    /// From now on, a request takes effect only at [`Interruption::check`].
    pub fn defer(&self, leftovers: String) {
        *self.leftovers.locked() = Some(leftovers);
    }

    pub fn check(&self, paths: (&str, &str)) -> Result<(), Error> {
        if self.is_requested.load(Relaxed) { Err(not_replaced(paths, "the restore was interrupted")) } else { Ok(()) }
    }
}

pub(super) fn not_replaced((path, copy): (&str, &str), cause: &str) -> Error {
    let fix = format!("remove the restored copy {copy}, and repeat the command");
    Error::failed(printable(&format!("{path} is not replaced, because {cause}")), printable(&fix))
}
