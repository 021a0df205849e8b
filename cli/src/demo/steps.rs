//! The steps of the demonstration. Each one measures what it reports at its end.

use super::processes::DemoWorld;
use super::tree::{Tree, copy};
use super::{Step, handover};
use crate::progress::Unit;
use farshore_wire::roles::NodeRole;
use farshore_wire::view::{RegionLag, StatusView};
use serde_json::json;
use std::fmt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// How long a step waits for a change.
const CHANGE_MAX: Duration = Duration::from_secs(120);
const POLL_EVERY: Duration = Duration::from_millis(100);
/// Block size of the built-in topology's volume.
const BLOCK: u64 = 4 << 20;
pub const HOME: &str = "us-east";
pub const AWAY: &str = "eu-west";

/// Why a step failed.
#[derive(Debug)]
pub struct Failed(String);

impl Failed {
    pub fn new(why: impl Into<String>) -> Failed {
        Failed(why.into())
    }
}

impl fmt::Display for Failed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl From<std::io::Error> for Failed {
    fn from(error: std::io::Error) -> Failed {
        Failed(error.to_string())
    }
}

type StepFn = fn(&mut DemoWorld, &mut Step) -> Result<String, Failed>;

/// All steps, in order.
pub const STEPS: [(&str, StepFn); 10] = [
    ("start", start),
    ("write a tree", write_tree),
    ("copy to the other region", copy_blocks),
    ("kill the leader while writing", kill_leader),
    ("lose a bucket", lose_bucket),
    ("read everything from the mirror", read_back),
    ("lose the whole region", handover::lose_region),
    ("promote the mirror", handover::promote),
    ("show what was lost", handover::show_losses),
    ("bring the region back", handover::come_back),
];

pub fn record_figure(step: &mut Step, key: &str, value: impl Into<serde_json::Value>) {
    step.figures.insert(key.to_owned(), value.into());
}

pub fn mib(bytes: u64) -> String {
    format!("{:.1} MiB", bytes as f64 / (1 << 20) as f64)
}

fn start(world: &mut DemoWorld, step: &mut Step) -> Result<String, Failed> {
    world.run(&["up"])?;
    let mut status = StatusView::default();
    wait_for(world, "every node answers", |world| {
        status = world.status()?;
        Ok(!status.nodes.is_empty() && status.nodes.iter().all(|node| node.role != NodeRole::Down))
    })?;
    record_figure(step, "nodes", status.nodes.len());
    record_figure(step, "buckets", status.buckets.len());
    Ok(format!("{} metadata nodes in two clusters and {} bucket servers run", status.nodes.len(), status.buckets.len()))
}

/// The first region's mount point.
fn mount_point(world: &DemoWorld) -> PathBuf {
    world.dir().join("mount-us-east")
}

/// Puts a tree into the volume at `name`.
fn put(world: &DemoWorld, tree: &Tree, name: &str, done: &AtomicU64) -> Result<(), Failed> {
    if world.fuse {
        let progress = world.progress("writing", tree.bytes(), Unit::Bytes);
        copy(tree, &mount_point(world).join(name), |bytes| {
            done.fetch_add(bytes, Ordering::Relaxed);
            progress.advance(bytes);
            world.go_on()
        })?;
        return Ok(());
    }
    let from = tree.root.to_string_lossy().into_owned();
    world.run(&["cp", "-r", &from, &format!("demo:/{name}")])?;
    done.store(tree.bytes(), Ordering::Relaxed);
    Ok(())
}

