//! A program that creates, overwrites, replaces and removes files of its own, one change after another.
//!
//! Each file has a directory of its own, because a promise covers a directory. Half of the changes go to two files that others often hold
//! open. The rest go round the other files so slowly that a region can get a promise between two changes. The program tells the other
//! mounts before each change, so that they ask for a promise, and at once after it, so that they race the changelog.

use super::journal::{Journal, Way};
use super::mount::Mount;
use super::reader;
use super::script::Role;
use super::session::Done;
use crate::model::BLOCK_SIZE;
use crate::scripted::world::World;
use crate::trace::now_us;
use farshore_history::mounts::{Change, Closed, Writer};
use farshore_types::{ErrorKind, Ino, NewNode, NewSlice, Op, RenameMode, Reply, SliceId, blocks_of};
use std::ops::Range;
use std::sync::Arc;

/// The number of a writer's files, and of those among them that it changes often.
pub const FILES: u32 = 26;
pub const BUSY_FILES: u32 = 2;
/// The name of each file in its directory, and its name until it is renamed into place.
pub const NAME: &[u8] = b"file";
const TEMPORARY: &[u8] = b"file.tmp";
/// Microseconds from the announcement of a change to the change: while the region's question travels, or after the answer.
const RACING_US: (u64, u64) = (1, 40_000);
const SETTLED_US: (u64, u64) = (100_000, 450_000);
/// Microseconds between two changes.
const PACE_US: (u64, u64) = (50_000, 200_000);
/// Most changes that a program on a write-back mount makes in a row before it announces one, so that a backlog forms.
const BURST: u64 = 3;
/// The number of slice ids in one request.
const SLICES: u32 = 64;

/// The name of a file's directory in the root.
pub fn directory_name(writer: usize, file: u32) -> Vec<u8> {
    format!("{writer}-{file}").into_bytes()
}

/// What a change does to its file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    /// Writes a new file, and renames it into place.
    Replace,
    Overwrite(Ino),
    Remove,
}

/// The slice ids of one session that are not used yet.
#[derive(Default)]
pub struct Uploads(Range<u64>);

impl Uploads {
    /// Gives slices their ids, and stores their blocks in the bucket of the mount's region. `None` if the session ends first.
    pub async fn store(&mut self, world: &World, mount: &Mount, generation: u64, slices: &mut [NewSlice]) -> Option<()> {
        for slice in slices {
            if self.0.is_empty() {
                let done = mount.call(generation, Op::AllocSlices { count: SLICES }).await?;
                if let Ok(Reply::Slices { first, count }) = done.outcome {
                    self.0 = first.0..first.0 + u64::from(count);
                }
            }
            slice.id = SliceId(self.0.next()?);
            let put = |block| {
                let crc = world.common.dice.next() as u32;
                world.common.buckets.put(mount.client.region, block, crc);
                crc
            };
            slice.checksums = blocks_of(slice.id, slice.size, BLOCK_SIZE).map(put).collect();
        }
        Some(())
    }
}

/// A writer in one session of its mount.
struct Program {
    world: Arc<World>,
    mount: Arc<Mount>,
    /// Its position in the history.
    number: usize,
    generation: u64,
    journal: Option<Arc<Journal>>,
    /// The directory of each file, and the file's inode if it exists.
    files: Vec<(Ino, Option<Ino>)>,
    /// The number of changes that went to other files than the busy ones.
    turn: u32,
    uploads: Uploads,
}

/// Runs one program after another. Each ends at its first change whose outcome is unknown.
pub async fn run(world: Arc<World>, mount: Arc<Mount>) {
    while mount.is_alive() {
        let (number, generation) = (world.mounts.history().writers.len(), mount.session().generation);
        world.mounts.history().writers.push(Writer { mount: mount.number, changes: vec![] });
        let (files, uploads) = (vec![], Uploads::default());
        let mut program =
            Program { world: world.clone(), mount: mount.clone(), number, generation, journal: None, files, turn: 0, uploads };
        program.run().await;
        if let Some(journal) = &program.journal {
            journal.end();
        }
        world.dawdle_us(PACE_US).await;
    }
}

impl Program {
    async fn run(&mut self) -> Option<()> {
        self.make_directories().await?;
        // With half of the files there, readers meet opens and missing names from the start.
        for file in (0..FILES).step_by(2) {
            self.change(file).await?;
        }
        if self.mount.client.role == Role::WriteBack {
            self.journal = Some(Journal::begin(&self.world, &self.mount, self.generation));
        }
        let world = self.world.clone();
        let dice = &world.common.dice;
        loop {
            let burst = if self.journal.is_some() { dice.between(0, BURST) } else { 0 };
            for _ in 0..burst {
                let file = self.next_file();
                self.change(file).await?;
            }
            let file = self.next_file();
            if burst == 0 {
                reader::before_change(&world, self.number, file);
                world.dawdle_us(if dice.chance(500) { RACING_US } else { SETTLED_US }).await;
            }
            self.change(file).await?;
            reader::after_change(&world, self.number);
            world.dawdle_us(PACE_US).await;
        }
    }

