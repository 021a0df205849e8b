//! What operators see and do about the changes that mounts with `--writeback` keep back (laws 10 and 28).

mod troubles;

use crate::console::{console_metrics, log_in};
use crate::handovers::wait_until;
use crate::restart::get;
use farshore_live::browser::Browser;
use farshore_live::interface::Outputs;
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{LineSpec, Mount, MountSpec, World, WorldOptions, fuse, process, wait_for};
use farshore_types::Role;
use farshore_types::topology::bucket_process;
use farshore_wire::admin::{AdminAnswer, AdminCall};
use serde_json::Value;
use std::fs;
use std::process::{Command, Stdio};

const ONE: WorldOptions = WorldOptions { nodes: 1, block_size: "64KiB" };
/// What [`keep_back`] writes.
pub const KEPT: &[u8] = b"kept back\n";
const FILES: u8 = 16;
const FILE_BYTES: usize = 128 << 10;
/// Rates at which these files need two minutes, and four seconds.
const CRAWLING: u64 = 16 << 10;
const SLOW: u64 = 512 << 10;
/// These flags allow a backlog that takes long to drain.
const KEEPING: &[&str] = &["--writeback", "--writeback-time", "1h", "--no-bgjob"];

fn mount(world: &World, name: &str) -> Mount {
    world.mount(MountSpec { name, flags: KEEPING, ..MountSpec::default() })
}

fn journals(world: &World) -> Vec<Value> {
    world.lag()["journals"].as_array().unwrap().clone()
}

/// Waits until the mount's journal is listed and meets a condition.
fn wait_journal(world: &World, mount: &Mount, what: &str, is: impl Fn(&Value) -> bool) -> Value {
    let is_wanted = |it: &Value| it["mount"] == mount.path().to_str().unwrap() && is(it);
    wait_until(what, || journals(world), |all| all.iter().any(is_wanted)).into_iter().find(is_wanted).unwrap()
}

fn has_data(journal: &Value) -> bool {
    journal["bytes"].as_u64() > Some(0)
}

pub fn wait_lost(world: &World, mount: &Mount) -> Value {
    wait_journal(world, mount, "the client to count as lost", |it| it["state"] == "away" || it["state"] == "ended")
}

/// Pauses the primary's bucket, and returns a new mount that keeps `NAME/file` back. It has no lease above that directory.
fn keep_back(world: &World, name: &str) -> Mount {
    world.operate(PRIMARY, &format!("cp -r {} demo:/{name}", world.scratch("empty").display())).done();
    let mount = mount(world, name);
    world.pause(&bucket_process(PRIMARY));
    // Another process opens the file, because the mount may be paused next.
    let wrote = process::run(Command::new("sh").args(["-c", "echo kept back > \"$0\""]).arg(mount.join(name).join("file")), SOON);
    assert!(wrote.status.success(), "{}", wrote.stderr);
    wait_journal(world, &mount, "the data to be listed", |it| it["bytes"] == KEPT.len());
    mount
}

/// Returns a killed mount, whose journal in `cache-NAME` has `NAME/file`.
pub fn lose_client(world: &World, name: &str) -> Mount {
    let mut mount = keep_back(world, name);
    mount.kill();
    world.resume(&bucket_process(PRIMARY));
    mount
}

/// Runs a command that must fail, and returns all that it has printed.
fn refused(world: &World, line: &str) -> String {
    let output = world.operate(PRIMARY, line);
    assert_eq!(output.status.code(), Some(1), "{}{}", output.text(), output.stderr);
    output.text() + &output.stderr
}

#[track_caller]
fn assert_says(said: &str, words: &[&str]) {
    assert!(words.iter().all(|word| said.contains(word)), "not all of {words:?} in\n{said}");
}

