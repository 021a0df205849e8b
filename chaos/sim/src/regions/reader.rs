//! Programs that open the writers' files by path, and that hold them open. They record what they find, and do not know what is correct.
//!
//! A program that holds a file open checks two things itself, since no history shows them. The file stays, whatever happens to its name,
//! and no bucket deletes a block while a read may still use the list of slices that names it (law 14).

use super::mount::Mount;
use super::script::Role;
use super::session::Answer;
use super::writer::{BUSY_FILES, FILES, NAME, directory_name};
use crate::model::BLOCK_SIZE;
use crate::nodes::{self, SESSION_LEASE};
use crate::scripted::world::World;
use crate::trace::now_us;
use farshore_client::internal::streams::{Consistency, Source};
use farshore_history::mounts::{Guarantee, Read};
use farshore_types::{BlockKey, ErrorKind, Ino, Query, QueryReply, blocks_of};
use openraft::AsyncRuntime;
use openraft_rt_sim::SimRuntime;
use std::sync::Arc;
use std::time::Duration;

/// How often an open begins again because a name led to an inode that has none any more.
const WALKS: usize = 4;
/// Microseconds from a change to its first and its second read.
const AT_ONCE_US: (u64, u64) = (1, 300);
const AGAIN_US: (u64, u64) = (20_000, 120_000);
/// Microseconds between two reads of a mount that browses.
const BROWSE_US: (u64, u64) = (30_000, 170_000);
/// A mount that browses reads any file, or one of so many of a writer's last changes.
const RECENT: u64 = 12;
/// For how many microseconds a file is held open, and the pause between two reads of it.
const HOLD_US: (u64, u64) = (1_000_000, 12_000_000);
const REREAD_US: (u64, u64) = (200_000, 600_000);
/// No round trip between two regions is shorter, in microseconds.
const ROUND_TRIP_US: u64 = 30_000;
/// The age of cached attributes that the checker allows, in microseconds. A mount promises a second, counted until a message arrives. It
/// cannot know how long that message has waited in a stalled connection, or whether its sender had just been deposed.
const AGE_US: u64 = 5_000_000;
/// How long after its query a read may fetch the blocks of a list. The rest of the lease is for a deposed leader that still answers.
const FETCH_US: u64 = SESSION_LEASE.as_micros() as u64 / 2;

/// The mounts that react to an announcement.
fn listeners(world: &World) -> Vec<Arc<Mount>> {
    let listens = |mount: &Arc<Mount>| mount.client.role != Role::WriteBack && world.common.dice.chance(world.script.attention);
    world.mounts.alive().into_iter().filter(listens).collect()
}

/// Lets mounts read a file that is about to change.
pub fn before_change(world: &Arc<World>, writer: usize, file: u32) {
    for mount in listeners(world) {
        let world = world.clone();
        drop(SimRuntime::spawn(async move { read(&world, &mount, writer, file).await }));
    }
}

/// Opens all files of all writers at once, and holds them for a while.
pub fn hold_all(world: &Arc<World>, mount: &Arc<Mount>) {
    let writers = world.mounts.history().writers.len();
    for file in (0..writers).flat_map(|writer| (0..FILES).map(move |file| (writer, file))) {
        let (world, mount) = (world.clone(), mount.clone());
        drop(SimRuntime::spawn(async move { hold(&world, &mount, file).await }));
    }
}

/// Lets mounts read the file of a writer's last change, at once and a little later.
pub fn after_change(world: &Arc<World>, writer: usize) {
    let number = world.mounts.history().writers[writer].changes.len();
    for mount in listeners(world) {
        for (delay_us, count) in [(AT_ONCE_US, 1), (AGAIN_US, 2)] {
            let (world, mount) = (world.clone(), mount.clone());
            drop(SimRuntime::spawn(async move {
                world.dawdle_us(delay_us).await;
                read_back(&world, &mount, writer, number, count).await;
            }));
        }
    }
}

/// Reads the files of `count` changes, from the one with this number backwards. In that order a gap in a prefix shows.
pub async fn read_back(world: &World, mount: &Mount, writer: usize, number: usize, count: usize) {
    for at in (0..number).rev().take(count) {
        let file = world.mounts.history().writers[writer].changes[at].file;
        read(world, mount, writer, file).await;
    }
}

