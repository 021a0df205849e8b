//! Power cuts of a whole node (laws 5, 24, 25). The test traces the writes of the real program. After each write it creates
//! the disk that a power cut could leave, without unflushed data, and starts the real program on it.
//!
//! `FARSHORE_CUTS=2` cuts the power twice after every step. The default is one cut after every step, except for ordinary
//! steps of the log, of which only some are followed by a cut.

use crate::disks::{Alone, directory, forget_boot, log_of};
use farshore_live::trace::{ForgetfulDisk, Step, What, read};
use farshore_live::{Caller, Random, World, WorldOptions, wait_for};
use farshore_types::*;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

const NODE: &str = "use-a";
const REGION: &str = "us-east";
const SOON: Duration = Duration::from_secs(60);
/// The longest wait for a node to serve after a power cut.
const SERVES: Duration = Duration::from_secs(20);
/// The same for a disk on which the node is not expected to serve.
const GIVEN_UP: Duration = Duration::from_secs(4);
/// Frequent checkpoints and purges, so that the trace contains both.
const SHORT: &str = "[log]\ncheckpoint_entries = 100\nretention = \"1MiB\"\n";
/// On average one in this many ordinary steps of the log is followed by a power cut.
const THINNED: u64 = 30;
const OPERATIONS: u64 = 320;
/// The node is killed before operation `KILLED_AT`. Before `FORGETS_AT` it is killed again, and its state is then untrusted.
const KILLED_AT: u64 = 120;
const FORGETS_AT: u64 = 240;

/// A point in the node's life: the number of its process, and the length of that process's trace.
type Moment = (usize, u64);

/// The expected tree of the volume from a point in the node's life on.
struct Known {
    at: Moment,
    tree: Vec<DirEntry>,
}

/// The next operation, given the inodes that earlier ones created. All but a few operations change what a listing shows.
fn operation(at: u64, made: &[Ino]) -> Op {
    let name = |at: u64| format!("name-{at}").into_bytes();
    let one = made.last().copied().unwrap_or(Ino::ROOT);
    match at % 5 {
        0 | 1 => Op::Make { parent: Ino::ROOT, name: name(at), node: NewNode::File, mode: 0o644, uid: 0, gid: 0 },
        2 => Op::SetAttr { ino: one, mode: Some(at as u16 & 0o777), uid: None, gid: None, atime: None, mtime: None },
        3 => Op::Rename {
            parent: Ino::ROOT,
            name: name(at - 3),
            new_parent: Ino::ROOT,
            new_name: name(at),
            mode: RenameMode::NoReplace,
        },
        _ => Op::Unlink { parent: Ino::ROOT, name: name(at - 3) },
    }
}

/// The tree on a node that starts from `directory`'s files after a power cut; `None` if the node does not serve.
fn tree_after(
    world: &World,
    address: &str,
    disk: &ForgetfulDisk,
    random: &mut Random,
    within: Duration,
) -> Option<Vec<DirEntry>> {
    let to = directory(world, NODE);
    fs::remove_dir_all(&to).unwrap();
    fs::create_dir(&to).unwrap();
    disk.lose_power(random, &to, &to);
    // The machine has booted since, so the state on disk must not be trusted.
    if to.join("state.mark").exists() {
        forget_boot(world, NODE);
    }
    // A node that knows its last place waits 12 s for a clone of itself to answer.
    if to.join("place").exists() {
        fs::remove_file(to.join("place")).unwrap();
    }
    fs::create_dir_all(to.join("state")).unwrap();
    fs::write(to.join("state/data.mdb"), random.bytes(4096)).unwrap();
    let mut session = [0; 16];
    session.copy_from_slice(&random.bytes(16));
    let _node = Alone::start(world, NODE);
    Some(Caller::open_within(world, address, session, within)?.tree())
}

/// Whether a step is an append to the log or a flush of it.
fn is_ordinary(step: &Step) -> bool {
    let of_segment = step.path.extension().is_some_and(|end| end == "seg");
    of_segment && matches!(&step.what, What::Write { .. } | What::Sync)
}

/// The expected trees after each operation, and the traces of the node's processes.
fn live(world: &World) -> (Vec<Known>, Vec<PathBuf>) {
    let mut traces = vec![world.trace(NODE)];
    let now = |traces: &[PathBuf]| (traces.len() - 1, fs::metadata(&traces[traces.len() - 1]).unwrap().len());
    let mut known: Vec<Known> = vec![];
    let mut made: Vec<Ino> = vec![];
    let mut caller: Option<Caller> = None;
    let (mut sequence, mut sessions) = (1, 0u8);
    for at in 0..OPERATIONS {
        if at == KILLED_AT || at == FORGETS_AT {
            caller = None;
            world.kill_node(NODE);
            if at == FORGETS_AT {
                forget_boot(world, NODE);
            }
            world.up();
            traces.push(world.trace(NODE));
        }
        let caller = caller.get_or_insert_with(|| {
            (sequence, sessions) = (1, sessions + 1);
            Caller::open(world, REGION, [sessions; 16])
        });
        if known.is_empty() {
            known.push(Known { at: now(&traces), tree: caller.tree() });
        }
        let outcome = &caller.ask(sequence - 1, sequence, &[operation(at, &made)])[0];
        match outcome {
            Ok(Reply::Attr(attr)) => made.push(attr.ino),
            Ok(_) => {}
            Err(kind) => panic!("operation {at}: {kind:?}"),
        }
        // These steps happened before the client received the answer, or at the same time.
        let at = now(&traces);
        known.push(Known { at, tree: caller.tree() });
        sequence += 1;
    }
    wait_for("the log to be cut", SOON, || directory(world, NODE).join("log/purged").exists().then_some(()));
    (known, traces)
}

