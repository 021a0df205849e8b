//! A staging directory on disk. It belongs to the client that has locked it. When that client ends, however it ends, another
//! one can take the directory over.
//!
//! | file | content |
//! |---|---|
//! | `lock` | locked by the owner |
//! | `lock3` | the same file, once the directory has records of version 3; earlier programs take no directory without `lock` |
//! | `keyring` | of an encrypted volume, as JSON, so that an export needs no cluster; the other files are then `sealed` |
//! | `top` | if the token is for a subdirectory, the number of that directory in decimal |
//! | `zone` | if it is a journal of another zone than 0, the number of that zone in decimal |
//! | `INO.file` | a [`FileRecord`]; it is there before the file's slices |
//! | `INO-SERIAL.slice` | a [`SliceRecord`] and the slice's bytes |
//! | `*.damaged` | a slice that could not be read back |

use super::format::{FileRecord, Record, SliceRecord};
use super::{Key, sealed};
use bytes::Bytes;
use farshore_codec::{KeyFile, VolumeKey};
use farshore_disk::write_durably;
use farshore_types::zone::ZoneId;
use farshore_types::{Ino, Uuid};
use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File, TryLockError};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

const LOCK: &str = "lock";
const LOCK_OF_VERSION_3: &str = "lock3";
const KEYRING: &str = "keyring";
const TOP: &str = "top";
const ZONE: &str = "zone";
/// Only the client's user may read what programs wrote.
const DIRECTORY_MODE: u32 = 0o700;
const FILE_MODE: u32 = 0o600;
/// A new directory, the one of its volume, the one for all volumes, and the one that the user named.
const NEW_LEVELS: usize = 4;

#[derive(Debug)]
pub(crate) struct Directory {
    pub path: PathBuf,
    pub id: Uuid,
    pub(super) key: Key,
    _lock: File,
}

/// A file with staged slices, and the size of each slice by serial.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct StagedFile {
    pub record: FileRecord,
    pub slices: BTreeMap<u64, u64>,
}

impl StagedFile {
    pub fn bytes(&self) -> u64 {
        self.slices.values().sum()
    }
}

impl Directory {
    /// Makes a directory below `root`, and locks it. `top` is the directory of the volume that the client sees as its root.
    pub fn create(root: &Path, id: Uuid, key: Key, top: Ino) -> io::Result<Directory> {
        fs::create_dir_all(root)?;
        // Others see the directory only once it is locked.
        let (aside, path) = (root.join(format!(".{id}")), root.join(id.to_string()));
        // Removes what a failed attempt has left, for example on a full disk.
        let _ = fs::remove_dir_all(&aside);
        DirBuilder::new().mode(DIRECTORY_MODE).create(&aside)?;
        let lock = File::create_new(aside.join(LOCK))?;
        lock.try_lock()?;
        if let Some(key) = &key {
            write_durably(&aside.join(KEYRING), &serde_json::to_vec(key.keyring())?, FILE_MODE)?;
        }
        if top != Ino::ROOT {
            write_durably(&aside.join(TOP), top.0.to_string().as_bytes(), FILE_MODE)?;
        }
        fs::rename(&aside, &path)?;
        path.ancestors().take(NEW_LEVELS).try_for_each(farshore_disk::sync_directory)?;
        Ok(Directory { path, id, key, _lock: lock })
    }

    /// Records the zone of a new journal, before the cluster hears of the journal.
    pub fn in_zone(self, zone: ZoneId) -> io::Result<Directory> {
        if !zone.is_first() {
            self.require_version_3()?;
            write_durably(&self.path.join(ZONE), zone.to_string().as_bytes(), FILE_MODE)?;
        }
        Ok(self)
    }

