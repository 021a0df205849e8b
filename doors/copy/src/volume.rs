//! A directory of a volume as a store. A new file has no name until it is complete, so a sync that is killed leaves nothing.

use crate::content::is_hole;
use crate::entry::{is_own, split};
use crate::store::TOP;
use crate::walk::{self, Child, Identity, PAGE, Tree};
use crate::{Attributes, Content, Entry, Error, ErrorKind, Kind, Listing, Missing, Permissions, Reader, Scan, Store};
use async_trait::async_trait;
use bytes::Bytes;
use farshore_client::paths::{self, PathError};
use farshore_client::{FsError, SetAttr, Volume};
use farshore_control::Deployment;
use farshore_control::drafts::draft_name;
use farshore_server::{Draft, Expected, names};
use farshore_types::name::quoted;
use farshore_types::xattr::ACCESS_ACL;
use farshore_types::{Attr, DirEntry, ErrorKind as Refusal, Ino, NewNode, NodeKind, Query, RenameMode, TimeChange, Xattr};
use futures::TryStreamExt;
use std::ops::Range;
use std::sync::{Arc, OnceLock};

const LINK_MODE: u16 = 0o777;

#[derive(Clone)]
pub struct VolumeDirectory {
    pub(crate) volume: Arc<Volume>,
    name: Arc<str>,
    /// From the volume's root, with a slash at both ends.
    path: Arc<[u8]>,
    /// Unset while the directory does not exist.
    top: Arc<OnceLock<Ino>>,
    deployment: Option<Arc<Deployment>>,
    /// The volume's failovers before anything was written.
    failovers: u32,
}

impl VolumeDirectory {
    /// `path` has the names from the root of the volume `name`, none of which is `.` or `..`. The directory need not exist.
    pub fn new(volume: Arc<Volume>, name: &str, path: &[Vec<u8>]) -> VolumeDirectory {
        let path = path.iter().fold(b"/".to_vec(), |path, name| [&path[..], name, b"/"].concat());
        VolumeDirectory {
            failovers: volume.failovers(),
            volume,
            name: name.into(),
            path: path.into(),
            top: Arc::default(),
            deployment: None,
        }
    }

    /// With the volume's deployment, sources are deleted only when no failover can undo their copies.
    pub fn of_deployment(self, deployment: Deployment) -> VolumeDirectory {
        VolumeDirectory { deployment: Some(Arc::new(deployment)), ..self }
    }

    /// Returns when no failover can undo what was written (law 37). An error begins with `otherwise`.
    pub(crate) async fn wait_until_safe(&self, otherwise: &str) -> Result<(), Error> {
        let unsafe_yet = |why: String| Error::new(ErrorKind::General, format!("{otherwise}, because {why}"));
        if let Some(deployment) = &self.deployment {
            let waited = deployment.wait_until_safe(Some(&self.name), Some(self.failovers)).await;
            waited.map_err(|error| unsafe_yet(error.to_string()))?;
        }
        // Only an answer shows that the client has heard of all failovers.
        self.volume.session().query(Query::GetAttr { ino: Ino::ROOT }).await.map_err(|error| unsafe_yet(error.to_string()))?;
        if self.volume.failovers() != self.failovers {
            return Err(unsafe_yet("a failover may have undone the copies; repeat the command".to_owned()));
        }
        Ok(())
    }

    pub(crate) fn shown(&self, key: &[u8]) -> String {
        quoted(&[&self.place(), key].concat())
    }

    pub(crate) fn failed(&self, key: &[u8], error: &FsError) -> Error {
        let kind = if names::is_missing(error) {
            ErrorKind::Gone
        } else if error.is(Refusal::SessionLost) {
            ErrorKind::Again
        } else if error.is_general() || error.is(Refusal::QuotaExceeded) {
            ErrorKind::General
        } else {
            ErrorKind::Entry
        };
        Error::new(kind, format!("{}: {error}", self.shown(key)))
    }

    /// A new file without a name ends with its session, as in a failover. Another attempt makes another one.
    pub(crate) fn not_created(&self, key: &[u8], error: &FsError) -> Error {
        match self.failed(key, error) {
            _ if error.is(Refusal::NotDirectory) || error.is(Refusal::IsDirectory) => Error::in_the_way(&self.shown(key)),
            Error { message, .. } if error.is(Refusal::Unsupported) => {
                Error::new(ErrorKind::General, format!("{message}; the volume needs `farshore upgrade`"))
            }
            failed if failed.kind == ErrorKind::Gone || error.is(Refusal::Io) => Error { kind: ErrorKind::Again, ..failed },
            failed => failed,
        }
    }

