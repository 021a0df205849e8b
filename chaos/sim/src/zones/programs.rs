//! The programs of a world. Each runs one session after another, and gives a session up at its first surprise.

use super::land::Sights;
use super::session::Session;
use crate::plant::{self, Fault};
use crate::scripted::world::{Turn, World, ZONES};
use farshore_types::zone::{Inherited, PartOp, ZoneId};
use farshore_types::{
    AnyOp, BlockKey, ClusterId, ErrorKind, ExtendedOp, FileLock, Ino, LockAction, LockFamily, NewNode, NewSlice, Op, Query,
    QueryReply, Reply,
};
use farshore_wire::v1::hello::Kind;
use openraft::AsyncRuntime;
use openraft_rt_sim::SimRuntime;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Of a thousand steps on a junction, so many end their client.
const DEATHS_PERMILLE: u64 = 120;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Program {
    /// Takes turns with the other relays at making numbered files, each in a drawn zone.
    Relay,
    /// Finds the newest numbered file of a zone in its own region, and then looks for the earlier ones of the other zones.
    Reader,
    /// Rewrites a file in this zone, with blocks that are copied late or never.
    Rewriter(u16),
    /// Takes a lock in this zone, and writes in the next one.
    Locker(u16),
    /// Makes and removes directories in other zones than their parents, and often dies between the steps.
    Builder,
    /// Writes with the newest token.
    Guest,
    /// Only reads in this zone, but at the primary.
    Watcher(u16),
    /// Makes and removes files in this zone, under tight quotas.
    Tenant(u16),
    /// Makes and removes parts under those quotas, and tries to rename their junctions past an anchor.
    Placer,
    /// Sets those quotas, and lets a second anchor come and go.
    Operator,
    /// Moves trees of the land to drawn zones, and cancels some of those moves.
    Mover,
    /// The same for the tenants' site.
    SiteMover,
    /// Renames the land's files and directories, also below themselves.
    Renamer,
    /// The same, but it lets the oracle judge each rename first. A zone takes very long to notice a loop that a transfer has brought.
    PatientRenamer,
    /// Has those files carried into other zones, under new names.
    Carrier,
    /// Writes to some of those files.
    Scribe,
    /// Reads them in its own region.
    Scout,
    /// Takes turns with the other keepers at a lock on one of them.
    Keeper,
    /// Opens a file, links it into another zone, removes it, and follows it late.
    Straggler,
}

/// Runs a program until the world stops writing.
pub async fn run(world: Arc<World>, program: Program, region: ClusterId) {
    world.common.writer_began();
    while world.common.is_writing() {
        let mut run = Run::new(&world, program, region);
        while world.common.is_writing() && run.round(program).await.is_some() {
            world.record().rounds_us.insert((program, region), crate::trace::now_us());
        }
        if !world.common.is_writing() || world.common.dice.chance(500) {
            drop(SimRuntime::spawn(run.session.close()));
        }
        world.dawdle(100, 300).await;
    }
    world.common.writer_ended();
}

/// One session of a program. `None` from any of its methods ends it.
pub struct Run {
    pub(super) world: Arc<World>,
    region: ClusterId,
    pub(super) session: Session,
    secret: String,
    homes: BTreeMap<ZoneId, Ino>,
    /// The newest turn that a reader has seen.
    seen: usize,
    /// What a scout has read. Other programs share that in the record.
    pub(super) sights: Option<Sights>,
}

/// The zone in which an inode was made. The homes never leave it.
pub fn zone_of(ino: Ino) -> ZoneId {
    ZoneId::of_id(ino.0)
}

fn create(parent: Ino, name: Vec<u8>) -> AnyOp {
    Op::Make { parent, name, node: NewNode::File, mode: 0o644, uid: 0, gid: 0 }.into()
}

/// These names sort by their numbers, and after all others.
fn turn_name(number: usize) -> Vec<u8> {
    format!("t{number:06}").into_bytes()
}

pub fn ino_of(reply: Reply) -> Option<Ino> {
    if let Reply::Attr(attr) = reply { Some(attr.ino) } else { None }
}

