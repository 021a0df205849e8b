//! A volume's records of its past: the audit log, and backups with restores from them.

use farshore_live::load::write_durably;
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{Mount, MountSpec, World, WorldOptions, fuse, process, topology, tree, wait_for};
use serde_json::Value;
use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt, chown, symlink};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{SystemTime, UNIX_EPOCH};

const THREE: WorldOptions = WorldOptions { nodes: 3, block_size: "64KiB" };

fn mount(world: &World, name: &str, flags: &[&str]) -> Mount {
    world.mount(MountSpec { name, region: None, flags, within: None })
}

/// Each record's action, paths and error.
fn events(lines: &str) -> Vec<String> {
    let event = |record: Value| {
        ["action", "path", "to", "error"].iter().filter_map(|key| record[key].as_str()).collect::<Vec<_>>().join(" ")
    };
    lines.lines().map(|line| event(serde_json::from_str(line).unwrap())).collect()
}

#[test]
fn the_audit_log_says_who_has_done_what_also_over_a_leader_change() {
    fuse::require_fuse();
    let world = World::start_with(THREE, "[volume.demo.audit]\nkeep = \"1d\"\n");
    let audit = |options: &str| world.operate(PRIMARY, &format!("audit --json {options}"));
    world.operate(PRIMARY, &format!("cp -r {} demo:/team", world.scratch("empty").display())).done();
    let token = world.operate(PRIMARY, "token create demo --read-write --subdir /team --out team.token --json").done().json();
    let team = mount(&world, "team", &["--token", "team.token"]);
    let mut follower = world.command(&["audit", "--follow", "--path", "/team/b"]).stdout(Stdio::piped()).spawn().unwrap();
    fs::create_dir(team.join("a")).unwrap();
    write_durably(&team.join("a/file"), b"data").unwrap();
    // The next leader has seen none of these names.
    world.kill_node(&world.wait_leader(PRIMARY));
    fs::rename(team.join("a"), team.join("b")).unwrap();
    assert!(fs::remove_dir(team.join("b")).is_err());
    fs::remove_dir_all(team.join("b")).unwrap();
    let without_one = audit("--path /team");
    assert!(without_one.status.code() == Some(1) && without_one.stderr.contains("are missing"), "{}", without_one.stderr);
    world.up();
    let all = audit("--path /team").done().text();
    let mut expected =
        ["mkdir /team", "mkdir /team/a", "create /team/a/file", "write /team/a/file", "rename /team/a /team/b"].to_vec();
    expected.extend(["rmdir /team/b the directory is not empty", "unlink /team/b/file", "rmdir /team/b"]);
    // A request is recorded again if a leader was lost before its answer.
    let mut found = events(&all);
    found.retain(|event| !event.starts_with("setattr") && !event.ends_with("unknown"));
    found.dedup();
    assert_eq!(found, expected);
    let last: Value = serde_json::from_str(all.lines().last().unwrap()).unwrap();
    assert_eq!(
        (&last["token"], &last["address"], &last["mount"]),
        (&token["id"], &"127.0.0.1".into(), &team.path().to_str().into())
    );
    let followed = BufReader::new(follower.stdout.take().unwrap()).lines().map(Result::unwrap);
    let id = token["id"].as_str().unwrap();
    assert!(followed.take(1).all(|line| line.contains(id) && line.contains("rename /team/a -> /team/b")));
    follower.kill().and_then(|()| follower.wait()).unwrap();

    assert!(world.operate(PRIMARY, "audit --token team.token").stderr.contains("for operators"));
    world.operate(PRIMARY, &format!("token revoke demo {id}")).done();
    assert!(!world.operate(PRIMARY, "ls demo:/ --token team.token").status.success());
    let found = events(&audit("").done().text());
    assert!(
        ["token create", "token revoke", "connect token"]
            .iter()
            .all(|begins| found.iter().any(|event| event.starts_with(begins))),
        "{found:?}"
    );
    assert!(world.dir().join("nodes/use-a/audit").exists());
    assert_eq!(audit("--since 2100-01-01T00:00:00Z").done().text(), "");
}

/// The time, as `--at` takes it, and in microseconds.
pub fn now() -> (String, u64) {
    let us = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_micros() as u64;
    (exact_time(us), us)
}

pub fn exact_time(us: u64) -> String {
    farshore_types::rfc3339(us).replace('Z', &format!(".{:06}Z", us % 1_000_000))
}

/// From and until, for each window of the backup in the mirror's bucket.
pub fn windows(world: &World) -> Vec<(u64, u64)> {
    let listed: Vec<Value> = serde_json::from_slice(&world.operate(PRIMARY, "backup --json").stdout).unwrap_or_default();
    let own = listed.iter().filter(|window| window["region"] == MIRROR);
    own.map(|window| (window["from_us"].as_u64().unwrap(), window["until_us"].as_u64().unwrap())).collect()
}

