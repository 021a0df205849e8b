//! A cluster, and the queue that stands in for its Raft. Proposals commit in order, some of them twice. A crash loses the last ones, and
//! the leader's memory; the others commit under the next leader.

use super::Checked;
use super::leader::Leader;
use super::oracle::Entry;
use super::world::{World, id};
use farshore_meta::kv::{KvRead, Memory, StorageError, Store};
use farshore_primary::raft::types::Response;
use farshore_primary::{ApplyContext, Effect, MACHINE_VERSION, Proposal, local};
use farshore_syncer::LocalOp;
use farshore_types::{
    AnyOp, Control, ErrorKind, ExtendedOp, LogIndex, Op, Outcome, RaftIndex, Rank, Role, SharedBody, SharedEntry, TokenId,
};
use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;

pub struct Cluster {
    pub store: Memory,
    /// Its history by LogIndex, from the empty one at 0.
    pub log: Vec<Rc<Entry>>,
    pub role: Role,
    /// The highest rank in anything that it has committed.
    pub knows: Rank,
    pub leader: Leader,
    /// The tokens whose revocation it has ever applied.
    pub revoked: BTreeSet<TokenId>,
    /// Its Raft log lacks the entries up to here (inclusive).
    pub purged: RaftIndex,
    committed: RaftIndex,
    /// Each with whether it will be proposed once more.
    queue: VecDeque<(Proposal, bool)>,
}

impl Cluster {
    pub fn empty() -> Cluster {
        Cluster {
            store: Memory::new(),
            log: vec![Rc::default()],
            role: Role::Unassigned,
            knows: Rank::default(),
            leader: Leader::default(),
            revoked: BTreeSet::new(),
            purged: RaftIndex(0),
            committed: RaftIndex(0),
            queue: VecDeque::new(),
        }
    }

    pub fn read<T>(&self, look: impl FnOnce(&dyn KvRead) -> Result<T, StorageError>) -> Result<T, StorageError> {
        let kv = self.store.read()?;
        look(&*kv)
    }

    pub fn head(&self) -> Rc<Entry> {
        self.log[self.log.len() - 1].clone()
    }

    /// Whether the entry is part of its history.
    pub fn has(&self, entry: &Entry) -> bool {
        self.log.get(entry.index.0 as usize).is_some_and(|own| own.chain == entry.chain)
    }

    /// Whether it can read this entry of its history: no purge, trim or snapshot has taken it.
    pub fn can_read(&self, index: LogIndex) -> Result<bool, StorageError> {
        Ok(self.read(|kv| local::position(kv, index))?.is_some_and(|position| position.raft > self.purged))
    }

    pub fn has_proposals(&self) -> bool {
        !self.queue.is_empty()
    }

    fn apply(&mut self, at: usize, proposal: &Proposal) -> Checked<Effect> {
        self.committed.0 += 1;
        let old = if matches!(proposal, Proposal::ResetCommit { .. }) { Some(self.store.read()?) } else { None };
        let own = ApplyContext { cluster: id(at), machine: MACHINE_VERSION };
        let mut kv = self.store.write()?;
        let effect = farshore_primary::apply(&mut *kv, own, self.committed, &proposal.encode(), old.as_deref())?;
        kv.commit()?;
        Ok(effect)
    }
}

impl World {
    pub fn propose(&mut self, at: usize, proposal: Proposal) {
        // No leader announces a snapshot that its cluster has already passed.
        let twice = !self.is_calm && !matches!(proposal, Proposal::ResetBegin { .. }) && self.dice.chance(40);
        self.clusters[at].queue.push_back((proposal, twice));
    }

    /// Proposes an entry of the cluster's present epoch.
    pub fn propose_shared(&mut self, at: usize, body: SharedBody) {
        let entry = SharedEntry { epoch: self.clusters[at].head().rank.epoch, time: self.now, body };
        self.propose(at, Proposal::Shared(farshore_meta::encode_entry(&entry)));
    }

