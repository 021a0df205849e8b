//! A directory of a volume as a store.
//!
//! For a sync, a new file has no name until it is complete, so a sync that is killed leaves nothing. For `cp` it has a temporary name, which
//! takes fewer commits in a new directory.

mod listing;
mod reading;
mod writing;

use crate::entry::{is_own, is_portable, names as names_of, split};
use crate::limit::umask;
use crate::store::TOP;
use crate::{
    Attributes, Content, Entry, Error, ErrorKind, Inherit, Kind, Limit, Listing, Missing, Permissions, Reader, Scan, Segments,
    Store, walk,
};
use async_trait::async_trait;
use farshore_client::internal::copies::OWNER_BITS;
use farshore_client::internal::paths::{Links, Walk};
use farshore_client::{FsError, Volume};
use farshore_control::Deployment;
use farshore_control::internal::drafts::{DRAFT, Drafts, is_abandoned};
use farshore_control::internal::{volume_error, with_quota};
use farshore_server::names;
use farshore_types::name::quoted;
use farshore_types::{Attr, ErrorKind as Refusal, Ino, InodeFlags, Locked, NewNode, NodeKind, Query, QueryReply, Xattr};
use reading::OpenFile;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, OnceLock};

/// Most directories whose inodes `cp` remembers. It finds the others again.
const REMEMBERED_MAX: usize = 256;
/// The names that one query reads in search of abandoned drafts.
const SWEPT_AT_ONCE: u32 = 64;

