//! A real PostgreSQL on a volume whose region is lost, as `docs/guides/DATABASES.md` describes. `./verify --all postgres` runs it.

use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{LineSpec, Mount, MountSpec, World, WorldOptions, fuse, process, wait_for};
use std::fs;
use std::os::unix::fs::{PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

const NOBODY: u32 = 65534;
const WITHIN: Duration = Duration::from_secs(900);
const FAR: LineSpec = LineSpec { bytes_per_second: Some(20 << 20), delay: Duration::from_millis(40) };
/// Each transaction of pgbench adds one amount to all four tables.
const BALANCES: &str = "select (select sum(abalance) from pgbench_accounts), (select sum(tbalance) from pgbench_tellers), \
                        (select sum(bbalance) from pgbench_branches), (select sum(delta) from pgbench_history)";

/// A server whose data lie on a mount. It listens only on a socket in a directory of its own.
struct Postgres {
    data: PathBuf,
    run: tempfile::TempDir,
}

impl Postgres {
    fn on(mount: &Mount) -> Postgres {
        let run = tempfile::tempdir().unwrap();
        chown(run.path(), Some(NOBODY), None).unwrap();
        Postgres { data: mount.join("database"), run }
    }

    fn command(&self, program: &str) -> Command {
        let versions = fs::read_dir("/usr/lib/postgresql").expect("`.ci/setup postgres` installs PostgreSQL");
        let mut command = Command::new(versions.map(|it| it.unwrap().path()).max().unwrap().join("bin").join(program));
        command.env("PGDATA", &self.data).env("PGHOST", self.run.path()).env("PGDATABASE", "postgres");
        command.uid(NOBODY).gid(NOBODY).current_dir(self.run.path());
        command
    }

    fn run(&self, program: &str, arguments: &[&str]) -> String {
        process::succeed(self.command(program).args(arguments), WITHIN)
    }

    fn sql(&self, query: &str) -> String {
        self.run("psql", &["-Atc", query]).trim().to_owned()
    }

    fn start(&self) {
        let options = format!("-c listen_addresses= -k {}", self.run.path().display());
        let started = process::run(self.command("pg_ctl").args(["start", "-t", "600", "-l", "log", "-o", &options]), WITHIN);
        assert!(started.status.success(), "{}", fs::read_to_string(self.run.path().join("log")).unwrap());
    }

    fn transactions(&self) -> u64 {
        self.sql("select count(*) from pgbench_history").parse().unwrap()
    }
}

/// The server ends as in a crash.
impl Drop for Postgres {
    fn drop(&mut self) {
        process::run(self.command("pg_ctl").args(["stop", "-m", "immediate"]), WITHIN);
    }
}

fn mount(world: &World, region: &'static str) -> Mount {
    let mount =
        world.mount(MountSpec { name: region, region: Some(region), flags: &["--allow-other"], within: Some(2 * WITHIN) });
    fs::set_permissions(mount.path().parent().unwrap(), fs::Permissions::from_mode(0o711)).unwrap();
    mount
}

/// The line of the runbook for a lost region that begins with these words, without the program's name.
fn from_runbook(beginning: &str) -> String {
    let runbook = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../runbooks/region-lost.md")).unwrap();
    let mut commands = runbook.lines().filter_map(|line| line.trim().strip_prefix("farshore "));
    commands.find(|line| line.starts_with(beginning) && !line.contains("--dry-run")).unwrap().to_owned()
}

/// Runs pgbench, lets the copies fall behind a checkpoint, and returns how many transactions the mirror had been said to have.
fn work_until_the_loss(world: &World) -> u64 {
    let mount = mount(world, PRIMARY);
    let server = Postgres::on(&mount);
    fs::create_dir(&server.data).and_then(|()| chown(&server.data, Some(NOBODY), Some(NOBODY))).unwrap();
    server.run("initdb", &["--data-checksums"]);
    server.start();
    server.sql("create extension amcheck");
    server.run("pgbench", &["-i", "-q", "-s", "2"]);
    let mut load = server.command("pgbench").args(["-n", "-c", "4", "-T", "900"]).stderr(Stdio::null()).spawn().unwrap();
    let after =
        |count: u64| wait_for("further transactions", 5 * SOON, || Some(server.transactions()).filter(|now| *now > count));
    let safe = after(1000);
    world.operate(PRIMARY, "wait demo --region eu-west --timeout 4m").done();
    println!("under load the recovery point is {} s old", world.lag_of(MIRROR)["data_seconds_behind"]);
    world.operate(PRIMARY, "replication pause demo").done();
    after(server.transactions() + 200);
    server.sql("checkpoint");
    drop(server);
    load.wait().unwrap();
    safe
}

#[test]
#[ignore = "it needs PostgreSQL; `./verify --all postgres` runs it"]
fn law_13_a_database_under_load_is_whole_after_the_steps_of_the_runbook() {
    fuse::require_fuse();
    let world = World::start_apart(WorldOptions { nodes: 1, block_size: "4MiB" }, FAR);
    let safe = work_until_the_loss(&world);
    world.kill_node("use-a");
    world.kill_bucket(PRIMARY);
    world.operate(MIRROR, &from_runbook("failover")).done();
    let mount = mount(&world, MIRROR);
    let server = Postgres::on(&mount);
    server.start();
    server.run("pg_amcheck", &["--heapallindexed", "--parent-check"]);
    let (kept, balances) = (server.transactions(), server.sql(BALANCES));
    assert!(kept >= safe, "{kept} of {safe} transactions are left");
    assert!(balances.split('|').all(|sum| balances.starts_with(&format!("{sum}|"))), "{balances}");
    server.run("pgbench", &["-n", "-t", "20"]);
    assert_eq!(server.transactions(), kept + 20);
}
