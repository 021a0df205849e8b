//! Finds files and directories by the names in a request.
//!
//! No symbolic link is followed, and `..` is no name, so no request leaves the directory in which it begins. Each lookup asks the cluster,
//! because clients of HTTP expect to find at one server what they have just written at another.

use crate::actor::{Actor, OWNER_BITS};
use farshore_client::internal::paths::{Links, Walk};
use farshore_client::internal::{SetAttr, process_owner};
use farshore_client::{FsError, Volume};
use farshore_types::{Attr, ErrorKind, Ino, MAX_NAME, NodeKind, Timestamp};
use std::time::{Duration, SystemTime};

/// The beginning of the names that the servers keep for themselves.
pub const OWN_PREFIX: &str = ".farshore-";
pub const FILE_MODE: u16 = 0o644;
pub const DIRECTORY_MODE: u16 = 0o755;
const CURRENT: Walk = Walk { links: Links::Never, is_current: true, makes: None };
/// The end of the year 9999, after which HTTP has no dates.
const LAST_SECOND: i64 = 253_402_300_799;

/// Whether requests may see and use this name in this directory.
pub fn is_public(parent: Ino, name: &[u8]) -> bool {
    let is_name =
        (1..=MAX_NAME).contains(&name.len()) && !matches!(name, b"." | b"..") && !name.contains(&0) && !name.contains(&b'/');
    is_name && !name.starts_with(OWN_PREFIX.as_bytes()) && !(parent == Ino::ROOT && farshore_types::trash::is_reserved_name(name))
}

/// What a directory has under any name.
pub async fn entry(volume: &Volume, parent: Ino, name: &[u8]) -> Result<Option<Attr>, FsError> {
    match volume.lookup_current(parent, name).await {
        Err(error) if error.is_missing() => Ok(None),
        found => found.map(Some),
    }
}

/// The file or directory under a public name.
pub async fn find(volume: &Volume, parent: Ino, name: &[u8]) -> Result<Option<Attr>, FsError> {
    let found = if is_public(parent, name) { entry(volume, parent, name).await? } else { None };
    Ok(found.filter(|attr| matches!(attr.kind, NodeKind::File | NodeKind::Directory)))
}

/// The directories that these names lead through from `top`, as far as they exist.
pub async fn directories(volume: &Volume, top: Ino, names: &[impl AsRef<[u8]>]) -> Result<Vec<Attr>, FsError> {
    let above = std::iter::once(top).chain(std::iter::repeat(Ino(0)));
    let public = names.iter().map(AsRef::as_ref).zip(above).map_while(|(name, above)| is_public(above, name).then_some(name));
    let path = Vec::from_iter(public).join(&b'/');
    volume.walk(top, &path, CURRENT).await.directories()
}

/// The directory at the end of these names.
pub async fn directory(volume: &Volume, top: Ino, names: &[impl AsRef<[u8]>]) -> Result<Option<Ino>, FsError> {
    Ok(last_of(top, &directories(volume, top, names).await?, names.len()))
}

/// Where a path of so many names ends, if all its directories were found.
pub(crate) fn last_of(top: Ino, found: &[Attr], names: usize) -> Option<Ino> {
    (found.len() == names).then(|| found.last().map_or(top, |attr| attr.ino))
}

/// Finds or makes a directory in the root that the servers keep for themselves. What it holds tells of private files, so it is closed to
/// all users but the server's, also if one of them has made it first.
pub async fn own_directory(volume: &Volume, name: &[u8]) -> Result<Ino, FsError> {
    let (attr, _) = Actor::default().with_privacy(true).ensure_directory(volume, Ino::ROOT, name, &[]).await?;
    let (uid, _) = process_owner();
    if (attr.mode, attr.uid) != (OWNER_BITS, uid) {
        volume.setattr(attr.ino, SetAttr { mode: Some(OWNER_BITS), uid: Some(uid), ..SetAttr::default() }).await?;
    }
    Ok(attr.ino)
}

/// The walk that makes missing directories.
pub fn making() -> Walk {
    Walk { makes: Some((DIRECTORY_MODE, process_owner())), ..CURRENT }
}

/// Finds or makes the directory at a path below `top`. Fails with [`ErrorKind::NotDirectory`] if something else has one of its names.
pub async fn ensure_directory(volume: &Volume, top: Ino, path: &[u8]) -> Result<Attr, FsError> {
    let mut trail = volume.walk(top, path, making()).await;
    trail.directory()?;
    trail.reached.pop().ok_or_else(|| FsError::refused(ErrorKind::InvalidArgument, "make a directory without a name"))
}

/// A file's time, moved into the years that HTTP can name.
pub fn system_time(time: Timestamp) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::new(time.secs.clamp(0, LAST_SECOND) as u64, time.nanos)
}
