//! The records of a journal that are not applied yet, in the order of the programs' calls, and the bounds on them (law 27).

use farshore_types::{Change, Ino, KeptBack, LogTime, NewNode, NewSlice};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeSet, VecDeque};
use std::ops::RangeInclusive;
use std::time::Duration;

const DEFAULT_BYTES_MAX: u64 = 10 << 30;
const DEFAULT_DRAIN_MAX: Duration = Duration::from_secs(60);
const DEFAULT_GATHER: Duration = Duration::from_millis(250);
/// A batch is full with so many records, writes or bytes. A program that unpacks files makes up to six records for each.
const BATCH: Totals = Totals { records: 6 * 256, writes: 256, bytes: 4 << 20 };
/// So many records after a pause go out at once. A script that makes a directory may name it to the cluster in its next command.
const PROMPT_RECORDS: u64 = 8;
/// Most memory for records, in bytes. Their data is on the disk.
const MEMORY_MAX: usize = 24 << 20;
/// The work of committing a record without data, as a number of bytes to upload.
const RECORD_WORK: u64 = 4096;
/// The rate that is assumed until one is measured, in bytes of work a second.
const FIRST_RATE: u64 = 4 << 20;
/// The rate is measured over spans of at least this length in which the backlog was never empty.
const MEASURED_US: u64 = 1_000_000;
const SECOND_US: u64 = 1_000_000;

/// The bounds of what a client keeps back. Beyond `bytes_max` or `drain_max`, programs that change something wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct WriteBackOptions {
    /// Bytes of written data.
    pub bytes_max: u64,
    /// The time that committing everything would take, and the age of the oldest change. Another client may have to wait so long.
    pub drain_max: Duration,
    /// How long a change that nobody waits for may wait for the rest of its batch. Tests raise it in order to hold the timers.
    #[doc(hidden)]
    pub gather: Duration,
}

impl Default for WriteBackOptions {
    fn default() -> WriteBackOptions {
        WriteBackOptions { bytes_max: DEFAULT_BYTES_MAX, drain_max: DEFAULT_DRAIN_MAX, gather: DEFAULT_GATHER }
    }
}

/// One change in a journal. The slices of a write have no ids yet. [`Change`] can gain no variant, so a write without slices stands for a
/// truncation to the length 0.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// Counted from 1.
    pub sequence: u64,
    /// When the program made the change, on the cluster's clock.
    pub at: LogTime,
    /// How many failovers the volume had. After another one the change may rest on a lost history, and is not applied.
    pub failovers: u32,
    pub change: Change,
}

impl Record {
    /// Bytes of written data.
    pub fn bytes(&self) -> u64 {
        self.change.slices().iter().map(|slice| u64::from(slice.size)).sum()
    }

    /// The file that it truncates.
    #[doc(hidden)]
    pub fn truncated(&self) -> Option<Ino> {
        match &self.change {
            Change::Write { ino, slices, .. } if slices.is_empty() => Some(*ino),
            _ => None,
        }
    }

    /// About how much memory it takes. The queue may have twice the room that it uses.
    fn memory(&self) -> usize {
        let of_slice = |slice: &NewSlice| 2 * size_of::<NewSlice>() + size_of_val(slice.checksums.as_slice());
        2 * size_of::<Record>()
            + match &self.change {
                Change::Make { name, node: NewNode::Symlink(target), .. } => name.len() + target.len(),
                Change::Make { name, .. } | Change::Unlink { name, .. } | Change::Rmdir { name, .. } => name.len(),
                Change::Rename { name, new_name, .. } => name.len() + new_name.len(),
                Change::Link { new_name, .. } => new_name.len(),
                Change::SetAttr { .. } => 0,
                Change::Write { slices, .. } => slices.iter().map(of_slice).sum::<usize>(),
            }
    }
}

/// One commit, which stands for the records `first..=record.sequence`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    pub first: u64,
    pub record: Record,
}

