//! Reads files in parts, several at once, within a bound on memory and on bandwidth.
//!
//! A file reserves memory for its parts in their order, and a part's memory is free once it is written. So the part that a destination
//! waits for never waits for a later one.

use crate::check::Check;
use crate::{Error, Event, Monitor, Options, Reader, Segments};
use bytes::Bytes;
use farshore_objects::Pace;
use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt, TryStreamExt};
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

const MIB: u64 = 1 << 20;
/// The size of a part, unless the file would then have too many.
pub const PART_BYTES: u64 = 8 * MIB;
/// Most parts of an object in S3.
const PARTS_MAX: u64 = 10_000;
/// Parts that may be in memory for each thread: one that is read, and one that is written.
const PARTS_PER_THREAD: u64 = 2;
/// Bytes that wait for the bandwidth limit in one turn.
const PACED_BYTES: u64 = 64 << 10;

/// Its memory stays reserved until it is dropped.
pub struct Part<T = Bytes> {
    pub offset: u64,
    pub data: T,
    _memory: Option<OwnedSemaphorePermit>,
}

/// A file's parts in order. For a file system they may have gaps, as [`Segments`] do. A bucket gets at least one part.
pub struct Content {
    /// `u64::MAX` if only the end of the parts shows it.
    pub size: u64,
    pub parts: BoxStream<'static, Result<Part, Error>>,
}

impl Content {
    pub(crate) fn empty() -> Content {
        Content { size: 0, ..Content::of(stream::iter([Ok((0, Bytes::new()))]).boxed()) }
    }

    /// One segment is in memory at a time.
    pub(crate) fn of(segments: Segments) -> Content {
        Content { size: u64::MAX, parts: segments.map_ok(|(offset, data)| Part { offset, data, _memory: None }).boxed() }
    }
}

/// Whether a part has only zeros, so that a file can have a hole in its place.
pub(crate) fn is_hole(data: &[u8]) -> bool {
    const ZEROS: &[u8] = &[0; 4096];
    data.chunks(ZEROS.len()).all(|chunk| *chunk == ZEROS[..chunk.len()])
}

/// The part of a file that is still to be compared: a hole, data, and the further segments.
struct Rest {
    hole: u64,
    data: Bytes,
    /// The offset at which `data` ends.
    end: u64,
    segments: Segments,
}

impl Rest {
    /// The length of the hole or of the data that comes next; 0 at the end of the file.
    async fn next_length(&mut self) -> Result<u64, Error> {
        while self.hole == 0
            && self.data.is_empty()
            && let Some((offset, data)) = self.segments.try_next().await?
        {
            (self.hole, self.end, self.data) = (offset - self.end, offset + data.len() as u64, data);
        }
        Ok(if self.hole > 0 { self.hole } else { self.data.len() as u64 })
    }

    /// A hole gives no bytes.
    fn take(&mut self, length: u64) -> Bytes {
        if self.hole == 0 {
            return self.data.split_to(length as usize);
        }
        self.hole -= length;
        Bytes::new()
    }
}

/// Whether two files have the same bytes, wherever their holes are. Reads no hole.
pub(crate) async fn are_equal(one: Segments, other: Segments) -> Result<bool, Error> {
    let [mut one, mut other] = [one, other].map(|segments| Rest { hole: 0, data: Bytes::new(), end: 0, segments });
    loop {
        let lengths = futures::future::try_join(one.next_length(), other.next_length()).await?;
        let length @ 1.. = lengths.0.min(lengths.1) else { return Ok(lengths == (0, 0)) };
        let (left, right) = (one.take(length), other.take(length));
        if left != right && !(is_hole(&left) && is_hole(&right)) {
            return Ok(false);
        }
    }
}

/// How a file is cut into parts.
#[derive(Clone, Copy)]
struct Cut {
    size: u64,
    step: u64,
    /// Parts that are read at once.
    ahead: usize,
}

fn part_bytes(size: u64) -> u64 {
    size.div_ceil(PARTS_MAX).next_multiple_of(MIB).max(PART_BYTES)
}

fn ranges(size: u64, step: u64) -> impl Iterator<Item = Range<u64>> {
    (0..size.div_ceil(step).max(1)).map(move |number| number * step..size.min((number + 1) * step))
}

/// The bounds that all files of a sync share.
pub(crate) struct Budget {
    /// A permit is a MiB.
    memory: Arc<Semaphore>,
    mebibytes: u64,
    threads: usize,
    pace: Option<Pace>,
    monitor: Arc<Monitor>,
}

impl Budget {
    pub fn new(options: &Options, monitor: Arc<Monitor>) -> Arc<Budget> {
        let mebibytes = u64::from(options.threads.get()) * PARTS_PER_THREAD * PART_BYTES / MIB;
        let (memory, pace) =
            (Arc::new(Semaphore::new(mebibytes as usize)), options.bytes_per_second.map(|rate| Pace::new(rate.get())));
        Arc::new(Budget { memory, mebibytes, threads: options.threads.get().into(), pace, monitor })
    }

