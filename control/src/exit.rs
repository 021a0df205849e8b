//! The exit codes of an operation, which scripts rely on. The command line exits with them, and the console's jobs report them.

use crate::ErrorKind;

pub const EXIT_DONE: u8 = 0;
pub const EXIT_FAILED: u8 = 1;
pub const EXIT_USAGE: u8 = 2;

/// The exit code of an operation that has failed with this kind of error.
pub fn exit_code(kind: ErrorKind) -> u8 {
    if kind == ErrorKind::Invalid { EXIT_USAGE } else { EXIT_FAILED }
}
