//! A new file that appears whole or not at all. Usually it has no name until it is complete, so it ends with a program that is killed.

use crate::names::{self, FILE_MODE, OWN_PREFIX};
use crate::reader::{Opened, Reader};
use crate::{Access, Actor};
use bytes::Bytes;
use farshore_client::internal::OpenFlags;
use farshore_client::internal::Use;
use farshore_client::{FsError, Volume};
use farshore_macros::boxed;
use farshore_types::{Attr, ErrorKind, Ino, NodeKind, RenameMode, XattrMode};
use futures::future::try_join_all;
use std::ops::Range;
use std::sync::Arc;

/// What a name must have for a draft to take it.
#[derive(Clone, Debug)]
pub enum Expected {
    Anything,
    Nothing,
    /// This inode, in this version.
    Version(Attr),
}

pub struct Draft {
    opened: Opened,
    /// Its attributes when it was created.
    pub created: Attr,
    /// A temporary name, from which a rename replaces the file that has the final one.
    aside: Option<(Ino, Vec<u8>)>,
    /// How many failovers the volume had when the file was begun.
    failovers: u32,
    actor: Actor,
}

impl Draft {
    /// The file inherits its group and its ACL from `directory`, and counts in that one's quotas.
    #[boxed]
    pub async fn create(volume: &Arc<Volume>, directory: Ino) -> Result<Draft, FsError> {
        Draft::create_as(volume, Actor::default(), directory, &[]).await
    }

    /// As [`Draft::create`], for an actor and the content of `sources`. The file allows its group and others no more than each of these does (law 36).
    #[boxed]
    pub async fn create_as(volume: &Arc<Volume>, actor: Actor, directory: Ino, sources: &[&Attr]) -> Result<Draft, FsError> {
        let (mode, owner) = (actor.new_mode(volume, directory, FILE_MODE, sources).await?, actor.owner());
        let failovers = volume.failovers();
        let (handle, created) = volume.create_unnamed(directory, mode, owner, OpenFlags::READ_WRITE).await?;
        Ok(Draft { opened: Opened { volume: volume.clone(), handle }, created, aside: None, failovers, actor })
    }

    /// A draft with a temporary name. It is published in place of [`Expected::Anything`].
    #[boxed]
    pub async fn create_named(
        volume: &Arc<Volume>,
        directory: Ino,
        name: &[u8],
        mode: u16,
        owner: (u32, u32),
    ) -> Result<Draft, FsError> {
        let failovers = volume.failovers();
        let (handle, created) = volume.create(directory, name, mode, owner, OpenFlags::READ_WRITE).await?;
        Ok(Draft {
            opened: Opened { volume: volume.clone(), handle },
            created,
            aside: Some((directory, name.to_vec())),
            failovers,
            actor: Actor::default(),
        })
    }

    pub fn ino(&self) -> Ino {
        self.opened.handle.ino()
    }

    #[boxed]
    pub async fn write(&self, offset: u64, data: Bytes) -> Result<(), FsError> {
        self.opened.volume.write_at(&self.opened.handle, offset, data).await.map(drop)
    }

    /// Puts bytes of another file at `offset`. They share their blocks with it, unless the volume cannot do that.
    #[boxed]
    pub async fn copy(&self, mut offset: u64, source: &Reader, mut range: Range<u64>) -> Result<(), FsError> {
        let (Opened { volume, handle }, mut may_share) = (&self.opened, true);
        while !range.is_empty() {
            let share = volume.share_range((source.handle(), range.start), (handle, offset), range.end - range.start);
            let shared = if may_share { share.await?.filter(|bytes| *bytes > 0) } else { None };
            may_share = shared.is_some();
            let bytes = match shared {
                Some(bytes) => bytes,
                None => {
                    let data = source.read(range.clone()).await?;
                    self.write(offset, data.clone()).await?;
                    data.len() as u64
                }
            };
            (range.start, offset) = (range.start + bytes, offset + bytes);
        }
        Ok(())
    }

    /// Commits the content, and the attributes that wait for it.
    pub async fn flush(&self) -> Result<(), FsError> {
        self.opened.volume.fsync(&self.opened.handle).await
    }

    /// As [`Draft::flush`], and returns the attributes that the file then has.
    #[boxed]
    pub async fn commit(&self) -> Result<Attr, FsError> {
        self.flush().await?;
        self.opened.volume.getattr(self.ino()).await
    }

