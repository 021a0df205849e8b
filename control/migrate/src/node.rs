//! A node: an inode with its names, attributes and extents. It is checked here against all that apply would refuse.

use crate::error::{Result, malformed};
use farshore_control::Error;
use farshore_meta::MAX_RANGES;
use farshore_types::load::{InodeRecord, Record};
use farshore_types::name::quoted;
use farshore_types::xattr::{DEFAULT_ACL, MAX_XATTR_BYTES, MAX_XATTR_VALUE, MAX_XATTRS, Namespace};
use farshore_types::{
    Acl, CHUNK_SIZE, ExtentOrder, ExtentView, Ino, LogIndex, LogTime, MAX_ACL_BYTES, MAX_FILE_SIZE, MAX_NAME, MAX_SYMLINK,
    NewNode, SliceId, Xattr, visible_spans,
};
use serde::{Deserialize, Serialize};

/// The order of every extent that may not be stored inline.
const LATER: ExtentOrder = ExtentOrder { index: LogIndex(0), sub: 1 };

/// A name in a directory.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Name {
    pub parent: Ino,
    #[serde(with = "serde_bytes")]
    pub name: Vec<u8>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Node {
    pub inode: InodeRecord,
    /// Only the root has none. A removed inode has the one that it had last.
    pub names: Vec<Name>,
    /// When it was moved to the trash.
    pub removed: Option<LogTime>,
    pub xattrs: Vec<Xattr>,
    /// Each with its chunk.
    pub extents: Vec<(u32, ExtentView)>,
}

impl Node {
    /// Its number and one of its names, for messages.
    pub fn described(&self) -> String {
        let name = self.names.first().map(|it| format!(" ({})", quoted(&it.name[..it.name.len().min(MAX_NAME)])));
        format!("inode {}{}", self.inode.ino, name.unwrap_or_default())
    }

    pub fn is_directory(&self) -> bool {
        self.inode.node == NewNode::Directory
    }

    fn require(&self, holds: bool, fault: &str) -> Result<()> {
        if holds { Ok(()) } else { Err(malformed(format!("{} has {fault}", self.described()))) }
    }

    pub fn check(&self) -> Result<()> {
        let InodeRecord { node, size, atime, mtime, ctime, .. } = &self.inode;
        let is_name = |Name { name, .. }: &Name| {
            name.len() <= MAX_NAME
                && !matches!(&name[..], b"" | b"." | b"..")
                && !name.iter().any(|byte| matches!(byte, b'/' | 0))
        };
        self.require(self.names.iter().all(is_name), "a name that no file can have")?;
        self.require(!self.is_directory() || self.names.len() <= 1, "several names, although it is a directory")?;
        self.require([atime, mtime, ctime].iter().all(|time| time.nanos < 1_000_000_000), "a time with too many nanoseconds")?;
        self.require(*size <= if *node == NewNode::File { MAX_FILE_SIZE } else { 0 }, "a length that it cannot have")?;
        if let NewNode::Symlink(target) = node {
            self.require((1..=MAX_SYMLINK).contains(&target.len()) && !target.contains(&0), "a target that no link can have")?;
        }
        for (_, view) in &self.extents {
            let is_apart = view.ranges.windows(2).all(|pair| pair[0].end() < pair[1].position);
            let is_inside = view.ranges.iter().all(|range| range.length > 0 && u64::from(range.end()) <= CHUNK_SIZE);
            let most = if view.slice.id == SliceId::HOLE { 1 } else { MAX_RANGES };
            self.require(is_apart && is_inside && (1..=most).contains(&view.ranges.len()), "an extent outside its chunk")?;
            let (end, size) = (u64::from(view.offset) + view.length(), u64::from(view.slice.size));
            self.require(view.slice.id == SliceId::HOLE || (end..=CHUNK_SIZE).contains(&size), "an extent outside its slice")?;
        }
        Ok(())
    }

    /// Whether it has a reference to an object of another program (decision 0138).
    pub fn is_imported(&self) -> bool {
        self.xattrs.iter().any(|xattr| xattr.name == farshore_types::xattr::IMPORT_XATTR)
    }