/// What a store has that `cp` writes to.
struct ForCp {
    drafts: Arc<Drafts>,
    /// The keys of the last directories that were used, the latest first. A sync looks again each time, because it outlasts failovers.
    directories: Mutex<VecDeque<(Vec<u8>, Ino)>>,
}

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
    for_cp: Option<Arc<ForCp>>,
    follows_unsafe_links: bool,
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
            for_cp: None,
            follows_unsafe_links: false,
        }
    }

    /// What was found at a path, as an [`Item`](crate::cp::Item) has it.
    pub fn found(volume: Arc<Volume>, name: &str, path: &[Vec<u8>], attr: &Attr) -> (VolumeDirectory, Entry) {
        let above = path.split_last().filter(|_| attr.kind != NodeKind::Directory);
        let (key, top) = above.map_or((TOP, path), |(last, above)| (last, above));
        let store = VolumeDirectory::new(volume, name, top);
        (VolumeDirectory { top: Arc::new(attr.ino.into()), ..store }, entry_of(key.to_vec(), attr))
    }

    /// The destination of a `cp`, which may use any name. It notes its unfinished files in `drafts`.
    pub fn for_cp(self, drafts: Arc<Drafts>) -> VolumeDirectory {
        VolumeDirectory { for_cp: Some(Arc::new(ForCp { drafts, directories: Mutex::default() })), ..self }
    }

    /// A read follows symbolic links wherever they lead in the volume.
    pub fn with_unsafe_links(self, follows_unsafe_links: bool) -> VolumeDirectory {
        VolumeDirectory { follows_unsafe_links, ..self }
    }

    fn drafts(&self) -> Option<&Drafts> {
        self.for_cp.as_ref().map(|it| &*it.drafts)
    }

    fn remember(&self, key: &[u8], directory: Ino) {
        if let Some(mut directories) = self.for_cp.as_ref().map(|it| it.directories.locked()) {
            directories.truncate(REMEMBERED_MAX - 1);
            directories.push_front((key.to_vec(), directory));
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
            let mut clusters = self.volume.record().present().filter(|region| region.cluster.is_some());
            if let Some(region) = clusters.find(|region| deployment.topology.clusters().all(|known| known.name != region.name)) {
                return Err(unsafe_yet(format!(
                    "the topology lacks the nodes of {}; use the present one, or a token",
                    region.name
                )));
            }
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
        quoted(&[self.name.as_bytes(), b":", &self.path, if key == TOP { b"" } else { key }].concat())
    }

    pub(crate) fn failed(&self, key: &[u8], error: &FsError) -> Error {
        let kind = if error.is_missing() {
            ErrorKind::Gone
        } else if error.is(Refusal::SessionLost) {
            ErrorKind::Again
        } else if error.is_general() || (error.is(Refusal::QuotaExceeded) && self.for_cp.is_none()) {
            ErrorKind::General
        } else {
            ErrorKind::Entry
        };
        Error::of(kind, with_quota(volume_error(&self.shown(key), error), &self.volume, error))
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

    /// The directory that a key is in, and its name there. Follows no link. A sync does not enter the trash or the snapshots.
    pub(crate) async fn parent<'a>(&self, key: &'a [u8], creates: bool) -> Result<(Ino, &'a [u8]), FsError> {
        let name = split(key).1;
        let above = &key[..key.len() - usize::from(key.ends_with(b"/")) - name.len()];
        let top = *self.top.get().ok_or_else(|| FsError::refused(Refusal::NotFound, "find the directory"))?;
        match &self.for_cp {
            Some(it) if let Some((_, known)) = it.directories.locked().iter().find(|(key, _)| key == above) => {
                return Ok((*known, name));
            }
            None if names_of(key).next().is_some_and(|first| !names::is_public(top, first) && !is_own(first)) => {
                return Err(FsError::refused(Refusal::NotPermitted, "use a name that the volume keeps for itself"));
            }
            _ => {}
        }
        let how = Walk { makes: making(names::DIRECTORY_MODE & !umask()).makes.filter(|_| creates), ..Walk::default() };
        let parent = self.volume.walk(top, above, how).await.directory()?;
        self.remember(above, parent);
        Ok((parent, name))
    }

    async fn find(&self, key: &[u8], follows_links: bool) -> Result<Attr, FsError> {
        if key == TOP {
            return self.resolve(&self.path).await;
        }
        if follows_links {
            let outside = || FsError::refused(Refusal::NotPermitted, "follow a link out of the source");
            return self.find_inside(key).await?.map(|(attr, _)| attr).ok_or_else(outside);
        }
        let (parent, name) = self.parent(key, false).await?;
        self.volume.lookup_current(parent, name).await
    }

    /// What the links in a key lead to, with its [target](Entry::target); `None` if that is outside, and they may not lead there.
    async fn find_inside(&self, key: &[u8]) -> Result<Option<(Attr, Option<Vec<u8>>)>, FsError> {
        let how = Walk { links: Links::All, ..Walk::default() };
        let trail = self.volume.walk(Ino::ROOT, &[&self.path, key].concat(), how).await;
        // `..` and an absolute link return to a directory that the walk has passed, so this ends as the path without links.
        let mut path = Vec::new();
        for attr in &trail.reached {
            path.truncate(path.iter().position(|above| *above == attr.ino).unwrap_or(path.len()));
            path.push(attr.ino);
        }
        let depth = path.iter().position(|ino| self.top.get() == Some(ino)).filter(|_| !self.follows_unsafe_links);
        let target = depth.and_then(|depth| trail.names.get(depth..)).map(|names| names.join(&b'/'));
        Ok(trail.end()?.filter(|_| self.follows_unsafe_links || target.is_some()).map(|attr| (attr.clone(), target)))
    }

    /// Follows links. An absolute one begins at the volume's root.
    async fn resolve(&self, path: &[u8]) -> Result<Attr, FsError> {
        self.follow(path, Walk::default()).await
    }

    /// Finds or makes the top, and the directories above it.
    async fn create(&self, limit: Limit) -> Result<Attr, FsError> {
        let above = self.follow(&split(&self.path).0.join(&b'/'), making(names::DIRECTORY_MODE & !umask())).await?;
        self.follow(&self.path, making(directory_mode(&above, limit))).await
    }

    async fn follow(&self, path: &[u8], how: Walk) -> Result<Attr, FsError> {
        let trail = self.volume.walk(Ino::ROOT, path, Walk { links: Links::All, ..how }).await;
        Ok(trail.end()?.expect("a walk that follows links looks at its top").clone())
    }
}