    pub fn propose_control(&mut self, at: usize, control: Control) {
        self.propose_shared(at, SharedBody::Control(control));
    }

    pub fn crash(&mut self, at: usize) {
        let cluster = &mut self.clusters[at];
        self.report.note(at, if cluster.leader.recording.is_some() { "crash while recording" } else { "crash" });
        let kept = self.dice.between(0, cluster.queue.len() as u64);
        cluster.queue.truncate(kept as usize);
        cluster.leader = Leader::default();
    }

    /// The log reaches its retention limit (law 25).
    pub fn purge_log(&mut self, at: usize) {
        self.clusters[at].purged = self.clusters[at].committed;
        self.report.note(at, "log purged");
    }

    pub fn commit_all(&mut self, at: usize) -> Checked {
        while self.clusters[at].has_proposals() {
            self.commit(at)?;
        }
        Ok(())
    }

    /// Commits and applies the oldest proposal.
    pub fn commit(&mut self, at: usize) -> Checked {
        let cluster = &mut self.clusters[at];
        let Some((proposal, twice)) = cluster.queue.pop_front() else { return Ok(()) };
        if twice {
            cluster.queue.push_back((proposal.clone(), false));
        }
        let Effect { response, applied } = cluster.apply(at, &proposal)?;
        if let Response::Refused { why, .. } = response {
            if cluster.role == Role::Fenced && matches!(proposal, Proposal::Shared(_)) {
                self.report.note(at, "own entry refused while fenced");
            }
            self.report.say(at, format_args!("refuses a proposal: {why:?}"));
            return Ok(());
        }
        self.note_commit(at, &proposal, applied.is_some());
        if let (Proposal::Shared(canonical), Response::Shared { outcomes, .. }, Some(applied)) = (&proposal, &response, &applied)
        {
            let shared = farshore_meta::decode_entry(canonical)?;
            let parent = &self.clusters[at].log[applied.index.0 as usize - 1];
            let entry = self.oracle.commit(parent, &shared, outcomes, &applied.changes)?;
            self.note_entry(&entry, &shared.body);
            self.note_upkeep(&shared.body, outcomes);
            self.check_entry(&entry, &proposal)?;
            if self.has_trees {
                self.note_trees(&entry, &shared.body, outcomes)?;
            }
            self.answer(&entry, &shared.body, outcomes);
        }
        if applied.is_some() {
            let former = self.clusters[at].head();
            self.update_log(at)?;
            if self.has_trees && former.index > LogIndex(0) {
                self.check_trees_after(at, &former)?;
            }
            self.check_revocations(at, &proposal)?;
        }
        if !matches!(proposal, Proposal::Local(_)) {
            self.clusters[at].role = self.clusters[at].read(|kv| farshore_primary::role(kv, id(at)))?;
        }
        self.check_roles()
    }

    fn note_commit(&mut self, at: usize, proposal: &Proposal, has_moved: bool) {
        let cluster = &mut self.clusters[at];
        match proposal {
            Proposal::Follow { lineage } => {
                cluster.knows = cluster.knows.max(lineage.rank());
                self.report.say(at, format_args!("hears of epoch {}", lineage.head_id()));
            }
            Proposal::Local(LocalOp::Completions(all)) => self.buckets[at].prove(all, &cluster.head()),
            Proposal::Local(LocalOp::CommitFloor { floor }) => self.report.say(at, format_args!("floor {floor}")),
            Proposal::Losses { end, records } => {
                self.report.say(at, format_args!("stores {} records of {}/{}", records.len(), end.0.epoch, end.1));
            }
            Proposal::Rejoin { .. } if !has_moved => self.report.note(at, "cannot rewind"),
            Proposal::Rejoin { .. } if cluster.role == Role::Fenced => self.report.note(at, "fenced cluster rewinds"),
            Proposal::Rejoin { .. } => self.report.note(at, "mirror rewinds"),
            Proposal::ResetCommit { .. } => self.report.note(at, "snapshot"),
            Proposal::Void { .. } => self.report.note(at, "void"),
            Proposal::Trim { .. } => self.report.note(at, "trim"),
            Proposal::ForgetLosses => self.report.note(at, "losses forgotten"),
            _ => {}
        }
    }