fn cuts() -> Option<u64> {
    std::env::var("FARSHORE_CUTS")
        .ok()
        .map(|text| text.parse().unwrap_or_else(|_| panic!("FARSHORE_CUTS is a number, not `{text}`")))
}

#[test]
fn law_24_a_power_cut_after_any_write_of_a_node_loses_nothing_that_was_acknowledged() {
    let world = World::start_traced(WorldOptions { nodes: 1, block_size: "64KiB" }, SHORT, NODE);
    let (known, traces) = live(&world);
    let address = world.address(NODE).unwrap();
    world.kill_node(NODE);
    // A mirror or the bucket would show each earlier disk to be an older copy, and halt the node (law 19). A traced world has no mirror.
    world.kill_bucket(REGION);
    // A single node need not wait long for others. It reads the copy of the topology that `up` made.
    let copy = world.dir().join("topology.toml");
    let text = fs::read_to_string(&copy).unwrap();
    let hasty = [("\"200ms\"", "\"20ms\""), ("\"1000ms\"", "\"60ms\""), ("\"2000ms\"", "\"120ms\"")];
    fs::write(&copy, hasty.iter().fold(text, |text, (from, to)| text.replace(from, to))).unwrap();
    let steps = traces.iter().enumerate().flat_map(|(process, trace)| read(trace).into_iter().map(move |step| (process, step)));
    let steps: Vec<(usize, Step)> = steps.collect();
    let below = directory(&world, NODE);
    let mut random = Random::new(2);
    let (mut disk, mut lying) = (ForgetfulDisk::new(), ForgetfulDisk::ignoring_flushes());
    let (mut cut, mut kinds) = (0, std::collections::BTreeSet::new());
    for (number, (process, step)) in steps.iter().enumerate() {
        disk.take(step);
        lying.take(step);
        // The operations that had been answered at this step. Before the first answer there is no volume to compare.
        let Some(answered) = known.iter().rposition(|known| known.at <= (*process, step.end)) else { continue };
        let times = cuts().unwrap_or(u64::from(!is_ordinary(step) || random.below(THINNED) == 0));
        for _ in 0..times {
            let tree = tree_after(&world, &address, &disk, &mut random, SERVES);
            let at = format!("step {number}, {} of {}", kind_of(&step.what), step.path.display());
            let tree = tree.unwrap_or_else(|| panic!("{at}: the node does not serve; its log ends with\n{}", end_of_log(&world)));
            // One more operation may have been in flight.
            let allowed = &known[answered..known.len().min(answered + 2)];
            assert!(allowed.iter().any(|known| known.tree == tree), "{at}: after {answered} operations the node tells {tree:?}");
            cut += 1;
            kinds.insert((name_of(step, &below), kind_of(&step.what)));
        }
    }
    println!("the power was cut {cut} times in {} steps, after {kinds:?}", steps.len());
    for name in ["log/segments/*.seg", "checkpoints/*.checkpoint", "log/vote", "log/purged", "state.mark"] {
        assert!(kinds.iter().any(|(cut, _)| cut.starts_with(name)), "no cut after a write of {name}: {kinds:?}");
    }
    // The check must detect a disk that ignores flushes.
    let tree = tree_after(&world, &address, &lying, &mut random, GIVEN_UP);
    assert_ne!(tree.as_ref(), known.last().map(|known| &known.tree), "a disk that forgets everything lost nothing");
}

fn end_of_log(world: &World) -> String {
    let log = log_of(world, NODE);
    let lines = Vec::from_iter(log.lines());
    lines[lines.len().saturating_sub(3)..].join("\n")
}

fn kind_of(what: &What) -> &'static str {
    match what {
        What::Write { .. } => "write",
        What::Length(_) => "length",
        What::Create => "create",
        What::Rename(_) => "rename",
        What::Unlink => "unlink",
        What::Sync => "sync",
        What::MakeDirectory => "mkdir",
    }
}

/// The path of a step's file in the node's directory, without numbers.
fn name_of(step: &Step, below: &Path) -> String {
    let path = match &step.what {
        What::Rename(other) => other,
        _ => &step.path,
    };
    let place = path.strip_prefix(below).unwrap_or(path);
    match (place.parent(), place.extension()) {
        (Some(parent), Some(end)) if parent.ends_with("segments") || parent.ends_with("checkpoints") => {
            format!("{}/*.{}", parent.display(), end.display())
        }
        _ => place.display().to_string(),
    }
}
