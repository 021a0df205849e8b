//! Finds a file of keys, and reads it as text in the encodings that editors and shells write.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

/// Largest file that is read as credentials, in bytes.
const BYTES_MAX: u64 = 64 << 10;

/// Where a file of keys is. A `path` that begins with `~/` lies in the user's home directory, and another relative one in `base`.
pub fn key_file(base: &Path, path: &Path) -> PathBuf {
    let beside = base.join(path);
    match (path.strip_prefix("~"), std::env::home_dir()) {
        (Ok(rest), Some(home)) if !beside.exists() => home.join(rest),
        _ => beside,
    }
}

/// The text of a file, or the reason why there is none.
pub(super) fn text(path: &Path) -> Result<String, String> {
    let too_large = || format!("it is larger than {} KiB, so it is not a credentials file", BYTES_MAX >> 10);
    if std::fs::metadata(path).map_err(|error| error.to_string())?.len() > BYTES_MAX {
        return Err(too_large());
    }
    // A pipe or a device does not tell its size.
    let mut bytes = Vec::new();
    File::open(path).and_then(|file| file.take(BYTES_MAX + 1).read_to_end(&mut bytes)).map_err(|error| error.to_string())?;
    if bytes.len() as u64 > BYTES_MAX { Err(too_large()) } else { Ok(decode(&bytes)) }
}

/// Decodes UTF-8 or UTF-16. A comment may be in any encoding, so invalid bytes become U+FFFD, which no key may hold.
fn decode(bytes: &[u8]) -> String {
    let unit: fn([u8; 2]) -> u16 = match bytes {
        [0xff, 0xfe, ..] | [1..=0x7f, 0, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] | [0, 1..=0x7f, ..] => u16::from_be_bytes,
        _ => return String::from_utf8_lossy(bytes).into_owned(),
    };
    String::from_utf16_lossy(&bytes.as_chunks().0.iter().map(|pair| unit(*pair)).collect::<Vec<_>>())
}