impl Step {
    /// Takes in the next record if both set attributes of the same inode, as programs that unpack files do three times in a row.
    fn absorb(&mut self, next: &Record) -> bool {
        let (
            Change::SetAttr { ino, mode, uid, gid, atime, mtime },
            Change::SetAttr { ino: of_next, mode: new_mode, uid: new_uid, gid: new_gid, atime: new_atime, mtime: new_mtime },
        ) = (&mut self.record.change, &next.change)
        else {
            return false;
        };
        if *ino != *of_next || next.sequence != self.record.sequence + 1 {
            return false;
        }
        (*mode, *uid, *gid) = (new_mode.or(*mode), new_uid.or(*uid), new_gid.or(*gid));
        (*atime, *mtime) = (new_atime.or(*atime), new_mtime.or(*mtime));
        (self.record.sequence, self.record.at) = (next.sequence, next.at.max(self.record.at));
        true
    }
}

/// Sums over some records.
#[derive(Clone, Copy, Debug, Default)]
struct Totals {
    records: u64,
    writes: u64,
    bytes: u64,
}

impl Totals {
    fn plus(self, record: &Record) -> Totals {
        let bytes = record.bytes();
        Totals { records: self.records + 1, writes: self.writes + u64::from(bytes > 0), bytes: self.bytes + bytes }
    }

    fn minus(self, other: Totals) -> Totals {
        Totals { records: self.records - other.records, writes: self.writes - other.writes, bytes: self.bytes - other.bytes }
    }

    fn fill_a_batch(self) -> bool {
        self.records >= BATCH.records || self.writes >= BATCH.writes || self.bytes >= BATCH.bytes
    }
}

#[derive(Debug)]
pub(super) struct Backlog {
    options: WriteBackOptions,
    /// Each with the time at which it was kept. An adopted journal may lack some sequences; the cluster refuses what follows a gap.
    records: VecDeque<(Record, u64)>,
    last: u64,
    /// How many of the oldest records were handed out as steps.
    sent: usize,
    /// The other records.
    gathered: Totals,
    /// The sequences of the records that somebody waits for.
    awaited: BTreeSet<u64>,
    /// When the newest record was kept, and the last record that does not gather.
    kept_us: Option<u64>,
    prompt_through: u64,
    bytes: u64,
    memory: usize,
    /// Bytes of work that are committed in a second.
    rate: u64,
    /// When the present measurement began, and the work that was committed since.
    measured: (u64, u64),
}

impl Backlog {
    pub fn new(options: WriteBackOptions) -> Backlog {
        let (records, gathered, awaited, kept_us, prompt_through) = Default::default();
        Backlog {
            options,
            records,
            last: 0,
            sent: 0,
            gathered,
            awaited,
            kept_us,
            prompt_through,
            bytes: 0,
            memory: 0,
            rate: FIRST_RATE,
            measured: (0, 0),
        }
    }

    pub fn last(&self) -> u64 {
        self.last
    }

    pub fn records(&self) -> impl Iterator<Item = &Record> {
        self.records.iter().map(|(record, _)| record)
    }

    pub fn get(&self, sequence: u64) -> Option<&Record> {
        let at = self.records.binary_search_by_key(&sequence, |(record, _)| record.sequence).ok()?;
        Some(&self.records[at].0)
    }

    pub fn kept(&self) -> KeptBack {
        KeptBack { changes: self.records.len() as u64, bytes: self.bytes, oldest: self.records().next().map(|record| record.at) }
    }

    /// An empty backlog has room for a record of any size.
    pub fn has_room(&self, now_us: u64) -> bool {
        let Some((_, oldest_us)) = self.records.front() else { return true };
        let work = self.bytes + RECORD_WORK * self.records.len() as u64;
        let drain_us = (work.saturating_mul(SECOND_US) / self.rate).max(now_us.saturating_sub(*oldest_us));
        self.bytes < self.options.bytes_max
            && self.memory < MEMORY_MAX
            && Duration::from_micros(drain_us) < self.options.drain_max
    }

