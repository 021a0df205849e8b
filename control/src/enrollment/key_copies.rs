//! Remembers which files of credentials this program has written beside a topology, so that they go with the host or the deployment.
//!
//! A file that the operator has written or edited may be the only place of a secret. So a file is removed only while it has the content
//! that was remembered.

use super::{Host, stored};
use crate::deployment::Directory;
use crate::{Error, io_error};
use std::fs;
use std::path::{Path, PathBuf};

const MAGIC: &str = "farshore-key-copy";

fn hash(file: &Path) -> std::io::Result<String> {
    fs::read(file).map(|content| blake3::hash(&content).to_string())
}

/// Remembers a file that was just written.
pub fn remember(dir: &Directory, file: &Path) -> Result<(), Error> {
    let marks = dir.key_copies();
    fs::create_dir_all(&marks).map_err(|error| io_error("make", &marks, &error))?;
    let hash = hash(file).map_err(|error| io_error("read", file, &error))?;
    stored::save(MAGIC, &marks.join(file.file_name().unwrap_or_default()), &hash)
}

/// Lets a file outlive the host, because another deployment names it too.
pub(crate) fn keep(dir: &Directory, file: &Path) -> Result<(), Error> {
    let mark = dir.key_copies().join(file.file_name().unwrap_or_default());
    if mark.is_file() { fs::remove_file(&mark).map_err(|error| io_error("remove", &mark, &error)) } else { Ok(()) }
}

/// The files that are as they were written, and that no other topology beside this one names. One whose mark cannot be read stays.
pub fn removable(dir: &Directory, topology: &Path) -> Vec<PathBuf> {
    let list = |directory: PathBuf| fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    let is_other = |file: &PathBuf| file.extension().is_some_and(|it| it == "toml") && file.file_name() != topology.file_name();
    let others = list(topology.with_file_name(".")).filter(is_other);
    let others: String = others.filter_map(|file| farshore_disk::text::read(&file).ok()).collect();
    let file_of = |mark: PathBuf| {
        let name = mark.file_name()?.to_str()?;
        let (file, written): (_, String) = (topology.with_file_name(name), stored::load(MAGIC, &mark).ok()??);
        (written == hash(&file).ok()? && !others.contains(name)).then_some(file)
    };
    list(dir.key_copies()).filter_map(file_of).collect()
}

/// Removes the [`removable`] files of a host.
pub fn remove(dir: &Directory, host: &Host) -> Result<(), Error> {
    let files = removable(dir, &host.topology);
    files.iter().try_for_each(|file| fs::remove_file(file).map_err(|error| io_error("remove", file, &error)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_the_operator_has_written_or_edited_stays_and_so_does_a_shared_one() {
        let temp = tempfile::tempdir().unwrap();
        let dir = Directory::new(temp.path().join("data"));
        let files = ["copy.keys", "edited.keys", "shared.keys", "named.keys", "own.keys"].map(|name| temp.path().join(name));
        files.iter().for_each(|file| fs::write(file, "first").unwrap());
        files[..4].iter().for_each(|file| remember(&dir, file).unwrap());
        fs::write(&files[1], "second").unwrap();
        fs::write(temp.path().join("topology.toml"), "file = 'copy.keys'").unwrap();
        fs::write(temp.path().join("other.toml"), "file = 'named.keys'").unwrap();
        keep(&dir, &files[2]).unwrap();
        remove(&dir, &Host::new("a".into(), temp.path().join("topology.toml"), false, false)).unwrap();
        assert_eq!(files.map(|file| file.exists()), [false, true, true, true, true]);
    }
}
