//! The directory of an export. The volume's users chose the file names, and the command usually runs as root. So the export walks from one
//! open directory to the next and follows no symbolic link. A file appears when it is finished, and replaces nothing.

use crate::drafts::{draft_name, is_abandoned};
use farshore_types::Timestamp;
use rustix::fs::{AtFlags, CWD};
use std::ffi::OsStr;
use std::fs::{DirBuilder, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// Most files with different contents for one name: `NAME`, `NAME.1`, and so on.
const VERSIONS_MAX: usize = 100;

pub struct ExportDir(File);

/// A temporary file, which is removed unless [`Draft::persist`] gives it its final name.
pub struct Draft<'a> {
    dir: &'a ExportDir,
    /// `None` if it has no name, so that the kernel removes it also when the command is killed.
    path: Option<PathBuf>,
    file: File,
    /// Offsets and lengths. The holes between them may be too large to read.
    written: Vec<(u64, usize)>,
}

/// The path of a name in an open directory. The path stays valid if the directory is moved.
fn inside(dir: &File, name: &[u8]) -> io::Result<PathBuf> {
    if matches!(name, b"" | b"." | b"..") {
        return Err(io::ErrorKind::InvalidInput.into());
    }
    Ok(PathBuf::from(format!("/proc/self/fd/{}", dir.as_raw_fd())).join(OsStr::from_bytes(name)))
}

fn open_plain(path: &Path, flags: i32) -> io::Result<File> {
    File::options().read(true).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK | flags).open(path)
}

/// Gives an open file that has no name its first one.
fn link(file: &File, target: &Path) -> io::Result<()> {
    rustix::fs::linkat(CWD, format!("/proc/self/fd/{}", file.as_raw_fd()), CWD, target, AtFlags::SYMLINK_FOLLOW)?;
    file.sync_all()
}

impl ExportDir {
    /// Opens the directory, and removes the drafts that killed commands have left in it.
    pub fn open(path: &Path) -> io::Result<ExportDir> {
        DirBuilder::new().recursive(true).mode(0o700).create(path)?;
        for entry in path.read_dir()?.flatten() {
            let changed = entry.metadata().map(|about| Timestamp { secs: about.ctime(), nanos: 0 });
            if changed.is_ok_and(|changed| is_abandoned(entry.file_name().as_bytes(), changed)) {
                let _ = std::fs::remove_file(entry.path());
            }
        }
        File::open(path).map(ExportDir)
    }

    /// Begins a file. It has a name only on a file system that cannot do without, such as NFS.
    pub fn draft(&self) -> io::Result<Draft<'_>> {
        let mut options = File::options();
        options.read(true).write(true).mode(0o600);
        let unnamed = options.clone().custom_flags(libc::O_TMPFILE).open(format!("/proc/self/fd/{}", self.0.as_raw_fd()));
        if let Ok(file) = unnamed {
            return Ok(Draft { dir: self, path: None, file, written: vec![] });
        }
        let path = inside(&self.0, draft_name().as_bytes())?;
        Ok(Draft { dir: self, file: options.create_new(true).open(&path)?, path: Some(path), written: vec![] })
    }
}

