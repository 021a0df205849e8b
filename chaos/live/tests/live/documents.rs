//! Executes the claims of the documentation. `docs/concepts/SEMANTICS.md` and `runbooks/README.md` describe the formats.
//!
//! Each example runs in a world of its own with an empty volume, and `modes` runs it again with other mounts. A runbook uses one
//! world from its drill to its last line.

mod faults;
mod first_examples;
mod modes;
mod readme;

use crate::backups::{backup_to, is_listed, wait_busy, write};
use crate::keeping::Beside;
use farshore_live::document::{self, MountLine, Statement, Step, WorldEvent};
use farshore_live::load::Load;
use farshore_live::play::{self, Environment};
use farshore_live::{Mount, MountSpec, World, binary, fuse, topology, wait_for};
use farshore_types::Role;
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// The longest wait until the other region has caught up.
const CAUGHT_UP_WITHIN: Duration = Duration::from_secs(120);
const PRIMARY: &str = "us-east";
const SEMANTICS: &str = "docs/concepts/SEMANTICS.md";
/// The folders of the manual.
const SECTIONS: [&str; 7] = ["start", "concepts", "guides", "access", "operating", "reference", "internals"];
/// Every page in `runbooks` must have a test below or in `faults`, and its name in this list.
const RUNBOOKS: [&str; 19] = [
    "block-failing",
    "bucket-lost",
    "bucket-moved",
    "bucket-replaced",
    "certificate-expired",
    "client-lost",
    "come-back",
    "disk-full",
    "heal",
    "lag-growing",
    "majority-lost",
    "mirror-lost",
    "node-lost",
    "older-copy",
    "planned-move",
    "region-lost",
    "replication-stuck",
    "set-lost",
    "two-primaries",
];

/// A world of processes, and the mounts of its examples.
struct WorldEnvironment {
    // Declared before the world, so that the mounts are dropped first.
    mounts: Vec<Mount>,
    world: World,
    /// Whether a mount is ready only when the clusters know from it how the buckets answer. Until then `farshore lag --check` fails.
    reports: bool,
    load: Option<Load>,
}

impl WorldEnvironment {
    /// The shipped world. If the statements cut it, it has one node in each region.
    fn new(statements: &[Statement], nodes: usize, reports: bool) -> WorldEnvironment {
        let world = if statements.iter().any(|statement| statement.step == Step::World(WorldEvent::Cut)) {
            World::start_faulty(|| topology::shipped(1), None)
        } else {
            World::start_shipped(nodes)
        };
        WorldEnvironment { mounts: Vec::new(), world, reports, load: None }
    }

    /// Waits until the entry of every region in `farshore lag` meets a condition.
    fn wait_regions(&self, what: &str, is: impl Fn(&Value) -> bool) {
        wait_for(what, CAUGHT_UP_WITHIN, || {
            let lag = self.world.lag();
            let regions = lag["regions"].as_array()?;
            // The topology has two regions. Fewer entries mean that the answer is incomplete.
            (regions.len() == 2 && regions.iter().all(&is)).then_some(())
        });
    }
}

impl Environment for WorldEnvironment {
    fn mount(&mut self, line: &MountLine) -> PathBuf {
        let flags: Vec<&str> = line.flags.iter().map(String::as_str).collect();
        let name = line.name.to_string();
        let region = (line.region != PRIMARY).then_some(line.region.as_str());
        let spec = MountSpec { name: &name, region, ..MountSpec::default() };
        let mount = self.world.mount(MountSpec { flags: &flags, ..spec });
        let path = mount.path().to_owned();
        self.mounts.push(mount);
        if self.reports {
            wait_for("the clusters to hear how the buckets answer", CAUGHT_UP_WITHIN, || {
                let lag = self.world.lag();
                let concerns = lag["verdicts"].as_array()?.iter().flat_map(|verdict| verdict["concerns"].as_array());
                (!concerns.flatten().any(|concern| concern["concern"] == "bucket_unknown")).then_some(())
            });
        }
        path
    }

