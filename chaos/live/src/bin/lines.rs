//! Measures how copies and the changelog use lines of several rates and delays. `bench/lines` builds what this needs and runs it.
//!
//! `lines OUT [CELL...]` measures the named cells, or all, and writes `OUT.json` and `OUT.md`. Cells that `OUT.json` already has
//! stay, so that a table can be made cell by cell.

use farshore_live::world::{MIRROR, PRIMARY};
use farshore_live::{LineSpec, MountSpec, Random, World, WorldOptions, process, wait_for};
use serde_json::{Map, Value, json};
use std::fs;
use std::io::Write;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

const RATES: [(&str, u64); 3] = [("64KiB", 64 << 10), ("1MiB", 1 << 20), ("100MiB", 100 << 20)];
const DELAYS_MS: [u64; 3] = [0, 80, 250];
/// The line of the cells for metadata.
const METADATA: LineSpec = LineSpec { bytes_per_second: Some(1 << 20), delay: Duration::from_millis(80) };
const OPTIONS: WorldOptions = WorldOptions { nodes: 1, block_size: "4MiB" };

/// A cell copies what the line carries in this time, and is measured from [`WARM`] on.
const LENGTH: Duration = Duration::from_secs(100);
const WARM: Duration = Duration::from_secs(60);
/// Copies that take longer have failed.
const LENGTH_MAX: Duration = Duration::from_secs(400);
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// The share of the data after which the line may idle, because the last blocks are on their way.
const LAST_BLOCKS: f64 = 0.95;
/// Estimates of the time left are not judged when less than this is left, in seconds.
const LEFT_MIN: f64 = 10.0;
const WRITABLE: &str = "the temporary directory can be written";

const CREATES_PER_SECOND: &str = "500";
const CREATES_SECONDS: &str = "60";
const FILES: u64 = 1_000_000;
/// A log that is purged although the mirror needs it, so that the mirror takes a snapshot.
const SHORT: &str = "[log]\ncheckpoint_entries = 1000\nretention = \"1MiB\"\n";
const SNAPSHOT_WITHIN: Duration = Duration::from_secs(3600);

/// The way in which data moves from the primary's region to the mirror's.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mover {
    /// A worker beside the source.
    Push,
    /// A worker beside the target.
    Pull,
    /// A mount that writes to the far bucket.
    Write,
    /// A mount that reads from it.
    Read,
    /// The repairs after a full sync.
    Heal,
}

/// With the ends of their cells' names.
const MOVERS: [(&str, Mover); 5] =
    [("", Mover::Push), ("-pull", Mover::Pull), ("-write", Mover::Write), ("-read", Mover::Read), ("-heal", Mover::Heal)];

fn main() {
    let mut arguments = std::env::args().skip(1);
    let out = arguments.next().expect("usage: lines OUT [CELL...]");
    let chosen: Vec<String> = arguments.collect();
    let copies = RATES.iter().flat_map(|rate| DELAYS_MS.map(|delay| (format!("{}-{delay}ms", rate.0), (rate.1, delay))));
    // The longest delay is the hardest case, so the other movers are measured there.
    let copies =
        copies.flat_map(|(name, (rate, delay))| MOVERS.map(|(end, mover)| (format!("{name}{end}"), (rate, delay, mover))));
    let copies: Vec<_> = copies.filter(|(_, (_, delay, mover))| *mover == Mover::Push || *delay == DELAYS_MS[2]).collect();
    let all = || copies.iter().map(|(name, _)| name.as_str()).chain(["creates", "snapshot"]);
    if let Some(unknown) = chosen.iter().find(|name| !all().any(|cell| cell == name.as_str())) {
        panic!("there is no cell {unknown}; the cells are {}", all().collect::<Vec<_>>().join(" "));
    }
    let json = format!("{out}.json");
    let mut cells: Map<String, Value> =
        fs::read(&json).map_or_else(|_| Map::new(), |text| serde_json::from_slice(&text).expect("the results so far are JSON"));
    for name in all().filter(|name| chosen.is_empty() || chosen.iter().any(|chosen| chosen == name)) {
        eprintln!("== {name}");
        let figures = match copies.iter().find(|(copy, _)| copy == name) {
            Some((_, (rate, delay, mover))) => measure_copies(*rate, Duration::from_millis(*delay), *mover),
            None if name == "creates" => measure_creates(),
            None => measure_snapshot(),
        };
        eprintln!("{figures}");
        cells.insert(name.to_owned(), figures);
        fs::write(&json, serde_json::to_string_pretty(&cells).expect("figures are plain data") + "\n")
            .expect("OUT can be written");
        fs::write(format!("{out}.md"), table(&cells, all())).expect("OUT can be written");
    }
}

