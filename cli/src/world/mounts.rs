//! The mounts of this world on this machine. `farshore mount` leaves a record as long as it runs, so that `down` finds the mounts
//! under which programs would hang.

use super::process::{self, PidFile, Stopped};
use crate::error::CliError;
use farshore_client::internal::fuse;
use farshore_control::Directory;
use farshore_disk::write_durably;
use farshore_types::name::quoted;
use serde::{Deserialize, Serialize};
use std::ffi::OsString;
use std::fs;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// How long a mount may take to write what is buffered, and to end.
const UNMOUNT_MAX: Duration = Duration::from_secs(30);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct MountRecord {
    process: PidFile,
    /// The path of the mount, as bytes.
    point: Vec<u8>,
}

/// Removes the record of this process's mount when it is dropped.
#[derive(Debug)]
pub struct Registered(PathBuf);

impl Drop for Registered {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0);
    }
}

/// A mount whose process runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LiveMount {
    pub point: PathBuf,
    process: PidFile,
}

/// Records the mount of this process, if the world's directory is on this machine.
pub fn register(dir: &Directory, point: &Path) -> Option<Registered> {
    if !dir.exists() {
        return None;
    }
    let path = dir.mounts().join(format!("{}.json", std::process::id()));
    let process = PidFile::of(std::process::id(), &["mount".to_owned()])?;
    let record = MountRecord { process, point: point.as_os_str().as_bytes().to_vec() };
    let json = serde_json::to_vec(&record).expect("plain data always serialises");
    let written = fs::create_dir_all(dir.mounts()).and_then(|()| write_durably(&path, &json, 0o600));
    if let Err(error) = written {
        tracing::warn!(%error, "this mount cannot be recorded, so `farshore down` will not know of it");
        return None;
    }
    Some(Registered(path))
}

fn records(dir: &Directory) -> Vec<(PathBuf, LiveMount)> {
    let entries = fs::read_dir(dir.mounts()).into_iter().flatten().flatten();
    let mut found: Vec<_> = entries
        .filter_map(|entry| {
            let record: MountRecord = serde_json::from_slice(&fs::read(entry.path()).ok()?).ok()?;
            Some((entry.path(), LiveMount { point: OsString::from_vec(record.point).into(), process: record.process }))
        })
        .collect();
    found.sort_by(|left, right| left.1.point.cmp(&right.1.point));
    found
}

/// The mounts whose processes run.
pub fn live(dir: &Directory) -> Vec<LiveMount> {
    running(dir).into_iter().filter(|mount| fuse::is_mounted(&mount.point)).collect()
}

fn running(dir: &Directory) -> Vec<LiveMount> {
    records(dir).into_iter().map(|(_, mount)| mount).filter(|mount| mount.process.is_alive()).collect()
}

/// Ends `mounts`. Their processes write what is buffered, as do those of mounts that were unmounted a moment ago. Kills processes that do
/// not end, and returns their mount points. Clears the mounts of processes that have died.
pub fn unmount(dir: &Directory, mounts: &[LiveMount]) -> Result<Vec<String>, CliError> {
    let named = |mount: &LiveMount| (quoted(mount.point.as_os_str().as_bytes()), mount.process.clone());
    let Stopped { killed, .. } = process::end(&mounts.iter().map(named).collect::<Vec<_>>(), UNMOUNT_MAX)?;
    let ending: Vec<_> = running(dir).iter().filter(|mount| !fuse::is_mounted(&mount.point)).map(named).collect();
    process::wait_gone(&ending, UNMOUNT_MAX);
    for (record, LiveMount { point, process }) in records(dir) {
        if process.is_alive() {
            continue;
        }
        if fuse::is_mounted(&point) && fuse::is_dead(&point) {
            fuse::unmount_dir(&point, true).map_err(|error| CliError::failed(error.to_string(), ""))?;
        }
        let _ = fs::remove_file(record);
    }
    Ok(killed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_record_of_a_mount_lives_as_long_as_its_process() {
        let temp = tempfile::tempdir().unwrap();
        let dir = Directory::new(temp.path());
        assert!(register(&dir, Path::new("/m")).is_none(), "there is no world");
        fs::write(dir.record(), "{}").unwrap();
        let registered = register(&dir, Path::new("/m")).unwrap();
        let process = PidFile::of(std::process::id(), &[]).unwrap();
        let record = |process: &PidFile| {
            let record = MountRecord { process: process.clone(), point: b"/caf\xe9".to_vec() };
            fs::write(&registered.0, serde_json::to_vec(&record).unwrap()).unwrap();
        };
        record(&process);
        let point = PathBuf::from(OsString::from_vec(b"/caf\xe9".to_vec()));
        assert_eq!(running(&dir), [LiveMount { point, process: process.clone() }]);
        assert_eq!(live(&dir), [], "nothing is mounted there");
        record(&PidFile { start: process.start + 1, ..process });
        assert_eq!(running(&dir), []);
        unmount(&dir, &[]).unwrap();
        assert!(!registered.0.exists(), "its process has died");
    }
}
