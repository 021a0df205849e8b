//! Files of values that are written once and read in order, for the work that a repeated command goes on with.
//!
//! A file begins with [`MAGIC`]. Each page has its length and its CRC-32C (4 bytes each, big-endian), and then values in postcard.

use farshore_disk::values::{append, decode_all};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Write};
use std::marker::PhantomData;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

/// With the version, which rises whenever a value that is spooled changes its encoding (law 26).
const MAGIC: &[u8; 8] = b"FARWORK1";
/// A page ends with the value that brings it to so many bytes.
const PAGE_BYTES: usize = 64 << 10;
const HEAD_BYTES: usize = 8;

/// The values of the page at `offset`, and the offset of the next page. `None` at the end of the file.
pub(crate) fn read_page<T: DeserializeOwned>(file: &File, offset: u64) -> io::Result<Option<(VecDeque<T>, u64)>> {
    let (size, mut head) = (file.metadata()?.len(), [0; HEAD_BYTES]);
    if offset == size {
        return Ok(None);
    }
    file.read_exact_at(&mut head, offset)?;
    let (length, checksum) = (u64::from_be_bytes(head) >> 32, u64::from_be_bytes(head) as u32);
    let start = offset + HEAD_BYTES as u64;
    let (mut body, mut values) = (vec![0; length.min(size - start) as usize], VecDeque::new());
    file.read_exact_at(&mut body, start)?;
    if length == 0 || body.len() as u64 != length || crc32c::crc32c(&body) != checksum {
        return Err(io::Error::other("a page has the wrong checksum"));
    }
    decode_all(&body, &mut values)?;
    Ok(Some((values, start + length)))
}

pub(crate) struct Writer<T> {
    file: File,
    page: Vec<u8>,
    values: PhantomData<T>,
}

impl<T: Serialize + DeserializeOwned> Writer<T> {
    /// Replaces the file. Only its owner may read it, because it has the names of all files.
    pub fn create(path: &Path) -> io::Result<Writer<T>> {
        let mut file = File::options().write(true).create(true).truncate(true).mode(0o600).open(path)?;
        file.write_all(MAGIC).map(|()| Writer { file, page: Vec::new(), values: PhantomData })
    }

    /// Goes on after the last whole page of a file, or creates it. Returns the number of values that it has.
    pub fn resume(path: &Path) -> io::Result<(Writer<T>, u64)> {
        let Ok(mut reader) = Reader::<T>::open(path) else { return Ok((Writer::create(path)?, 0)) };
        let mut count = 0;
        while let Ok(Some((values, next))) = read_page::<T>(&reader.file, reader.offset) {
            (count, reader.offset) = (count + values.len() as u64, next);
        }
        let file = File::options().append(true).open(path)?;
        file.set_len(reader.offset).map(|()| (Writer { file, page: Vec::new(), values: PhantomData }, count))
    }

    pub fn push(&mut self, value: &T) -> io::Result<()> {
        append(value, &mut self.page);
        if self.page.len() >= PAGE_BYTES { self.end_page() } else { Ok(()) }
    }

    pub fn end_page(&mut self) -> io::Result<()> {
        if self.page.is_empty() {
            return Ok(());
        }
        let length = u32::try_from(self.page.len()).map_err(io::Error::other)?;
        self.file.write_all(&[&length.to_be_bytes()[..], &crc32c::crc32c(&self.page).to_be_bytes(), &self.page].concat())?;
        self.page.clear();
        Ok(())
    }

    pub fn finish(mut self) -> io::Result<()> {
        self.end_page()?;
        self.file.sync_all()
    }
}

pub(crate) struct Reader<T> {
    pub file: File,
    /// Where the next page begins.
    pub offset: u64,
    page: VecDeque<T>,
}

impl<T: DeserializeOwned> Reader<T> {
    pub fn open(path: &Path) -> io::Result<Reader<T>> {
        let (file, mut magic) = (File::open(path)?, [0; MAGIC.len()]);
        file.read_exact_at(&mut magic, 0)?;
        if magic != *MAGIC {
            return Err(io::Error::other("another version of the program has written it"));
        }
        Ok(Reader { file, offset: MAGIC.len() as u64, page: VecDeque::new() })
    }
}

impl<T: DeserializeOwned> Iterator for Reader<T> {
    type Item = io::Result<T>;

    fn next(&mut self) -> Option<io::Result<T>> {
        if self.page.is_empty() {
            match read_page(&self.file, self.offset).transpose()? {
                Ok(page) => (self.page, self.offset) = page,
                Err(error) => return Some(Err(error)),
            }
        }
        self.page.pop_front().map(Ok)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn law_26_a_file_has_golden_bytes_and_goes_on_after_its_last_whole_page() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        let mut writer = Writer::<u32>::create(&path).unwrap();
        for value in [1, 300, 3] {
            writer.push(&value).and_then(|()| writer.end_page()).unwrap();
        }
        let bytes = std::fs::read(&path).unwrap();
        assert_eq!(bytes[..17], *b"FARWORK1\0\0\0\x01\xa0\x16\xd0\x52\x01");
        for cut in 0..bytes.len() {
            std::fs::write(&path, &bytes[..cut]).unwrap();
            let (mut writer, count) = Writer::<u32>::resume(&path).unwrap();
            assert_eq!(count, [17, 27].iter().filter(|end| cut >= **end).count() as u64);
            writer.push(&9).and_then(|()| writer.finish()).unwrap();
            let values: Vec<u32> = Reader::open(&path).unwrap().map(Result::unwrap).collect();
            assert_eq!(values, [&[1, 300][..count as usize], &[9]].concat());
        }
    }
}
