//! The directory of a deployment. One `up` or `down` at a time works in it.
//!
//! ```text
//! world.json            which deployment this is; only a directory that carries it is ever removed
//! topology.toml         the text that the deployment runs on
//! host.json             which node runs here, if `format --listen` or `node join` has set this host up
//! declaration.json      the topology that the hosts of such a deployment share, with the buckets' credentials
//! invitations.json      on its first host: the invitations, without their secrets
//! destroying            present once the last volume is being destroyed
//! lock                  held by `up` and `down` while they work
//! apply.lock            held while the deployment is changed to follow its topology
//! action-[VOLUME].lock  held while the console carries out an action on that volume, or on all, that excludes others
//! converting            present while `upgrade` replaces the files of release 7dc3be6
//! exported-UUID         the lost files of a volume that were exported on this machine
//! pids/NAME.json        a process: its pid and when it started
//! pids/NAME.ended       why a process that failed had to end
//! pids/console.origin   the path of the topology's file, which the console's actions edit
//! mounts/PID.json       a mount on this machine
//! console/              the console's history and events
//! logs/NAME.log         what it printed; logs/NAME.log.1 has what it printed before
//! nodes/NAME/           a metadata node's log and state; those of further volumes are in volumes/VOLUME/
//! buckets/REGION/       an embedded bucket's objects
//! secrets/REGION.json   its keys, readable by the owner only
//! secrets/console-*     the console's cookie, and the code of its link
//! key-copies/           the hashes of the files of credentials that were written beside a host's topology
//! key-origins/          the files from which those were copied, and which this host's node follows
//! tls/                  the authority, certificates, and the operator's token
//! mounts/               what mounts without `--cache-dir` could not upload yet
//! cache/                blocks that these mounts have cached
//! ```

use crate::error::{Error, io_error};
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

/// The directory of a deployment, unless another is named.
pub const DEFAULT_DIR: &str = ".farshore";
const PARTS: [&str; 6] = ["pids", "mounts", "logs", "nodes", "buckets", "secrets"];

/// The paths of one deployment. Creates nothing by itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Directory {
    root: PathBuf,
}

const CHANGE_LOCK: &str = "apply.lock";
const ACTION_LOCK: &str = "action-";

