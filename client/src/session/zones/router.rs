//! Owns a session's streams. One to a further zone begins with its first use, and lasts until the session is closed.

use crate::session::driver::Driver;
use crate::session::region::Region;
use crate::session::takeover::Orders;
use crate::session::{Common, FALLBACKS_MAX, Observer, OpRequest, QUEUE_MAX, QueryRequest, SessionConfig, Shared};
use farshore_types::zone::{MAX_ZONES, ZoneId};
use farshore_types::{BlockKey, Locked, Rank};
use std::sync::{Arc, Mutex, OnceLock};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};

/// The queues of one driver.
pub(in crate::session) struct Stream {
    pub ops: mpsc::Sender<OpRequest>,
    pub queries: mpsc::Sender<QueryRequest>,
    pub fallbacks: mpsc::Sender<BlockKey>,
    pub shared: Arc<Shared>,
}

struct Starter {
    /// That of zone 0.
    config: SessionConfig,
    observer: Arc<dyn Observer>,
    /// A zone's first user may be a thread of no runtime.
    runtime: Handle,
    started: Vec<Arc<Shared>>,
}

impl Starter {
    fn start(&mut self, config: SessionConfig, shared: Shared, closed: watch::Receiver<bool>) -> Stream {
        let (ops, ops_rx) = mpsc::channel(QUEUE_MAX);
        let (queries, queries_rx) = mpsc::channel(QUEUE_MAX);
        let (fallbacks, fallbacks_rx) = mpsc::channel(FALLBACKS_MAX);
        let shared = Arc::new(shared);
        self.runtime
            .spawn(Driver::new(config, self.observer.clone(), shared.clone(), ops_rx, queries_rx, fallbacks_rx, closed).run());
        self.started.push(shared.clone());
        Stream { ops, queries, fallbacks, shared }
    }
}

pub(in crate::session) struct Router {
    pub first: Stream,
    /// By zone.
    further: OnceLock<Box<[OnceLock<Stream>]>>,
    starter: Mutex<Starter>,
    pub closed: watch::Sender<bool>,
}

impl std::fmt::Debug for Router {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.starter.locked().started.fmt(f)
    }
}

impl Router {
    pub fn start(config: SessionConfig, observer: Arc<dyn Observer>, common: Arc<Common>) -> Router {
        let closed = watch::Sender::new(false);
        let (region, reader) = Region::new(&config, common.zone_count()).unzip();
        let mut starter = Starter { config: config.clone(), observer, runtime: Handle::current(), started: Vec::new() };
        let first = starter.start(config, Shared::new(ZoneId::FIRST, common, Orders::default(), region), closed.subscribe());
        if let Some(reader) = reader {
            tokio::spawn(reader.run(first.shared.clone(), starter.observer.clone(), closed.subscribe()));
        }
        Router { first, further: OnceLock::new(), starter: starter.into(), closed }
    }

    pub fn opened(&self, zone: ZoneId) -> Option<&Stream> {
        if zone.is_first() { Some(&self.first) } else { self.further.get()?.get(usize::from(zone.0))?.get() }
    }

    /// The configuration of a further zone's stream.
    pub fn config_of(&self, zone: ZoneId) -> SessionConfig {
        let first = self.starter.locked().config.clone();
        // A zone learns of epochs from zone 0. A hello with a rank that it has not reached yet would fence it.
        SessionConfig { volume: zone.group_name(&first.volume), rank: Rank::default(), mirror: None, region: None, ..first }
    }

    pub fn stream(&self, zone: ZoneId) -> &Stream {
        if zone.is_first() {
            return &self.first;
        }
        let further = self.further.get_or_init(|| (0..MAX_ZONES).map(|_| OnceLock::new()).collect());
        further[usize::from(zone.0)].get_or_init(|| {
            let config = self.config_of(zone);
            let (mut starter, first) = (self.starter.locked(), &self.first.shared);
            let shared = Shared::new(zone, first.common.clone(), first.orders.for_new_stream(), None);
            starter.start(config, shared, self.closed.subscribe())
        })
    }

    /// Visits all streams, zone 0's first. None begins meanwhile.
    #[cfg_attr(not(feature = "fuse"), allow(dead_code, reason = "only a mount is taken over"))]
    pub fn with_all(&self, mut visit: impl FnMut(&Shared)) {
        self.starter.locked().started.iter().for_each(|shared| visit(shared));
    }
}
