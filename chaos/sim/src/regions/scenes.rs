//! Changes that the writers' programs never make. One mount makes such a change while another has a promise for the directory, and both
//! must then see the same (laws 29 and 34).

use super::mount::Mount;
use super::script::{Role, strict};
use super::writer::NAME;
use crate::nodes::{self, US};
use crate::scripted::world::World;
use farshore_types::snapshot::{SnapshotChange, SnapshotState};
use farshore_types::trash::SNAPSHOTS_NAMES;
use farshore_types::{
    Attr, Change, ClusterId, Ino, JournalAction, LogIndex, NewNode, Op, Query, QueryReply, RenameMode, Reply, Uuid,
};
use farshore_wire::admin::{AdminAnswer, AdminCall};
use openraft::AsyncRuntime;
use openraft_rt_sim::SimRuntime;
use std::sync::Arc;
use std::time::Duration;

/// The numbers of a scene's mounts, which no other mount reaches.
const NUMBERS: [u32; 3] = [1000, 1001, 1002];
/// Most lookups until a promise, a name or a snapshot is there, and the pause between two.
const LOOKUPS: usize = 200;
const PAUSE: Duration = Duration::from_millis(20);
/// Until then a small snapshot is deleted.
const JOB: Duration = Duration::from_secs(2);
/// For so long a journal keeps its change back.
const KEPT: Duration = Duration::from_millis(400);
/// Until then a mirror has applied a change. Unlike an open, a lookup that finds its name does not wait for that.
const LAG: Duration = Duration::from_millis(300);
/// How often a change races a promise.
const RACES: u8 = 8;
const OTHER: &[u8] = b"other";

/// What happens in the promised directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scene {
    /// A file changes whose first name is elsewhere.
    SecondName,
    /// A subdirectory gets a file.
    Subdirectory,
    /// The directory lies in a snapshot, which is deleted.
    DeletedSnapshot,
    /// A journal keeps a rename over a file back, and the reader opens that file without a lookup, as by a name in the kernel's cache.
    KeptRename,
    /// A subdirectory is made, and a further mount writes into it before the first has its reply. Only the reader's mirror has a promise.
    NewPath,
    /// The same, with a subdirectory that is moved there.
    MovedPath,
    /// A file is made while the primary proves its lead for the mirror's first promise.
    RacingMark,
}

struct Stage<'a> {
    world: &'a World,
    scene: Scene,
    writer: Arc<Mount>,
    reader: Arc<Mount>,
}

/// Plays a scene with a reader in this region.
pub async fn play(world: &World, scene: Scene, region: ClusterId) -> Result<(), String> {
    let writer = Mount::start(&world.common, NUMBERS[0], strict(US, Role::Writer));
    let role = if matches!(scene, Scene::NewPath | Scene::MovedPath | Scene::RacingMark) { Role::Probe } else { Role::Rereader };
    let reader = Mount::start(&world.common, NUMBERS[1], strict(region, role));
    let (stage, name) = (Stage { world, scene, writer, reader }, format!("{scene:?}-{}", region.0));
    let directory = stage.make(Ino::ROOT, name.as_bytes(), NewNode::Directory).await?;
    match scene {
        Scene::SecondName => stage.second_name(directory).await?,
        Scene::Subdirectory => stage.subdirectory(directory).await?,
        Scene::DeletedSnapshot => stage.deleted_snapshot(directory, &name).await?,
        Scene::KeptRename => stage.kept_rename(directory).await?,
        Scene::NewPath | Scene::MovedPath => stage.new_path(directory).await?,
        Scene::RacingMark => stage.racing_mark(directory).await?,
    }
    stage.writer.kill();
    stage.reader.kill();
    Ok(())
}

fn lookup(parent: Ino, name: &[u8]) -> Query {
    Query::Lookup { parent, name: name.to_vec() }
}

/// The attributes that a mount finds, if the inode has a name.
async fn find(mount: &Mount, query: Query) -> Result<Option<Attr>, String> {
    let answer = mount.query(query).await.ok_or("liveness: a query of a scene has no answer")?;
    Ok(if let Ok(QueryReply::Attr(attr)) = answer.result { Some(attr).filter(|attr| attr.nlink > 0) } else { None })
}

