//! Operations on paths of a volume, for the commands that need no mount: `ls cat cp rm stat` on `VOLUME:/PATH`.
//!
//! Paths are bytes, and absolute on the volume. Symbolic links are followed, at most `LINKS_MAX`.

use crate::error::FsError;
use crate::volume::{LINKS_MAX, PAGE, Volume, WalkError};
use farshore_macros::boxed;
use farshore_types::name::quoted;
use farshore_types::{Attr, DirEntry, ErrorKind, Ino, NodeKind};
use futures::stream::{self, StreamExt};

pub use crate::volume::{Links, Walk};

/// Names that a recursive removal removes at once.
const REMOVALS_AT_ONCE: usize = 64;
/// A removal keeps the subdirectories of one page for each level. Below so many levels it lists [`DEEP_PAGE`] names at a time, so that a
/// level takes little memory. It moves nothing, because the trash records where each name was (law 40).
const SHALLOW_LEVELS: usize = 64;
const DEEP_PAGE: u32 = 64;
/// How often a directory is listed again because others have put names into it.
const PASSES_MAX: u32 = 8;

/// The extended attribute of a directory that a gateway has made for an object, and that goes with its last one.
pub const IMPLICIT: &str = "user.s3.implicit";

/// A path that could not be resolved or removed.
#[derive(Debug, thiserror::Error)]
pub enum PathError {
    #[error("{}: {source}", quoted(.path))]
    Volume { path: Vec<u8>, source: FsError },
    #[error("{}: more than {LINKS_MAX} symbolic links on the way", quoted(.path))]
    TooManyLinks { path: Vec<u8> },
    #[error("the root directory cannot be removed or replaced")]
    Root,
}

fn at(path: &[u8]) -> impl Fn(FsError) -> PathError + '_ {
    move |source| PathError::Volume { path: path.to_owned(), source }
}

fn refused(path: &[u8], kind: ErrorKind) -> PathError {
    at(path)(FsError::refused(kind, "resolve"))
}

/// Resolves `path` to an inode. Follows a symbolic link at its end only with `follow`.
#[boxed]
pub async fn resolve(volume: &Volume, path: &[u8], follow: bool) -> Result<Attr, PathError> {
    let trail = volume.walk(Ino::ROOT, path, following(follow)).await;
    match trail.stop {
        Some(WalkError::TooManyLinks) => Err(PathError::TooManyLinks { path: path.to_owned() }),
        _ => Ok(trail.end().map_err(at(path))?.expect("a walk that follows links looks at its top").clone()),
    }
}

/// The walk of the kernel, which follows a link at the end of the path only with `follow`.
pub(crate) fn following(follow: bool) -> Walk {
    Walk { links: if follow { Links::All } else { Links::OnTheWay }, ..Walk::default() }
}

/// Resolves the directory of the last part of `path`. Returns it with that part.
async fn resolve_parent(volume: &Volume, path: &[u8]) -> Result<(Attr, Vec<u8>), PathError> {
    let end = path.iter().rposition(|byte| *byte != b'/').map_or(0, |last| last + 1);
    let start = path[..end].iter().rposition(|byte| *byte == b'/').map_or(0, |slash| slash + 1);
    let name = &path[start..end];
    if name.is_empty() || name == b"." || name == b".." {
        return Err(PathError::Root);
    }
    let parent = resolve(volume, &path[..start], true).await?;
    if parent.kind != NodeKind::Directory {
        return Err(refused(path, ErrorKind::NotDirectory));
    }
    Ok((parent, name.to_vec()))
}

/// An event that [`remove`] reports while it works.
#[derive(Debug)]
pub enum Removal {
    /// A name was removed.
    Removed,
    /// A name could not be removed. The removal continues with the other names.
    Left(PathError),
}

/// Removes a name. With `recursive`, also removes a directory and everything below it, at any depth. Fails only if the error
/// concerns `path` itself or the whole volume; other errors go to `report`.
pub async fn remove(volume: &Volume, path: &[u8], recursive: bool, report: impl FnMut(Removal)) -> Result<(), PathError> {
    let (parent, name) = resolve_parent(volume, path).await?;
    let attr = volume.lookup(parent.ino, &name).await.map_err(at(path))?;
    let mut removing = Removing { volume, path, levels: vec![], report };
    if attr.kind != NodeKind::Directory {
        volume.unlink(parent.ino, &name).await.map_err(at(path))?;
        (removing.report)(Removal::Removed);
        return Ok(());
    }
    if !recursive {
        return Err(refused(path, ErrorKind::IsDirectory));
    }
    removing.levels.push(Level::new(parent.ino, name, attr.ino));
    removing.run().await
}

