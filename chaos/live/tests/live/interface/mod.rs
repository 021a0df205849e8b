//! The JSON keys, routes and metrics of running deployments are those that `interface/` lists.

mod changes;
mod clones;
mod filled;
mod handovers;
pub mod metrics;
mod quotas;
mod routes;
mod snapshots;
mod trash;
mod views;

use farshore_client::internal::{MountStats, Timed};
use farshore_console::events::Event;
use farshore_live::interface::Outputs;
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{Mount, MountSpec, World, WorldOptions, fuse, topology, wait_for};
use farshore_wire::audit::{Actor, AuditEvent, AuditRecord};
use farshore_wire::view::{FullSyncView, OwedBlock, SessionView, StagedView, WorkerView};
use filled::fill;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;

const ONE: WorldOptions = WorldOptions { nodes: 1, block_size: "64KiB" };

/// Runs commands with `--json`, and records their keys.
struct Script<'a> {
    world: &'a World,
    outputs: Outputs,
}

impl Script<'_> {
    fn new(world: &World) -> Script<'_> {
        Script { world, outputs: Outputs::default() }
    }

    /// Runs `farshore SOURCE REST --json`, which must succeed. `source` names the output in the list.
    fn run(&mut self, source: &str, rest: &str) {
        let printed = self.world.operate(PRIMARY, &format!("{source} {rest} --json")).done();
        let values: Vec<Value> = serde_json::Deserializer::from_slice(&printed.stdout).into_iter().map(Result::unwrap).collect();
        values.iter().for_each(|value| self.outputs.record(source, value));
    }

    /// Repeats a command until `complete` accepts what it prints first, and records what `complete` has made of that. The exit code does
    /// not count, because it may say that a region is not well.
    fn run_until(&mut self, source: &str, rest: &str, complete: impl Fn(&mut Value) -> Option<()>) {
        let output = wait_for(&format!("the whole output of `{source}`"), SOON, || {
            let printed = self.world.operate(PRIMARY, &format!("{source} {rest} --json"));
            eprint!("{}", printed.stderr);
            let mut output = serde_json::Deserializer::from_slice(&printed.stdout).into_iter().next()?.unwrap();
            complete(&mut output).map(|()| output)
        });
        self.outputs.record(source, &output);
    }
}

fn with_all_features() -> String {
    let keeping = format!("backup = {{ every = \"1h\", keep = \"1d\", to = [\"{PRIMARY}\"] }}\naudit = {{ keep = \"1d\" }}\n");
    topology::made(ONE).replace("= { } }", "= { rpo_metadata = \"1m\", rpo_data = \"1m\" } }") + &keeping
}

fn files(script: &mut Script, mount: &Mount) {
    let path = mount.path().display();
    fs::write(mount.join(<std::ffi::OsStr as std::os::unix::ffi::OsStrExt>::from_bytes(b"\xff")), "").unwrap();
    script.run("ls", "demo:/");
    script.run("stat", "demo:/copied");
    script.run("info", "demo:/copied --blocks");
    script.run("warmup", &format!("{path}/copied"));
    script.run("mdtest", "demo:/ --sessions 1 --dirs 1 --depth 1 --files 1 --write 1");
    script.run("bench", "demo:/ --sessions 1 --big-file-size 1MiB --small-file-count 1 --keep-caches");
    let once = "--count 1 --interval 100ms";
    script.run_until("stats", &format!("{path} {once}"), fill::<MountStats>);
    script.run_until("profile", &format!("{path} {once}"), fill::<BTreeMap<String, Timed>>);
    script.run_until("top", once, |clients| clients.get(0).map(drop));
}