    async fn make_directories(&mut self) -> Option<()> {
        let mut answers = vec![];
        for file in 0..FILES {
            let (name, node) = (directory_name(self.number, file), NewNode::Directory);
            let make = Op::Make { parent: Ino::ROOT, name, node, mode: 0o755, uid: 0, gid: 0 };
            answers.push(self.mount.send(self.generation, make).await?);
        }
        for answer in answers {
            let done = answer.await.ok()?;
            let directory = self.made(&self.expect_success(done)?.0)?;
            self.files.push((directory, None));
        }
        Some(())
    }

    fn next_file(&mut self) -> u32 {
        let dice = &self.world.common.dice;
        if dice.chance(500) {
            return dice.below(u64::from(BUSY_FILES)) as u32;
        }
        self.turn += 1;
        BUSY_FILES + self.turn % (FILES - BUSY_FILES)
    }

    /// Draws what happens to a file, and records the beginning of that change. Returns the change's number too.
    fn begin_change(&self, file: u32) -> (Action, usize) {
        let action = match (self.files[file as usize].1, self.world.common.dice.below(6)) {
            (None, _) | (_, 0 | 1) => Action::Replace,
            (_, 2) => Action::Remove,
            (Some(ino), _) => Action::Overwrite(ino),
        };
        let mut history = self.world.mounts.history();
        let changes = &mut history.writers[self.number].changes;
        changes.push(Change { file, removes: action == Action::Remove, began: now_us(), closed: None });
        self.world.common.trace.say(format!("writer {} begins change {}: file {file}, {action:?}", self.number, changes.len()));
        (action, changes.len())
    }

    async fn change(&mut self, file: u32) -> Option<()> {
        let ((action, number), (parent, old)) = (self.begin_change(file), self.files[file as usize]);
        let (last, ino) = match action {
            Action::Remove => (Op::Unlink { parent, name: NAME.to_vec() }, None),
            Action::Overwrite(ino) => (write(ino, number), Some(ino)),
            Action::Replace => {
                let make = Op::Make { parent, name: TEMPORARY.to_vec(), node: NewNode::File, mode: 0o644, uid: 0, gid: 0 };
                let (reply, _) = self.perform(make, &[]).await?;
                let ino = self.made(&reply)?;
                self.perform(write(ino, number), &[]).await?;
                let (name, new_name) = (TEMPORARY.to_vec(), NAME.to_vec());
                (Op::Rename { parent, name, new_parent: parent, new_name, mode: RenameMode::Replace }, Some(ino))
            }
        };
        let named: Vec<Ino> = old.into_iter().chain(ino).collect();
        let (_, closed) = self.perform(last, &named).await?;
        self.files[file as usize].1 = ino;
        match (&self.journal, closed) {
            (Some(journal), None) => journal.returned(self.number, number),
            _ => self.world.mounts.history().writers[self.number].changes[number - 1].closed = closed,
        }
        self.world.common.trace.say(format!("writer {} has closed change {number}", self.number));
        Some(())
    }

    /// Carries out an operation. `named` are the inodes that it changes. The result has no [`Closed`] if the mount keeps the operation back.
    async fn perform(&mut self, mut op: Op, named: &[Ino]) -> Option<(Reply, Option<Closed>)> {
        if let Some(journal) = &self.journal {
            let way = journal.take(&self.world, &op, named).await?;
            if let Way::Kept(reply) = way {
                return Some((reply, None));
            }
        }
        if let Op::CommitSlices { slices, .. } = &mut op {
            self.uploads.store(&self.world, &self.mount, self.generation, slices).await?;
        }
        let done = self.mount.call(self.generation, op).await?;
        self.expect_success(done).map(|(reply, closed)| (reply, Some(closed)))
    }

    /// Nobody else changes these files, so only a failover is a reason for a refusal (law 10).
    fn expect_success(&self, done: Done) -> Option<(Reply, Closed)> {
        match done.outcome {
            Ok(reply) => return Some((reply, done.closed)),
            Err(ErrorKind::SliceOfOlderEpoch) if self.world.has_failed_over() => {}
            Err(kind) => {
                self.world.common.trace.broken(format!("law 10: a change of writer {} fails with {kind:?}", self.number))
            }
        }
        None
    }

    fn made(&self, reply: &Reply) -> Option<Ino> {
        let Reply::Attr(attr) = reply else {
            self.world.common.trace.broken(format!("law 10: a new inode was asked for, and the answer is {reply:?}"));
            return None;
        };
        Some(attr.ino)
    }
}

/// Writes the content of the change with this number, which is not uploaded yet. The number is the content's length, so each content covers
/// the one before it.
fn write(ino: Ino, number: usize) -> Op {
    let slice = NewSlice { chunk: 0, position: 0, id: SliceId(0), size: number as u32, checksums: vec![] };
    Op::CommitSlices { ino, slices: vec![slice], clear_set_id: false }
}