    /// The directory that a key is in, and its name there. Follows no link, and does not enter the trash or the snapshots.
    pub(crate) async fn parent<'a>(&self, key: &'a [u8], creates: bool) -> Result<(Ino, &'a [u8]), FsError> {
        let (above, name) = split(key);
        let mut parent = *self.top.get().ok_or_else(|| FsError::refused(Refusal::NotFound, "find the directory"))?;
        let first = above.first().unwrap_or(&name);
        if !names::is_public(parent, first) && !is_own(first) {
            return Err(FsError::refused(Refusal::NotPermitted, "use a name that the volume keeps for itself"));
        }
        for step in above {
            parent = match self.volume.lookup(parent, step).await {
                Ok(attr) if attr.kind == NodeKind::Directory => attr.ino,
                Ok(_) => return Err(FsError::refused(Refusal::NotDirectory, "find a directory")),
                Err(error) if creates && error.is(Refusal::NotFound) => {
                    names::ensure_directory(&self.volume, parent, step).await?.0.ino
                }
                Err(error) => return Err(error),
            };
        }
        Ok((parent, name))
    }

    async fn find(&self, key: &[u8], follows_links: bool) -> Result<Attr, FsError> {
        if key == TOP {
            return self.resolve(&self.path).await;
        }
        if follows_links {
            return self.resolve(&[&self.path, key].concat()).await;
        }
        let (parent, name) = self.parent(key, false).await?;
        self.volume.lookup_current(parent, name).await
    }

    /// Follows links. An absolute one begins at the volume's root.
    async fn resolve(&self, path: &[u8]) -> Result<Attr, FsError> {
        paths::resolve(&self.volume, path, true).await.map_err(|error| match error {
            PathError::Volume { source, .. } => source,
            other => FsError::refused(Refusal::NotFound, other.to_string()),
        })
    }

    async fn create_top(&self) -> Result<Attr, FsError> {
        let (mut found, mut path) = (self.resolve(b"/").await?, Vec::new());
        for name in self.path.split(|byte| *byte == b'/').filter(|name| !name.is_empty()) {
            path = [&path[..], b"/", name].concat();
            found = match self.resolve(&path).await {
                Err(error) if error.is(Refusal::NotFound) => names::ensure_directory(&self.volume, found.ino, name).await?.0,
                resolved => resolved?,
            };
        }
        Ok(found)
    }
}

fn entry_of(key: Vec<u8>, attr: &Attr) -> Entry {
    let (kind, size) = match attr.kind {
        NodeKind::File => (Kind::File, attr.size),
        NodeKind::Directory => (Kind::Directory, 0),
        NodeKind::Symlink => (Kind::Link, 0),
        _ => (Kind::Special, 0),
    };
    let permissions = Some(Permissions { mode: attr.mode, uid: attr.uid, gid: attr.gid });
    Entry { key, kind, size, modified: attr.mtime, permissions, tag: None }
}

fn change_of(Attributes { modified, mode, owner }: Attributes) -> SetAttr {
    let (uid, gid) = owner.unzip();
    SetAttr { mode, uid, gid, mtime: modified.map(TimeChange::At), ..SetAttr::default() }
}

#[async_trait]
impl Store for VolumeDirectory {
    fn place(&self) -> Vec<u8> {
        // A snapshot may be copied to any place of its volume.
        let is_apart = self.path.split(|byte| *byte == b'/').nth(1).is_some_and(farshore_types::trash::is_reserved_name);
        [self.name.as_bytes(), b":", &self.path[usize::from(is_apart)..]].concat()
    }

    fn is_file_system(&self) -> bool {
        true
    }

    async fn prepare(&self, missing: Missing) -> Result<(), Error> {
        let found = if missing == Missing::Create { self.create_top().await } else { self.resolve(&self.path).await };
        let cause = match found {
            Err(error) if error.is(Refusal::NotFound) && missing == Missing::Accept => return Ok(()),
            Err(error) => error.to_string(),
            Ok(attr) if attr.kind != NodeKind::Directory => "each side of a sync is a directory, and this is none".to_owned(),
            Ok(attr) => {
                self.top.get_or_init(|| attr.ino);
                return Ok(());
            }
        };
        Err(Error::new(ErrorKind::General, format!("cannot open {}: {cause}", self.shown(b""))))
    }

    fn list(&self, scan: Scan) -> Listing {
        walk::list(self.clone(), scan)
    }

    async fn stat(&self, key: &[u8], follows_links: bool) -> Result<Option<Entry>, Error> {
        // The cache may not know yet that another client has changed the file.
        let current = async {
            match self.find(key, false).await {
                Ok(attr) if !follows_links || attr.kind != NodeKind::Symlink => Ok(attr),
                _ => self.find(key, follows_links).await,
            }
        };
        match current.await {
            Ok(attr) => Ok(((attr.kind == NodeKind::Directory) == key.ends_with(b"/")).then(|| entry_of(key.to_vec(), &attr))),
            Err(error) if names::is_missing(&error) => Ok(None),
            Err(error) => Err(self.failed(key, &error)),
        }
    }

