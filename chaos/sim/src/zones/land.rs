//! The *land* is a tree whose directories keep changing their zones and their parents (law 44). These are its programs, and the operator who
//! moves it. They judge what they hear, and [`super::survey`] judges the cuts.

use super::programs::{Program, Run, ino_of};
use super::survey::Atlas;
use crate::nodes::{SESSION_LEASE, US};
use crate::scripted::until;
use crate::scripted::world::{History, World, ZONES};
use crate::trace::now_us;
use farshore_meta::kv::{KvRead, StorageError, Store};
use farshore_types::zone::{MeetingKind, PartOp, ZoneId};
use farshore_types::{
    AnyOp, Attr, ErrorKind, ExtendedOp, FileLock, Ino, LockAction, LockFamily, LogIndex, NewNode, Op, Query, QueryReply,
    RenameMode, Reply,
};
use farshore_wire::admin::AdminCall;
use openraft::AsyncRuntime;
use openraft_rt_sim::SimRuntime;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The group of everything in the land.
const GROUP: u32 = 8;
const DIRECTORIES: usize = 6;
/// Only so many files are written again, so the slices of the others are lent back and forth.
const WRITTEN: usize = 2;

/// The highest version and size that an inode has shown in a history. Neither goes back, because each write makes its file longer.
pub type Sights = BTreeMap<(History, Ino), (LogIndex, u64)>;

/// No program removes these inodes.
#[derive(Debug)]
pub struct Land {
    /// The first one is `/land`, and the others stay below it.
    pub directories: Vec<Ino>,
    files: Vec<Ino>,
}

impl Land {
    pub async fn make(world: &Arc<World>) -> Option<Land> {
        let (mut run, mut land) = (Run::new(world, Program::Renamer, US), Land { directories: vec![], files: vec![] });
        run.home(ZoneId::FIRST).await?;
        for zone in ZONES.into_iter().cycle().take(DIRECTORIES) {
            let (parent, name) =
                land.directories.last().copied().map_or((Ino::ROOT, b"land".to_vec()), |parent| (parent, run.new_name()));
            let directory = run.make_directory(zone, (parent, &name), (0, GROUP), 0).await??;
            land.directories.push(directory);
            land.files.push(run.make_file(directory, run.new_name()).await?);
        }
        drop(SimRuntime::spawn(run.session.close()));
        Some(land)
    }

    /// In a world without faults and programs, removes all files so that every loan must end. One move must then gather all the rest.
    pub async fn clear(&self, world: &Arc<World>) -> Result<(), String> {
        let (primary, to) = (world.rank().epoch.cluster, ZoneId(world.common.dice.below(3) as u16));
        let mut run = Run::new(world, Program::Renamer, primary);
        run.home(ZoneId::FIRST).await.ok_or("liveness: zone 0 does not answer")?;
        for directory in &self.directories {
            run.remove_files(*directory, 0, usize::MAX).await.ok_or("liveness: the land's files cannot be removed")?;
        }
        drop(SimRuntime::spawn(run.session.close()));
        world
            .succeeded(primary.into(), AdminCall::Move { directory: self.directories[0], to, pins: false })
            .await
            .ok_or("liveness: a move is refused")?;
        let is_gathered = async || {
            world.running_move().map_or(Ok(()), |number| Err(format!("move {number} goes on")))?;
            let astray = world.look_at_land(|atlas| self.directories.iter().find(|ino| atlas.zones_of(**ino) != [to]));
            astray.map_or(Ok(()), |ino| Err(format!("{ino} is not in zone {to}")))
        };
        until(world, "all moves have ended", is_gathered).await
    }
}

impl World {
    /// Reads the newest state of zone 0.
    fn read_first<T>(&self, read: impl FnOnce(&dyn KvRead) -> Result<T, StorageError>) -> Option<T> {
        self.truth().winner(ZoneId::FIRST).branch.model.store.read().and_then(|kv| read(&*kv)).ok()
    }

    /// Each zone is at its own last cut.
    fn look_at_land<T>(&self, look: impl FnOnce(&Atlas) -> Option<T>) -> Option<T> {
        let truth = self.truth();
        look(&Atlas::of(&ZONES.map(|zone| truth.winner(zone)))?)
    }

    fn running_move(&self) -> Option<u64> {
        Some(self.read_first(farshore_meta::moves)?.iter().find(|known| known.end.is_none())?.number)
    }

