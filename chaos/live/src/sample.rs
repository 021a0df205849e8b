//! Unpacks the stored samples of releases in `chaos/samples`, and compares a tree with a sample's listing.

use crate::network::Network;
use crate::topology::NO_WORKER;
use crate::world::{MIRROR, PRIMARY, Preloaded, SOON};
use crate::{World, process};
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The fields of a listing that a restore does not keep.
pub const NEW_AFTER_RESTORE: [&str; 3] = ["ctime=", "inode=", "birth="];
/// The fields of a listing that a commit sets to its own time.
pub const TIMES: [&str; 4] = ["mtime=", "atime=", "ctime=", "birth="];

/// A path below `chaos/samples`, for example `5e5fe75/listing.txt`.
pub fn path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../samples").join(name)
}

/// The text of a file below `chaos/samples`, which must not be empty.
pub fn read(name: &str) -> String {
    let text = fs::read_to_string(path(name)).unwrap_or_else(|error| panic!("{name}: {error}"));
    assert!(!text.is_empty(), "{name} is empty");
    text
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
        fs::write(&world.topology, read(topology)).unwrap();
        world.network = Some(Network::private(&root));
        world
    }

    /// The same after `up`. No worker runs, so the blocks that the sample owes stay owed.
    pub fn start_sample(archive: &str, topology: &str) -> World {
        let world = World::stopped_sample(archive, topology);
        for section in [PRIMARY, MIRROR].map(|region| format!("[region.{region}]\n")) {
            world.edit_topology(|text| text.replace(&section, &format!("{section}{NO_WORKER}")));
        }
        world.up();
        world
    }
}

/// Writes the samples' tree into a directory.
pub fn write_tree(root: &Path) {
    output(Command::new(path("tree")).arg(root));
}

/// Writes the same tree, and in its directory `more` what needs version 2.
pub fn write_tree_of_version_2(root: &Path) {
    write_tree(root);
    output(Command::new(path("e34e12a9/more")).arg(root.join("more")));
}

/// One line for each name below a directory, with its attributes and a checksum of its content.
pub fn list(root: &Path) -> String {
    output(Command::new(path("listing")).arg(root))
}

/// Panics unless the tree at `root` has exactly the names, attributes and contents of a listing in `chaos/samples`. The fields that begin with
/// one of `except` are not compared.
#[track_caller]
pub fn assert_listed(listing: &str, root: &Path, except: &[&str]) {
    assert_no_differences(listing, root, &list(root), except);
}

/// The lines of [`list`], and a second one for each name with the attributes that version 2 has added.
pub fn describe(root: &Path) -> String {
    list(root) + &output(Command::new(path("attributes")).arg(root))
}

/// The same as [`assert_listed`] for a listing that has the lines of [`describe`].
#[track_caller]
pub fn assert_described(listing: &str, root: &Path, except: &[&str]) {
    assert_no_differences(listing, root, &describe(root), except);
}

#[track_caller]
fn assert_no_differences(listing: &str, root: &Path, found: &str, except: &[&str]) {
    let different = differences(&read(listing), found, except);
    assert!(different.is_empty(), "{} differs from {listing}:\n{}", root.display(), different.join("\n"));
}

/// Whether a command's answer has all that a release's answer had. Only further keys are allowed, because later releases add some.
pub fn agrees(stored: &Value, found: &Value) -> bool {
    match (stored, found) {
        (Value::Object(stored), Value::Object(found)) => {
            stored.iter().all(|(key, stored)| found.get(key).is_some_and(|found| agrees(stored, found)))
        }
        (Value::Array(stored), Value::Array(found)) => {
            stored.len() == found.len() && stored.iter().zip(found).all(|(stored, found)| agrees(stored, found))
        }
        _ => stored == found,
    }
}

/// Whether a command's answer [`agrees`] with the stored one. Earlier releases' `config` named the founders of each cluster, and not its
/// present nodes, which must include them here.
pub fn answer_agrees(line: &str, stored: &Value, found: &Value) -> bool {
    let (mut stored, mut has_founders) = (stored.clone(), true);
    let regions = stored.get_mut("regions").and_then(Value::as_array_mut).filter(|_| line.starts_with("config"));
    for (at, region) in regions.into_iter().flatten().enumerate() {
        let founders = region.as_object_mut().and_then(|region| region.remove("nodes")).unwrap_or_default();
        let is_present = |node| found["regions"][at]["nodes"].as_array().is_some_and(|present| present.contains(node));
        has_founders &= founders.as_array().is_none_or(|founders| founders.iter().all(is_present));
    }
    has_founders && agrees(&stored, found)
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
    use serde_json::json;

    #[test]
    fn an_answer_may_only_gain_keys() {
        let stored = json!({ "all": [{ "a": 1, "b": null }] });
        assert!(agrees(&stored, &json!({ "all": [{ "a": 1, "b": null, "c": 3 }], "more": 4 })));
        for all in [json!([{ "a": 2, "b": null }]), json!([{ "a": 1 }]), json!([]), json!([{ "a": 1, "b": null }, {}])] {
            assert!(!agrees(&stored, &json!({ "all": all })), "{all}");
        }
    }

    #[test]
    fn a_changed_byte_and_a_missing_name_are_found() {
        let root = tempfile::tempdir().unwrap();
        let listing = || list(root.path());
        let times = ["mtime=", "atime=", "ctime="];
        fs::write(root.path().join("a"), "one").unwrap();
        fs::write(root.path().join("b\nc"), "").unwrap();
        let stored = listing();
        assert_eq!(differences(&stored, &listing(), &times), Vec::<String>::new());
        fs::write(root.path().join("a"), "onE").unwrap();
        assert_eq!(differences(&stored, &listing(), &times).len(), 2);
        fs::write(root.path().join("a"), "one").unwrap();
        fs::remove_file(root.path().join("b\nc")).unwrap();
        let found = differences(&stored, &listing(), &times);
        assert!(found.len() == 1 && found[0].starts_with(r"stored: $'./b\nc' mode=-rw"), "{found:?}");
    }
}
