//! The state that a session's drivers share with its callers.

use super::clock::ClusterClock;
use super::contact::Contact;
use super::opens::Opens;
use super::promised::{Memory, Promises};
use super::quotas::QuotaReasons;
use super::region::Region;
use super::takeover::Orders;
use super::zones::{Lead, Places, Usage, count_of};
use super::{SessionConfig, link};
use farshore_types::pack::SparsePack;
use farshore_types::zone::ZoneId;
use farshore_types::{BucketId, Grant, Ino, Locked, PREVIOUS_VERSION};
use farshore_wire::v1;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::sync::{Notify, watch};

/// What holds for all zones.
#[derive(Debug)]
pub(super) struct Common {
    /// Number of the current session, counted from 1. Leases and issued ids belong to one session.
    pub generation: AtomicU64,
    /// Number of the history that this client has seen, counted from 1. Inode numbers and file handles belong to one history
    /// (law 9).
    pub history: AtomicU64,
    /// How many failovers the volume had at the last welcome.
    pub failovers: AtomicU32,
    pub opens: Mutex<Opens>,
    pub promised: Arc<Memory>,
    pub clock: ClusterClock,
    /// The highest version of the volume's state machine that this client knows of.
    pub machine: AtomicU32,
    /// How many zones have said last that blocks may be lost, and how often one has begun to say so (law 35).
    pub lacking_zones: AtomicU32,
    pub warnings: AtomicU64,
    /// Whether the cluster has said last that small files go into packs.
    pub packing: AtomicBool,
    /// The bucket that a new session registers (law 12); `None` for a reader.
    pub bucket: Mutex<Option<BucketId>>,
    /// The rights of the last welcome.
    pub grant: Mutex<Grant>,
    /// The networks to which the token is restricted.
    pub networks: Mutex<Vec<String>>,
    /// The volume's number of the directory that is this client's root.
    pub root: AtomicU64,
    pub zone_count: AtomicU16,
    /// Is locked after `opens`. The flag spares most clients the lock.
    pub places: Mutex<Places>,
    pub has_places: AtomicBool,
    /// The open inodes that are to be opened again in another zone.
    pub departed: Mutex<BTreeSet<Ino>>,
    pub has_departed: Notify,
    /// The further zones that do not answer.
    pub silent_zones: Mutex<BTreeSet<ZoneId>>,
    pub usage: Usage,
    pub quotas: Mutex<QuotaReasons>,
    pub lead: watch::Sender<Lead>,
    /// See [`super::Session::hold_timers`].
    pub holds_timers: AtomicBool,
}

impl Common {
    pub fn new(config: &SessionConfig, known: &v1::Welcome) -> Common {
        Common {
            generation: AtomicU64::new(1),
            history: AtomicU64::new(1),
            failovers: AtomicU32::new(config.rank.failovers),
            opens: Mutex::default(),
            promised: Arc::default(),
            clock: ClusterClock::default(),
            machine: AtomicU32::new(known.machine),
            lacking_zones: AtomicU32::new(0),
            warnings: AtomicU64::new(0),
            packing: AtomicBool::new(false),
            bucket: config.info.bucket.into(),
            grant: Mutex::new(Grant::ALL),
            networks: known.networks.clone().into(),
            root: AtomicU64::new(link::grant(known).map_or(Ino::ROOT, |grant| grant.root).0),
            zone_count: AtomicU16::new(count_of(&known.zones)),
            places: Mutex::default(),
            has_places: AtomicBool::new(false),
            departed: Mutex::default(),
            has_departed: Notify::new(),
            silent_zones: Mutex::default(),
            usage: Usage::default(),
            quotas: Mutex::default(),
            lead: watch::Sender::new(Lead::new()),
            holds_timers: AtomicBool::new(false),
        }
    }

    pub fn bucket(&self) -> Option<BucketId> {
        *self.bucket.locked()
    }

    /// The version whose operations and queries the nodes understand.
    pub fn version(&self) -> u32 {
        self.machine.load(Ordering::Acquire).max(PREVIOUS_VERSION)
    }

    pub fn learn_machine(&self, machine: u32) {
        self.machine.fetch_max(machine, Ordering::AcqRel);
    }
}

/// What holds for the stream to one zone.
#[derive(Debug)]
pub(super) struct Shared {
    pub zone: ZoneId,
    pub common: Arc<Common>,
    pub promises: Promises,
    /// Inodes that were closed, but whose close was not sent yet.
    closing: Mutex<BTreeSet<Ino>>,
    /// Signals that `closing` has inodes.
    pub closed: Notify,
    pub contact: Contact,
    /// How often the stream has connected.
    pub connections: AtomicU64,
    /// The highest index seen in any answer (law 9).
    pub highest_index: AtomicU64,
    lacks_blocks: AtomicBool,
    /// The pack that the leader has leased to this client, until the client begins to repack it.
    pub leased_pack: Mutex<Option<SparsePack>>,
    pub orders: Orders,
    /// `None` if all queries always go to this stream.
    pub region: Option<Arc<Region>>,
}

impl Shared {
    pub fn new(zone: ZoneId, common: Arc<Common>, orders: Orders, region: Option<Arc<Region>>) -> Shared {
        let (closing, closed, connections, highest_index, lacks_blocks, leased_pack) = Default::default();
        let (contact, promises) = (Contact::new(), Promises::new(common.promised.clone()));
        Shared {
            zone,
            common,
            promises,
            closing,
            closed,
            contact,
            connections,
            highest_index,
            lacks_blocks,
            leased_pack,
            orders,
            region,
        }
    }

    pub fn closing(&self) -> MutexGuard<'_, BTreeSet<Ino>> {
        self.closing.locked()
    }

    pub fn close_soon(&self, ino: Ino) {
        self.closing().insert(ino);
        self.tell_region(ino);
        self.closed.notify_one();
    }

    /// A new connection may be to another primary, whose losses are others.
    pub fn learn_losses(&self, lacks_blocks: bool, is_new_connection: bool) {
        let lacked = self.lacks_blocks.swap(lacks_blocks, Ordering::AcqRel);
        self.common.lacking_zones.fetch_add(u32::from(lacks_blocks), Ordering::AcqRel);
        self.common.lacking_zones.fetch_sub(u32::from(lacked), Ordering::AcqRel);
        self.common.warnings.fetch_add(u64::from(lacks_blocks && (is_new_connection || !lacked)), Ordering::AcqRel);
    }
}
