//! Compares every inode, directory entry and extent of the release's rows with the answers of today's queries on the translated rows.

use crate::Error;
use crate::packed::{self, Extent, Inode, Unpack};
use crate::rows::{chunk_of, damaged};
use farshore_meta::kv::{KvRead, Space};
use farshore_types::{ExtentOrder, ExtentView, Ino, NodeKind, Query, QueryReply, SliceId};

pub fn compare(old: &dyn KvRead, new: &dyn KvRead) -> Result<(), Error> {
    let (mut inodes, mut bytes) = (0, 0);
    for row in old.scan(Space::Shared, b"i", Some(b"j"))? {
        let (key, value) = row?;
        let (ino, inode) = Unpack(&key[1..]).id().zip(Inode::read(value)).ok_or_else(|| damaged(key))?;
        compare_inode(new, Ino(ino), &inode)?;
        inodes += 1;
        bytes += inode.inline.map_or(0, |inline| u64::from(inline.length));
    }
    for row in old.scan(Space::Shared, b"e", Some(b"f"))? {
        compare_entry(new, row?)?;
    }
    let mut rows = old.scan(Space::Shared, b"c", Some(b"d"))?.peekable();
    while let Some(row) = rows.next() {
        let (key, value) = row?;
        let (ino, chunk, prefix) = chunk_of(key).ok_or_else(|| damaged(key))?;
        let mut values = vec![value];
        while let Some(row) = rows.next_if(|row| row.as_ref().is_ok_and(|(key, _)| key[1..].starts_with(prefix))) {
            values.push(row?.1);
        }
        let extents: Vec<Extent> = values.into_iter().map(Extent::read).collect::<Option<_>>().ok_or_else(|| damaged(key))?;
        compare_extents(new, (ino, chunk), false, &extents)?;
        bytes += extents.iter().filter(|extent| extent.id != SliceId::HOLE).map(|extent| u64::from(extent.length)).sum::<u64>();
    }
    require(inodes == 0 || usage(new)? == (inodes, bytes), || "it counts other inodes or bytes than it has".to_owned())
}

/// The numbers of inodes and of bytes that a volume counts.
pub fn usage(kv: &dyn KvRead) -> Result<(u64, u64), Error> {
    match ask(kv, &Query::StatFs)? {
        QueryReply::StatFs { used_bytes, used_inodes, .. } => Ok((used_inodes, used_bytes)),
        other => Err(Error::Mismatch(format!("its usage is {other:?}"))),
    }
}

fn require(holds: bool, what: impl FnOnce() -> String) -> Result<(), Error> {
    if holds { Ok(()) } else { Err(Error::Mismatch(what())) }
}

fn ask(kv: &dyn KvRead, query: &Query) -> Result<QueryReply, Error> {
    let failed = |why: String| Error::Mismatch(format!("{query:?} fails: {why}"));
    farshore_meta::query(kv, query).map_err(|error| failed(error.to_string()))?.map_err(|kind| failed(kind.to_string()))
}

fn compare_inode(new: &dyn KvRead, ino: Ino, old: &Inode) -> Result<(), Error> {
    let differs = || format!("inode {ino} differs");
    let is_same = matches!(ask(new, &Query::GetAttr { ino })?, QueryReply::Attr(attr)
        if (attr.kind, attr.mode, attr.uid, attr.gid, attr.nlink) == (old.kind, old.mode, old.uid, old.gid, old.nlink)
            && (attr.size, attr.rdev, attr.version.0) == (old.size, old.rdev, old.version)
            && [attr.atime, attr.mtime, attr.ctime] == old.times);
    require(is_same, differs)?;
    match old.kind {
        NodeKind::Symlink => require(ask(new, &Query::ReadLink { ino })? == QueryReply::Target(old.target.clone()), differs),
        NodeKind::Directory => require(ask(new, &Query::Parent { ino })? == QueryReply::Parent(Ino(old.parent)), differs),
        NodeKind::File => compare_extents(new, (ino, 0), true, old.inline.as_slice()),
        _ => Ok(()),
    }
}

fn compare_entry(new: &dyn KvRead, (key, value): (&[u8], &[u8])) -> Result<(), Error> {
    let mut name = Unpack(&key[1..]);
    let parent = Ino(name.id().ok_or_else(|| damaged(key))?);
    let old = value.split_first().and_then(|(first, rest)| Some((Ino(Unpack(rest).id()?), packed::kind(*first)?)));
    let old = old.ok_or_else(|| damaged(key))?;
    let found = ask(new, &Query::Lookup { parent, name: name.0.to_vec() })?;
    let is_same = matches!(found, QueryReply::Attr(attr) if (attr.ino, attr.kind) == old);
    require(is_same, || format!("the name {:?} in directory {parent} differs", String::from_utf8_lossy(name.0)))
}

/// Compares either the inline extent of a chunk or all others, and looks each slice up by its id.
fn compare_extents(new: &dyn KvRead, (ino, chunk): (Ino, u32), inline: bool, old: &[Extent]) -> Result<(), Error> {
    let differs = || format!("chunk {chunk} of inode {ino} differs");
    let QueryReply::Slices(views) = ask(new, &Query::Slices { ino, chunk })? else { return Err(Error::Mismatch(differs())) };
    let views = views.into_iter().filter(|view| (view.order == ExtentOrder::INLINE) == inline);
    require(views.map(extent_of).eq(old.iter().cloned().map(Some)), differs)?;
    for extent in old.iter().filter(|extent| extent.id != SliceId::HOLE) {
        let record = farshore_meta::slice_record(new, extent.id)?;
        require(record.is_some_and(|record| (record.ino, record.chunk, record.size) == (ino, chunk, extent.length)), differs)?;
    }
    Ok(())
}

fn extent_of(ExtentView { ranges, slice, origin, .. }: ExtentView) -> Option<Extent> {
    let [range] = ranges[..] else { return None };
    Some(Extent { position: range.position, length: range.length, id: slice.id, origin, checksums: slice.checksums })
}