/// Draws a writer that has begun a change and is `wanted`, by its mount. Returns it with the number of its last change.
fn any_writer(world: &World, wanted: impl Fn(u32) -> bool) -> Option<(usize, usize)> {
    let history = world.mounts.history();
    let begun = history.writers.iter().enumerate().filter(|(_, writer)| !writer.changes.is_empty() && wanted(writer.mount));
    let begun: Vec<(usize, usize)> = begun.map(|(at, writer)| (at, writer.changes.len())).collect();
    world.common.dice.pick(&begun)
}

/// Reads files at random. No read waits for another, so a mount goes on asking while some of its queries wait.
pub async fn browse(world: Arc<World>, mount: Arc<Mount>) {
    while mount.awake().await.is_some() {
        if let Some((writer, last)) = any_writer(&world, |_| true) {
            let (world, mount) = (world.clone(), mount.clone());
            drop(SimRuntime::spawn(async move {
                let dice = &world.common.dice;
                if dice.chance(100) {
                    // A name that the root lacks makes the region ask for promises on all directories.
                    mount.query(Query::Lookup { parent: Ino::ROOT, name: NAME.to_vec() }).await;
                } else if dice.chance(300) {
                    read_back(&world, &mount, writer, last.saturating_sub(dice.below(RECENT) as usize), 2).await;
                } else {
                    read(&world, &mount, writer, dice.below(u64::from(FILES)) as u32).await;
                }
            }));
        }
        world.dawdle_us(BROWSE_US).await;
    }
}

/// Reads all files of a writer again and again, so that the mount has promises wherever it can get them.
pub async fn reread(world: Arc<World>, mount: Arc<Mount>) {
    while mount.awake().await.is_some() {
        if let Some((writer, _)) = any_writer(&world, |_| true) {
            for file in 0..FILES {
                let (world, mount) = (world.clone(), mount.clone());
                drop(SimRuntime::spawn(async move { read(&world, &mount, writer, file).await }));
            }
        }
        world.dawdle_us(BROWSE_US).await;
    }
}

/// Opens a file, and closes it again.
async fn read(world: &World, mount: &Mount, writer: usize, file: u32) {
    if let Some(ino) = open(world, mount, writer, file).await {
        mount.session().end_use(ino);
    }
}

/// Opens a file by its path, and records what it finds. A read without an answer is not recorded. The caller closes the inode.
async fn open(world: &World, mount: &Mount, writer: usize, file: u32) -> Option<Ino> {
    let (began, client) = (now_us(), mount.client);
    for _ in 0..WALKS {
        let answer = walk(mount, directory_name(writer, file)).await?;
        let (found, opened) = match &answer.result {
            Ok(QueryReply::Attr(attr)) if attr.nlink > 0 => (Some(attr.size), Some(attr.ino)),
            Err(ErrorKind::NotFound) => (None, None),
            Ok(QueryReply::Attr(_)) | Err(ErrorKind::Stale) => continue,
            other => {
                world.common.trace.broken(format!("mount-{} opens a file, and gets {other:?}", mount.number));
                return None;
            }
        };
        let guarantee = match client.consistency {
            Consistency::CloseToOpen => Guarantee::CloseToOpen,
            Consistency::Region => Guarantee::Region(client.region.0),
        };
        if guarantee == Guarantee::CloseToOpen && answer.source == Some(Source::Region) && now_us() < began + ROUND_TRIP_US {
            world.note("read under a mirror's promise");
        }
        if answer.source.is_none() {
            world.note("read under a mount's promise");
        }
        let (mount, failovers) = ((client.role != Role::Probe).then_some(mount.number), answer.failovers);
        world.mounts.history().reads.push(Read { mount, guarantee, writer, file, began, ended: now_us(), failovers, found });
        return opened;
    }
    None
}

/// Looks a directory's file up and opens it, as the kernel does. Returns the last answer. The inode stays open if it has a name.
async fn walk(mount: &Mount, directory: Vec<u8>) -> Option<Answer> {
    let (mut ino, histories) = (Ino::ROOT, mount.session().histories);
    for name in [directory, NAME.to_vec()] {
        let answer = mount.query(Query::Lookup { parent: ino, name }).await?;
        let Ok(QueryReply::Attr(attr)) = &answer.result else { return Some(answer) };
        ino = attr.ino;
    }
    mount.session().begin_use(ino);
    let mut answer = mount.query(Query::Open { ino }).await;
    if let Some(answer) = answer.as_mut().filter(|_| mount.session().histories != histories) {
        answer.result = Err(ErrorKind::Stale);
    }
    if !matches!(&answer, Some(Answer { result: Ok(QueryReply::Attr(attr)), .. }) if attr.nlink > 0) {
        mount.session().end_use(ino);
    }
    answer
}

