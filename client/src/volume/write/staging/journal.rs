//! The files of a journal (law 26). They lie in a staging directory of their own, which earlier programs do not look into.
//!
//! A journal is a series of segments, `SEQUENCE.journal`, each named after its first record. A record is encoded as in `format`, and is
//! followed by the bytes of its slices, which the checksums in the record cover. A segment is removed when all its records are applied.
//! One with damage gets a second name, `SEQUENCE.damaged`, under which it stays for an operator. The directory's lock file
//! says which record was last made durable, so that a segment that is cut short or missing is not taken for the journal's end.

use super::format::{self, HEADER_BYTES};
use super::{Directory, directories_in, sealed};
use crate::volume::write::writeback::rules::Record;
use bytes::Bytes;
use farshore_codec::{Cipher, VolumeKey};
use farshore_types::{NewSlice, Uuid};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Name of the directory, in the one that the user named, below which each volume has its journals.
const TOP: &str = "journals";
pub(super) const EXTENSION: &str = "journal";
pub(super) const DAMAGED: &str = "damaged";
const FILE_MODE: u32 = 0o600;
/// A segment of this many bytes takes no more records.
const SEGMENT_BYTES: u64 = 64 << 20;
/// A record that claims more bytes than this, without its data, is damaged.
const RECORD_BYTES_MAX: usize = 1 << 20;

impl format::Record for Record {
    const MAGIC: [u8; 4] = *b"FSTJ";
    const VERSION: u32 = 1;
}

/// The sequence of a durable record that the segments still have.
#[derive(Serialize, Deserialize)]
struct Durable(u64);

impl format::Record for Durable {
    const MAGIC: [u8; 4] = *b"FSTD";
    const VERSION: u32 = 1;
}

/// Where the journals of a volume lie.
pub(crate) fn journals_root(directory: &Path, volume: Uuid) -> PathBuf {
    directory.join(TOP).join(volume.to_string())
}

/// A journal on this machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JournalListing {
    pub volume: Uuid,
    pub journal: Uuid,
    pub path: PathBuf,
    /// The size of its files. Some of their records may be applied already.
    pub bytes: u64,
}

/// Lists the journals below a directory that clients got as their cache directory, whether or not these clients still run.
pub fn list_journals(directory: &Path) -> io::Result<Vec<JournalListing>> {
    let mut all = Vec::new();
    for (root, volume) in directories_in(&directory.join(TOP))? {
        for (path, journal) in directories_in(&root)? {
            // A client may remove its files, and the directory, at any moment.
            let files = fs::read_dir(&path).into_iter().flatten().flatten();
            let bytes = files.filter_map(|file| Some(file.metadata().ok()?.len())).sum();
            all.push(JournalListing { volume, journal, path, bytes });
        }
    }
    Ok(all)
}

#[derive(Debug)]
pub(crate) struct SegmentFile {
    file: File,
    path: PathBuf,
}

impl SegmentFile {
    /// Makes the file and its name durable.
    pub fn sync(&self) -> io::Result<()> {
        self.file.sync_data()?;
        self.path.parent().map_or(Ok(()), farshore_disk::sync_directory)
    }

    fn set_aside(&self, why: &io::Error) {
        let aside = self.path.with_extension(DAMAGED);
        tracing::error!("a journal is damaged, and changes in it are lost: {why}; the file stays as {}", aside.display());
        if let Err(error) = fs::hard_link(&self.path, &aside)
            && error.kind() != io::ErrorKind::AlreadyExists
        {
            tracing::error!("{} cannot be kept: {error}", aside.display());
        }
    }
}

/// A place in a segment. It can be read also after the segment was removed.
#[derive(Clone, Debug)]
pub(crate) struct Stored {
    segment: Arc<SegmentFile>,
    /// In encrypted data, the offset that the place would have without the tags.
    offset: u64,
    pages: Option<Arc<Pages>>,
}

/// The encrypted data of one record.
#[derive(Debug)]
struct Pages {
    cipher: Cipher,
    start: u64,
    /// Without the tags.
    length: u64,
}

impl Stored {
    fn at(segment: &Arc<SegmentFile>, offset: u64) -> Stored {
        Stored { segment: segment.clone(), offset, pages: None }
    }

    /// This place, as the beginning of a record's data.
    fn data_of(self, record: &Record, cipher: Option<Cipher>) -> Stored {
        Stored { pages: cipher.map(|cipher| Arc::new(Pages { cipher, start: self.offset, length: record.bytes() })), ..self }
    }

    /// The place of the record after the one whose data begins here.
    pub(super) fn next(&self, record: &Record) -> Stored {
        let length = if self.pages.is_some() { sealed::sealed_length(record.bytes()) } else { record.bytes() };
        Stored::at(&self.segment, self.offset + length)
    }