    /// Traces an own entry, while its cluster still has the role and log of before.
    fn note_entry(&mut self, entry: &Entry, body: &SharedBody) {
        let at = entry.author();
        for operation in &entry.operations {
            self.report.say(at, format_args!("commits in {entry}: {operation}"));
        }
        let cluster = &self.clusters[at];
        let SharedBody::Control(control) = body else { return };
        let event = match control {
            Control::Start { epoch, .. } if epoch.planned && cluster.role == Role::Frozen => "thaw after a void attempt",
            Control::Start { epoch, .. } if epoch.planned => "switchover",
            Control::Start { epoch, .. } if epoch.failovers == 0 => "first epoch",
            Control::Start { epoch, .. } => match cluster.role {
                _ if self.clusters.iter().any(|other| other.knows.failovers >= epoch.failovers) => "concurrent failover",
                Role::Frozen => "failover to a frozen cluster",
                Role::Fenced => "failover to a fenced cluster",
                _ if epoch.start < cluster.head().index => "failover that rewinds",
                _ => "failover",
            },
            Control::Freeze(_) => "freeze",
            Control::Expire { .. } => "session expires",
            Control::DismissLosses => "dismissal",
            Control::ForgetSources { .. } => "sources forgotten",
            Control::RevokeToken { .. } => "token revoked",
            _ => return,
        };
        self.report.note(at, event);
    }

    fn note_upkeep(&mut self, body: &SharedBody, outcomes: &[Outcome]) {
        let SharedBody::Batch(requests) = body else { return };
        self.report.events.extend(requests.iter().zip(outcomes).filter_map(|(request, outcome)| match (&request.op, outcome) {
            (AnyOp::Basic(Op::Merge(_)), Ok(_)) => Some("merge"),
            (AnyOp::Basic(Op::Salvage(_)), Ok(_)) => Some("salvage"),
            (AnyOp::Extended(ExtendedOp::Repack(_)), Ok(_)) => Some("repack"),
            (AnyOp::Extended(ExtendedOp::Apply { .. }), Err(ErrorKind::SliceConflict)) => Some("write to a dropped pack"),
            (AnyOp::Extended(ExtendedOp::Apply { .. }), Err(ErrorKind::SliceOfOlderEpoch)) => {
                Some("write to a pack of an older epoch")
            }
            (AnyOp::Extended(ExtendedOp::Apply { .. }), Err(ErrorKind::Changed)) => Some("record in conflict"),
            (AnyOp::Extended(ExtendedOp::WritePacked(_)), Ok(_)) => Some("direct write to a pack"),
            (AnyOp::Extended(ExtendedOp::WritePacked(_)), Err(ErrorKind::SliceConflict)) => {
                Some("direct write to a dropped pack")
            }
            _ => None,
        }));
    }

    /// Makes the list of entries that of the state, after an entry, a rewind or a snapshot.
    fn update_log(&mut self, at: usize) -> Checked {
        let cluster = &mut self.clusters[at];
        let mut entry = self.oracle.entry(cluster.read(farshore_meta::header)?.chain)?;
        self.report.say(at, format_args!("is at {entry}"));
        cluster.knows = cluster.knows.max(entry.rank);
        let mut new = vec![];
        while !cluster.has(&entry) {
            let parent = self.oracle.entry(entry.previous)?;
            new.push(std::mem::replace(&mut entry, parent));
        }
        self.buckets[at].forget_proofs_above(entry.index);
        cluster.log.truncate(entry.index.0 as usize + 1);
        cluster.log.extend(new.into_iter().rev());
        Ok(())
    }
}