impl Run {
    pub fn new(world: &Arc<World>, program: Program, region: ClusterId) -> Run {
        let secret = if program == Program::Guest { world.record().secret.clone() } else { String::new() };
        let kind = if matches!(program, Program::Reader | Program::Scout) { Kind::Reader } else { Kind::Writer };
        let session = Session::new(world, kind, region, secret.clone());
        world.say(format!("{program:?} in {region} begins {}", session.id()));
        let sights = (program == Program::Scout).then(Sights::new);
        Run { world: world.clone(), region, session, sights, secret, homes: BTreeMap::new(), seen: 0 }
    }

    pub async fn create_in(&mut self, zone: ZoneId) -> Option<()> {
        let home = self.home(zone).await?;
        self.change(home, create(home, self.new_name())).await.map(drop)
    }

    async fn round(&mut self, program: Program) -> Option<()> {
        match program {
            Program::Relay => self.take_turn().await,
            Program::Reader => self.read_turns().await,
            Program::Rewriter(zone) => self.rewrite(ZoneId(zone)).await,
            Program::Locker(zone) => self.write_under_lock(ZoneId(zone)).await,
            Program::Builder => self.build().await,
            Program::Guest => self.write_with_token().await,
            Program::Watcher(zone) => self.watch(ZoneId(zone)).await,
            Program::Tenant(zone) => self.use_room(ZoneId(zone)).await,
            Program::Placer => self.place().await,
            Program::Operator => self.world.manage_site().await,
            Program::Mover => self.world.move_any(&self.world.land.get()?.directories).await,
            Program::SiteMover => self.world.move_any(&self.world.site.get()?.movable()).await,
            Program::Renamer => self.rename_any().await,
            Program::Carrier => self.carry_any().await,
            Program::PatientRenamer => {
                self.world.dawdle(500, 500).await;
                self.world.common.trace.verdict().is_none().then_some(())?;
                self.rename_any().await
            }
            Program::Scribe => self.write_any().await,
            Program::Scout => self.read_any().await,
            Program::Keeper => self.keep_lock().await,
            Program::Straggler => self.straggle().await,
        }
    }