fn write_tree(world: &mut DemoWorld, step: &mut Step) -> Result<String, Failed> {
    let tree = Tree::make(&world.dir().join("tree"), 2026)?;
    if world.fuse {
        // This mount copies no blocks between regions, so that the lag can be seen.
        world.mount("mount-us-east", &["--no-bgjob"])?;
    }
    put(world, &tree, "first", &AtomicU64::new(0))?;
    let (blocks, bytes) = (tree.blocks(BLOCK), tree.bytes());
    let mut lag = RegionLag::default();
    wait_for(world, "the lag shows every block that was written", |world| {
        lag = world.lag(AWAY)?;
        // A file whose writing takes long is committed in parts, and has more blocks then.
        Ok(lag.blocks_behind >= Some(blocks) && lag.bytes_behind >= Some(bytes))
    })?;
    record_figure(step, "files", tree.files.len());
    record_figure(step, "bytes", bytes);
    record_figure(step, "blocks", blocks);
    record_figure(step, "blocks_behind", json!(lag.blocks_behind));
    record_figure(step, "bytes_behind", json!(lag.bytes_behind));
    let outcome = format!("{} files, {}; {AWAY} owes every block of them", tree.files.len(), mib(bytes));
    world.tree = Some(tree);
    Ok(outcome)
}

/// Polls until the condition holds. One poll is not enough, because a node on a busy machine may answer late.
pub fn wait_for(world: &DemoWorld, what: &str, mut is: impl FnMut(&DemoWorld) -> Result<bool, Failed>) -> Result<(), Failed> {
    let deadline = Instant::now() + CHANGE_MAX;
    loop {
        if is(world)? {
            return Ok(());
        }
        world.go_on()?;
        if Instant::now() > deadline {
            return Err(Failed::new(format!("gave up after {CHANGE_MAX:?}: waited until {what}")));
        }
        std::thread::sleep(POLL_EVERY);
    }
}

/// Waits until the other region has everything up to what is committed now.
pub fn until_synced(world: &mut DemoWorld) -> Result<(), Failed> {
    let mut lag = RegionLag::default();
    wait_for(world, "the primary tells its index", |world| {
        lag = world.lag(AWAY)?;
        Ok(lag.committed.is_some())
    })?;
    let (goal, owed) = (lag.committed, lag.blocks_behind.unwrap_or(0));
    let progress = world.progress("copying blocks", owed, Unit::Steps);
    let is_complete = |lag: &RegionLag| lag.recoverable >= goal && lag.blocks_behind == Some(0);
    // As long as blocks arrive, the time that all of them take does not matter.
    while !is_complete(&lag) {
        let before = (lag.recoverable, lag.blocks_behind);
        wait_for(world, "the other region receives more", |world| {
            lag = world.lag(AWAY)?;
            Ok(is_complete(&lag) || (lag.recoverable, lag.blocks_behind) != before)
        })?;
        progress.set_position(owed.saturating_sub(lag.blocks_behind.unwrap_or(owed)));
        let index = |index: Option<u64>| index.map_or("-".to_owned(), |index| index.to_string());
        progress.set_message(&format!("recoverable {} of {}", index(lag.recoverable), index(goal)));
    }
    drop(progress);
    world.last_index = lag.recoverable.unwrap_or(0);
    Ok(())
}

fn copy_blocks(world: &mut DemoWorld, step: &mut Step) -> Result<String, Failed> {
    let owed = world.lag(AWAY)?.bytes_behind.unwrap_or(0);
    world.start_worker("worker-1")?;
    world.start_worker("worker-2")?;
    let began = Instant::now();
    until_synced(world)?;
    let seconds = began.elapsed().as_secs_f64();
    record_figure(step, "bytes", owed);
    record_figure(step, "recoverable", world.last_index);
    Ok(format!("two workers copied {} in {seconds:.1} s; recoverable is {}, the lag is 0", mib(owed), world.last_index))
}