    fn cut(&self, size: u64) -> Cut {
        Cut { size, step: part_bytes(size), ahead: self.threads }
    }

    /// A file system takes parts of any size, one after another. Fewer and smaller ones are faster, because they touch less memory.
    pub async fn content(self: &Arc<Self>, reader: Arc<dyn Reader>, is_for_file_system: bool) -> Result<Content, Error> {
        let (size, check) = (reader.entry().size, Check::begin(reader.clone()).await?);
        let cut = match (is_for_file_system, reader.is_local()) {
            (true, true) => Cut { size, step: MIB, ahead: PARTS_PER_THREAD as usize },
            (true, false) if size > PART_BYTES => Cut { size, step: PART_BYTES / 2, ahead: self.threads.div_ceil(2) },
            _ => self.cut(size),
        };
        let parts = self.parts(cut, 1, move |range| reader.clone().read(range)).boxed();
        let checked = stream::try_unfold((parts, check), move |(mut parts, mut check)| async move {
            let Some(mut part) = parts.try_next().await? else { return Ok(None) };
            check.add(part.offset, &part.data).await?;
            if is_for_file_system && is_hole(&part.data) {
                part.offset += std::mem::take(&mut part.data).len() as u64;
            }
            Ok(Some((part, (parts, check))))
        });
        Ok(Content { size, parts: checked.boxed() })
    }

    /// Whether both have the same bytes.
    pub async fn compare(self: &Arc<Self>, one: Arc<dyn Reader>, other: Arc<dyn Reader>) -> Result<bool, Error> {
        let size = one.entry().size;
        if size != other.entry().size {
            return Ok(false);
        }
        let compare = move |range: Range<u64>| {
            let reads = futures::future::try_join(one.clone().read(range.clone()), other.clone().read(range));
            async move { reads.await.map(|(one, other)| one == other) }
        };
        self.parts(self.cut(size), 2, compare).boxed().try_all(|part| std::future::ready(part.data)).await
    }

    /// Runs `read` for each range in a task of its own. It holds so many `copies` of the range.
    fn parts<T, F, R>(
        self: &Arc<Self>,
        cut: Cut,
        copies: u64,
        read: R,
    ) -> impl Stream<Item = Result<Part<T>, Error>> + use<T, F, R>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Error>> + Send + 'static,
        R: Fn(Range<u64>) -> F,
    {
        let budget = self.clone();
        let admitted = stream::iter(ranges(cut.size, cut.step)).then(move |range| {
            let (budget, read) = (budget.clone(), read(range.clone()));
            async move {
                let memory = budget.monitor.unless_ended(budget.admit(copies * (range.end - range.start))).await?;
                let task = tokio::spawn(async move {
                    let data = budget.monitor.unless_ended(read).await??;
                    budget.monitor.report(Event::Read(range.end - range.start));
                    Ok(Part { offset: range.start, data, _memory: Some(memory) })
                });
                Ok(async { task.await? })
            }
        });
        admitted.try_buffered(cut.ahead)
    }

    /// A part that is larger than all the memory takes all of it.
    async fn admit(&self, bytes: u64) -> OwnedSemaphorePermit {
        if let Some(pace) = &self.pace {
            for passed in (0..bytes).step_by(PACED_BYTES as usize) {
                pace.pass((bytes - passed).min(PACED_BYTES) as usize).await;
            }
        }
        self.memory.clone().acquire_many_owned(bytes.div_ceil(MIB).min(self.mebibytes) as u32).await.expect("nobody closes it")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn files_are_equal_by_their_bytes_and_their_length_wherever_their_holes_are() {
        let file = |parts: &[(u64, &'static str)]| {
            stream::iter(Vec::from_iter(parts.iter().map(|(offset, data)| Ok((*offset, Bytes::from(*data)))))).boxed()
        };
        let sparse = [(0, "ab"), (4, "c"), (7, "")];
        for (other, expected) in [
            (&[(0, "a"), (1, "b\0\0c\0\0")][..], true),
            (&[(0, "ab\0"), (3, ""), (4, "c\0"), (7, "")], true),
            (&[(0, "ab\0xc\0\0")], false),
            (&[(0, "ab"), (7, "")], false),
            (&[(0, "ab"), (4, "c"), (8, "")], false),
            (&[], false),
        ] {
            assert_eq!(are_equal(file(&sparse), file(other)).await, Ok(expected), "{other:?}");
            assert_eq!(are_equal(file(other), file(&sparse)).await, Ok(expected), "{other:?}");
        }
    }

    #[test]
    fn parts_cover_a_file_and_are_never_too_many() {
        for size in [0, 1, PART_BYTES, PART_BYTES + 1, PARTS_MAX * PART_BYTES, PARTS_MAX * PART_BYTES + 1, 5 << 40] {
            let all: Vec<_> = ranges(size, part_bytes(size)).collect();
            assert_eq!((all[0].start, all.last().unwrap().end, all.len() == 1), (0, size, size <= PART_BYTES));
            assert!(all.len() as u64 <= PARTS_MAX && all.windows(2).all(|two| two[0].end == two[1].start && !two[1].is_empty()));
        }
    }
}
