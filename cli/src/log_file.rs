//! Keeps the log of a process that runs for years from filling the disk: a full `NAME.log` becomes `NAME.log.1`, in place of the one
//! before.

use crate::mounting::{ROOT, user};
use farshore_client::internal::connecting;
use std::fs::{self, File, Metadata, OpenOptions};
use std::io;
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// Passes a process the path of the log that Farshore has made for it. Output that goes to any other file is not rotated.
const VARIABLE: &str = "FARSHORE_LOG_FILE";
/// A log is full at this length.
const BYTES_MAX: u64 = 64 << 20;
const POLL_EVERY: Duration = Duration::from_secs(30);
/// The directory for root's logs on a machine without a world.
const SYSTEM_DIR: &str = "/var/log/farshore";

/// Makes the directory for this user's logs on a machine without a world. No other user can prepare a name in it.
pub fn own_dir() -> io::Result<PathBuf> {
    let usual = usual_dir(user() == ROOT, variable);
    // A container may have neither a home nor a writable /var.
    let fresh = || tempfile::Builder::new().prefix("farshore-logs-").permissions(fs::Permissions::from_mode(0o700)).tempdir();
    usual.filter(|dir| prepare_private(dir).is_ok()).map_or_else(|| Ok(fresh()?.keep()), Ok)
}

/// Fails unless this user can write to a directory. Creates a missing one for this user alone.
pub fn prepare_private(directory: &Path) -> io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    tempfile::tempfile_in(directory).map(drop)
}

/// The directory for what an ordinary user's processes keep; `None` for root, and for a user without a home.
pub fn user_state_dir() -> Option<PathBuf> {
    usual_dir(false, variable).filter(|_| user() != ROOT)
}

fn variable(name: &str) -> Option<PathBuf> {
    std::env::var_os(name).map(PathBuf::from)
}

/// Users' logs lie where the XDG Base Directory Specification says. Root's ignore the environment, which `sudo` may pass on from a user.
fn usual_dir(is_root: bool, variable: impl Fn(&str) -> Option<PathBuf>) -> Option<PathBuf> {
    if is_root { Some(SYSTEM_DIR.into()) } else { connecting::state_dir(variable) }
}

/// The user's directory for what this program keeps between its runs.
pub fn state_dir() -> Option<PathBuf> {
    connecting::state_dir(variable)
}

/// Opens the log of a process that is about to be started.
pub fn open(path: &Path, process: &mut Command) -> io::Result<File> {
    process.env(VARIABLE, path);
    append(path)
}

fn append(path: &Path) -> io::Result<File> {
    OpenOptions::new().create(true).append(true).mode(0o600).custom_flags(libc::O_NOFOLLOW).open(path)
}

/// Keeps this process's log short from now on, if it has one.
pub fn keep_short() {
    let Some(path) = std::env::var_os(VARIABLE).map(PathBuf::from) else { return };
    if is_stderr(&path) {
        watch(path);
    }
}

fn is_stderr(path: &Path) -> bool {
    file_of(&io::stderr()).and_then(|log| Ok(is_same(&log.metadata()?, &fs::metadata(path)?))).unwrap_or(false)
}

/// Where the logger writes. A node also keeps its last lines in memory, for `farshore node logs`.
pub struct Stderr {
    pub is_node: bool,
}

impl io::Write for Stderr {
    /// Takes all bytes, because the logger passes one whole event at a time.
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.is_node {
            farshore_wire::node_log::keep(&String::from_utf8_lossy(bytes));
        }
        io::Write::write_all(&mut io::stderr(), bytes).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::Write::flush(&mut io::stderr())
    }
}

/// A log that the user has named for this process.
pub struct Log {
    path: PathBuf,
    file: File,
}

impl Log {
    pub fn open(path: &Path) -> io::Result<Log> {
        Ok(Log { path: std::path::absolute(path)?, file: append(path)? })
    }