/// Holds the lock until dropped.
#[derive(Debug)]
pub struct DirectoryLock(#[allow(dead_code, reason = "the lock lives as long as the file is open")] File);

impl Directory {
    /// Makes `root` absolute, because the deployment's processes run in another working directory.
    pub fn new(root: impl AsRef<Path>) -> Directory {
        let root = root.as_ref();
        Directory { root: std::path::absolute(root).unwrap_or_else(|_| root.to_owned()) }
    }

    pub fn root(&self) -> &Path {
        &self.root
    }
}

/// The files in it, which only Farshore's own processes use.
#[doc(hidden)]
impl Directory {
    pub fn record(&self) -> PathBuf {
        self.root.join("world.json")
    }

    pub fn topology(&self) -> PathBuf {
        self.root.join("topology.toml")
    }

    pub(crate) fn host(&self) -> PathBuf {
        self.root.join("host.json")
    }

    /// Whether `format --listen` or `node join` has set this host up, so that it shares its topology with the others.
    #[doc(hidden)]
    pub fn is_enrolled(&self) -> bool {
        self.host().exists()
    }

    pub(crate) fn declaration(&self) -> PathBuf {
        self.root.join("declaration.json")
    }

    pub(crate) fn key_copies(&self) -> PathBuf {
        self.root.join("key-copies")
    }

    pub(crate) fn key_origins(&self) -> PathBuf {
        self.root.join("key-origins")
    }

    pub(crate) fn invitations(&self) -> PathBuf {
        self.root.join("invitations.json")
    }

    pub fn destroying(&self) -> PathBuf {
        self.root.join("destroying")
    }

    pub fn exported(&self, volume: farshore_types::Uuid) -> PathBuf {
        self.root.join(format!("exported-{volume}"))
    }

    pub fn pids(&self) -> PathBuf {
        self.root.join("pids")
    }

    pub fn pid_file(&self, process: &str) -> PathBuf {
        self.pids().join(format!("{process}.json"))
    }

    pub fn end_file(&self, process: &str) -> PathBuf {
        self.pids().join(format!("{process}.ended"))
    }

    pub fn console_origin(&self) -> PathBuf {
        self.pids().join("console.origin")
    }

    pub fn mounts(&self) -> PathBuf {
        self.root.join("mounts")
    }

    pub fn log(&self, process: &str) -> PathBuf {
        self.root.join("logs").join(format!("{process}.log"))
    }

    pub fn converting(&self) -> PathBuf {
        self.root.join("converting")
    }

    pub fn nodes(&self) -> PathBuf {
        self.root.join("nodes")
    }

    pub fn node(&self, name: &str) -> PathBuf {
        self.nodes().join(name)
    }

    pub fn bucket(&self, region: &str) -> PathBuf {
        self.root.join("buckets").join(region)
    }

    pub fn secret(&self, region: &str) -> PathBuf {
        self.root.join("secrets").join(format!("{region}.json"))
    }

    /// `what` is `cookie` or `link`.
    pub fn console_secret(&self, what: &str) -> PathBuf {
        self.root.join("secrets").join(format!("console-{what}.txt"))
    }

    pub fn console(&self) -> PathBuf {
        self.root.join("console")
    }

    pub fn tls(&self) -> PathBuf {
        self.root.join("tls")
    }

    pub fn cache(&self) -> PathBuf {
        self.root.join("cache")
    }

    /// Whether the directory has a deployment.
    pub fn exists(&self) -> bool {
        self.record().is_file()
    }

    /// Whether the directory holds anything that is not a deployment's.
    pub fn is_foreign(&self) -> bool {
        // A deployment may get its certificates first, and a host learns of it before it has a record.
        let is_ours = |entry: fs::DirEntry| ["lock", "tls"].iter().any(|name| entry.file_name() == *name);
        !self.exists() && !self.is_enrolled() && fs::read_dir(&self.root).is_ok_and(|entries| !entries.flatten().all(is_ours))
    }

    pub fn check_not_foreign(&self) -> Result<(), Error> {
        if !self.is_foreign() {
            return Ok(());
        }
        let what = format!("{} holds files, and no deployment", self.root.display());
        Err(Error::invalid(what, "name an empty directory with --dir or $FARSHORE_DIR"))
    }

    /// Creates the directory alone.
    pub fn create_root(&self) -> Result<(), Error> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.root).map_err(|error| unwritable(&self.root, &error))
    }

    /// Creates the directory with its parts, accessible only to the owner, because it holds keys and data.
    pub fn create(&self) -> Result<(), Error> {
        let make = |path: &Path| {
            fs::DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(|error| unwritable(&self.root, &error))
        };
        make(&self.root)?;
        PARTS.iter().try_for_each(|part| make(&self.root.join(part)))
    }

    /// Takes the lock, without waiting.
    pub fn lock(&self) -> Result<DirectoryLock, Error> {
        self.create_root()?;
        self.take("lock", "`farshore up` or `down`")
    }

    /// Takes the lock for a change of a deployment that exists, without waiting. `up` can still start a process that the change waits for.
    pub fn lock_for_change(&self) -> Result<DirectoryLock, Error> {
        self.take(CHANGE_LOCK, "`farshore apply`, `node restart` or similar change")
    }

    /// Takes the lock for a console's action on this volume, or on all, without waiting.
    pub(crate) fn lock_for_action(&self, volume: Option<&str>) -> Result<DirectoryLock, Error> {
        self.take(&format!("{ACTION_LOCK}{}.lock", volume.unwrap_or_default()), "console")
    }

    /// The volumes for which any process has one of these two locks. `None` stands for all.
    pub(crate) fn changes(&self) -> Vec<Option<String>> {
        let change = |entry: fs::DirEntry| {
            let name = entry.file_name().into_string().ok()?;
            let volume = if name == CHANGE_LOCK { "" } else { name.strip_prefix(ACTION_LOCK)?.strip_suffix(".lock")? };
            let is_held = matches!(File::open(entry.path()).ok()?.try_lock_shared(), Err(TryLockError::WouldBlock));
            is_held.then(|| Some(volume.to_owned()).filter(|volume| !volume.is_empty()))
        };
        fs::read_dir(&self.root).into_iter().flatten().flatten().filter_map(change).collect()
    }

    fn take(&self, lock: &str, holder: &str) -> Result<DirectoryLock, Error> {
        let path = self.root.join(lock);
        let file = OpenOptions::new().create(true).truncate(false).write(true).open(&path);
        let file = file.map_err(|error| unwritable(&self.root, &error))?;
        match file.try_lock() {
            Ok(()) => Ok(DirectoryLock(file)),
            Err(TryLockError::WouldBlock) => {
                let what = format!("another {holder} is at work in {}", self.root.display());
                Err(Error::failed(what, "wait until it has ended, or name another --dir"))
            }
            Err(TryLockError::Error(error)) => Err(io_error("lock", &path, &error)),
        }
    }
}

