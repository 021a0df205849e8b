//! A cluster of one node: the real state machine in memory behind the real session service. Tests can request faults.

mod reading;
mod service;

use farshore_meta::kv::{KvRead, Memory, Store};
use farshore_meta::{Applied, Event, Stamped, Touched, admissible, apply_shared, encode_entry, header, query};
use farshore_types::*;
use farshore_wire::tls::{Holder, Identity};
use farshore_wire::v1::{self, client_frame::Frame as In, server_frame::Frame as Out};
use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Instant;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tonic::Status;

pub const BLOCK: u32 = MIN_BLOCK_SIZE;

type Sender = mpsc::Sender<Result<v1::ServerFrame, Status>>;

/// Faults that a test can request.
#[derive(Default)]
pub struct Faults {
    /// Apply this many batches of requests, but drop the stream instead of answering.
    pub drop_after_apply: AtomicU32,
    /// Answer this many batches of requests with `Busy`, without applying them.
    pub busy: AtomicU32,
    /// Refuse every hello with "not the leader", and name this address.
    pub refer_to: Mutex<Option<String>>,
    /// Answer as a node that does not know [`v1::Request::open`].
    pub opens_nothing: AtomicBool,
    pub queries: AtomicU64,
    pub batches: AtomicU64,
    /// Those of the batches that are only the periodic report of a journal.
    pub reports: AtomicU64,
    /// The rank in each hello.
    pub ranks: Mutex<Vec<Rank>>,
    /// Start a new epoch right before this many commits of slices.
    pub older_epoch: AtomicU32,
    pub silent_invalidations: AtomicBool,
    /// Do not answer renewals, as if the line were cut.
    pub loses_renewals: AtomicBool,
    /// Do not answer hellos.
    pub loses_hellos: AtomicBool,
    /// Open a writer's session at once, and welcome it a moment later.
    pub welcomes_late: AtomicBool,
    /// Name a version that is so much lower in welcomes, and end a stream that brings an operation of a later one.
    pub versions_back: AtomicU32,
    /// Do not process the requests of this session.
    pub deaf_to: Mutex<Option<SessionId>>,
    /// Apply this session's commits, but delay the answers.
    pub late_to: Mutex<Option<SessionId>>,
    /// Say in the welcome that the cluster is a mirror.
    pub mirror: AtomicBool,
    /// Refuse every hello, as a fenced cluster.
    pub fenced: AtomicBool,
    /// Refuse every client that has seen an epoch, as a cluster with another history.
    pub other_history: AtomicBool,
    /// Apply this many batches of requests, but then end their session and drop the stream.
    pub end_after_apply: AtomicU32,
    /// The session lease in milliseconds; 0: ten seconds.
    pub lease_ms: AtomicU32,
    /// The time of entries moves only by a millisecond with each.
    pub clock_stands: AtomicBool,
    /// Answer these queries of a reading stream from an earlier state, as a late mirror does.
    pub old_answers: Mutex<Vec<(Query, QueryReply)>>,
    pub loses_queries: AtomicBool,
    pub named_members: Mutex<Vec<String>>,
}

/// The cluster's clock at its start, in microseconds. It is not that of clients.
const START_US: u64 = 1_000_000_000_000_000;

pub struct State {
    record: VolumeRecord,
    store: Memory,
    began: Instant,
    streams: Mutex<HashMap<SessionId, (v1::hello::Kind, Sender)>>,
    pub faults: Faults,
    /// All queries, in the order in which they arrived.
    pub asked: Mutex<Vec<Query>>,
    pub prioritised: Mutex<Vec<v1::Prioritise>>,
    pub completions: Mutex<Vec<v1::Completion>>,
    pub progress: Mutex<Vec<v1::TaskProgress>>,
    pub listings: Mutex<Vec<v1::Listing>>,
    pub capacity: AtomicU32,
    /// The regions that workers say they are in.
    pub workers_in: Mutex<Vec<Option<u32>>>,
    one_at_a_time: Mutex<()>,
}