/// A directory on the way from the top of the removed tree to where the removal is.
struct Level {
    parent: Ino,
    name: Vec<u8>,
    ino: Ino,
    /// Subdirectories that were listed and not entered yet.
    directories: Vec<(Vec<u8>, Ino)>,
    /// The last name that was listed, and whether more follow.
    after: Option<Vec<u8>>,
    more: bool,
    /// Whether an entry of this directory could not be removed.
    has_leftovers: bool,
    passes: u32,
}

impl Level {
    fn new(parent: Ino, name: Vec<u8>, ino: Ino) -> Level {
        Level { parent, name, ino, directories: vec![], after: None, more: true, has_leftovers: false, passes: 1 }
    }
}

struct Removing<'a, T> {
    volume: &'a Volume,
    /// The path of the first level.
    path: &'a [u8],
    levels: Vec<Level>,
    report: T,
}

impl<T: FnMut(Removal)> Removing<'_, T> {
    async fn run(&mut self) -> Result<(), PathError> {
        while let Some(level) = self.levels.last_mut() {
            if let Some((name, ino)) = level.directories.pop() {
                let below = Level::new(level.ino, name, ino);
                self.levels.push(below);
            } else if level.more {
                self.remove_page().await?;
            } else {
                self.leave().await?;
            }
        }
        Ok(())
    }

    /// Removes the next entries of the current directory that are no directories.
    async fn remove_page(&mut self) -> Result<(), PathError> {
        let (volume, limit) = (self.volume, if self.levels.len() <= SHALLOW_LEVELS { PAGE } else { DEEP_PAGE });
        let level = self.here();
        let ino = level.ino;
        if level.after.is_none() && level.passes == 1 {
            volume.forget_listings(ino);
        }
        let page = volume.readdir(ino, level.after.take(), limit).await;
        let (entries, more) = match page {
            Ok(page) => page,
            Err(error) => {
                level.more = false;
                return self.failed(None, error);
            }
        };
        (level.after, level.more) = (entries.last().map(|entry| entry.name.clone()), more);
        let is_directory = |entry: &DirEntry| entry.attr.kind == NodeKind::Directory;
        let (directories, others): (Vec<_>, Vec<_>) = entries.into_iter().partition(is_directory);
        level.directories = directories.into_iter().map(|entry| (entry.name, entry.attr.ino)).collect();
        let removals = others.into_iter().map(|entry| async move {
            let done = volume.unlink(ino, &entry.name).await;
            (entry.name, done)
        });
        let mut removals = stream::iter(removals).buffer_unordered(REMOVALS_AT_ONCE);
        while let Some((name, done)) = removals.next().await {
            match done {
                Ok(()) => (self.report)(Removal::Removed),
                Err(error) => self.failed(Some(&name), error)?,
            }
        }
        Ok(())
    }

    /// Removes the current directory, which is empty unless something could not be removed or others have put names into it.
    async fn leave(&mut self) -> Result<(), PathError> {
        let level = self.here();
        if !level.has_leftovers {
            let (parent, name, passes) = (level.parent, level.name.clone(), level.passes);
            match self.volume.rmdir(parent, &name).await {
                Ok(()) => (self.report)(Removal::Removed),
                Err(error) if error.is(ErrorKind::NotEmpty) && passes < PASSES_MAX => {
                    let level = self.here();
                    (level.after, level.more, level.passes) = (None, true, passes + 1);
                    return Ok(());
                }
                Err(error) => self.failed(None, error)?,
            }
        }
        let has_leftovers = self.levels.pop().is_some_and(|level| level.has_leftovers);
        if let Some(above) = self.levels.last_mut() {
            above.has_leftovers |= has_leftovers;
        }
        Ok(())
    }

    fn here(&mut self) -> &mut Level {
        self.levels.last_mut().expect("the removal is in a directory until it ends")
    }

    /// Handles the error about the current directory, or about an entry of it. An entry that another program has already removed
    /// is no error.
    fn failed(&mut self, name: Option<&[u8]>, error: FsError) -> Result<(), PathError> {
        if error.is(ErrorKind::NotFound) || error.is(ErrorKind::Stale) {
            return Ok(());
        }
        let names = self.levels.iter().skip(1).map(|level| level.name.as_slice()).chain(name);
        let path = names.fold(self.path.to_vec(), |path, name| [&path, &b"/"[..], name].concat());
        let general = error.is_general();
        let error = PathError::Volume { path, source: error };
        if general {
            return Err(error);
        }
        self.here().has_leftovers = true;
        (self.report)(Removal::Left(error));
        Ok(())
    }
}
