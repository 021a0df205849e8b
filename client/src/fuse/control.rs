//! Commands reach a mount by ioctl(2) on a directory in it. That works wherever the mount is visible, and needs neither a socket nor a file.
//! The kernel names the caller, who must be the user who mounted, or root.
//!
//! A message is JSON in a buffer of [`MESSAGE_BYTES`], filled up with zeros. The call returns the length of the answer. The mount answers at
//! once, without a question to a cluster. The work that a command has begun belongs to its descriptor: when the command ends, however it ends, the
//! kernel closes the descriptor, and the mount stops the work.

use super::kernel::is_our_device;
use super::shared::Shared;
use crate::stats::MountStats;
use crate::warmup::job::{ERROR_BYTES_MAX, REPORTED_MAX};
use crate::warmup::{CacheReport, CacheRequest, CacheTarget, CacheWork};
use farshore_types::Locked;
use farshore_types::name::text;
use fuser::{Errno, FileHandle, Request};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::HashMap;
use std::fs::{File, Metadata, OpenOptions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

/// Length of a message in both directions. The number of the ioctl has 14 bits for it.
const MESSAGE_BYTES: usize = 14 << 10;
/// Longest path in a message, in bytes. Of a longer one only the end is shown.
const PATH_BYTES_MAX: usize = 1000;
const COMMAND: u32 = libc::_IOWR::<[u8; MESSAGE_BYTES]>(b'F' as u32, 0xca) as u32;
/// Asks for [`MountStats`].
const STATS: u32 = COMMAND + 1;
/// A report has up to `REPORTED_MAX` errors, plus the failure that ended the job. JSON at most doubles a text, because names are quoted
/// already. The figures take less than 1 KiB.
const _: () = assert!((REPORTED_MAX + 1) * 2 * ERROR_BYTES_MAX + (1 << 10) < MESSAGE_BYTES && MESSAGE_BYTES < 1 << 14);

pub(super) fn is_ours(command: u32) -> bool {
    command == COMMAND || command == STATS
}

/// The running commands, by the handles of their directories.
#[derive(Default)]
pub(super) struct Controls(Mutex<HashMap<u64, CacheWork>>);

impl Controls {
    pub fn is_empty(&self) -> bool {
        self.0.locked().is_empty()
    }

    /// Ends the command that uses this handle.
    pub fn end(&self, handle: FileHandle) {
        self.0.locked().remove(&handle.0);
    }
}

impl Shared {
    /// Answers a message.
    pub(super) fn control(&self, request: &Request, handle: FileHandle, command: u32, data: &[u8]) -> Result<Vec<u8>, Errno> {
        if ![crate::user::process_owner().0, 0].contains(&super::caller::ids(request).0) {
            return Err(Errno::EPERM);
        }
        if command == STATS {
            let (profile, total) = (&self.profile, |bytes: &AtomicU64| bytes.load(Ordering::Relaxed));
            let (read_bytes, written_bytes) = (total(&profile.read_bytes), total(&profile.written_bytes));
            return fitting(&MountStats {
                operations: profile.totals(),
                read_bytes,
                written_bytes,
                ..MountStats::of(&self.volume)
            });
        }
        let end = data.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        let asked: CacheRequest = serde_json::from_slice(&data[..end]).map_err(|_| Errno::EINVAL)?;
        let _on_runtime = self.runtime.enter();
        let report = self.controls.0.locked().entry(handle.0).or_default().ask(&self.volume, asked);
        fitting(&report)
    }
}

fn fitting(answer: &impl Serialize) -> Result<Vec<u8>, Errno> {
    serde_json::to_vec(answer).ok().filter(|answer| answer.len() <= MESSAGE_BYTES).ok_or(Errno::EOVERFLOW)
}

/// Why a command did not reach a mount.
#[derive(Debug, thiserror::Error)]
pub enum ControlError {
    #[error("{path} cannot be opened: {source}")]
    Path { path: PathBuf, source: io::Error },
    #[error("{path} is not in a mount of Farshore; name a path in one, or VOLUME:/PATH with --cache-dir")]
    Elsewhere { path: PathBuf },
    #[error("only root and the user who mounted {path} may send commands to that mount")]
    Denied { path: PathBuf },
    #[error("the mount of {path} is of another version of Farshore; mount it again")]
    Version { path: PathBuf },
    #[error("the mount of {path} did not answer: {source}")]
    Failed { path: PathBuf, source: io::Error },
}

/// A command's connection to a mount. Dropping it stops the foreground job that it started. All calls block.
#[derive(Debug)]
pub struct MountControl {
    directory: File,
    path: PathBuf,
    device: u64,
}

impl MountControl {
    /// Connects to the mount that contains `path`.
    pub fn of(path: &Path) -> Result<MountControl, ControlError> {
        let failed = |source| ControlError::Path { path: path.to_owned(), source };
        let real = path.canonicalize().map_err(failed)?;
        let metadata = real.metadata().map_err(failed)?;
        if !is_our_device(metadata.dev()) {
            return Err(ControlError::Elsewhere { path: path.to_owned() });
        }
        let directory = if metadata.is_dir() { real.as_path() } else { real.parent().unwrap_or(&real) };
        let directory = OpenOptions::new().read(true).custom_flags(libc::O_DIRECTORY).open(directory).map_err(failed)?;
        Ok(MountControl { directory, path: path.to_owned(), device: metadata.dev() })
    }

    /// Converts a path into a target of a cache job; `None` if the path is in another mount.
    pub fn target(&self, path: &Path) -> Result<Option<CacheTarget>, ControlError> {
        let metadata: Metadata = path.metadata().map_err(|source| ControlError::Path { path: path.to_owned(), source })?;
        let mut shown = text(path.as_os_str().as_bytes());
        let cut = shown.ceil_char_boundary(shown.len().saturating_sub(PATH_BYTES_MAX));
        shown.drain(..cut);
        Ok((metadata.dev() == self.device).then(|| CacheTarget { ino: metadata.ino(), path: shown }))
    }

    pub fn ask(&self, request: &CacheRequest) -> Result<CacheReport, ControlError> {
        self.exchange(COMMAND, request)
    }

    /// Returns the mount's statistics since its start.
    pub fn stats(&self) -> Result<MountStats, ControlError> {
        self.exchange(STATS, &())
    }

    fn exchange<T: DeserializeOwned>(&self, command: u32, request: &impl Serialize) -> Result<T, ControlError> {
        let path = || self.path.clone();
        let failed = |source| ControlError::Failed { path: path(), source };
        let mut message = serde_json::to_vec(request).map_err(|error| failed(error.into()))?;
        if message.len() > MESSAGE_BYTES {
            return Err(failed(io::Error::from_raw_os_error(libc::E2BIG)));
        }
        message.resize(MESSAGE_BYTES, 0);
        // SAFETY: the kernel reads and writes at most the number of bytes in the command's number, which is the buffer's length.
        let length = unsafe { libc::ioctl(self.directory.as_raw_fd(), command as _, message.as_mut_ptr()) };
        let Ok(length) = usize::try_from(length) else {
            let error = io::Error::last_os_error();
            return Err(match error.raw_os_error() {
                Some(libc::EPERM | libc::EACCES) => ControlError::Denied { path: path() },
                Some(libc::ENOTTY | libc::ENOSYS | libc::EINVAL) => ControlError::Version { path: path() },
                _ => failed(error),
            });
        };
        serde_json::from_slice(&message[..length.min(MESSAGE_BYTES)]).map_err(|_| ControlError::Version { path: path() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::warmup::CacheFigures;

    #[test]
    fn law_27_the_longest_messages_fit() {
        let text = "\"".repeat(ERROR_BYTES_MAX);
        let all = Some(u64::MAX);
        let [files, failed, bytes, cached_bytes, limit_bytes] = [u64::MAX; 5];
        let figures = CacheFigures { files, failed, bytes, cached_bytes, limit_bytes, total_bytes: all };
        let report = CacheReport { figures, errors: vec![text.clone(); REPORTED_MAX], ended: true, failure: Some(text) };
        assert!(serde_json::to_vec(&report).unwrap().len() <= MESSAGE_BYTES);
        assert_eq!(COMMAND, 0xf800_46ca, "mounts of other versions know this number");
    }

    #[test]
    fn law_30_a_path_elsewhere_is_refused_with_the_mend() {
        let said = |path: &str| MountControl::of(Path::new(path)).unwrap_err().to_string();
        assert!(said("/proc").contains("VOLUME:/PATH"), "{}", said("/proc"));
        assert!(said("/nowhere/at/all").contains("No such file"), "{}", said("/nowhere/at/all"));
    }
}
