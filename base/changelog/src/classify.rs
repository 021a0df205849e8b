//! Distinguishes a torn write from damage at the offset where the last segment stops being readable (law 24).
//!
//! Space behind the last batch holds only zeros: segments are zeroed when they are made, and a torn tail is zeroed before
//! the next append. A write that did not finish therefore leaves zeros, and the cases are:
//! 1. only zeros to the end: the log ends here;
//! 2. a later batch says that this one was already flushed: damage;
//! 3. the batch's last byte is zero, which a complete batch never has: the write was cut short, a tear;
//! 4. a whole sector inside the batch is zero: that sector was never written, a tear;
//! 5. the first byte is zero, which no batch has, and something follows: the header was never written, a tear as in 4;
//! 6. anything else is bytes that were written and have changed since: damage.
//!
//! Some damage looks like a tear: a whole sector of the last batch that turned to zeros after its flush, or several flipped
//! bits in a last batch whose payload contains 512 aligned zeros. A last batch that vanished completely leaves no trace. Only
//! other records reveal these cases: the committed index in the hard state, the state's applied index, and the peers. If a
//! disk tears inside sectors and leaves garbage instead of zeros, the tear is reported as damage. This mistake is safe, since
//! damage only stops the node from voting.

use crate::disk::DiskFile;
use crate::format::{BATCH_HEADER, BatchHeader, SECTOR, sealed};
use crate::reader::ReadBuffer;
use std::io;

/// How the last segment ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ending {
    Clean,
    /// The last write did not finish. `bytes` counts from its start to the last byte that is not zero.
    Torn {
        bytes: u64,
    },
    Damage,
}

/// The result of a scan of the bytes behind an offset.
struct TailScan {
    /// One past the last byte that is not zero; the offset itself if there is none.
    end: u64,
    /// Whether a later batch proves that the batch at the offset was flushed.
    was_flushed: bool,
}

fn scan_tail(file: &dyn DiskFile, offset: u64, length: u64, sequence: u64) -> io::Result<TailScan> {
    let mut window = ReadBuffer::new(file, length);
    let mut tail = TailScan { end: offset, was_flushed: false };
    let mut at = offset;
    loop {
        let sector = window.at(at, SECTOR)?;
        if sector.is_empty() {
            return Ok(tail);
        }
        // Comparing is many times faster than searching, and most of a segment is zeros.
        if sector != [0; SECTOR]
            && let Some(last) = sector.iter().rposition(|byte| *byte != 0)
        {
            tail.end = at + last as u64 + 1;
            let header = BatchHeader::decode(sector);
            tail.was_flushed |= header.is_some_and(|later| later.sequence > sequence && later.flushed > sequence);
        }
        at += sector.len() as u64;
    }
}

/// Classifies the bytes at `offset`, where the batch `sequence` was expected and not found.
pub(crate) fn classify(file: &dyn DiskFile, offset: u64, length: u64, sequence: u64) -> io::Result<Ending> {
    let tail = scan_tail(file, offset, length, sequence)?;
    if tail.end == offset {
        return Ok(Ending::Clean);
    }
    if tail.was_flushed {
        return Ok(Ending::Damage);
    }
    let torn = Ending::Torn { bytes: tail.end - offset };
    let mut window = ReadBuffer::new(file, length);
    let first = window.at(offset, SECTOR)?;
    if first.first() == Some(&0) {
        return Ok(torn);
    }
    let Some(header) = BatchHeader::decode(first) else {
        // The write stopped inside the header: neither the header's last byte nor anything after it was written.
        let broken_off = tail.end < offset + BATCH_HEADER as u64;
        return Ok(if broken_off { torn } else { Ending::Damage });
    };
    let batch = window.at(offset, header.length as usize)?;
    if batch.len() < header.length as usize || batch.last() == Some(&0) {
        return Ok(torn);
    }
    if sealed(batch).is_some() {
        // The batch is complete, but it does not continue this log.
        return Ok(Ending::Damage);
    }
    let unwritten = batch.chunks(SECTOR).any(|sector| sector.iter().all(|byte| *byte == 0));
    Ok(if unwritten { torn } else { Ending::Damage })
}