/// The node, and how to reach it.
#[derive(Clone)]
pub struct Cluster {
    pub state: Arc<State>,
    pub address: SocketAddr,
}

pub fn record() -> VolumeRecord {
    VolumeRecord { block_size: BLOCK, ..VolumeRecord::sample("demo", &["us-east", "eu-west"]) }
}

impl State {
    pub fn apply(&self, mut body: SharedBody) -> Applied {
        let _one = self.one_at_a_time.lock().unwrap();
        let mut kv = self.store.write().unwrap();
        let before = header(&*kv).unwrap();
        let epoch = match &mut body {
            SharedBody::Control(Control::Start { epoch, .. }) => {
                // A client's entry may have come in since the caller read the header.
                (epoch.start, epoch.chain) = (before.index, before.chain);
                epoch.id
            }
            _ => before.lineage.head_id(),
        };
        let stands = self.faults.clock_stands.load(Ordering::Relaxed);
        let time = if stands { before.time.0 + 1001 } else { self.now_us().max(before.time.0 + 1) };
        let entry = SharedEntry { epoch, time: LogTime(time), body };
        admissible(&before, &entry).unwrap();
        let mut chain = before.chain;
        for (at, byte) in encode_entry(&entry).into_iter().enumerate() {
            chain.0[at % 32] = chain.0[at % 32].wrapping_mul(31).wrapping_add(byte);
        }
        let stamped = Stamped { index: before.index.next(), chain, entry: &entry, known: MACHINE_VERSION };
        let applied = apply_shared(&mut *kv, &stamped).unwrap();
        kv.commit().unwrap();
        applied
    }

    /// The cluster's clock.
    pub fn now_us(&self) -> u64 {
        START_US + self.began.elapsed().as_micros() as u64
    }

    pub fn read<T>(&self, f: impl FnOnce(&dyn KvRead) -> T) -> T {
        f(&*self.store.read().unwrap())
    }

    pub fn index(&self) -> u64 {
        self.read(|kv| header(kv).unwrap().index.0)
    }

    /// The only session. Panics if there are others.
    pub fn only_session(&self) -> SessionId {
        let sessions = self.read(|kv| farshore_meta::sessions(kv).unwrap());
        let [session] = sessions.as_slice() else { panic!("{sessions:?}") };
        session.id
    }

    fn knows(&self, session: SessionId) -> bool {
        self.read(|kv| farshore_meta::sessions(kv).unwrap().iter().any(|record| record.id == session))
    }

    fn message(&self, frame: Out) -> Result<v1::ServerFrame, Status> {
        Ok(v1::ServerFrame { frame: Some(frame), now_us: self.now_us() })
    }

    /// Sends invalidations to all sessions except the one that made the change (law 29).
    fn invalidate(&self, applied: &Applied) {
        if self.faults.silent_invalidations.load(Ordering::Relaxed) {
            return;
        }
        for (session, (_, out)) in self.streams.lock().unwrap().iter() {
            let touched: Vec<_> =
                applied.changes.touched.iter().filter(|(by, _)| *by != Some(*session)).map(|(_, what)| what).collect();
            let inodes = touched.iter().filter_map(|t| if let Touched::Inode(ino) = t { Some(ino.0) } else { None });
            let recalled = applied.changes.events.iter().filter_map(|event| match event {
                Event::Recalled { holder, directory } if holder == session => Some(directory.0),
                _ => None,
            });
            let inodes = inodes.chain(recalled);
            let entries = touched.iter().filter_map(|t| match t {
                Touched::Entry { parent, name } => Some(v1::TouchedEntry { parent: parent.0, name: name.clone().into() }),
                _ => None,
            });
            let slices = touched.iter().filter_map(|t| if let Touched::Slices(ino) = t { Some(ino.0) } else { None });
            let (inodes, entries, slices) = (inodes.collect(), entries.collect(), slices.collect());
            let ready = applied.changes.events.iter().filter_map(|event| match event {
                Event::LockReady { waiter, ino } if waiter == session => Some(ino.0),
                _ => None,
            });
            let locks = ready.collect();
            let message = v1::Invalidations { log_index: applied.index.0, inodes, entries, slices, locks, ..Default::default() };
            let _ = out.try_send(self.message(Out::Invalidations(message)));
        }
    }

