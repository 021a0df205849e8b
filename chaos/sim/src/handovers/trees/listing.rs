//! A tree as a program sees it. It is read by queries alone, so it knows nothing of how clones and snapshots are stored.

use crate::handovers::Checked;
use crate::handovers::upkeep::{Contents, PAGE, ZEROS, extents, pages};
use farshore_meta::kv::KvRead;
use farshore_types::{Attr, Ino, LogIndex, NodeKind, Query, QueryReply, SliceId, Timestamp};
use std::collections::BTreeMap;

/// What a copy must keep of an inode.
#[derive(Debug, PartialEq, Eq)]
struct Node {
    kind: NodeKind,
    mode: u16,
    owners: (u32, u32),
    size: u64,
    mtime: Timestamp,
    /// Each name with the checksum of its value.
    xattrs: Vec<(Vec<u8>, u32)>,
    /// The number and the content of each page that is not zeros.
    pages: Vec<(u32, SliceId)>,
}

impl Node {
    fn read(kv: &dyn KvRead, contents: &Contents, attr: &Attr) -> Checked<Node> {
        let Ok(QueryReply::Xattrs { xattrs, .. }) = farshore_meta::query(kv, &Query::Xattrs { ino: attr.ino })? else {
            return Err(format!("the attributes of inode {} cannot be read", attr.ino).into());
        };
        let views = extents(kv, attr.ino)?;
        let shown = pages(&views).into_iter().filter(|(page, ..)| u64::from(*page * PAGE) < attr.size);
        let shown = shown.map(|(page, slice, offset)| (page, contents[&slice.id][(offset / PAGE) as usize]));
        Ok(Node {
            kind: attr.kind,
            mode: attr.mode,
            owners: (attr.uid, attr.gid),
            size: attr.size,
            mtime: attr.mtime,
            xattrs: xattrs.into_iter().map(|xattr| (xattr.name, crc32c::crc32c(&xattr.value))).collect(),
            pages: shown.filter(|(_, content)| *content != ZEROS).collect(),
        })
    }
}

/// All that lies below a directory.
#[derive(Default)]
pub struct Listing {
    nodes: BTreeMap<String, Node>,
    pub files: Vec<Ino>,
    /// The last entry that has changed the directory or anything below it.
    pub changed: LogIndex,
}

impl Listing {
    pub fn read(kv: &dyn KvRead, contents: &Contents, top: Ino) -> Checked<Listing> {
        let Ok(QueryReply::Attr(of_top)) = farshore_meta::query(kv, &Query::GetAttr { ino: top })? else {
            return Err(format!("the directory {top} is gone").into());
        };
        let mut listing = Listing { changed: of_top.version, ..Listing::default() };
        let mut directories = vec![(top, String::new())];
        while let Some((ino, above)) = directories.pop() {
            let all = Query::ReadDir { ino, after: None, limit: farshore_meta::MAX_READ_DIR };
            let Ok(QueryReply::Entries { entries, more: false }) = farshore_meta::query(kv, &all)? else {
                return Err(format!("the directory {ino} cannot be listed").into());
            };
            for entry in entries {
                let path = format!("{above}/{}", String::from_utf8_lossy(&entry.name));
                match entry.attr.kind {
                    NodeKind::Directory => directories.push((entry.attr.ino, path.clone())),
                    NodeKind::File => listing.files.push(entry.attr.ino),
                    _ => {}
                }
                listing.changed = listing.changed.max(entry.attr.version);
                listing.nodes.insert(path, Node::read(kv, contents, &entry.attr)?);
            }
        }
        Ok(listing)
    }

    /// Describes the first path at which this listing differs from the expected one.
    pub fn difference(&self, expected: &Listing) -> Option<String> {
        let path =
            self.nodes.keys().chain(expected.nodes.keys()).find(|path| self.nodes.get(*path) != expected.nodes.get(*path))?;
        Some(format!("{path} is {:?}, and should be {:?}", self.nodes.get(path), expected.nodes.get(path)))
    }

    pub fn has_content(&self) -> bool {
        self.nodes.values().any(|node| !node.pages.is_empty())
    }
}
