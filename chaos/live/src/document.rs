//! Parses pages with executable blocks: `farshore-example` and `farshore-runbook`, and the `drill` comments of a runbook.
//!
//! `docs/concepts/SEMANTICS.md` and `runbooks/README.md` describe the formats. A page is parsed completely before anything runs. An
//! unknown line is an error, because nobody would check the claim in a skipped line. Every statement keeps its line number
//! for error messages.

use std::fmt;
use std::path::{Path, PathBuf};

pub const EXAMPLE: &str = "farshore-example";
pub const RUNBOOK: &str = "farshore-runbook";
const DRILL: &str = "<!-- drill:";

/// The errors that an example may expect.
const ERRORS: [(&str, i32); 14] = [
    ("EACCES", libc::EACCES),
    ("EEXIST", libc::EEXIST),
    ("EINVAL", libc::EINVAL),
    ("EIO", libc::EIO),
    ("EISDIR", libc::EISDIR),
    ("ELOOP", libc::ELOOP),
    ("ENAMETOOLONG", libc::ENAMETOOLONG),
    ("ENOENT", libc::ENOENT),
    ("ENOTDIR", libc::ENOTDIR),
    ("ENOTEMPTY", libc::ENOTEMPTY),
    ("ENOTSUP", libc::ENOTSUP),
    ("EPERM", libc::EPERM),
    ("EROFS", libc::EROFS),
    ("EXDEV", libc::EXDEV),
];

/// A claim of a page that is wrong or cannot be checked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    pub file: PathBuf,
    /// The line number, from 1; 0 for the whole page.
    pub line: usize,
    pub command: String,
    pub expected: String,
    pub found: String,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}:{}: {}", self.file.display(), self.line, self.command)?;
        write!(f, "  expected: {}\n  found:    {}", self.expected, self.found)
    }
}

/// A line of the page: its number and its text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    pub number: usize,
    pub text: String,
}

/// An event that an example can cause in its world.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WorldEvent {
    CaughtUp,
    Copied,
    Pause,
    Resume,
    KillLeader(String),
    /// Switches a node's host off.
    LoseNode(String),
    KillBucket(String),
    /// Kills the bucket's server, and removes its objects.
    LoseBucket(String),
    /// Deletes the blocks in a bucket, ends a pause, and waits until a copy has failed for that.
    LoseBlocks(String),
    /// From now on a program writes to the first mount.
    Load,
    StartBucket(String),
    /// Switches the hosts of a region's nodes and its bucket off, and on again.
    KillRegion(String),
    StartRegion(String),
    /// The two clusters no longer reach each other. The clients' hosts reach both.
    Cut,
    Mend,
    /// Copies the directories of a region's nodes, and puts that copy back.
    CopyDisks(String),
    RestoreDisks(String),
    /// From now on the operator works on this host.
    Operator(String),
    /// A command of the operator.
    Run(String),
}

/// A mount of an example.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MountLine {
    pub name: char,
    pub region: String,
    /// Flags of `farshore mount`.
    pub flags: Vec<String>,
}

/// The expected result of a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Expectation {
    /// The command succeeds. If output is given, it must print exactly this.
    Succeed(Option<Vec<String>>),
    /// The same, but the command is repeated until the result is right.
    SucceedInTime(Option<Vec<String>>),
    /// The command fails with this error.
    FailWith(i32),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    Mount(MountLine),
    World(WorldEvent),
    Command { mount: char, command: String, expectation: Expectation },
}

/// A step, and its line in the page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Statement {
    pub line: Line,
    pub step: Step,
}

/// A line of a runbook, and the exit codes that it may have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShellLine {
    pub line: Line,
    pub exits: Vec<i32>,
}

/// A page of examples.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Examples {
    pub file: PathBuf,
    /// Never empty. Each example has at least one statement.
    pub examples: Vec<Vec<Statement>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Runbook {
    pub file: PathBuf,
    pub drill: Vec<Statement>,
    /// The steps of further drills, which come between the lines.
    pub later: Vec<Statement>,
    /// Never empty.
    pub lines: Vec<ShellLine>,
}

/// A page's text, and its file name for error messages.
struct Page<'a> {
    file: &'a Path,
    text: &'a str,
}