impl Stage<'_> {
    async fn second_name(&self, directory: Ino) -> Result<(), String> {
        let elsewhere = self.make(directory, OTHER, NewNode::Directory).await?;
        let ino = self.make(elsewhere, NAME, NewNode::File).await?;
        self.call(Op::Link { ino, new_parent: directory, new_name: NAME.to_vec() }).await?;
        self.get_promise(directory).await?;
        self.call(Op::Truncate { ino, size: 1 }).await?;
        self.compare(Query::Open { ino }).await
    }

    async fn subdirectory(&self, directory: Ino) -> Result<(), String> {
        let below = self.make(directory, NAME, NewNode::Directory).await?;
        self.get_promise(directory).await?;
        self.make(below, NAME, NewNode::File).await?;
        SimRuntime::sleep(LAG).await;
        self.compare(lookup(directory, NAME)).await
    }

    async fn deleted_snapshot(&self, directory: Ino, name: &str) -> Result<(), String> {
        let common = &self.world.common;
        self.make(directory, NAME, NewNode::File).await?;
        let change = SnapshotChange::Create { name: name.to_owned(), path: format!("/{name}"), nonce: 0 };
        nodes::ask(common, US, AdminCall::Snapshot { change }).await?;
        let index = self.ready_snapshot(name).await?;
        let mut copy = Ino::ROOT;
        for name in [SNAPSHOTS_NAMES[0], name, name] {
            copy = find(&self.writer, lookup(copy, name.as_bytes())).await?.ok_or("a ready snapshot lacks its directory")?.ino;
        }
        self.get_promise(copy).await?;
        nodes::ask(common, US, AdminCall::Snapshot { change: SnapshotChange::Delete { index } }).await?;
        // Nobody waits for this recall, so the reader may be behind for a while. It keeps its promises in use meanwhile.
        for _ in 0..JOB.as_millis() / PAUSE.as_millis() {
            find(&self.reader, lookup(copy, NAME)).await?;
            SimRuntime::sleep(PAUSE).await;
        }
        self.compare(lookup(copy, NAME)).await
    }

    /// Waits until the snapshot is complete, and returns its index.
    async fn ready_snapshot(&self, name: &str) -> Result<LogIndex, String> {
        for _ in 0..LOOKUPS {
            if let AdminAnswer::Snapshots { catalog } = nodes::ask(&self.world.common, US, AdminCall::Snapshots).await?
                && let Some(ready) = catalog.snapshots.iter().find(|it| it.name == name && it.state == SnapshotState::Ready)
            {
                return Ok(ready.index);
            }
            SimRuntime::sleep(PAUSE).await;
        }
        Err("liveness: no snapshot was taken".to_owned())
    }

    async fn kept_rename(&self, parent: Ino) -> Result<(), String> {
        let (old, new) = (self.make(parent, NAME, NewNode::File).await?, self.make(parent, OTHER, NewNode::File).await?);
        let journal = Uuid(self.world.common.dice.id());
        let act = |action| self.call(Op::Journal { journal, action });
        act(JournalAction::Open { claim: 0, adopt: false, directory: String::new() }).await?;
        self.get_promise(parent).await?;
        for ino in [parent, old, new] {
            act(JournalAction::Lease { ino }).await?;
        }
        // With these leases the rename returns to its program at once, so the open begins after it.
        let commit = async {
            SimRuntime::sleep(KEPT).await;
            let (name, new_name) = (OTHER.to_vec(), NAME.to_vec());
            let change = Change::Rename { parent, name, new_parent: parent, new_name };
            act(JournalAction::Apply { first: 1, last: 1, change }).await?;
            act(JournalAction::Close).await
        };
        let (opened, committed) = tokio::join!(find(&self.reader, Query::Open { ino: old }), commit);
        committed?;
        self.expect_same(opened?, None)
    }

    async fn new_path(&self, parent: Ino) -> Result<(), String> {
        let writer = Mount::start(&self.world.common, NUMBERS[2], strict(US, Role::Writer));
        let second = Stage { writer, reader: self.reader.clone(), ..*self };
        let name = format!("{:?}-source", self.scene).into_bytes();
        second.make(Ino::ROOT, &name, NewNode::Directory).await?;
        // The first of these brings the directory to the mirror, and the next one its promise.
        for _ in 0..3 {
            find(&self.reader, lookup(parent, NAME)).await?;
        }
        let op = match self.scene {
            Scene::NewPath => Op::Make { parent, name: NAME.to_vec(), node: NewNode::Directory, mode: 0o755, uid: 0, gid: 0 },
            _ => Op::Rename { parent: Ino::ROOT, name, new_parent: parent, new_name: NAME.to_vec(), mode: RenameMode::NoReplace },
        };
        let (added, compared) = tokio::join!(self.call(op), second.write_below(parent));
        second.writer.kill();
        added.and(compared)
    }

    async fn racing_mark(&self, parent: Ino) -> Result<(), String> {
        for round in 0..RACES {
            let directory = self.make(parent, &[b'a' + round], NewNode::Directory).await?;
            // The mirror gets the directory meanwhile. A query that waited for it would ask for the promise too early.
            SimRuntime::sleep(2 * LAG).await;
            let (asked, made) =
                tokio::join!(find(&self.reader, lookup(directory, OTHER)), self.make(directory, NAME, NewNode::File));
            asked.and(made)?;
            self.compare(lookup(directory, NAME)).await?;
        }
        Ok(())
    }

    /// Makes a file in the subdirectory [`NAME`] as soon as that exists. The reader must then find the subdirectory.
    async fn write_below(&self, parent: Ino) -> Result<(), String> {
        for _ in 0..LOOKUPS {
            if let Some(below) = find(&self.writer, lookup(parent, NAME)).await? {
                self.make(below.ino, NAME, NewNode::File).await?;
                let found = find(&self.reader, lookup(parent, NAME)).await?;
                return found.map(drop).ok_or(format!("{:?}: the reader finds no path to a file that was made", self.scene));
            }
            SimRuntime::sleep(PAUSE).await;
        }
        Err(format!("liveness: the subdirectory of {:?} does not appear", self.scene))
    }

    async fn call(&self, op: Op) -> Result<Reply, String> {
        let done = self.writer.call(0, op).await.ok_or("liveness: the session of a scene has ended")?;
        done.outcome.map_err(|kind| format!("law 10: a change of {:?} fails with {kind:?}", self.scene))
    }

    async fn make(&self, parent: Ino, name: &[u8], node: NewNode) -> Result<Ino, String> {
        match self.call(Op::Make { parent, name: name.to_vec(), node, mode: 0o755, uid: 0, gid: 0 }).await? {
            Reply::Attr(attr) => Ok(attr.ino),
            other => Err(format!("law 10: a new inode was asked for, and the answer is {other:?}")),
        }
    }

    /// Returns when the reader has a promise for the directory, and has kept what it may of [`NAME`].
    async fn get_promise(&self, directory: Ino) -> Result<(), String> {
        for _ in 0..LOOKUPS {
            if self.reader.query(lookup(directory, b"missing")).await.is_some_and(|answer| answer.source.is_none()) {
                return find(&self.reader, lookup(directory, NAME)).await.map(drop);
            }
            SimRuntime::sleep(PAUSE).await;
        }
        Err(format!("liveness: the reader of {:?} gets no promise", self.scene))
    }

    /// The writer takes no promises, so it finds what the primary has.
    async fn compare(&self, query: Query) -> Result<(), String> {
        self.expect_same(find(&self.reader, query.clone()).await?, find(&self.writer, query).await?)
    }

    fn expect_same(&self, found: Option<Attr>, truth: Option<Attr>) -> Result<(), String> {
        if found == truth { Ok(()) } else { Err(format!("{:?}: the reader finds {found:?} instead of {truth:?}", self.scene)) }
    }
}
