//! Clones a file or a tree of a volume, and explains why that has failed.

use crate::volume_error::with_quota;
use crate::{Error, volume_error};
use farshore_client::{FsError, FsErrorKind, Volume};
use farshore_types::{CloneProgress, Cloner, ErrorKind, Ino, counted};
use serde::Serialize;
use std::fmt;

/// A complete clone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Cloned {
    pub source: String,
    pub destination: String,
    /// The inode of the copy's top.
    pub ino: u64,
    /// Copied inodes of all kinds.
    pub inodes: u64,
    /// The sum of the copied files' lengths.
    pub bytes: u64,
}

impl fmt::Display for Cloned {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (inodes, bytes) = (counted(self.inodes, "inode"), counted(self.bytes, "byte"));
        writeln!(f, "cloned {} to {}: {inodes}, {bytes}", self.source, self.destination)
    }
}

/// Clones `source` as `name` in `parent`. Each comes with its path as it is to be shown.
pub async fn clone_tree(
    volume: &Volume,
    (source, from): (Ino, String),
    (parent, name, to): (Ino, &[u8], String),
    cloner: Cloner,
    report: impl FnMut(CloneProgress),
) -> Result<Cloned, Error> {
    let cloned = try_clone(volume, (source, &from), (parent, name, &to), cloner, report).await;
    cloned.map_err(|error| explained(volume, &from, &to, &error))
}

/// As [`clone_tree`], for a caller that decides by the kind of an error.
pub(crate) async fn try_clone(
    volume: &Volume,
    (source, from): (Ino, &str),
    (parent, name, to): (Ino, &[u8], &str),
    cloner: Cloner,
    mut report: impl FnMut(CloneProgress),
) -> Result<Cloned, FsError> {
    let (mut inodes, mut bytes) = (0, 0);
    let note = |progress: CloneProgress| {
        (inodes, bytes) = (progress.inodes, progress.bytes);
        report(progress);
    };
    let top = volume.clone_tree(source, (parent, name), cloner, note).await?;
    Ok(Cloned { source: from.to_owned(), destination: to.to_owned(), ino: top.ino.number(), inodes, bytes })
}

pub(crate) fn explained(volume: &Volume, from: &str, to: &str, error: &FsError) -> Error {
    if error.crosses_zones() {
        let fix = "use `farshore cp`, or `farshore snapshot restore --to` for a file of a snapshot";
        return Error::refused(format!("{from} was not cloned to {to}: neither directory can visit the other's zone"), fix);
    }
    let known = [
        (ErrorKind::Exists, "the destination exists", "name a path that does not exist yet"),
        (
            ErrorKind::TooManyLinks,
            "a file's data is shared 4,096 times already",
            "run `farshore upgrade`, which lifts that limit",
        ),
        (
            ErrorKind::Changed,
            "a large file was shortened or removed meanwhile, or the destination's quotas or tokens have changed",
            "repeat the command",
        ),
        (ErrorKind::Stale, "a directory was removed, or the cluster has given the clone up", "repeat the command"),
        (
            ErrorKind::QuotaExceeded,
            "the copy would exceed a quota",
            "`farshore quota list` shows the room of the destination and of the owners",
        ),
        (
            ErrorKind::NoSpace,
            "no space is left on the volume",
            "`farshore quota list` shows its quota, and `farshore status` its disks",
        ),
        (ErrorKind::Leased, "a mount keeps changes of the tree back", "see `farshore staged list --journals`, and repeat"),
        (ErrorKind::Denied, "the token or the permissions forbid it", "use a token that may write; --preserve needs read-write"),
    ];
    match known.into_iter().find(|(kind, ..)| error.is(*kind)) {
        Some((_, cause, fix)) => with_quota(Error::failed(format!("{from} was not cloned to {to}: {cause}"), fix), volume, error),
        None if error.kind == FsErrorKind::Unknown || error.is(ErrorKind::SessionLost) => Error::failed(
            format!("{to}: {error}"),
            "a clone appears whole or not at all, so repeat the command unless the destination exists",
        ),
        None => volume_error(to, error),
    }
}