    /// Sends stderr to the log from now on, and keeps it short. A process in the background has had its log from the start.
    pub fn take_over(self) {
        if is_stderr(&self.path) {
            return;
        }
        match replace(&io::stderr(), &self.file) {
            Ok(()) => watch(self.path),
            Err(error) => tracing::warn!(%error, "the log stays on stderr"),
        }
    }
}

fn watch(path: PathBuf) {
    let watch = move || {
        loop {
            std::thread::sleep(POLL_EVERY);
            // If the new file cannot be created, logging continues in the old one.
            let _ = turn_over(&path);
        }
    };
    if let Err(error) = std::thread::Builder::new().name("log".to_owned()).spawn(watch) {
        tracing::warn!(%error, "nothing keeps this log short");
    }
}

fn turn_over(path: &Path) -> io::Result<()> {
    let (stdout, stderr) = (io::stdout(), io::stderr());
    let present = file_of(&stderr)?;
    let Some(next) = next(path, &present, BYTES_MAX)? else { return Ok(()) };
    if is_same(&file_of(&stdout)?.metadata()?, &present.metadata()?) {
        replace(&stdout, &next)?;
    }
    replace(&stderr, &next)
}

fn replace(output: &impl AsFd, file: &File) -> io::Result<()> {
    // SAFETY: both descriptors are open, and dup2 replaces the second one at once for all threads.
    let done = unsafe { libc::dup2(file.as_raw_fd(), output.as_fd().as_raw_fd()) };
    if done < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

fn file_of(output: &impl AsFd) -> io::Result<File> {
    output.as_fd().try_clone_to_owned().map(File::from)
}

fn is_same(one: &Metadata, other: &Metadata) -> bool {
    (one.dev(), one.ino()) == (other.dev(), other.ino())
}

/// The file to go on with, if the present one is full, or is not at its path any more.
fn next(path: &Path, present: &File, max: u64) -> io::Result<Option<File>> {
    let ours = present.metadata()?;
    if fs::metadata(path).is_ok_and(|there| is_same(&there, &ours)) {
        if ours.len() < max {
            return Ok(None);
        }
        let mut older = path.as_os_str().to_owned();
        older.push(".1");
        fs::rename(path, older)?;
    }
    append(path).map(Some)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    #[test]
    fn a_log_lies_in_its_user_s_own_directory_and_is_never_a_link() {
        let with = |is_root, state: &str| usual_dir(is_root, |name| Some(if name == "HOME" { "/ada" } else { state }.into()));
        let expected = [SYSTEM_DIR, "/state/farshore", "/ada/.local/state/farshore"].map(|dir| Some(dir.into()));
        assert_eq!([with(true, "/state"), with(false, "/state"), with(false, "relative")], expected);
        assert_eq!(usual_dir(false, |_| None), None);
        let dir = tempfile::tempdir().unwrap();
        let (link, victim) = (dir.path().join("mount.log"), dir.path().join("victim"));
        std::os::unix::fs::symlink(&victim, &link).unwrap();
        assert_eq!((append(&link).unwrap_err().raw_os_error(), victim.exists()), (Some(libc::ELOOP), false));
    }

    #[test]
    fn a_full_log_is_moved_aside_and_the_one_before_goes() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("node.a.log");
        let read = |name: &str| fs::read_to_string(dir.path().join(name)).unwrap();
        let mut log = append(&path).unwrap();
        log.write_all(b"first").unwrap();
        assert!(next(&path, &log, 6).unwrap().is_none());
        for text in ["second", "third"] {
            log = next(&path, &log, 5).unwrap().unwrap();
            log.write_all(text.as_bytes()).unwrap();
        }
        assert_eq!((read("node.a.log"), read("node.a.log.1")), ("third".to_owned(), "second".to_owned()));
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2);
        fs::remove_file(&path).unwrap();
        next(&path, &log, 5).unwrap().unwrap().write_all(b"fourth").unwrap();
        assert_eq!(read("node.a.log"), "fourth", "a removed log begins anew");
    }
}