/// Holds one busy file of another mount open after another. The files of write-back mounts are left out, since an open file shows only
/// what they have committed.
pub async fn hold_files(world: Arc<World>, mount: Arc<Mount>) {
    while mount.is_alive() {
        world.dawdle_us(REREAD_US).await;
        let is_wanted = |other: u32| other != mount.number && world.mounts.client_of(other).role == Role::Writer;
        let Some((writer, _)) = any_writer(&world, is_wanted) else { continue };
        hold(&world, &mount, (writer, world.common.dice.below(u64::from(BUSY_FILES)) as u32)).await;
    }
}

/// Opens a file, reads it for a while, and closes it.
async fn hold(world: &Arc<World>, mount: &Mount, (writer, file): (usize, u32)) {
    let opened_us = now_us();
    let Some(ino) = open(world, mount, writer, file).await else { return };
    let (end_us, histories) = (now_us() + world.common.dice.between(HOLD_US.0, HOLD_US.1), mount.session().histories);
    while mount.is_alive() && now_us() < end_us {
        world.dawdle_us(REREAD_US).await;
        stat(world, mount, (writer, file), (ino, histories)).await;
        if let Some(Err(kind)) = fetch(world, mount, ino).await {
            if !world.has_failed_over() && !world.mounts.may_have_lost(opened_us) {
                let number = mount.number;
                world
                    .common
                    .trace
                    .broken(format!("open file: mount-{number} has held {ino:?} since {opened_us}, and gets {kind:?}"));
            }
            break;
        }
    }
    mount.session().end_use(ino);
}

/// Records the attributes of an open file, which the cache may answer. A handle of an earlier history is stale, and shows nothing.
async fn stat(world: &World, mount: &Mount, (writer, file): (usize, u32), (ino, histories): (Ino, u64)) -> Option<()> {
    mount.awake().await?;
    let (began, cached) = (now_us(), mount.session().cached(ino));
    let Answer { result, failovers, is_late, .. } = match cached {
        Some(answer) => answer,
        None => mount.query(Query::GetAttr { ino }).await?,
    };
    // An inode without a name says nothing about the file that has its name now.
    if let (Ok(QueryReply::Attr(attr)), Consistency::CloseToOpen) = (result, mount.client.consistency)
        && attr.nlink > 0
        && !is_late
        && mount.session().histories == histories
    {
        let (mount, guarantee, found) = (Some(mount.number), Guarantee::Age(AGE_US), Some(attr.size));
        world.mounts.history().reads.push(Read { mount, guarantee, writer, file, began, ended: now_us(), failovers, found });
    }
    Some(())
}

/// Asks for the slices of an open file, and fetches their blocks as late as a read may. `None` without an answer.
async fn fetch(world: &Arc<World>, mount: &Mount, ino: Ino) -> Option<Result<(), ErrorKind>> {
    let due_us = now_us() + FETCH_US;
    let extents = match mount.query(Query::Slices { ino, chunk: 0 }).await?.result {
        Ok(QueryReply::Slices(extents)) => extents,
        other => return Some(other.map(drop)),
    };
    let blocks: Vec<BlockKey> = extents.iter().flat_map(|view| blocks_of(view.slice.id, view.slice.size, BLOCK_SIZE)).collect();
    let (world, number) = (world.clone(), mount.number);
    drop(SimRuntime::spawn(async move {
        SimRuntime::sleep(Duration::from_micros(due_us.saturating_sub(now_us()))).await;
        check_blocks(&world, number, &blocks, due_us);
    }));
    Some(Ok(()))
}

/// Any bucket may have the only copy of a block, so none may have deleted it by `due_us`.
fn check_blocks(world: &World, mount: u32, blocks: &[BlockKey], due_us: u64) {
    let (has_failed_over, buckets) = (world.has_failed_over(), world.common.buckets.lock());
    for (region, bucket) in buckets.iter().filter(|_| !has_failed_over) {
        if let Some(block) = blocks.iter().find(|block| bucket.deleted.get(*block).is_some_and(|at_us| *at_us < due_us)) {
            let region = nodes::region_of(*region);
            world.common.trace.broken(format!("deleted block: {region} has deleted {block}, which mount-{mount} is reading"));
        }
    }
}