/// Makes a change, and waits until the backup has it.
fn wait_backed_up(world: &World, mount: &Mount) {
    let (_, before) = now();
    fs::set_permissions(mount.path(), fs::Permissions::from_mode(0o755)).unwrap();
    File::open(mount.path()).unwrap().set_modified(SystemTime::now()).unwrap();
    wait_for("the backup to have the change", SOON, || windows(world).last().filter(|(_, until)| *until > before).map(drop));
}

fn write_odd_files(root: &Path) {
    tree::write(&root.join("tree"), 12, 200_000, 7);
    fs::create_dir(root.join("odd")).unwrap();
    let sparse = File::create(root.join("odd/sparse")).unwrap();
    sparse.write_all_at(b"middle", 300_000).and_then(|()| sparse.set_len(900_000)).and_then(|()| sparse.sync_all()).unwrap();
    chown(root.join("odd/sparse"), Some(7), Some(8)).unwrap();
    sparse.set_permissions(fs::Permissions::from_mode(0o4751)).unwrap();
    fs::hard_link(root.join("odd/sparse"), root.join("again")).unwrap();
    symlink("nowhere", root.join("odd/link")).unwrap();
}

/// A world that a test has made in a directory. Dropping it stops it.
pub struct Beside<'a>(pub &'a World, pub PathBuf);

impl Beside<'_> {
    /// A command of this deployment, in the network of one region of the world.
    pub fn command_in(&self, region: &str, line: &str) -> Command {
        let mut command = self.0.command_in(region, &line.split(' ').collect::<Vec<_>>());
        command.current_dir(&self.1).env_remove("FARSHORE_DIR").env_remove("FARSHORE_TOPOLOGY");
        command
    }

    pub fn run(&self, line: &str) -> process::Ended {
        process::run(&mut self.command_in(PRIMARY, line), 2 * SOON)
    }

    #[track_caller]
    fn done(&self, line: &str) {
        let ended = self.run(line);
        assert!(ended.status.success(), "{line}: {}", ended.stderr);
    }

    pub fn mount(&self, volume: &str) -> (PathBuf, fuse::Watchdog) {
        let point = self.1.join("mnt");
        fs::create_dir(&point).unwrap();
        self.done(&format!("mount {volume} mnt --background"));
        (point.clone(), fuse::Watchdog::over(fuse::mounted_on(&point).unwrap().connection, 5 * SOON))
    }
}

impl Drop for Beside<'_> {
    fn drop(&mut self) {
        if self.1.exists() {
            self.run("down --force");
        }
    }
}

#[test]
fn any_moment_comes_back_beside_the_volume_and_the_last_one_from_a_bucket_alone() {
    fuse::require_fuse();
    let backup =
        format!("[volume.demo.backup]\nevery = \"5s\"\nkeep = \"1d\"\nto = [\"{MIRROR}\"]\n[clients]\nsession_lease = \"2s\"\n");
    let world = World::start_with(THREE, &backup);
    let live = mount(&world, "live", &[]);
    wait_backed_up(&world, &live);
    write_odd_files(live.path());
    let (earlier, modified) = (tree::read(live.path()).unwrap(), live.join("again").metadata().unwrap().modified().unwrap());
    let (at, _) = now();
    fs::remove_dir_all(live.join("tree")).unwrap();
    world.kill_node(&world.wait_leader(PRIMARY));
    write_durably(&live.join("again"), b"overwritten").unwrap();
    wait_backed_up(&world, &live);
    assert_eq!(windows(&world).len(), 1, "the next leader has left no gap");

    let old = Beside(&world, world.scratch("").join("old"));
    world.operate(PRIMARY, &format!("restore demo --at {at} --as old")).done();
    let (point, _watchdog) = old.mount("old");
    assert_eq!(tree::differences(&tree::read(&point).unwrap(), &earlier), [""; 0]);
    let again = point.join("again").metadata().unwrap();
    assert_eq!((again.modified().unwrap(), again.ino()), (modified, point.join("odd/sparse").metadata().unwrap().ino()));
    drop(old);
    assert!(
        world
            .operate(PRIMARY, "restore demo --at 2020-01-01T00:00:00Z --as none")
            .stderr
            .contains("has no backup of demo from 2020")
    );

    let last = tree::read(live.path()).unwrap();
    world.wait_recoverable();
    live.unmount();
    for (_, pid) in world.pids().into_iter().filter(|(name, _)| *name != format!("bucket-{MIRROR}")) {
        process::signal(pid, libc::SIGKILL);
        process::wait_gone(pid, SOON);
    }
    fs::remove_dir_all(world.dir().join("nodes")).and_then(|()| fs::remove_dir_all(world.bucket_dir(PRIMARY))).unwrap();
    let new = a_new_world_on_the_bucket(&world);
    new.done("restore demo --as new");
    assert_eq!(tree::differences(&tree::read(&new.mount("new").0).unwrap(), &last), [""; 0]);
    assert!(new.run("restore demo --as new").stderr.contains("is not empty"));
}

