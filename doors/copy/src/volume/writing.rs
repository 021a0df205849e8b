//! Makes the entries of a volume's directory, so that each appears whole.

use super::{VolumeDirectory, directory_mode};
use crate::limit::umask;
use crate::store::TOP;
use crate::{Attributes, Content, Error, Inherit, Limit};
use farshore_client::FsError;
use farshore_client::internal::copies::OWNER_BITS;
use farshore_control::internal::drafts::{Drafts, draft_name};
use farshore_server::{Draft, Expected, names};
use farshore_types::{ErrorKind as Refusal, Ino, InodeFlags, NewNode, NodeKind, RenameMode};
use futures::TryStreamExt;

const LINK_MODE: u16 = 0o777;

/// A temporary name in a directory. A command that is interrupted removes those that it has noted.
fn temporary(drafts: Option<&Drafts>, parent: Ino) -> Vec<u8> {
    let name = draft_name().into_bytes();
    drafts.inspect(|drafts| drafts.begin_there(parent, name.clone()));
    name
}

impl VolumeDirectory {
    pub(super) async fn write_file(
        &self,
        key: &[u8],
        content: Content,
        mut attributes: Attributes,
        inherit: Inherit,
    ) -> Result<(), Error> {
        let (failed, drafts) = (|error| self.not_created(key, &error), self.drafts());
        let (parent, name) = self.parent(key, true).await.map_err(failed)?;
        let aside = drafts.map(|_| temporary(drafts, parent));
        let written = async {
            let mut draft = match &aside {
                Some(aside) => {
                    let (uid, gid) = farshore_client::internal::process_owner();
                    let owner = if let Inherit::Owner(uid, old) = inherit { (uid, old.unwrap_or(gid)) } else { (uid, gid) };
                    let mode = attributes.closed_mode().unwrap_or(names::FILE_MODE);
                    // A file that keeps the ACL which it inherits also keeps the mode that this gives it.
                    attributes.change.mode.take_if(|_| attributes.replaces.is_none());
                    Draft::create_named(&self.volume, parent, aside, mode, owner).await
                }
                None => Draft::create(&self.volume, parent).await,
            }
            .map_err(failed)?;
            if let Inherit::Access(limit) = inherit {
                let created = &draft.created;
                let umask = if created.flags.has_any(InodeFlags::ACCESS_ACL) { 0 } else { umask() };
                attributes.change.mode.get_or_insert(created.mode & limit.with_group(created.gid) & !umask);
            }
            let published = async {
                let outcome = self.fill(key, &draft, content, &attributes).await?;
                let published = match inherit {
                    Inherit::Access(_) => draft.overwrite(parent, name, &Expected::Anything).await,
                    _ => draft.publish(parent, name, &Expected::Anything).await,
                };
                published.and(outcome).map_err(failed)
            };
            let published = published.await;
            draft.close().await;
            published
        };
        let written = written.await;
        drafts.zip(aside).inspect(|(drafts, aside)| drafts.end_there(parent, aside));
        written
    }

    /// The inner error is that of an extended attribute.
    async fn fill(
        &self,
        key: &[u8],
        draft: &Draft,
        mut content: Content,
        attributes: &Attributes,
    ) -> Result<Result<(), FsError>, Error> {
        let (failed, volume, mut attr) = (|error| self.not_created(key, &error), &self.volume, draft.created.clone());
        if attr.nlink > 0 && attr.flags.has_any(InodeFlags::ACCESS_ACL) {
            attributes.unfinished(false, attr.mode).give_to(volume, &attr).await.map_err(failed)?;
            attr = volume.getattr(attr.ino).await.map_err(failed)?;
        }
        let mut hole_to = None;
        while let Some(part) = content.parts.try_next().await? {
            hole_to = Some(part.offset).filter(|end| part.data.is_empty() && *end > 0);
            if !part.data.is_empty() {
                draft.write(part.offset, part.data.clone()).await.map_err(failed)?;
            }
        }
        if let Some(size) = hole_to {
            volume.truncate(attr.ino, size).await.map_err(failed)?;
        }
        let outcome = attributes.offer_to(volume, &attr).await.map_err(failed)?;
        draft.flush().await.map(|()| outcome).map_err(failed)
    }

    pub(super) async fn make_directory(&self, key: &[u8], attributes: &Attributes, limit: Limit) -> Result<(), FsError> {
        let mut made = Err(FsError::refused(Refusal::Exists, "make the top"));
        if key != TOP {
            let ((parent, name), (uid, gid)) = (self.parent(key, true).await?, farshore_client::internal::process_owner());
            let mode = match attributes.closed_mode() {
                Some(mode) => mode,
                None => directory_mode(&self.volume.getattr(parent).await?, limit),
            };
            made = self.volume.make(parent, name, NewNode::Directory, mode | OWNER_BITS, uid, gid).await;
        }
        let attr = match made {
            Err(error) if error.is(Refusal::Exists) => self.find(key, false).await?,
            made => made?,
        };
        if attr.kind != NodeKind::Directory {
            return Err(FsError::refused(Refusal::NotDirectory, "make a directory"));
        }
        self.remember(key, attr.ino);
        attributes.unfinished(true, attr.mode).give_to(&self.volume, &attr).await
    }

    /// Makes a symbolic link, a FIFO, a socket or a device. It gets its name at once if that is free.
    pub(super) async fn make_node(&self, key: &[u8], node: NewNode, attributes: &Attributes) -> Result<(), FsError> {
        let (volume, (parent, name)) = (&self.volume, self.parent(key, true).await?);
        let (uid, gid) =
            attributes.change.uid.zip(attributes.change.gid).unwrap_or_else(farshore_client::internal::process_owner);
        let mode = attributes.closed_mode().unwrap_or(LINK_MODE);
        let made = match volume.make(parent, name, node.clone(), mode, uid, gid).await {
            Err(error) if error.is(Refusal::Exists) => {
                let aside = temporary(self.drafts(), parent);
                let replace = async {
                    let made = volume.make(parent, &aside, node, mode, uid, gid).await?;
                    let renamed = volume.rename(parent, &aside, parent, name, RenameMode::Replace).await;
                    if renamed.is_err() {
                        // If this fails too, a later copy sweeps it.
                        let _ = volume.unlink(parent, &aside).await;
                    }
                    renamed.map(|()| made)
                };
                let replaced = replace.await;
                self.drafts().inspect(|drafts| drafts.end_there(parent, &aside));
                replaced?
            }
            made => made?,
        };
        attributes.give_to(volume, &made).await
    }
}
