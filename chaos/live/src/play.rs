//! Executes the blocks of a page in a world of processes, or in another [`Environment`].
//!
//! A wrong claim is a [`Failure`] with its file and line. This includes panics of the harness, whose own messages do not
//! name the place.

use crate::document::{Expectation, Failure, Line, MountLine, Runbook, ShellLine, Statement, Step, WorldEvent};
use crate::process;
use crate::shell::{Said, Shell};
use std::any::Any;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

/// The longest run of a command, and the longest time for which a command is repeated until its result is right.
const COMMAND_WITHIN: Duration = Duration::from_secs(60);
/// The longest run of a runbook's line. Some lines wait until all blocks are copied.
const SHELL_LINE_WITHIN: Duration = Duration::from_secs(120);
/// The pause between two attempts of a repeated command.
const AGAIN_AFTER: Duration = Duration::from_millis(100);
/// The bytes of output, from its end, that a failure of a runbook's line shows.
const PRINTED_BYTES: usize = 4 << 10;

/// Executes the steps that involve the world. It panics if it does not support a step.
pub trait Environment {
    /// Mounts the volume. The directory stays until the environment is dropped.
    fn mount(&mut self, line: &MountLine) -> PathBuf;
    fn event(&mut self, event: &WorldEvent);
    /// The command that runs a line of the operator, with the variables that runbooks may use.
    fn shell(&self, line: &str) -> Command;
}

/// Executes the statements of an example or a drill. Its shells have ended when this returns.
pub fn play(environment: &mut dyn Environment, file: &Path, statements: &[Statement]) -> Result<(), Failure> {
    let mut shells: BTreeMap<char, Shell> = BTreeMap::new();
    for statement in statements {
        let attempt = catch_unwind(AssertUnwindSafe(|| step(environment, &mut shells, &statement.step)));
        let outcome = attempt.unwrap_or_else(|panic| Err(("that it can be done".to_owned(), reason(panic.as_ref()))));
        outcome.map_err(|(expected, found)| failure(file, &statement.line, expected, found))?;
    }
    Ok(())
}

/// Executes a runbook: its first drill, and then all lines and further drills in order.
pub fn rehearse(environment: &mut dyn Environment, page: &Runbook) -> Result<(), Failure> {
    play(environment, &page.file, &page.drill)?;
    let mut later = &page.later[..];
    for line in &page.lines {
        let due;
        (due, later) = later.split_at(later.partition_point(|statement| statement.line.number < line.line.number));
        play(environment, &page.file, due)?;
        let attempt = catch_unwind(AssertUnwindSafe(|| shell_line(environment, line)));
        let outcome = attempt.unwrap_or_else(|panic| Err(reason(panic.as_ref())));
        outcome.map_err(|found| failure(&page.file, &line.line, format!("exit {:?}", line.exits), found))?;
    }
    Ok(())
}

fn failure(file: &Path, line: &Line, expected: String, found: String) -> Failure {
    Failure { file: file.to_owned(), line: line.number, command: line.text.clone(), expected, found }
}

fn reason(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref::<&str>().copied());
    text.unwrap_or("a panic without a message").to_owned()
}

/// The expected and the actual result.
type Difference = (String, String);

fn step(environment: &mut dyn Environment, shells: &mut BTreeMap<char, Shell>, step: &Step) -> Result<(), Difference> {
    match step {
        Step::Mount(line) => {
            let directory = environment.mount(line);
            let before = shells.insert(line.name, Shell::start(&directory));
            assert!(before.is_none(), "{} is mounted twice", line.name);
            Ok(())
        }
        Step::World(event) => {
            environment.event(event);
            Ok(())
        }
        Step::Command { mount, command, expectation } => {
            let shell = shells.get_mut(mount).unwrap_or_else(|| panic!("{mount} is not mounted"));
            run(shell, command, expectation)
        }
    }
}

fn run(shell: &mut Shell, command: &str, expectation: &Expectation) -> Result<(), Difference> {
    let end = Instant::now() + COMMAND_WITHIN;
    loop {
        let difference = match shell.run(command, COMMAND_WITHIN) {
            Ok(said) => difference(expectation, &said),
            // The shell has ended, so the command cannot be repeated.
            Err(why) => return Err((wanted(expectation), why)),
        };
        match difference {
            None => return Ok(()),
            Some(_) if matches!(expectation, Expectation::SucceedInTime(_)) && Instant::now() < end => {
                std::thread::sleep(AGAIN_AFTER)
            }
            Some(difference) => return Err(difference),
        }
    }
}

fn wanted(expectation: &Expectation) -> String {
    match expectation {
        Expectation::Succeed(None) => "exit 0".to_owned(),
        Expectation::Succeed(Some(lines)) => format!("exit 0, printing {lines:?}"),
        Expectation::SucceedInTime(None) => format!("exit 0 within {} s", COMMAND_WITHIN.as_secs()),
        Expectation::SucceedInTime(Some(lines)) => format!("exit 0, printing {lines:?}, within {} s", COMMAND_WITHIN.as_secs()),
        Expectation::FailWith(error) => format!("a failure whose last line ends in {:?}", error_text(*error)),
    }
}

