//! The journal of a simulated write-back mount. The client's real [`WriteBackState`] decides what is kept back, in which order it is
//! committed, and when a lease goes back. This module does what it says, as `client/src/volume/write/writeback` does.
//!
//! A change that was kept back enters the history as closed only when it is committed. If that happens in the session in which it was
//! kept, its leases were in force all along, and it counts from its return to the program. Otherwise it counts from the commit.

use super::mount::Mount;
use super::writer::Uploads;
use crate::model::BLOCK_SIZE;
use crate::plant::{self, Fault};
use crate::scripted::world::World;
use crate::trace::now_us;
use farshore_client::internal::writeback::{Plan, Record, Step, WriteBackOptions, WriteBackState};
use farshore_history::mounts::Closed;
use farshore_types::{
    Change, ErrorKind, Ino, JournalAction, Locked, LogTime, NewSlice, NodeKind, Op, Query, QueryReply, Reply, Slice, SliceId,
    Uuid,
};
use openraft::AsyncRuntime;
use openraft_rt_sim::SimRuntime;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// The pause between two looks at the state, and the number of looks between two searches for idle leases.
const LOOK: Duration = Duration::from_millis(10);
const IDLE_LOOKS: u64 = 25;
/// The duration of an upload in microseconds.
const UPLOAD_US: (u64, u64) = (20_000, 400_000);
/// The chance in 1000 that the files of a batch share a pack.
const PACKED: u64 = 500;
/// Most plans for one operation. It goes directly to the cluster after them.
const PLANS: usize = 6;
/// Inode numbers in one request, and names in one listing.
const NUMBERS: u32 = 8192;
const NAMES: u32 = 16;
/// The chance in 1000 that an operation is one that cannot be kept back.
const DIRECT: u64 = 200;

/// A writer's change that has returned to its program, and whose last record has this sequence.
#[derive(Clone, Copy)]
struct Returned {
    sequence: u64,
    writer: usize,
    number: usize,
    at_us: u64,
}

struct Inner {
    state: WriteBackState,
    /// The records that survive a kill.
    disk: Vec<Record>,
    returned: VecDeque<Returned>,
}

/// The way that an operation takes.
pub enum Way {
    Kept(Reply),
    Direct,
}

pub struct Journal {
    mount: Arc<Mount>,
    id: Uuid,
    claim: u64,
    is_adopted: bool,
    /// The session and the count of failovers with which it began in this mount.
    began: (u64, u32),
    inner: Mutex<Inner>,
}

/// The journal's life.
impl Journal {
    /// Begins a journal in the session of this generation. The session keeps the order of requests, so nobody waits for the `Open`.
    pub fn begin(world: &Arc<World>, mount: &Arc<Mount>, generation: u64) -> Arc<Journal> {
        let mut state = WriteBackState::new(WriteBackOptions::default(), now_us());
        if let Some(Fault::WriteBack(fault)) = plant::planted() {
            state.plant(fault);
        }
        let inner = Inner { state, disk: vec![], returned: VecDeque::new() };
        let journal = Journal::start(world, mount, (Uuid(world.common.dice.id()), false), inner);
        if journal.began.0 == generation {
            drop(mount.session().call(Op::Journal { journal: journal.id, action: journal.open() }));
        } else {
            journal.end();
        }
        journal
    }

    /// Lets a mount take over the journals of the mounts that were killed.
    pub fn adopt_all(world: &Arc<World>, mount: &Arc<Mount>) {
        let abandoned: Vec<Arc<Journal>> = world.mounts.journals().extract_if(.., |journal| !journal.mount.is_alive()).collect();
        for old in abandoned {
            let left = old.inner();
            let state = WriteBackState::adopted(left.disk.clone(), now_us());
            let what = if left.returned.is_empty() { "without changes" } else { "with changes" };
            world.common.trace.say(format!("mount-{} adopts a journal {what}", mount.number));
            Journal::start(
                world,
                mount,
                (old.id, true),
                Inner { state, disk: left.disk.clone(), returned: left.returned.clone() },
            );
        }
    }