impl Draft<'_> {
    pub fn write(&mut self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.written.push((offset, data.len()));
        self.file.write_all_at(data, offset)
    }

    pub fn finish(&self, size: u64) -> io::Result<()> {
        self.file.set_len(size)?;
        self.file.sync_all()
    }

    /// Gives the file a path below the directory, with a number at its end if another content is there. Returns that path.
    pub fn persist(&self, path: &[u8]) -> io::Result<Vec<u8>> {
        let mut names = path.split(|byte| *byte == b'/');
        let (last, mut dir) = (names.next_back().unwrap_or_default(), self.dir.0.try_clone()?);
        for name in names {
            let next = inside(&dir, name)?;
            match DirBuilder::new().mode(0o700).create(&next) {
                Ok(()) => dir.sync_all()?,
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                Err(error) => return Err(error),
            }
            dir = open_plain(&next, libc::O_DIRECTORY)?;
        }
        for version in 0..VERSIONS_MAX {
            let number = if version == 0 { String::new() } else { format!(".{version}") };
            let target = inside(&dir, &[last, number.as_bytes()].concat())?;
            match target.symlink_metadata() {
                Err(error) if error.kind() == io::ErrorKind::NotFound => match &self.path {
                    Some(draft) => std::fs::rename(draft, &target)?,
                    None => link(&self.file, &target)?,
                },
                Err(error) => return Err(error),
                Ok(found) if found.is_file() && self.is_same(&open_plain(&target, 0)?)? => {}
                Ok(_) => continue,
            }
            dir.sync_all()?;
            return Ok([path, number.as_bytes()].concat());
        }
        Err(io::ErrorKind::AlreadyExists.into())
    }

    /// Whether `other` has this file's length and data, as after an earlier run of the command.
    fn is_same(&self, other: &File) -> io::Result<bool> {
        if other.metadata()?.len() != self.file.metadata()?.len() {
            return Ok(false);
        }
        for &(offset, length) in &self.written {
            let (mut ours, mut theirs) = (vec![0; length], vec![0; length]);
            self.file.read_exact_at(&mut ours, offset)?;
            other.read_exact_at(&mut theirs, offset)?;
            if ours != theirs {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

impl Drop for Draft<'_> {
    fn drop(&mut self) {
        if let Some(path) = &self.path {
            let _ = std::fs::remove_file(path);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    fn export(root: &Path, path: &str, data: &str) -> Option<String> {
        let dir = ExportDir::open(root).unwrap();
        let mut draft = dir.draft().unwrap();
        draft.write(1, data.as_bytes()).unwrap();
        draft.finish(5).unwrap();
        draft.persist(path.as_bytes()).ok().map(|name| String::from_utf8(name).unwrap())
    }

    #[test]
    fn an_export_is_private_can_be_repeated_and_replaces_nothing() {
        let temp = tempfile::tempdir().unwrap();
        let names = ["one", "one", "two"].map(|data| export(temp.path(), "a/b", data).unwrap());
        assert_eq!(names, ["a/b", "a/b", "a/b.1"]);
        assert_eq!(std::fs::read(temp.path().join("a/b")).unwrap(), b"\0one\0");
        assert_eq!(["a", "a/b"].map(|name| temp.path().join(name).metadata().unwrap().mode() & 0o777), [0o700, 0o600]);
        assert_eq!(temp.path().read_dir().unwrap().count(), 1, "no draft is left");
    }

    #[test]
    fn a_killed_export_leaves_no_file() {
        let temp = tempfile::tempdir().unwrap();
        // A process that is killed runs no destructor.
        std::mem::forget(ExportDir::open(temp.path()).unwrap().draft().unwrap());
        assert_eq!(temp.path().read_dir().unwrap().count(), 0);
        let of_ended = draft_name().replace(&format!("-{}-", std::process::id()), &format!("-{}-", u32::MAX));
        let drafts = [of_ended, draft_name()].map(|name| temp.path().join(name));
        drafts.iter().for_each(|path| std::fs::write(path, "part").unwrap());
        ExportDir::open(temp.path()).unwrap();
        assert_eq!(drafts.map(|path| path.exists()), [false, true], "a named draft goes when its command has ended");
    }

    #[test]
    fn no_name_and_no_link_leads_out_of_the_directory() {
        let temp = tempfile::tempdir().unwrap();
        let root = temp.path().join("export");
        std::fs::create_dir(&root).unwrap();
        symlink(temp.path(), root.join("dir")).unwrap();
        symlink(temp.path().join("x"), root.join("file")).unwrap();
        assert_eq!(["../x", "/x", "dir/x"].map(|path| export(&root, path, "one")), [None, None, None]);
        assert_eq!(export(&root, "file", "one").unwrap(), "file.1");
        assert!(!temp.path().join("x").exists());
    }
}
