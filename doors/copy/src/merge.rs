//! Pairs the entries of two listings by their keys. Each listing runs ahead in a task of its own.

use crate::{Entry, Error, ErrorKind, Listing, Selection};
use farshore_types::name::quoted;
use futures::stream::{self, BoxStream, StreamExt};
use std::cmp::Ordering;
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

/// Entries that a listing may be ahead: a page, so that the next one is fetched in time.
const AHEAD_MAX: usize = 1000;

pub(crate) enum Pair {
    /// An entry of the source, and what the destination has under its key.
    Source(Entry, Option<Entry>),
    /// An entry of the source that is no directory, and whose key is still to be looked up in the destination.
    Unpaired(Entry),
    OnlyDestination(Entry),
    /// A part of the source could not be listed.
    Gap(Error),
}

/// In the order of their keys.
pub(crate) type Pairs = BoxStream<'static, Result<Pair, Error>>;

/// `None` ends a listing. A channel that merely closes is a failure.
type Listed = Result<Option<Entry>, Error>;

struct Side {
    listed: mpsc::Receiver<Listed>,
    next: Option<Entry>,
    has_ended: bool,
}

impl Side {
    fn start(listing: Listing, selection: Arc<Selection>, tasks: &mut JoinSet<()>) -> Side {
        let (sender, listed) = mpsc::channel(AHEAD_MAX);
        tasks.spawn(forward(listing, selection, sender));
        Side { listed, next: None, has_ended: false }
    }

    async fn fill(&mut self) -> Result<(), Error> {
        if self.next.is_none() && !self.has_ended {
            self.next = self.listed.recv().await.ok_or_else(|| Error::new(ErrorKind::General, "a listing was broken off"))??;
            self.has_ended = self.next.is_none();
        }
        Ok(())
    }
}

/// Passes on the entries from the selection's start to its end. Keys out of order would make entries look absent, so they are an error.
async fn forward(mut listing: Listing, selection: Arc<Selection>, sender: mpsc::Sender<Listed>) {
    let mut last = Vec::new();
    while let Some(listed) = listing.next().await {
        let listed = match listed {
            Ok(entry) if entry.key <= last => {
                Err(Error::new(ErrorKind::General, format!("a listing has {} out of order", quoted(&entry.key))))
            }
            Ok(entry) if entry.key < selection.start => continue,
            Ok(entry) if selection.is_past_end(&entry.key) => break,
            listed => listed.inspect(|entry| last.clone_from(&entry.key)),
        };
        if sender.send(listed.map(Some)).await.is_err() {
            return;
        }
    }
    // The merge may have ended early.
    let _ = sender.send(Ok(None)).await;
}

struct Merge {
    source: Side,
    destination: Side,
    /// Dropping them ends the listings.
    _tasks: JoinSet<()>,
}

/// The listings begin when the first pair is asked for. Without `wants_extras` the pairs end with the source, so the rest of a large
/// destination is not listed.
pub(crate) fn merge(source: Listing, destination: Listing, selection: Arc<Selection>, wants_extras: bool) -> Pairs {
    let start = async move {
        let mut tasks = JoinSet::new();
        let [source, destination] = [source, destination].map(|listing| Side::start(listing, selection.clone(), &mut tasks));
        stream::try_unfold(Merge { source, destination, _tasks: tasks }, move |mut merge| async move {
            let pair = merge.next().await?.filter(|_| wants_extras || !merge.source.has_ended);
            Ok(pair.map(|pair| (pair, merge)))
        })
    };
    stream::once(start).flatten().boxed()
}

impl Merge {
    /// Any error of the destination's listing is final, because files that it hides would be replaced as if they were absent.
    async fn next(&mut self) -> Result<Option<Pair>, Error> {
        match self.source.fill().await {
            Err(error) if error.kind != ErrorKind::General => return Ok(Some(Pair::Gap(error))),
            filled => filled?,
        }
        self.destination.fill().await?;
        let (source, there) = (&mut self.source.next, &mut self.destination.next);
        let order = match (&*source, &*there) {
            (Some(source), Some(there)) => source.key.cmp(&there.key),
            (Some(_), None) => Ordering::Less,
            (None, _) => Ordering::Greater,
        };
        Ok(match order {
            Ordering::Greater => there.take().map(Pair::OnlyDestination),
            order => source.take().map(|source| Pair::Source(source, there.take_if(|_| order.is_eq()))),
        })
    }
}
