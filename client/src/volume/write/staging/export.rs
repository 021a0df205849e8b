//! Writes staged data, and the data in journals, to ordinary files. Needs no cluster, and leaves the staging directories as they are.

mod journals;

use super::directory::{damaged_in, files_in, key_of, read, slice_name};
use super::{FileRecord, SliceRecord, TOP, directories_in, sealed};
use bytes::Bytes;
use farshore_codec::{KeyFile, VolumeKey};
use farshore_types::{Ino, file_offset};
use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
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
///
/// An encrypted volume needs `key_file`, the RSA key that it had when its client started.
pub fn export_staged(directory: &Path, to: &Path, key_file: Option<&KeyFile>) -> io::Result<Export> {
    let mut all = Export::default();
    for (root, _) in directories_in(&directory.join(TOP))? {
        for (path, staging) in directories_in(&root)? {
            let to = to.join(&staging.to_string()[..8]);
            let Some(key) = all.or_skip(&path, key_of(&path, key_file)) else { continue };
            all.add_directory(&path, &to, key.as_deref())?;
        }
    }
    journals::export(&mut all, directory, to, key_file)?;
    Ok(all)
}

/// The file that a slice comes from, and the slice's offset and bytes.
type Piece = (PathBuf, io::Result<(u64, Bytes)>);

/// The name of a file's export, and the serial and path of each of its slices, in the order in which they were written.
type Slices = (String, Vec<(u64, PathBuf)>);

/// The slices in a staging directory, also those that were set aside as damaged.
fn slices_in(directory: &Path, key: Option<&VolumeKey>) -> io::Result<BTreeMap<Ino, Slices>> {
    let mut files = BTreeMap::new();
    for staged in files_in(directory, key)? {
        let ino = staged.record.ino;
        let slices: Vec<_> = staged.slices.into_keys().map(|serial| (serial, directory.join(slice_name(ino, serial)))).collect();
        files.insert(ino, (name(&staged.record), slices));
    }
    for (ino, serial, path) in damaged_in(directory)? {
        files.entry(ino).or_insert_with(|| (numbered(ino, None), Vec::new())).1.push((serial, path));
    }
    files.values_mut().for_each(|(_, slices)| slices.sort_unstable());
    Ok(files)
}

/// The bytes of a slice, or the reason why it cannot be read. An operator cannot look into a damaged slice that is encrypted, so its
/// intact pages follow the reason.
fn pieces_of(path: PathBuf, key: Option<&VolumeKey>) -> Vec<Piece> {
    let placed =
        |slice: &SliceRecord, offset, data| (path.clone(), Ok((file_offset(slice.chunk, slice.position) + offset, data)));
    let error = match read(&path, key) {
        Ok((slice, data)) => return vec![placed(&slice, 0, data)],
        Err(error) => error,
    };
    let mut pieces = vec![(path.clone(), Err(error))];
    if let Some((slice, runs)) = key.and_then(|key| sealed::salvage(key, &fs::read(&path).ok()?.into()).ok()) {
        pieces.extend(runs.into_iter().map(|(offset, data)| placed(&slice, offset, data.into())));
    }
    pieces
}

impl Export {
    fn or_skip<T>(&mut self, path: &Path, done: io::Result<T>) -> Option<T> {
        done.inspect_err(|error| self.skipped.push(format!("{}: {error}", path.display()))).ok()
    }

    /// Exports the files of a staging directory.
    fn add_directory(&mut self, from: &Path, to: &Path, key: Option<&VolumeKey>) -> io::Result<()> {
        for (name, slices) in self.or_skip(from, slices_in(from, key)).unwrap_or_default().into_values() {
            self.add(to, &name, slices.into_iter().flat_map(|(_, slice)| pieces_of(slice, key)))?;
        }
        Ok(())
    }

    /// Exports one file, or skips it. Fails only if the directory `to` cannot be made.
    fn add(&mut self, to: &Path, name: &str, pieces: impl Iterator<Item = Piece>) -> io::Result<()> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(to)?;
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::volume::write::staging::Directory;
    use farshore_types::Uuid;

    #[test]
    fn the_intact_pages_of_an_encrypted_slice_are_exported_after_it_was_set_aside() {
        const PAGE: usize = 32 << 10;
        let (root, key) = (tempfile::tempdir().unwrap(), VolumeKey::sample(1));
        let directory = Directory::create(root.path(), Uuid([7; 16]), Some(key.clone()), farshore_types::Ino::ROOT).unwrap();
        let slice = SliceRecord { ino: Ino(3), serial: 1, chunk: 0, position: 5, clear_set_id: false };
        directory.write_slice(&slice, &[vec![9; 4 * PAGE].into()]).unwrap();
        let path = directory.path.join(slice_name(Ino(3), 1));
        let mut bytes = fs::read(&path).unwrap();
        bytes[PAGE + PAGE / 2] ^= 1;
        fs::write(&path, bytes).unwrap();
        directory.set_aside(Ino(3), 1).unwrap();

        let mut all = Export::default();
        all.add_directory(&directory.path, &root.path().join("out"), Some(&key)).unwrap();
        assert!(matches!(&all.skipped[..], [why] if why.contains("3-1.slice.damaged")), "{all:?}");
        let [Exported { file, ranges }] = &all.files[..] else { panic!("{all:?}") };
        assert!(file.ends_with("3-unnamed.partial"));
        assert_eq!(*ranges, [0..1, 2..4].map(|pages| 5 + pages.start * PAGE as u64..5 + pages.end * PAGE as u64));
        assert!(fs::read(file).unwrap() == [vec![0; 5], vec![9; PAGE], vec![0; PAGE], vec![9; 2 * PAGE]].concat());
    }
}
