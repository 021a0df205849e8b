//! The trait that each side of a copy implements.

use crate::{Attributes, Content, Entry, Error, ErrorKind, Limit, Selection};
use async_trait::async_trait;
use bytes::Bytes;
use farshore_objects::Verifier;
use farshore_types::{NewNode, Xattr};
use futures::stream::{self, BoxStream, StreamExt};
use std::ops::Range;
use std::sync::Arc;

/// Entries in the byte order of their keys. After an error that is not general, it goes on behind what could not be listed.
pub type Listing = BoxStream<'static, Result<Entry, Error>>;

/// A file's data with its offsets, in order. The gaps are holes, and a file that ends in one ends in a segment without data.
pub type Segments = BoxStream<'static, Result<(u64, Bytes), Error>>;

/// Most bytes of a segment.
pub(crate) const SEGMENT_BYTES: u64 = 4 << 20;

/// The key by which [`Store::stat`] and [`Store::set_attributes`] of a file system reach its top directory.
pub(crate) const TOP: &[u8] = b"./";

/// What to do if a store's top directory does not exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Missing {
    Refuse,
    Create(Limit),
    /// List nothing.
    Accept,
}

#[derive(Clone, Debug)]
pub struct Scan {
    /// A listing may leave out what this does not select.
    pub selection: Arc<Selection>,
    pub follows_links: bool,
    pub own_names: OwnNames,
    pub markers: Markers,
}

/// What a bucket's listing does with the empty objects by which other programs mark directories: `NAME_$folder$`, a blob with
/// `hdi_isfolder`, and `NAME` beside `NAME/…`. One whose key ends in a slash is always a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Markers {
    /// They are objects like others, as they must be for another bucket.
    Objects,
    Hidden,
    Directories,
}

/// What a listing does with the names that Farshore keeps for itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OwnNames {
    Hide,
    /// Hide them, and remove the unfinished files of commands that were killed. Their uploads may be resumed until [`Store::sweep`].
    Sweep,
    Show,
}

/// What a file takes from the one that it replaces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Inherit {
    Nothing,
    /// This owner, and perhaps this group, as far as the user may give them.
    Owner(u32, Option<u32>),
    /// Its owner, its group and its ACL (law 36). The attributes have its mode. A file that replaces none stays within the limit.
    Access(Limit),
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

/// A tree of files or objects. No change follows a symbolic link, and each creates the directories above its key. A read follows none out
/// of the tree, unless the store was made to. The caller checks keys.
#[async_trait]
pub trait Store: Send + Sync {
    /// Where the store is, with a slash at the end. Two stores overlap if one's place begins with the other's.
    fn place(&self) -> Vec<u8>;

    /// Whether it has real directories, symbolic links and permissions.
    fn is_file_system(&self) -> bool;

    /// Prepares for many small files at a time. Returns whether these will share objects.
    fn begin_packs(&self) -> bool {
        false
    }

    /// Comes before all of the following calls.
    async fn prepare(&self, missing: Missing) -> Result<(), Error>;

    fn list(&self, scan: Scan) -> Listing;

    async fn stat(&self, key: &[u8], follows_links: bool) -> Result<Option<Entry>, Error>;

    /// Fails if a key that the listing has left out has an object all the same. With `skips_markers`, that of a directory does not count.
    async fn check_absent(&self, _key: &[u8], _skips_markers: bool) -> Result<(), Error> {
        Ok(())
    }

    /// Follows only the links that the listing has followed, unless the store was made to follow all.
    async fn open(&self, entry: &Entry, follows_links: bool) -> Result<Arc<dyn Reader>, Error>;

    /// Reads a file from its beginning to wherever it ends, even if it changes meanwhile. Nothing happens before the first segment is asked for.
    fn read(&self, _file: &Entry) -> Segments {
        stream::iter([Err(Error::new(ErrorKind::Usage, "an object is read by ranges"))]).boxed()
    }

    async fn read_link(&self, link: &Entry) -> Result<Vec<u8>, Error>;

    /// The extended attributes that a copy may take along.
    async fn xattrs(&self, _entry: &Entry) -> Result<Vec<Xattr>, Error> {
        Ok(Vec::new())
    }

    /// The key gets the whole content, or keeps what it had. It also gets it if an extended attribute is refused, which is an error.
    /// A bucket keeps only the modification time, as [`Entry::recorded`].
    async fn write(&self, key: &[u8], content: Content, attributes: Attributes, inherit: Inherit) -> Result<(), Error>;

    /// Makes anything but a file, in place of anything but a directory. A directory may exist, and is left
    /// [unfinished](Attributes::unfinished). A new one stays within the limit, unless the attributes have its mode.
    async fn make(&self, key: &[u8], node: NewNode, attributes: Attributes, limit: Limit) -> Result<(), Error>;

    async fn set_attributes(&self, key: &[u8], attributes: Attributes) -> Result<(), Error>;

    /// Removes the unfinished files or uploads that killed commands have left in one directory, as far as that is possible.
    async fn sweep(&self, _directory: &[u8]) {}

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