pub fn examples(file: &Path, text: &str) -> Result<Examples, Failure> {
    let page = Page { file, text };
    let examples = page.blocks(EXAMPLE)?.iter().map(|block| page.statements(block)).collect::<Result<Vec<_>, _>>()?;
    Ok(Examples { file: file.to_owned(), examples })
}

pub fn runbook(file: &Path, text: &str) -> Result<Runbook, Failure> {
    let page = Page { file, text };
    let blocks = page.blocks(RUNBOOK)?;
    let lines = blocks.into_iter().flatten().map(|line| page.shell_line(line)).collect::<Result<Vec<_>, _>>()?;
    let mut drills = page.drills()?.into_iter();
    let missing = || page.whole(&format!("a comment `{DRILL} .. -->`"), "none: the symptom would not be there");
    Ok(Runbook { file: file.to_owned(), drill: drills.next().ok_or_else(missing)?, later: drills.flatten().collect(), lines })
}

impl Page<'_> {
    fn failure(&self, line: &Line, expected: &str, found: &str) -> Failure {
        Failure {
            file: self.file.to_owned(),
            line: line.number,
            command: line.text.clone(),
            expected: expected.to_owned(),
            found: found.to_owned(),
        }
    }

    fn whole(&self, expected: &str, found: &str) -> Failure {
        self.failure(&Line { number: 0, text: "(the whole page)".to_owned() }, expected, found)
    }

    /// The lines of each block with this tag, without empty lines. Fails if there is no block, or if a block is empty.
    fn blocks(&self, tag: &str) -> Result<Vec<Vec<Line>>, Failure> {
        let mut blocks = Vec::new();
        // The open fence, and its lines if the block has our tag.
        let mut open: Option<(Line, Option<Vec<Line>>)> = None;
        for (at, text) in self.text.lines().enumerate() {
            let line = Line { number: at + 1, text: text.trim().to_owned() };
            match (line.text.strip_prefix("```"), &mut open) {
                (Some(""), Some((fence, lines))) => {
                    match lines.take() {
                        Some(lines) if lines.is_empty() => return Err(self.failure(fence, "a block with lines", "an empty one")),
                        Some(lines) => blocks.push(lines),
                        None => {}
                    }
                    open = None;
                }
                (Some(info), None) => {
                    if info.contains("farshore") && info != tag {
                        return Err(self.failure(&line, &format!("blocks tagged {tag} only"), info));
                    }
                    let lines = (info == tag).then(Vec::new);
                    open = Some((line, lines));
                }
                (_, Some((_, Some(lines)))) if !line.text.is_empty() => lines.push(line),
                _ => {}
            }
        }
        if let Some((fence, _)) = open {
            return Err(self.failure(&fence, "a block that ends", "the end of the page"));
        }
        if blocks.is_empty() {
            return Err(self.whole(&format!("blocks tagged {tag}"), "none: nothing would be checked"));
        }
        Ok(blocks)
    }

    fn drills(&self) -> Result<Vec<Vec<Statement>>, Failure> {
        let found = self.text.lines().map(str::trim).enumerate().filter(|(_, text)| text.starts_with(DRILL));
        found.map(|(at, text)| self.drill(at, text)).collect()
    }

    fn drill(&self, at: usize, text: &str) -> Result<Vec<Statement>, Failure> {
        let line = Line { number: at + 1, text: text.to_owned() };
        let Some(inner) = text.strip_prefix(DRILL).and_then(|rest| rest.trim().strip_suffix("-->")) else {
            return Err(self.failure(&line, "a comment that ends with `-->`", text));
        };
        let words = inner.split(';').map(|part| Line { number: line.number, text: part.trim().to_owned() });
        self.statements(&words.collect::<Vec<_>>())
    }

    fn statements(&self, lines: &[Line]) -> Result<Vec<Statement>, Failure> {
        let mut statements: Vec<Statement> = Vec::new();
        for line in lines {
            if let Some(printed) = printed(&line.text) {
                let last = statements.last_mut().map(|statement| &mut statement.step);
                let Some(Step::Command {
                    expectation: Expectation::Succeed(output) | Expectation::SucceedInTime(output), ..
                }) = last
                else {
                    return Err(self.failure(line, "a command that succeeds, before what it prints", "something else"));
                };
                output.get_or_insert_default().push(printed.to_owned());
                continue;
            }
            let step = self.step(line)?;
            statements.push(Statement { line: line.clone(), step });
        }
        Ok(statements)
    }

    fn step(&self, line: &Line) -> Result<Step, Failure> {
        let unknown = || self.failure(line, "a line of the format of the examples", "one that it does not know");
        if let Some(rest) = line.text.strip_prefix("mount ") {
            return mount_line(rest).map(Step::Mount).ok_or_else(unknown);
        }
        if let Some(rest) = line.text.strip_prefix("deployment: ") {
            return world_event(rest).map(Step::World).ok_or_else(unknown);
        }
        command(&line.text).ok_or_else(unknown)
    }

    fn shell_line(&self, line: Line) -> Result<ShellLine, Failure> {
        let Some((_, codes)) = line.text.rsplit_once("# exit") else {
            return Ok(ShellLine { line, exits: vec![0] });
        };
        let exits: Option<Vec<i32>> = codes.split_whitespace().map(|code| code.parse().ok()).collect();
        match exits.filter(|exits| !exits.is_empty()) {
            Some(exits) => Ok(ShellLine { line, exits }),
            None => Err(self.failure(&line, "`# exit N` or `# exit N M`", codes)),
        }
    }
}

