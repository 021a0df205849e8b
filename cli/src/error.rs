//! The one error of the command line, and the one place that prints errors.

use crate::output::note;
use farshore_control::internal::exit::exit_code;
use farshore_types::name::printable;
use std::fmt;

pub use farshore_control::internal::exit::{EXIT_DONE, EXIT_FAILED, EXIT_USAGE};

/// A region is late (`--check`), or `wait` has timed out.
pub const EXIT_LATE: u8 = 3;
/// The state of a region is unknown (`--check`, `info` and `locate`).
pub const EXIT_UNKNOWN: u8 = 4;
/// Shells report death by a signal as this code plus the signal's number.
const EXIT_SIGNAL: u8 = 128;

/// A command's error, with advice on how to mend it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CliError {
    pub exit: u8,
    pub what: String,
    pub mend: String,
}

pub type Done = Result<u8, CliError>;

impl CliError {
    /// The request was valid but could not be carried out.
    pub fn failed(what: impl Into<String>, mend: impl Into<String>) -> CliError {
        CliError { exit: EXIT_FAILED, what: what.into(), mend: mend.into() }
    }

    /// Bad usage or input.
    pub fn usage(what: impl Into<String>, mend: impl Into<String>) -> CliError {
        CliError { exit: EXIT_USAGE, what: what.into(), mend: mend.into() }
    }

    pub fn not_yet(what: &str) -> CliError {
        CliError::usage(format!("{what}: not available yet"), "see `farshore help` for what is there")
    }

    /// A signal has ended the command. `what` is empty if there is nothing to say.
    pub fn ended_by(signal: i32, what: impl Into<String>, mend: impl Into<String>) -> CliError {
        let signal = u8::try_from(signal).expect("signals have small numbers");
        CliError { exit: EXIT_SIGNAL + signal, what: what.into(), mend: mend.into() }
    }

    /// The signal that has ended the command.
    pub fn signal(&self) -> Option<i32> {
        self.exit.checked_sub(EXIT_SIGNAL).filter(|signal| *signal > 0).map(i32::from)
    }

    /// Prints the error. Called once, where the error is consumed.
    pub fn print(&self) {
        if !self.what.is_empty() {
            let text = self.to_string();
            note(&text.lines().map(printable).collect::<Vec<_>>().join("\n"));
        }
    }
}

impl fmt::Display for CliError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "error: {}", self.what)?;
        self.mend.lines().try_for_each(|line| write!(f, "\n  {line}"))
    }
}

impl<E: Into<farshore_control::Error>> From<E> for CliError {
    fn from(error: E) -> CliError {
        let farshore_control::Error { kind, what, fix } = error.into();
        CliError { exit: exit_code(kind), what, mend: fix }
    }
}

/// A failed file operation, with its path.
pub fn io_error(doing: &str, path: &std::path::Path, error: &std::io::Error) -> CliError {
    farshore_control::internal::io_error(doing, path, error).into()
}

/// A failed operation of the system, for example `start the mount`.
pub fn io_failed(doing: &str, error: &std::io::Error) -> CliError {
    farshore_control::internal::io_failed(doing, error).into()
}
