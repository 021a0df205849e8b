//! The walk along a path, by which every door finds and makes directories.

use super::xattrs::Permissions;
use crate::error::FsError;
use crate::volume::Volume;
use farshore_macros::boxed;
use farshore_types::name::names_of;
use farshore_types::{Attr, ErrorKind, Ino, NewNode, NodeKind};

/// Symbolic links followed on one path, as in the kernel.
pub(crate) const LINKS_MAX: u32 = 40;

/// Which symbolic links a walk follows. An absolute link begins at the volume's root.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Links {
    /// None. `.` and `..` are names that no directory has, so the walk never leaves the directory in which it begins.
    #[default]
    Never,
    /// All but one at the end of the path.
    OnTheWay,
    All,
}

#[doc(hidden)]
#[derive(Clone, Copy, Debug, Default)]
pub struct Walk {
    pub links: Links,
    /// Whether each name is found by [`Volume::lookup_current`].
    pub is_current: bool,
    /// The mode, the owner and the group of the directories that are made for missing names. A link's target is never made.
    pub makes: Option<(u16, (u32, u32))>,
}

/// A name in a directory. It need not exist.
pub(crate) struct Entry {
    pub directory: Permissions,
    pub name: Vec<u8>,
}

pub(crate) enum WalkError {
    Volume(FsError),
    TooManyLinks,
    /// A directory on the way may not be searched.
    Denied,
}

impl From<FsError> for WalkError {
    fn from(error: FsError) -> WalkError {
        WalkError::Volume(error)
    }
}

/// How far a walk has come.
#[doc(hidden)]
pub struct Trail {
    top: Ino,
    /// The inodes on the way, in order. They begin with the top if links are followed.
    pub reached: Vec<Attr>,
    /// The names that lead to the last of them without a link, if the walk has begun at the root.
    pub names: Vec<Vec<u8>>,
    /// The directories that this walk has made.
    pub made: Vec<Attr>,
    /// The last name, if the walk has come to it and has checked permissions. `None` for the top, and for a path that ends in `..`.
    pub(crate) entry: Option<Entry>,
    pub(crate) stop: Option<WalkError>,
}

impl Trail {
    fn here(&self) -> Result<Ino, FsError> {
        match self.reached.last() {
            Some(attr) if attr.kind != NodeKind::Directory => Err(FsError::refused(ErrorKind::NotDirectory, "find a directory")),
            last => Ok(last.map_or(self.top, |attr| attr.ino)),
        }
    }

    /// The inode at the end of the path; `None` if that is the top, and the walk has not looked at it.
    pub fn end(&self) -> Result<Option<&Attr>, FsError> {
        match &self.stop {
            None => Ok(self.reached.last()),
            Some(WalkError::Volume(error)) => Err(error.clone()),
            Some(WalkError::TooManyLinks) => Err(FsError::refused(ErrorKind::NotFound, "follow a circle of symbolic links")),
            Some(WalkError::Denied) => Err(FsError::refused(ErrorKind::Denied, "search a directory")),
        }
    }

    /// The directory at the end of the path.
    pub fn directory(&self) -> Result<Ino, FsError> {
        self.end().and(self.here())
    }

    /// The directories on the way, as far as they exist.
    pub fn directories(mut self) -> Result<Vec<Attr>, FsError> {
        match self.end() {
            Err(error) if !error.is_missing() => return Err(error),
            _ => self.reached.retain(|attr| attr.kind == NodeKind::Directory),
        }
        Ok(self.reached)
    }
}

pub(crate) type MaySearch<'a> = &'a (dyn Fn(&Permissions) -> bool + Sync);

#[doc(hidden)]
impl Volume {
    /// Walks along `path` from the directory `top`.
    #[boxed]
    pub async fn walk(&self, top: Ino, path: &[u8], how: Walk) -> Trail {
        self.walk_for(top, path, how, None).await
    }

    /// As [`Volume::walk`], and looks only into directories that `may_search` allows.
    pub(crate) async fn walk_for(&self, top: Ino, path: &[u8], how: Walk, may_search: Option<MaySearch<'_>>) -> Trail {
        let mut trail = Trail { top, reached: Vec::new(), names: Vec::new(), made: Vec::new(), entry: None, stop: None };
        trail.stop = self.advance(&mut trail, path, how, may_search).await.err();
        trail
    }

    async fn advance(
        &self,
        trail: &mut Trail,
        path: &[u8],
        how: Walk,
        may_search: Option<MaySearch<'_>>,
    ) -> Result<(), WalkError> {
        let follows = how.links != Links::Never;
        let reversed = |path: &[u8], how: Walk| -> Vec<(Vec<u8>, Walk)> {
            names_of(path).rev().filter(|name| !follows || *name != b".").map(|name| (name.to_vec(), how)).collect()
        };
        let (mut remaining, mut links) = (reversed(path, how), 0);
        if follows {
            trail.reached.push(self.getattr(trail.top).await?);
        }
        while let Some((name, how)) = remaining.pop() {
            let (here, is_last, mut directory) = (trail.here()?, remaining.is_empty(), None);
            if let Some((may_search, attr)) = may_search.zip(trail.reached.last()) {
                directory = Some(Some(self.permissions(attr).await?).filter(may_search).ok_or(WalkError::Denied)?);
            }
            if follows && name == b".." {
                trail.reached.push(self.getattr(self.parent(here).await?).await?);
                trail.names.pop();
                continue;
            }
            match self.step(here, &name, how, &mut trail.made).await {
                Ok(link) if link.kind == NodeKind::Symlink && follows && (how.links == Links::All || !is_last) => {
                    links += 1;
                    if links > LINKS_MAX {
                        return Err(WalkError::TooManyLinks);
                    }
                    let target = self.readlink(link.ino).await?;
                    if target.starts_with(b"/") {
                        trail.reached.push(self.getattr(Ino::ROOT).await?);
                        trail.names.clear();
                    }
                    remaining.extend(reversed(&target, Walk { makes: None, ..how }));
                }
                found => {
                    trail.names.extend(found.is_ok().then(|| name.clone()));
                    trail.entry = directory.filter(|_| is_last).map(|directory| Entry { directory, name });
                    trail.reached.push(found?);
                }
            }
        }
        Ok(())
    }

    /// Finds a name, or makes it. Other clients may make it at the same time.
    async fn step(&self, parent: Ino, name: &[u8], mut how: Walk, made: &mut Vec<Attr>) -> Result<Attr, FsError> {
        loop {
            let found = if how.is_current { self.lookup_current(parent, name).await } else { self.lookup(parent, name).await };
            let is_free = found.as_ref().is_err_and(|error| error.is(ErrorKind::NotFound));
            let Some((mode, (uid, gid))) = how.makes.filter(|_| is_free) else { return found };
            match self.make(parent, name, NewNode::Directory, mode, uid, gid).await {
                Err(error) if error.is(ErrorKind::Exists) => how.is_current = true,
                new => return new.inspect(|attr| made.push(attr.clone())),
            }
        }
    }
}
