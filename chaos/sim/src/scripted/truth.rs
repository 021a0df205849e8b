//! Every history that a zone has had in any cluster, read from the nodes' disks and replayed into a [`Model`].
//!
//! It knows a state only by its chain, and uses no watermark, before-image or stored boundary.

use super::world::{History, Record, RequestId, World, ZONES};
use crate::model::Model;
use crate::net::Group;
use crate::oracle::{NodeStorage, Place, canonical_at, or_unreadable};
use crate::zones::census::Census;
use crate::zones::land::Land;
use crate::zones::survey::{self, Survey};
use crate::zones::tenants::Site;
use farshore_meta::PartRole;
use farshore_meta::kv::{KvRead, Store};
use farshore_primary::local;
use farshore_types::zone::{Cut, MoveChange, Order, Purpose, TransferOrder, ZoneChange, ZoneId};
use farshore_types::{Chain, Control, Digest, Freeze, Ino, LogIndex, Rank, SharedBody};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The most characters of an entry in the trace.
const SHOWN: usize = 240;

/// A zone after one entry.
#[derive(Clone, Default)]
pub struct Facts {
    pub rank: Rank,
    pub cut: Cut,
    pub frozen: Option<Freeze>,
    count: u16,
    pub tops: BTreeSet<Ino>,
    pub junctions: BTreeSet<Ino>,
    pub census: Option<Arc<Census>>,
    /// As at the last entry that has begun a cut or an epoch.
    pub survey: Option<Arc<Survey>>,
    /// Whether the zone takes part in an open transfer.
    pub is_in_transfer: bool,
}

impl Facts {
    /// The number of the volume's zones.
    pub fn zones(&self) -> usize {
        self.count.max(1).into()
    }
}

/// One history of a zone.
pub struct Branch {
    pub model: Model,
    /// By index, from the empty history on.
    pub facts: Vec<Facts>,
    /// The entry in which each request has succeeded.
    pub succeeded: BTreeMap<RequestId, LogIndex>,
}

impl Branch {
    fn empty() -> Branch {
        Branch { model: Model::default(), facts: vec![Facts::default()], succeeded: BTreeMap::new() }
    }

    fn end(&self) -> State<'_> {
        State { branch: self, index: self.model.last() }
    }

    /// Applies the next entry. Returns it, with only the requests that have succeeded in it.
    fn take(&mut self, canonical: Vec<u8>, site: Option<&Site>, land: Option<&Land>) -> Result<SharedBody, String> {
        let (mut body, mut facts) = (or_unreadable(farshore_meta::decode_entry(&canonical))?.body, self.end().facts().clone());
        self.model.take(canonical)?;
        if let SharedBody::Batch(requests) = &mut body {
            requests.retain(|request| {
                let id = (request.session, request.sequence);
                let (Some(Ok(_)), None) = (self.model.outcomes.get(&id), self.succeeded.get(&id)) else { return false };
                self.succeeded.insert(id, self.model.last()).is_none()
            });
        }
        let kv = or_unreadable(self.model.store.read())?;
        let header = or_unreadable(farshore_meta::header(&*kv))?;
        let zones = header.zones.unwrap_or_default();
        let parts = or_unreadable(farshore_meta::parts(&*kv, None, usize::MAX))?;
        let having = |test: fn(PartRole) -> bool| parts.iter().filter(|(_, role)| test(*role)).map(|(ino, _)| *ino).collect();
        facts.tops = having(|role| matches!(role, PartRole::Top { .. }));
        facts.junctions = having(|role| role == PartRole::Junction);
        if land.is_some() && (facts.rank, facts.cut) != (header.lineage.rank(), zones.entered.cut) {
            facts.survey = Some(Arc::new(or_unreadable(Survey::of_zone(&*kv, &self.model.departed))?));
        }
        let is_in_transfer = or_unreadable(farshore_meta::open_transfer(&*kv))?.is_some();
        if land.is_some() && facts.is_in_transfer && !is_in_transfer {
            survey::check_counts(&*kv)?;
        }
        let census = site.map(|site| Census::of_zone(&*kv, &facts.tops, site).map(Arc::new));
        facts.census = or_unreadable(census.transpose())?;
        self.facts.push(Facts {
            rank: header.lineage.rank(),
            cut: zones.entered.cut,
            frozen: header.frozen,
            count: zones.count,
            is_in_transfer,
            ..facts
        });
        Ok(body)
    }
}

/// A zone at one index of one history.
#[derive(Clone, Copy)]
pub struct State<'a> {
    pub branch: &'a Branch,
    pub index: LogIndex,
}