    pub(super) async fn move_any(&self, directories: &[Ino]) -> Option<()> {
        let dice = &self.common.dice;
        self.dawdle(200, 700).await;
        let primary = self.rank().epoch.cluster.into();
        if let Some(number) = self.running_move() {
            if dice.chance(500) {
                return Some(());
            }
            self.succeeded(primary, AdminCall::MoveCancel { number }).await?;
        }
        self.succeeded(primary, AdminCall::Move { directory: dice.pick(directories)?, to: dice.pick(&ZONES)?, pins: false })
            .await
            .map(drop)
    }

    /// A primary that a failover may have replaced promises nothing.
    fn blame(&self, history: History, what: String) {
        if !self.record().is_challenged(history) {
            self.judge(Err(what));
        }
    }
}

impl Run {
    /// Draws one of some inodes of the land. A session must call zone 0 first.
    async fn draw(&mut self, among: fn(&Land) -> &[Ino]) -> Option<Ino> {
        self.home(ZoneId::FIRST).await?;
        self.world.common.dice.pick(among(self.world.land.get()?))
    }

    async fn make_file(&mut self, parent: Ino, name: Vec<u8>) -> Option<Ino> {
        let make = Op::Make { parent, name, node: NewNode::File, mode: 0o644, uid: 0, gid: GROUP };
        let ino = ino_of(self.change(parent, make.into()).await?)?;
        self.write(ino, 1).await.map(|()| ino)
    }

    /// Does nothing if the file leaves the zone of its new slice.
    async fn write(&mut self, ino: Ino, size: u32) -> Option<()> {
        let (_, commit) = self.upload(ino, size).await?;
        let answer = self.session.change_at(ino, commit).await?;
        match answer.result {
            Ok(Reply::Attr(attr)) => self.saw(answer.history, &attr),
            Err(ErrorKind::SliceConflict) => self.world.note("upload outrun"),
            _ => return None,
        }
        Some(())
    }

    fn saw(&mut self, history: History, attr: &Attr) {
        let mut record = self.world.record();
        let (version, size) = self.sights.as_mut().unwrap_or(&mut record.sights).entry((history, attr.ino)).or_default();
        (*version, *size) = (attr.version.max(*version), attr.size.max(*size));
    }

    /// Reads an inode that must exist, and must be no older than it was seen before.
    async fn read(&mut self, ino: Ino) -> Option<Attr> {
        let before = self.sights.clone().unwrap_or_else(|| self.world.record().sights.clone());
        let answer = self.session.query_at(ino, Query::GetAttr { ino }).await?;
        let (history, zone) = (answer.history, self.session.zone_of(ino));
        let Ok(QueryReply::Attr(attr)) = answer.result else {
            self.world.blame(history, format!("stale: zone {zone} answers {:?} for {ino}, and names no other", answer.result));
            return None;
        };
        let shown = (attr.version, attr.size);
        if let Some(seen) = before.get(&(history, ino)).filter(|seen| shown.0 < seen.0 || shown.1 < seen.1) {
            self.world
                .blame(history, format!("stale: zone {zone} shows {ino} with the version and size {shown:?} after {seen:?}"));
        }
        self.saw(history, &attr);
        Some(attr)
    }

    /// Reads an inode twice: where the session knows it to be, and then as a client that has last seen it in the zone `former`.
    async fn read_again(&mut self, ino: Ino, former: ZoneId) -> Option<()> {
        self.read(ino).await?;
        self.session.places.insert(ino, former);
        self.read(ino).await.map(drop)
    }

    pub(super) async fn read_any(&mut self) -> Option<()> {
        let ino = self.draw(|land| &land.files[..WRITTEN]).await?;
        self.world.dawdle(20, 200).await;
        self.read_again(ino, ZoneId::of_id(ino.0)).await
    }

    pub(super) async fn write_any(&mut self) -> Option<()> {
        let ino = self.draw(|land| &land.files[..WRITTEN]).await?;
        self.world.dawdle(0, 200).await;
        let size = self.read(ino).await?.size;
        self.write(ino, size as u32 + 1).await
    }

    pub(super) async fn rename_any(&mut self) -> Option<()> {
        let world = self.world.clone();
        let ino =
            self.draw(if world.common.dice.chance(700) { |land| &land.directories[1..] } else { |land| &land.files }).await?;
        let new_parent = self.draw(|land| &land.directories).await?;
        world.dawdle(100, 600).await;
        // No single zone sees the loop that this top would make.
        let top = world.look_at_land(|atlas| atlas.top_above(new_parent, &world.land.get()?.directories[1..]));
        let (ino, kind) =
            top.filter(|_| world.common.dice.chance(500)).map_or((ino, MeetingKind::Anywhere), |top| (top, MeetingKind::AtFirst));
        let Some((parent, name)) = world.look_at_land(|atlas| atlas.name_of(ino)) else { return Some(()) };
        let former = [parent, new_parent].map(|ino| (ino, self.session.zone_of(ino)));
        let rename = Op::Rename { parent, name: name.clone(), new_parent, new_name: name, mode: RenameMode::Replace };
        match self.session.change_both([parent, new_parent], kind, rename).await? {
            // The name may be outdated, and the new parent may lie below the directory.
            Ok(_) | Err(ErrorKind::NotFound | ErrorKind::InvalidArgument) => {}
            Err(ErrorKind::SessionLost) => return None,
            Err(error) => {
                world.judge(Err(format!("meeting: the rename of {ino} from {parent} to {new_parent} fails: {error:?}")))
            }
        }
        for (directory, zone) in former {
            if zone != self.session.zone_of(directory) {
                self.read_again(directory, zone).await?;
            }
        }
        Some(())
    }

