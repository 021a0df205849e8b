//! The calls about holes, files without a name, and whiteouts. File systems may round holes differently, so a seek is judged by the
//! content that a copy gets if it skips the holes. `FALLOC_FL_ZERO_RANGE` is left out, because tmpfs lacks it.

use super::{OFFSET_MAX, Side, WRITE_MAX, c_path, done, random_path, stat_fields};
use crate::Random;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

#[derive(Clone, Debug)]
pub(super) enum Call {
    Punch { at: usize, offset: u64, length: u64 },
    CopyData { at: usize },
    Unnamed { directory: PathBuf },
    LinkOpen { at: usize, to: PathBuf },
    Whiteout { from: PathBuf, to: PathBuf },
}

/// `at` is one of the open files, if there is any.
pub(super) fn random_call(random: &mut Random, at: Option<usize>) -> Call {
    let path = random_path(random);
    match (random.below(10), at) {
        (0..4, Some(at)) => Call::Punch { at, offset: random.below(OFFSET_MAX), length: 1 + random.below(2 * WRITE_MAX) },
        (4..6, Some(at)) => Call::CopyData { at },
        (6..8, Some(at)) => Call::LinkOpen { at, to: path },
        (8, _) => Call::Whiteout { from: path, to: random_path(random) },
        _ => Call::Unnamed { directory: path.parent().map(Path::to_owned).unwrap_or_default() },
    }
}

impl Side<'_> {
    pub(super) fn attempt_space(&mut self, call: &Call) -> io::Result<Vec<u8>> {
        match call {
            Call::Punch { at, offset, length } => {
                let mode = libc::FALLOC_FL_PUNCH_HOLE | libc::FALLOC_FL_KEEP_SIZE;
                // SAFETY: the descriptor is open, and the call takes no memory.
                done(unsafe { libc::fallocate(self.open[*at].as_raw_fd(), mode, *offset as i64, *length as i64) })?;
                Ok(Vec::new())
            }
            Call::CopyData { at } => copy_data(&self.open[*at]),
            Call::Unnamed { directory } => {
                let file =
                    OpenOptions::new().read(true).write(true).custom_flags(libc::O_TMPFILE).open(self.root.join(directory))?;
                let found = file.metadata()?;
                self.keep(file);
                Ok(stat_fields(&found).into_bytes())
            }
            Call::LinkOpen { at, to } => {
                let (fd, to) = (self.open[*at].as_raw_fd(), c_path(&self.root.join(to)));
                // SAFETY: both strings live until the call returns.
                done(unsafe { libc::linkat(fd, c"".as_ptr(), libc::AT_FDCWD, to.as_ptr(), libc::AT_EMPTY_PATH) })?;
                Ok(stat_fields(&self.open[*at].metadata()?).into_bytes())
            }
            Call::Whiteout { from, to } => {
                // The path of the whiteout must not lead through the name that the rename replaces.
                let directory = self.root.join(from.parent().unwrap_or(Path::new(""))).canonicalize()?;
                let from = directory.join(from.file_name().unwrap_or_default());
                let (old, new, here) = (c_path(&from), c_path(&self.root.join(to)), libc::AT_FDCWD);
                // SAFETY: both strings live until the call returns.
                done(unsafe { libc::renameat2(here, old.as_ptr(), here, new.as_ptr(), libc::RENAME_WHITEOUT) })?;
                // It does not stay, because the error of opening a device depends on the option `nodev`.
                let found = fs::symlink_metadata(&from)?;
                fs::remove_file(&from)?;
                Ok(format!("{} {}", stat_fields(&found), found.rdev()).into_bytes())
            }
        }
    }
}

/// The content of a file, of which only the data that the seeks find is read.
fn copy_data(file: &File) -> io::Result<Vec<u8>> {
    // SAFETY: the descriptor is open, and the call takes no memory.
    let seek = |from: usize, whence| usize::try_from(unsafe { libc::lseek(file.as_raw_fd(), from as i64, whence) }).ok();
    let (mut copy, mut end) = (vec![0; file.metadata()?.len() as usize], 0);
    while let Some(start) = seek(end, libc::SEEK_DATA) {
        end = seek(start, libc::SEEK_HOLE).filter(|end| *end > start).ok_or(io::ErrorKind::InvalidData)?;
        file.read_exact_at(copy.get_mut(start..end).ok_or(io::ErrorKind::InvalidData)?, start as u64)?;
    }
    Ok(copy)
}
