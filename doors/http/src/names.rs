//! Finds files and directories by the names in a request.
//!
//! No symbolic link is followed, and `..` is no name, so no request leaves the directory in which it begins. Each lookup asks the cluster,
//! because clients of HTTP expect to find at one server what they have just written at another.

use farshore_client::{FsError, Volume};
use farshore_types::{Attr, ErrorKind, Ino, MAX_NAME, NewNode, NodeKind, SET_GID, Timestamp};
use std::time::{Duration, SystemTime};

/// The beginning of the names that the servers keep for themselves.
pub const OWN_PREFIX: &str = ".farshore-";
pub const FILE_MODE: u16 = 0o644;
pub const DIRECTORY_MODE: u16 = 0o755;
/// The end of the year 9999, after which HTTP has no dates.
const LAST_SECOND: i64 = 253_402_300_799;

/// The user and the group of what the servers create: those of this process.
pub fn owner() -> (u32, u32) {
    // SAFETY: neither call takes an argument or can fail.
    unsafe { (libc::geteuid(), libc::getegid()) }
}

/// Whether requests may see and use this name in this directory.
pub fn is_public(parent: Ino, name: &[u8]) -> bool {
    let is_name =
        (1..=MAX_NAME).contains(&name.len()) && !matches!(name, b"." | b"..") && !name.contains(&0) && !name.contains(&b'/');
    is_name && !name.starts_with(OWN_PREFIX.as_bytes()) && !(parent == Ino::ROOT && farshore_types::trash::is_reserved_name(name))
}

/// Whether the error says that a name, or the directory in which it was looked for, is not there.
pub fn is_missing(error: &FsError) -> bool {
    [ErrorKind::NotFound, ErrorKind::Stale, ErrorKind::NotDirectory].into_iter().any(|kind| error.is(kind))
}

/// What a directory has under any name.
pub async fn entry(volume: &Volume, parent: Ino, name: &[u8]) -> Result<Option<Attr>, FsError> {
    match volume.lookup_current(parent, name).await {
        Err(error) if is_missing(&error) => Ok(None),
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
    let mut found: Vec<Attr> = Vec::with_capacity(names.len());
    for name in names {
        match find(volume, found.last().map_or(top, |attr| attr.ino), name.as_ref()).await? {
            Some(attr) if attr.kind == NodeKind::Directory => found.push(attr),
            _ => break,
        }
    }
    Ok(found)
}

/// The directory at the end of these names.
pub async fn directory(volume: &Volume, top: Ino, names: &[impl AsRef<[u8]>]) -> Result<Option<Ino>, FsError> {
    let found = directories(volume, top, names).await?;
    Ok((found.len() == names.len()).then(|| found.last().map_or(top, |attr| attr.ino)))
}

/// Fails with [`ErrorKind::Exists`] if the name is taken.
pub async fn make_directory(volume: &Volume, parent: Ino, name: &[u8]) -> Result<Attr, FsError> {
    make_directory_copy(volume, parent, name, &[]).await
}

/// As [`make_directory`], for the entries of `sources`.
pub async fn make_directory_copy(volume: &Volume, parent: Ino, name: &[u8], sources: &[&Attr]) -> Result<Attr, FsError> {
    let (mode, (uid, gid)) = access_of_copy(volume, parent, DIRECTORY_MODE, sources).await?;
    volume.make(parent, name, NewNode::Directory, mode, uid, gid).await
}

/// The mode and the owner of a new copy in `directory`. It allows its group and others no more than each of its sources does (law 36).
pub(crate) async fn access_of_copy(
    volume: &Volume,
    directory: Ino,
    mut mode: u16,
    sources: &[&Attr],
) -> Result<(u16, (u32, u32)), FsError> {
    let (uid, mut gid) = owner();
    if !sources.is_empty() {
        gid = Some(volume.getattr(directory).await?).filter(|attr| attr.mode & SET_GID != 0).map_or(gid, |attr| attr.gid);
    }
    for source in sources {
        let allowed = source.mode_without_acl();
        let of_group = if source.gid == gid { allowed & 0o070 } else { (allowed & 0o007) << 3 };
        mode &= 0o700 | of_group | allowed & 0o007;
    }
    Ok((mode, (uid, gid)))
}

/// Finds a directory or makes it, and says whether this call has made it. Fails with [`ErrorKind::NotDirectory`] if something else has the name.
pub async fn ensure_directory(volume: &Volume, parent: Ino, name: &[u8]) -> Result<(Attr, bool), FsError> {
    loop {
        match entry(volume, parent, name).await? {
            Some(attr) if attr.kind == NodeKind::Directory => return Ok((attr, false)),
            Some(_) => return Err(FsError::refused(ErrorKind::NotDirectory, "make a directory")),
            None => match make_directory(volume, parent, name).await {
                Err(error) if error.is(ErrorKind::Exists) => {}
                made => return Ok((made?, true)),
            },
        }
    }
}

/// A file's time, moved into the years that HTTP can name.
pub fn system_time(time: Timestamp) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::new(time.secs.clamp(0, LAST_SECOND) as u64, time.nanos)
}