    fn event(&mut self, event: &WorldEvent) {
        match event {
            WorldEvent::CaughtUp => self.wait_regions("every mirror to have applied everything", |region| {
                region["region"] == PRIMARY || region["entries_behind"] == 0
            }),
            WorldEvent::Copied => self.wait_regions("everything to be recoverable in every region", |region| {
                region["recoverable"].is_u64() && region["recoverable"] == region["committed"]
            }),
            WorldEvent::Pause => drop(self.world.cli(&["replication", "pause", "demo"]).done()),
            WorldEvent::Resume => drop(self.world.cli(&["replication", "resume", "demo"]).done()),
            WorldEvent::KillLeader(region) => self.world.kill_node(&self.world.wait_leader(region)),
            WorldEvent::LoseNode(node) => self.world.lose_node(node),
            WorldEvent::KillBucket(region) => self.world.kill_bucket(region),
            WorldEvent::LoseBucket(region) => {
                self.world.kill_bucket(region);
                std::fs::remove_dir_all(self.world.bucket_dir(region)).unwrap();
            }
            WorldEvent::LoseBlocks(region) => {
                self.world.blocks(region).values().for_each(|block| std::fs::remove_file(block).unwrap());
                self.event(&WorldEvent::Resume);
                self.wait_regions("a copy to fail", |line| {
                    line["region"] == **region || line["failing_blocks"].as_u64() > Some(0)
                });
            }
            WorldEvent::Load => self.load = Some(Load::slow(self.mounts[0].path())),
            WorldEvent::StartBucket(region) => self.world.start_bucket(region),
            WorldEvent::KillRegion(region) => self.world.kill_region(region),
            WorldEvent::Cut => self.world.cut(&["use-a"], &["euw-a"]),
            WorldEvent::Mend => self.world.mend_cuts(),
            WorldEvent::Promote(region) => self.world.promote(region),
            WorldEvent::CopyDisks(region) => self.world.copy_disks(region),
            WorldEvent::RestoreDisks(region) => self.world.restore_disks(region),
        }
    }

    fn prepare(&self, command: &mut Command) {
        let programs = self.world.scratch("bin");
        let link = programs.join("farshore");
        if !link.exists() {
            std::os::unix::fs::symlink(binary::farshore(), &link).unwrap();
        }
        let path = std::env::var_os("PATH").unwrap_or_default();
        let path = std::env::join_paths(std::iter::once(programs).chain(std::env::split_paths(&path))).unwrap();
        let world = self.world.command(&[]);
        let known = world.get_envs().filter_map(|(name, value)| Some((name, value?)));
        command.envs(known).env("PATH", path).env("MOUNT", self.world.scratch("mount-runbook"));
        command.env("CACHE", self.world.scratch("cache-lost"));
        command.env("NEW_BUCKET", format!("file://{}", self.world.scratch("new-bucket").display()));
    }
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap().to_owned()
}

fn page(name: &str) -> String {
    std::fs::read_to_string(root().join(name)).unwrap_or_else(|error| panic!("{name}:0: the page cannot be read: {error}"))
}

/// An election needs three nodes. Everything else is faster with one.
fn nodes_for(statements: &[Statement]) -> usize {
    let kills = |statement: &Statement| matches!(statement.step, Step::World(WorldEvent::KillLeader(_)));
    if statements.iter().any(kills) { 3 } else { 1 }
}

#[test]
fn the_examples_of_the_semantics_are_true() {
    fuse::require_fuse();
    let name = SEMANTICS;
    let page = document::examples(Path::new(name), &page(name)).unwrap_or_else(|failure| panic!("{failure}"));
    assert!(!page.examples.is_empty(), "{name}:0: nothing would be checked");
    for example in &page.examples {
        let mut environment = WorldEnvironment::new(example, nodes_for(example), false);
        play::play(&mut environment, &page.file, example).unwrap_or_else(|failure| panic!("{failure}"));
        println!("{name}:{}: {} lines hold", example[0].line.number, example.len());
    }
}

