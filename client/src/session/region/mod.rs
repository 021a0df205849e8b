//! Runs [`Streams`] for a session that reads in its own region, and sends each query to the stream that may answer it.
//!
//! The session's driver has the writing stream (`writing`), and a task of its own has the reading stream (`reading`), so that neither waits
//! while the other connects. Both report to one [`Streams`] behind a lock. Each judges an answer in its own task, before it reads the next
//! frame, so that no answer is judged by the state of a later connection.

mod reading;
mod writing;

use super::link::new_session_id;
use super::streams::{Consistency, QueryClass, Route, Source, Streams};
use super::zones::Stream;
use super::{OpError, QueryAnswer, QueryOptions, QueryRequest, Session, SessionConfig, Shared, within};
use farshore_types::{BlockKey, ClusterId, ErrorKind, Ino, Locked, Outcome, Query, SessionId};
use farshore_wire::{boot_us, v1};
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use tokio::sync::{Notify, mpsc, oneshot, watch};

/// The region in which a client that writes also reads.
#[derive(Clone, Debug)]
pub(crate) struct RegionConfig {
    pub name: String,
    pub cluster: ClusterId,
    pub nodes: Vec<String>,
    pub consistency: Consistency,
}

/// What the caches may conclude from the reading stream, while the client's region is a mirror.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RegionContact {
    pub source: Source,
    /// Whether names and attributes from the region may be shown.
    pub serves: bool,
    /// Whether the region's invalidations arrive.
    pub is_heard: bool,
}

/// The answer to a change, and its decoded outcome.
type Replied = (v1::Reply, Outcome);
/// The routes of [`QueryClass::Names`] and [`QueryClass::OpenFile`].
type Routes = (Option<Route>, Option<Route>);

/// The state that the two tasks and the callers share.
#[derive(Debug)]
pub(super) struct Region {
    name: String,
    /// The id with which both streams begin.
    pub first_session: SessionId,
    streams: Mutex<Streams<Replied>>,
    routes: watch::Sender<Routes>,
    wakes_writing: Notify,
    wakes_reading: Notify,
    queries: mpsc::Sender<QueryRequest>,
    fallbacks: mpsc::Sender<BlockKey>,
    /// Inodes that were closed, or opened by a change, and of which the region has not heard yet. `None` without a connection, since the next
    /// hello lists all open inodes.
    unreported: Mutex<Option<BTreeSet<Ino>>>,
}

impl Region {
    /// Returns the shared state and the reading stream's task, unless the session has only one stream.
    pub fn new(config: &SessionConfig, zones: u16) -> Option<(Arc<Region>, reading::Reader)> {
        let own = config.region.as_ref()?;
        let (queries, queries_rx) = mpsc::channel(super::QUEUE_MAX);
        let (fallbacks, fallbacks_rx) = mpsc::channel(super::FALLBACKS_MAX);
        let first_session = new_session_id();
        let mut streams = Streams::new(first_session, own.cluster, own.consistency, config.rank);
        streams.zones_counted(zones);
        let region = Arc::new(Region {
            name: own.name.clone(),
            first_session,
            routes: watch::Sender::new(routes_of(&streams, boot_us())),
            streams: Mutex::new(streams),
            wakes_writing: Notify::new(),
            wakes_reading: Notify::new(),
            queries,
            fallbacks,
            unreported: Mutex::default(),
        });
        let reader = reading::Reader::new(config, own.nodes.clone(), region.clone(), queries_rx, fallbacks_rx);
        Some((region, reader))
    }

    fn read<R>(&self, read: impl FnOnce(&Streams<Replied>) -> R) -> R {
        read(&self.streams.locked())
    }

    /// Changes the state at the present time, and wakes the tasks and callers that must act on the change.
    fn update<R>(&self, change: impl FnOnce(&mut Streams<Replied>, u64) -> R) -> R {
        let mut streams = self.streams.locked();
        let (now_us, source, of_reading) = (boot_us(), streams.source(), (streams.reading_hello(), streams.awaited()));
        let result = change(&mut streams, now_us);
        let routes = routes_of(&streams, now_us);
        self.routes.send_if_modified(|known| std::mem::replace(known, routes) != routes);
        if streams.has_released() || streams.is_writing_outdated() {
            self.wakes_writing.notify_one();
        }
        if of_reading != (streams.reading_hello(), streams.awaited()) {
            self.wakes_reading.notify_one();
        }
        let changed = Some(streams.source()).filter(|now| *now != source);
        drop(streams);
        if let Some(source) = changed {
            tracing::info!(region = self.name, ?source, "names and attributes come from another cluster now");
        }
        result
    }

