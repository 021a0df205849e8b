//! The checks of a login's user that cannot wait until the library reaches the file.
//!
//! The library deletes the destination of a COPY or a MOVE first, sends the status of a listing before it lists, and takes a lock before it
//! looks at the file. All other checks are made where the file is used, on the inode that is used.

use crate::visit::Visit;
use farshore_client::FsError;
use farshore_client::internal::Use;
use farshore_server::names;
use farshore_types::{Attr, Ino, NodeKind};

impl Visit {
    /// The directory in which a path ends, if it exists, and what the path names. The top counts as its own directory.
    async fn look(&self, path: &[Vec<u8>]) -> Result<Option<(Ino, Option<Attr>)>, FsError> {
        let Some((name, above)) = path.split_last() else {
            return Ok(Some((Ino::ROOT, Some(self.volume.getattr(Ino::ROOT).await?))));
        };
        let Some(parent) = self.actor.directory(&self.volume, Ino::ROOT, above).await? else { return Ok(None) };
        Ok(Some((parent, names::find(&self.volume, parent, name).await?)))
    }

    /// Leaves it to the library to answer for what does not exist.
    pub async fn check_request(&self) -> Result<(), FsError> {
        let (actor, volume) = (&self.actor, &*self.volume);
        let found = if actor.is_checked() { self.look(&self.asked.target).await? } else { None };
        let Some((parent, target)) = found else { return Ok(()) };
        let is_directory = target.as_ref().is_some_and(|attr| attr.kind == NodeKind::Directory);
        let mut new_parent = None;
        if let Some(destination) = &self.asked.destination
            && let Some((directory, old)) = self.look(destination).await?
        {
            let old = old.filter(|_| self.asked.overwrites);
            if let Some(old) = &old {
                actor.check_replace(volume, directory, old).await?;
            }
            new_parent = Some((directory, old.is_some()));
        }
        match (self.asked.method.as_str(), &target) {
            ("LOCK", None) => actor.check_at(volume, parent, Use::Create).await,
            ("LOCK", Some(target)) => actor.check(volume, target, Use::Write).await,
            ("PROPPATCH", Some(target)) => actor.check(volume, target, Use::Describe).await,
            ("DELETE", Some(target)) => actor.check_at(volume, parent, Use::Remove(target)).await,
            ("GET" | "PROPFIND" | "COPY", Some(target)) if is_directory && self.asked.has_depth => {
                actor.check(volume, target, Use::List).await
            }
            ("COPY", Some(source)) => actor.check(volume, source, Use::Read).await,
            ("MOVE", Some(moved)) => match new_parent {
                Some((new_parent, replaces)) => self.check_rename(moved, (parent, new_parent), replaces).await,
                None => Ok(()),
            },
            _ => Ok(()),
        }
    }

    /// What replaces something gets that one's owner and mode, so only its own owner may move it there.
    pub async fn check_rename(&self, moved: &Attr, (parent, new_parent): (Ino, Ino), replaces: bool) -> Result<(), FsError> {
        let (actor, volume) = (&self.actor, &*self.volume);
        actor.check_at(volume, parent, Use::Remove(moved)).await?;
        actor.check_at(volume, new_parent, Use::Create).await?;
        if moved.kind == NodeKind::Directory && parent != new_parent {
            actor.check(volume, moved, Use::Write).await?;
        }
        if replaces { actor.check_owner(moved) } else { Ok(()) }
    }
}
