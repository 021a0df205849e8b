//! The trait that each side of a sync implements.

use crate::{Content, Entry, Error, Permissions, Selection};
use async_trait::async_trait;
use bytes::Bytes;
use farshore_objects::Verifier;
use farshore_types::Timestamp;
use futures::stream::BoxStream;
use std::ops::Range;
use std::sync::Arc;

/// Entries in the byte order of their keys. After an error that is not general, it goes on behind what could not be listed.
pub type Listing = BoxStream<'static, Result<Entry, Error>>;

/// The key by which [`Store::stat`] and [`Store::set_attributes`] of a file system reach its top directory.
pub(crate) const TOP: &[u8] = b"./";

/// What to do if a store's top directory does not exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Missing {
    Refuse,
    Create,
    /// List nothing.
    Accept,
}

#[derive(Clone, Debug)]
pub struct Scan {
    /// A listing may leave out what this does not select.
    pub selection: Arc<Selection>,
    pub follows_links: bool,
    /// Whether the listing removes the unfinished files and uploads of commands that were killed.
    pub sweeps: bool,
}

/// What a file system gives to a new entry. A bucket keeps none of it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Attributes {
    pub modified: Option<Timestamp>,
    pub mode: Option<u16>,
    pub owner: Option<(u32, u32)>,
}

impl Attributes {
    pub(crate) fn of(permissions: Option<Permissions>) -> Attributes {
        Attributes { modified: None, mode: permissions.map(|it| it.mode), owner: permissions.map(|it| (it.uid, it.gid)) }
    }
}

/// One version of a file or an object.
#[async_trait]
pub trait Reader: Send + Sync {
    fn entry(&self) -> &Entry;

    /// Whether a read costs no round trip.
    fn is_local(&self) -> bool {
        false
    }

    /// Exactly these bytes. Fails if the content has changed.
    async fn read(self: Arc<Self>, range: Range<u64>) -> Result<Bytes, Error>;

    /// Begins a comparison with the store's checksum of the whole content; `None` if it has none, or if reads are verified anyway.
    async fn verifier(&self) -> Result<Option<Verifier>, Error> {
        Ok(None)
    }

    /// Fails unless the verifier has taken the content.
    async fn verify(&self, _: Verifier) -> Result<(), Error> {
        Ok(())
    }
}

/// A tree of files or objects. No change follows a symbolic link, and each creates the directories above its key. The caller checks keys.
#[async_trait]
pub trait Store: Send + Sync {
    /// Where the store is, with a slash at the end. Two stores overlap if one's place begins with the other's.
    fn place(&self) -> Vec<u8>;

    /// Whether it has real directories, symbolic links and permissions.
    fn is_file_system(&self) -> bool;

    /// Comes before all of the following calls.
    async fn prepare(&self, missing: Missing) -> Result<(), Error>;

    fn list(&self, scan: Scan) -> Listing;

    async fn stat(&self, key: &[u8], follows_links: bool) -> Result<Option<Entry>, Error>;

    async fn open(&self, entry: &Entry, follows_links: bool) -> Result<Arc<dyn Reader>, Error>;

    async fn read_link(&self, key: &[u8]) -> Result<Vec<u8>, Error>;

    /// The key gets the whole content, or keeps what it had.
    async fn write(&self, key: &[u8], content: Content, attributes: Attributes) -> Result<(), Error>;

    async fn make_directory(&self, key: &[u8]) -> Result<(), Error>;

    /// Replaces a file or a link.
    async fn make_link(&self, key: &[u8], target: &[u8], owner: Option<(u32, u32)>) -> Result<(), Error>;

    async fn set_attributes(&self, key: &[u8], attributes: Attributes) -> Result<(), Error>;

    /// The access ACL of a file or a directory, as Linux stores it.
    async fn acl(&self, _key: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        Ok(None)
    }

    /// Sets the access ACL, and with it the permission bits, or removes it.
    async fn set_acl(&self, _key: &[u8], _acl: Option<Vec<u8>>) -> Result<(), Error> {
        Ok(())
    }

    /// Whether a file is known to have lost some of its content (law 35).
    async fn is_damaged(&self, _key: &[u8]) -> Result<bool, Error> {
        Ok(false)
    }

    /// Whether a change may be undone although it has succeeded, as on a mount with write-back (law 38).
    fn may_undo(&self) -> bool {
        false
    }

    /// Whether a failover since the store was opened may have undone or damaged what was written (law 35).
    fn may_have_lost_writes(&self) -> bool {
        false
    }

    /// Says whether the entry is gone now. A directory that is not empty stays.
    async fn remove(&self, key: &[u8]) -> Result<bool, Error>;

    /// Returns when all that was written would survive a loss of power, or of a region.
    async fn persist(&self) -> Result<(), Error> {
        Ok(())
    }
}
