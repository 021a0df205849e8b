//! Puts the rows of a dump, which come in any order, together as nodes. An inode to which no path leads is left out.
//!
//! JuiceFS keeps its trash in directories of the tree. Here each inode below them becomes a removed one, unless it has another name.

use crate::error::{Result, malformed, of_work};
use crate::juicefs::{self, TRASH};
use crate::node::{Name, Node};
use crate::sort::{Sorted, Sorter, sorter_in};
use farshore_control::progress::Unit;
use farshore_control::{Context, Error};
use farshore_types::load::Record;
use farshore_types::quota::{Limits, QuotaTarget};
use farshore_types::xattr::{ACCESS_ACL, DEFAULT_ACL};
use farshore_types::{Acl, Ino, LogTime, NewNode, Xattr};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap};
use std::path::Path;

/// A batch of nodes ends with the one that brings its rows to so many bytes.
const BATCH_BYTES: u64 = 128 << 10;

/// What a dump says about one inode.
#[derive(Serialize, Deserialize)]
pub(crate) enum Row {
    Record(Record),
    /// A JSON dump repeats an inode with each name. The rows after the first of these marks count, and later only names.
    Entry,
    Target(#[serde(with = "serde_bytes")] Vec<u8>),
    /// The numbers of the access ACL and of the default one in a binary dump; 0 for none.
    Acls(u32, u32),
    /// A property that Farshore cannot keep.
    Unsupported(String),
}

/// Where a directory is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Place {
    /// In the tree. Each directory's `order` is followed by those of all directories below it.
    Tree { order: u32, depth: u32 },
    /// One of JuiceFS's directories for an hour of its trash.
    Hour(LogTime),
    /// Below such a directory.
    Trash(LogTime),
}

pub(crate) struct Rows {
    sorter: Sorter<Row>,
    /// Each directory's parent, and the directory.
    edges: Vec<(Ino, Ino)>,
    places: HashMap<Ino, Place>,
    pub acls: HashMap<u32, Option<Vec<u8>>>,
    pub quotas: BTreeMap<QuotaTarget, Limits>,
}

impl Rows {
    pub fn new(work: &Path) -> Rows {
        let (edges, places, acls, quotas) = Default::default();
        Rows { sorter: sorter_in(work), edges, places, acls, quotas }
    }

    pub fn push(&mut self, ino: Ino, row: &Row) -> Result<()> {
        self.sorter.push((ino.0, 0), row).map_err(of_work)
    }

    pub fn record(&mut self, record: Record) -> Result<()> {
        let ino = match &record {
            Record::Inode(inode) => inode.ino,
            Record::Xattr { ino, .. } | Record::Extent { ino, .. } | Record::Name { ino, .. } | Record::Removed { ino, .. } => {
                *ino
            }
            Record::Quota { target, limits } => {
                self.quotas.insert(*target, *limits);
                return Ok(());
            }
        };
        self.push(ino, &Row::Record(record))
    }

    pub fn name(&mut self, ino: Ino, (parent, name): (Ino, Vec<u8>), is_directory: bool) -> Result<()> {
        if parent == TRASH {
            self.places.insert(ino, Place::Hour(juicefs::hour_named(&name)?));
            return Ok(());
        }
        self.edges.extend(is_directory.then_some((parent, ino)));
        self.record(Record::Name { ino, parent, name })
    }

    pub fn finish(self) -> Result<Tree> {
        let Rows { sorter, mut edges, mut places, acls, mut quotas } = self;
        edges.sort_unstable();
        edges.dedup();
        let mut pending: Vec<(Ino, Place)> = places.drain().chain([(Ino::ROOT, Place::Tree { order: 0, depth: 0 })]).collect();
        while let Some((ino, mut place)) = pending.pop() {
            let below = match &mut place {
                Place::Tree { order, depth } => {
                    *order = places.len() as u32;
                    Place::Tree { order: 0, depth: *depth + 1 }
                }
                Place::Hour(time) | Place::Trash(time) => Place::Trash(*time),
            };
            if places.insert(ino, place).is_some() {
                return Err(malformed(format!("the directory with inode {ino} has several names")));
            }
            let children = edges[edges.partition_point(|(parent, _)| *parent < ino)..].iter();
            pending.extend(children.take_while(|(parent, _)| *parent == ino).map(|(_, child)| (*child, below)));
        }
        let is_in_tree = |ino: &Ino| *ino != Ino::ROOT && matches!(places.get(ino), Some(Place::Tree { .. }));
        quotas.retain(|target, _| if let QuotaTarget::Directory(ino) = target { is_in_tree(ino) } else { true });
        Ok(Tree { sorted: sorter.finish().map_err(of_work)?, shape: Shape { places, acls }, quotas })
    }
}

/// All rows of a dump.
pub(crate) struct Tree {
    sorted: Sorted<Row>,
    shape: Shape,
    pub quotas: BTreeMap<QuotaTarget, Limits>,
}

/// What the rows of one inode do not say by themselves.
pub(crate) struct Shape {
    places: HashMap<Ino, Place>,
    acls: HashMap<u32, Option<Vec<u8>>>,
}

/// A node, and what it has that Farshore cannot keep.
pub(crate) type Assembled = (Node, Vec<String>);