#[test]
fn law_10_a_lost_host_is_named_and_another_one_uploads_its_journal() {
    fuse::require_fuse();
    let mut page = Browser::start();
    let world = World::start(ONE);
    log_in(&mut page, &world, &[]);
    let killed = lose_client(&world, "killed");
    let (journal, point) = (wait_lost(&world, &killed), killed.path().to_str().unwrap());
    let (host, cache) = (journal["host"].as_str().unwrap(), world.scratch("cache-killed"));
    assert!(journal["oldest_seconds"].as_f64() > Some(0.0) && journal["cache_dir"] == cache.to_str().unwrap(), "{journal}");
    assert_says(&refused(&world, "status"), &["KEPT BACK", &format!("on {host}:{point}: see runbooks/client-lost.md")]);
    assert_says(&world.operate(PRIMARY, "lag").done().text(), &["KEPT BACK", point, "RECOVERABLE TO does not cover"]);
    page.shows("#banner", &["has lost a client that keeps changes back"]);
    page.shows("#journals", &[host, "mount-killed", "cache-killed", "10 B"]);
    let series = format!("host=\"{host}\",mount=\"{point}\"}} {}", KEPT.len());
    wait_for("the client's series", SOON, || {
        console_metrics(&world).lines().any(|it| it.starts_with("farshore_journal_bytes") && it.ends_with(&series)).then_some(())
    });

    let mut outputs = Outputs::default();
    for (source, rest) in [("staged list --journals", ""), ("staged list --journals --cache-dir", "cache-killed")] {
        let listed = world.operate(PRIMARY, &format!("{source} {rest} --json")).done().json();
        assert_eq!(listed[0]["id"], journal["id"], "{listed}");
        outputs.record(source, &listed);
    }
    outputs.check("json-journals.txt");
    let said = world.operate(PRIMARY, "staged export saved --cache-dir cache-killed").done().text();
    assert_says(&said, &["1 file exported", "staged upload"]);
    let saved = fs::read_dir(world.scratch("saved").join(&journal["id"].as_str().unwrap()[..8])).unwrap().next().unwrap();
    assert_eq!(fs::read(saved.unwrap().path()).unwrap(), KEPT);

    world.operate(PRIMARY, "staged upload demo --cache-dir cache-killed").done();
    assert_eq!(get(&world, "killed/file"), KEPT);
    assert!(journals(&world).is_empty());
    assert_eq!(world.operate(PRIMARY, "staged list --cache-dir cache-killed").done().text(), "");
    a_host_that_only_hung_is_fenced(&world);
}

fn a_host_that_only_hung_is_fenced(world: &World) {
    let hung = keep_back(world, "hung");
    let journal = wait_journal(world, &hung, "the journal", has_data);
    let id = journal["id"].as_str().unwrap();
    assert_says(&refused(world, &format!("staged dismiss demo {id}")), &["is still in contact"]);
    hung.pause();
    world.resume(&bucket_process(PRIMARY));
    assert_says(&refused(world, "staged upload demo --cache-dir cache-hung"), &["locked by a running process"]);
    world.operate(PRIMARY, &format!("staged upload demo --cache-dir cache-hung --take {}", &id[..8])).done();
    assert_eq!(get(world, "hung/file"), KEPT);

    let other = world.mount(MountSpec { name: "other", flags: &["--no-bgjob"], ..MountSpec::default() });
    fs::write(other.join("hung/file"), "newer").unwrap();
    hung.resume();
    // The mount ends only when it has dealt with its journal.
    assert!(process::signal(hung.pid(), libc::SIGTERM));
    hung.ended();
    assert_eq!(get(world, "hung/file"), b"newer", "the former owner has applied its change again");
}

fn limit_bucket(world: &World, bytes_per_second: u64) {
    world.bucket_line(PRIMARY).set(LineSpec { bytes_per_second: Some(bytes_per_second), ..LineSpec::default() });
}

/// Writes files that stay in the mount's journal, because the link to its bucket crawls.
fn write_backlog(world: &World, mount: &Mount, directory: &str) {
    limit_bucket(world, CRAWLING);
    fs::create_dir(mount.join(directory)).unwrap();
    (0..FILES).for_each(|n| fs::write(mount.join(format!("{directory}/{n}")), vec![n; FILE_BYTES]).unwrap());
    wait_journal(world, mount, "the backlog to be listed", has_data);
}