impl<'a> State<'a> {
    pub fn at(self, index: LogIndex) -> State<'a> {
        State { index, ..self }
    }

    pub fn before(self) -> State<'a> {
        self.at(LogIndex(self.index.0.saturating_sub(1)))
    }

    /// Whether the last entry has started the epoch of a failover.
    pub fn is_failover(self) -> bool {
        self.facts().rank.failovers != self.before().facts().rank.failovers
    }

    pub fn facts(self) -> &'a Facts {
        &self.branch.facts[self.index.0 as usize]
    }

    pub fn chain(self) -> Chain {
        self.branch.model.chain(self.index).unwrap_or_default()
    }

    /// The state just after a request, if this one has it.
    pub fn after(self, request: &RequestId) -> Option<State<'a>> {
        self.branch.succeeded.get(request).filter(|index| **index <= self.index).map(|index| self.at(*index))
    }

    /// The zone at a cut, if it has closed the earlier ones.
    pub fn at_cut(self, cut: Cut) -> Option<State<'a>> {
        self.first(|facts| facts.cut >= cut)
    }

    /// Whether zone 0 has begun a cut after the quotas were exact, in the same epoch. A failover to an earlier one can undo that.
    pub fn has_exact_quotas(self, record: &Record) -> bool {
        self.first(|facts| record.exact.get(&facts.cut.rank).is_some_and(|exact| facts.cut.index > *exact)).is_some()
    }

    /// The earliest state up to this one that passes a test.
    pub fn first(self, test: impl Fn(&Facts) -> bool) -> Option<State<'a>> {
        let index = self.branch.facts[..=self.index.0 as usize].iter().position(test)?;
        Some(self.at(LogIndex(index as u64)))
    }
}

pub struct Truth {
    pub branches: [Vec<Branch>; ZONES.len()],
    /// The digest that each node had at the last look.
    digests: BTreeMap<usize, Digest>,
    /// Of each group: the highest index of its Raft log that was applied, and the state there.
    heads: BTreeMap<Group, (u64, LogIndex, Chain)>,
    /// The epoch in which each group was when it last gave up entries.
    pub left: BTreeMap<Group, Rank>,
}

impl Default for Truth {
    fn default() -> Truth {
        Truth {
            branches: ZONES.map(|_| vec![Branch::empty()]),
            digests: BTreeMap::new(),
            heads: BTreeMap::new(),
            left: BTreeMap::new(),
        }
    }
}

impl Truth {
    fn of(&self, zone: ZoneId) -> &[Branch] {
        &self.branches[usize::from(zone.0)]
    }

