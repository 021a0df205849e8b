//! The log's files, without a thread: `append` and `truncate_after` write batches, and `sync` makes them durable.
//!
//! States:
//! - open;
//! - untrusted: damage or an earlier failure was found at open. Appends are refused until the caller calls
//!   [`LogFiles::discard_untrusted`];
//! - failed: a write or flush failed. Everything but reads is refused until the log is opened again (law 24). A failed
//!   flush is never retried.
//!
//! A truncation is a record, not an overwrite. An overwritten or shortened tail would need a flush before the next append,
//! and a crash in between could bring half of the tail back. The record is as durable as its batch and needs no flush of
//! its own when appends follow. The truncated bytes stay in the file until the next purge.

mod maintenance;
mod opening;

use crate::Entry;
use crate::batch::{BatchBuilder, Kind, Record, batch_bytes, record_bytes};
use crate::catalogue::Catalogue;
use crate::disk::{Disk, DiskFile};
use crate::error::LogError;
use crate::format::*;
use crate::mark::{FailureMark, FailureMarkFile};
use crate::recover::Damage;
use crate::segment::{self, Segment};
use farshore_types::{GroupId, Locked, RaftIndex};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

/// Space at the end of a segment that only truncations and purges may use, so that a log on a full disk can still be purged.
const TRUNCATE_PURGE_RESERVE: u64 = 2 * SECTOR as u64;

/// How a log is opened.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    pub group: GroupId,
    /// The size of a segment, whole sectors, at least [`MIN_SEGMENT_BYTES`].
    pub segment_bytes: u64,
    /// The size of the first segment. Each later one is about as large as the entries that the log keeps, up to `segment_bytes`.
    pub first_segment_bytes: u64,
    /// The size of the cache of newest entries in [`Log`](crate::Log).
    pub cache_bytes: usize,
    /// The caller needs no entry below this index. Damage among those entries is passed over, and the log then begins behind it.
    pub needed_from: RaftIndex,
}

impl Options {
    /// The default options.
    pub fn new(group: GroupId) -> Options {
        let (segment_bytes, cache_bytes) = (DEFAULT_SEGMENT_BYTES, crate::view::CACHE_BYTES);
        Options { group, segment_bytes, first_segment_bytes: segment_bytes, cache_bytes, needed_from: RaftIndex(0) }
    }

    /// The size of the segment that follows those of this catalogue, if it must have at least `needed` bytes.
    fn next_segment_bytes(&self, catalogue: &Mutex<Catalogue>, needed: u64) -> u64 {
        if self.first_segment_bytes >= self.segment_bytes {
            return self.segment_bytes;
        }
        let catalogue = catalogue.locked();
        let kept = if catalogue.first < catalogue.next { catalogue.bytes_from(catalogue.first) } else { 0 };
        kept.max(needed).max(self.first_segment_bytes).max(MIN_SEGMENT_BYTES).next_power_of_two().min(self.segment_bytes)
    }
}

/// Holds the preallocated file that becomes the next segment.
pub(crate) type Spare = Arc<Mutex<Option<Arc<dyn DiskFile>>>>;

/// The disk, settings and slot that the background thread needs to preallocate a spare segment. That thread locks the slot while
/// it creates a spare, and the writer while it consumes one, because both use the same file names.
pub(crate) struct SpareContext {
    pub disk: Arc<dyn Disk>,
    pub dir: PathBuf,
    options: Options,
    catalogue: Arc<Mutex<Catalogue>>,
    pub slot: Spare,
}

impl SpareContext {
    /// The size that the next segment should have.
    pub fn segment_bytes(&self) -> u64 {
        self.options.next_segment_bytes(&self.catalogue, 0)
    }
}

pub struct LogFiles {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    options: Options,
    catalogue: Arc<Mutex<Catalogue>>,
    spare: Spare,
    builder: BatchBuilder,
    /// The next batch's sequence.
    sequence: u64,
    /// The checksum of the last batch.
    previous: u32,
    next_ordinal: u64,
    /// Batches below this sequence are durable.
    flushed_sequence: u64,
    /// Entries below this index are durable.
    flushed: u64,
    /// The end of the last flush.
    flushed_to: SegmentOffset,
    untrusted: Option<(Damage, SegmentOffset)>,
    /// The ordinal of the segment that was active when a spare was last requested.
    spare_requested: Option<u64>,
    failure: Option<LogError>,
    mark: FailureMarkFile,
}

impl LogFiles {
    /// The first kept entry.
    pub fn first(&self) -> Option<RaftIndex> {
        let catalogue = self.catalogue.locked();
        (catalogue.first < catalogue.next).then_some(RaftIndex(catalogue.first))
    }

    /// The last entry, flushed or not.
    pub fn last(&self) -> Option<RaftIndex> {
        let catalogue = self.catalogue.locked();
        (catalogue.first < catalogue.next).then(|| RaftIndex(catalogue.next - 1))
    }

    /// The index at which the log continues.
    pub fn next(&self) -> RaftIndex {
        RaftIndex(self.catalogue.locked().next)
    }