    /// The beginning of a segment.
    pub(super) fn open(path: &Path) -> io::Result<Stored> {
        Ok(Stored::at(&Arc::new(SegmentFile { file: File::open(path)?, path: path.to_owned() }), 0))
    }

    pub fn after(&self, bytes: u64) -> Stored {
        Stored { offset: self.offset + bytes, ..self.clone() }
    }

    /// Each slice of a record whose data begins here, with its own place.
    pub fn slices<'a>(&self, record: &'a Record) -> impl Iterator<Item = (&'a NewSlice, Stored)> + use<'a> {
        let mut next = self.clone();
        record.change.slices().iter().map(move |slice| {
            let after = next.after(slice.size.into());
            (slice, std::mem::replace(&mut next, after))
        })
    }

    pub fn read(&self, out: &mut [u8]) -> io::Result<()> {
        let Some(pages) = &self.pages else { return self.segment.file.read_exact_at(out, self.offset) };
        let (from, read) =
            (self.offset - pages.start, |out: &mut [u8], at| self.segment.file.read_exact_at(out, pages.start + at));
        out.copy_from_slice(&sealed::read_pages(&pages.cipher, pages.length, from..from + out.len() as u64, read)?);
        Ok(())
    }

    /// Reads these blocks of a slice that begins here. Fails with `InvalidData` if one is damaged, and keeps the segment.
    pub fn blocks(&self, slice: &NewSlice, indexes: Range<usize>, block_size: u32) -> io::Result<Vec<Bytes>> {
        let block = |index: usize| -> io::Result<Bytes> {
            let start = index as u64 * u64::from(block_size);
            let mut data = vec![0; u64::from(slice.size).saturating_sub(start).min(block_size.into()) as usize];
            self.after(start).read(&mut data)?;
            if slice.checksums.get(index) != Some(&crc32c::crc32c(&data)) {
                return Err(io::Error::new(io::ErrorKind::InvalidData, "the checksum of written data is wrong"));
            }
            Ok(data.into())
        };
        let blocks: io::Result<Vec<Bytes>> = indexes.map(block).collect();
        if let Some(error) = blocks.as_ref().err().filter(|error| error.kind() == io::ErrorKind::InvalidData) {
            self.segment.set_aside(error);
        }
        blocks
    }
}

#[derive(Debug)]
struct Segment {
    file: Arc<SegmentFile>,
    length: u64,
    /// The sequence of its last record; 0 without any.
    last: u64,
    is_synced: bool,
}

/// The segments of a journal, the oldest first.
#[derive(Debug)]
pub(crate) struct Segments {
    directory: Directory,
    segments: VecDeque<Segment>,
    /// What the lock file says; 0 if it is empty.
    durable: u64,
    has_truncations: bool,
}

impl Segments {
    pub fn new(directory: Directory) -> Segments {
        Segments { directory, segments: VecDeque::new(), durable: 0, has_truncations: false }
    }

