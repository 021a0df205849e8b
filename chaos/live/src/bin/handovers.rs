//! Measures what a change of the primary costs, and prints a page of Markdown. `bench/handovers` runs it.

use farshore_live::load::{Load, write_durably};
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{LineSpec, Mount, MountSpec, Random, World, WorldOptions};
use std::fs;
use std::time::{Duration, Instant};

const SWITCHOVERS: usize = 6;
const FAILOVERS: usize = 3;
/// The number of files that both regions have before they part, and the number that the new primary gets afterwards. Each file has one MiB.
const COMMON_FILES: u64 = 256;
const DIVERGED_FILES: u64 = 64;
const MIB: u64 = 1 << 20;
const RETRY_AFTER: Duration = Duration::from_millis(5);
const WRITABLE: &str = "the volume can be written";

fn main() {
    println!("# Handovers\n\nThree nodes in each region. `bench/README.md` says how to repeat this.\n");
    println!("| what | median | worst | rounds |\n|---|---|---|---|");
    measure_switchovers(0);
    measure_switchovers(80);
    for (how, lose) in [("killed", World::kill_region as fn(&World, &str)), ("paused", World::pause_region)] {
        let seconds = (0..FAILOVERS).map(|_| measure_failover(lose)).collect();
        row(&format!("failover, region {how}: seconds from the command's start to the first write"), seconds);
    }
    let what = format!("failback: bytes on the line over bytes diverged ({DIVERGED_FILES} MiB; {COMMON_FILES} MiB in common)");
    row(&what, vec![measure_failback()]);
}

fn row(what: &str, mut figures: Vec<f64>) {
    figures.sort_by(f64::total_cmp);
    let rounds = figures.len();
    let median = f64::midpoint(figures[(rounds - 1) / 2], figures[rounds / 2]);
    println!("| {what} | {median:.3} | {:.3} | {rounds} |", figures[rounds - 1]);
}

/// A mount that writes to the bucket of its region. The primary must be the first one.
fn mount(world: &World, region: &str) -> Mount {
    let flags: &[&str] = if region == PRIMARY { &[] } else { &["--flip"] };
    world.mount(MountSpec { name: region, region: Some(region), flags, within: None })
}

/// The longest time that a small file takes on any of the mounts while `act` runs, in seconds.
fn longest_write(mounts: &[Mount; 2], round: &str, act: impl FnOnce()) -> f64 {
    let loads = [0, 1].map(|at| {
        let directory = mounts[at].join(format!("{round}-{at}"));
        fs::create_dir(&directory).expect(WRITABLE);
        Load::steady(&directory)
    });
    loads.iter().for_each(|load| load.wait_for_more(2, SOON));
    act();
    loads.iter().for_each(|load| load.wait_for_more(2, SOON));
    loads.into_iter().map(|load| load.finish().longest.as_secs_f64()).fold(0.0, f64::max)
}

fn measure_switchovers(delay_ms: u64) {
    let line = LineSpec { bytes_per_second: None, delay: Duration::from_millis(delay_ms) };
    let world = World::start_apart(WorldOptions::default(), line);
    let mounts = [PRIMARY, MIRROR].map(|region| mount(&world, region));
    row(&format!("no handover, {delay_ms} ms each way: longest write, seconds"), vec![longest_write(&mounts, "quiet", || ())]);
    let switch = |round: usize| {
        let to = [MIRROR, PRIMARY][round % 2];
        longest_write(&mounts, &round.to_string(), || drop(world.operate(to, &format!("switchover demo --to {to}")).done()))
    };
    row(&format!("switchover, {delay_ms} ms each way: longest write, seconds"), (0..SWITCHOVERS).map(switch).collect());
}

/// Repeats a write until it is acknowledged. One that is under way at a failover may fail.
fn first_write(mount: &Mount) {
    let began = Instant::now();
    while let Err(error) = write_durably(&mount.join("first"), b"first") {
        assert!(began.elapsed() < SOON, "the mount does not follow the new primary: {error}");
        std::thread::sleep(RETRY_AFTER);
    }
}

fn measure_failover(lose: fn(&World, &str)) -> f64 {
    let world = World::start(WorldOptions::default());
    let far = mount(&world, MIRROR);
    write_durably(&far.join("before"), b"before").expect(WRITABLE);
    world.wait_recoverable();
    lose(&world, PRIMARY);
    let began = Instant::now();
    std::thread::scope(|scope| {
        scope.spawn(|| world.operate(MIRROR, "failover demo --to eu-west --at metadata --confirm-dead us-east").done());
        first_write(&far);
        began.elapsed().as_secs_f64()
    })
}

fn measure_failback() -> f64 {
    let world = World::start_apart(WorldOptions::default(), LineSpec::default());
    let [near, far] = [PRIMARY, MIRROR].map(|region| mount(&world, region));
    let mut random = Random::new(1);
    let mut fill = |mount: &Mount, name: &str, files: u64| {
        for file in 0..files {
            write_durably(&mount.join(format!("{name}-{file}")), &random.bytes(MIB as usize)).expect(WRITABLE);
        }
    };
    fill(&near, "common", COMMON_FILES);
    world.wait_recoverable();
    world.line().cut();
    fill(&near, "lost", 1);
    world.operate(MIRROR, "failover demo --to eu-west --at metadata --accept-divergence").done();
    first_write(&far);
    fill(&far, "diverged", DIVERGED_FILES);
    let crossed = || world.line().carried_from(PRIMARY) + world.line().carried_from(MIRROR);
    let before = crossed();
    world.line().mend();
    world.operate(PRIMARY, "failback demo --to us-east").done();
    (crossed() - before) as f64 / (DIVERGED_FILES * MIB) as f64
}