    /// No other program renames, so the answer says exactly whether the new name exists.
    pub(super) async fn carry_any(&mut self) -> Option<()> {
        let (world, new_name) = (self.world.clone(), self.new_name());
        let (ino, new_parent) = (self.draw(|land| &land.files).await?, self.draw(|land| &land.directories).await?);
        world.dawdle(20, 200).await;
        let Some((parent, name)) = world.look_at_land(|atlas| atlas.name_of(ino)) else { return Some(()) };
        let rename = Op::Rename { parent, name, new_parent, new_name: new_name.clone(), mode: RenameMode::NoReplace };
        let carried = self.session.change(ZoneId::FIRST, ExtendedOp::Part(PartOp::Carry(rename)).into()).await?;
        let found = self.session.query_at(new_parent, Query::Lookup { parent: new_parent, name: new_name }).await?;
        match (&carried.result, &found.result) {
            (Err(ErrorKind::SessionLost), _) => return None,
            _ if carried.history != found.history => {}
            (Ok(_), Ok(_)) => world.note("file carried"),
            (Ok(_), Err(ErrorKind::NotFound)) | (Err(_), Ok(_)) => {
                world.blame(found.history, format!("carry: {ino} gets {:?}, and its new name {:?}", carried.result, found.result))
            }
            (_, Err(_)) => {}
        }
        Some(())
    }

    pub(super) async fn keep_lock(&mut self) -> Option<()> {
        let (world, own, ino) = (self.world.clone(), self.session.id(), self.draw(|land| &land.files[DIRECTORIES - 1..]).await?);
        let act = |action| AnyOp::from(Op::Lock { ino, lock: FileLock::whole(LockFamily::Flock, 1), action });
        world.dawdle(150, 400).await;
        let answer = self.session.change_at(ino, act(LockAction::Wait)).await?;
        if !matches!(answer.result.ok()?, Reply::Attr(_)) {
            return Some(());
        }
        let mut holders = world.read_first(farshore_meta::session_ids)?;
        world.record().keepers.insert((answer.history, own));
        holders.retain(|session| world.record().keepers.contains(&(answer.history, *session)));
        if let [one, other, ..] = holders[..] {
            world.blame(answer.history, format!("lock: {one} and {other} both hold the lock of {ino}"));
        }
        world.dawdle(500, 1500).await;
        world.record().keepers.remove(&(answer.history, own));
        self.change(ino, act(LockAction::Unlock)).await.map(drop)
    }

    pub(super) async fn straggle(&mut self) -> Option<()> {
        let (parent, new_parent) = (self.draw(|land| &land.directories).await?, self.draw(|land| &land.directories).await?);
        let (world, name, new_name) = (self.world.clone(), self.new_name(), self.new_name());
        let (ino, began_us) = (self.make_file(parent, name.clone()).await?, now_us());
        self.session.query_at(ino, Query::Open { ino }).await?.result.ok()?;
        let (opened_in, link) = (self.session.zone_of(ino), Op::Link { ino, new_parent, new_name: new_name.clone() });
        self.session.change_both([new_parent, ino], MeetingKind::AtFirst, link).await?.ok()?;
        let has_moved = self.session.zone_of(ino) != opened_in;
        for (parent, name) in [(parent, name), (new_parent, new_name)] {
            world.dawdle(0, 300).await;
            self.change(parent, Op::Unlink { parent, name }.into()).await?;
        }
        if has_moved {
            world.dawdle(1000, 2000).await;
            let answer = self.session.reopen(ino).await?;
            if answer.result.is_err() && now_us() < began_us + SESSION_LEASE.as_micros() as u64 {
                world.blame(
                    answer.history,
                    format!("purge: {ino} was open in zone {opened_in}, and is gone within a session's lease"),
                );
            }
            self.write(ino, 2).await?;
            world.note("orphan followed");
        }
        self.session.query_at(ino, Query::Close { ino }).await.map(drop)
    }
}
