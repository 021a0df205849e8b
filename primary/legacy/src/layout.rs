//! The names inside a node's directory during a conversion, and the swap.
//!
//! New and old files stay inside the node's own directory, because that may be a disk of its own, or a link to one.
//!
//! ```text
//! converted/    the new files, while the old ones are in place or on their way out
//! arriving/     the new files, on their way in
//! 7dc3be6/      the old files
//! ```

use crate::{Error, RELEASE};
use farshore_changelog::{Disk, OsDisk};
use farshore_disk::sync_directory;
use farshore_meta::kv::Lmdb;
use std::path::{Path, PathBuf};
use std::{fs, io};

pub(crate) const CONVERTED: &str = "converted";
const ARRIVING: &str = "arriving";
/// Everything that the release keeps in a node's directory.
const OLD_NAMES: [&str; 5] = ["node.json", "state.mark", "state", "checkpoints", "log"];
/// The file with a node's right to vote. Later releases have another name for it.
pub(crate) const WHOLENESS: &str = "log/wholeness";

/// Whether the release has written this node's directory.
pub fn is_old_node(directory: &Path) -> bool {
    directory.join(WHOLENESS).exists()
}

/// The directories of all nodes, including those that the topology no longer declares.
fn directories(nodes: &Path) -> Result<Vec<PathBuf>, Error> {
    let paths = match fs::read_dir(nodes) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        entries => entries.and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect()),
    };
    let mut paths: Vec<PathBuf> = paths.map_err(|error| Error::unreadable(nodes, error))?;
    paths.retain(|path| path.is_dir());
    paths.sort();
    Ok(paths)
}

/// Gives every node an empty `converted`, which marks its old files for [`swap`].
pub(crate) fn stage(nodes: &Path) -> Result<(), Error> {
    discard(nodes)?;
    for directory in directories(nodes)? {
        let original = directory.join(RELEASE);
        if fs::read_dir(&original).is_ok_and(|mut entries| entries.next().is_some()) {
            return Err(Error::unwritable(&original, "it has the files of an earlier conversion; move them away"));
        }
        let converted = directory.join(CONVERTED);
        OsDisk.create_dir_all(&converted).map_err(|error| Error::unwritable(&converted, error))?;
    }
    Ok(())
}

/// Removes what [`crate::prepare`] has written. Must not be called once [`swap`] has begun.
pub fn discard(nodes: &Path) -> Result<(), Error> {
    directories(nodes)?.iter().try_for_each(|directory| remove(&directory.join(CONVERTED)))
}

fn remove(directory: &Path) -> Result<(), Error> {
    match fs::remove_dir_all(directory) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(Error::unwritable(directory, error)),
        _ => Ok(()),
    }
}

/// Makes a directory anew.
pub(crate) fn empty_directory(directory: &Path) -> Result<(), Error> {
    remove(directory)?;
    fs::create_dir_all(directory).map_err(|error| Error::unwritable(directory, error))
}

pub(crate) fn empty_store(directory: &Path) -> Result<Lmdb, Error> {
    empty_directory(directory)?;
    Lmdb::open(directory).map_err(|error| Error::unwritable(directory, error))
}

/// Puts the prepared files in place, and returns the directories that keep the old ones. After a crash, another call finishes the swap.
pub fn swap(nodes: &Path) -> Result<Vec<PathBuf>, Error> {
    let directories = directories(nodes)?;
    for directory in &directories {
        swap_node(directory).map_err(|error| Error::unwritable(directory, error))?;
    }
    Ok(directories.iter().map(|directory| directory.join(RELEASE)).filter(|original| original.exists()).collect())
}

fn swap_node(directory: &Path) -> io::Result<()> {
    let [converted, arriving, original] = [CONVERTED, ARRIVING, RELEASE].map(|name| directory.join(name));
    if converted.exists() {
        OsDisk.create_dir_all(&original)?;
        for name in OLD_NAMES.iter().filter(|name| directory.join(name).exists()) {
            fs::rename(directory.join(name), original.join(name))?;
        }
        sync_directory(&original)?;
        sync_directory(directory)?;
        // From here on, every file that is in place is a new one.
        fs::rename(&converted, &arriving)?;
        sync_directory(directory)?;
    }
    if arriving.exists() {
        for entry in fs::read_dir(&arriving)?.collect::<Result<Vec<_>, _>>()? {
            fs::rename(entry.path(), directory.join(entry.file_name()))?;
        }
        sync_directory(directory)?;
        fs::remove_dir(&arriving)?;
    }
    sync_directory(directory)
}