    fn start(world: &Arc<World>, mount: &Arc<Mount>, (id, is_adopted): (Uuid, bool), inner: Inner) -> Arc<Journal> {
        let (claim, began) = (world.common.dice.next(), mount.session().tenure());
        let journal = Arc::new(Journal { mount: mount.clone(), id, claim, is_adopted, began, inner: Mutex::new(inner) });
        world.mounts.journals().push(journal.clone());
        drop(SimRuntime::spawn(journal.clone().drain(world.clone())));
        drop(SimRuntime::spawn(journal.clone().tend()));
        journal
    }

    /// Takes no more changes.
    pub fn end(&self) {
        self.inner().state.end();
    }

    /// Whether it only commits what it has. A healed world has no such journal for long.
    pub fn is_ending(&self) -> bool {
        self.inner().state.is_ending()
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.locked()
    }

    fn open(&self) -> JournalAction {
        JournalAction::Open { claim: self.claim, adopt: self.is_adopted, directory: String::new() }
    }

    async fn call(&self, generation: u64, action: JournalAction) -> Option<Result<Reply, ErrorKind>> {
        Some(self.mount.call(generation, Op::Journal { journal: self.id, action }).await?.outcome)
    }

    /// Waits for a condition; `None` if the mount dies first.
    async fn until(&self, is_reached: impl Fn(&WriteBackState) -> bool + Send) -> Option<()> {
        loop {
            self.mount.awake().await?;
            self.check_session();
            let has_reached = is_reached(&self.inner().state);
            if has_reached {
                return Some(());
            }
            SimRuntime::sleep(LOOK).await;
        }
    }

    /// Ends the journal if its leases may be out of force (law 11).
    fn check_session(&self) {
        if self.mount.session().tenure() != self.began {
            self.end();
        }
    }
}

/// Changes by the program.
impl Journal {
    /// Keeps an operation back, or prepares it for the cluster. `named` are the inodes whose names it changes. `None` once the journal is
    /// ending, which ends the program.
    pub async fn take(&self, world: &World, op: &Op, named: &[Ino]) -> Option<Way> {
        let plans = if world.common.dice.chance(DIRECT) { 0 } else { PLANS };
        for _ in 0..plans {
            self.until(|state| state.may_plan(op, now_us())).await?;
            let plan = self.inner().state.plan(op, LogTime(now_us()));
            match plan {
                Plan::Keep(change) => return Some(Way::Kept(self.keep(change))),
                Plan::Lease(ino) => self.lease(ino).await?,
                Plan::Numbers => {
                    if let Ok(Reply::Inos { first, count }) =
                        self.call(self.began.0, JournalAction::AllocInos { count: NUMBERS }).await?
                    {
                        self.inner().state.add_numbers(first, count);
                    }
                }
                Plan::Refuse(kind) => {
                    world.common.trace.broken(format!("write-back: {op:?} is refused with {kind:?}"));
                    return None;
                }
                Plan::Direct => break,
            }
        }
        let inos: Vec<Ino> = op.subjects().chain(named.iter().copied()).collect();
        inos.iter().for_each(|ino| self.inner().state.recall(*ino));
        let last = if plant::is(Fault::JournalOvertaken) { 0 } else { self.inner().state.last_sequence() };
        self.inner().state.hurry(last);
        self.until(|state| state.is_applied(last) && !inos.iter().any(|ino| state.concerns(*ino))).await?;
        (!self.is_ending()).then_some(Way::Direct)
    }

    fn keep(&self, change: Change) -> Reply {
        let mut inner = self.inner();
        let record = Record { sequence: inner.state.last_sequence() + 1, at: LogTime(now_us()), failovers: self.began.1, change };
        inner.disk.push(record.clone());
        inner.state.keep(record, now_us())
    }

