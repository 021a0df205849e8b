//! Runs the examples of `docs/concepts/SEMANTICS.md` with a mount in the other region, and with `--writeback`. Only their `mount` lines change.
//!
//! The examples of one test share a deployment and its mounts, and each runs in an empty directory. The link between the regions has a
//! delay, so that a mount which should have waited for the other region reads an old state.

use super::{SEMANTICS, WorldEnvironment, nodes_for, page};
use crate::zones::moves::under_moves;
use crate::zones::with_zones;
use farshore_live::document::{self, Expectation, Failure, MountLine, Statement, Step, WorldEvent};
use farshore_live::play::{self, Environment};
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{LineSpec, Mount, MountSpec, World, WorldOptions, fuse, wait_for};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// The section whose examples hold with any one of their mounts in the other region.
const FROM_EVERY_REGION: &str = "In the primary's region";
/// The sections whose examples cannot hold with `--writeback`, each with the reason.
const NOT_WITH_WRITEBACK: [(&str, &str); 2] = [
    ("Read-only mounts of a mirror", "such a mount recalls nothing, so it sees a closed file only after its commit"),
    ("When a bucket is gone", "they rely on a `close` that waits for the bucket"),
];
/// Lines that read attributes which another mount has just changed, without opening the file. The page lets these be a second old. So
/// a mount in the other region repeats them, like a line with `?`. In the primary's region the first attempt must be right.
const ATTRIBUTES_MAY_BE_OLD: [&str; 5] = [
    "A$ getfattr -n user.state team/file | grep =",
    "B$ stat -c '%a %s' file",
    "B$ stat -c %s sparse",
    "B$ du -k file | cut -f 1",
    "A$ stat -c '%s %b' copy",
];
const WRITEBACK: &str = "--writeback";
/// The link's delay in each direction. It is longer than the start of a command.
const DELAY: Duration = Duration::from_millis(15);
/// The watchdog's deadline for a mount, which serves all examples of a test.
const MOUNTED_WITHIN: Duration = Duration::from_secs(1200);
/// A test ends at this number of failures, because a mount that hangs fails every further example after a long wait.
const FAILURES_MAX: usize = 4;

/// An example, and the heading of its section.
struct Example {
    section: String,
    statements: Vec<Statement>,
}

/// How the mounts of a run differ from those that its example names.
#[derive(Clone, Copy, Debug)]
struct Mode {
    /// The mount that is in the other region.
    far: Option<char>,
    has_writeback: bool,
}

impl Example {
    fn all() -> Vec<Example> {
        let text = page(SEMANTICS);
        let parsed = document::examples(Path::new(SEMANTICS), &text).unwrap_or_else(|failure| panic!("{failure}"));
        let with_section = |statements: Vec<Statement>| {
            let headings = text.lines().take(statements[0].line.number).filter_map(|line| line.strip_prefix("## "));
            Example { section: headings.last().unwrap_or_default().to_owned(), statements }
        };
        parsed.examples.into_iter().map(with_section).collect()
    }

    fn place(&self) -> String {
        format!("{SEMANTICS}:{}", self.statements[0].line.number)
    }

    /// The mounts that may be in the other region.
    fn movable(&self) -> Vec<char> {
        let name = |statement: &Statement| match &statement.step {
            Step::Mount(line) if self.section == FROM_EVERY_REGION && line.region == PRIMARY => Some(line.name),
            _ => None,
        };
        self.statements.iter().filter_map(name).collect()
    }

    fn events(&self) -> Vec<&WorldEvent> {
        let events = self.statements.iter().filter_map(|statement| match &statement.step {
            Step::World(event) => Some(event),
            _ => None,
        });
        events.collect()
    }

