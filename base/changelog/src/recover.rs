//! Recovery: replays the segments when the log is opened, and reports what it found. It writes nothing.
//!
//! The log is append-only. Truncations and purges are records in it, and the header of a new segment names the damaged part
//! that was discarded before it. Nothing is written over, so a crash cannot bring truncated entries back.

use crate::batch::{Kind, Records};
use crate::catalogue::Catalogue;
use crate::classify::{Ending, classify};
use crate::error::LogError;
use crate::files::Options;
use crate::format::{SECTOR, SegmentOffset, sealed};
use crate::mark::FailureMark;
use crate::reader::ReadBuffer;
use crate::segment::{Segment, SegmentFile};
use farshore_types::{GroupId, RaftIndex};
use std::path::{Path, PathBuf};

/// Damage inside the log (law 24). The entries before `index` are intact.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    pub segment: PathBuf,
    pub offset: u64,
    /// The first entry that is not trusted.
    pub index: RaftIndex,
    /// The highest entry in intact batches behind the damage. The log held at least the entries up to it.
    pub last_seen: Option<RaftIndex>,
}

/// The last write before the stop did not finish. It was dropped; it had never been reported as durable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TornTail {
    pub segment: PathBuf,
    pub offset: u64,
    pub bytes: u64,
}

/// The result of opening the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recovered {
    pub torn: Option<TornTail>,
    /// The segments in which a flipped bit was corrected, once for each bit.
    pub corrected: Vec<PathBuf>,
    /// While the log is damaged the node has no vote. Appends are refused until `discard_untrusted` (law 24).
    pub damage: Option<Damage>,
    /// An earlier run recorded a failed write or flush (law 24). The log ends at its last flush, and appends are refused until
    /// `discard_untrusted`, unless that was called before. The mark stays until `clear_failure`.
    pub failure: Option<FailureMark>,
    /// The bounds of the kept entries, without those of a damaged part; `None` for an empty log.
    pub first: Option<RaftIndex>,
    pub last: Option<RaftIndex>,
}

/// The state of the files after a replay.
pub(crate) struct Replay {
    pub catalogue: Catalogue,
    /// The next batch's sequence, above every sequence in the files.
    pub sequence: u64,
    pub previous: u32,
    pub next_ordinal: u64,
    pub torn: Option<TornTail>,
    /// The damage and its position, if a part of the log is not trusted.
    pub untrusted: Option<(Damage, SegmentOffset)>,
    /// Whether the failure mark, and not damage, ended the replay.
    pub marked: bool,
}

impl Replay {
    /// The segment and the offset of the first bytes that could not be read.
    pub fn unreadable(&self) -> Option<(&Path, u64)> {
        let damage =
            self.untrusted.as_ref().filter(|_| !self.marked).map(|(damage, _)| (damage.segment.as_path(), damage.offset));
        damage.or(self.torn.as_ref().map(|torn| (torn.segment.as_path(), torn.offset)))
    }
}

/// The position where a replay had to stop: an index into the list of segments, and a byte offset.
#[derive(Clone, Copy)]
struct Stop {
    at: usize,
    offset: u64,
}

struct Replayer<'a> {
    group: GroupId,
    /// See [`Options::needed_from`].
    needed_from: u64,
    found: &'a [SegmentFile],
    /// For each segment, the offset at which its replay ends.
    limits: Vec<u64>,
    /// The position where the failure mark ends the replay.
    marked: Option<Stop>,
    catalogue: Catalogue,
    below: u64,
    sequence: u64,
    previous: u32,
    torn: Option<TornTail>,
}

/// Replays all segments; `found` must not be empty. Stops at `mark`, unless the part behind it was already discarded.
pub(crate) fn replay(found: &[SegmentFile], options: &Options, mark: Option<SegmentOffset>) -> Result<Replay, LogError> {
    let mut limits = limits(found);
    let marked = mark.and_then(|mark| {
        let at = found.iter().position(|segment| segment.ordinal == mark.ordinal)?;
        (limits[at] > mark.offset).then_some(Stop { at, offset: mark.offset })
    });
    if let Some(stop) = marked {
        limits[stop.at] = stop.offset;
    }
    let mut replayer = Replayer {
        group: options.group,
        needed_from: options.needed_from.0,
        found,
        limits,
        marked,
        catalogue: Catalogue::default(),
        below: 0,
        sequence: 0,
        previous: 0,
        torn: None,
    };
    let stop = replayer.run()?;
    let mut replay = Replay {
        sequence: replayer.sequence,
        previous: replayer.previous,
        next_ordinal: found.last().map_or(0, |last| last.ordinal + 1),
        torn: replayer.torn,
        untrusted: None,
        marked: false,
        catalogue: replayer.catalogue,
    };
    if let Some(stop) = stop {
        end_trust(&mut replay, found, &stop)?;
        replay.marked = marked.is_some_and(|marked| marked.at == stop.at && marked.offset == stop.offset);
    }
    Ok(replay)
}