    /// The last entry purged.
    pub fn purged(&self) -> Option<RaftIndex> {
        self.catalogue.locked().first.checked_sub(1).map(RaftIndex)
    }

    /// The last entry that is durable (law 5).
    pub fn flushed(&self) -> Option<RaftIndex> {
        self.flushed.checked_sub(1).map(RaftIndex)
    }

    /// The size of the entries from `from` on, accurate to 64 KiB.
    pub fn bytes_from(&self, from: RaftIndex) -> u64 {
        self.catalogue.locked().bytes_from(from.0)
    }

    /// The size of all segment files.
    pub fn retained_bytes(&self) -> u64 {
        self.catalogue.locked().bytes()
    }

    /// The reason why the log refuses appends; `None` if it accepts them.
    pub fn failure(&self) -> Option<LogError> {
        let damaged = |(damage, _): &(Damage, SegmentOffset)| LogError::Damaged {
            segment: damage.segment.clone(),
            offset: damage.offset,
            index: damage.index,
        };
        self.failure.clone().or_else(|| self.untrusted.as_ref().map(damaged))
    }

    /// Reads the entries of `range` (end exclusive) that exist, up to `max_bytes`, but at least one if there is one.
    pub fn read(&self, range: Range<RaftIndex>, max_bytes: usize) -> Result<Vec<Entry>, LogError> {
        let from = range.start.0.max(self.catalogue.locked().first);
        crate::reader::read(&self.catalogue, from, range.end.0, max_bytes)
    }

    /// Writes entries at the log's end. They are durable after [`LogFiles::sync`].
    pub fn append(&mut self, entries: &[Entry]) -> Result<(), LogError> {
        self.write(None, entries)
    }

    /// Makes all entries after `last` void; `None` voids all entries. Durable after [`LogFiles::sync`].
    pub fn truncate_after(&mut self, last: Option<RaftIndex>) -> Result<(), LogError> {
        self.write(Some(RaftIndex(last.map_or(0, |last| last.0 + 1))), &[])
    }

    /// Writes a truncation at `cut`, if given, and then the entries, in as few batches as the size limit allows.
    pub(crate) fn write(&mut self, cut: Option<RaftIndex>, entries: &[Entry]) -> Result<(), LogError> {
        if let Some(failure) = self.failure() {
            return Err(failure);
        }
        let mut cut = self.check(cut, entries)?;
        let mut rest = entries;
        while cut.is_some() || !rest.is_empty() {
            let group = self.options.group;
            self.builder.start();
            let mut body = 0;
            if let Some(from) = cut {
                self.builder.push(Record { kind: Kind::Truncate, index: from.0, group, payload: &[] });
                body += record_bytes(0);
            }
            let mut count = 0;
            for (index, payload) in rest {
                body += record_bytes(payload.len());
                if batch_bytes(body) > self.batch_bytes_max() {
                    break;
                }
                self.builder.push(Record { kind: Kind::Entry, index: index.0, group, payload });
                count += 1;
            }
            assert!(cut.is_some() || count > 0, "the size of entries was checked");
            self.write_batch(if count > 0 { TRUNCATE_PURGE_RESERVE } else { 0 }, cut.take(), count as u64)?;
            rest = &rest[count..];
        }
        Ok(())
    }

    fn batch_bytes_max(&self) -> usize {
        let usable = self.options.segment_bytes - SECTOR as u64 - TRUNCATE_PURGE_RESERVE;
        (MAX_BATCH_BYTES as u64).min(usable) as usize
    }

    /// The largest entry that fits into one batch together with a truncation.
    pub(crate) fn entry_bytes_max(&self) -> usize {
        MAX_ENTRY_BYTES.min(self.batch_bytes_max() - batch_bytes(2 * record_bytes(0)))
    }

    /// Validates a request before anything is written. Returns `cut`, or `None` if it would cut nothing.
    fn check(&self, cut: Option<RaftIndex>, entries: &[Entry]) -> Result<Option<RaftIndex>, LogError> {
        let (first, next) = {
            let catalogue = self.catalogue.locked();
            (RaftIndex(catalogue.first), RaftIndex(catalogue.next))
        };
        if let Some(from) = cut.filter(|from| *from < first) {
            return Err(LogError::BelowPurged { from, first });
        }
        let cut = cut.filter(|from| *from < next);
        let mut expected = cut.unwrap_or(next);
        for (index, payload) in entries {
            if *index != expected {
                return Err(LogError::NotNext { expected, got: *index });
            }
            let max = self.entry_bytes_max();
            if payload.len() > max {
                return Err(LogError::TooLarge { bytes: payload.len() as u64, max: max as u64 });
            }
            expected = RaftIndex(expected.0 + 1);
        }
        Ok(cut)
    }

