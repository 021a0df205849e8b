//! Exports the files that journals make or write. Only the cluster knows which records are applied, so all that are on the disk count.

use super::{Export, numbered};
use crate::volume::write::staging::directory::key_of;
use crate::volume::write::staging::journal::{DAMAGED, EXTENSION, Stored, list_journals, paths_in, read_head};
use bytes::Bytes;
use farshore_codec::{KeyFile, VolumeKey};
use farshore_types::{Change, Ino, NewNode, NewSlice};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

/// What a journal has of one file.
#[derive(Default)]
struct Written {
    /// The name with which it was made.
    name: Option<String>,
    /// In the order in which they were written.
    slices: Vec<(NewSlice, Stored)>,
}

pub(super) fn export(all: &mut Export, directory: &Path, to: &Path, key_file: Option<&KeyFile>) -> io::Result<()> {
    for journal in list_journals(directory)? {
        let (from, to) = (&journal.path, to.join(&journal.journal.to_string()[..8]));
        let Some(key) = all.or_skip(from, key_of(from, key_file)) else { continue };
        let segments = all.or_skip(from, paths_in(from, EXTENSION)).unwrap_or_default();
        export_segments(all, &segments, (from, &to), key.as_deref())?;
        let mut damaged = paths_in(from, DAMAGED).unwrap_or_default();
        all.skipped.extend(damaged.iter().map(|path| format!("{}: it was set aside as damaged", path.display())));
        // Segments between these and the others may be gone, so their bytes must not be mixed into the same files.
        damaged.retain(|path| !segments.contains(&path.with_extension(EXTENSION)));
        export_segments(all, &damaged, (from, &to.join(DAMAGED)), key.as_deref())?;
    }
    Ok(())
}

fn export_segments(
    all: &mut Export,
    segments: &[PathBuf],
    (from, to): (&Path, &Path),
    key: Option<&VolumeKey>,
) -> io::Result<()> {
    let mut files = BTreeMap::new();
    for segment in segments {
        all.or_skip(segment, collect(segment, key, &mut files));
    }
    for (ino, Written { name, slices }) in files {
        all.add(to, &numbered(ino, name), slices.iter().map(|(slice, stored)| (from.to_owned(), read(slice, stored))))?;
    }
    Ok(())
}

/// Adds the records of a segment to `files`, up to the first one that is incomplete or damaged.
fn collect(segment: &Path, key: Option<&VolumeKey>, files: &mut BTreeMap<Ino, Written>) -> io::Result<()> {
    let mut at = Stored::open(segment)?;
    loop {
        let complete = read_head(&at, key).and_then(|(record, data)| {
            record.bytes().checked_sub(1).map_or(Ok(()), |last| data.after(last).read(&mut [0]))?;
            Ok((record, data))
        });
        let (record, data) = match complete {
            // A record that its writer did not complete was not acknowledged to a program.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(()),
            other => other?,
        };
        match &record.change {
            Change::Make { ino, name, node: NewNode::File, .. } => {
                files.entry(*ino).or_default().name = Some(farshore_types::name::text(name));
            }
            Change::Write { ino, .. } if record.truncated().is_some() => {
                files.entry(*ino).and_modify(|file| file.slices.clear());
            }
            Change::Write { ino, .. } => {
                let slices = data.slices(&record).map(|(slice, stored)| (slice.clone(), stored));
                files.entry(*ino).or_default().slices.extend(slices);
            }
            _ => {}
        }
        at = data.next(&record);
    }
}

/// The offset and the verified bytes of a slice.
fn read(slice: &NewSlice, stored: &Stored) -> io::Result<(u64, Bytes)> {
    let mut data = vec![0; slice.size as usize];
    stored.read(&mut data)?;
    // The block size is a power of two, so the number of checksums determines it. For a single block any larger one will do.
    let block_size = data.len().div_ceil(slice.checksums.len().max(1)).next_power_of_two();
    if !data.chunks(block_size).map(crc32c::crc32c).eq(slice.checksums.iter().copied()) {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "the checksum of written data is wrong"));
    }
    Ok((slice.file_start(), data.into()))
}
