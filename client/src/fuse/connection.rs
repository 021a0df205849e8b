//! The kernel's side of one mount. The kernel gives its number to the next mount as soon as it is gone, so the number alone does not
//! identify it. The inode of its directory in sysfs does.

use super::kernel;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// How long the kernel may take to remove an unmounted file system after it has ended the connection.
const GONE_WITHIN: Duration = Duration::from_secs(2);
const POLL_EVERY: Duration = Duration::from_millis(10);

#[derive(Clone, Debug)]
pub(super) struct Connection {
    /// The minor number of the mount's device; 0 if the table of mounts could not be read.
    pub number: u64,
    /// A directory that exists as long as the kernel has the file system, with its inode. A container may show none.
    directory: Option<(PathBuf, u64)>,
}

impl Connection {
    /// The connection of the mount that was just made on `point`.
    pub fn of(point: &Path) -> Connection {
        let number = kernel::mounted_on(point).ok().flatten().map_or(0, |line| line.device_minor);
        let paths = [format!("/sys/fs/fuse/connections/{number}"), format!("/sys/class/bdi/0:{number}")].map(PathBuf::from);
        Connection { number, directory: paths.into_iter().find_map(|path| Some((path.clone(), inode(&path)?))) }
    }

    /// Whether the kernel has the file system, in any mount namespace; `None` if sysfs does not say.
    fn exists(&self) -> Option<bool> {
        self.directory.as_ref().map(|(path, known)| inode(path) == Some(*known))
    }

    /// Whether the file system is mounted anywhere in the mount namespace of this process.
    pub fn is_attached(&self) -> bool {
        kernel::our_mounts().iter().any(|line| line.device_minor == self.number) && self.exists() != Some(false)
    }

    /// Whether the file system outlasts its connection, which means that the connection was aborted. Blocks until that is clear.
    pub fn stays(&self) -> bool {
        let began = Instant::now();
        while self.exists() == Some(true) && began.elapsed() < GONE_WITHIN {
            std::thread::sleep(POLL_EVERY);
        }
        self.exists().unwrap_or_else(|| self.is_attached())
    }

    /// Aborts the connection, if the control files of FUSE are mounted. The kernel then answers all requests with an error.
    pub fn abort(&self) -> io::Result<()> {
        match &self.directory {
            Some((path, _)) if self.exists() == Some(true) => std::fs::write(path.join("abort"), "1"),
            _ => Ok(()),
        }
    }
}

fn inode(path: &Path) -> Option<u64> {
    path.metadata().ok().map(|metadata| metadata.ino())
}