    /// Ends every writer's session, as an expiry does, and cuts all streams.
    pub fn expire_all(&self) {
        let sessions: Vec<SessionId> =
            self.read(|kv| farshore_meta::sessions(kv).unwrap().iter().map(|record| record.id).collect());
        for session in sessions {
            self.apply(SharedBody::Control(Control::Expire { session }));
        }
        self.cut_all();
    }

    pub fn cut_all(&self) {
        self.streams.lock().unwrap().clear();
    }

    /// Sends leases to every worker. Returns the number of workers.
    pub fn lease(&self, leases: Vec<v1::Lease>) -> usize {
        let streams = self.streams.lock().unwrap();
        let workers = streams.values().filter(|(kind, _)| *kind == v1::hello::Kind::Worker);
        workers
            .filter(|(_, out)| {
                let leases = v1::Leases { leases: leases.clone() };
                out.try_send(self.message(Out::Leases(leases))).is_ok()
            })
            .count()
    }

    /// The clients' reports of staged data.
    pub fn staged(&self) -> Vec<farshore_meta::StagedReport> {
        self.read(|kv| farshore_meta::staged_reports(kv).unwrap())
    }

    pub fn journals(&self) -> Vec<farshore_meta::JournalRecord> {
        self.read(|kv| farshore_meta::journals(kv).unwrap())
    }

    pub fn locks(&self, ino: Ino) -> LockTable {
        self.read(|kv| farshore_meta::locks_of(kv, ino).unwrap())
    }

    pub fn query(&self, question: Query) -> Result<QueryReply, ErrorKind> {
        self.read(|kv| query(kv, &question).unwrap())
    }
}

impl Cluster {
    pub async fn start() -> Cluster {
        Cluster::of(record()).await
    }

    /// Starts a node with this volume.
    pub async fn of(record: VolumeRecord) -> Cluster {
        let state = Arc::new(State {
            record: record.clone(),
            store: Memory::new(),
            began: Instant::now(),
            streams: Default::default(),
            faults: Default::default(),
            asked: Default::default(),
            prioritised: Default::default(),
            completions: Default::default(),
            progress: Default::default(),
            listings: Default::default(),
            capacity: Default::default(),
            workers_in: Default::default(),
            one_at_a_time: Default::default(),
        });
        // A volume can compress only once its version is raised.
        let compression = record.compression;
        state.apply(SharedBody::Control(Control::Format(VolumeRecord { compression: Compression::None, ..record })));
        start_epoch(&state, 0);
        state.apply(SharedBody::Control(Control::Version(MACHINE_VERSION)));
        if compression != Compression::None {
            state.apply(SharedBody::Control(Control::Compression(compression)));
        }
        Cluster::serve(state).await
    }

    /// Starts a node that serves this state.
    pub async fn serve(state: Arc<State>) -> Cluster {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let service = v1::session_server::SessionServer::new(service::Node(state.clone()));
        let incoming = farshore_wire::accept::incoming(listener, Identity::sample(Holder::Node));
        tokio::spawn(tonic::transport::Server::builder().add_service(service).serve_with_incoming(incoming));
        Cluster { state, address }
    }
}

pub fn start_epoch(state: &State, start: u16) {
    let before = state.read(|kv| header(kv).unwrap());
    let parent = before.lineage.head_id();
    // Without a freeze before it, each start but the first is a failover (law 10).
    let planned = before.frozen.is_some();
    let failovers = before.lineage.rank().failovers + u32::from(start > 0 && !planned);
    let cluster = ClusterId(start as u8 % 2);
    let id = EpochId { number: parent.number + 1, cluster };
    let epoch = Epoch { id, parent, start: before.index, chain: before.chain, planned, failovers };
    let slot = Slot::of(cluster, start).unwrap();
    state.apply(SharedBody::Control(Control::Start { epoch, slot }));
}
