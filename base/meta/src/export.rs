//! The file that `farshore dump` writes: one state's tree, trash and quotas as records, which do not depend on the format of rows.
//!
//! ```text
//! magic(8) version(1)
//! length(4) postcard crc32c(4)     the head; then any number of lists of records; then an empty list
//! ```
//! Numbers are big-endian. Each checksum continues the one before it, so a reader notices a frame that is missing or out of place.

use crate::header::{header, volume};
use crate::inode::{Body, Inode};
use crate::key::{self, Key};
use crate::kv::{KvRead, StorageError};
use crate::query::{chunk_views, next_chunk};
use crate::row::{Dentry, decode, key_id};
use crate::trash::{Origin, origin};
use crate::txn::{SharedRead, Walk};
use crate::{DumpError, reserved};
use farshore_types::load::{InodeRecord, Record};
use farshore_types::{Ino, InodeFlags, Keyring, LogIndex, LogTime, NewNode, VolumeRecord};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io::{self, Read, Write};

/// The first bytes of an export.
pub const EXPORT_MAGIC: &[u8; 8] = b"FARTREE\n";
const VERSION: u8 = 1;
/// A list ends with the record that brings it to so many bytes.
const LIST_BYTES: usize = 256 << 10;
/// Longest frame that a reader accepts.
const MAX_FRAME: u32 = 4 << 20;

/// What an export says about its volume.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExportHead {
    pub volume: VolumeRecord,
    pub keyring: Option<Keyring>,
    /// The last entry that the state has, and its time.
    pub index: LogIndex,
    pub time: LogTime,
    pub next_ino: u64,
    pub next_slice: u64,
    /// The number of snapshots, which are left out.
    pub snapshots: u64,
}

/// Writes an export.
pub struct ExportWriter<W> {
    out: W,
    checksum: u32,
    /// The encoded records of the next list, and their number.
    list: Vec<u8>,
    count: usize,
}

fn append(value: &impl Serialize, to: Vec<u8>) -> Vec<u8> {
    postcard::to_extend(value, to).expect("postcard fails only for lengths that are not known beforehand")
}

impl<W: Write> ExportWriter<W> {
    pub fn begin(mut out: W, head: &ExportHead) -> io::Result<Self> {
        out.write_all(&[&EXPORT_MAGIC[..], &[VERSION]].concat())?;
        let mut writer = ExportWriter { out, checksum: 0, list: Vec::new(), count: 0 };
        writer.frame(&append(head, Vec::new()))?;
        Ok(writer)
    }

    fn frame(&mut self, body: &[u8]) -> io::Result<()> {
        self.checksum = crc32c::crc32c_append(self.checksum, body);
        self.out.write_all(&[&(body.len() as u32).to_be_bytes()[..], body, &self.checksum.to_be_bytes()].concat())
    }

    fn end_list(&mut self) -> io::Result<()> {
        let mut body = append(&std::mem::take(&mut self.count), Vec::new());
        body.append(&mut self.list);
        self.frame(&body)
    }

    pub fn push(&mut self, record: &Record) -> io::Result<()> {
        (self.list, self.count) = (append(record, std::mem::take(&mut self.list)), self.count + 1);
        if self.list.len() >= LIST_BYTES { self.end_list() } else { Ok(()) }
    }

    pub fn finish(mut self) -> io::Result<W> {
        if self.count > 0 {
            self.end_list()?;
        }
        self.end_list().map(|()| self.out)
    }
}

/// Reads an export.
pub struct ExportReader<R> {
    input: R,
    checksum: u32,
}

impl<R: Read> ExportReader<R> {
    pub fn begin(input: R) -> Result<(Self, ExportHead), DumpError> {
        let mut reader = ExportReader { input, checksum: 0 };
        let [magic @ .., version] = reader.bytes::<9>()?;
        if magic != *EXPORT_MAGIC {
            return Err(DumpError::Damaged("it does not begin with the magic bytes of a dump"));
        }
        if version != VERSION {
            return Err(DumpError::UnknownVersion(version));
        }
        reader.frame().map(|head| (reader, head))
    }

    fn fill(&mut self, bytes: &mut [u8]) -> Result<(), DumpError> {
        self.input.read_exact(bytes).map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => DumpError::Damaged("it ends too early"),
            _ => error.into(),
        })
    }

    fn bytes<const N: usize>(&mut self) -> Result<[u8; N], DumpError> {
        let mut bytes = [0; N];
        self.fill(&mut bytes).map(|()| bytes)
    }

    fn frame<T: DeserializeOwned>(&mut self) -> Result<T, DumpError> {
        let length = Some(u32::from_be_bytes(self.bytes()?)).filter(|length| *length <= MAX_FRAME);
        let mut body = vec![0; length.ok_or(DumpError::Damaged("a frame is too long"))? as usize];
        self.fill(&mut body)?;
        self.checksum = crc32c::crc32c_append(self.checksum, &body);
        if self.bytes()? != self.checksum.to_be_bytes() {
            return Err(DumpError::Damaged("a frame's checksum is wrong"));
        }
        postcard::from_bytes(&body).map_err(|_| DumpError::Damaged("a frame cannot be read"))
    }

    /// The next records. The list is empty at the end.
    pub fn records(&mut self) -> Result<Vec<Record>, DumpError> {
        self.frame()
    }
}

