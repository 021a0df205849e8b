//! Histories of mounts in several regions, and a checker of what docs/concepts/SEMANTICS.md promises between them.
//!
//! Such a history is not linearizable, because a region may be late. So each file has one *writer*: a program that makes one change after
//! another, numbered from 1. A change gives a file its own number as content, or removes the file. Thus a read shows how many of its
//! writer's changes it has seen, and the checker needs no search.
//!
//! | rule | a read sees at least |
//! |---|---|
//! | [`Rule::CloseToOpen`] | the changes that were closed before it began, in any region |
//! | [`Rule::Region`] | those that were closed before in its own region, while that region was in use |
//! | [`Rule::Age`] | those that were closed a given time before |
//! | [`Rule::Own`] | those that its own mount has closed before |
//! | [`Rule::Prefix`] | the last change that its mount has seen before, in any file of the writer, and all earlier ones |
//!
//! A failover may lose changes, so these rules compare only answers of one history, which the count of failovers names. A mount never
//! returns to an earlier history ([`Rule::LostHistory`]). A change that was never closed may take effect at any time, or never.
//!
//! All times are microseconds on one clock. Of two events at the same time, neither counts as the earlier one.

use std::collections::BTreeMap;
use std::fmt;

/// A change of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Change {
    pub file: u32,
    pub removes: bool,
    pub began: u64,
    pub closed: Option<Closed>,
}

/// The return of a change to its program.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Closed {
    pub at: u64,
    pub failovers: u32,
    /// The region for which the mount has waited, if it has.
    pub region: Option<u8>,
}

/// A program that changes files of its own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Writer {
    pub mount: u32,
    /// The change with the number 1 comes first.
    pub changes: Vec<Change>,
}

/// What a read may rely on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Guarantee {
    /// An open by path, with the default consistency.
    CloseToOpen,
    /// The same with `--consistency region`, in this region.
    Region(u8),
    /// The attributes of an open file, which a cache may answer if they are at most this old.
    Age(u64),
}

/// A read that was answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Read {
    /// `None` for a client that remembers nothing between its reads.
    pub mount: Option<u32>,
    pub guarantee: Guarantee,
    /// The writer's position in [`History::writers`].
    pub writer: usize,
    pub file: u32,
    pub began: u64,
    pub ended: u64,
    pub failovers: u32,
    /// The file's content; `None` if its name is missing.
    pub found: Option<u64>,
}

/// All changes and reads.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    pub writers: Vec<Writer>,
    pub reads: Vec<Read>,
}

/// The rule that a read has broken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// The read has found content that no change had begun to write, such as an empty file that was renamed into place.
    Written,
    Prefix,
    Age,
    Region,
    CloseToOpen,
    Own,
    LostHistory,
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Rule::Written => "content that nobody wrote",
            Rule::Prefix => "prefix order",
            Rule::Age => "age of attributes",
            Rule::Region => "close-to-open in a region",
            Rule::CloseToOpen => "close-to-open",
            Rule::Own => "own changes",
            Rule::LostHistory => "lost history",
        })
    }
}

/// The first read that has broken a rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    pub rule: Rule,
    pub read: Read,
    /// The change that the read has missed, with its number.
    pub missed: Option<(usize, Change)>,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {:?}", self.rule, self.read)?;
        self.missed.map_or(Ok(()), |(number, change)| write!(f, " lacks change {number}, {change:?}"))
    }
}

/// The size of a history that has passed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Checked {
    pub changes: usize,
    pub reads: usize,
    /// The reads that had to see at least one change of their file.
    pub bound: usize,
}

impl Writer {
    /// The last change of a file among the first `count` changes, with its number.
    fn last_of(&self, file: u32, count: usize) -> Option<(usize, Change)> {
        let at = self.changes[..count].iter().rposition(|change| change.file == file)?;
        Some((at + 1, self.changes[at]))
    }

    /// The lowest count of changes, from `least` on, after which the file is as the read has found it.
    fn explains(&self, read: &Read, least: usize) -> Option<usize> {
        let content = |(number, change): (usize, Change)| (!change.removes).then_some(number as u64);
        if self.last_of(read.file, least).and_then(content) == read.found {
            return Some(least);
        }
        let later = (1_usize..).zip(self.changes.iter().copied()).skip(least);
        let mut possible = later.filter(|(_, change)| change.file == read.file && change.began <= read.ended);
        possible.find(|numbered| content(*numbered) == read.found).map(|(number, _)| number)
    }

