//! Values in postcard that follow each other in a buffer, without lengths between them.

use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io;

/// Takes postcard's output. Most of it comes as numbers of a few bytes, for which a call of `memcpy` is slower than a loop.
struct Appender<'a>(&'a mut Vec<u8>);

impl postcard::ser_flavors::Flavor for Appender<'_> {
    type Output = ();

    #[inline]
    fn try_push(&mut self, byte: u8) -> postcard::Result<()> {
        self.0.push(byte);
        Ok(())
    }

    #[inline]
    fn try_extend(&mut self, bytes: &[u8]) -> postcard::Result<()> {
        if bytes.len() <= size_of::<u64>() {
            bytes.iter().for_each(|byte| self.0.push(*byte));
        } else {
            self.0.extend_from_slice(bytes);
        }
        Ok(())
    }

    fn finalize(self) -> postcard::Result<()> {
        Ok(())
    }
}

/// Appends the encoding of a value.
pub fn append(value: &impl Serialize, to: &mut Vec<u8>) {
    postcard::serialize_with_flavor(value, Appender(to)).expect("postcard fails only for lengths that are not known beforehand");
}

/// Appends the values that follow each other in `bytes`.
pub fn decode_all<T: DeserializeOwned>(mut bytes: &[u8], to: &mut impl Extend<T>) -> io::Result<()> {
    while !bytes.is_empty() {
        let (value, rest) = postcard::take_from_bytes(bytes).map_err(io::Error::other)?;
        to.extend([value]);
        bytes = rest;
    }
    Ok(())
}