/// The offset at which each segment ends, after removing the parts that later segments declare void.
fn limits(found: &[SegmentFile]) -> Vec<u64> {
    let mut limits = vec![u64::MAX; found.len()];
    for (at, later) in found.iter().enumerate() {
        let Some(void) = later.header.and_then(|header| header.void) else { continue };
        for (limit, earlier) in limits.iter_mut().zip(&found[..at]) {
            if earlier.ordinal == void.ordinal {
                *limit = (*limit).min(void.offset);
            } else if earlier.ordinal > void.ordinal {
                *limit = 0;
            }
        }
    }
    limits
}

impl Replayer<'_> {
    /// Replays the segments. Returns the position of the first damage, if any.
    fn run(&mut self) -> Result<Option<Stop>, LogError> {
        let mut begun = false;
        for at in 0..self.found.len() {
            let counts = self.limits[at] > 0;
            if counts && let Some(stop) = self.enter(at, begun) {
                return Ok(Some(stop));
            }
            let found = &self.found[at];
            self.catalogue.add_segment(Segment {
                ordinal: found.ordinal,
                path: found.path.clone(),
                file: found.file.clone(),
                used: SECTOR as u64,
                length: found.length,
            });
            if counts {
                begun = true;
                if let Some(offset) = self.scan(at)? {
                    return Ok(Some(Stop { at, offset }));
                }
                if let Some(marked) = self.marked.filter(|marked| marked.at == at) {
                    return Ok(Some(marked));
                }
            }
        }
        let lost = self.catalogue.first > self.below && self.catalogue.first > 0;
        self.catalogue.purge(self.below);
        if lost {
            // The oldest segments are missing, and no purge removed them.
            self.catalogue.truncate(self.below);
            return Ok(Some(Stop { at: 0, offset: 0 }));
        }
        Ok(None)
    }

    /// Checks that a segment continues the one before it. Returns the position of the damage if it does not.
    fn enter(&mut self, at: usize, begun: bool) -> Option<Stop> {
        let Some(header) = self.found[at].header else { return Some(Stop { at, offset: 0 }) };
        if !begun {
            let segments = std::mem::take(&mut self.catalogue.segments);
            self.catalogue = Catalogue::starting_at(header.first);
            self.catalogue.segments = segments;
        } else if header.void.is_none() {
            let before = &self.found[at - 1];
            let continues = header.ordinal == before.ordinal + 1
                && header.sequence == self.sequence
                && header.previous == self.previous
                && header.first == self.catalogue.next;
            if !continues && self.may_begin_at(header.first) {
                self.begin_at(header.first);
            } else if !continues {
                // The end of the segment before, or whole segments, are missing.
                let used = self.catalogue.segments.back().map_or(0, |segment| segment.used);
                return Some(Stop { at: at - 1, offset: used });
            }
        } else if header.first != self.catalogue.next {
            return Some(Stop { at, offset: 0 });
        }
        self.sequence = header.sequence;
        self.previous = header.previous;
        self.below = self.below.max(header.below);
        None
    }

    /// Replays the batches of a segment. Returns the offset of the first damage, if any.
    fn scan(&mut self, at: usize) -> Result<Option<u64>, LogError> {
        let found = &self.found[at];
        let failed = |error: std::io::Error| LogError::io("read", &found.path, &error);
        let limit = self.limits[at];
        let mut window = ReadBuffer::new(found.file.as_ref(), found.length.min(limit));
        let mut offset = SECTOR as u64;
        while offset < limit {
            let batch = window.batch(offset).map_err(failed)?;
            let Some(length) = batch.and_then(|(header, bytes)| self.take(&header, bytes, offset)) else {
                let Some(next) = self.pass_over(&mut window, offset, found.length.min(limit)).map_err(failed)? else { break };
                offset = next;
                continue;
            };
            offset += length;
            self.catalogue.segments.back_mut().expect("the segment was added").used = offset;
        }
        if limit != u64::MAX {
            return Ok((offset != limit).then_some(offset));
        }
        if at + 1 < self.found.len() {
            // The next segment's header shows whether the end of this closed segment is missing.
            return Ok(None);
        }
        match classify(found.file.as_ref(), offset, found.length, self.sequence).map_err(failed)? {
            Ending::Clean => Ok(None),
            Ending::Torn { bytes } => {
                self.torn = Some(TornTail { segment: found.path.clone(), offset, bytes });
                Ok(None)
            }
            Ending::Damage => Ok(Some(offset)),
        }
    }

    /// Whether the log may begin at this index, because the caller needs nothing before it.
    fn may_begin_at(&self, index: u64) -> bool {
        self.needed_from > 0 && index <= self.needed_from
    }

    /// Forgets all entries so far.
    fn begin_at(&mut self, index: u64) {
        self.catalogue.truncate(index);
        self.catalogue.purge(index);
        self.below = self.below.max(index);
    }

    /// Lets the log begin with the next intact batch behind the unreadable one at `offset`, unless a needed entry would be lost. Returns that
    /// batch's offset, which is below `end`.
    fn pass_over(&mut self, window: &mut ReadBuffer<'_>, offset: u64, end: u64) -> std::io::Result<Option<u64>> {
        if !self.may_begin_at(self.catalogue.next) {
            return Ok(None);
        }
        for offset in (offset + SECTOR as u64..end).step_by(SECTOR) {
            let batch =
                window.batch(offset)?.filter(|(header, bytes)| header.sequence > self.sequence && sealed(bytes).is_some());
            let Some((header, bytes)) = batch else { continue };
            // The index of a purge does not say where the log goes on.
            let Some(first) = Records::of(&header, bytes).flatten().find(|record| record.kind != Kind::Purge) else { continue };
            if !self.may_begin_at(first.index) {
                break;
            }
            self.begin_at(first.index);
            (self.sequence, self.previous) = (header.sequence, header.previous);
            return Ok(Some(offset));
        }
        Ok(None)
    }

    /// Adds a batch completely if it is intact and continues the log. Returns its length, or `None` if nothing was added.
    fn take(&mut self, header: &crate::format::BatchHeader, bytes: &[u8], offset: u64) -> Option<u64> {
        let crc = sealed(bytes)?;
        if header.sequence != self.sequence || header.previous != self.previous {
            return None;
        }
        let mut next = self.catalogue.next;
        for record in Records::of(header, bytes) {
            let record = record.filter(|record| record.group == self.group)?;
            next = match record.kind {
                Kind::Entry if record.index == next => next + 1,
                Kind::Entry => return None,
                Kind::Truncate if record.index <= next => record.index,
                Kind::Truncate => return None,
                Kind::Purge => next.max(record.index),
            };
        }
        for record in Records::of(header, bytes).flatten() {
            match record.kind {
                Kind::Entry => self.catalogue.add_entries(1, offset),
                Kind::Truncate => self.catalogue.truncate(record.index),
                Kind::Purge => {
                    self.below = self.below.max(record.index);
                    self.catalogue.purge(record.index);
                }
            }
        }
        assert_eq!(self.catalogue.next, next, "the check and the replay agree");
        self.sequence += 1;
        self.previous = crc;
        Some(u64::from(header.length))
    }
}

