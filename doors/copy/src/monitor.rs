//! Counts what a copy does, tells its caller, and lets the caller stop it.

use crate::{Entry, Error};
use farshore_types::Locked;
use serde::Serialize;
use std::sync::Mutex;
use tokio::sync::watch;

/// Numbers of entries, unless the name says bytes. In a dry run they say what would be done.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Counts {
    pub copied: u64,
    pub copied_bytes: u64,
    /// Got only new permissions.
    pub updated: u64,
    /// Were compared byte by byte.
    pub checked: u64,
    pub skipped: u64,
    pub excluded: u64,
    pub deleted_dst: u64,
    pub deleted_src: u64,
    pub failed: u64,
}

#[derive(Clone, Copy, Debug)]
pub enum Event<'a> {
    /// The copy of a file begins.
    Begun(&'a Entry),
    Copied(&'a Entry),
    /// The destination has it already.
    Unchanged(&'a Entry),
    Updated(&'a Entry),
    DeletedFromDestination(&'a Entry),
    DeletedFromSource(&'a Entry),
    /// A special file or a broken link, which is not copied.
    Ignored(&'a Entry),
    Failed(&'a Error),
    /// So many more bytes were read.
    Read(u64),
    /// The files of the source have so many bytes. Only a long `cp` counts them.
    Total(u64),
}

pub struct Monitor {
    counts: Mutex<Counts>,
    /// Why the sync ends early.
    ending: watch::Sender<Option<Error>>,
    on_event: Box<dyn Fn(Event<'_>) + Send + Sync>,
}

impl Monitor {
    pub fn new(on_event: impl Fn(Event<'_>) + Send + Sync + 'static) -> Monitor {
        Monitor { counts: Mutex::default(), ending: watch::Sender::new(None), on_event: Box::new(on_event) }
    }

    pub fn counts(&self) -> Counts {
        *self.counts.locked()
    }

    /// The sync begins nothing more, removes what is unfinished, and returns.
    pub fn stop(&self) {
        self.end(Error::stopped());
    }

    /// The first cause stays.
    pub(crate) fn end(&self, cause: Error) {
        self.ending.send_modify(|ending| *ending = ending.take().or(Some(cause)));
    }

    pub(crate) fn outcome(&self) -> Result<(), Error> {
        self.ending.borrow().clone().map_or(Ok(()), Err)
    }

    /// Gives `work` up when the sync ends early, so it must be safe to drop.
    pub(crate) async fn unless_ended<T>(&self, work: impl Future<Output = T>) -> Result<T, Error> {
        let mut ending = self.ending.subscribe();
        tokio::select! {
            biased;
            _ = ending.wait_for(Option::is_some) => Err(Error::stopped()),
            done = work => Ok(done),
        }
    }

    pub(crate) fn count(&self, change: impl FnOnce(&mut Counts)) {
        change(&mut self.counts.locked());
    }

    pub(crate) fn report(&self, event: Event<'_>) {
        self.count(|counts| match event {
            Event::Copied(entry) => (counts.copied, counts.copied_bytes) = (counts.copied + 1, counts.copied_bytes + entry.size),
            Event::Updated(_) => counts.updated += 1,
            Event::DeletedFromDestination(_) => counts.deleted_dst += 1,
            Event::DeletedFromSource(_) => counts.deleted_src += 1,
            Event::Ignored(_) | Event::Unchanged(_) => counts.skipped += 1,
            Event::Failed(_) => counts.failed += 1,
            Event::Begun(_) | Event::Read(_) | Event::Total(_) => {}
        });
        (self.on_event)(event);
    }
}