    fn in_mode(&self, mode: Mode) -> Vec<Statement> {
        let mut statements = self.statements.clone();
        for Statement { line, step } in &mut statements {
            match step {
                Step::Mount(mount) => {
                    if mode.far == Some(mount.name) {
                        MIRROR.clone_into(&mut mount.region);
                    }
                    if mode.has_writeback && !mount.flags.iter().any(|flag| flag == WRITEBACK) {
                        mount.flags.push(WRITEBACK.to_owned());
                    }
                }
                Step::Command { mount, expectation, .. } => {
                    let may_be_old = mode.far == Some(*mount) && ATTRIBUTES_MAY_BE_OLD.contains(&line.text.as_str());
                    if may_be_old && let Expectation::Succeed(output) = expectation {
                        *expectation = Expectation::SucceedInTime(output.take());
                    }
                }
                Step::World(_) => {}
            }
        }
        statements
    }
}

/// A deployment whose mounts stay from one example to the next.
struct SharedEnvironment<'w> {
    mounts: Vec<(MountLine, Mount)>,
    world: &'w World,
    /// The name of the present example's directory.
    directory: usize,
}

impl SharedEnvironment<'_> {
    fn play(&mut self, example: &Example, mode: Mode) -> Result<(), Failure> {
        let (file, statements, events) = (Path::new(SEMANTICS), example.in_mode(mode), example.events());
        // Only a killed leader is easy to undo.
        if !events.iter().all(|event| matches!(event, WorldEvent::KillLeader(_))) {
            return play::play(&mut WorldEnvironment::new(nodes_for(&statements)), file, &statements);
        }
        self.directory += 1;
        // A mount of the example would hold a lease on a directory that it has made, which it does not on a volume's root.
        let maker = MountLine { name: 'Z', region: PRIMARY.to_owned(), flags: Vec::new() };
        std::fs::create_dir(self.mount(&maker)).unwrap();
        let outcome = play::play(self, file, &statements);
        if !events.is_empty() {
            self.world.up();
        }
        outcome
    }
}

impl Environment for SharedEnvironment<'_> {
    fn mount(&mut self, line: &MountLine) -> PathBuf {
        let at = self.mounts.iter().position(|(known, _)| known == line).unwrap_or(self.mounts.len());
        if at == self.mounts.len() {
            let flags: Vec<&str> = line.flags.iter().map(String::as_str).collect();
            let name = format!("{}-{}-{at}", line.name, line.region);
            let region = (line.region != PRIMARY).then_some(line.region.as_str());
            let mount = self.world.mount(MountSpec { name: &name, region, flags: &flags, within: Some(MOUNTED_WITHIN) });
            self.mounts.push((line.clone(), mount));
        }
        let point = self.mounts[at].1.path();
        if line.region == MIRROR && !line.flags.iter().any(|flag| flag == "--flip") {
            // A mount that has turned to the primary would pass every example, and test nothing of its region.
            wait_for("the mount to read in its region", SOON, || {
                let said = self.world.cli_in(MIRROR, &["consistency", point.to_str().unwrap()]).done().text();
                said.contains("reads at: the region").then_some(())
            });
        }
        point.join(self.directory.to_string())
    }

    fn event(&mut self, event: &WorldEvent) {
        let WorldEvent::KillLeader(region) = event else { panic!("a shared deployment cannot undo {event:?}") };
        self.world.kill_node(&self.world.wait_leader(region));
    }

    fn shell(&self, _: &str) -> Command {
        panic!("a runbook needs a deployment of its own");
    }
}

fn apart() -> World {
    World::start_apart(WorldOptions::default(), LineSpec { bytes_per_second: None, delay: DELAY })
}

