//! The counts of the entries that a command handled, and of those that it left out.

use super::Failure;
use crate::error::{CliError, EXIT_DONE, EXIT_FAILED};
use crate::output::bytes;
use crate::progress::Progress;
use farshore_types::counted;
use std::cell::Cell;

/// Counts entries. Each that was left out is named on stderr at once, with its reason.
pub struct Tally {
    pub progress: Progress,
    done: Cell<u64>,
    bytes: Cell<u64>,
    unchanged: Cell<u64>,
    left_out: Cell<u64>,
}

impl Tally {
    pub fn new(progress: Progress) -> Tally {
        Tally { progress, done: Cell::default(), bytes: Cell::default(), unchanged: Cell::default(), left_out: Cell::default() }
    }

    pub fn add(&self, bytes: u64) {
        self.done.set(self.done.get() + 1);
        self.bytes.set(self.bytes.get() + bytes);
    }

    pub fn done(&self) -> u64 {
        self.done.get()
    }

    pub fn add_unchanged(&self) {
        self.unchanged.set(self.unchanged.get() + 1);
    }

    /// Goes on after a failure, unless its cause concerns everything.
    pub fn leave_out(&self, failure: impl Into<Failure>) -> Result<(), CliError> {
        let Failure { error, general } = failure.into();
        if general {
            return Err(error);
        }
        self.progress.print_error(&error);
        self.left_out.set(self.left_out.get() + 1);
        Ok(())
    }

    /// `12 files, 3.0 MiB copied; 4 were there already; 1 left out`.
    pub fn summary(&self, did: &str) -> String {
        let mut text = format!("{}, {} {did}", counted(self.done.get(), "file"), bytes(self.bytes.get()));
        if self.unchanged.get() > 0 {
            text +=
                &format!("; {} {} there already", self.unchanged.get(), if self.unchanged.get() == 1 { "was" } else { "were" });
        }
        if self.left_out.get() > 0 {
            text += &format!("; {} left out, see above", self.left_out.get());
        }
        text
    }

    /// The command has done its work only if nothing was left out.
    pub fn exit_code(&self) -> u8 {
        if self.left_out.get() == 0 { EXIT_DONE } else { EXIT_FAILED }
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
