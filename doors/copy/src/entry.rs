//! What a listing says about a file or an object, and which keys a destination takes.

use crate::Limit;
use farshore_server::names::OWN_PREFIX;
use farshore_types::xattr::Namespace;
use farshore_types::{MAX_NAME, NodeKind, Timestamp};
use serde::{Deserialize, Serialize};

/// Longest key of a file, which is the longest path of Linux.
pub(crate) const PATH_BYTES_MAX: usize = 4095;
/// Longest key of an object at all services.
const KEY_BYTES_MAX: usize = 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    File,
    Directory,
    Link,
    /// A FIFO, a socket or a device, with its number as the kernel encodes it for FUSE.
    Special(NodeKind, u32),
    /// A symbolic link that was to be followed, and leads nowhere or in a circle.
    BrokenLink,
    /// A symbolic link that was to be followed, and leads out of its store, or to what is excluded or private.
    UnsafeLink,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Permissions {
    pub mode: u16,
    pub uid: u32,
    pub gid: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The path below the store's top. That of a directory ends in a slash.
    pub key: Vec<u8>,
    pub kind: Kind,
    /// 0 for all but files.
    pub size: u64,
    pub modified: Timestamp,
    /// Its ctime, which no program can set back, or that of a link on the way if that is later. An object has the time of its upload.
    pub changed: Timestamp,
    /// The modification time that an object has recorded of its source. Most listings lack it.
    pub recorded: Option<Timestamp>,
    /// `None` in a bucket.
    pub permissions: Option<Permissions>,
    /// An object's version.
    pub tag: Option<String>,
    /// Its device and its inode. The device is 0 in a volume, and both are in a bucket.
    pub identity: (u64, u64),
    /// If not, it certainly has no extended attributes.
    pub may_have_xattrs: bool,
    /// Whether its service keeps it in an archive.
    pub is_archived: bool,
    /// Its key in its own store, if it is listed or copied under another one.
    pub origin: Option<Vec<u8>>,
    /// The key that reaches it without a link, if its own has one that may not lead out of the store.
    pub target: Option<Vec<u8>>,
    /// What its copy may allow at most, because the copy's directory lets more users in than its own.
    pub within: Limit,
}

impl Entry {
    /// An entry that has no more attributes than a bucket keeps.
    pub fn new(key: Vec<u8>, kind: Kind, size: u64, modified: Timestamp) -> Entry {
        Entry {
            key,
            kind,
            size,
            modified,
            changed: modified,
            recorded: None,
            permissions: None,
            tag: None,
            identity: (0, 0),
            may_have_xattrs: false,
            is_archived: false,
            origin: None,
            target: None,
            within: Limit::NONE,
        }
    }

    pub(crate) fn own_key(&self) -> &[u8] {
        self.origin.as_deref().unwrap_or(&self.key)
    }

    pub(crate) fn real_key(&self) -> &[u8] {
        self.target.as_deref().unwrap_or(&self.key)
    }

    /// The same entry, to be copied under this key.
    pub(crate) fn renamed(self, key: Vec<u8>) -> Entry {
        Entry { key, origin: Some(self.key), ..self }
    }

    /// Whether a later look at the same key has found the same content, as far as attributes tell.
    pub(crate) fn is_unchanged(&self, now: &Entry) -> bool {
        let is_same = match (&self.tag, &now.tag) {
            (Some(was), Some(is)) => was.trim_matches('"') == is.trim_matches('"'),
            _ => self.modified == now.modified,
        };
        is_same && (self.kind, self.size) == (now.kind, now.size)
    }
}

/// The names of a key, from the top down.
pub(crate) fn names(key: &[u8]) -> impl Iterator<Item = &[u8]> {
    key.strip_suffix(b"/").unwrap_or(key).split(|byte| *byte == b'/')
}

/// The directories above a key, and its own name.
pub(crate) fn split(key: &[u8]) -> (Vec<&[u8]>, &[u8]) {
    let mut above: Vec<&[u8]> = names(key).collect();
    let name = above.pop().expect("a split has at least one part");
    (above, name)
}

/// The keys of the directories above a key, from the top down.
pub(crate) fn directories_above(key: &[u8]) -> impl Iterator<Item = &[u8]> {
    (1..key.len()).filter(|end| key[end - 1] == b'/').map(|end| &key[..end])
}

/// Whether Farshore keeps this name for itself, as for the unfinished files of `cp`, `sync` and the servers.
pub(crate) fn is_own(name: &[u8]) -> bool {
    name.starts_with(OWN_PREFIX.as_bytes())
}

/// Whether a copy may take this extended attribute along. An SELinux label stays behind, because each machine's policy assigns its own.
pub(crate) fn is_portable(xattr: &[u8]) -> bool {
    Namespace::of(xattr).is_ok() && xattr != b"security.selinux"
}

/// The rule that keeps a key out of a file system or of a bucket, if there is one. A server or a proxy may resolve `..` as a file system does.
pub(crate) fn broken_rule(entry: &Entry, is_file_system: bool) -> Option<&'static str> {
    let key = &entry.key;
    if names(key).any(|name| matches!(name, b"." | b"..")) {
        Some("it has `.` or `..` as a name, which could lead out of the destination")
    } else if !is_file_system {
        (key.len() > KEY_BYTES_MAX || str::from_utf8(key).is_err())
            .then_some("a bucket takes only UTF-8, and 1,024 bytes at most")
    } else if names(key).any(<[u8]>::is_empty) || key.ends_with(b"/") != (entry.kind == Kind::Directory) {
        Some("no file has a name that is empty")
    } else if key.len() > PATH_BYTES_MAX || key.contains(&0) || names(key).any(|name| name.len() > MAX_NAME) {
        Some("no file has a name with a zero byte, or of more than 255 bytes")
    } else {
        None
    }
}