    /// Writes the current batch with one write.
    fn write_batch(&mut self, reserve: u64, cut: Option<RaftIndex>, count: u64) -> Result<(), LogError> {
        let length = self.builder.length() as u64;
        let active = self.active();
        let active = if active.used + length + reserve <= active.length { active } else { self.roll(length + reserve)? };
        let (bytes, crc) = self.builder.finish(self.sequence, self.flushed_sequence, self.previous);
        if let Err(error) = active.file.write_at(active.used, bytes) {
            return Err(self.fail("write", &active.path, &error));
        }
        self.sequence += 1;
        self.previous = crc;
        let mut catalogue = self.catalogue.locked();
        if let Some(from) = cut {
            catalogue.truncate(from.0);
            self.flushed = self.flushed.min(from.0);
        }
        catalogue.add_entries(count, active.used);
        catalogue.segments.back_mut().expect("there is an active segment").used += length;
        Ok(())
    }

    fn active(&self) -> Segment {
        self.catalogue.locked().segments.back().cloned().expect("an open log has a segment")
    }

    /// Makes everything written so far durable with one fdatasync. A failure poisons the log.
    pub fn sync(&mut self) -> Result<(), LogError> {
        if let Some(failure) = &self.failure {
            return Err(failure.clone());
        }
        if self.flushed_sequence == self.sequence {
            return Ok(());
        }
        let active = self.active();
        if let Err(error) = active.file.sync_data() {
            return Err(self.fail("flush", &active.path, &error));
        }
        self.record_flushed();
        Ok(())
    }

    /// Records that everything written so far is durable.
    fn record_flushed(&mut self) {
        let active = self.active();
        self.flushed_sequence = self.sequence;
        self.flushed = self.next().0;
        self.flushed_to = SegmentOffset { ordinal: active.ordinal, offset: active.used };
    }

    /// Closes the active segment and makes the next one. The closed segment is flushed first, so that only the last can be torn.
    fn roll(&mut self, room: u64) -> Result<Segment, LogError> {
        self.sync()?;
        self.add_segment(None, room)
    }

    /// Makes a segment that has at least `room` bytes after its header.
    fn add_segment(&mut self, void: Option<SegmentOffset>, room: u64) -> Result<Segment, LogError> {
        let (first, below) = {
            let catalogue = self.catalogue.locked();
            (catalogue.next, catalogue.first)
        };
        let header = SegmentHeader {
            group: self.options.group,
            ordinal: self.next_ordinal,
            first,
            below,
            sequence: self.sequence,
            previous: self.previous,
            void,
        };
        let needed = SECTOR as u64 + room;
        let made = {
            let mut slot = self.spare.locked();
            // A small spare cannot take a large batch. A new one replaces its file.
            let spare = match slot.take().filter(|spare| spare.len().is_ok_and(|length| length >= needed)) {
                Some(spare) => Ok(spare),
                None => {
                    segment::make_spare(self.disk.as_ref(), &self.dir, self.options.next_segment_bytes(&self.catalogue, needed))
                }
            };
            spare.and_then(|spare| segment::create(self.disk.as_ref(), &self.dir, header, spare))
        };
        match made {
            Ok(segment) => {
                self.next_ordinal += 1;
                self.catalogue.locked().add_segment(segment.clone());
                assert_eq!(self.flushed_sequence, self.sequence, "only the last segment holds what is not flushed");
                self.record_flushed();
                Ok(segment)
            }
            Err(error) => Err(self.stop(error)),
        }
    }

    /// Handles a failed write or flush. A full disk puts only unflushed entries in doubt; every other failure is recorded in
    /// the mark.
    fn fail(&mut self, action: &'static str, path: &Path, error: &std::io::Error) -> LogError {
        match LogError::io(action, path, error) {
            full @ LogError::NoSpace { .. } if action == "write" => self.stop(full),
            other => {
                let mut cause = other.to_string();
                let SegmentOffset { ordinal: segment, offset } = self.flushed_to;
                let untrusted_from = RaftIndex(self.flushed);
                let mark = FailureMark { untrusted_from, cause: cause.clone(), segment, offset };
                if let Err(error) = self.mark.record(&mark) {
                    // The next start will not see this failure, so the error text tells the operator.
                    cause = format!("{cause}; and the failure could not be recorded: {error}");
                }
                self.stop(LogError::Poisoned { cause })
            }
        }
    }

    /// Refuses all further changes, and hides the entries that were not flushed.
    fn stop(&mut self, error: LogError) -> LogError {
        self.catalogue.locked().truncate(self.flushed);
        self.failure = Some(error.clone());
        error
    }

    pub(crate) fn catalogue(&self) -> Arc<Mutex<Catalogue>> {
        self.catalogue.clone()
    }

    pub(crate) fn spare_context(&self) -> SpareContext {
        SpareContext {
            disk: self.disk.clone(),
            dir: self.dir.clone(),
            options: self.options,
            catalogue: self.catalogue.clone(),
            slot: self.spare.clone(),
        }
    }

    /// Whether the next segment should be prepared now. Returns `true` once per segment.
    pub(crate) fn is_spare_due(&mut self) -> bool {
        let active = self.active();
        let due = active.used > active.length / 2 && self.spare_requested != Some(active.ordinal);
        if due {
            self.spare_requested = Some(active.ordinal);
        }
        due
    }
}
