//! Each part that can stop is stopped. Its alarm must come on the page, in a command and in a metric, and end when it goes on (law 28).

use super::{ONE, browser, console_metrics, go, log_in};
use farshore_live::browser::Browser;
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{MountSpec, World, wait_for};
use farshore_wire::admin::AdminCall;
use farshore_wire::parts::{Part, STOPPED_SECONDS};
use std::fs;
use std::time::{Duration, Instant};

/// Law 28 promises this time.
const ALARM_WITHIN: Duration = Duration::from_secs(30);

/// Whether the metrics have a heartbeat of this part that is too old. That is what the alert `FarshoreReplicationStopped` asks.
fn is_stopped_in_metrics(world: &World, part: Part) -> bool {
    let (metrics, now) = (console_metrics(world), farshore_wire::wall_us() as f64 / 1e6);
    let beats = metrics
        .lines()
        .filter(|line| line.starts_with("farshore_component_heartbeat") && line.contains(&format!("\"{}\"", part.label())));
    beats.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).any(|beat| now - beat >= STOPPED_SECONDS)
}

/// `since` is when the part had work and stopped.
#[track_caller]
fn await_alarm(world: &World, page: &mut Browser, region: &str, part: Part, since: Instant) {
    let left = || ALARM_WITHIN.saturating_sub(since.elapsed());
    let said = if part == Part::Console { "the console has finished no poll" } else { part.symptom() };
    go(page, &format!("region={region}"));
    wait_for(&format!("{part:?} in a metric"), left(), || is_stopped_in_metrics(world, part).then_some(()));
    wait_for(&format!("{part:?} in `status`"), left(), || world.cli(&["status"]).text().contains(said).then_some(()));
    wait_for(&format!("{part:?} on the page"), left(), || page.text("#state, #stuck").contains(said).then_some(()));
}

fn await_quiet(world: &World, page: &mut Browser) {
    wait_for("all alarms to end", SOON, || Part::ALL.iter().all(|part| !is_stopped_in_metrics(world, *part)).then_some(()));
    page.until("no alarm", |page| !["STOPPED", "STALE"].iter().any(|word| page.text("#state, #promote, #stuck").contains(word)));
}

#[test]
fn law_28_a_part_of_a_node_or_of_the_console_never_stops_in_silence() {
    let mut page = browser();
    let world = World::start_with_faults(ONE);
    log_in(&mut page, &world, &[]);
    await_quiet(&world, &mut page);
    // Parts that do not wait for each other are stopped together.
    let rounds: [&[(&str, &str, Part)]; 4] = [
        &[("use-a", PRIMARY, Part::Dispatcher), ("euw-a", MIRROR, Part::Digest)],
        &[("use-a", PRIMARY, Part::Reconciler), ("euw-a", MIRROR, Part::Tailer)],
        &[("euw-a", MIRROR, Part::Disk)],
        &[("console", PRIMARY, Part::Console)],
    ];
    let file = world.scratch("source").join("empty");
    fs::write(&file, "").unwrap();
    for round in rounds {
        round.iter().for_each(|(process, _, part)| world.stop_part(process, *part, true));
        if round[0].2 == Part::Disk {
            world.cli(&["cp", file.to_str().unwrap(), "demo:/something-to-flush"]).done();
        }
        let since = Instant::now();
        round.iter().for_each(|(_, region, part)| await_alarm(&world, &mut page, region, *part, since));
        let command = if round[0].2 == Part::Console { "events" } else { "status" };
        assert_eq!(world.cli(&[command]).status.code(), Some(1), "{round:?}");
        round.iter().for_each(|(process, _, part)| world.stop_part(process, *part, false));
        await_quiet(&world, &mut page);
    }
}

#[test]
fn law_28_workers_deletions_and_full_syncs_never_stop_in_silence() {
    let mut page = browser();
    let world = World::start_with_bucket_proxies_and(ONE, "[clients]\nsession_lease = \"5s\"\n");
    let mount = world.mount(MountSpec { name: "a", flags: &["--no-bgjob"], ..MountSpec::default() });
    world.worker(MIRROR);
    fs::write(mount.join("old"), [1; 100_000]).unwrap();
    world.wait_recoverable();
    log_in(&mut page, &world, &[]);

    let worker = world.replication_of(MIRROR)["workers"][0]["pid"].as_u64().unwrap() as u32;
    farshore_live::process::signal(worker, libc::SIGSTOP);
    fs::write(mount.join("new"), [2; 100_000]).unwrap();
    await_alarm(&world, &mut page, MIRROR, Part::Workers, Instant::now());
    farshore_live::process::signal(worker, libc::SIGCONT);
    world.wait_recoverable();
    await_quiet(&world, &mut page);

    for (method, part) in [("DELETE", Part::Deleter), ("GET", Part::FullSync)] {
        let refused = world.bucket_refused(MIRROR);
        world.bucket_answers_to(MIRROR, &[method], Some(403));
        if part == Part::Deleter {
            fs::remove_file(mount.join("old")).unwrap();
        } else {
            // As its schedule would. `heal` does not begin while the bucket refuses.
            world.call(MIRROR, AdminCall::FullSyncStart { dry_run: false, region: None }).unwrap();
        }
        wait_for("the first refusal", SOON, || (world.bucket_refused(MIRROR) > refused).then_some(()));
        await_alarm(&world, &mut page, MIRROR, part, Instant::now());
        world.bucket_answers(MIRROR, None);
        await_quiet(&world, &mut page);
    }
}

#[test]
fn law_28_a_deletion_and_a_full_sync_without_any_worker_do_not_wait_in_silence() {
    let mut page = browser();
    let world = World::start_with(ONE, "[clients]\nsession_lease = \"1s\"\n");
    world.worker(MIRROR);
    fs::write(world.scratch("source").join("file"), "data").unwrap();
    world.operate(PRIMARY, "cp source/file demo:/").done();
    world.wait_recoverable();
    log_in(&mut page, &world, &[]);
    world.stop_workers();
    world.call(MIRROR, AdminCall::FullSyncStart { dry_run: false, region: None }).unwrap();
    await_alarm(&world, &mut page, MIRROR, Part::Workers, Instant::now());
    world.operate(PRIMARY, "rm demo:/file").done();
    // The deletion is due only when both clusters have moved their floors, which law 28 does not bound.
    go(&mut page, &format!("region={PRIMARY}"));
    page.shows("#stuck", &[&format!("{PRIMARY}: {}", Part::Workers.symptom())]);
    [PRIMARY, MIRROR].into_iter().for_each(|region| world.worker(region));
    await_quiet(&world, &mut page);
}
