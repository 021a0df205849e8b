//! Entries that wait for the end of the listings, in a temporary file without a name.
//!
//! They come back in reverse order, so a directory follows what is in it. Each record ends in its length.

use crate::{Entry, Error, ErrorKind};
use farshore_types::Locked;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::sync::Mutex;
use tempfile::SpooledTempFile;

const LENGTH_BYTES: usize = size_of::<u32>();

/// The records, and their length.
pub(crate) struct Stack(Mutex<(SpooledTempFile, u64)>);

impl Default for Stack {
    fn default() -> Stack {
        Stack::with_memory(0)
    }
}

pub(crate) fn failed(error: io::Error) -> Error {
    let directory = std::env::temp_dir();
    let message = format!("cannot keep a list of keys in {}: {error}; set $TMPDIR to a directory with room", directory.display());
    Error::new(ErrorKind::General, message)
}

impl Stack {
    /// It needs a file only beyond so many bytes.
    pub fn with_memory(bytes: usize) -> Stack {
        Stack(Mutex::new((SpooledTempFile::new(bytes), 0)))
    }

    pub fn push(&self, entry: &Entry) -> Result<(), Error> {
        let mut record = postcard::to_stdvec(entry).expect("an entry can be encoded");
        record.extend((record.len() as u32).to_le_bytes());
        let (file, end) = &mut *self.0.locked();
        file.seek(SeekFrom::Start(*end)).and_then(|_| file.write_all(&record)).map_err(failed)?;
        *end += record.len() as u64;
        Ok(())
    }

    pub fn pop(&self) -> Result<Option<Entry>, Error> {
        let (file, end @ 1..) = &mut *self.0.locked() else { return Ok(None) };
        let mut take = |bytes: usize| {
            *end = end.checked_sub(bytes as u64).ok_or(io::ErrorKind::InvalidData)?;
            let mut data = vec![0; bytes];
            file.seek(SeekFrom::Start(*end)).and_then(|_| file.read_exact(&mut data)).map(|()| data)
        };
        let length = take(LENGTH_BYTES).map_err(failed)?.try_into().expect("it has that length");
        let record = take(u32::from_le_bytes(length) as usize).map_err(failed)?;
        postcard::from_bytes(&record).map(Some).map_err(|error| failed(io::Error::other(error)))
    }
}
