//! The calls about locks. The open files are their owners, so these are the locks of flock(2) and OFD locks.
//!
//! The kernel tells a mount only after close(2) has returned that a file is closed, so its locks may outlast that call for a moment. The
//! test therefore releases them first.

use super::{Side, done};
use crate::Random;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;

/// Locked ranges begin below this byte, so that they often meet.
const START_MAX: u64 = 12;

#[derive(Clone, Debug)]
pub(super) enum Call {
    Flock { at: usize, operation: libc::c_int },
    Range { at: usize, command: libc::c_int, kind: libc::c_int, start: i64, length: i64 },
}

/// `at` is one of the open files.
pub(super) fn random_call(random: &mut Random, at: usize) -> Call {
    if random.below(3) == 0 {
        return Call::Flock { at, operation: *random.pick(&[libc::LOCK_SH, libc::LOCK_EX, libc::LOCK_UN]) };
    }
    let (command, kind) = *random.pick(&[
        (libc::F_OFD_SETLK, libc::F_RDLCK),
        (libc::F_OFD_SETLK, libc::F_WRLCK),
        (libc::F_OFD_SETLK, libc::F_UNLCK),
        (libc::F_OFD_GETLK, libc::F_WRLCK),
    ]);
    Call::Range { at, command, kind, start: random.below(START_MAX) as i64, length: random.below(START_MAX) as i64 }
}

fn flock(file: &File, operation: libc::c_int) -> io::Result<()> {
    // SAFETY: the descriptor is open, and the call takes no memory.
    done(unsafe { libc::flock(file.as_raw_fd(), operation | libc::LOCK_NB) })
}

/// Returns whether the answer has the kind `F_UNLCK`. A file system may choose which of several locks in the way it names.
fn fcntl(file: &File, command: libc::c_int, kind: libc::c_int, (start, length): (i64, i64)) -> io::Result<bool> {
    // SAFETY: all zeros are a valid `flock`.
    let mut lock: libc::flock = unsafe { std::mem::zeroed() };
    (lock.l_type, lock.l_start, lock.l_len) = (kind as i16, start, length);
    // SAFETY: the descriptor is open, and `lock` lives until the call returns.
    done(unsafe { libc::fcntl(file.as_raw_fd(), command, &raw mut lock) })?;
    Ok(i32::from(lock.l_type) == libc::F_UNLCK)
}

/// Releases a file's locks, and closes it. An unlock fails for a descriptor that cannot have locks.
pub(super) fn close(file: File) {
    drop((flock(&file, libc::LOCK_UN), fcntl(&file, libc::F_OFD_SETLK, libc::F_UNLCK, (0, 0))));
}

impl Side<'_> {
    pub(super) fn attempt_lock(&self, call: &Call) -> io::Result<Vec<u8>> {
        match *call {
            Call::Flock { at, operation } => flock(&self.open[at], operation).map(|()| Vec::new()),
            Call::Range { at, command, kind, start, length } => {
                fcntl(&self.open[at], command, kind, (start, length)).map(|is_free| vec![is_free.into()])
            }
        }
    }
}
