//! Parses `VOLUME:/PATH`, and finds the inode at such a path. The path is bytes, as in the volume.

use super::{Failure, Tally};
use crate::error::CliError;
use farshore_client::Volume;
use farshore_client::internal::paths::{self, PathError, Removal};
use farshore_types::name::{names_of, quoted};
use farshore_types::{Attr, ErrorKind, Ino, NodeKind};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

/// A path in a volume; absolute, without `.`, `..` and empty parts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Remote {
    pub volume: String,
    pub parts: Vec<Vec<u8>>,
    /// Whether the path ended in a slash, so that it must name a directory.
    pub slash: bool,
}

impl Remote {
    /// `VOLUME:/PATH`.
    pub fn whole(&self) -> Vec<u8> {
        [self.volume.as_bytes(), b":", &self.inside()].concat()
    }

    /// The same, as it is to be shown.
    pub fn shown(&self) -> String {
        quoted(&self.whole())
    }

    /// The path inside the volume.
    pub fn inside(&self) -> Vec<u8> {
        [&b"/"[..], &self.parts.join(&b'/')].concat()
    }

    /// The path of `name` in this directory.
    pub fn join(&self, name: &[u8]) -> Remote {
        let mut parts = self.parts.clone();
        parts.push(name.to_owned());
        Remote { parts, slash: false, ..self.clone() }
    }
}

/// The volume and the path in it, if a word names a path in a volume and not one of this machine: `NAME:/...`, where NAME has no
/// slash.
fn split(word: &OsStr) -> Option<(&str, &[u8])> {
    let bytes = word.as_bytes();
    let colon = bytes.iter().position(|byte| *byte == b':')?;
    let volume = std::str::from_utf8(&bytes[..colon]).ok()?;
    let path = &bytes[colon + 1..];
    (!volume.is_empty() && !volume.contains('/') && path.starts_with(b"/")).then_some((volume, path))
}

pub fn is_remote(word: &OsStr) -> bool {
    split(word).is_some()
}

pub fn parse(word: &OsStr) -> Result<Remote, CliError> {
    let Some((volume, path)) = split(word) else {
        let what = format!("{} is no path in a volume", quoted(word.as_bytes()));
        return Err(CliError::usage(what, "write VOLUME:/PATH, for example demo:/home"));
    };
    let mut parts: Vec<Vec<u8>> = Vec::new();
    for part in names_of(path).filter(|part| *part != b".") {
        match part {
            b".." => drop(parts.pop()),
            part => parts.push(part.to_owned()),
        }
    }
    Ok(Remote { volume: volume.to_owned(), parts, slash: path.len() > 1 && path.ends_with(b"/") })
}

/// The inode at a path. Follows links on the way, but one at the end only if a slash follows it.
pub async fn resolve(volume: &Volume, path: &Remote) -> Result<Attr, Failure> {
    walk(volume, path, path.slash).await
}

/// Like [`resolve`], but also follows a link at the end.
pub async fn resolve_followed(volume: &Volume, path: &Remote) -> Result<Attr, Failure> {
    walk(volume, path, true).await
}

async fn walk(volume: &Volume, path: &Remote, follow_last: bool) -> Result<Attr, Failure> {
    let attr = paths::resolve(volume, &path.inside(), follow_last).await?;
    if path.slash && attr.kind != NodeKind::Directory {
        return Err(CliError::failed(format!("{} is not a directory", path.shown()), "remove the slash at its end").into());
    }
    Ok(attr)
}

/// Removes a name, and with `recursive` the tree below it. An entry that cannot be removed counts as left out.
pub async fn remove(volume: &Volume, path: &Remote, recursive: bool, tally: &Tally) -> Result<(), CliError> {
    let on_removal = |removal| match removal {
        Removal::Removed => {
            tally.add(0);
            tally.progress.advance(1);
        }
        // `paths::remove` returns an error that concerns all entries, instead of passing it to this callback.
        Removal::Left(error) => drop(tally.leave_out(Failure { general: false, ..Failure::from(error) })),
    };
    match paths::remove(volume, &path.inside(), recursive, on_removal).await {
        Err(PathError::Volume { source, .. }) if source.is(ErrorKind::IsDirectory) && !recursive => {
            tally.leave_out(CliError::failed(format!("{} is a directory", path.shown()), "remove it with -r"))
        }
        other => other.or_else(|error| tally.leave_out(error)),
    }
}

/// The directory that a path is in, that one's inode, and the path's name there.
pub async fn parent_of(volume: &Volume, path: &Remote) -> Result<(Remote, Ino, Vec<u8>), CliError> {
    let Some((name, parts)) = path.parts.split_last() else {
        return Err(CliError::usage(format!("{} is the root itself", path.shown()), "name something below it"));
    };
    let parent = Remote { parts: parts.to_vec(), slash: true, ..path.clone() };
    let ino = resolve_followed(volume, &parent).await?.ino;
    Ok((parent, ino, name.clone()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(word: &str) -> Result<Remote, CliError> {
        parse(OsStr::new(word))
    }

    #[test]
    fn remote_paths_are_distinguished_from_local_ones() {
        for remote in ["demo:/", "demo:/a/b", "d:/x:y"] {
            assert!(is_remote(OsStr::new(remote)), "{remote}");
        }
        for local in ["a", "/a:/b", "./demo:/x", ":/x", "demo:x", "-"] {
            assert!(!is_remote(OsStr::new(local)), "{local}");
            assert_eq!(parsed(local).unwrap_err().exit, 2);
        }
    }

    #[test]
    fn paths_are_made_plain() {
        let path = parsed("demo:/a//b/./../c/").unwrap();
        assert_eq!((path.shown().as_str(), path.slash), ("demo:/a/c", true));
        assert_eq!(parsed("demo:/../..").unwrap().parts, Vec::<Vec<u8>>::new());
        assert_eq!(parsed("demo:/").unwrap().inside(), b"/");
        assert!(!parsed("demo:/").unwrap().slash);
        assert_eq!(path.join(b"x").shown(), "demo:/a/c/x");
    }

    #[test]
    fn a_path_is_bytes() {
        let path = parse(OsStr::from_bytes(b"demo:/caf\xe9/\x1b")).unwrap();
        assert_eq!(path.parts, [b"caf\xe9".to_vec(), vec![0x1b]]);
        assert_eq!(path.inside(), b"/caf\xe9/\x1b");
        assert!(!path.shown().contains('\u{1b}'));
    }
}
