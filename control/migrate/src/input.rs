//! Opens a dump. Its first bytes say how it is compressed and which format it has, whatever its name is.

use crate::error::{Result, malformed, of_export, unreadable};
use crate::juicefs::{self, Setting};
use crate::tree::{Rows, Tree};
use farshore_control::internal::io_error;
use farshore_control::progress::{Task, Unit};
use farshore_control::{Context, Error};
use farshore_meta::{EXPORT_MAGIC, ExportHead, ExportReader};
use farshore_types::load::Record;
use farshore_types::zone::ZoneId;
use farshore_types::{NewNode, Uuid};
use serde::{Deserialize, Serialize};
use std::collections::HashSet;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Cursor, Read};
use std::path::Path;

const BUFFER_BYTES: usize = 1 << 20;

/// What a dump says about its volume.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Head {
    JuiceFs(Setting),
    Farshore(Box<ExportHead>),
}

impl Head {
    /// Whether slices may have the ids of further zones.
    pub fn has_zones(&self) -> bool {
        matches!(self, Head::Farshore(head) if head.next_slice > ZoneId::FIRST.counters().end)
    }

    pub fn block_size(&self) -> u32 {
        match self {
            Head::JuiceFs(setting) => setting.block_size(),
            Head::Farshore(head) => head.volume.block_size,
        }
    }
}

/// Reports each read as progress.
struct Counted<R>(R, Task);

impl<R: Read> Read for Counted<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer).inspect(|read| self.1.advance(*read as u64))
    }
}

fn open(path: &Path, what: &str, context: &Context) -> Result<impl BufRead + use<>> {
    let found = path.metadata().map_err(|error| io_error("read", path, &error))?;
    if !found.is_file() {
        return Err(Error::invalid(
            format!("{} is not a regular file", path.display()),
            "write the dump to a file, and name that",
        ));
    }
    let file = File::open(path).map_err(|error| io_error("read", path, &error))?;
    Ok(BufReader::with_capacity(BUFFER_BYTES, Counted(file, context.task(what, Unit::Bytes, Some(found.len())))))
}

/// A hash of the dump, and of the option that changes what is loaded from it.
pub(crate) fn fingerprint(path: &Path, drops_unsupported: bool, context: &Context) -> Result<Uuid> {
    let (mut hasher, mut id) = (blake3::Hasher::new(), Uuid::default());
    let mut input = open(path, "identifying the dump", context)?;
    while let bytes @ [_, ..] = input.fill_buf().map_err(unreadable)? {
        let length = bytes.len();
        hasher.update(bytes);
        input.consume(length);
    }
    id.0.copy_from_slice(&hasher.update(&[u8::from(drops_unsupported)]).finalize().as_bytes()[..16]);
    Ok(id)
}

/// The first bytes of a stream, and the whole stream.
fn peek(mut input: impl Read) -> io::Result<(Vec<u8>, impl Read)> {
    let mut first = Vec::new();
    input.by_ref().take(EXPORT_MAGIC.len() as u64).read_to_end(&mut first)?;
    Ok((first.clone(), Cursor::new(first).chain(input)))
}

#[derive(Clone, Copy)]
pub(crate) enum Kind {
    Farshore,
    Json,
    Binary,
}

/// The dump without its compression. A shell may have saved one in JSON as UTF-16, or with a byte order mark.
pub(crate) fn unpacked(path: &Path, context: &Context) -> Result<(Kind, impl BufRead + use<>)> {
    let (first, input) = peek(open(path, "reading the dump", context)?).map_err(unreadable)?;
    let plain: Box<dyn Read> = match first[..] {
        [0x1f, 0x8b, ..] => Box::new(flate2::read::MultiGzDecoder::new(input)),
        [0x28, 0xb5, 0x2f, 0xfd, ..] => Box::new(zstd::Decoder::new(input).map_err(unreadable)?),
        _ => Box::new(input),
    };
    let (first, input) = farshore_disk::text::as_utf8(plain).and_then(peek).map_err(unreadable)?;
    let kind = match first.trim_ascii_start() {
        _ if first == EXPORT_MAGIC => Kind::Farshore,
        [b'{', ..] => Kind::Json,
        [0, 0, 0, ..] => Kind::Binary,
        _ => {
            let what = format!("{} is no dump of JuiceFS or Farshore", path.display());
            return Err(Error::invalid(what, "write one with `juicefs dump` or `farshore dump`; encrypted backups are not read"));
        }
    };
    Ok((kind, BufReader::with_capacity(BUFFER_BYTES, input)))
}

/// Reads a whole dump, and sorts its rows in the directory `work`.
pub(crate) fn read(path: &Path, work: &Path, context: &Context) -> Result<(Head, Tree)> {
    let ((kind, mut input), mut rows) = (unpacked(path, context)?, Rows::new(work));
    let head = match kind {
        Kind::Farshore => Head::Farshore(Box::new(read_export(&mut input, &mut rows)?)),
        Kind::Json => Head::JuiceFs(juicefs::read_json(&mut input, &mut rows)?),
        Kind::Binary => Head::JuiceFs(juicefs::read_binary(&mut input, &mut rows)?),
    };
    // A compressed stream has its checksum at its end.
    if !input.fill_buf().map_err(unreadable)?.is_empty() {
        return Err(malformed("bytes follow its end"));
    }
    Ok((head, rows.finish()?))
}

/// Reads what [`farshore_meta::export`] has written, which has all inodes before their names.
pub(crate) fn read_export(input: impl Read, rows: &mut Rows) -> Result<ExportHead> {
    let ((mut reader, head), mut directories) = (ExportReader::begin(input).map_err(of_export)?, HashSet::new());
    loop {
        let records = reader.records().map_err(of_export)?;
        if records.is_empty() {
            return Ok(head);
        }
        for record in records {
            match record {
                Record::Name { ino, parent, name } => rows.name(ino, (parent, name), directories.contains(&ino))?,
                Record::Inode(ref inode) if inode.node == NewNode::Directory => {
                    directories.insert(inode.ino);
                    rows.record(record)?;
                }
                record => rows.record(record)?,
            }
        }
    }
}