/// The state of the copies at one moment.
struct Sample {
    seconds: f64,
    crossed: u64,
    /// The time left as `farshore replication status` reports it.
    left: Option<f64>,
}

fn measure_copies(rate: u64, delay: Duration, mover: Mover) -> Value {
    let world = World::start_apart(OPTIONS, LineSpec::default());
    let data = rate * LENGTH.as_secs();
    prepare(&world, data, mover);
    world.line().set(LineSpec { bytes_per_second: Some(rate), delay });
    let mount = |region, flags| world.mount(MountSpec { name: "mount", region, flags, within: Some(2 * LENGTH_MAX) });
    let mount = match mover {
        Mover::Write => Some(mount(None, &["--flip", "--no-bgjob", "--cache-size", "0"])),
        Mover::Read => Some(mount(Some(MIRROR), &["--read-only", "--no-bgjob", "--cache-size", "0"])),
        _ => None,
    };
    let before = world.line().carried_from(PRIMARY);
    let crossed = || world.line().carried_from(PRIMARY) - before;
    let mut program = match (mover, &mount) {
        (Mover::Write, Some(mount)) => Some(dd(&world.scratch("source").join("file"), &mount.join("file"))),
        (_, Some(mount)) => Some(dd(&mount.join("file"), Path::new("/dev/null"))),
        (Mover::Heal, _) => Some(world.command(&["heal"]).stdout(Stdio::null()).spawn().expect("the program can be started")),
        _ => {
            world.worker(if mover == Mover::Pull { MIRROR } else { PRIMARY });
            None
        }
    };
    let (samples, ended) = watch(&world, crossed, program.as_mut());
    let warm = || samples.iter().filter(|sample| sample.seconds >= WARM.as_secs_f64());
    let full = warm().take_while(|sample| (sample.crossed as f64) < LAST_BLOCKS * data as f64);
    let full: Vec<&Sample> = full.collect();
    let share = full
        .first()
        .zip(full.last())
        .filter(|(first, last)| first.seconds < last.seconds)
        .map(|(first, last)| (last.crossed - first.crossed) as f64 / (last.seconds - first.seconds) / rate as f64);
    let right = ended.filter(|_| !matches!(mover, Mover::Write | Mover::Read)).and_then(|end| {
        let judged = warm().filter(|sample| end - sample.seconds >= LEFT_MIN);
        let left: Vec<(f64, f64)> = judged.map(|sample| (sample.left.unwrap_or(f64::INFINITY), end - sample.seconds)).collect();
        let right = left.iter().filter(|(said, was)| (said - was).abs() <= was / 5.0).count();
        (!left.is_empty()).then(|| right as f64 / left.len() as f64)
    });
    let more = ended.map(|_| crossed() as f64 / data as f64 - 1.0);
    json!({ "data_bytes": data, "seconds": ended, "share_of_the_line": share, "time_left_right": right, "sent_more": more })
}

fn dd(from: &Path, to: &Path) -> Child {
    let files = [format!("if={}", from.display()), format!("of={}", to.display())];
    Command::new("dd").args(files).args(["bs=1M", "status=none"]).spawn().expect("dd is there")
}

/// Makes a file of so many bytes, which the mirror's bucket lacks. It is in the volume, unless a mount is to write it.
fn prepare(world: &World, bytes: u64, mover: Mover) {
    let source = world.scratch("source").join("file");
    let (mut file, part) =
        (fs::File::create(&source).expect(WRITABLE), Random::new(1).bytes((bytes / LENGTH.as_secs()) as usize));
    (0..LENGTH.as_secs()).for_each(|_| file.write_all(&part).expect(WRITABLE));
    if mover == Mover::Write {
        return file.sync_all().expect(WRITABLE);
    }
    let copied = process::run(&mut world.command(&["cp", &source.to_string_lossy(), "demo:/file"]), LENGTH_MAX);
    assert!(copied.status.success(), "{}", copied.stderr);
    fs::remove_file(source).expect(WRITABLE);
    let lacks = |bytes: u64| wait_for("the mirror", LENGTH_MAX, || (world.lag_of(MIRROR)["bytes_behind"] == bytes).then_some(()));
    lacks(bytes);
    if mover == Mover::Heal {
        world.worker(PRIMARY);
        lacks(0);
        world.stop_workers();
        world.blocks(MIRROR).values().for_each(|block| fs::remove_file(block).expect(WRITABLE));
    }
}

