//! Writes small files that survive a crash: identities, records, keys, markers. Also says how full a disk is, reads the files that
//! people write, and sorts more values than memory holds.
//!
//! Both the control plane and the crates that move data write such files. `types` is the only other crate that both may use, and
//! it does no I/O.

mod rewrite;
pub mod sort;
pub mod text;
pub mod values;

pub use rewrite::rewrite_durably;

use std::fs::{self, File, OpenOptions};
use std::hash::{BuildHasher, RandomState};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// Writes or replaces a whole file. After a crash it has either the old or the new content; once this function has returned, it
/// has the new one. The file gets `mode`, less the process's umask.
pub fn write_durably(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    write_durably_with(path, bytes, mode, || Ok(()))
}

/// Like [`write_durably`], but calls `before_rename` after the new content is durable and before it replaces the old.
pub fn write_durably_with(
    path: &Path,
    bytes: &[u8],
    mode: u32,
    before_rename: impl FnOnce() -> io::Result<()>,
) -> io::Result<()> {
    replace(path, bytes, mode, |_| Ok(()), before_rename)
}

/// `prepare` gets the new file while it is empty.
fn replace(
    path: &Path,
    bytes: &[u8],
    mode: u32,
    prepare: impl FnOnce(&File) -> io::Result<()>,
    before_rename: impl FnOnce() -> io::Result<()>,
) -> io::Result<()> {
    let temporary = temporary_path(path);
    if let Err(error) =
        write_synced(&temporary, bytes, mode, prepare).and_then(|()| before_rename()).and_then(|()| fs::rename(&temporary, path))
    {
        // A leftover temporary file does no harm, and the caller needs the first error.
        let _ = fs::remove_file(&temporary);
        return Err(error);
    }
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    sync_directory(directory)
}

/// Fsyncs a directory, so that creations, renames and removals in it are durable.
pub fn sync_directory(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

/// Size, free space and inodes of the file system that has this path.
pub fn usage(path: &Path) -> io::Result<libc::statvfs> {
    let path = std::ffi::CString::new(path.as_os_str().as_encoded_bytes())?;
    // SAFETY: all zeros is a valid value of this structure of integers.
    let mut disk: libc::statvfs = unsafe { std::mem::zeroed() };
    // SAFETY: both pointers are valid until the call returns.
    if unsafe { libc::statvfs(path.as_ptr(), &mut disk) } == 0 { Ok(disk) } else { Err(io::Error::last_os_error()) }
}

/// The path of a temporary file. Its name is random, since writers in two containers may have the same process id.
fn temporary_path(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(format!(".{:016x}.new", RandomState::new().hash_one(path)));
    PathBuf::from(name)
}

fn write_synced(path: &Path, bytes: &[u8], mode: u32, prepare: impl FnOnce(&File) -> io::Result<()>) -> io::Result<()> {
    let mut file = OpenOptions::new().create_new(true).write(true).mode(mode).open(path)?;
    prepare(&file)?;
    file.write_all(bytes)?;
    file.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    fn names(directory: &Path) -> Vec<std::ffi::OsString> {
        fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().file_name()).collect()
    }

    #[test]
    fn a_file_is_replaced_whole_and_nothing_else_stays() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("record.json");
        write_durably(&path, b"a longer first text", 0o600).unwrap();
        write_durably(&path, b"second", 0o600).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"second");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(names(directory.path()), ["record.json"]);
    }

    #[test]
    fn a_write_that_fails_leaves_what_was_there() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("taken");
        fs::create_dir(&path).unwrap();
        write_durably(&path, b"text", 0o600).unwrap_err();
        assert_eq!(names(directory.path()), ["taken"]);
    }

    #[test]
    fn many_may_write_one_file_at_once() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("mark");
        std::thread::scope(|threads| {
            let writers: Vec<_> = (0..16).map(|_| threads.spawn(|| write_durably(&path, b"the same", 0o666))).collect();
            writers.into_iter().for_each(|writer| writer.join().unwrap().unwrap());
        });
        assert_eq!(fs::read(&path).unwrap(), b"the same");
        assert_eq!(names(directory.path()), ["mark"]);
    }
}