/// Executes one runbook on the shipped world, for which it is written.
fn rehearse(name: &str) -> WorldEnvironment {
    assert!(RUNBOOKS.contains(&name), "{name} is missing in the list of runbooks");
    fuse::require_fuse();
    let name = format!("runbooks/{name}.md");
    let page = document::runbook(Path::new(&name), &page(&name)).unwrap_or_else(|failure| panic!("{failure}"));
    assert!(!page.lines.is_empty(), "{name}:0: nothing would be checked");
    let mut environment = WorldEnvironment::new(&page.drill, 3, true);
    play::rehearse(&mut environment, &page).unwrap_or_else(|failure| panic!("{failure}"));
    println!("{name}: {} lines hold", page.lines.len());
    environment
}

/// After this runbook the mount from before has written without an error, and the primary's bucket alone has everything.
fn rehearse_change_of_bucket(name: &str) {
    let mut environment = rehearse(name);
    let load = environment.load.take().expect("the drill has a load");
    load.wait_for_more(3, CAUGHT_UP_WITHIN);
    let written = load.finish();
    environment.event(&WorldEvent::Copied);
    let compared = environment.world.cli(&["heal", "demo", "--dry-run", "--json"]).done().json();
    let missing: Vec<_> = compared["regions"].as_array().unwrap().iter().map(|region| region["missing"].as_u64()).collect();
    assert_eq!(missing, [Some(0); 2], "{compared}");
    environment.world.kill_bucket("eu-west");
    let fresh = environment.world.mount(MountSpec { name: "fresh", ..MountSpec::default() });
    written.assert_in(fresh.path());
    assert_eq!(std::fs::read(fresh.join("old")).unwrap(), b"old\n");
}

#[test]
fn the_runbook_bucket_moved_works() {
    rehearse_change_of_bucket("bucket-moved");
}

#[test]
fn the_runbook_bucket_moved_takes_the_backups_along() {
    fuse::require_fuse();
    let name = "runbooks/bucket-moved.md";
    let page = document::runbook(Path::new(name), &page(name)).unwrap_or_else(|failure| panic!("{failure}"));
    let mut environment = WorldEnvironment::new(&page.drill, 1, true);
    let world = &environment.world;
    world.edit_topology(|text| format!("{text}\n{}", backup_to(PRIMARY)));
    world.operate(PRIMARY, "apply").done();
    wait_busy(world, "the first moment", || world.operate(PRIMARY, "backup").status.success());
    let (at, at_us) = write(world, "removed");
    world.operate(PRIMARY, "rm demo:/removed").done();
    wait_busy(world, "the moment to be listed", || is_listed(world, at_us));

    play::rehearse(&mut environment, &page).unwrap_or_else(|failure| panic!("{failure}"));
    environment.load.take().expect("the drill has a load").finish();
    let world = &environment.world;
    assert!(is_listed(world, at_us));
    let last_listed = || world.operate(PRIMARY, "backup --json").json().as_array()?.last()?["until_us"].as_u64();
    let (_, moved_us) = write(world, "moved");
    wait_busy(world, "the backup to go on in the new bucket", || last_listed() > Some(moved_us));
    assert!(!world.pids().contains_key("bucket-us-east"), "the old bucket's server has ended");
    world.kill_bucket("eu-west");
    let old = Beside(world, world.scratch("").join("restored"));
    world.operate(PRIMARY, &format!("restore demo --at {at} --as restored")).done();
    assert_eq!(old.run("cat restored:/removed").stdout, b"removed");
}

#[test]
fn the_runbook_bucket_replaced_works() {
    rehearse_change_of_bucket("bucket-replaced");
}

#[test]
fn the_runbook_bucket_lost_works() {
    rehearse("bucket-lost");
}