    /// The number of the last change that was closed before the read began, and that `binds` it; 0 if there is none.
    fn closed_before(&self, read: &Read, binds: impl Fn(&Closed) -> bool) -> usize {
        let counts = |closed: Closed| closed.at < read.began && closed.failovers == read.failovers && binds(&closed);
        self.changes.iter().rposition(|change| change.closed.is_some_and(counts)).map_or(0, |at| at + 1)
    }
}

/// A value that only grows, and the times at which it has grown, in order.
#[derive(Default)]
struct Rising(Vec<(u64, usize)>);

impl Rising {
    fn raise(&mut self, at: u64, value: usize) {
        if self.0.last().is_none_or(|(_, last)| *last < value) {
            self.0.push((at, value));
        }
    }

    fn before(&self, time: u64) -> usize {
        self.0[..self.0.partition_point(|(at, _)| *at < time)].last().map_or(0, |(_, value)| *value)
    }
}

/// What the mounts have seen so far.
#[derive(Default)]
struct Seen {
    /// The count of changes, by mount, writer and history.
    changes: BTreeMap<(u32, usize, u32), Rising>,
    /// The count of failovers in the reads of each mount.
    failovers: BTreeMap<u32, Rising>,
}

impl History {
    /// Checks all reads.
    pub fn check(&self) -> Result<Checked, Box<Violation>> {
        let changes = self.writers.iter().map(|writer| writer.changes.len()).sum();
        let mut checked = Checked { changes, reads: self.reads.len(), bound: 0 };
        let mut reads: Vec<&Read> = self.reads.iter().collect();
        reads.sort_by_key(|read| read.ended);
        let mut seen = Seen::default();
        for read in reads {
            checked.bound += usize::from(self.check_read(read, &mut seen)?);
        }
        Ok(checked)
    }

    /// Returns whether the read had to see a change of its file.
    fn check_read(&self, read: &Read, seen: &mut Seen) -> Result<bool, Box<Violation>> {
        let writer = &self.writers[read.writer];
        let violation = |rule, count| Box::new(Violation { rule, read: *read, missed: writer.last_of(read.file, count) });
        if read.mount.is_some_and(|mount| self.has_left(mount, read, seen)) {
            return Err(violation(Rule::LostHistory, 0));
        }
        // A cache answers for one file, and says nothing about others.
        let opener = read.mount.filter(|_| !matches!(read.guarantee, Guarantee::Age(_)));
        let of_mount = opener.and_then(|mount| seen.changes.get(&(mount, read.writer, read.failovers)));
        let promised = match read.guarantee {
            Guarantee::CloseToOpen => (writer.closed_before(read, |_| true), Rule::CloseToOpen),
            Guarantee::Region(region) => (writer.closed_before(read, |closed| closed.region == Some(region)), Rule::Region),
            Guarantee::Age(age) => (writer.closed_before(read, |closed| closed.at + age < read.began), Rule::Age),
        };
        let bounds = [
            (0, Rule::Written),
            (writer.closed_before(read, |_| read.mount == Some(writer.mount)), Rule::Own),
            promised,
            (of_mount.map_or(0, |rising| rising.before(read.began)), Rule::Prefix),
        ];
        let mut count = 0;
        for (least, rule) in bounds {
            count = count.max(writer.explains(read, least).ok_or_else(|| violation(rule, least))?);
        }
        if let Some(mount) = opener {
            seen.changes.entry((mount, read.writer, read.failovers)).or_default().raise(read.ended, count);
        }
        if let Some(mount) = read.mount {
            seen.failovers.entry(mount).or_default().raise(read.ended, read.failovers as usize);
        }
        Ok(bounds.iter().any(|(least, _)| writer.last_of(read.file, *least).is_some()))
    }

    /// Whether the mount had an answer from a later history before the read began.
    fn has_left(&self, mount: u32, read: &Read, seen: &Seen) -> bool {
        let own = self.writers.iter().filter(|writer| writer.mount == mount).flat_map(|writer| &writer.changes);
        let has_written =
            own.filter_map(|change| change.closed).any(|closed| closed.at < read.began && closed.failovers > read.failovers);
        has_written || seen.failovers.get(&mount).is_some_and(|rising| rising.before(read.began) > read.failovers as usize)
    }
}
