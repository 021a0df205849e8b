//! Maps keys to OpenDAL's paths, which have no empty parts and do not end in a slash.
//!
//! A part of a key gets a mark in front if it is empty, or begins with a letter that sorts before the slash. The mark sorts before the
//! slash as well, so paths are in the order of their keys. Parts that begin with a digit or with a letter of an alphabet stay as they are.

use farshore_objects::remote::{Failure, Target};

const MARK: &str = "!";

pub(crate) fn of(key: &str) -> String {
    let parts = key.split('/').map(|part| if part < "/" { format!("{MARK}{part}") } else { part.to_owned() });
    parts.collect::<Vec<_>>().join("/")
}

/// Fails for a key that OpenDAL would trim, and so mistake for another.
pub(crate) fn of_object(target: Target<'_>) -> Result<String, Failure> {
    let path = Some(of(&target.key())).filter(|path| path.trim() == path);
    path.ok_or_else(|| Failure::Final(target.other("OpenDAL takes no name with white space around it")))
}

/// The key itself. Fails for one that OpenDAL would mistake for another.
pub(crate) fn verbatim(target: Target<'_>) -> Result<String, Failure> {
    let key = Some(target.key()).filter(|key| key.trim() == key && !key.split('/').any(|part| matches!(part, "" | "." | "..")));
    let rule = "OpenDAL takes no name with white space around it, or with a part that is empty, `.` or `..`; use an `s3` URL";
    key.ok_or_else(|| Failure::Final(target.other(rule)))
}

/// The common beginning of the paths of all keys with this prefix.
pub(crate) fn of_prefix(prefix: &str) -> String {
    let mut path = of(prefix);
    if prefix.is_empty() || prefix.ends_with('/') {
        // The last part has not begun yet.
        path.pop();
    }
    path
}

/// The inverse of [`of`].
pub(crate) fn key(path: &str) -> String {
    path.split('/').map(|part| part.strip_prefix(MARK).unwrap_or(part)).collect::<Vec<_>>().join("/")
}