#[test]
fn backups_and_tokens_go_on_after_a_failover() {
    let backup = format!("[volume.demo.backup]\nevery = \"1h\"\nkeep = \"1d\"\nto = [\"{MIRROR}\"]\n");
    let world = World::start_with(WorldOptions { nodes: 1, ..THREE }, &backup);
    world.worker(MIRROR);
    world.operate(PRIMARY, "token create demo --read-write --out app.token").done();
    fs::write(world.scratch("source").join("empty"), "").unwrap();
    let write = |region: &str| {
        fs::write(world.scratch("source").join("file"), region).unwrap();
        world.operate(region, &format!("cp source/file demo:/ --token app.token --region {region}")).done();
        let (at, after) = now();
        wait_for("the backup to have the change", SOON, || {
            world.operate(region, "cp source/empty demo:/").done();
            windows(&world).iter().any(|(from, until)| *from < after && *until > after).then_some(())
        });
        at
    };
    wait_for("the first checkpoint", SOON, || windows(&world).pop());
    let earlier = write(PRIMARY);
    world.wait_recoverable();
    world.kill_node("use-a");
    world.operate(MIRROR, "failover demo --to eu-west --at metadata --confirm-dead us-east").done();
    wait_for("the new primary's first checkpoint", SOON, || windows(&world).get(1).map(drop));
    let later = write(MIRROR);
    for (at, region) in [(earlier, PRIMARY), (later, MIRROR)] {
        let restored = Beside(&world, world.scratch("").join(region));
        world.operate(MIRROR, &format!("restore demo --at {at} --as {region}")).done();
        assert_eq!(restored.run(&format!("cat {region}:/file")).stdout, region.as_bytes());
    }
}

fn a_new_world_on_the_bucket(world: &World) -> Beside<'_> {
    let text = fs::read_to_string(world.dir().join("topology.toml")).unwrap();
    let url = farshore_types::topology::Topology::parse(&text, "t").unwrap().region(MIRROR).unwrap().bucket.url.to_string();
    let (keys, port, raft) = (world.dir().join(format!("secrets/{MIRROR}.json")), topology::free_port(), topology::RAFT);
    let text = format!(
        "format = 1\nname = \"new\"\n[region.r]\nnodes = [{{ name = \"n\", listen = \"127.0.0.1:{port}\" }}]\n\
         bucket = {{ url = {url:?}, credentials = {{ file = {keys:?} }} }}\nworker = false\n{raft}[volume.new]\ninitial_primary = \"r\"\n"
    );
    let new = Beside(world, world.scratch("new"));
    fs::write(new.1.join("topology.toml"), text).unwrap();
    new.done("up");
    new
}

#[test]
fn blocks_stay_as_long_as_a_backup_needs_them_and_status_says_when_it_fails() {
    let backup = format!(
        "[volume.demo.backup]\nevery = \"1s\"\nkeep = \"1d\"\nto = [\"{PRIMARY}\", \"{MIRROR}\"]\n[clients]\nsession_lease = \"1s\"\n"
    );
    let world = World::start_with(WorldOptions { nodes: 1, ..THREE }, &backup);
    [PRIMARY, MIRROR].into_iter().for_each(|region| world.worker(region));
    fs::write(world.scratch("source").join("file"), "data").unwrap();
    wait_for("the first checkpoint", SOON, || windows(&world).pop());
    world.operate(PRIMARY, "cp source/file demo:/").done();
    world.wait_recoverable();
    fs::write(world.scratch("source").join("file"), "").unwrap();
    world.operate(PRIMARY, "cp source/file demo:/").done();

    world.kill_bucket(MIRROR);
    world.operate(PRIMARY, "rm demo:/file").done();
    let fails = || world.status()["notices"].to_string().contains("the backup to the bucket of eu-west fails");
    wait_for("status to say that the backup fails", SOON, || fails().then_some(()));
    world.start_bucket(MIRROR);
    wait_for("the backup to work again", SOON, || (!fails()).then_some(()));

    assert_eq!([PRIMARY, MIRROR].map(|region| world.blocks(region).len()), [1, 1]);
    // The log arrives before its blocks are confirmed, and until then it is not known which moments the first checkpoint covers.
    let first_moment = || windows(&world).first().map(|(from_us, _)| *from_us);
    let first = wait_for("the first moment", SOON, first_moment);
    world.edit_topology(|text| text.replace("\"1d\"", "\"1s\""));
    world.operate(PRIMARY, "apply").done();
    wait_for("the block to be deleted", SOON, || {
        [PRIMARY, MIRROR].iter().all(|region| world.blocks(region).is_empty()).then_some(())
    });
    assert!(wait_for("a moment that is kept", SOON, first_moment) > first);
}
