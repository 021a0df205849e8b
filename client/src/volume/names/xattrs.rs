//! Extended attributes, ACLs, and the flags that protect an inode.
//!
//! An inode's flags say which kinds of extended attributes it has, so the client asks for none that it lacks. One query brings all of
//! them, and they are cached with the inode's version. So they are as new as the [`Attr`] that the caller has.

use super::attributes::commit;
use super::entries::unexpected;
use crate::error::FsError;
use crate::volume::Volume;
use farshore_macros::boxed;
use farshore_types::xattr::{ACCESS_ACL, IMPORT_XATTR, MAX_XATTR_VALUE, Namespace};
use farshore_types::{Acl, Attr, ErrorKind, Ino, InodeFlags, LogIndex, Op, Query, QueryReply, Xattr, XattrMode};
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use std::ops::Deref;
use std::sync::Arc;

/// Most bytes of cached attributes. At the limit those that were used least are dropped.
const CACHED_BYTES_MAX: u64 = 32 << 20;
/// About how many bytes an attribute or an inode takes in the cache, besides names and values.
const OVERHEAD_BYTES: usize = 64;
/// The number of inodes for which the cache is laid out.
const USUAL_INODES: usize = 4096;

/// The history of the volume (law 9), and an inode.
type Key = (u64, Ino);
/// A version of an inode, and its attributes.
type Versioned = (LogIndex, Arc<[Xattr]>);

#[derive(Clone)]
struct ByBytes;

impl Weighter<Key, Versioned> for ByBytes {
    fn weight(&self, _: &Key, (_, xattrs): &Versioned) -> u64 {
        xattrs.iter().fold(OVERHEAD_BYTES, |sum, xattr| sum + OVERHEAD_BYTES + xattr.name.len() + xattr.value.len()) as u64
    }
}

pub(in crate::volume) struct CachedXattrs(Cache<Key, Versioned, ByBytes>);

impl Default for CachedXattrs {
    fn default() -> CachedXattrs {
        CachedXattrs(Cache::with_weighter(USUAL_INODES, CACHED_BYTES_MAX, ByBytes))
    }
}

/// All that decides who may use an inode. It dereferences to the inode's attributes.
#[derive(Clone, Debug)]
pub(crate) struct Permissions {
    attr: Attr,
    pub acl: Option<Acl>,
}

#[cfg(feature = "fuse")]
impl Permissions {
    pub fn new(attr: Attr, acl: Option<Acl>) -> Permissions {
        Permissions { attr, acl }
    }
}

impl Deref for Permissions {
    type Target = Attr;

    fn deref(&self) -> &Attr {
        &self.attr
    }
}

#[doc(hidden)]
impl Volume {
    /// All extended attributes of an inode, in byte order of names. They are at least as new as `attr`.
    #[boxed]
    pub async fn xattrs(&self, attr: &Attr) -> Result<Arc<[Xattr]>, FsError> {
        if attr.flags.has_any(InodeFlags::XATTRS) { self.xattrs_since(attr.ino, attr.version).await } else { Ok(Arc::default()) }
    }

    /// The value of an extended attribute, if the inode has it. It is at least as new as `attr`.
    #[boxed]
    pub async fn xattr(&self, attr: &Attr, name: &[u8]) -> Result<Option<Vec<u8>>, FsError> {
        if !attr.flags.has_any(InodeFlags::of_xattr(name)) {
            return Ok(None);
        }
        Ok(self.xattrs(attr).await?.iter().find(|xattr| xattr.name == name).map(|xattr| xattr.value.clone()))
    }

    /// The extended attributes of this version of an inode, or of a later one.
    pub(crate) async fn xattrs_since(&self, ino: Ino, version: LogIndex) -> Result<Arc<[Xattr]>, FsError> {
        let key = (self.session.history(), ino);
        if let Some((_, xattrs)) = self.xattrs.0.get(&key).filter(|(cached, _)| *cached >= version) {
            return Ok(xattrs);
        }
        let context = || format!("extended attributes of {ino}");
        match self.ask(Query::Xattrs { ino }, context).await? {
            QueryReply::Xattrs { version, xattrs } => {
                let xattrs: Arc<[Xattr]> = xattrs.into();
                self.xattrs.0.insert(key, (version, xattrs.clone()));
                Ok(xattrs)
            }
            other => Err(unexpected(&other, context())),
        }
    }