#[test]
fn the_runbook_block_failing_works() {
    rehearse("block-failing");
}

#[test]
fn the_runbook_heal_works() {
    rehearse("heal");
}

#[test]
fn the_runbook_lag_growing_works() {
    rehearse("lag-growing");
}

#[test]
fn the_runbook_mirror_lost_works() {
    let environment = rehearse("mirror-lost");
    assert_eq!(environment.world.cli(&["cat", "demo:/old"]).done().text(), "copied\n");
}

#[test]
fn the_runbook_majority_lost_works() {
    let environment = rehearse("majority-lost");
    assert_eq!(environment.world.cli(&["cat", "demo:/old"]).done().stdout, b"kept\n");
}

#[test]
fn the_runbook_node_lost_works() {
    rehearse("node-lost");
}

#[test]
fn the_runbook_replication_stuck_works() {
    rehearse("replication-stuck");
}

#[test]
fn the_runbook_region_lost_works() {
    let environment = rehearse("region-lost");
    let manifest = std::fs::read_to_string(environment.world.dir().join("loss.jsonl")).unwrap();
    assert!(manifest.lines().any(|line| line.contains("\"write\"") && line.contains("new\"")), "{manifest}");
    assert!(!manifest.contains("\"absent\""), "{manifest}");
}

#[test]
fn the_runbook_come_back_works() {
    let environment = rehearse("come-back");
    assert_eq!(std::fs::read(environment.world.dir().join("lost/epoch-1/new")).unwrap(), b"lost\n");
}

#[test]
fn the_runbook_older_copy_works() {
    let environment = rehearse("older-copy");
    assert_eq!(environment.world.standing(PRIMARY).role, Role::Primary);
    environment.world.kill_bucket("eu-west");
    assert_eq!(environment.world.cli(&["cat", "demo:/later"]).done().stdout, b"kept\n");
}

#[test]
fn the_runbook_planned_move_works() {
    let mut environment = rehearse("planned-move");
    let load = environment.load.take().expect("the drill has a load");
    load.wait_for_more(3, CAUGHT_UP_WITHIN);
    let fresh = environment.world.mount(MountSpec { name: "fresh", ..MountSpec::default() });
    load.finish().assert_in(fresh.path());
}

#[test]
fn the_runbook_two_primaries_works() {
    let environment = rehearse("two-primaries");
    // The page ends with the choice of the old primary's history.
    assert_ne!(environment.world.standing("eu-west").role, Role::Primary);
    assert_eq!(environment.world.cli(&["cat", "demo:/new"]).done().stdout, b"lost\n");
}

/// The names of the pages in a directory, without `.md`.
fn pages_in(directory: &str) -> BTreeSet<String> {
    let entries = std::fs::read_dir(root().join(directory)).unwrap_or_else(|error| panic!("{directory}: {error}"));
    let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    names.filter_map(|name| name.strip_suffix(".md").map(str::to_owned)).collect()
}

#[test]
fn no_document_with_executable_blocks_is_left_out() {
    let mut runbooks = pages_in("runbooks");
    assert!(runbooks.remove("README"), "runbooks/README.md describes the format");
    assert_eq!(runbooks, RUNBOOKS.map(str::to_owned).into());
    let index = page("runbooks/README.md");
    for name in RUNBOOKS {
        assert!(index.contains(&format!("({name}.md)")), "runbooks/README.md does not name {name}");
    }
    let others = [".", "docs", "docs/internals/decisions"].map(str::to_owned);
    for directory in others.into_iter().chain(SECTIONS.map(|section| format!("docs/{section}"))) {
        for name in pages_in(&directory) {
            let path = format!("{directory}/{name}.md");
            let has_blocks = page(&path).lines().any(|line| line.trim().starts_with("```farshore"));
            assert_eq!(has_blocks, path == SEMANTICS, "{path}: blocks are executed in SEMANTICS.md and runbooks only");
        }
    }
}