/// The expected output in a line that starts with `=`.
fn printed(text: &str) -> Option<&str> {
    if text == "=" { Some("") } else { text.strip_prefix("= ") }
}

fn mount_name(word: &str) -> Option<char> {
    let mut letters = word.chars();
    let name = letters.next().filter(char::is_ascii_uppercase)?;
    letters.next().is_none().then_some(name)
}

fn mount_line(words: &str) -> Option<MountLine> {
    let mut words = words.split_whitespace();
    let (name, region) = (mount_name(words.next()?)?, words.next()?.to_owned());
    let mut flags = Vec::new();
    for option in words {
        match (option, option.strip_prefix("bucket=")) {
            ("read-only", _) => flags.push("--read-only".to_owned()),
            ("consistency=region", _) => flags.push("--consistency=region".to_owned()),
            ("flip", _) => flags.push("--flip".to_owned()),
            ("durable=close", _) => flags.extend(["--durable".to_owned(), "close".to_owned()]),
            (_, Some(region)) => flags.extend(["--bucket".to_owned(), format!("embedded://{region}")]),
            _ => return None,
        }
    }
    Some(MountLine { name, region, flags })
}

fn world_event(words: &str) -> Option<WorldEvent> {
    let words: Vec<&str> = words.split_whitespace().collect();
    match words[..] {
        ["caught-up"] => Some(WorldEvent::CaughtUp),
        ["copied"] => Some(WorldEvent::Copied),
        ["pause"] => Some(WorldEvent::Pause),
        ["load"] => Some(WorldEvent::Load),
        ["resume"] => Some(WorldEvent::Resume),
        ["cut"] => Some(WorldEvent::Cut),
        ["reconnect"] => Some(WorldEvent::Mend),
        ["operator", host] => Some(WorldEvent::Operator(host.to_owned())),
        ["$", ref command @ ..] => Some(WorldEvent::Run(command.join(" "))),
        ["start-region", region] => Some(WorldEvent::StartRegion(region.to_owned())),
        ["copy-disks", region] => Some(WorldEvent::CopyDisks(region.to_owned())),
        ["restore-disks", region] => Some(WorldEvent::RestoreDisks(region.to_owned())),
        ["kill-region", region] => Some(WorldEvent::KillRegion(region.to_owned())),
        ["kill-leader", region] => Some(WorldEvent::KillLeader(region.to_owned())),
        ["lose-node", node] => Some(WorldEvent::LoseNode(node.to_owned())),
        ["kill-bucket", region] => Some(WorldEvent::KillBucket(region.to_owned())),
        ["lose-blocks", region] => Some(WorldEvent::LoseBlocks(region.to_owned())),
        ["lose-bucket", region] => Some(WorldEvent::LoseBucket(region.to_owned())),
        ["start-bucket", region] => Some(WorldEvent::StartBucket(region.to_owned())),
        _ => None,
    }
}