/// Starts a command, and makes the link to the bucket faster once the command has said why it waits. The command must then succeed.
fn drains(world: &World, arguments: &[&str], says: &str) {
    let log = world.scratch("").join(format!("{}.log", arguments[0]));
    let mut command = world.command(arguments);
    let mut running = command.stdout(Stdio::null()).stderr(fs::File::create(&log).unwrap()).spawn().unwrap();
    let said = || fs::read_to_string(&log).unwrap();
    wait_for("the command to say why it waits", SOON, || {
        assert_eq!(running.try_wait().unwrap(), None, "{}", said());
        said().contains(says).then_some(())
    });
    limit_bucket(world, SLOW);
    assert!(wait_for("the command to end", 2 * SOON, || running.try_wait().unwrap()).success(), "{}", said());
}

#[test]
fn a_switchover_and_an_unmount_drain_over_a_slow_link_and_a_failover_names_what_is_kept() {
    let world = World::start_with_bucket_proxies(ONE);
    let writer = mount(&world, "writer");
    let point = writer.path().to_str().unwrap().to_owned();
    write_backlog(&world, &writer, "before");
    wait_for("the dry run to name the client", SOON, || {
        let report = world.operate(PRIMARY, "switchover --to eu-west --dry-run --json").done().json();
        (report["ready"] == false && report["waits_for"].as_str()?.contains(&point)).then_some(())
    });
    assert_says(&refused(&world, "switchover --to eu-west --timeout 1s"), &["clients still keep back", &point, "--allow-behind"]);
    assert_eq!(world.standing(PRIMARY).role, Role::Primary);
    drains(&world, &["switchover", "--to", MIRROR], "waiting until clients have committed");
    let copied: u64 = world.blocks(MIRROR).values().map(|block| block.metadata().unwrap().len()).sum();
    assert!(copied >= u64::from(FILES) * FILE_BYTES as u64, "the new primary's bucket has only {copied} bytes");

    write_backlog(&world, &writer, "after");
    drains(&world, &["umount", &point], "that it has kept back");
    assert!(journals(&world).is_empty() && writer.ended().success());
    world.bucket_line(PRIMARY).set(LineSpec::default());
    for directory in ["before", "after"] {
        for n in [0, FILES - 1] {
            assert!(get(&world, &format!("{directory}/{n}")) == vec![n; FILE_BYTES], "{directory}/{n}");
        }
    }
    a_failover_names_what_clients_kept(&world);
}

/// After the switchover, `MIRROR` has the primary.
fn a_failover_names_what_clients_kept(world: &World) {
    let mut lost = mount(world, "lost");
    for region in [PRIMARY, MIRROR] {
        world.bucket_line(region).set(LineSpec { bytes_per_second: Some(CRAWLING), ..LineSpec::default() });
    }
    write_backlog(world, &lost, "lost");
    wait_for("the mirror to know the backlog", SOON, || match world.call(PRIMARY, AdminCall::Lag) {
        Ok(AdminAnswer::Lag(view)) => view.journals.iter().any(|journal| journal.bytes > 0).then_some(()),
        _ => None,
    });
    lost.kill();
    world.kill_region(MIRROR);
    world.bucket_line(PRIMARY).set(LineSpec::default());
    for flags in ["--dry-run", "--at metadata --confirm-dead eu-west"] {
        let said = world.operate(PRIMARY, &format!("failover --to us-east {flags}")).done().text();
        assert_says(&said, &["clients kept changes back", "cache-lost", "runbooks/client-lost.md"]);
    }
    let journal = wait_lost(world, &lost);
    world.operate(PRIMARY, &format!("staged dismiss demo {}", &journal["id"].as_str().unwrap()[..8])).done();
    assert!(journals(world).is_empty());
}

#[test]
fn a_running_mount_closes_the_journal_that_a_failover_has_brought_back() {
    fuse::require_fuse();
    let world = World::start(ONE);
    let mount = mount(&world, "mount");
    fs::write(mount.join("never-copied"), KEPT).unwrap();
    wait_journal(&world, &mount, "the journal to be listed", |_| true);
    wait_for("the idle journal to end", 3 * SOON, || journals(&world).is_empty().then_some(()));
    crate::handovers::wait_follows(&world, MIRROR, PRIMARY);
    world.kill_region(PRIMARY);
    mount.pause();
    world.operate(MIRROR, "failover demo --to eu-west --at data --confirm-dead us-east").done();
    wait_journal(&world, &mount, "the journal to be back", |_| true);
    mount.resume();
    wait_for("the mount to close it again", 3 * SOON, || journals(&world).is_empty().then_some(()));
}
