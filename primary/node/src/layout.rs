//! Where a node keeps the files of its volumes.
//!
//! ```text
//! node.json, log/, state/, ...   the node's first volume, which `node.json` names
//! volumes/NAME/                  each further volume, with the same files
//! volumes/NAME@ZONE/             each further zone of a volume, likewise
//! node.removed                   what `node.json` is called while the files of its volume are deleted
//! ```
//!
//! A removal begins with a durable rename, so no crash leaves a group with only a part of its files (law 24).

use farshore_primary::boot::{IDENTITY, PARTS};
use farshore_types::zone::ZoneId;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

const FURTHER: &str = "volumes";
const REMOVED: &str = "node.removed";
/// The directory of a group's audit log.
pub const AUDIT: &str = "audit";
/// The file of a group's [`farshore_primary::clock::ClockHistory`].
pub const CLOCK: &str = "clock";
/// Names the [place](crate::place) in which a group has last run.
pub(crate) const PLACE: &str = "place";
/// Exists from the start of a group until it has verified its state, or stops. Damage in LMDB's own structures can crash the process, so a
/// start that finds this file rebuilds the state.
pub const UNVERIFIED: &str = "state/unverified";

/// The directory of a volume that is not the first of the node at `root`.
pub fn further(root: &Path, volume: &str) -> PathBuf {
    root.join(FURTHER).join(volume)
}

/// The volume whose files lie in `root` itself; `None` if there is none, or its identity cannot be read.
pub fn owner(root: &Path) -> Option<String> {
    farshore_primary::boot::identity_in(root).map(|identity| identity.volume)
}

/// The directory of a volume. The `first` one keeps a directory that it has got as a further one.
pub fn directory(root: &Path, volume: &str, first: bool) -> PathBuf {
    Some(further(root, volume)).filter(|further| !first || further.exists()).unwrap_or_else(|| root.to_owned())
}

/// The groups of a volume's further zones that have files here.
pub fn further_zones(root: &Path, volume: &str) -> io::Result<Vec<String>> {
    let mut groups = Vec::from_iter(owner(root));
    if root.join(FURTHER).exists() {
        for entry in fs::read_dir(root.join(FURTHER))? {
            groups.extend(entry?.file_name().into_string());
        }
    }
    groups.retain(|group| group != volume && ZoneId::of_group(group).0 == volume);
    Ok(groups)
}

/// Deletes the files of a volume whose group does not run, if there are any.
pub fn remove(root: &Path, volume: &str) -> io::Result<()> {
    // The name comes from a caller, and becomes a part of a path.
    let (name, _) = ZoneId::of_group(volume);
    if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-') {
        return Err(io::Error::new(ErrorKind::InvalidInput, "a volume's name has only a-z, 0-9 and -"));
    }
    finish_removal(root)?;
    for directory in [Some(further(root, volume)), (owner(root).as_deref() == Some(volume)).then(|| root.to_owned())] {
        let Some(directory) = directory.filter(|directory| directory.exists()) else { continue };
        unless_gone(fs::rename(directory.join(IDENTITY), directory.join(REMOVED)))?;
        fs::File::open(&directory)?.sync_all()?;
        clear(&directory)?;
        if directory != root {
            fs::remove_dir_all(&directory)?;
        }
    }
    Ok(())
}

/// Finishes a removal in a group's directory that was interrupted.
pub fn finish_removal(directory: &Path) -> io::Result<()> {
    if directory.join(REMOVED).exists() { clear(directory) } else { Ok(()) }
}

fn clear(directory: &Path) -> io::Result<()> {
    for path in PARTS.into_iter().chain([AUDIT, CLOCK, PLACE]).map(|part| directory.join(part)) {
        unless_gone(if path.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) })?;
    }
    fs::File::open(directory)?.sync_all()?;
    unless_gone(fs::remove_file(directory.join(REMOVED)))?;
    fs::File::open(directory)?.sync_all()
}

fn unless_gone(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
}