fn kill_leader(world: &mut DemoWorld, step: &mut Step) -> Result<String, Failed> {
    let leader = |world: &DemoWorld| -> Result<Option<(String, u32)>, Failed> {
        let nodes = world.status()?.nodes;
        let found = nodes.into_iter().find(|node| node.region == HOME && node.role == NodeRole::Leader);
        Ok(found.and_then(|node| node.pid.map(|pid| (node.name, pid))))
    };
    let mut found = None;
    wait_for(world, "a node leads", |world| {
        found = leader(world)?;
        Ok(found.is_some())
    })?;
    let (name, pid) = found.ok_or_else(|| Failed::new("no leader is known"))?;
    let tree = world.tree.take().ok_or_else(|| Failed::new("there is no tree"))?;
    let done = AtomicU64::new(0);
    let result = std::thread::scope(|scope| {
        let copying = scope.spawn(|| put(world, &tree, "second", &done));
        let deadline = Instant::now() + CHANGE_MAX;
        // Kills the leader after a third of the copy. Without a mount the progress is unknown, so it is killed at once.
        let half = if world.fuse { tree.bytes() / 3 } else { 0 };
        while done.load(Ordering::Relaxed) < half && Instant::now() < deadline && !copying.is_finished() {
            std::thread::sleep(Duration::from_millis(5));
        }
        let running = !copying.is_finished();
        let killed = world.kill(pid);
        let copied = copying.join().unwrap_or_else(|_| Err(Failed::new("the copy panicked")));
        killed.and(copied).map(|()| running)
    });
    world.tree = Some(tree);
    if !result? {
        return Err(Failed::new("the copy was over before the leader could be killed: the step showed nothing"));
    }
    let mut heir = String::new();
    wait_for(world, "another node leads", |world| {
        heir = leader(world)?.map(|(name, _)| name).unwrap_or_default();
        Ok(!heir.is_empty() && heir != name)
    })?;
    record_figure(step, "killed", name.as_str());
    record_figure(step, "leader", heir.as_str());
    world.run(&["up"])?;
    Ok(format!("{name} was killed in mid-copy, {heir} leads now; every call of the copy succeeded"))
}

fn lose_bucket(world: &mut DemoWorld, step: &mut Step) -> Result<String, Failed> {
    until_synced(world)?;
    let bucket = world.status()?.buckets.into_iter().find(|bucket| bucket.region == HOME);
    let pid = bucket.and_then(|bucket| bucket.pid).ok_or_else(|| Failed::new("the bucket server is not known"))?;
    world.kill(pid)?;
    record_figure(step, "recoverable", world.last_index);
    Ok(format!("{AWAY} is recoverable to {}; then the bucket server of {HOME} was killed", world.last_index))
}

fn read_back(world: &mut DemoWorld, step: &mut Step) -> Result<String, Failed> {
    let tree = world.tree.take().ok_or_else(|| Failed::new("there is no tree"))?;
    let result = check_all(world, &tree);
    let files = tree.files.len() * 2;
    record_figure(step, "files", files);
    record_figure(step, "bytes", tree.bytes() * 2);
    world.tree = Some(tree);
    let wrong = result?;
    record_figure(step, "wrong", wrong.len());
    match wrong.first() {
        None => Ok(format!("{files} files read through {AWAY}, every checksum is equal")),
        Some(first) => Err(Failed::new(format!("{} of {files} files are wrong, first {first}", wrong.len()))),
    }
}

fn check_all(world: &mut DemoWorld, tree: &Tree) -> Result<Vec<String>, Failed> {
    let root = if world.fuse {
        world.mount("mount-eu-west", &["--region", AWAY, "--read-only"])?
    } else {
        let out = world.dir().join("read-back");
        std::fs::create_dir_all(&out)?;
        for name in ["first", "second"] {
            let to = out.join(name).to_string_lossy().into_owned();
            world.run(&["cp", "-r", &format!("demo:/{name}"), &to, "--region", AWAY, "--consistency", "region"])?;
        }
        out
    };
    let progress = world.progress("reading", tree.bytes() * 2, Unit::Bytes);
    let mut each = |bytes| {
        progress.advance(bytes);
        world.go_on()
    };
    let mut wrong = tree.differences(&root.join("first"), &mut each)?;
    wrong.extend(tree.differences(&root.join("second"), &mut each)?);
    Ok(wrong)
}