/// The walk that makes missing directories with this mode.
fn making(mode: u16) -> Walk {
    Walk { makes: Some((mode | OWNER_BITS, farshore_client::internal::process_owner())), is_current: true, ..Walk::default() }
}

/// The mode of a new directory in `parent`.
fn directory_mode(parent: &Attr, limit: Limit) -> u16 {
    let umask = if parent.flags.has_any(InodeFlags::DEFAULT_ACL) { 0 } else { umask() };
    names::DIRECTORY_MODE & limit.in_directory(parent.mode, parent.gid) & !umask
}

fn entry_of(key: Vec<u8>, attr: &Attr) -> Entry {
    let (kind, size) = match attr.kind {
        NodeKind::File => (Kind::File, attr.size),
        NodeKind::Directory => (Kind::Directory, 0),
        NodeKind::Symlink => (Kind::Link, 0),
        other => (Kind::Special(other, attr.rdev), 0),
    };
    let permissions = Some(Permissions { mode: attr.mode, uid: attr.uid, gid: attr.gid });
    let may_have_xattrs = attr.flags.has_any(InodeFlags::XATTRS);
    Entry {
        changed: attr.ctime,
        permissions,
        identity: (0, attr.ino.0),
        may_have_xattrs,
        ..Entry::new(key, kind, size, attr.mtime)
    }
}

#[async_trait]
impl Store for VolumeDirectory {
    fn place(&self) -> Vec<u8> {
        // A snapshot may be copied to any place of its volume.
        let is_apart = self.path.split(|byte| *byte == b'/').nth(1).is_some_and(farshore_types::trash::is_reserved_name);
        [self.name.as_bytes(), b":", &self.path[usize::from(is_apart)..]].concat()
    }

    fn begin_packs(&self) -> bool {
        self.volume.favour_large_packs()
    }

    fn is_file_system(&self) -> bool {
        true
    }

    async fn prepare(&self, missing: Missing) -> Result<(), Error> {
        let found = if let Missing::Create(limit) = missing { self.create(limit).await } else { self.resolve(&self.path).await };
        let cannot_open = |cause: &str| farshore_control::Error::failed(format!("cannot open {}: {cause}", self.shown(b"")), "");
        let failure = match found {
            Err(error) if error.is(Refusal::NotFound) && missing == Missing::Accept => return Ok(()),
            Err(error) => with_quota(cannot_open(&error.to_string()), &self.volume, &error),
            Ok(attr) if attr.kind != NodeKind::Directory => cannot_open("each side of a sync is a directory, and this is none"),
            Ok(attr) => {
                self.top.get_or_init(|| attr.ino);
                return Ok(());
            }
        };
        Err(Error::of(ErrorKind::General, failure))
    }

    fn list(&self, scan: Scan) -> Listing {
        walk::list(self.clone(), scan)
    }

    async fn stat(&self, key: &[u8], follows_links: bool) -> Result<Option<Entry>, Error> {
        // The cache may not know yet that another client has changed the file.
        let current = async {
            match self.find(key, false).await {
                Ok(attr) if attr.kind != NodeKind::Symlink => Ok(attr),
                _ if follows_links => self.find(key, true).await,
                found => found,
            }
        };
        match current.await {
            Ok(attr) => Ok(((attr.kind == NodeKind::Directory) == key.ends_with(b"/")).then(|| entry_of(key.to_vec(), &attr))),
            Err(error) if error.is_missing() => Ok(None),
            Err(error) => Err(self.failed(key, &error)),
        }
    }

