//! One cluster's state in memory, to which a test applies the log entry by entry.

use farshore_changelog::extend;
use farshore_meta::kv::{KvRead, Memory, Space, StorageError, Store};
use farshore_primary::raft::types::{Refusal, Response};
use farshore_primary::{ApplyContext, Effect, Proposal, apply, newest_lineage};
use farshore_types::*;

pub const US: ClusterId = ClusterId(0);
pub const EU: ClusterId = ClusterId(1);
pub const FREEZE: Control = Control::Freeze(Freeze { to: EU, allow_behind: false });
const SESSION: SessionId = SessionId([3; 16]);

/// A cluster's state, and its Raft log's length.
pub struct Cluster {
    pub id: ClusterId,
    pub store: Memory,
    /// The shared entries that it has applied.
    pub log: Vec<SharedEntry>,
    raft: u64,
}

impl Cluster {
    pub fn new(id: ClusterId) -> Cluster {
        Cluster { id, store: Memory::new(), log: vec![], raft: 0 }
    }

    pub fn read<T>(&self, read: impl FnOnce(&dyn KvRead) -> Result<T, StorageError>) -> T {
        read(&*self.store.read().unwrap()).unwrap()
    }

    pub fn apply(&mut self, proposal: &Proposal) -> Response {
        self.raft += 1;
        let old = self.store.read().unwrap();
        let mut kv = self.store.write().unwrap();
        let own = ApplyContext { cluster: self.id, machine: MACHINE_VERSION };
        let effect: Effect = apply(&mut *kv, own, RaftIndex(self.raft), &proposal.encode(), Some(&*old)).unwrap();
        kv.commit().unwrap();
        if let Response::Shared { index, .. } = &effect.response
            && let Proposal::Shared(canonical) | Proposal::Mirrored { canonical, .. } = proposal
        {
            self.log.truncate(index.0 as usize - 1);
            self.log.push(farshore_meta::decode_entry(canonical).unwrap());
        }
        effect.response
    }

    pub fn shared(&mut self, body: SharedBody) -> Response {
        let header = farshore_meta::header(&*self.store.read().unwrap()).unwrap();
        let entry = SharedEntry { epoch: header.lineage.head_id(), time: LogTime(header.time.0 + 1), body };
        self.apply(&Proposal::Shared(farshore_meta::encode_entry(&entry)))
    }

    /// Starts an unplanned epoch.
    pub fn start(&mut self, number: u64, slot: Slot) -> Response {
        let header = farshore_meta::header(&*self.store.read().unwrap()).unwrap();
        let id = EpochId { number, cluster: self.id };
        let failovers = self.read(newest_lineage).head().map_or(0, |head| head.failovers + 1);
        let parent = header.lineage.head_id();
        let epoch = Epoch { id, parent, start: header.index, chain: header.chain, planned: false, failovers };
        let body = SharedBody::Control(Control::Start { epoch, slot });
        let entry = SharedEntry { epoch: id, time: LogTime(header.time.0 + 1), body };
        self.apply(&Proposal::Shared(farshore_meta::encode_entry(&entry)))
    }

    pub fn make(&mut self, sequence: u64, name: &str) -> Response {
        let op = Op::Make { parent: Ino::ROOT, name: name.into(), node: NewNode::File, mode: 0o644, uid: 0, gid: 0 };
        let request =
            SessionRequest { session: SESSION, sequence: Sequence(sequence), acknowledged: Sequence(0), at: None, op: op.into() };
        self.shared(SharedBody::Batch(vec![request]))
    }

    pub fn position(&self) -> (LogIndex, Chain, Digest, Lineage) {
        let kv = self.store.read().unwrap();
        let header = farshore_meta::header(&*kv).unwrap();
        (header.index, header.chain, farshore_meta::digest(&*kv).unwrap(), header.lineage)
    }

    pub fn rows(&self) -> Vec<(Vec<u8>, Vec<u8>)> {
        let kv = self.store.read().unwrap();
        let rows = kv.scan(Space::Shared, &[], None).unwrap();
        rows.map(|row| row.map(|(key, value)| (key.to_vec(), value.to_vec())).unwrap()).collect()
    }
}

pub fn volume() -> VolumeRecord {
    VolumeRecord::sample("v", &["r0", "r1"])
}

/// A primary with a session.
pub fn primary() -> Cluster {
    let mut us = Cluster::new(US);
    us.start(1, Slot::of(US, 0).unwrap());
    us.shared(SharedBody::Control(Control::Format(volume())));
    let info = SessionInfo { host: "h".into(), mount: String::new(), options: String::new(), bucket: None };
    us.shared(SharedBody::Control(Control::OpenSession { session: SESSION, info }));
    us
}

pub fn refusal(response: &Response) -> Option<Refusal> {
    if let Response::Refused { why, .. } = response { Some(*why) } else { None }
}

/// The primary's history as proposals for a mirror: replays the same bodies.
pub fn history(bodies: &[SharedEntry]) -> Vec<Proposal> {
    let mut chain = Chain::default();
    let mut proposals = vec![];
    for (at, entry) in bodies.iter().enumerate() {
        let (index, canonical) = (LogIndex(at as u64 + 1), farshore_meta::encode_entry(entry));
        proposals.push(Proposal::Mirrored { index, previous: chain, epoch: entry.epoch, canonical: canonical.clone() });
        chain = extend(&chain, index, &canonical);
    }
    proposals
}

pub fn reset(of: &Cluster, digest: Digest, into: &mut Cluster) -> Response {
    let (index, chain, _, lineage) = of.position();
    let snapshot = [5; 16];
    into.apply(&Proposal::ResetBegin { snapshot, index, chain, digest, lineage });
    for rows in of.rows().chunks(3) {
        into.apply(&Proposal::ResetRows { snapshot, rows: rows.to_vec() });
    }
    into.apply(&Proposal::ResetRows { snapshot: [6; 16], rows: vec![(b"zz".to_vec(), b"of another".to_vec())] });
    into.apply(&Proposal::ResetCommit { snapshot })
}
