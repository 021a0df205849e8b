//! Reads the dependencies of the workspace's crates from `cargo metadata`, and those of all other crates from Cargo.lock.
//!
//! Only normal and build dependencies count, since a product build links them. Tests may use more.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;

/// A crate of the workspace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WorkspaceCrate {
    pub name: String,
    /// The path of its manifest, relative to the repository's root.
    pub manifest: String,
    /// Names of the crates that a product build of it links directly.
    pub uses: BTreeSet<String>,
}

/// The crates in the output of `cargo metadata --format-version 1 --no-deps`.
pub fn rooms(metadata: &str) -> Vec<WorkspaceCrate> {
    let metadata: serde_json::Value = serde_json::from_str(metadata).expect("cargo metadata prints JSON");
    let top = metadata["workspace_root"].as_str().expect("cargo metadata names the workspace's root");
    let packages = metadata["packages"].as_array().expect("cargo metadata lists packages");
    let room = |package: &serde_json::Value| {
        let text = |key: &str| package[key].as_str().expect("a package has a name and a manifest").to_owned();
        let uses = package["dependencies"].as_array().expect("a package lists its dependencies");
        let uses = uses.iter().filter(|uses| uses["kind"] != "dev");
        let uses = uses.map(|uses| uses["name"].as_str().expect("a dependency has a name").to_owned()).collect();
        let manifest = text("manifest_path");
        let manifest = manifest.strip_prefix(top).unwrap_or(&manifest).trim_start_matches('/').to_owned();
        WorkspaceCrate { name: text("name"), manifest, uses }
    };
    packages.iter().map(room).collect()
}

/// The features of each package in the output of `cargo tree` in the format `{p}|{f}`. A package may have several lines.
pub fn features(tree: &str) -> BTreeMap<String, BTreeSet<String>> {
    let mut all: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for line in tree.lines() {
        let Some((package, features)) = line.split_once('|') else { continue };
        let package = package.split(" (").next().unwrap_or(package).to_owned();
        let features = features.trim_end_matches(" (*)").split(',').filter(|name| !name.is_empty());
        all.entry(package).or_default().extend(features.map(str::to_owned));
    }
    all
}

/// The features of our own crates that only tests, the simulator and the benchmarks may turn on.
const FOR_TESTS: [&str; 2] = ["test-support", "planted-faults"];

fn is_for_tests(package: &str, feature: &str) -> bool {
    package.starts_with("farshore") && FOR_TESTS.contains(&feature)
}

/// Returns a complaint for each feature for tests that a package has in the build for `users`.
pub fn test_features(users: &BTreeMap<String, BTreeSet<String>>) -> Vec<String> {
    let all = users.iter().flat_map(|(package, own)| own.iter().map(move |name| (package, name)));
    let found = all.filter(|(package, name)| is_for_tests(package, name));
    found.map(|(package, name)| format!("the program has `{name}` of {package}: ask for it only in [dev-dependencies]")).collect()
}

/// Returns a complaint for each feature that `tests` turns on beyond those that the same packages have for `users`, except for our own
/// features for tests.
pub fn more_features(users: &BTreeMap<String, BTreeSet<String>>, tests: &BTreeMap<String, BTreeSet<String>>) -> Vec<String> {
    let more = |package: &String, own: &BTreeSet<String>| -> Vec<String> {
        let found =
            tests.get(package).into_iter().flat_map(|all| all.difference(own)).filter(|name| !is_for_tests(package, name));
        found.map(|name| format!("only tests turn on `{name}` of {package}: let every crate ask for it, or none")).collect()
    };
    users.iter().flat_map(|(package, own)| more(package, own)).collect()
}

/// Returns a complaint for each package that the tree `all` has with other features than the tree `shared`. One of our own crates may be absent
/// from `shared`.
pub fn unshared(shared: &str, all: &str) -> Vec<String> {
    let lines = |tree: &str| -> BTreeSet<String> { tree.lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect() };
    let (shared, all) = (lines(shared), lines(all));
    let counts = |line: &&String| {
        let package = line.split('|').next().unwrap_or_default();
        !line.is_empty() && (!package.starts_with("farshore") || shared.iter().any(|other| other.starts_with(package)))
    };
    let sentence = |line| format!("only some tests have {line}: ask for it in chaos/workspace-hack/features/Cargo.toml");
    all.difference(&shared).filter(counts).map(sentence).collect()
}

/// The output of `cargo tree` for this repository, a line a package with its features.
pub fn tree_here(root: &Path, of: &[&str]) -> String {
    cargo(root, &[&["tree", "--locked", "--offline", "--prefix", "none", "--format", "{p}|{f}"], of].concat())
}

/// The output of `cargo metadata` for this repository.
pub fn metadata_here(root: &Path) -> String {
    cargo(root, &["metadata", "--format-version", "1", "--no-deps"])
}

fn cargo(root: &Path, arguments: &[&str]) -> String {
    let cargo = std::env::var("CARGO").unwrap_or_else(|_| "cargo".to_owned());
    let output = Command::new(cargo).args(arguments).current_dir(root).output().expect("cargo runs");
    assert!(output.status.success(), "cargo {} failed: {}", arguments[0], String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("cargo prints UTF-8")
}

/// The dependencies of each crate in Cargo.lock, by name. For a crate from the registry the lock file lists no development
/// dependencies, but every optional one that some crate enables.
pub fn locked(lock: &str) -> BTreeMap<String, BTreeSet<String>> {
    let lock: toml::Table = lock.parse().expect("Cargo.lock is TOML");
    let mut uses: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for package in lock["package"].as_array().expect("Cargo.lock lists packages") {
        let name = package["name"].as_str().expect("a locked package has a name").to_owned();
        let direct = package.get("dependencies").and_then(|list| list.as_array()).into_iter().flatten();
        // A line is "name", or "name version" if several versions are locked.
        let direct = direct.filter_map(|line| line.as_str()?.split(' ').next()).map(str::to_owned);
        uses.entry(name).or_default().extend(direct);
    }
    uses
}

/// The shortest path of dependencies from a crate to one of `targets`; `None` if a product build links none of them.
pub fn path_to(
    room: &str,
    targets: &[&str],
    rooms: &[WorkspaceCrate],
    locked: &BTreeMap<String, BTreeSet<String>>,
) -> Option<Vec<String>> {
    let mut seen = BTreeSet::from([room.to_owned()]);
    let mut paths = std::collections::VecDeque::from([vec![room.to_owned()]]);
    while let Some(path) = paths.pop_front() {
        let last = path.last().expect("a path has its beginning");
        if targets.contains(&last.as_str()) {
            return Some(path);
        }
        let own = rooms.iter().find(|room| room.name == *last).map(|room| &room.uses);
        for next in own.or_else(|| locked.get(last)).into_iter().flatten() {
            if seen.insert(next.clone()) {
                paths.push_back(path.iter().cloned().chain([next.clone()]).collect());
            }
        }
    }
    None
}