    async fn open(&self, entry: &Entry, follows_links: bool) -> Result<Arc<dyn Reader>, Error> {
        let failed = |error| self.failed(&entry.key, &error);
        let found = self.find(entry.real_key(), follows_links && self.follows_unsafe_links).await.map_err(failed)?;
        if found.kind != NodeKind::File {
            return Err(Error::changed(&self.shown(&entry.key)));
        }
        let file = farshore_server::Reader::open(&self.volume, found.ino).await.map_err(failed)?;
        Ok(Arc::new(OpenFile { store: self.clone(), entry: entry_of(entry.key.clone(), &file.attr), file }))
    }

    fn read(&self, file: &Entry) -> Segments {
        reading::segments(self.clone(), file)
    }

    async fn read_link(&self, link: &Entry) -> Result<Vec<u8>, Error> {
        self.volume.readlink(Ino(link.identity.1)).await.map_err(|error| self.failed(link.own_key(), &error))
    }

    async fn xattrs(&self, entry: &Entry) -> Result<Vec<Xattr>, Error> {
        if !entry.may_have_xattrs {
            return Ok(Vec::new());
        }
        let all = async { self.volume.xattrs(&self.volume.getattr(Ino(entry.identity.1)).await?).await }.await;
        let all = all.map_err(|error| self.failed(entry.own_key(), &error))?;
        Ok(all.iter().filter(|xattr| is_portable(&xattr.name)).cloned().collect())
    }

    async fn write(&self, key: &[u8], content: Content, attributes: Attributes, inherit: Inherit) -> Result<(), Error> {
        self.write_file(key, content, attributes, inherit).await
    }

    async fn make(&self, key: &[u8], node: NewNode, attributes: Attributes, limit: Limit) -> Result<(), Error> {
        let made = match node {
            NewNode::Directory => self.make_directory(key, &attributes, limit).await,
            node => self.make_node(key, node, &attributes).await,
        };
        made.map_err(|error| self.not_created(key, &error))
    }

    async fn set_attributes(&self, key: &[u8], attributes: Attributes) -> Result<(), Error> {
        let change = async {
            let attr = self.find(key, false).await?;
            if attr.kind == NodeKind::Symlink || (attr.kind == NodeKind::Directory) != key.ends_with(b"/") {
                return Err(FsError::refused(Refusal::NotFound, "change attributes"));
            }
            attributes.give_to(&self.volume, &attr).await
        };
        change.await.map_err(|error| self.failed(key, &error))
    }

    async fn sweep(&self, directory: &[u8]) {
        let Ok(Attr { ino, .. }) = self.find(directory, false).await else { return };
        // Names are in byte order, so all drafts follow this one.
        let mut after = Some(DRAFT.into());
        // A listing by the volume would also wait for the zones of the subdirectories.
        while after.is_some()
            && let Ok(QueryReply::Entries { entries, more }) =
                self.volume.session().query(Query::ReadDir { ino, after: after.take(), limit: SWEPT_AT_ONCE }).await
        {
            let is_draft = |name: &[u8]| name.starts_with(DRAFT.as_bytes());
            for left in entries.iter().filter(|left| is_draft(&left.name) && is_abandoned(&left.name, left.attr.ctime)) {
                let _ = self.volume.unlink(ino, &left.name).await;
            }
            after = entries.last().filter(|last| more && is_draft(&last.name)).map(|last| last.name.clone());
        }
    }

    async fn is_damaged(&self, key: &[u8]) -> Result<bool, Error> {
        if !self.volume.may_have_lost_blocks() {
            return Ok(false);
        }
        match async { self.volume.has_lost_blocks(self.find(key, false).await?.ino).await }.await {
            Err(error) if error.is_missing() => Ok(true),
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
            Err(error) if !error.is_missing() => Err(self.failed(key, &error)),
            _ => Ok(true),
        }
    }

    async fn persist(&self) -> Result<(), Error> {
        self.wait_until_safe("nothing was deleted from the source").await
    }
}