    pub fn push(&mut self, record: Record, now_us: u64) {
        if self.records.is_empty() {
            self.measured = (now_us, 0);
        }
        let pause =
            self.kept_us.replace(now_us).map_or(DEFAULT_GATHER, |before| Duration::from_micros(now_us.saturating_sub(before)));
        if pause >= self.gather() {
            self.prompt_through = self.last + PROMPT_RECORDS;
        }
        self.last = record.sequence;
        self.bytes += record.bytes();
        self.memory += record.memory();
        self.gathered = self.gathered.plus(&record);
        self.records.push_back((record, now_us));
    }

    pub fn next_step(&mut self) -> Option<Step> {
        let (record, _) = self.records.get(self.sent)?;
        let mut step = Step { first: record.sequence, record: record.clone() };
        self.hand_out();
        while self.records.get(self.sent).is_some_and(|(next, _)| step.absorb(next)) {
            self.hand_out();
        }
        Some(step)
    }

    fn hand_out(&mut self) {
        self.gathered = self.gathered.minus(Totals::default().plus(&self.records[self.sent].0));
        self.sent += 1;
    }

    /// The steps of one batch, each of which `next` takes.
    pub fn next_batch(&mut self, next: impl Fn(&mut Backlog) -> Option<Step>) -> Vec<Step> {
        let before = self.gathered;
        std::iter::from_fn(|| if before.minus(self.gathered).fill_a_batch() { None } else { next(self) }).collect()
    }

    /// How long records gather. Programs must not come to wait for the bound on time because of it.
    pub fn gather(&self) -> Duration {
        self.options.gather.min(self.options.drain_max / 4)
    }

    /// The time until the next batch is due; `None` without any record for it.
    pub fn due_in(&self, now_us: u64) -> Option<Duration> {
        let (oldest, kept_us) = self.records.get(self.sent)?;
        let is_pressed = self.gathered.bytes >= self.options.bytes_max / 2 || !self.has_room(now_us);
        let is_urgent = oldest.sequence <= self.prompt_through || self.is_awaited(oldest.sequence..=u64::MAX);
        if self.gathered.fill_a_batch() || is_pressed || is_urgent {
            return Some(Duration::ZERO);
        }
        Some(self.gather().saturating_sub(Duration::from_micros(now_us.saturating_sub(*kept_us))))
    }

    pub fn hurry(&mut self, sequence: u64) {
        if self.get(sequence).is_some() {
            self.awaited.insert(sequence);
        }
    }

    pub fn is_awaited(&self, sequences: RangeInclusive<u64>) -> bool {
        self.awaited.range(sequences).next().is_some()
    }

    /// For a planted fault: if the next step is a write, exchanges its change with that of a later step which is none.
    pub fn delay_write(&mut self) {
        let is_write = |at: usize| self.records.get(at).map(|(record, _)| record.bytes() > 0);
        if (is_write(self.sent), is_write(self.sent + 1)) == (Some(true), Some(false)) {
            let write = self.records[self.sent].0.change.clone();
            let next = std::mem::replace(&mut self.records[self.sent + 1].0.change, write);
            self.records[self.sent].0.change = next;
        }
    }

    pub fn send_again(&mut self) {
        (self.sent, self.gathered) = (0, self.records().fold(Totals::default(), Totals::plus));
    }

    /// Removes the oldest record, if its sequence is at most `through`.
    pub fn pop(&mut self, through: u64, now_us: u64) -> Option<Record> {
        self.records.front().filter(|(record, _)| record.sequence <= through)?;
        if self.sent == 0 {
            self.hand_out();
        }
        let (record, _) = self.records.pop_front()?;
        self.sent -= 1;
        self.awaited.remove(&record.sequence);
        self.bytes -= record.bytes();
        self.memory -= record.memory();
        self.measured.1 += record.bytes() + RECORD_WORK;
        let elapsed_us = now_us.saturating_sub(self.measured.0);
        if elapsed_us >= MEASURED_US {
            self.rate = ((self.rate + self.measured.1.saturating_mul(SECOND_US) / elapsed_us) / 2).max(1);
            self.measured = (now_us, 0);
        }
        Some(record)
    }
}