    /// Waits until queries of this class have a route other than `known`.
    async fn next_route(&self, class: QueryClass, known: Option<Route>) -> Route {
        let mut routes = self.routes.subscribe();
        loop {
            let (names, open_file) = *routes.borrow_and_update();
            let route = match class {
                QueryClass::Names => names,
                QueryClass::OpenFile => open_file,
                QueryClass::Primary | QueryClass::Referred => Some(Route::PRIMARY),
            };
            if let Some(route) = route.filter(|route| Some(*route) != known) {
                return route;
            }
            // The sender is part of `self`, so this cannot fail.
            let _ = routes.changed().await;
        }
    }
}

fn routes_of(streams: &Streams<Replied>, now_us: u64) -> Routes {
    (streams.route(QueryClass::Names, now_us), streams.route(QueryClass::OpenFile, now_us))
}

impl Shared {
    /// Tells the region soon whether this client holds the inode open.
    pub(super) fn tell_region(&self, ino: Ino) {
        if let Some(region) = &self.region
            && let Some(unreported) = region.unreported.locked().as_mut()
        {
            unreported.insert(ino);
        }
    }

    pub(super) fn reads_in_region(&self) -> bool {
        self.region.as_ref().is_some_and(|region| region.read(|streams| streams.source() == Source::Region))
    }

    /// The highest index in an answer of either stream.
    pub(super) fn highest_index(&self) -> u64 {
        let seen = self.region.as_ref().map_or(0, |region| region.read(|streams| streams.seen().0));
        seen.max(self.highest_index.load(Ordering::Acquire))
    }
}

impl Stream {
    /// The queue of the cluster that copies blocks into this client's first bucket.
    pub(super) fn fallbacks_queue(&self) -> &mpsc::Sender<BlockKey> {
        let mirror = self.shared.region.as_ref().filter(|region| region.read(|streams| streams.reading_hello().is_some()));
        mirror.map_or(&self.fallbacks, |region| &region.fallbacks)
    }
}

impl Session {
    /// Asks the stream that is the source, again after each change of the source.
    pub(super) async fn query_source(
        &self,
        region: &Region,
        query: Query,
        class: QueryClass,
        options: QueryOptions,
    ) -> QueryAnswer {
        let asking = async {
            match self.query_routed(region, &query, class, options).await {
                // Only the primary can recall a lease.
                Err(OpError::Refused(ErrorKind::Leased)) => {}
                // A file that this client has created may have lost its name before the region has heard that it is open.
                Err(OpError::Refused(ErrorKind::Stale)) if self.reopens(&query) => {}
                answer => return answer,
            }
            let answer = self.query_routed(region, &query, QueryClass::Referred, options).await;
            if let Query::Open { ino } = query {
                self.first().tell_region(ino);
            }
            answer
        };
        let until_closed = async {
            tokio::select! {
                answer = asking => answer,
                () = self.router.first.queries.closed() => Err(OpError::Closed),
            }
        };
        let began = std::time::Instant::now();
        let answer = within(self.call_timeout, until_closed).await;
        self.calls.record(began);
        answer
    }

    async fn query_routed(&self, region: &Region, query: &Query, class: QueryClass, options: QueryOptions) -> QueryAnswer {
        loop {
            let route = region.next_route(class, None).await;
            let queue = if route.source == Source::Region { &region.queries } else { &self.router.first.queries };
            let (answer, receiver) = oneshot::channel();
            // A stream drops the query if its answer must not be used.
            let asking = async {
                match queue.send(QueryRequest { query: query.clone(), class, options, answer }).await {
                    Ok(()) => receiver.await.ok(),
                    Err(_) => Some(Err(OpError::Closed)),
                }
            };
            let answer = tokio::select! {
                biased;
                answer = asking => answer,
                _ = region.next_route(class, Some(route)) => None,
            };
            if let Some(answer) = answer {
                return answer;
            }
        }
    }

    /// Whether the query opens an inode that another handle of this client holds open.
    fn reopens(&self, query: &Query) -> bool {
        matches!(query, Query::Open { ino } if self.common.opens().count(*ino) > 1)
    }

    /// `None` while the session has one stream.
    pub(crate) fn region_contact(&self) -> Option<RegionContact> {
        self.first().region.as_ref()?.read(|streams| {
            let now_us = boot_us();
            let (serves, is_heard) = (streams.region_serves(now_us), streams.hears_region(now_us));
            streams.reading_hello().map(|_| RegionContact { source: streams.source(), serves, is_heard })
        })
    }

    /// The consistency and the present source; `None` if the session always reads at one cluster.
    pub(crate) fn reading(&self) -> Option<(Consistency, Source)> {
        Some(self.first().region.as_ref()?.read(|streams| (streams.consistency(), streams.source())))
    }

    /// Has no effect if the session always reads at one cluster.
    pub(crate) fn set_consistency(&self, consistency: Consistency) {
        if let Some(region) = &self.first().region {
            region.update(|streams, _| streams.set_consistency(consistency));
        }
    }
}