fn observations(script: &mut Script) {
    script.run_until("status", "", views::status);
    script.run_until("lag", "", views::lag);
    script.run_until("volume list", "", |_| Some(()));
    script.run_until("replication status", "", views::replication);
    script.run_until("replication status --failing", "", |regions| {
        fill::<Vec<OwedBlock>>(regions.get_mut(PRIMARY)?.get_mut("blocks")?)
    });
    script.run_until("heal", "", |healed| fill::<Vec<FullSyncView>>(healed.get_mut("regions")?));
    script.run_until("scrub", "", |scrubbed| {
        let volume = scrubbed.pointer_mut("/volumes/0")?;
        fill::<Vec<farshore_control::heal::ScrubReport>>(volume.get_mut("regions")?)?;
        volume["backups"] = volume["regions"].clone();
        Some(())
    });
    script.run_until("fsck", "", |checked| {
        fill::<farshore_types::Recount>(checked.get_mut("metadata")?)?;
        checked["after_repair"] = checked["metadata"].clone();
        fill::<Vec<FullSyncView>>(checked.get_mut("regions")?)
    });
    script.run_until("gc", "", |collected| {
        let regions = collected.get_mut("regions")?.as_array_mut().filter(|regions| !regions.is_empty())?;
        regions.iter_mut().try_for_each(|region| {
            region["unknown_objects"].as_u64()?;
            fill::<Vec<farshore_wire::garbage::Hold>>(region.get_mut("holds")?)
        })
    });
    script.run_until("session list", "", fill::<Vec<SessionView>>);
    script.run_until("worker list", "", fill::<BTreeMap<String, Vec<WorkerView>>>);
    script.run_until("staged list", "", fill::<Vec<StagedView>>);
    script.run_until("events", "", fill::<Event>);
    script.run_until("backup", "", |regions| regions.get(0).map(drop));
    script.run_until("switchover --dry-run", "--to eu-west", |report| report["mounts"].get(0).map(drop));
    script.run_until("upgrade", "--dry-run", |report| fill::<Vec<SessionView>>(report.get_mut("old_clients")?));
    script.run_until("node logs", "use-a", |log| log["lines"].get(0).map(drop));
    script.run_until("doctor", "", |_| Some(()));
    script.run_until("audit", "", |line| {
        serde_json::from_value::<AuditRecord>(line.clone()).unwrap();
        let (text, address) = (|| "*".to_owned(), [127, 0, 0, 1].into());
        let actor = Actor { holder: text(), token: Some(text()), address, host: text(), mount: text() };
        let Value::Object(record) =
            serde_json::to_value(AuditRecord { time_us: 1, actor, event: filled::sample::<AuditEvent>() }).unwrap()
        else {
            return None;
        };
        line.as_object_mut().map(|line| line.extend(record))
    });
    for source in ["mirror list", "up"] {
        script.run(source, "");
    }
    for (source, rest) in [("config", ""), ("format", "demo")] {
        script.run_until(source, rest, |record| {
            fill::<Vec<farshore_types::FormerBucket>>(record.get_mut("regions")?.get_mut(0)?.get_mut("former")?)
        });
    }
}

fn steering(script: &mut Script) {
    script.run("token create", "demo --read-only --expires 1d --from 127.0.0.1 --out listed.token");
    script.run("token list", "");
    script.run("replication retry", "");
    script.run("replication write-off", "--target eu-west --file /copied --reason none");
    script.run("replication resume", "");
    script.run("replication limit", "--bandwidth 1GiB/s");
    script.run("replication pause", "--target eu-west");
}

#[test]
fn commands_routes_and_metrics_are_as_listed() {
    fuse::require_fuse();
    let world = World::start_from(with_all_features);
    let [near, far] = [(); 2].map(|()| format!("127.0.0.1:{}", world.free_port()));
    let writer = world.mount(MountSpec { name: "near", flags: &["--metrics", &near, "--no-bgjob"], ..MountSpec::default() });
    let flags = ["--metrics", &far, "--read-only", "--no-bgjob"];
    let reader = world.mount(MountSpec { name: "far", region: Some(MIRROR), flags: &flags, ..MountSpec::default() });
    let mut pages = metrics::Pages::of(&world, [near, far]);
    fs::write(writer.join("copied"), [1; 100_000]).unwrap();
    pages.copy_by_a_worker();

    let mut script = Script::new(&world);
    files(&mut script, &writer);
    observations(&mut script);
    routes::call_each(&world, &mut script.outputs);
    steering(&mut script);
    pages.check(&writer, &reader);
    script.outputs.check("json.txt");
}