    async fn open(&self, entry: &Entry, follows_links: bool) -> Result<Arc<dyn Reader>, Error> {
        let open = async { farshore_server::Reader::open(&self.volume, self.find(&entry.key, follows_links).await?.ino).await };
        let file = open.await.map_err(|error| self.failed(&entry.key, &error))?;
        Ok(Arc::new(OpenFile { store: self.clone(), entry: entry_of(entry.key.clone(), &file.attr), file }))
    }

    async fn read_link(&self, key: &[u8]) -> Result<Vec<u8>, Error> {
        async { self.volume.readlink(self.find(key, false).await?.ino).await }.await.map_err(|error| self.failed(key, &error))
    }

    async fn write(&self, key: &[u8], mut content: Content, attributes: Attributes) -> Result<(), Error> {
        let failed = |error| self.not_created(key, &error);
        let (parent, name) = self.parent(key, true).await.map_err(failed)?;
        let (mut draft, mut written) = (Draft::create(&self.volume, parent).await.map_err(failed)?, 0);
        while let Some(part) = content.parts.try_next().await? {
            if !is_hole(&part.data) {
                draft.write(part.offset, part.data.clone()).await.map_err(failed)?;
                written = part.offset + part.data.len() as u64;
            }
        }
        draft.commit().await.map_err(failed)?;
        if written < content.size {
            self.volume.truncate(draft.ino(), content.size).await.map_err(failed)?;
        }
        self.volume.setattr(draft.ino(), change_of(attributes)).await.map_err(failed)?;
        let published = match attributes.owner {
            Some(_) => draft.publish(parent, name, &Expected::Anything).await,
            None => draft.overwrite(parent, name, &Expected::Anything).await,
        };
        draft.close().await;
        published.map_err(failed)
    }

    async fn make_directory(&self, key: &[u8]) -> Result<(), Error> {
        self.parent(&[key, b"."].concat(), true).await.map(drop).map_err(|error| self.not_created(key, &error))
    }

    async fn make_link(&self, key: &[u8], target: &[u8], owner: Option<(u32, u32)>) -> Result<(), Error> {
        let make = async {
            let ((parent, name), (uid, gid)) = (self.parent(key, true).await?, owner.unwrap_or_else(names::owner));
            let (link, draft) = (NewNode::Symlink(target.to_vec()), draft_name().into_bytes());
            match self.volume.make(parent, name, link.clone(), LINK_MODE, uid, gid).await {
                Err(error) if error.is(Refusal::Exists) => {}
                made => return made.map(drop),
            }
            self.volume.make(parent, &draft, link, LINK_MODE, uid, gid).await?;
            let renamed = self.volume.rename(parent, &draft, parent, name, RenameMode::Replace).await;
            if renamed.is_err() {
                // If this fails too, a later sync sweeps it.
                let _ = self.volume.unlink(parent, &draft).await;
            }
            renamed
        };
        make.await.map_err(|error| self.not_created(key, &error))
    }

    async fn set_attributes(&self, key: &[u8], attributes: Attributes) -> Result<(), Error> {
        let change = async {
            let attr = self.find(key, false).await?;
            if attr.kind != if key.ends_with(b"/") { NodeKind::Directory } else { NodeKind::File } {
                return Err(FsError::refused(Refusal::NotFound, "change attributes"));
            }
            self.volume.setattr(attr.ino, change_of(attributes)).await
        };
        change.await.map(drop).map_err(|error| self.failed(key, &error))
    }

    async fn acl(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        let xattrs = async { self.volume.xattrs(&self.find(key, true).await?).await }.await;
        let xattrs = xattrs.map_err(|error| self.failed(key, &error))?;
        Ok(xattrs.iter().find(|xattr| xattr.name == ACCESS_ACL).map(|xattr| xattr.value.clone()))
    }

    async fn set_acl(&self, key: &[u8], acl: Option<Vec<u8>>) -> Result<(), Error> {
        let acl = Vec::from_iter(acl.map(|value| Xattr { name: ACCESS_ACL.to_vec(), value }));
        let set = async { self.volume.replace_xattrs(&self.find(key, false).await?, &acl, |name| name == ACCESS_ACL).await };
        set.await.map_err(|error| self.failed(key, &error))
    }