    /// Records that a writer's change, which ends with the newest record, returns to its program now.
    pub fn returned(&self, writer: usize, number: usize) {
        let mut inner = self.inner();
        let sequence = inner.state.last_sequence();
        inner.returned.push_back(Returned { sequence, writer, number, at_us: now_us() });
    }

    /// Asks for a lease, if the state allows it.
    async fn lease(&self, ino: Ino) -> Option<()> {
        let may_ask = self.inner().state.ask(ino, now_us());
        if !may_ask {
            return Some(());
        }
        let answer = self.call(self.began.0, JournalAction::Lease { ino }).await;
        let Some(Ok(Reply::Attr(attr))) = answer else {
            self.inner().state.refused(ino);
            return answer.map(drop);
        };
        let names = if attr.kind == NodeKind::Directory { self.names(ino).await } else { Some(BTreeMap::new()) };
        self.inner().state.granted(attr, names, now_us());
        Some(())
    }

    async fn names(&self, ino: Ino) -> Option<BTreeMap<Vec<u8>, Ino>> {
        let answer = self.mount.query(Query::ReadDir { ino, after: None, limit: NAMES }).await?;
        let Ok(QueryReply::Entries { entries, more: false }) = answer.result else { return None };
        Some(entries.into_iter().map(|entry| (entry.name, entry.attr.ino)).collect())
    }
}

/// The journal's tasks.
impl Journal {
    /// Passes recalls on, and gives leases back.
    async fn tend(self: Arc<Self>) {
        let mut looks: u64 = 0;
        while self.mount.awake().await.is_some() {
            looks += 1;
            let Some(inos) = self.due(looks.is_multiple_of(IDLE_LOOKS)) else { return };
            if inos.is_empty() {
                SimRuntime::sleep(LOOK).await;
                continue;
            }
            // If the session has ended, so has the journal, whose `Close` ends the leases.
            let _ = self.call(self.began.0, JournalAction::Release { inos: inos.clone() }).await;
            self.inner().state.released(&inos);
        }
    }

    /// The leases to release now; `None` if the journal is finished.
    fn due(&self, searches_idle: bool) -> Option<Vec<Ino>> {
        self.check_session();
        // An ending journal gives all its leases back anyway, and leaves the invalidations to the mount's present one.
        let invalidated = if self.is_ending() { vec![] } else { std::mem::take(&mut self.mount.session().invalidated) };
        let mut inner = self.inner();
        let (state, now_us) = (&mut inner.state, now_us());
        for ino in invalidated {
            state.wanted(ino, now_us);
        }
        if searches_idle {
            state.idle(now_us).into_iter().for_each(|ino| state.recall(ino));
            if state.is_unused(now_us) {
                state.end();
            }
        }
        (!state.is_finished()).then(|| state.releasable())
    }

    /// Commits all records, and closes the journal when it is finished.
    async fn drain(self: Arc<Self>, world: Arc<World>) {
        while self.mount.awake().await.is_some() {
            if self.attempt(&world).await.is_some() {
                world.mounts.journals().retain(|journal| journal.id != self.id);
                return;
            }
            SimRuntime::sleep(LOOK).await;
        }
    }

    /// `None` if the commits must begin again.
    async fn attempt(&self, world: &World) -> Option<()> {
        let generation = self.mount.session().generation;
        let applied = match self.call(generation, self.open()).await? {
            Ok(Reply::Journal { applied }) => applied,
            Ok(Reply::Reserved { applied, room }) => {
                self.inner().state.reserved(room);
                applied
            }
            _ => return None,
        };
        self.inner().state.resume(applied, now_us());
        self.inner().returned.retain(|returned| returned.sequence > applied);
        let mut uploads = Uploads::default();
        loop {
            let is_finished = self.inner().state.is_finished();
            if is_finished {
                break;
            }
            self.commit_some(world, generation, &mut uploads).await?;
            SimRuntime::sleep(LOOK).await;
            self.mount.awake().await?;
        }
        self.inner().disk.clear();
        while self.call(generation, JournalAction::Close).await?.ok()? != Reply::Done {}
        Some(())
    }