/// Runs the examples in their modes, and panics with the failures.
fn check(world: &World, mut runs: Vec<(&Example, Mode)>) {
    assert!(!runs.is_empty(), "{SEMANTICS}:0: nothing would be checked");
    // After an election a mount in the other region may read at the primary for a while, and the next example waits for its return.
    runs.sort_by_key(|(example, _)| !example.events().is_empty());
    let mut environment = SharedEnvironment { mounts: Vec::new(), world, directory: 0 };
    let failures = runs.into_iter().filter_map(|(example, mode)| {
        let failure = environment.play(example, mode).err();
        println!("{}: {} in {mode:?}", example.place(), if failure.is_some() { "fails" } else { "holds" });
        failure.map(|failure| format!("{failure}\n  in:       {mode:?}"))
    });
    let failures: Vec<String> = failures.take(FAILURES_MAX).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn the_examples_hold_with_either_mount_in_the_other_region() {
    fuse::require_fuse();
    let examples = Example::all();
    let mut runs = Vec::new();
    for example in &examples {
        runs.extend(example.movable().into_iter().map(|name| (example, Mode { far: Some(name), has_writeback: false })));
    }
    check(&apart(), runs);
}

#[test]
fn the_examples_hold_with_writeback_in_both_regions() {
    fuse::require_fuse();
    let examples = Example::all();
    let mut runs = Vec::new();
    for example in &examples {
        if let Some((_, reason)) = NOT_WITH_WRITEBACK.iter().find(|(section, _)| *section == example.section) {
            println!("{}: not run with {WRITEBACK}: {reason}", example.place());
            continue;
        }
        let placements = std::iter::once(None).chain(example.movable().into_iter().map(Some));
        runs.extend(placements.map(|far| (example, Mode { far, has_writeback: true })));
    }
    check(&apart(), runs);
}

/// The other sections need a deployment of their own, or reads in a mirror's region, which a volume with several zones does not have.
#[test]
fn the_examples_of_the_primarys_region_hold_on_four_zones_while_directories_move() {
    fuse::require_fuse();
    let (examples, world) =
        (Example::all(), World::start_from(|| with_zones(&farshore_live::topology::made(WorldOptions::default()), 4)));
    let near = examples.iter().filter(|example| example.section == FROM_EVERY_REGION);
    under_moves(&world, || check(&world, near.map(|example| (example, Mode { far: None, has_writeback: false })).collect()));
}

#[test]
fn every_exception_names_a_place_of_the_page() {
    let examples = Example::all();
    for section in NOT_WITH_WRITEBACK.map(|(section, _)| section).into_iter().chain([FROM_EVERY_REGION]) {
        assert!(examples.iter().any(|example| example.section == section), "{SEMANTICS} has no examples under {section:?}");
    }
    for text in ATTRIBUTES_MAY_BE_OLD {
        let statements = examples.iter().flat_map(|example| &example.statements);
        assert_eq!(
            statements.filter(|statement| statement.line.text == text).count(),
            1,
            "lines of {SEMANTICS} that are {text:?}"
        );
    }
}

#[test]
fn a_mode_changes_the_mounts_and_only_the_listed_lines_of_the_far_one() {
    let steps = |statements: Vec<Statement>| statements.into_iter().map(|statement| statement.step).collect::<Vec<_>>();
    let parse = |lines: &str| {
        let text = format!("```farshore-example\n{lines}\n= 1\nB$ cat sparse\n```\n");
        document::examples(Path::new(SEMANTICS), &text).unwrap().examples.remove(0)
    };
    let statements = parse("mount A us-east\nmount B us-east\nB$ stat -c %s sparse");
    let example = Example { section: FROM_EVERY_REGION.to_owned(), statements };
    assert_eq!(example.movable(), ['A', 'B']);
    let far = |name| steps(example.in_mode(Mode { far: Some(name), has_writeback: false }));
    assert_eq!(far('A'), steps(parse("mount A eu-west\nmount B us-east\nB$ stat -c %s sparse")));
    assert_eq!(far('B'), steps(parse("mount A us-east\nmount B eu-west\nB? stat -c %s sparse")));
    let keeping = steps(example.in_mode(Mode { far: None, has_writeback: true }));
    assert!(keeping[..2].iter().all(|step| matches!(step, Step::Mount(line) if line.flags == [WRITEBACK])), "{keeping:?}");
}
