//! The counts of the entries that a command handled, and of those that it left out.

use super::Failure;
use crate::error::{CliError, EXIT_DONE, EXIT_FAILED};
use crate::output::bytes;
use crate::progress::Progress;
use farshore_types::counted;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Counts entries. Each that was left out is named on stderr at once, with its reason.
pub struct Tally {
    pub progress: Progress,
    done: AtomicU64,
    bytes: AtomicU64,
    unchanged: AtomicU64,
    left_out: AtomicU64,
}

impl Tally {
    pub fn new(progress: Progress) -> Tally {
        Tally { progress, done: 0.into(), bytes: 0.into(), unchanged: 0.into(), left_out: 0.into() }
    }

    pub fn add(&self, bytes: u64) {
        self.done.fetch_add(1, Relaxed);
        self.bytes.fetch_add(bytes, Relaxed);
    }

    pub fn done(&self) -> u64 {
        self.done.load(Relaxed)
    }

    pub fn add_unchanged(&self) {
        self.unchanged.fetch_add(1, Relaxed);
    }

    /// Goes on after a failure, unless its cause concerns everything.
    pub fn leave_out(&self, failure: impl Into<Failure>) -> Result<(), CliError> {
        let Failure { error, general } = failure.into();
        if general {
            return Err(error);
        }
        self.progress.print_error(&error);
        self.left_out.fetch_add(1, Relaxed);
        Ok(())
    }

    /// `12 files, 3.0 MiB copied; 4 were there already; 1 left out`.
    pub fn summary(&self, did: &str) -> String {
        let (unchanged, left_out) = (self.unchanged.load(Relaxed), self.left_out.load(Relaxed));
        let mut text = format!("{}, {} {did}", counted(self.done(), "file"), bytes(self.bytes.load(Relaxed)));
        if unchanged > 0 {
            text += &format!("; {unchanged} {} there already", if unchanged == 1 { "was" } else { "were" });
        }
        if left_out > 0 {
            text += &format!("; {left_out} left out, see above");
        }
        text
    }

    /// The command has done its work only if nothing was left out.
    pub fn exit_code(&self) -> u8 {
        if self.left_out.load(Relaxed) == 0 { EXIT_DONE } else { EXIT_FAILED }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::progress::Unit;

    #[test]
    fn what_was_left_out_is_counted_and_a_general_failure_ends_the_work() {
        let tally = Tally::new(Progress::new(Unit::Bytes, true));
        tally.add(1 << 20);
        assert_eq!((tally.summary("copied").as_str(), tally.exit_code()), ("1 file, 1.0 MiB copied", EXIT_DONE));
        tally.leave_out(CliError::failed("odd", "")).unwrap();
        tally.add_unchanged();
        assert_eq!(tally.summary("copied"), "1 file, 1.0 MiB copied; 1 was there already; 1 left out, see above");
        assert_eq!(tally.exit_code(), EXIT_FAILED);
        let full = Failure { error: CliError::failed("the disk is full", ""), general: true };
        assert_eq!(tally.leave_out(full).unwrap_err().what, "the disk is full");
    }
}
