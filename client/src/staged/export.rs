//! Writes staged data, and the data in journals, to ordinary files. Needs no cluster, and leaves the staging directories as they are.

mod journals;

use super::directory::{files_in, key_of, slice_in, slice_name};
use super::{FileRecord, TOP, directories_in};
use bytes::Bytes;
use farshore_codec::KeyFile;
use farshore_types::{Ino, file_offset};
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
/// in `.partial`. Replaces no file. Of a journal it exports the new files and the written data, and no other change.
pub fn export_staged(directory: &Path, to: &Path) -> io::Result<Export> {
    export_staged_with(directory, to, None)
}

/// As [`export_staged`], with the RSA key that an encrypted volume had when its client started.
pub fn export_staged_with(directory: &Path, to: &Path, key_file: Option<&KeyFile>) -> io::Result<Export> {
    let mut all = Export::default();
    for (root, _) in directories_in(&directory.join(TOP))? {
        for (path, staging) in directories_in(&root)? {
            let to = to.join(&staging.to_string()[..8]);
            let Some(key) = all.or_skip(&path, key_of(&path, key_file)) else { continue };
            for staged in all.or_skip(&path, files_in(&path, key.as_deref())).unwrap_or_default() {
                let read = |serial: &u64| {
                    let read = slice_in(&path, key.as_deref(), staged.record.ino, *serial);
                    let placed = read.map(|(slice, data)| (file_offset(slice.chunk, slice.position), data));
                    (path.join(slice_name(staged.record.ino, *serial)), placed)
                };
                all.add(&to, &name(&staged.record), staged.slices.keys().map(read))?;
            }
        }
    }
    journals::export(&mut all, directory, to, key_file)?;
    Ok(all)
}

/// The file that a slice comes from, and the slice's offset and bytes.
type Piece = (PathBuf, io::Result<(u64, Bytes)>);

impl Export {
    fn or_skip<T>(&mut self, path: &Path, done: io::Result<T>) -> Option<T> {
        done.inspect_err(|error| self.skipped.push(format!("{}: {error}", path.display()))).ok()
    }

    /// Exports one file, or skips it. Fails only if the directory `to` cannot be made.
    fn add(&mut self, to: &Path, name: &str, pieces: impl Iterator<Item = Piece>) -> io::Result<()> {
        fs::create_dir_all(to)?;
        let written = self.write(to, name, pieces);
        self.or_skip(&to.join(name), written);
        Ok(())
    }

    fn write(&mut self, to: &Path, name: &str, pieces: impl Iterator<Item = Piece>) -> io::Result<()> {
        let (whole, mut file) = (to.join(name), to.join(format!("{name}.partial")));
        if whole.try_exists()? {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        let out = OpenOptions::new().write(true).create_new(true).mode(MODE).open(&file)?;
        let (mut ranges, mut is_whole) = (Vec::new(), true);
        for (from, read) in pieces {
            let Some((offset, data)) = self.or_skip(&from, read) else {
                is_whole = false;
                continue;
            };
            out.write_all_at(&data, offset)?;
            ranges.push(offset..offset + data.len() as u64);
        }
        out.sync_all()?;
        if is_whole {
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
    numbered(record.ino, record.path.clone().or(created))
}

/// `INODE-NAME`, with the last component of a path.
fn numbered(ino: Ino, path: Option<String>) -> String {
    let known = path.unwrap_or_else(|| "unnamed".to_owned());
    let name: String = known.rsplit('/').next().unwrap_or_default().chars().take(NAME_MAX).collect();
    format!("{ino}-{name}")
}
