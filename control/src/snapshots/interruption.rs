//! Lets a restore be broken off, but not while directories are out of their zones or two trees are mixed.

use crate::{Context, Error};
use farshore_types::name::printable;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

#[derive(Default)]
pub(super) struct Interruption {
    is_requested: AtomicBool,
    is_deferred: AtomicBool,
}

impl Interruption {
    /// Resolves if the restore can be dropped at once. Otherwise the restore ends by itself.
    pub async fn request(&self, context: &Context) -> Error {
        self.is_requested.store(true, Relaxed);
        if self.is_deferred.load(Relaxed) {
            context.note("interrupted: the restore first finishes its present step, and puts pinned directories back");
            std::future::pending::<()>().await;
        }
        Error::failed("interrupted; nothing is replaced", "a copy appears whole or not at all; repeat the command")
    }

    /// From now on, a request takes effect only at [`Interruption::check`].
    pub fn defer(&self) {
        self.is_deferred.store(true, Relaxed);
    }

    pub fn check(&self, paths: (&str, &str)) -> Result<(), Error> {
        if self.is_requested.load(Relaxed) { Err(not_replaced(paths, "the restore was interrupted")) } else { Ok(()) }
    }
}

pub(super) fn not_replaced((path, copy): (&str, &str), cause: &str) -> Error {
    let fix = format!("remove the restored copy {copy}, and repeat the command");
    Error::failed(printable(&format!("{path} is not replaced, because {cause}")), printable(&fix))
}
