//! Entries that wait for the end of the listings, in a temporary file without a name.
//!
//! They come back in reverse order, so a directory follows what is in it. Each record ends in its length.

use crate::{Entry, Error, ErrorKind};
use farshore_types::Locked;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Mutex;

const LENGTH_BYTES: usize = size_of::<u32>();

#[derive(Default)]
pub(crate) struct Stack(Mutex<Option<(File, u64)>>);

fn failed(error: io::Error) -> Error {
    let directory = std::env::temp_dir();
    let message = format!("cannot keep a list of keys in {}: {error}; set $TMPDIR to a directory with room", directory.display());
    Error::new(ErrorKind::General, message)
}

impl Stack {
    pub fn push(&self, entry: &Entry) -> Result<(), Error> {
        let mut record = postcard::to_stdvec(entry).expect("an entry can be encoded");
        record.extend((record.len() as u32).to_le_bytes());
        let mut state = self.0.locked();
        let (file, end) = match &mut *state {
            Some(state) => state,
            None => state.insert((tempfile::tempfile().map_err(failed)?, 0)),
        };
        file.write_all_at(&record, *end).map_err(failed)?;
        *end += record.len() as u64;
        Ok(())
    }

    pub fn pop(&self) -> Result<Option<Entry>, Error> {
        let mut state = self.0.locked();
        let Some((file, end @ 1..)) = &mut *state else { return Ok(None) };
        let mut take = |bytes: usize| {
            *end = end.checked_sub(bytes as u64).ok_or(io::ErrorKind::InvalidData)?;
            let mut data = vec![0; bytes];
            file.read_exact_at(&mut data, *end).map(|()| data)
        };
        let length = take(LENGTH_BYTES).map_err(failed)?.try_into().expect("it has that length");
        let record = take(u32::from_le_bytes(length) as usize).map_err(failed)?;
        postcard::from_bytes(&record).map(Some).map_err(|error| failed(io::Error::other(error)))
    }
}
