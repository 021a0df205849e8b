//! Finds a file of keys, and reads it.

use std::fs::File;
use std::io::ErrorKind;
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
    match File::open(path).and_then(|file| farshore_disk::text::bytes(file, BYTES_MAX)) {
        // A comment may be in any encoding, so invalid bytes become U+FFFD, which no key may hold.
        Ok(bytes) => Ok(String::from_utf8_lossy(&bytes).into_owned()),
        Err(error) if error.kind() == ErrorKind::FileTooLarge => {
            Err(format!("it is larger than {} KiB, so it is not a credentials file", BYTES_MAX >> 10))
        }
        Err(error) => Err(error.to_string()),
    }
}
