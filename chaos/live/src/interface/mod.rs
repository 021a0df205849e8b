//! Compares what the product offers with the lists in `interface/`, which name all that scripts may rely on.
//!
//! A list is a sorted file with one entry a line, and belongs to one test. The test fails if an entry is gone, and if it finds a new one.
//! With `FARSHORE_INTERFACE=add` it adds the new ones instead. Nothing ever removes an entry.

mod json;

pub use json::Outputs;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

pub type Entries = BTreeSet<String>;

/// How the product differs from a list.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Difference {
    pub gone: Entries,
    pub new: Entries,
    /// Entries that this run has found and another might not. They are added like new ones, but fail no test.
    pub perhaps_new: Entries,
}

impl Difference {
    pub fn between(listed: &Entries, found: &Entries) -> Difference {
        Difference { gone: listed - found, new: found - listed, perhaps_new: Entries::new() }
    }

    /// Panics unless the list `name` and the product agree.
    pub fn conclude(self, name: &str) {
        if let Err(complaint) = self.apply(&directory().join(name), is_adding()) {
            panic!("interface/{name}{complaint}");
        }
    }

    fn apply(self, file: &Path, adds: bool) -> Result<(), String> {
        let lines = |entries: &Entries| entries.iter().map(|entry| format!("{entry}\n")).collect::<String>();
        let mut complaint = String::new();
        if !self.gone.is_empty() {
            complaint += &format!("\nThese entries are gone. Scripts rely on them, so bring them back:\n{}", lines(&self.gone));
        }
        if adds {
            let all = read(file).into_iter().chain(self.new).chain(self.perhaps_new).collect();
            std::fs::write(file, lines(&all)).expect("the repository can be written");
        } else if !self.new.is_empty() {
            let fix = "To promise them, run this test again with FARSHORE_INTERFACE=add, and commit the list";
            complaint += &format!("\nThese entries are new. {fix}:\n{}", lines(&self.new));
        }
        if complaint.is_empty() { Ok(()) } else { Err(complaint) }
    }
}

/// Whether this run adds new entries to the lists.
pub fn is_adding() -> bool {
    std::env::var_os("FARSHORE_INTERFACE").is_some_and(|value| value == "add")
}

/// The directory of the lists.
pub fn directory() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../interface")
}

/// The entries of the list `name`.
pub fn listed(name: &str) -> Entries {
    read(&directory().join(name))
}

fn read(file: &Path) -> Entries {
    let text = std::fs::read_to_string(file).unwrap_or_else(|error| panic!("cannot read {}: {error}", file.display()));
    text.lines().map(str::to_owned).collect()
}

/// Panics unless the list `name` has exactly these entries.
pub fn check(name: &str, found: &Entries) {
    Difference::between(&listed(name), found).conclude(name);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_that_is_gone_fails_even_when_new_ones_are_added() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "b\nc\n").unwrap();
        let run = |found: &str, adds| {
            Difference::between(&read(file.path()), &found.split(' ').map(str::to_owned).collect()).apply(file.path(), adds)
        };
        assert_eq!(run("b c", false), Ok(()));
        assert!(run("b", false).unwrap_err().ends_with("bring them back:\nc\n"));
        assert!(run("a b c", false).unwrap_err().ends_with("FARSHORE_INTERFACE=add, and commit the list:\na\n"));
        assert!(run("a b", true).unwrap_err().ends_with("bring them back:\nc\n"));
        assert_eq!(std::fs::read_to_string(&file).unwrap(), "a\nb\nc\n");
    }
}