    async fn is_damaged(&self, key: &[u8]) -> Result<bool, Error> {
        if !self.volume.may_have_lost_blocks() {
            return Ok(false);
        }
        match async { self.volume.has_lost_blocks(self.find(key, false).await?.ino).await }.await {
            Err(error) if names::is_missing(&error) => Ok(true),
            looked => looked.map_err(|error| self.failed(key, &error)),
        }
    }

    fn may_have_lost_writes(&self) -> bool {
        self.volume.may_have_lost_writes(self.failovers)
    }

    async fn remove(&self, key: &[u8]) -> Result<bool, Error> {
        let remove = async {
            let (parent, name) = self.parent(key, false).await?;
            if key.ends_with(b"/") { self.volume.rmdir(parent, name).await } else { self.volume.unlink(parent, name).await }
        };
        match remove.await {
            Err(error) if error.is(Refusal::NotEmpty) => Ok(false),
            Err(error) if error.is(Refusal::NotDirectory) => Err(Error::behind_link(&self.shown(key))),
            Err(error) if !names::is_missing(&error) => Err(self.failed(key, &error)),
            _ => Ok(true),
        }
    }

    async fn persist(&self) -> Result<(), Error> {
        self.wait_until_safe("nothing was deleted from the source").await
    }
}

pub(crate) struct Cursor {
    ino: Ino,
    key: Vec<u8>,
    after: Option<Vec<u8>>,
    has_ended: bool,
}

impl Tree for VolumeDirectory {
    type Cursor = Cursor;

    async fn top(&self) -> Result<Option<(Cursor, Identity)>, Error> {
        Ok(self.top.get().map(|&ino| (Cursor { ino, key: vec![], after: None, has_ended: false }, (0, ino.0))))
    }

    async fn enter(&self, parent: &Cursor, child: &Child) -> Result<Cursor, Error> {
        Ok(Cursor {
            ino: Ino(child.identity.1),
            key: [&parent.key[..], &child.entry.key, b"/"].concat(),
            after: None,
            has_ended: false,
        })
    }

    async fn page(&self, cursor: &mut Cursor, follows_links: bool) -> Result<Option<Vec<Child>>, Error> {
        if cursor.has_ended {
            return Ok(None);
        }
        let page = self.volume.readdir(cursor.ino, cursor.after.take(), PAGE as u32).await;
        let (entries, more) = page.map_err(|error| self.failed(&cursor.key, &error))?;
        (cursor.after, cursor.has_ended) = (entries.last().map(|last| last.name.clone()), !more);
        let mut children = Vec::with_capacity(entries.len());
        for DirEntry { name, mut attr } in entries {
            let is_followed = follows_links && attr.kind == NodeKind::Symlink;
            if is_followed {
                let key = [&cursor.key[..], &name].concat();
                match self.find(&key, true).await {
                    Ok(found) => attr = found,
                    Err(error) if names::is_missing(&error) => {}
                    Err(error) => return Err(self.failed(&key, &error)),
                }
            }
            let entry = entry_of(name, &attr);
            let kind = if is_followed && entry.kind == Kind::Link { Kind::BrokenLink } else { entry.kind };
            children.push(Child { entry: Entry { kind, ..entry }, identity: (0, attr.ino.0), is_followed, changed: attr.ctime });
        }
        Ok(Some(children))
    }

    async fn sweep(&self, parent: &Cursor, name: &[u8]) {
        let _ = self.volume.unlink(parent.ino, name).await;
    }
}

struct OpenFile {
    store: VolumeDirectory,
    entry: Entry,
    file: farshore_server::Reader,
}

#[async_trait]
impl Reader for OpenFile {
    fn entry(&self) -> &Entry {
        &self.entry
    }

    async fn read(self: Arc<Self>, range: Range<u64>) -> Result<Bytes, Error> {
        let (volume, key) = (&self.store.volume, &self.entry.key);
        // The handle of an earlier session is stale, although its file is still there.
        let failed = |error| match self.store.failed(key, &error) {
            failed if failed.kind == ErrorKind::Gone => Error { kind: ErrorKind::Again, ..failed },
            failed => failed,
        };
        let (mut pieces, mut offset) = (Vec::new(), range.start);
        while offset < range.end {
            let length = (range.end - offset).try_into().unwrap_or(u32::MAX);
            let piece = volume.read(self.file.handle(), offset, length).await.map_err(failed)?;
            if piece.is_empty() {
                break;
            }
            offset += piece.len() as u64;
            pieces.push(piece);
        }
        let now = volume.getattr(self.file.attr.ino).await.map_err(failed)?;
        if offset < range.end || !self.entry.is_unchanged(&entry_of(vec![], &now)) {
            return Err(Error::changed(&self.store.shown(key)));
        }
        Ok(if pieces.len() == 1 { pieces.remove(0) } else { pieces.concat().into() })
    }
}
