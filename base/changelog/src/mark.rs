//! The failure mark: a file beside the segments that records a failed write or flush (law 24).
//!
//! After a failed flush the kernel may mark the lost pages clean. Their bytes then read correctly until the machine
//! restarts, and nothing in the segments shows the failure. Only the mark reports the failure to the next start.
//!
//! The mark stores a position in the log, and replay stops there whatever follows. The log must not append behind that position:
//! a power cut may lose the bytes before the append, and recovery could then not reach the append.

use crate::disk::Disk;
use crate::error::LogError;
use crate::format::{SegmentOffset, put, u64_at};
use crate::hard_state::{MAX_SMALL_BYTES, SmallFile};
use farshore_types::RaftIndex;
use std::path::Path;
use std::sync::Arc;

/// The mark's file name, in the segments' directory.
pub const FAILURE_MARK: &str = "failed.mark";
/// The longest cause that is stored, in bytes. Longer ones are cut.
const MAX_CAUSE_BYTES: usize = 1024;

/// Index, segment and offset.
const FIXED: usize = 24;

const _: () = assert!(FIXED + MAX_CAUSE_BYTES <= MAX_SMALL_BYTES, "a mark fits into a small file");

/// The contents of the failure mark.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailureMark {
    /// Entries from this index on must be fetched again, even if they read correctly.
    pub untrusted_from: RaftIndex,
    pub cause: String,
    /// The segment's ordinal, and the offset in it from which on nothing is trusted.
    pub segment: u64,
    pub offset: u64,
}

impl FailureMark {
    pub(crate) fn position(&self) -> SegmentOffset {
        SegmentOffset { ordinal: self.segment, offset: self.offset }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut cut = self.cause.len().min(MAX_CAUSE_BYTES);
        while !self.cause.is_char_boundary(cut) {
            cut -= 1;
        }
        let mut bytes = vec![0u8; FIXED + cut];
        put(&mut bytes, 0, &self.untrusted_from.0.to_le_bytes());
        put(&mut bytes, 8, &self.segment.to_le_bytes());
        put(&mut bytes, 16, &self.offset.to_le_bytes());
        put(&mut bytes, FIXED, &self.cause.as_bytes()[..cut]);
        bytes
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<FailureMark> {
        let cause = String::from_utf8_lossy(bytes.get(FIXED..)?).into_owned();
        let untrusted_from = RaftIndex(u64_at(bytes, 0));
        Some(FailureMark { untrusted_from, cause, segment: u64_at(bytes, 8), offset: u64_at(bytes, 16) })
    }
}

pub(crate) struct FailureMarkFile(SmallFile);

impl FailureMarkFile {
    pub fn open(disk: Arc<dyn Disk>, dir: &Path) -> Result<FailureMarkFile, LogError> {
        SmallFile::open(disk, &dir.join(FAILURE_MARK))
            .map(FailureMarkFile)
            .map_err(|error| LogError::Mark { cause: error.to_string() })
    }

    /// The recorded failure, if any.
    pub fn load(&self) -> Option<FailureMark> {
        self.0.load().and_then(FailureMark::decode)
    }

    /// Records a failure. It may replace an earlier one: the log accepts writes only after the earlier untrusted part was
    /// discarded.
    pub fn record(&mut self, mark: &FailureMark) -> Result<(), LogError> {
        self.0.store(&mark.encode()).map_err(|error| LogError::Mark { cause: error.to_string() })
    }

    /// Clears the mark. The caller must have refilled the untrusted entries before.
    pub fn clear(&mut self) -> Result<(), LogError> {
        self.0.remove().map_err(|error| LogError::Mark { cause: error.to_string() })
    }
}