    pub fn find(&self, zone: ZoneId, index: LogIndex, chain: Chain) -> Option<State<'_>> {
        self.of(zone).iter().find(|branch| branch.model.chain(index) == Some(chain)).map(|branch| State { branch, index })
    }

    /// The end of the history with the highest epoch.
    pub fn winner(&self, zone: ZoneId) -> State<'_> {
        self.of(zone).iter().map(Branch::end).max_by_key(|end| end.facts().rank).expect("a zone has at least the empty history")
    }

    /// The last state that a group has committed.
    pub fn head(&self, group: Group) -> Option<State<'_>> {
        self.heads.get(&group).and_then(|(_, index, chain)| self.find(group.zone, *index, *chain))
    }

    /// Forgets what a group has committed, because only some of its nodes are left.
    pub fn forget_head(&mut self, group: Group) {
        self.heads.remove(&group);
        self.digests.clear();
    }

    /// Adds the entries that nodes have applied since the last call, and compares their states with the replay.
    pub fn read_disks(&mut self, world: &World) -> Result<(), String> {
        for (at, storage) in world.common.oracle.storages().iter().enumerate().filter(|(_, it)| it.place == Place::Member) {
            let kv = or_unreadable(storage.store.read())?;
            let digest = or_unreadable(farshore_meta::digest(&*kv))?;
            if self.digests.insert(at, digest) == Some(digest) {
                continue;
            }
            let (group, header) = (world.common.net.group(at), or_unreadable(farshore_meta::header(&*kv))?);
            if !self.read_log(world, group.zone, storage, &*kv, (header.index, header.chain))? {
                self.digests.remove(&at);
                continue;
            }
            let state = self.find(group.zone, header.index, header.chain);
            if state.is_none_or(|state| state.branch.model.at(state.index).is_some_and(|known| known.digest != digest)) {
                return Err(format!("law 2: {} differs at {} from a replay", storage.name, header.index));
            }
            let applied = or_unreadable(local::applied(&*kv))?.log_id.map_or(0, |id| id.index);
            if self.heads.get(&group).is_none_or(|(known, ..)| *known < applied) {
                let is_kept =
                    |old: &State| state.is_some_and(|new| old.index <= new.index && new.at(old.index).chain() == old.chain());
                let left = self.head(group).filter(|old| !is_kept(old)).map(|old| (group, old.facts().rank));
                self.left.extend(left);
                self.heads.insert(group, (applied, header.index, header.chain));
                world.say(format!("{group:?} is at {}/{}", header.lineage.head_id(), header.index));
            }
        }
        Ok(())
    }

    /// Adds the unknown entries of a node. Returns `false` if it got them in a snapshot, so that another node must tell them.
    fn read_log(
        &mut self,
        world: &World,
        zone: ZoneId,
        storage: &NodeStorage,
        kv: &dyn KvRead,
        (mut index, mut chain): (LogIndex, Chain),
    ) -> Result<bool, String> {
        let mut unknown = vec![];
        while self.find(zone, index, chain).is_none() {
            let position = or_unreadable(local::position(kv, index))?;
            let canonical = position.map(|at| canonical_at(&storage.disk, at.raft)).transpose()?.flatten();
            index.0 -= 1;
            let (Some(canonical), Some(before)) = (canonical, or_unreadable(farshore_meta::chain_at(kv, index))?) else {
                return Ok(false);
            };
            unknown.push(canonical);
            chain = before;
        }
        if !unknown.is_empty() {
            let branch = self.branch_ending(zone, index, chain)?;
            for canonical in unknown.into_iter().rev() {
                let body = branch.take(canonical, world.site.get(), world.land.get())?;
                check_entry(world, zone, branch.end(), &body)?;
            }
        }
        Ok(true)
    }

    /// A history that ends with this known state. It is a new one if the others go on from there.
    fn branch_ending(&mut self, zone: ZoneId, index: LogIndex, chain: Chain) -> Result<&mut Branch, String> {
        let count = self.of(zone).len();
        let at = self.of(zone).iter().position(|branch| branch.end().chain() == chain).unwrap_or(count);
        if at == count {
            let mut fork = Branch::empty();
            if let Some(State { branch, .. }) = self.find(zone, index, chain) {
                for known in &branch.model.history[..index.0 as usize] {
                    fork.take(known.canonical.clone(), None, None)?;
                }
                // That saves walking the trees again.
                fork.facts = branch.facts[..=index.0 as usize].to_vec();
            }
            self.branches[usize::from(zone.0)].push(fork);
        }
        Ok(&mut self.branches[usize::from(zone.0)][at])
    }
}

/// Traces an entry that has just been applied for the first time. None of its requests may rely on a lock that has passed on (law 33).
fn check_entry(world: &World, zone: ZoneId, state: State, body: &SharedBody) -> Result<(), String> {
    let rank = state.facts().rank;
    if zone.is_first() {
        let history = if state.is_failover() { History(rank) } else { world.record().history(state.before().facts().rank) };
        world.record().histories.insert(rank, history);
    }
    let say = |what: String| world.say(format!("zone {zone} commits {}/{}: {what:.SHOWN$}", rank.epoch, state.index));
    let requests = match body {
        SharedBody::Batch(requests) => requests,
        SharedBody::Control(control) => {
            if let Control::Zone(ZoneChange::Settle { has_junction, .. }) = control {
                world.note(if *has_junction { "abandoned top kept" } else { "abandoned top removed" });
            }
            if let Control::Zone(ZoneChange::Move(MoveChange::Commit { purpose, waybill, .. })) = control {
                let events = [
                    (matches!(purpose, Purpose::Return { .. }), "return"),
                    (!waybill.sessions.is_empty(), "lock moved"),
                    (!waybill.usage.is_empty(), "usage moved"),
                ];
                world.record().events.extend(events.into_iter().filter_map(|(is, event)| is.then_some(event)));
            }
            if let Control::Zone(ZoneChange::Obey { order: Order::Transfer(TransferOrder::Commit(_)), .. }) = control
                && state.facts().cut.rank < rank
            {
                world.note("commit after a start");
            }
            say(format!("{control:?}"));
            return Ok(());
        }
    };
    let record = world.record();
    for request in requests {
        say(format!("{}#{} {:?}", request.session, request.sequence, request.op));
        if let Some((of, given)) = record.requests.get(&(zone, (request.session, request.sequence))).and_then(|sent| sent.lock)
            && let Some((_, holder)) = record.grants.get(&(record.history(rank), of)).filter(|(last, _)| *last > given)
        {
            return Err(format!(
                "lock: {} commits in zone {zone}, after zone {of} has given its lock to {holder}",
                request.session
            ));
        }
    }
    Ok(())
}