    fn zones(&self) -> &'static [ZoneId] {
        &ZONES[..self.world.truth().winner(ZoneId::FIRST).facts().zones()]
    }

    pub(super) fn new_name(&self) -> Vec<u8> {
        format!("n{:x}", self.world.common.dice.next()).into_bytes()
    }

    /// Makes a change in the zone of this inode.
    pub(super) async fn change(&mut self, at: Ino, op: AnyOp) -> Option<Reply> {
        self.session.change_at(at, op).await?.result.ok()
    }

    pub(super) async fn look_up(&mut self, parent: Ino, name: &[u8]) -> Option<Option<Ino>> {
        match self.session.query_at(parent, Query::Lookup { parent, name: name.to_vec() }).await?.result {
            Ok(QueryReply::Attr(attr)) => Some(Some(attr.ino)),
            other => (other == Err(ErrorKind::NotFound)).then_some(None),
        }
    }

    /// The directory that all programs use in a zone. A failover may have taken it.
    pub(super) async fn home(&mut self, zone: ZoneId) -> Option<Ino> {
        if !self.homes.contains_key(&zone) && self.zones().contains(&zone) {
            let name = format!("home-{zone}").into_bytes();
            let home = match self.look_up(Ino::ROOT, &name).await? {
                Some(home) => home,
                None if zone.is_first() => Ino::ROOT,
                None => self.make_part(zone, Ino::ROOT, name, 0).await?,
            };
            self.homes.insert(zone, home);
        }
        self.homes.get(&zone).copied()
    }

    async fn any_home(&mut self) -> Option<Ino> {
        self.home(self.world.common.dice.pick(self.zones())?).await
    }

    async fn file(&mut self, zone: ZoneId, name: &[u8]) -> Option<Ino> {
        let home = self.home(zone).await?;
        match self.look_up(home, name).await? {
            None => ino_of(self.change(home, create(home, name.to_vec())).await?),
            found => found,
        }
    }

    async fn take_turn(&mut self) -> Option<()> {
        let (world, parent) = (self.world.clone(), self.any_home().await?);
        world.dawdle(0, 120).await;
        let _baton = world.baton.lock().await;
        let number = world.record().turns.len();
        world.record().turns.push(Turn { parent, made: None });
        let answer = self.session.change(zone_of(parent), create(parent, turn_name(number))).await?;
        answer.result.ok()?;
        world.record().turns[number].made = Some(answer.history);
        Some(())
    }

    async fn read_turns(&mut self) -> Option<()> {
        let world = self.world.clone();
        world.dawdle(10, 100).await;
        let last_in = |zone, before: usize| {
            world
                .record()
                .turns
                .iter()
                .copied()
                .enumerate()
                .take(before)
                .rfind(|(_, turn)| zone_of(turn.parent) == zone && turn.made.is_some())
        };
        let zone = world.common.dice.pick(self.zones())?;
        let Some((_, last)) = last_in(zone, usize::MAX) else { return Some(()) };
        let (ino, after) = (last.parent, Some(turn_name(self.seen)));
        let listing = self.session.query(zone, Query::ReadDir { ino, after, limit: 256 }).await?;
        let Ok(QueryReply::Entries { entries, .. }) = listing.result else { return None };
        let Some(newest) = entries.last() else { return Some(()) };
        self.seen = str::from_utf8(&newest.name[1..]).ok()?.parse().ok()?;
        for other in self.zones().iter().copied().filter(|other| *other != zone) {
            let Some((number, Turn { parent, made })) = last_in(other, self.seen) else { continue };
            let cause = self.session.query(other, Query::Lookup { parent, name: turn_name(number) }).await?;
            let is_one_history =
                made.is_some_and(|made| [listing.history, cause.history] == [made; 2] && !world.record().is_challenged(made));
            match cause.result {
                Ok(_) => world.note("cause read"),
                Err(ErrorKind::NotFound | ErrorKind::Stale) if is_one_history => {
                    let (region, seen) = (self.region, self.seen);
                    world.judge(Err(format!(
                        "mirror: cluster {region} shows turn {seen} in zone {zone}, and not {number} in zone {other}"
                    )));
                }
                Err(_) => return None,
            }
        }
        Some(())
    }

    async fn watch(&mut self, zone: ZoneId) -> Option<()> {
        let home = self.home(zone).await?;
        self.world.dawdle(100, 300).await;
        self.session.query(zone, Query::ReadDir { ino: home, after: None, limit: 1 }).await?.result.ok().map(drop)
    }

    /// Uploads a slice of one block. Returns that, and the request that puts it at the beginning of the file.
    pub(super) async fn upload(&mut self, ino: Ino, size: u32) -> Option<(BlockKey, AnyOp)> {
        let Reply::Slices { first: id, .. } = self.change(ino, Op::AllocSlices { count: 1 }.into()).await? else { return None };
        let (common, zone) = (&self.world.common, self.session.zone_of(ino));
        let (block, checksum) = (BlockKey { slice: id, index: 0, size }, common.dice.next() as u32);
        if ZoneId::of_id(id.0) != zone || common.buckets.put(self.region, block, checksum) != crate::bucket::Put::Done {
            self.world.judge(Err(format!("law 7: zone {zone} has issued the id of {block}")));
        }
        let slices = vec![NewSlice { chunk: 0, position: 0, id, size, checksums: vec![checksum] }];
        Some((block, Op::CommitSlices { ino, slices, clear_set_id: false }.into()))
    }

    async fn rewrite(&mut self, zone: ZoneId) -> Option<()> {
        let (world, region, ino) = (self.world.clone(), self.region, self.file(zone, b"data").await?);
        let (dice, buckets) = (&world.common.dice, &world.common.buckets);
        let (block, commit) = self.upload(ino, 100).await?;
        buckets.lock().entry(region).or_default().withheld.extend(dice.chance(500).then_some(block));
        self.change(ino, commit).await?;
        world.dawdle(200, 900).await;
        if dice.chance(300) {
            buckets.lock().entry(region).or_default().withheld.remove(&block);
            world.dawdle(200, 1200).await;
        }
        if world.common.is_writing() {
            self.change(ino, Op::Truncate { ino, size: 0 }.into()).await?;
        }
        Some(())
    }

    async fn write_under_lock(&mut self, zone: ZoneId) -> Option<()> {
        let (world, ino) = (self.world.clone(), self.file(zone, b"lock").await?);
        let home = self.home(ZoneId((zone.0 + 1) % self.zones().len() as u16)).await?;
        let act = |action| AnyOp::from(Op::Lock { ino, lock: FileLock::whole(LockFamily::Flock, 1), action });
        world.dawdle(50, 250).await;
        let answer = self.session.change(zone, act(LockAction::Wait)).await?;
        if !matches!(answer.result.ok()?, Reply::Attr(_)) {
            return Some(());
        }
        // All that is applied by now has come before this grant.
        drop(world.truth());
        let grant = (answer.index, self.session.id());
        world.record().grants.entry((answer.history, zone)).and_modify(|last| *last = grant.max(*last)).or_insert(grant);
        self.session.lock = Some((zone, answer.index));
        for _ in 0..world.common.dice.between(2, 8) {
            self.change(home, create(home, self.new_name())).await?;
            world.dawdle(0, 200).await;
        }
        self.session.lock = None;
        self.change(ino, act(LockAction::Unlock)).await.map(drop)
    }

    async fn write_with_token(&mut self) -> Option<()> {
        let home = self.any_home().await?;
        self.world.dawdle(0, 200).await;
        let revoked = self.world.record().revoked.get(&self.secret).copied();
        let answer = self.session.change(zone_of(home), create(home, self.new_name())).await?;
        answer.result.ok()?;
        if revoked == Some(answer.history) {
            self.world.judge(Err(format!("revocation: zone {} has applied a later request of the token", zone_of(home))));
        }
        Some(())
    }

    /// One of the three steps on a junction. In `deaths` of 1000 cases the client ends before it, or while it is under way.
    pub(super) async fn try_step(&mut self, zone: ZoneId, op: PartOp, deaths: u64) -> Option<Result<Reply, ErrorKind>> {
        let (dice, call) = (&self.world.common.dice, self.session.change(zone, ExtendedOp::Part(op).into()));
        if !dice.chance(deaths) {
            return Some(call.await?.result);
        }
        if dice.chance(600) {
            drop(SimRuntime::timeout(Duration::from_millis(1), call).await);
        }
        None
    }

    pub(super) async fn step(&mut self, zone: ZoneId, op: PartOp, deaths: u64) -> Option<Reply> {
        self.try_step(zone, op, deaths).await?.ok()
    }

    async fn make_part(&mut self, zone: ZoneId, parent: Ino, name: Vec<u8>, deaths: u64) -> Option<Ino> {
        let make = PartOp::MakeTop { above: zone_of(parent), inherited: Inherited::default(), mode: 0o755, uid: 0, gid: 0 };
        let top = ino_of(self.step(zone, make, deaths).await?)?;
        self.step(zone_of(parent), PartOp::Attach { parent, name, top, zone: zone_of(top), uid: 0 }, deaths).await?;
        self.step(zone, PartOp::Release { top, has_junction: true }, deaths).await?;
        Some(top)
    }

    async fn build(&mut self) -> Option<()> {
        let (parent, name) = (self.any_home().await?, self.new_name());
        let others: Vec<ZoneId> = self.zones().iter().copied().filter(|zone| *zone != zone_of(parent)).collect();
        let zone = self.world.common.dice.pick(&others)?;
        let top = self.make_part(zone, parent, name.clone(), DEATHS_PERMILLE).await?;
        self.world.dawdle(0, 400).await;
        self.remove_part(top, parent, name, DEATHS_PERMILLE).await
    }

    pub(super) async fn remove_part(&mut self, top: Ino, parent: Ino, name: Vec<u8>, deaths: u64) -> Option<()> {
        let zone = self.session.zone_of(top);
        let mut steps = [
            (zone, PartOp::Seal { top, parent, name: name.clone() }),
            (self.session.zone_of(parent), PartOp::Detach { top, op: Op::Rmdir { parent, name } }),
            (zone, PartOp::Release { top, has_junction: false }),
        ];
        if plant::is(Fault::TopRemovedFirst) {
            steps.swap(1, 2);
        }
        for (zone, op) in steps {
            self.step(zone, op, deaths).await?;
        }
        Some(())
    }
}