    pub fn zone(&self) -> io::Result<ZoneId> {
        match fs::read_to_string(self.path.join(ZONE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(ZoneId::FIRST),
            text => {
                text?.trim().parse().map(ZoneId).map_err(|_| io::Error::other("its file `zone` must have the number of a zone"))
            }
        }
    }

    /// Takes over the directories below `root` whose clients have ended. A client whose `top` is a subdirectory leaves those of other
    /// subdirectories alone: their files would look removed to it, and it would save their data in its own tree.
    pub fn take_abandoned(root: &Path, key: Key, top: Ino) -> io::Result<Vec<Directory>> {
        let take =
            |(path, id): (PathBuf, Uuid)| Ok(lock(&path)?.map(|lock| Directory { path, id, key: key.clone(), _lock: lock }));
        let is_foreign =
            |path: &Path| top != Ino::ROOT && fs::read_to_string(path.join(TOP)).is_ok_and(|its| its != top.0.to_string());
        let directories = directories_in(root)?.into_iter().filter(|(path, _)| !is_foreign(path));
        directories.filter_map(|directory| take(directory).transpose()).collect()
    }

    /// Whether it says for which subdirectory its client had a token. A client of the whole volume does not, nor does one of e34e12a9.
    pub fn names_its_top(&self) -> bool {
        self.path.join(TOP).exists()
    }

    /// Takes over a directory even if its client still has the lock.
    pub fn seize(root: &Path, id: Uuid, key: Key) -> io::Result<Directory> {
        let path = root.join(id.to_string());
        let lock = File::open(lock_in(&path))?;
        // If the lock is free, it keeps other clients from taking the directory as well.
        let _ = lock.try_lock();
        Ok(Directory { path, id, key, _lock: lock })
    }

    pub fn lock_path(&self) -> PathBuf {
        lock_in(&self.path)
    }

    /// Keeps the clients of e34e12a9 from taking the directory over.
    pub fn require_version_3(&self) -> io::Result<()> {
        fs::rename(self.lock_path(), self.path.join(LOCK_OF_VERSION_3))?;
        farshore_disk::sync_directory(&self.path)
    }

    pub fn files(&self) -> io::Result<Vec<StagedFile>> {
        files_in(&self.path, self.key.as_deref())
    }

    pub fn write_file(&self, record: &FileRecord) -> io::Result<()> {
        write_durably(&self.path.join(file_name(record.ino)), &sealed::encode(self.key.as_deref(), record, &[]), FILE_MODE)
    }

    pub fn write_slice(&self, record: &SliceRecord, data: &[Bytes]) -> io::Result<()> {
        write_durably(
            &self.path.join(slice_name(record.ino, record.serial)),
            &sealed::encode(self.key.as_deref(), record, data),
            FILE_MODE,
        )
    }

    pub fn read_slice(&self, ino: Ino, serial: u64) -> io::Result<(SliceRecord, Bytes)> {
        read(&self.path.join(slice_name(ino, serial)), self.key.as_deref())
    }

    /// Removes slices. With `is_last`, removes the file's record too.
    pub fn remove(&self, ino: Ino, serials: &[u64], is_last: bool) -> io::Result<()> {
        let names = serials.iter().map(|serial| slice_name(ino, *serial)).chain(is_last.then(|| file_name(ino)));
        for name in names {
            match fs::remove_file(self.path.join(name)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }

    /// Renames a damaged slice to `*.damaged`, so that an operator can still inspect it.
    pub fn set_aside(&self, ino: Ino, serial: u64) -> io::Result<()> {
        let name = slice_name(ino, serial);
        fs::rename(self.path.join(&name), self.path.join(format!("{name}.damaged")))
    }

    /// Whether there are slices, damaged or not. A crash may have left a record without slices, or an incomplete file: neither is
    /// data.
    pub fn has_data(&self) -> io::Result<bool> {
        for entry in fs::read_dir(&self.path)? {
            if entry?.path().extension().is_some_and(|kind| kind == "slice" || kind == "damaged") {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Removes the directory, unless it has data.
    pub fn discard(&self) -> io::Result<()> {
        if self.has_data()? { Ok(()) } else { fs::remove_dir_all(&self.path) }
    }
}

/// The directories below `root` whose names are ids; none if `root` does not exist.
pub(crate) fn directories_in(root: &Path) -> io::Result<Vec<(PathBuf, Uuid)>> {
    let mut found = Vec::new();
    let entries = match fs::read_dir(root) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(found),
        entries => entries?,
    };
    for entry in entries {
        let path = entry?.path();
        let id = path.file_name().and_then(|name| Uuid::parse(name.to_str()?));
        found.extend(id.map(|id| (path, id)));
    }
    Ok(found)
}

/// The files with staged slices in a directory, in order of inode numbers.
pub(crate) fn files_in(directory: &Path, key: Option<&VolumeKey>) -> io::Result<Vec<StagedFile>> {
    let mut slices: BTreeMap<Ino, BTreeMap<u64, u64>> = BTreeMap::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if let Some((ino, serial)) = entry.file_name().to_str().and_then(parse_slice) {
            let bytes = match entry.metadata() {
                // The owner has just committed and removed the slice.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                metadata => metadata?.len(),
            };
            slices.entry(ino).or_default().insert(serial, bytes);
        }
    }
    let file = |(ino, slices)| {
        let path = directory.join(file_name(ino));
        // Without its record, the data cannot be matched with the file, and becomes a conflict copy.
        let record = read(&path, key).map(|(record, _)| record).unwrap_or_else(|error| {
            if key.is_some() || !directory.join(KEYRING).exists() {
                tracing::error!("{} cannot be read: {error}", path.display());
            }
            FileRecord { ino, ..FileRecord::default() }
        });
        StagedFile { record, slices }
    };
    Ok(slices.into_iter().map(file).collect())
}

/// The slices of a directory that were set aside as damaged: the inode, the serial and the path of each.
pub(super) fn damaged_in(directory: &Path) -> io::Result<Vec<(Ino, u64, PathBuf)>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let slice = entry.file_name().to_str().and_then(|name| parse_slice(name.strip_suffix(".damaged")?));
        found.extend(slice.map(|(ino, serial)| (ino, serial, entry.path())));
    }
    Ok(found)
}

pub(super) fn read<R: Record>(path: &Path, key: Option<&VolumeKey>) -> io::Result<(R, Bytes)> {
    sealed::decode(key, &fs::read(path)?.into()).map(|(record, data, _)| (record, data))
}

/// The key of a directory's files, from its own keyring. `None` if they are not encrypted.
pub(super) fn key_of(directory: &Path, file: Option<&KeyFile>) -> io::Result<Key> {
    let keyring = match fs::read(directory.join(KEYRING)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        read => serde_json::from_slice(&read?)?,
    };
    let file = file.ok_or_else(|| io::Error::other("it is encrypted; name the key with --encrypt-rsa-key"))?;
    Ok(Some(file.unlock(&keyring).map_err(io::Error::other)?.into()))
}

fn lock_in(directory: &Path) -> PathBuf {
    Some(directory.join(LOCK_OF_VERSION_3)).filter(|path| path.exists()).unwrap_or_else(|| directory.join(LOCK))
}

/// Locks a directory; `None` if its client lives, or has just removed it.
fn lock(path: &Path) -> io::Result<Option<File>> {
    let file = match File::open(lock_in(path)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        file => file?,
    };
    match file.try_lock() {
        Ok(()) => Ok(lock_in(path).exists().then_some(file)),
        Err(TryLockError::WouldBlock) => Ok(None),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

fn file_name(ino: Ino) -> String {
    format!("{}.file", ino.0)
}

pub(super) fn slice_name(ino: Ino, serial: u64) -> String {
    format!("{}-{serial}.slice", ino.0)
}

fn parse_slice(name: &str) -> Option<(Ino, u64)> {
    let (ino, serial) = name.strip_suffix(".slice")?.split_once('-')?;
    Some((Ino(ino.parse().ok()?), serial.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_goes_to_the_next_client_when_its_owner_has_ended() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path().join("staged/volume");
        assert!(Directory::take_abandoned(&root, None, Ino::ROOT).unwrap().is_empty());
        let owner = Directory::create(&root, Uuid([7; 16]), None, Ino::ROOT).unwrap();
        let record = FileRecord { ino: Ino(3), path: Some("/f".into()), ..FileRecord::default() };
        owner.write_file(&record).unwrap();
        for serial in [2, 1] {
            let slice = SliceRecord { ino: Ino(3), serial, chunk: 0, position: 0, clear_set_id: false };
            owner.write_slice(&slice, &[Bytes::from_static(b"data")]).unwrap();
        }
        assert!(Directory::take_abandoned(&root, None, Ino::ROOT).unwrap().is_empty(), "its owner lives");
        drop(owner);
        let next = Directory::take_abandoned(&root, None, Ino::ROOT).unwrap().remove(0);
        let [file] = next.files().unwrap().try_into().unwrap();
        assert_eq!((next.id, &file.record, file.slices.len()), (Uuid([7; 16]), &record, 2));
        assert_eq!(next.read_slice(Ino(3), 1).unwrap().1, Bytes::from_static(b"data"));
        next.discard().unwrap();
        assert!(next.has_data().unwrap(), "nothing was discarded");
        next.remove(Ino(3), &[1, 2], true).unwrap();
        next.discard().unwrap();
        assert!(fs::read_dir(&root).unwrap().next().is_none());
    }

    #[test]
    fn damaged_data_is_kept_and_not_uploaded() {
        let root = tempfile::tempdir().unwrap();
        let directory = Directory::create(root.path(), Uuid([7; 16]), None, Ino::ROOT).unwrap();
        let slice = SliceRecord { ino: Ino(3), serial: 1, chunk: 0, position: 0, clear_set_id: false };
        directory.write_slice(&slice, &[Bytes::from_static(b"data")]).unwrap();
        let path = directory.path.join(slice_name(Ino(3), 1));
        let mut bytes = fs::read(&path).unwrap();
        *bytes.last_mut().unwrap() ^= 1;
        fs::write(&path, bytes).unwrap();
        assert_eq!(directory.read_slice(Ino(3), 1).unwrap_err().kind(), io::ErrorKind::InvalidData);
        assert_eq!(directory.files().unwrap()[0].record.version, Default::default(), "no record, no known version");
        directory.set_aside(Ino(3), 1).unwrap();
        assert!(directory.files().unwrap().is_empty());
        assert!(directory.has_data().unwrap());
    }
}
