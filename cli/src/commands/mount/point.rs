//! The directory to mount on: what is mounted there already, and what must not lie below it.

use crate::error::CliError;
use crate::output::note;
use crate::world::mounts;
use farshore_client::internal::fuse;
use farshore_control::Deployment;
use farshore_types::name::quoted;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// Refuses a directory on which Farshore is mounted. Clears a mount whose process has died.
pub(super) fn clear_mount_point(world: &Deployment, dir: &Path) -> Result<(), CliError> {
    let Some(point) = fuse::mount_point(dir).ok().filter(|point| fuse::is_mounted(point)) else { return Ok(()) };
    let shown = quoted(point.as_os_str().as_bytes());
    if lives(world, &point) {
        let mend = format!(
            "unmount it first with `farshore umount {shown}`, or name another directory; --takeover replaces its process"
        );
        return Err(CliError::failed(format!("a volume is mounted on {shown} already"), mend));
    }
    fuse::unmount_dir(&point, true).map_err(|error| CliError::failed(error.to_string(), ""))?;
    note(&format!("a mount whose process had died was on {shown}; it is unmounted"));
    Ok(())
}

/// Whether the process of the mount on `point` runs. A mount that has a record is not touched, because it may hang.
pub(super) fn lives(world: &Deployment, point: &Path) -> bool {
    mounts::live(&world.dir).iter().any(|mount| mount.point == point) || !fuse::is_dead(point)
}

/// Whether a running process serves this volume on the directory.
pub(super) fn is_served(world: &Deployment, dir: &Path, volume: &str) -> bool {
    fuse::mount_on(dir).is_some_and(|mount| mount.volume() == volume && lives(world, &mount.point))
}

/// Refuses a cache directory or a log below the mount point, because the mount would deadlock on itself.
pub(super) fn check_outside(option: &str, path: &Path, dir: &Path) -> Result<(), CliError> {
    if !real_path(path).starts_with(real_path(dir)) {
        return Ok(());
    }
    let shown = |path: &Path| quoted(path.as_os_str().as_bytes());
    let what = format!("{option}: {} lies in {}, where the volume is to be mounted", shown(path), shown(dir));
    Err(CliError::usage(what, "name a place on a disk of this machine"))
}

/// The path without symbolic links, as far as it exists.
pub(super) fn real_path(path: &Path) -> PathBuf {
    let absolute = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let real = |above: &Path| Some(above.canonicalize().ok()?.join(absolute.strip_prefix(above).ok()?));
    // Collecting the components removes a slash at the end.
    absolute.ancestors().find_map(real).unwrap_or(absolute.clone()).components().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cache_below_the_mount_is_refused_however_it_is_named() {
        let temp = tempfile::tempdir().unwrap();
        let (point, link) = (temp.path().join("point"), temp.path().join("link"));
        std::fs::create_dir(&point).unwrap();
        std::os::unix::fs::symlink(&point, &link).unwrap();
        for cache in [point.clone(), point.join("new/cache"), link.join("cache")] {
            let refused = check_outside("--cache-dir", &cache, &point).unwrap_err();
            assert!(refused.exit == 2 && refused.what.contains("--cache-dir"), "{refused}");
        }
        for cache in [temp.path().join("point-cache"), temp.path().join("new/cache"), temp.path().to_owned()] {
            check_outside("--cache-dir", &cache, &point).unwrap();
        }
    }
}