    /// Takes out the extended attributes that Farshore cannot keep, and returns what they were.
    pub fn take_unsupported_xattrs(&mut self) -> Vec<String> {
        let (is_directory, mut left_out, mut kept) = (self.is_directory(), Vec::new(), (0, 0));
        // ACLs come first, so that no other attribute takes their room.
        self.xattrs.sort_by(|one, other| (!is_acl(one), &one.name).cmp(&(!is_acl(other), &other.name)));
        self.xattrs.dedup_by(|one, other| one.name == other.name);
        self.xattrs.retain(|Xattr { name, value }| {
            let (count, bytes) = (kept.0 + 1, kept.1 + name.len() + value.len());
            let why = match Namespace::of(name) {
                Err(_) if name == farshore_types::xattr::IMPORT_XATTR => return true,
                Err(_) => "whose name is in no namespace of Linux",
                Ok(Namespace::Acl) if value.len() > MAX_ACL_BYTES || Acl::parse(value).is_none() => "which is too long or no ACL",
                Ok(_) if name == DEFAULT_ACL && !is_directory => "which only a directory can have",
                Ok(_) if value.len() > MAX_XATTR_VALUE || count > MAX_XATTRS || bytes > MAX_XATTR_BYTES => {
                    "which exceeds a limit"
                }
                Ok(_) => {
                    kept = (count, bytes);
                    return true;
                }
            };
            left_out.push(format!("the extended attribute {}, {why}", quoted(&name[..name.len().min(MAX_NAME)])));
            false
        });
        left_out
    }

    /// Cuts the extents at the file's end, drops those that show nothing, and counts the holes. So no block is loaded or copied for nothing.
    pub fn tidy_extents(&mut self) {
        let (size, mut data, mut extents) = (self.inode.size, 0, std::mem::take(&mut self.extents));
        extents.retain_mut(|(chunk, view)| {
            let end = size.saturating_sub(u64::from(*chunk) * CHUNK_SIZE).min(CHUNK_SIZE) as u32;
            view.ranges.retain(|range| range.position < end);
            view.ranges.last_mut().map(|last| last.length = last.length.min(end - last.position)).is_some()
        });
        extents.sort_by_key(|(chunk, _)| *chunk);
        let mut extents = extents.into_iter().peekable();
        while let Some((chunk, first)) = extents.next() {
            let others = std::iter::from_fn(|| extents.next_if(|(other, _)| *other == chunk)).map(|(_, view)| view);
            let views: Vec<ExtentView> = std::iter::once(first).chain(others).collect();
            let mut shown = vec![0; views.len()];
            visible_spans(&views).iter().for_each(|span| shown[span.extent] += u64::from(span.range.length));
            let mut has_data = false;
            for (view, shown) in views.into_iter().zip(shown).filter(|(_, shown)| *shown > 0) {
                let is_data = view.slice.id != SliceId::HOLE;
                (has_data, data) = (has_data || is_data, data + if is_data { shown } else { 0 });
                let order = if self.extents.is_empty() { ExtentOrder::INLINE } else { LATER };
                self.extents.extend(has_data.then_some((chunk, ExtentView { order, ..view })));
            }
        }
        self.inode.holes = size - data;
    }

    pub fn record_count(&self) -> u64 {
        (1 + self.names.len() + self.xattrs.len() + self.extents.len()) as u64
    }

    /// Its records in the order of a load.
    pub fn into_records(self) -> impl Iterator<Item = Record> {
        let (ino, removed) = (self.inode.ino, self.removed);
        let xattrs = self.xattrs.into_iter().map(move |xattr| Record::Xattr { ino, xattr });
        let extents = self.extents.into_iter().map(move |(chunk, view)| Record::Extent { ino, chunk, view });
        let names = self.names.into_iter().map(move |Name { parent, name }| match removed {
            Some(time) => Record::Removed { ino, parent, name, time },
            None => Record::Name { ino, parent, name },
        });
        std::iter::once(Record::Inode(self.inode)).chain(xattrs).chain(extents).chain(names)
    }

    /// The error for something that a volume of Farshore cannot have.
    pub fn refusal(&self, what: &str, fix: &str) -> Error {
        Error::refused(format!("{} has {what}", self.described()), fix)
    }
}

fn is_acl(xattr: &Xattr) -> bool {
    Namespace::of(&xattr.name) == Ok(Namespace::Acl)
}