    /// Sends the steps of the next batch in their order, and then takes their answers.
    async fn commit_some(&self, world: &World, generation: u64, uploads: &mut Uploads) -> Option<()> {
        let batch = self.inner().state.next_batch(now_us()).unwrap_or_default();
        if batch.iter().any(|step| step.record.failovers != self.mount.session().tenure().1) {
            return self.give_up(world);
        }
        let (mut packed, mut answers) = (BTreeMap::new(), vec![]);
        for parts in Step::packs(&batch, BLOCK_SIZE).into_iter().filter(|_| world.common.dice.chance(PACKED)) {
            let size = parts.iter().map(|(_, part)| part.length).sum();
            let mut pack = [NewSlice { chunk: 0, position: 0, id: SliceId::HOLE, size, checksums: vec![] }];
            world.dawdle_us(UPLOAD_US).await;
            uploads.store(world, &self.mount, generation, &mut pack).await?;
            let [NewSlice { id, checksums, .. }] = pack;
            world.common.trace.say(format!("mount-{} uploads a pack of {} files", self.mount.number, parts.len()));
            packed.extend(parts.into_iter().map(|(at, part)| (at, (Slice { id, size, checksums: checksums.clone() }, part))));
        }
        let has_packs = !packed.is_empty();
        for (at, mut step) in batch.into_iter().enumerate() {
            let packed = packed.remove(&at);
            if let (Change::Write { slices, .. }, None) = (&mut step.record.change, &packed) {
                world.dawdle_us(UPLOAD_US).await;
                uploads.store(world, &self.mount, generation, slices).await?;
            }
            answers.push((step.record.sequence, self.mount.send(generation, step.into_op(self.id, packed)).await?));
        }
        for (last, answer) in answers {
            let done = answer.await.ok()?;
            match done.outcome {
                Ok(_) => self.applied(world, last, (generation, done.closed)),
                // The `Open` of an earlier adopter that was killed may have come late.
                Err(ErrorKind::NotPermitted) if self.is_adopted => return None,
                // The first files of a pack were purged before this one came.
                Err(ErrorKind::SliceConflict) if has_packs => return None,
                // Rival epochs can have the same count of failovers, so only this shows that the records rest on the other one.
                Err(_) if world.has_failed_over() => return self.give_up(world),
                Err(kind) => {
                    world
                        .common
                        .trace
                        .broken(format!("write-back: record {last} of mount-{} is refused with {kind:?}", self.mount.number));
                    return None;
                }
            }
        }
        Some(())
    }

    fn applied(&self, world: &World, last: u64, (generation, committed): (u64, Closed)) {
        let mut inner = self.inner();
        inner.state.applied(last, now_us());
        let had_leases = !self.is_adopted && (generation, committed.failovers) == self.began;
        while let Some(Returned { writer, number, at_us, .. }) = inner.returned.pop_front_if(|returned| returned.sequence <= last)
        {
            let closed = Closed { at: if had_leases { at_us } else { committed.at }, region: None, ..committed };
            world.mounts.history().writers[writer].changes[number - 1].closed = Some(closed);
            world.common.trace.say(format!("writer {writer} has committed change {number}, which it had kept back"));
        }
    }

    /// After a failover the records may rest on a lost history. The real client saves them in a conflict directory.
    fn give_up(&self, world: &World) -> Option<()> {
        let mut inner = self.inner();
        world.common.trace.say(format!("mount-{} gives up {} changes", self.mount.number, inner.returned.len()));
        inner.state.end();
        inner.state.applied(u64::MAX, now_us());
        inner.disk.clear();
        inner.returned.clear();
        None
    }
}