fn difference(expectation: &Expectation, said: &Said) -> Option<Difference> {
    let holds = match expectation {
        Expectation::Succeed(lines) | Expectation::SucceedInTime(lines) => {
            said.code == 0 && lines.as_ref().is_none_or(|lines| *lines == said.lines)
        }
        Expectation::FailWith(error) => {
            said.code != 0 && said.lines.last().is_some_and(|last| last.ends_with(&error_text(*error)))
        }
    };
    (!holds).then(|| (wanted(expectation), format!("exit {}, printing {:?}", said.code, said.lines)))
}

/// The message that programs print for an error.
fn error_text(error: i32) -> String {
    let text = std::io::Error::from_raw_os_error(error).to_string();
    text.split(" (os error").next().expect("a split has a first part").to_owned()
}

fn shell_line(environment: &dyn Environment, line: &ShellLine) -> Result<(), String> {
    let ended = process::run(&mut environment.shell(&line.line.text), SHELL_LINE_WITHIN);
    if ended.status.code().is_some_and(|code| line.exits.contains(&code)) {
        return Ok(());
    }
    let end = |bytes: &[u8]| String::from_utf8_lossy(&bytes[bytes.len().saturating_sub(PRINTED_BYTES)..]).into_owned();
    Err(format!("{}, printing\n{}{}", ended.status, end(&ended.stdout), end(ended.stderr.as_bytes())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::{examples, runbook};

    /// A local directory. Every mount shows the same files at once, as for clients in one region.
    struct LocalEnvironment(tempfile::TempDir);

    impl Environment for LocalEnvironment {
        fn mount(&mut self, _: &MountLine) -> PathBuf {
            self.0.path().to_owned()
        }

        fn event(&mut self, event: &WorldEvent) {
            panic!("a directory cannot do {event:?}");
        }

        fn shell(&self, line: &str) -> Command {
            let mut command = Command::new("sh");
            command.args(["-c", line]).env("MOUNT", self.0.path());
            command
        }
    }

    fn environment() -> LocalEnvironment {
        LocalEnvironment(tempfile::tempdir().unwrap())
    }

    fn play_first(text: &str) -> Result<(), Failure> {
        let page = examples(Path::new("SEMANTICS.md"), text)?;
        play(&mut environment(), &page.file, &page.examples[0])
    }

    const SEMANTICS: &str = include_str!("../../../docs/concepts/SEMANTICS.md");

    #[test]
    fn a_wrong_expectation_planted_in_a_copy_of_the_page_fails_with_its_place() {
        play_first(SEMANTICS).unwrap();
        let planted = SEMANTICS.replacen("\n= two\n", "\n= three\n", 1);
        let failure = play_first(&planted).unwrap_err();
        let line = planted.lines().position(|text| text == "= three").unwrap();
        assert_eq!(
            failure.to_string(),
            format!(
                "SEMANTICS.md:{line}: A$ cat file\n  expected: exit 0, printing [\"three\"]\n  found:    exit 0, printing [\"two\"]"
            )
        );
    }

    #[test]
    fn a_command_that_fails_otherwise_or_not_at_all_is_a_failure() {
        let play = |line: &str| play_first(&format!("```farshore-example\nmount A us-east\n{line}\n```\n"));
        play("A! ENOENT cat missing").unwrap();
        play("A! ENOTEMPTY mkdir -p a/b && rmdir a").unwrap();
        assert!(play("A! EIO cat missing").unwrap_err().found.contains("No such file"), "another error");
        assert!(play("A! ENOENT true").unwrap_err().found.contains("exit 0"), "a success");
        assert!(play("A$ cat missing").unwrap_err().found.contains("No such file"));
        assert!(play("A$ echo more\n= m").is_err(), "other output");
        assert!(play("A$ exit 0").unwrap_err().found.contains("the shell ended"));
        assert!(play("B$ true").unwrap_err().found.contains("B is not mounted"));
        assert!(
            play("deployment: pause").unwrap_err().found.contains("Pause"),
            "what the harness gives up about has a place too"
        );
    }

    #[test]
    fn a_wrong_exit_code_planted_in_a_runbook_fails_with_its_place() {
        let rehearse_text = |text: &str| rehearse(&mut environment(), &runbook(Path::new("page.md"), text)?);
        let text = "<!-- drill: mount A us-east; A$ echo x > file -->\n```farshore-runbook\ntest -f \"$MOUNT\"/file\nsh -c 'exit 3'  # exit 0 3\n```\n";
        rehearse_text(text).unwrap();
        let failure = rehearse_text(&text.replace("0 3", "0 4")).unwrap_err();
        assert_eq!((failure.line, failure.expected.as_str()), (4, "exit [0, 4]"));
        assert!(failure.found.contains("exit status: 3"), "{failure}");
        assert_eq!(rehearse_text(&text.replace("echo x >", "cat")).unwrap_err().line, 1, "the drill is a claim as well");
        let later = "<!-- drill: mount A us-east; A$ rm file -->\n```farshore-runbook\ntest -f \"$MOUNT\"/file\n```\n";
        assert_eq!(rehearse_text(&format!("{text}{later}")).unwrap_err().line, 8, "a later drill comes between the lines");
    }
}