/// Ends the trusted part at `stop`. The segments behind it stay listed, so that only a purge removes them.
fn end_trust(replay: &mut Replay, found: &[SegmentFile], stop: &Stop) -> Result<(), LogError> {
    let listed = replay.catalogue.segments.back().map(|segment| segment.ordinal);
    for later in found.iter().filter(|later| listed.is_none_or(|listed| later.ordinal > listed)) {
        replay.catalogue.add_segment(Segment {
            ordinal: later.ordinal,
            path: later.path.clone(),
            file: later.file.clone(),
            used: SECTOR as u64,
            length: later.length,
        });
    }
    let mut last_seen = None;
    for (at, later) in found.iter().enumerate().skip(stop.at) {
        let from = if at == stop.at { stop.offset } else { 0 };
        let (index, sequence) = salvage(later, from)?;
        last_seen = last_seen.max(index);
        replay.sequence = replay.sequence.max(sequence);
    }
    let damage =
        Damage { segment: found[stop.at].path.clone(), offset: stop.offset, index: RaftIndex(replay.catalogue.next), last_seen };
    replay.untrusted = Some((damage, SegmentOffset { ordinal: found[stop.at].ordinal, offset: stop.offset }));
    replay.torn = None;
    Ok(())
}

/// Scans every sector behind damage for intact batches. Returns their highest entry index, and a sequence above every sequence found.
fn salvage(found: &SegmentFile, from: u64) -> Result<(Option<RaftIndex>, u64), LogError> {
    let mut window = ReadBuffer::new(found.file.as_ref(), found.length);
    let mut offset = from.next_multiple_of(SECTOR as u64).max(SECTOR as u64);
    let (mut last_seen, mut sequence) = (None, 0);
    while offset < found.length {
        let batch = window.batch(offset).map_err(|error| LogError::io("read", &found.path, &error))?;
        match batch.filter(|(_, bytes)| sealed(bytes).is_some()) {
            Some((header, bytes)) => {
                let entries = Records::of(&header, bytes).flatten().filter(|record| record.kind == Kind::Entry);
                last_seen = last_seen.max(entries.map(|record| RaftIndex(record.index)).max());
                sequence = sequence.max(header.sequence + 1);
                offset += u64::from(header.length);
            }
            None => offset += SECTOR as u64,
        }
    }
    Ok((last_seen, sequence))
}