    pub async fn set_xattrs(&self, xattrs: &[(impl AsRef<[u8]>, impl AsRef<[u8]>)]) -> Result<(), FsError> {
        let volume = &self.opened.volume;
        let sets: Vec<_> = xattrs
            .iter()
            .map(|(name, value)| volume.set_xattr(self.ino(), name.as_ref(), value.as_ref(), XattrMode::Set))
            .collect();
        try_join_all(sets).await.map(drop)
    }

    /// Gives the file the [`Access`] of the one that it replaces, or only the owner's part if its request is private.
    #[boxed]
    pub async fn inherit(&self, old: &Attr) -> Result<(), FsError> {
        let access = Access::of(&self.opened.volume, old).await?;
        let access = if self.actor.is_private { access.for_owner_alone() } else { access };
        access.give_to(&self.opened.volume, self.ino()).await
    }

    /// As [`Draft::publish`], and [inherits](Draft::inherit) from the file that has the name. Checks the actor's permissions.
    #[boxed]
    pub async fn overwrite(&mut self, parent: Ino, name: &[u8], expected: &Expected) -> Result<(), FsError> {
        self.actor.check_at(&self.opened.volume, parent, Use::Create).await?;
        let old = match expected {
            Expected::Nothing => None,
            Expected::Version(old) => Some(old.clone()),
            Expected::Anything => match self.publish(parent, name, &Expected::Nothing).await {
                Err(error) if error.is(ErrorKind::Changed) => names::entry(&self.opened.volume, parent, name).await?,
                published => return published,
            },
        };
        if let Some(old) = old {
            self.actor.check_replace(&self.opened.volume, parent, &old).await?;
            if old.kind == NodeKind::File {
                self.inherit(&old).await?;
            }
        }
        self.publish(parent, name, expected).await
    }

    /// Gives the file its name in one step. Fails with [`ErrorKind::Changed`] if the name does not have what is expected; the call can then
    /// be repeated. [`Draft::close`] must follow in any case.
    #[boxed]
    pub async fn publish(&mut self, parent: Ino, name: &[u8], expected: &Expected) -> Result<(), FsError> {
        self.vouch().await?;
        self.give_name(parent, name, expected).await?;
        self.vouch().await
    }

    async fn vouch(&self) -> Result<(), FsError> {
        self.opened.volume.vouch_for_draft(&self.opened.handle, self.failovers).await
    }

    async fn give_name(&mut self, parent: Ino, name: &[u8], expected: &Expected) -> Result<(), FsError> {
        let (volume, ino) = (self.opened.volume.clone(), self.ino());
        let mode = match expected {
            Expected::Version(Attr { ino, version, .. }) => RenameMode::ReplaceVersion { ino: *ino, version: *version },
            Expected::Anything if self.aside.is_some() => RenameMode::Replace,
            Expected::Anything | Expected::Nothing => match volume.link(ino, parent, name).await {
                Err(error) if error.is(ErrorKind::Exists) && matches!(expected, Expected::Anything) => RenameMode::Replace,
                Err(error) if error.is(ErrorKind::Exists) => return Err(FsError::refused(ErrorKind::Changed, error.context)),
                linked => return linked.map(drop),
            },
        };
        if volume.session().only_appends() {
            // It could not remove the second name either.
            return Err(FsError::refused(ErrorKind::Denied, "replace a file"));
        }
        if self.aside.is_none() {
            let aside = format!("{OWN_PREFIX}new-{:016x}", rand::random::<u64>()).into_bytes();
            volume.link(ino, parent, &aside).await?;
            self.aside = Some((parent, aside));
        }
        self.vouch().await?;
        let (directory, aside) = self.aside.as_ref().expect("it was just set");
        volume.rename(*directory, aside, parent, name, mode).await?;
        self.aside = None;
        Ok(())
    }

    /// Removes what a [`Draft::publish`] that has failed may have left.
    #[boxed]
    pub async fn close(mut self) {
        self.retract().await;
    }

    /// As [`Draft::close`], and the content can still be read.
    #[boxed]
    pub async fn retract(&mut self) {
        if let Some((directory, aside)) = self.aside.take()
            && let Err(error) = self.opened.volume.unlink(directory, &aside).await
        {
            tracing::warn!("an upload that was refused stays under a hidden name: {error}");
        }
    }
}
