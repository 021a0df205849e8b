//! Executes the claims of the documentation. `docs/concepts/SEMANTICS.md` and `runbooks/README.md` describe the formats.
//!
//! Each example runs in a world of its own with an empty volume, and `modes` runs it again with other mounts. `runbooks` has the
//! runbooks' tests.

mod drills;
mod first_examples;
mod modes;
mod readme;
mod runbooks;

use farshore_live::document::{self, MountLine, Statement, Step, WorldEvent};
use farshore_live::play::{self, Environment};
use farshore_live::{Mount, MountSpec, World, binary, fuse, wait_for};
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
/// Every page in `runbooks` must have a test in the module `runbooks`, and its name in this list.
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
}

impl WorldEnvironment {
    /// The shipped world, with so many nodes in each region.
    fn new(nodes: usize) -> WorldEnvironment {
        WorldEnvironment { mounts: Vec::new(), world: World::start_shipped(nodes) }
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
            WorldEvent::KillBucket(region) => self.world.kill_bucket(region),
            WorldEvent::StartBucket(region) => self.world.start_bucket(region),
            other => panic!("only the deployment on hosts has {other:?}"),
        }
    }

    fn shell(&self, line: &str) -> Command {
        let programs = self.world.scratch("bin");
        let link = programs.join("farshore");
        if !link.exists() {
            std::os::unix::fs::symlink(binary::farshore(), &link).unwrap();
        }
        let path = std::env::var_os("PATH").unwrap_or_default();
        let path = std::env::join_paths(std::iter::once(programs).chain(std::env::split_paths(&path))).unwrap();
        let world = self.world.command(&[]);
        let known = world.get_envs().filter_map(|(name, value)| Some((name, value?)));
        let mut command = Command::new("sh");
        command.args(["-c", line]).current_dir(self.world.scratch("")).envs(known).env("PATH", path);
        command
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
        let mut environment = WorldEnvironment::new(nodes_for(example));
        play::play(&mut environment, &page.file, example).unwrap_or_else(|failure| panic!("{failure}"));
        println!("{name}:{}: {} lines hold", example[0].line.number, example.len());
    }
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