impl Tree {
    /// Visits each node once, in the order of their numbers. The root comes first. Another thread assembles the next nodes meanwhile.
    pub fn visit(&mut self, context: &Context, mut visit: impl FnMut(&Shape, Assembled) -> Result<()>) -> Result<()> {
        let Tree { sorted, shape, .. } = self;
        let (task, shape) = (context.task("checking the tree", Unit::Bytes, Some(sorted.total)), &*shape);
        let mut has_root = false;
        std::thread::scope(|scope| {
            let (sender, batches) = std::sync::mpsc::sync_channel(1);
            scope.spawn(move || std::iter::from_fn(|| shape.next_batch(sorted).transpose()).try_for_each(|it| sender.send(it)));
            for batch in batches {
                let (nodes, read) = batch?;
                for assembled in nodes {
                    if has_root == (assembled.0.inode.ino == Ino::ROOT) {
                        return Ok(());
                    }
                    has_root = true;
                    visit(shape, assembled)?;
                }
                task.set_position(read);
            }
            Ok::<_, Error>(())
        })?;
        if has_root { Ok(()) } else { Err(malformed("it has no root directory")) }
    }
}

impl Shape {
    /// The order and the depth of a directory that is not in the trash.
    pub fn position(&self, directory: Ino) -> Option<(u32, u32)> {
        if let Some(Place::Tree { order, depth }) = self.places.get(&directory) { Some((*order, *depth)) } else { None }
    }

    /// The next nodes, and the bytes of rows that were read so far. `None` at the end.
    fn next_batch(&self, sorted: &mut Sorted<Row>) -> Result<Option<(Vec<Assembled>, u64)>> {
        let (mut nodes, end) = (Vec::new(), sorted.read + BATCH_BYTES);
        while (nodes.is_empty() || sorted.read < end)
            && let Some(((ino, _), rows)) = sorted.next_group().map_err(of_work)?
        {
            nodes.extend(self.assemble(Ino(ino), rows)?);
        }
        Ok((!nodes.is_empty()).then_some((nodes, sorted.read)))
    }

    fn assemble(&self, ino: Ino, rows: Vec<Row>) -> Result<Option<Assembled>> {
        let (mut inode, mut target, mut entries) = (None, None, 0);
        let (mut names, mut removed, mut xattrs, mut extents, mut unsupported) = (vec![], vec![], vec![], vec![], vec![]);
        for row in rows {
            match row {
                Row::Record(Record::Name { parent, name, .. }) => match self.places.get(&parent) {
                    Some(Place::Tree { .. }) => names.push(Name { parent, name }),
                    Some(Place::Hour(time)) => removed.push((*time, juicefs::name_before_trash(name))),
                    Some(Place::Trash(time)) => removed.push((*time, Name { parent, name })),
                    None => {}
                },
                Row::Record(Record::Removed { parent, name, time, .. }) => removed.push((time, Name { parent, name })),
                Row::Entry => entries += 1,
                _ if entries > 1 => {}
                Row::Record(Record::Inode(record)) => inode = Some(record),
                Row::Record(Record::Xattr { xattr, .. }) => xattrs.push(xattr),
                Row::Record(Record::Extent { chunk, view, .. }) => extents.push((chunk, view)),
                Row::Record(Record::Quota { .. }) => {}
                Row::Target(bytes) => target = Some(bytes),
                Row::Acls(access, default) => {
                    xattrs.extend(self.acl(ACCESS_ACL, access)?.into_iter().chain(self.acl(DEFAULT_ACL, default)?))
                }
                Row::Unsupported(what) => unsupported.push(what),
            }
        }
        let (removed, last_name) = removed.into_iter().max().filter(|_| names.is_empty()).unzip();
        names.extend(last_name);
        names.sort_unstable();
        names.dedup();
        if names.is_empty() && ino != Ino::ROOT {
            return Ok(None);
        }
        let mut inode = inode.ok_or_else(|| malformed(format!("a directory names inode {ino}, which is missing")))?;
        if let (NewNode::Symlink(own), Some(target)) = (&mut inode.node, target) {
            *own = target;
        }
        // Linux keeps no access ACL that the mode can express.
        xattrs.retain(|xattr| xattr.name != ACCESS_ACL || !Acl::parse(&xattr.value).is_some_and(|acl| acl.is_minimal()));
        let mut node = Node { inode, names, removed, xattrs, extents };
        let is_placed = self.position(ino).is_some() && (ino != Ino::ROOT || node.names.is_empty());
        if is_placed != (node.is_directory() && removed.is_none()) || (ino == Ino::ROOT && !is_placed) {
            return Err(malformed(format!("{} is of another kind than its directory says", node.described())));
        }
        node.check()?;
        node.tidy_extents();
        unsupported.extend(node.take_unsupported_xattrs());
        Ok(Some((node, unsupported)))
    }

    fn acl(&self, name: &[u8], id: u32) -> Result<Option<Xattr>> {
        let missing = || malformed(format!("an inode has the ACL {id}, which is missing"));
        let value = if id == 0 { None } else { self.acls.get(&id).ok_or_else(missing)?.clone() };
        Ok(value.map(|value| Xattr { name: name.to_vec(), value }))
    }
}