    /// Reads what another process has left: each intact record, with the place of its data.
    pub fn read(directory: Directory, block_size: u32) -> io::Result<(Segments, Vec<(Record, Stored)>)> {
        let paths = paths_in(&directory.path, EXTENSION)?;
        let (mut segments, mut records) = (Segments::new(directory), Vec::new());
        let noted = format::decode::<Durable>(&fs::read(segments.directory.lock_path())?.into());
        segments.durable = noted.map_or(0, |(Durable(sequence), _)| sequence);
        for path in paths {
            let file = Arc::new(SegmentFile { file: File::open(&path)?, path });
            let (mut at, mut last) = (Stored::at(&file, 0), 0);
            loop {
                match read_record(&at, segments.directory.key.as_deref(), block_size) {
                    Ok((record, data)) => {
                        (at, last) = (data.next(&record), record.sequence);
                        records.push((record, data));
                    }
                    // A record that its writer did not complete was not acknowledged to a program.
                    Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => break,
                    Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                        file.set_aside(&error);
                        break;
                    }
                    Err(error) => return Err(error),
                }
            }
            segments.segments.push_back(Segment { file, length: at.offset, last, is_synced: false });
        }
        Ok((segments, records))
    }

    /// The files that were set aside because they are damaged.
    pub fn damaged(&self) -> io::Result<Vec<PathBuf>> {
        paths_in(&self.directory.path, DAMAGED)
    }

    /// The sequence of the last record.
    pub fn last(&self) -> u64 {
        self.segments.iter().map(|segment| segment.last).max().unwrap_or(0)
    }

    /// The sequence of a record that was durable, if the segments end before it.
    pub fn missing(&self) -> Option<u64> {
        Some(self.durable).filter(|durable| *durable > self.last())
    }

    /// Records that the records up to this one are durable, unless they are removed already. Only a warning depends on it, so it may fail.
    pub fn note_durable(&mut self, sequence: u64) {
        if (self.durable + 1..=self.last()).contains(&sequence) {
            self.durable = sequence;
            let bytes = format::encode(&Durable(sequence), &[]);
            let _ = File::options().write(true).open(self.directory.lock_path()).and_then(|file| file.write_all_at(&bytes, 0));
        }
    }

    fn forget_durable(&mut self) -> io::Result<()> {
        if self.durable > 0 {
            File::options().write(true).truncate(true).open(self.directory.lock_path()).map(drop).or_else(unless_gone)?;
            self.durable = 0;
        }
        Ok(())
    }

    /// Whether nothing but damaged segments is left.
    pub fn has_only_damage(&self) -> io::Result<bool> {
        Ok(self.segments.is_empty() && self.directory.has_data()?)
    }

    /// Writes a record and its data, and returns the place of the data. After an error the journal is as it was.
    pub fn append(&mut self, record: &Record, blocks: &[Bytes]) -> io::Result<Stored> {
        if record.truncated().is_some() && !self.has_truncations {
            self.directory.require_version_3()?;
            self.has_truncations = true;
        }
        if self.segments.back().is_none_or(|segment| segment.length >= SEGMENT_BYTES) {
            let path = self.directory.path.join(format!("{:020}.{EXTENSION}", record.sequence));
            let file = File::options().read(true).write(true).create_new(true).mode(FILE_MODE).open(&path)?;
            self.segments.push_back(Segment { file: Arc::new(SegmentFile { file, path }), length: 0, last: 0, is_synced: false });
        }
        let segment = self.segments.back_mut().expect("one was added if there was none");
        let ((head, cipher), mut end) = (sealed::encode_head(self.directory.key.as_deref(), record), segment.length);
        let pages = cipher.as_ref().map(|cipher| sealed::seal_pages(cipher, blocks));
        let blocks = pages.as_ref().map_or(blocks, std::slice::from_ref);
        for part in std::iter::once(&head[..]).chain(blocks.iter().map(|block| &block[..])) {
            if let Err(error) = segment.file.file.write_all_at(part, end) {
                // If this fails too, the next record overwrites the rest, or a reader takes it for an incomplete one.
                let _ = segment.file.file.set_len(segment.length);
                return Err(error);
            }
            end += part.len() as u64;
        }
        let data = Stored::at(&segment.file, segment.length + head.len() as u64).data_of(record, cipher);
        (segment.length, segment.last, segment.is_synced) = (end, record.sequence, false);
        Ok(data)
    }

    /// The files that were written since the last call, for [`SegmentFile::sync`].
    pub fn take_unsynced(&mut self) -> Vec<Arc<SegmentFile>> {
        let unsynced = |segment: &mut Segment| (!std::mem::replace(&mut segment.is_synced, true)).then(|| segment.file.clone());
        self.segments.iter_mut().filter_map(unsynced).collect()
    }

    /// Removes the segments whose records are all before this one; with `None`, all segments.
    pub fn trim(&mut self, oldest: Option<u64>) -> io::Result<()> {
        while let Some(segment) = self.segments.front().filter(|segment| oldest.is_none_or(|oldest| segment.last < oldest)) {
            let path = segment.file.path.clone();
            if segment.last >= self.durable {
                self.forget_durable()?;
            }
            match fs::remove_file(path) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => drop(self.segments.pop_front()),
            }
        }
        Ok(())
    }

    /// Removes all segments for good. Another process may have adopted the journal, and removed its directory.
    pub fn clear(&mut self) -> io::Result<()> {
        self.forget_durable()?;
        self.trim(None)?;
        File::open(self.directory.lock_path()).and_then(|file| file.sync_all()).or_else(unless_gone)?;
        farshore_disk::sync_directory(&self.directory.path).or_else(unless_gone)
    }

    /// Removes the directory, unless it has damaged segments.
    pub fn discard(&self) -> io::Result<()> {
        self.directory.discard().or_else(unless_gone)
    }
}

fn unless_gone(error: io::Error) -> io::Result<()> {
    if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) }
}

/// The files of a journal that have this extension, the oldest first.
pub(super) fn paths_in(directory: &Path, wanted: &str) -> io::Result<Vec<PathBuf>> {
    let mut paths = fs::read_dir(directory)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<PathBuf>>>()?;
    paths.retain(|path| path.extension().is_some_and(|extension| extension == wanted));
    paths.sort_unstable();
    Ok(paths)
}