/// Writes the export of a state. The work grows with the state, so `kv` should be a snapshot that no writer waits for. It includes the
/// inodes of unfinished clones, to which no path leads. Of a junction it has only the name, and of a top all but that.
pub fn export(kv: &dyn KvRead, out: &mut dyn Write) -> Result<(), DumpError> {
    let at = header(kv)?;
    let head = ExportHead {
        volume: volume(kv)?.ok_or(DumpError::Damaged("the volume is not formatted"))?,
        keyring: crate::settings(kv)?.keyring,
        index: at.index,
        time: at.time,
        next_ino: at.next_ino,
        next_slice: at.next_slice,
        snapshots: crate::snapshot_catalog(kv)?.snapshots.len() as u64,
    };
    let mut writer = ExportWriter::begin(out, &head)?;
    let snapshots = reserved::SNAPSHOTS.directory(&kv)?;
    let is_left_out = |ino: Ino, inode: &Inode| {
        inode.flags.has_any(InodeFlags::SNAPSHOT.with(InodeFlags::TRASH_DIRECTORY))
            || inode.nlink == 0
            || Some(ino) == snapshots
            || inode.is_junction()
            || (ino == Ino::ROOT && !at.zone().is_first())
    };
    let (inodes, entries, walk) = (Key::tag(key::INODE_TAG), Key::tag(key::ENTRY_TAG), Walk::new(kv));
    for row in SharedRead::rows(&kv, &inodes, &inodes.end())? {
        let (key, value) = row?;
        let (ino, inode) = (Ino(key_id(key, 1)?), decode::<Inode>(key, value)?);
        if !is_left_out(ino, &inode) {
            export_inode(&walk, ino, &inode, &mut writer)?;
        }
    }
    let mut directory = None::<(Ino, bool)>;
    for row in SharedRead::rows(&kv, &entries, &entries.end())? {
        let (key, value) = row?;
        let parent = Ino(key_id(key, 1)?);
        if directory.is_none_or(|(last, _)| last != parent) {
            let inode = kv.row::<Inode>(&key::inode(parent))?;
            directory = Some((parent, inode.is_some_and(|inode| !is_left_out(parent, &inode))));
        }
        if directory == Some((parent, true)) {
            let (ino, name) = (decode::<Dentry>(key, value)?.ino, key[key::entries(parent).len()..].to_vec());
            writer.push(&Record::Name { ino, parent, name })?;
        }
    }
    for quota in crate::quotas(kv)?.quotas {
        writer.push(&Record::Quota { target: quota.target, limits: quota.limits })?;
    }
    Ok(writer.finish()?.flush()?)
}

fn export_inode(walk: &Walk<'_>, ino: Ino, inode: &Inode, writer: &mut ExportWriter<&mut dyn Write>) -> Result<(), DumpError> {
    let Inode { mode, uid, gid, holes, ctime, btime, .. } = *inode;
    let (node, size, atime, mtime, flags) =
        (node_of(inode), inode.size(), inode.atime(), inode.mtime(), inode.flags.protections());
    writer.push(&Record::Inode(InodeRecord { ino, node, mode, uid, gid, size, holes, atime, mtime, ctime, btime, flags }))?;
    for xattr in crate::xattrs::all(walk, ino, inode)? {
        writer.push(&Record::Xattr { ino, xattr })?;
    }
    let mut next = (size > 0).then_some(0);
    while let Some(chunk) = next {
        for view in chunk_views(walk, ino, inode, chunk)? {
            writer.push(&Record::Extent { ino, chunk, view })?;
        }
        next = following_chunk(walk.kv, ino, chunk, size)?;
    }
    if inode.is_trashed() {
        let Origin { time, parent, name, .. } = origin(walk, ino)?;
        writer.push(&Record::Removed { ino, parent, name, time })?;
    }
    Ok(())
}

/// The next chunk with extents, unless the file ends in this one.
fn following_chunk(kv: &dyn KvRead, ino: Ino, chunk: u32, size: u64) -> Result<Option<u32>, StorageError> {
    if chunk >= crate::holes::chunk_of(size - 1) { Ok(None) } else { next_chunk(kv, ino, chunk) }
}

fn node_of(inode: &Inode) -> NewNode {
    match &inode.body {
        Body::File { .. } => NewNode::File,
        Body::Directory { .. } => NewNode::Directory,
        Body::Symlink { target } => NewNode::Symlink(target.clone()),
        Body::Fifo => NewNode::Fifo,
        Body::Socket => NewNode::Socket,
        Body::CharDevice { rdev } => NewNode::CharDevice(*rdev),
        Body::BlockDevice { rdev } => NewNode::BlockDevice(*rdev),
    }
}
