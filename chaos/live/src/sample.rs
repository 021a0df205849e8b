//! Unpacks the stored samples of releases in `chaos/samples`, and compares a tree with a sample's listing.

use crate::network::Network;
use crate::world::{Preloaded, SOON};
use crate::{World, process};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The fields of a listing that a restore does not keep.
pub const NEW_AFTER_RESTORE: [&str; 2] = ["ctime=", "inode="];

/// A path below `chaos/samples`, for example `5e5fe75/listing.txt`.
pub fn path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../samples").join(name)
}

fn output(command: &mut Command) -> String {
    process::succeed(command, 3 * SOON)
}

/// Unpacks an archive of `chaos/samples` into a directory.
pub fn unpack(archive: &str, into: &Path) {
    output(Command::new("tar").args(["--extract", "--no-same-owner", "--file"]).arg(path(archive)).current_dir(into));
}

impl World {
    /// The directory `world` of an archive with a topology, both in `chaos/samples`. The world has a network of its own, because its ports
    /// are stored.
    pub fn stopped_sample(archive: &str, topology: &str) -> World {
        let mut world = World::empty(|_| Preloaded::Nothing);
        let root = world.scratch("");
        unpack(archive, &root);
        std::fs::copy(path(topology), &world.topology).unwrap_or_else(|error| panic!("{topology}: {error}"));
        world.network = Some(Network::private(&root));
        world
    }

    /// The same after `up`.
    pub fn start_sample(archive: &str, topology: &str) -> World {
        let world = World::stopped_sample(archive, topology);
        world.up();
        world
    }
}

/// Writes the samples' tree into a directory.
pub fn write_tree(root: &Path) {
    output(Command::new(path("tree")).arg(root));
}

/// One line for each name below a directory, with its attributes and a checksum of its content.
pub fn list(root: &Path) -> String {
    output(Command::new(path("listing")).arg(root))
}

/// Panics unless the tree at `root` has exactly the names, attributes and contents of a listing in `chaos/samples`. The fields that begin with
/// one of `except` are not compared.
#[track_caller]
pub fn assert_listed(listing: &str, root: &Path, except: &[&str]) {
    let stored = std::fs::read_to_string(path(listing)).unwrap_or_else(|error| panic!("{listing}: {error}"));
    assert!(!stored.is_empty(), "{listing} is empty");
    let different = differences(&stored, &list(root), except);
    assert!(different.is_empty(), "{} differs from {listing}:\n{}", root.display(), different.join("\n"));
}

/// The lines that only one of two listings has.
pub fn differences(stored: &str, found: &str, except: &[&str]) -> Vec<String> {
    let is_compared = |field: &&str| !except.iter().any(|name| field.starts_with(name));
    let lines = |text: &str| -> BTreeSet<String> {
        text.lines().map(|line| line.split(' ').filter(is_compared).collect::<Vec<_>>().join(" ")).collect()
    };
    let (stored, found) = (lines(stored), lines(found));
    let side = |line: &String| format!("{}: {line}", if stored.contains(line) { "stored" } else { " found" });
    stored.symmetric_difference(&found).map(side).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changed_byte_and_a_missing_name_are_found() {
        let root = tempfile::tempdir().unwrap();
        let listing = || list(root.path());
        let times = ["mtime=", "atime=", "ctime="];
        std::fs::write(root.path().join("a"), "one").unwrap();
        std::fs::write(root.path().join("b\nc"), "").unwrap();
        let stored = listing();
        assert_eq!(differences(&stored, &listing(), &times), Vec::<String>::new());
        std::fs::write(root.path().join("a"), "onE").unwrap();
        assert_eq!(differences(&stored, &listing(), &times).len(), 2);
        std::fs::write(root.path().join("a"), "one").unwrap();
        std::fs::remove_file(root.path().join("b\nc")).unwrap();
        let found = differences(&stored, &listing(), &times);
        assert!(found.len() == 1 && found[0].starts_with(r"stored: $'./b\nc' mode=-rw"), "{found:?}");
    }
}
