//! Reads objects.

use super::format::{FOOTER_BYTES, FormatError, ObjectInfo};
use super::write::is_absent;
use super::{Store, StoreError, path};
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::path::Path;
use std::sync::PoisonError;

/// Bytes of the first read at a file's end. They usually include all headers, also those of a block.
const TAIL_READ_BYTES: usize = 2048;

/// An open object. It reads the version that existed when it was opened, even if the key is replaced or deleted.
#[derive(Debug)]
pub struct Reader {
    file: File,
    key: String,
    info: ObjectInfo,
}

impl Store {
    /// Opens the object. Waits until a write of the same key is durable, so that no reader sees an object that a crash may
    /// remove.
    pub fn read(&self, key: &str) -> Result<Reader, StoreError> {
        let path = path::of_key(&self.root, key)?;
        let _key = self.key_lock(&path).read().unwrap_or_else(PoisonError::into_inner);
        let (file, info) = open(key, &path)?;
        Ok(Reader { file, key: key.to_owned(), info })
    }
}

/// Opens the file of an object, and reads its attributes. The caller holds the lock of the key.
pub(super) fn open(key: &str, path: &Path) -> Result<(File, ObjectInfo), StoreError> {
    let file = File::open(path).map_err(|error| {
        if is_absent(&error) { StoreError::NotFound { key: key.to_owned() } } else { StoreError::io("open", path)(error) }
    })?;
    let info = read_info(&file, path)?.map_err(|why| StoreError::Damaged { key: key.to_owned(), why })?;
    Ok((file, info))
}

impl Reader {
    /// The object's attributes.
    pub fn info(&self) -> &ObjectInfo {
        &self.info
    }

    /// Reads all data and verifies its checksum (law 16). Only for objects that fit into memory.
    pub fn all(&self) -> Result<Vec<u8>, StoreError> {
        let data = self.range(0..self.info.size)?;
        let found = crc32c::crc32c(&data);
        self.verify(found)?;
        Ok(data)
    }

    /// Verifies `found`, the checksum of all data, for a caller that has read it range by range.
    pub fn verify(&self, found: u32) -> Result<(), StoreError> {
        if found != self.info.crc32c {
            return Err(StoreError::Corrupt { key: self.key.clone(), expected: self.info.crc32c, found });
        }
        Ok(())
    }

    /// Reads the bytes of `range`, truncated at the end of the object.
    pub fn range(&self, range: Range<u64>) -> Result<Vec<u8>, StoreError> {
        if range.is_empty() {
            return Ok(Vec::new());
        }
        if range.start >= self.info.size {
            return Err(StoreError::BeyondEnd { key: self.key.clone(), start: range.start, size: self.info.size });
        }
        let length = (range.end.min(self.info.size) - range.start) as usize;
        read_at(&self.file, range.start, length).map_err(StoreError::io("read", Path::new(&self.key)))
    }
}

/// Reads `length` bytes from `offset` on. Does not clear their memory first, which would be one more pass over a block.
fn read_at(file: &File, offset: u64, length: usize) -> io::Result<Vec<u8>> {
    let mut data: Vec<u8> = Vec::with_capacity(length);
    while data.len() < length {
        let at = libc::off_t::try_from(offset + data.len() as u64).map_err(io::Error::other)?;
        let missing = length - data.len();
        let free = &mut data.spare_capacity_mut()[..missing];
        // SAFETY: the call writes at most as many bytes as `free` has, which lives until it returns.
        let read = unsafe { libc::pread(file.as_raw_fd(), free.as_mut_ptr().cast(), free.len(), at) };
        match usize::try_from(read) {
            Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
            // SAFETY: the call has written this many bytes behind the present ones.
            Ok(count) => unsafe { data.set_len(data.len() + count) },
            Err(_) => match io::Error::last_os_error() {
                error if error.kind() == io::ErrorKind::Interrupted => {}
                error => return Err(error),
            },
        }
    }
    Ok(data)
}

/// Reads the headers and the footer of an object's file.
pub(super) fn read_info(file: &File, path: &Path) -> Result<Result<ObjectInfo, FormatError>, StoreError> {
    let file_bytes = file.metadata().map_err(StoreError::io("look at", path))?.len();
    let decoded = decode_end(file, file_bytes).map_err(StoreError::io("read", path))?;
    Ok(decoded)
}

fn decode_end(file: &File, file_bytes: u64) -> io::Result<Result<ObjectInfo, FormatError>> {
    if file_bytes < FOOTER_BYTES as u64 {
        return Ok(Err(FormatError::Short));
    }
    let mut wanted = TAIL_READ_BYTES;
    // If the first read is too short, decoding says how much is needed, so the second read suffices.
    for _ in 0..2 {
        let length = file_bytes.min(wanted as u64);
        let end = read_at(file, file_bytes - length, length as usize)?;
        match ObjectInfo::decode_tail(&end, file_bytes) {
            Ok(Ok(info)) => return Ok(Ok(info)),
            Ok(Err(needed)) => wanted = needed,
            Err(error) => return Ok(Err(error)),
        }
    }
    Ok(Err(FormatError::Lengths))
}