/// Reads the record that begins here. Returns it with the place of its data, which is not verified.
pub(super) fn read_head(at: &Stored, key: Option<&VolumeKey>) -> io::Result<(Record, Stored)> {
    let mut header = [0; HEADER_BYTES];
    at.read(&mut header)?;
    let [.., a, b, c, d] = header;
    let length = u32::from_le_bytes([a, b, c, d]) as usize;
    if length > RECORD_BYTES_MAX {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "a record is too long"));
    }
    let mut head = vec![0; HEADER_BYTES + length];
    at.read(&mut head)?;
    let data = at.after(head.len() as u64);
    let (record, _, cipher) = sealed::decode::<Record>(key, &head.into())?;
    let data = data.data_of(&record, cipher);
    Ok((record, data))
}

/// As [`read_head`], and verifies the data.
fn read_record(at: &Stored, key: Option<&VolumeKey>, block_size: u32) -> io::Result<(Record, Stored)> {
    let (record, data) = read_head(at, key)?;
    for (slice, stored) in data.slices(&record) {
        for index in 0..slice.size.div_ceil(block_size) as usize {
            stored.blocks(slice, index..index + 1, block_size)?;
        }
    }
    Ok((record, data))
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_mutate::hex;
    use farshore_types::{Change, Ino, LogTime, SliceId};

    fn write(sequence: u64) -> Record {
        let checksums = vec![crc32c::crc32c(b"ab"), crc32c::crc32c(b"c")];
        let slices = vec![NewSlice { chunk: 0, position: 0, id: SliceId::HOLE, size: 3, checksums }];
        Record {
            sequence,
            at: LogTime(5),
            failovers: 1,
            change: Change::Write { ino: Ino(3), slices, is_append: false, clear_set_id: false },
        }
    }

    #[test]
    fn law_26_a_record_has_golden_bytes() {
        let record = Record { change: Change::Unlink { parent: Ino(1), name: b"a".to_vec() }, ..write(7) };
        assert_eq!(hex(&format::encode(&record, &[])), "4653544a0100000037d98ac00700000007050101010161");
        assert_eq!(hex(&format::encode(&Durable(7), &[])), "4653544401000000727da9a90100000007");
    }

    #[test]
    fn law_26_a_journal_with_a_truncation_lacks_the_lock_file_that_earlier_programs_take() {
        let root = tempfile::tempdir().unwrap();
        let abandoned = || Directory::take_abandoned(root.path(), None, Ino::ROOT).unwrap();
        let mut segments = Segments::new(Directory::create(root.path(), Uuid([7; 16]), None, Ino::ROOT).unwrap());
        segments.append(&write(1), &[Bytes::from_static(b"abc")]).unwrap();
        segments.note_durable(1);
        let lock = segments.directory.path.join("lock");
        assert!(lock.exists());
        let change = Change::Write { ino: Ino(3), slices: vec![], is_append: false, clear_set_id: false };
        segments.append(&Record { change, ..write(2) }, &[]).unwrap();
        assert!(!lock.exists() && abandoned().is_empty(), "its owner lives");
        drop(segments);
        let (adopted, records) = Segments::read(abandoned().remove(0), 2).unwrap();
        assert_eq!((adopted.durable, records.len()), (1, 2));
    }

    #[test]
    fn a_journal_that_was_cut_or_damaged_anywhere_gives_a_prefix() {
        [None, Some(VolumeKey::sample(1))].into_iter().for_each(gives_a_prefix);
    }

    fn gives_a_prefix(key: crate::volume::write::staging::Key) {
        let root = tempfile::tempdir().unwrap();
        let mut segments =
            Segments::new(Directory::create(root.path(), Uuid([7; 16]), key.clone(), farshore_types::Ino::ROOT).unwrap());
        for sequence in 1..=3 {
            segments.append(&write(sequence), &[Bytes::from_static(b"ab"), Bytes::from_static(b"c")]).unwrap();
        }
        segments.trim(Some(3)).unwrap();
        let path = segments.take_unsynced()[0].path.clone();
        drop(segments);
        let whole = fs::read(&path).unwrap();
        let read = |bytes: &[u8]| {
            fs::write(&path, bytes).unwrap();
            let (_, records) = Segments::read(Directory::seize(root.path(), Uuid([7; 16]), key.clone()).unwrap(), 2).unwrap();
            records.into_iter().map(|(record, _)| record).collect::<Vec<Record>>()
        };
        let before = |at: usize| (1..=(at / (whole.len() / 3)) as u64).map(write).collect::<Vec<Record>>();
        for length in 0..=whole.len() {
            assert_eq!(read(&whole[..length]), before(length), "{length} bytes");
        }
        assert!(!path.with_extension("damaged").exists(), "an incomplete record is no damage");
        for at in 0..whole.len() {
            let mut bad = whole.clone();
            bad[at] ^= 0x10;
            assert_eq!(read(&bad), before(at), "byte {at}");
        }
        assert!(path.with_extension("damaged").exists());
    }
}
