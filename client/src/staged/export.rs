//! Writes staged data to ordinary files. Needs no cluster, and leaves the staging directories as they are.

use super::directory::{files_in, slice_in, slice_name};
use super::{FileRecord, StagedFile, TOP, directories_in};
use farshore_types::CHUNK_SIZE;
use std::fs::{self, OpenOptions};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// Most characters of a file's name that its export keeps. With the inode number they fit into any name.
const NAME_MAX: usize = 56;
/// Only the exporting user may read what programs wrote.
const MODE: u32 = 0o600;

/// A file that has the staged bytes at their offsets, and holes elsewhere.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Exported {
    pub file: PathBuf,
    /// The staged bytes, in the order in which they were written.
    pub ranges: Vec<Range<u64>>,
}

/// The result of an export.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Export {
    pub files: Vec<Exported>,
    /// Names each slice, file or directory that was left out, and says why.
    pub skipped: Vec<String>,
}

/// Exports all that is staged below a cache directory, each file as `to/STAGING/INODE-NAME`. The name of a file that lacks a slice ends
/// in `.partial`. Replaces no file.
pub fn export_staged(directory: &Path, to: &Path) -> io::Result<Export> {
    let mut all = Export::default();
    for (root, _) in directories_in(&directory.join(TOP))? {
        for (path, staging) in directories_in(&root)? {
            let to = to.join(&staging.to_string()[..8]);
            for staged in all.or_skip(&path, files_in(&path)).unwrap_or_default() {
                fs::create_dir_all(&to)?;
                let added = all.add(&path, &staged, &to);
                all.or_skip(&to.join(name(&staged.record)), added);
            }
        }
    }
    Ok(all)
}

impl Export {
    fn or_skip<T>(&mut self, path: &Path, done: io::Result<T>) -> Option<T> {
        done.inspect_err(|error| self.skipped.push(format!("{}: {error}", path.display()))).ok()
    }

    fn add(&mut self, from: &Path, staged: &StagedFile, to: &Path) -> io::Result<()> {
        let (ino, name) = (staged.record.ino, name(&staged.record));
        let (whole, mut file) = (to.join(&name), to.join(format!("{name}.partial")));
        if whole.try_exists()? {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        let out = OpenOptions::new().write(true).create_new(true).mode(MODE).open(&file)?;
        let mut ranges = Vec::new();
        for serial in staged.slices.keys() {
            let read = slice_in(from, ino, *serial);
            let Some((slice, data)) = self.or_skip(&from.join(slice_name(ino, *serial)), read) else { continue };
            let offset = u64::from(slice.chunk) * CHUNK_SIZE + u64::from(slice.position);
            out.write_all_at(&data, offset)?;
            ranges.push(offset..offset + data.len() as u64);
        }
        out.sync_all()?;
        if ranges.len() == staged.slices.len() {
            fs::rename(&file, &whole)?;
            file = whole;
        }
        // The staged data may be discarded after this, so the new names must survive a crash.
        to.ancestors().take(2).try_for_each(farshore_disk::sync_directory)?;
        self.files.push(Exported { file, ranges });
        Ok(())
    }
}

fn name(record: &FileRecord) -> String {
    let created = record.created.as_deref().map(farshore_types::name::text);
    let known = record.path.clone().or(created).unwrap_or_else(|| "unnamed".to_owned());
    let name: String = known.rsplit('/').next().unwrap_or_default().chars().take(NAME_MAX).collect();
    format!("{}-{name}", record.ino)
}
