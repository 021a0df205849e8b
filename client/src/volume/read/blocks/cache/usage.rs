//! The disk space that the blocks in a cache directory use, for all clients that share it.
//!
//! The file `usage` has one byte count for each subdirectory number. Clients change it under a lock, which they hold for microseconds. A
//! client that is killed may leave a count wrong. So each client recounts a few subdirectories at every check, and all of them in about a
//! minute.
//!
//! File: magic `FSCU`, version u32, crc32c u32 of all that follows, then [`FAN_OUT`] numbers u64 (all little endian).

use crate::volume::read::blocks::cache_file::file_bytes;
use crate::volume::read::blocks::disk::{FAN_OUT, UNFINISHED, fan_out_name, parse_name};
use crate::volume::write::staging::directories_in;
use farshore_types::{BlockKey, Locked};
use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

const NAME: &str = "usage";
const MAGIC: &[u8; 4] = b"FSCU";
const VERSION: u32 = 1;
/// The checksum covers everything from here.
const COVERED_FROM: usize = 12;
const BYTES: usize = COVERED_FROM + 8 * FAN_OUT;
/// Subdirectories that one check recounts.
const RECOUNTED: usize = 4;
/// File systems give files whole pages.
const PAGE: u64 = 4096;
/// From this age on an unfinished file belongs to a client that has died.
const ABANDONED_AFTER: Duration = Duration::from_secs(3600);

type Counts = [u64; FAN_OUT];

/// The space that a block takes on the disk, in bytes.
pub(super) fn occupied(key: &BlockKey) -> u64 {
    file_bytes(key).next_multiple_of(PAGE)
}

#[derive(Debug)]
pub(super) struct Usage {
    root: PathBuf,
    file: Mutex<File>,
    next: AtomicUsize,
}

impl Usage {
    pub fn open(root: &Path) -> io::Result<Usage> {
        let file = OpenOptions::new().create(true).truncate(false).read(true).write(true).open(root.join(NAME))?;
        Ok(Usage { root: root.to_owned(), file: Mutex::new(file), next: AtomicUsize::new(0) })
    }

    /// Whether the directory has a usage file.
    pub fn is_in(root: &Path) -> bool {
        root.join(NAME).exists()
    }

    /// Whether the path still leads to this file. It does not after the directory was removed, or its disk unmounted.
    pub fn is_there(&self) -> bool {
        let file = self.file.locked();
        let identity = |metadata: fs::Metadata| (metadata.dev(), metadata.ino());
        let (here, there) = (file.metadata().map(identity), fs::metadata(self.root.join(NAME)).map(identity));
        matches!((here, there), (Ok(here), Ok(there)) if here == there)
    }

    /// Changes the numbers, and returns their sum.
    pub fn change(&self, change: impl FnOnce(&mut Counts)) -> io::Result<u64> {
        self.locked(|counts| {
            change(counts);
            Ok(())
        })
    }

    /// Counts some subdirectories anew. Returns the sum of all.
    pub fn recount(&self) -> io::Result<u64> {
        let first = self.next.fetch_add(RECOUNTED, Ordering::Relaxed);
        let volumes = volumes(&self.root)?;
        self.locked(|counts| {
            (first..first + RECOUNTED).map(|number| number % FAN_OUT).try_for_each(|number| {
                counts[number] = count(&volumes, number)?;
                Ok(())
            })
        })
    }

    fn locked(&self, change: impl FnOnce(&mut Counts) -> io::Result<()>) -> io::Result<u64> {
        let file = self.file.locked();
        file.lock()?;
        let changed = self.update(&file, change);
        file.unlock()?;
        changed
    }

    fn update(&self, file: &File, change: impl FnOnce(&mut Counts) -> io::Result<()>) -> io::Result<u64> {
        let mut bytes = [0; BYTES];
        let known = match file.read_exact_at(&mut bytes, 0) {
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => None,
            read => read.map(|()| decode(&bytes))?,
        };
        let mut counts = match known {
            Some(counts) => counts,
            None => count_all(&self.root)?,
        };
        change(&mut counts)?;
        if known != Some(counts) {
            file.write_all_at(&encode(&counts), 0)?;
        }
        Ok(counts.iter().fold(0, |sum: u64, count| sum.saturating_add(*count)))
    }
}

fn encode(counts: &Counts) -> [u8; BYTES] {
    let mut bytes = [0; BYTES];
    bytes[..4].copy_from_slice(MAGIC);
    bytes[4..8].copy_from_slice(&VERSION.to_le_bytes());
    for (to, count) in bytes[COVERED_FROM..].chunks_exact_mut(8).zip(counts) {
        to.copy_from_slice(&count.to_le_bytes());
    }
    let crc32c = crc32c::crc32c(&bytes[COVERED_FROM..]);
    bytes[8..COVERED_FROM].copy_from_slice(&crc32c.to_le_bytes());
    bytes
}

/// `None` if the file is damaged, or of another version. Then everything is counted.
fn decode(bytes: &[u8; BYTES]) -> Option<Counts> {
    let mut counts = [0; FAN_OUT];
    for (count, from) in counts.iter_mut().zip(bytes[COVERED_FROM..].chunks_exact(8)) {
        *count = u64::from_le_bytes(from.try_into().expect("a chunk has eight bytes"));
    }
    (encode(&counts) == *bytes).then_some(counts)
}