    pub(crate) async fn permissions(&self, attr: &Attr) -> Result<Permissions, FsError> {
        let invalid = || FsError::io(format!("the ACL of {} is invalid", attr.ino));
        let acl = self.xattr(attr, ACCESS_ACL).await?.map(|value| Acl::parse(&value).ok_or_else(invalid)).transpose()?;
        Ok(Permissions { attr: attr.clone(), acl })
    }

    /// Sets an extended attribute. An access ACL also sets the mode.
    #[boxed]
    pub async fn set_xattr(&self, ino: Ino, name: &[u8], value: &[u8], mode: XattrMode) -> Result<Attr, FsError> {
        self.change_xattr(ino, (name, Some(value)), mode, false, None).await
    }

    /// Removes an extended attribute. Fails with [`ErrorKind::NoXattr`] if the inode lacks it, unless it is an ACL.
    #[boxed]
    pub async fn remove_xattr(&self, ino: Ino, name: &[u8]) -> Result<Attr, FsError> {
        self.change_xattr(ino, (name, None), XattrMode::Set, false, None).await
    }

    /// Gives an inode these extended attributes, and removes those others for which `is_replaced` holds.
    #[boxed]
    pub async fn replace_xattrs(&self, attr: &Attr, wanted: &[Xattr], is_replaced: fn(&[u8]) -> bool) -> Result<(), FsError> {
        let present = self.xattrs(attr).await?;
        for old in present.iter() {
            if is_replaced(&old.name) && !wanted.iter().any(|new| new.name == old.name) {
                self.remove_xattr(attr.ino, &old.name).await?;
            }
        }
        for new in wanted {
            if !present.contains(new) {
                self.set_xattr(attr.ino, &new.name, &new.value, XattrMode::Set).await?;
            }
        }
        Ok(())
    }

    /// The arguments are those of [`Op::SetXattr`] and [`Volume::change_attr_as`].
    pub(crate) async fn change_xattr(
        &self,
        ino: Ino,
        (name, value): (&[u8], Option<&[u8]>),
        mode: XattrMode,
        clear_set_gid: bool,
        owner: Option<u32>,
    ) -> Result<Attr, FsError> {
        let context = || format!("change the extended attribute {} of {ino}", farshore_types::name::quoted(name));
        if name != IMPORT_XATTR {
            Namespace::of(name).map_err(|kind| FsError::refused(kind, context()))?;
        }
        if value.is_some_and(|value| value.len() > MAX_XATTR_VALUE) {
            return Err(FsError::refused(ErrorKind::XattrTooLarge, context()));
        }
        let op = Op::SetXattr { ino, name: name.to_vec(), value: value.map(<[u8]>::to_vec), mode, clear_set_gid };
        self.change_committed(ino, op, owner, context).await
    }

    /// Replaces the immutable and the append-only flag of a file or a directory.
    #[boxed]
    pub async fn set_flags(&self, ino: Ino, flags: InodeFlags) -> Result<Attr, FsError> {
        self.change_committed(ino, Op::SetFlags { ino, flags }, None, || format!("set the flags of {ino}")).await
    }

    /// Commits earlier changes of the inode first. A later commit would clear new capabilities, change a new ACL, or fail at a new flag.
    async fn change_committed(
        &self,
        ino: Ino,
        op: Op,
        owner: Option<u32>,
        context: impl Fn() -> String,
    ) -> Result<Attr, FsError> {
        self.writable(&context)?;
        if let Some(inode) = self.open.get(ino) {
            commit(&inode, &self.session).await?;
        }
        self.change_attr_as(op, owner, context).await
    }
}
