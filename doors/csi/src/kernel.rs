//! Asks for and changes the mounts of this machine. A call waits as long as the mount's process does, so each has a thread.

use crate::calls::internal;
use farshore_client::internal::fuse::MountLine;
use rustix::fs::StatVfs;
use rustix::mount::{self, MountFlags, UnmountFlags};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use tonic::Status;

/// Runs calls of this module. Their error names the path.
pub(crate) async fn at<T: Send + 'static>(
    path: &str,
    calls: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
) -> Result<T, Status> {
    let path = path.to_owned();
    tokio::task::spawn_blocking(move || calls(path.as_ref()).map_err(|error| internal(format!("{path}: {error}"))))
        .await
        .map_err(internal)?
}

/// It does not touch the path itself, so it also answers for a mount whose process is dead.
pub(crate) fn is_mounted(path: &Path) -> io::Result<bool> {
    let (Some(Ok(parent)), Some(name)) = (path.parent().map(Path::canonicalize), path.file_name()) else { return Ok(false) };
    let point = parent.join(name);
    Ok(MountLine::all()?.iter().any(|line| line.point == point))
}

pub(crate) fn space(path: &Path) -> io::Result<StatVfs> {
    Ok(rustix::fs::statvfs(path)?)
}

pub(crate) fn unmount(path: &Path) -> io::Result<()> {
    while is_mounted(path)? {
        mount::unmount(path, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW)?;
    }
    Ok(())
}

/// Whether the path has a mount that answers. One whose process is dead is removed.
pub(crate) fn is_served(path: &Path) -> io::Result<bool> {
    match is_mounted(path)?.then(|| space(path)) {
        Some(Err(error)) if matches!(error.raw_os_error(), Some(libc::ENOTCONN | libc::ECONNABORTED)) => {
            unmount(path).map(|()| false)
        }
        asked => Ok(asked.is_some()),
    }
}

/// Shows the mount at `source` also at `target`, unless that has a mount.
pub(crate) fn bind(source: &Path, target: &Path, is_read_only: bool) -> io::Result<()> {
    if is_served(target)? {
        return Ok(());
    }
    std::fs::create_dir_all(target)?;
    if !is_read_only {
        return Ok(mount::mount_bind(source, target)?);
    }
    // A mount reaches the host's namespace with the flags that it is made with, and a remount does not. So it is made of a read-only one.
    let private = tempfile::Builder::new().permissions(std::fs::Permissions::from_mode(0o700)).tempdir()?.keep();
    let between = private.join("mount");
    let bound = std::fs::create_dir(&between).and_then(|()| {
        // These three flags have the same numbers in both calls.
        let kept = MountFlags::from_bits_retain(space(source)?.f_flag.bits() as u32)
            & (MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC);
        mount::mount_bind(source, &between)?;
        mount::mount_remount(&between, MountFlags::BIND | MountFlags::RDONLY | kept, "")?;
        Ok(mount::mount_bind(&between, target)?)
    });
    bound.and(unmount(&between)).and(std::fs::remove_dir(between)).and(std::fs::remove_dir(private))
}