#[doc(hidden)]
impl Directory {
    /// Fails if a symbolic link stands in place of a part, of a node's or a bucket's directory. The data behind it would survive
    /// the removal of the deployment, and may be somebody else's.
    pub fn check_removable(&self) -> Result<(), Error> {
        let names = |dir: &Path| fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()).collect::<Vec<_>>();
        let parts = names(&self.root);
        let below = parts.iter().filter(|path| !path.is_symlink() && path.is_dir()).flat_map(|part| names(part));
        let links: Vec<String> =
            parts.iter().cloned().chain(below).filter(|path| path.is_symlink()).map(|path| path.display().to_string()).collect();
        if links.is_empty() {
            return Ok(());
        }
        let what = format!("data of this deployment lies behind symbolic links: {}", links.join(", "));
        Err(Error::failed(what, "remove what they point to and the links by hand, then repeat the command"))
    }

    /// Removes the directory with everything in it, also if it is named by a symbolic link. The record goes last, so that a
    /// removal that was cut short can be repeated.
    pub fn remove(&self) -> Result<(), Error> {
        let failed = |path: &Path, error: std::io::Error| io_error("remove", path, &error);
        let root = self.root.canonicalize().map_err(|error| failed(&self.root, error))?;
        let entries = fs::read_dir(&root).map_err(|error| failed(&root, error))?;
        let mut paths = entries
            .map(|entry| entry.map(|entry| entry.path()))
            .collect::<Result<Vec<_>, _>>()
            .map_err(|error| failed(&root, error))?;
        paths.sort_by_key(|path| path.file_name() == self.record().file_name());
        for path in paths {
            let removed = if path.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
            removed.map_err(|error| failed(&path, error))?;
        }
        match fs::remove_dir(&root) {
            // A disk is mounted there. It is empty now.
            Err(error) if error.kind() == ErrorKind::ResourceBusy => return Ok(()),
            removed => removed.map_err(|error| failed(&root, error))?,
        }
        if self.root.is_symlink() {
            fs::remove_file(&self.root).map_err(|error| failed(&self.root, error))?;
        }
        Ok(())
    }
}

fn unwritable(root: &Path, error: &std::io::Error) -> Error {
    let what = format!("the directory {} cannot be written: {error}", root.display());
    Error::failed(what, "name a directory of yours with --dir or $FARSHORE_DIR")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lock_is_held_once() {
        let dir = tempfile::tempdir().unwrap();
        let deployment = Directory::new(dir.path().join("w"));
        let held = deployment.lock().unwrap();
        let error = deployment.lock().unwrap_err();
        assert!(error.what.contains("at work"), "{error}");
        drop(held);
        deployment.lock().unwrap();
        assert!(!deployment.is_foreign(), "a lock alone makes no foreign directory");
        std::fs::write(deployment.root().join("thesis.txt"), "x").unwrap();
        assert!(deployment.is_foreign());
    }

    #[test]
    fn a_world_behind_a_link_is_removed_with_its_data_and_the_record_goes_last() {
        let temp = tempfile::tempdir().unwrap();
        let real = temp.path().join("disk");
        let deployment = Directory::new(temp.path().join("link"));
        fs::create_dir(&real).unwrap();
        std::os::unix::fs::symlink(&real, deployment.root()).unwrap();
        deployment.create().unwrap();
        fs::write(deployment.record(), "{}").unwrap();
        fs::write(deployment.secret("us-east"), "keys").unwrap();
        deployment.check_removable().unwrap();
        deployment.remove().unwrap();
        assert_eq!(fs::read_dir(temp.path()).unwrap().count(), 0, "neither data nor link is left");
    }

    #[test]
    fn data_behind_a_link_inside_is_not_passed_over() {
        let temp = tempfile::tempdir().unwrap();
        let deployment = Directory::new(temp.path().join("world"));
        deployment.create().unwrap();
        fs::create_dir(temp.path().join("fast")).unwrap();
        std::os::unix::fs::symlink(temp.path().join("fast"), deployment.node("use-a")).unwrap();
        let error = deployment.check_removable().unwrap_err();
        assert!(error.what.contains("nodes/use-a"), "{error}");
    }
}