/// The directories of all volumes that have blocks in a cache directory.
pub(super) fn volumes(root: &Path) -> io::Result<Vec<PathBuf>> {
    Ok(directories_in(root)?.into_iter().map(|(path, _)| path).collect())
}

/// The files, with their names, in the subdirectories of this number.
pub(super) fn files(volumes: &[PathBuf], number: usize) -> io::Result<Vec<(PathBuf, String)>> {
    let mut found = vec![];
    for volume in volumes {
        let entries = match fs::read_dir(volume.join(fan_out_name(number))) {
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            entries => entries?,
        };
        for entry in entries {
            let entry = entry?;
            found.push((entry.path(), entry.file_name().to_string_lossy().into_owned()));
        }
    }
    Ok(found)
}

fn count_all(root: &Path) -> io::Result<Counts> {
    let volumes = volumes(root)?;
    let mut counts = [0; FAN_OUT];
    for (number, counted) in counts.iter_mut().enumerate() {
        *counted = count(&volumes, number)?;
    }
    Ok(counts)
}

fn count(volumes: &[PathBuf], number: usize) -> io::Result<u64> {
    let size = |(path, name): (PathBuf, String)| match parse_name(&name) {
        Some(key) => occupied(&key),
        None if name.starts_with(UNFINISHED) => unfinished(&path),
        // It does not belong to the cache.
        None => 0,
    };
    Ok(files(volumes, number)?.into_iter().map(size).sum())
}

/// The present length of a file that is being written. Removes one whose writer has died.
fn unfinished(path: &Path) -> u64 {
    // The writer may have renamed the file meanwhile.
    let Ok(metadata) = fs::metadata(path) else { return 0 };
    let age = metadata.modified().ok().and_then(|modified| modified.elapsed().ok());
    if age.is_some_and(|age| age >= ABANDONED_AFTER) && fs::remove_file(path).is_ok() {
        return 0;
    }
    metadata.len()
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_types::{SliceId, Uuid};

    #[test]
    fn law_26_golden_bytes_of_the_usage() {
        let mut counts = [0; FAN_OUT];
        counts[1] = 0x0102;
        let bytes = encode(&counts);
        let hex = farshore_mutate::hex(&bytes[..32]);
        assert_eq!((hex.as_str(), bytes.len()), ("4653435501000000a3e402a20000000000000000020100000000000000000000", 2060));
        assert_eq!(decode(&bytes), Some(counts));
        assert_eq!(farshore_mutate::each(&bytes, |bytes| (&*bytes).try_into().ok().and_then(decode).is_some()), 0);
        let mut damaged = bytes;
        damaged[BYTES - 1] ^= 1;
        assert_eq!(decode(&damaged), None);
    }

    #[test]
    fn clients_that_share_a_directory_share_its_usage_and_what_is_wrong_is_counted_anew() {
        let dir = tempfile::tempdir().unwrap();
        let subdirectory = dir.path().join(Uuid([7; 16]).to_string()).join("05");
        fs::create_dir_all(&subdirectory).unwrap();
        let key = BlockKey { slice: SliceId(5), index: 0, size: 5000 };
        fs::write(subdirectory.join("5_0_5000"), b"").unwrap();
        fs::write(subdirectory.join("notes.txt"), b"stays").unwrap();
        let (one, two) = (Usage::open(dir.path()).unwrap(), Usage::open(dir.path()).unwrap());
        assert_eq!(one.change(|_| {}).unwrap(), occupied(&key), "a new file counts what is there");
        assert_eq!(one.change(|counts| counts[9] += 100).unwrap(), occupied(&key) + 100);
        assert_eq!(two.change(|counts| counts[9] += 10).unwrap(), occupied(&key) + 110);
        let rounds = FAN_OUT / RECOUNTED;
        assert_eq!((0..rounds).map(|_| two.recount().unwrap()).last(), Some(occupied(&key)), "nothing is in the ninth");
        assert!(subdirectory.join("notes.txt").exists());
    }

    #[test]
    fn only_what_a_dead_writer_has_left_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        let (fresh, old) = (dir.path().join(".new-1"), dir.path().join(".new-2"));
        fs::write(&fresh, b"xy").unwrap();
        let long_ago = std::time::SystemTime::now() - 2 * ABANDONED_AFTER;
        File::create(&old).unwrap().set_modified(long_ago).unwrap();
        assert_eq!((unfinished(&fresh), unfinished(&old)), (2, 0));
        assert!(fresh.exists() && !old.exists());
    }

    #[test]
    fn a_directory_that_was_replaced_is_noticed() {
        let dir = tempfile::tempdir().unwrap();
        let usage = Usage::open(dir.path()).unwrap();
        assert!(usage.is_there());
        fs::remove_file(dir.path().join(NAME)).unwrap();
        assert!(!usage.is_there());
        let _other = Usage::open(dir.path()).unwrap();
        assert!(!usage.is_there(), "another file stands in its place");
    }
}