fn command(text: &str) -> Option<Step> {
    let (head, rest) = text.split_once(' ')?;
    let kind = head.chars().last()?;
    let mount = mount_name(head.strip_suffix(kind)?)?;
    let (expectation, command) = match kind {
        '$' => (Expectation::Succeed(None), rest),
        '?' => (Expectation::SucceedInTime(None), rest),
        '!' => {
            let (name, command) = rest.split_once(' ')?;
            let error = ERRORS.iter().find(|(known, _)| *known == name)?.1;
            (Expectation::FailWith(error), command)
        }
        _ => return None,
    };
    Some(Step::Command { mount, command: command.to_owned(), expectation })
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str = "# A page\n```sh\nnot ours\n```\n\n```farshore-example\nmount A us-east flip bucket=eu-west\n\nA$ cat x\n= one\n=  two\nA! EIO cat y\nA? ls\ndeployment: kill-leader us-east\n```\n";

    fn read(text: &str) -> Result<Examples, Failure> {
        examples(Path::new("page.md"), text)
    }

    #[test]
    fn a_page_of_examples_is_read_with_its_lines() {
        let page = read(PAGE).unwrap();
        let steps: Vec<_> = page.examples[0].iter().map(|statement| statement.step.clone()).collect();
        let flags = ["--flip", "--bucket", "embedded://eu-west"].map(str::to_owned).to_vec();
        let run = |command: &str, expectation| Step::Command { mount: 'A', command: command.to_owned(), expectation };
        let expected = [
            Step::Mount(MountLine { name: 'A', region: "us-east".to_owned(), flags }),
            run("cat x", Expectation::Succeed(Some(vec!["one".to_owned(), " two".to_owned()]))),
            run("cat y", Expectation::FailWith(libc::EIO)),
            run("ls", Expectation::SucceedInTime(None)),
            Step::World(WorldEvent::KillLeader("us-east".to_owned())),
        ];
        assert_eq!(steps, expected);
        assert_eq!(page.examples.len(), 1);
        assert_eq!(page.examples[0][1].line, Line { number: 9, text: "A$ cat x".to_owned() });
    }

    #[test]
    fn a_runbook_is_read_with_its_drill_and_its_codes() {
        let text = "# Page\n<!-- drill: mount A us-east; deployment: pause -->\n1. Do\n\n   ```farshore-runbook\n   farshore up\n   farshore lag   # exit 0 3\n   ```\n";
        let page = runbook(Path::new("page.md"), text).unwrap();
        assert_eq!(page.drill.len(), 2);
        assert_eq!(page.drill[1].step, Step::World(WorldEvent::Pause));
        let exits: Vec<_> = page.lines.iter().map(|line| (line.line.number, line.exits.clone())).collect();
        assert_eq!(exits, [(6, vec![0]), (7, vec![0, 3])]);
        let undrilled = runbook(Path::new("page.md"), &text.replace("drill", "dril")).unwrap_err();
        assert!(undrilled.found.contains("none"), "{undrilled}");
        let odd = runbook(Path::new("page.md"), &text.replace("# exit 0 3", "# exit zero")).unwrap_err();
        assert_eq!(odd.line, 7);
    }

    #[test]
    fn a_page_that_would_check_nothing_is_a_failure() {
        for text in ["", "# A page\n```sh\nls\n```\n", &PAGE.replace("```farshore-example", "```example")] {
            assert!(read(text).unwrap_err().found.contains("nothing would be checked"), "{text}");
        }
        assert!(read("```farshore-example\n```\n").is_err(), "an empty block");
        assert_eq!(read(&PAGE.replace("-example", "-exampel")).unwrap_err().line, 6);
        assert_eq!(read("```farshore-example\nmount A us-east\n").unwrap_err().line, 1, "a block that does not end");
    }

    #[test]
    fn a_line_that_is_not_understood_is_a_failure() {
        let odd = [
            "mount AB us-east",
            "mount A",
            "mount A us-east fast",
            "deployment: explode",
            "deployment: kill-leader",
            "A% ls",
            "A!EIO cat",
            "A! ENONSENSE cat",
            "ls",
        ];
        for line in odd {
            let failure = read(&format!("```farshore-example\n{line}\n```\n")).unwrap_err();
            assert_eq!((failure.line, failure.command.as_str()), (2, line));
        }
        let output = read("```farshore-example\nmount A us-east\n= one\n```\n").unwrap_err();
        assert_eq!(output.line, 3, "output of a mount");
    }
}