/// Looks until the program has ended, or without one until no block is owed. Returns when that was, in seconds; `None` if it takes too long.
fn watch(world: &World, crossed: impl Fn() -> u64, mut program: Option<&mut Child>) -> (Vec<Sample>, Option<f64>) {
    let (began, mut samples) = (Instant::now(), vec![]);
    while began.elapsed() < LENGTH_MAX {
        let status = world.cli_in(MIRROR, &["replication", "status", "demo", "--target", MIRROR, "--limit", "0", "--json"]);
        let figures = &status.json()["regions"][0]["figures"];
        let seconds = began.elapsed().as_secs_f64();
        let ended = program.as_mut().map(|program| program.try_wait().expect("it is a child"));
        assert!(ended.flatten().is_none_or(|status| status.success()), "the program has failed");
        if ended.map_or(figures["blocks_behind"] == 0, |status| status.is_some()) {
            return (samples, Some(seconds));
        }
        samples.push(Sample { seconds, crossed: crossed(), left: figures["copy_seconds_left"].as_f64() });
        std::thread::sleep(LOOK_EVERY);
    }
    (samples, None)
}

/// Runs the load driver in the primary's region, and returns its figures.
fn drive(world: &World, arguments: &[&str]) -> Value {
    let driver = std::env::var_os("FARSHORE_BENCH_BIN").expect("FARSHORE_BENCH_BIN names the program farshore-bench");
    let mut command = Command::new(driver);
    command.args(arguments).arg("--dir").arg(world.dir());
    world.enter(PRIMARY, &mut command);
    let ended = process::run(&mut command, SNAPSHOT_WITHIN);
    serde_json::from_slice(&ended.stdout).unwrap_or_else(|_| json!({ "failed": ended.stderr.trim() }))
}

fn measure_creates() -> Value {
    let world = World::start_apart(OPTIONS, METADATA);
    drive(&world, &["lag", "--rate", CREATES_PER_SECOND, "--seconds", CREATES_SECONDS])
}

/// Makes many files while the mirror is down. Then the mirror needs a snapshot.
fn measure_snapshot() -> Value {
    let world = World::start_apart_with(OPTIONS, SHORT, METADATA);
    world.kill_node("euw-a");
    let files = || world.status()["volumes"][0]["used_inodes"].as_u64().expect("the primary counts its inodes");
    while files() < FILES {
        let made = drive(&world, &["creates", "--callers", "256", "--sessions", "2", "--seconds", "10"]);
        assert!(made["failed"].is_null(), "{made}");
    }
    let (files, before, began) = (files(), world.line().carried_from(PRIMARY), Instant::now());
    world.up();
    wait_for("the mirror to have every file", SNAPSHOT_WITHIN, || (world.lag_of(MIRROR)["entries_behind"] == 0).then_some(()));
    let crossed = world.line().carried_from(PRIMARY) - before;
    json!({ "files": files, "seconds": began.elapsed().as_secs_f64(), "crossed_bytes": crossed })
}

/// The page for people. A figure that is not known is `-`.
fn table<'a>(cells: &Map<String, Value>, order: impl Iterator<Item = &'a str>) -> String {
    let mut text = "# Lines between the regions\n\n".to_owned();
    text.push_str("Cells: the rate of the line and its delay in each direction; then what moves the data, unless it is a worker beside the source. `bench/README.md` says how to repeat this.\n\n");
    text.push_str(
        "| line | share used after a minute | time left right within a fifth | sent beyond the data |\n|---|---|---|---|\n",
    );
    let percent = |value: &Value| value.as_f64().map_or("-".to_owned(), |share| format!("{:.1} %", share * 100.0));
    for name in order.filter(|name| !["creates", "snapshot"].contains(name)) {
        if let Some(cell) = cells.get(name) {
            let figures = ["share_of_the_line", "time_left_right", "sent_more"].map(|key| percent(&cell[key]));
            text.push_str(&format!("| {name} | {} |\n", figures.join(" | ")));
        }
    }
    for (name, what) in [("creates", "500 creates a second"), ("snapshot", "a snapshot of a million files")] {
        if let Some(cell) = cells.get(name) {
            text.push_str(&format!("\n1 MiB/s, 80 ms, {what}: `{cell}`\n"));
        }
    }
    text
}
