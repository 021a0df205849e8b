//! Translates the rows of a state of the release into rows of version 1. Keys stay as they are.
//!
//! | rows | change, besides the version in the first byte |
//! |---|---|
//! | header | the state machine's version becomes 1 |
//! | lineage, volume | gain fields |
//! | directory with a recalled lease | loses the time of the recall |
//! | extent | its origin has a bit of its own |
//! | kept replies | dropped, because no client of the release comes back |
//! | ledger | the home row and the deletion queue change; floors are dropped |
//! | before-images, the node's own rows | dropped |

use crate::Error;
use crate::entry::{self, decode};
use crate::packed::{Inode, Unpack};
use farshore_meta::kv::{KvRead, KvWrite, Space, StorageError};
use farshore_syncer::{Home, LocalTxn};
use farshore_types::topology::Topology;
use farshore_types::{CROWDED, Chain, ControlTime, Digest, Epoch, Ino, LogIndex, LogTime, Query, QueryReply, Slot};
use serde::Serialize;
use std::collections::BTreeMap;

/// The high bits of a shared row's first byte, in the release and in version 1.
const OLD: u8 = 5 << 4;
const NEW: u8 = 1 << 4;
/// The version of the release's state machine with which a volume began.
const FIRST_VERSION: u32 = 10;

/// What the release's state has, version 1 lacks, and a replay needs.
pub struct Extras {
    /// The version of the release's state machine.
    pub version: u32,
    /// When each directory's lease was first recalled.
    pub recalled: BTreeMap<Ino, LogTime>,
}

pub fn damaged(key: &[u8]) -> Error {
    StorageError::damaged(Space::Shared, key, "the row is not one of that release").into()
}

fn encode(value: &impl Serialize) -> Vec<u8> {
    postcard::to_extend(value, vec![NEW]).expect("plain data always serialises into memory")
}

/// Stores the digest of the shared rows.
pub fn seal(kv: &mut dyn KvWrite) -> Result<(), StorageError> {
    let digest = farshore_meta::digest_of(kv)?;
    kv.put(Space::Shared, b"d", &encode(&digest))
}

/// The inode and chunk in an extent's key, and the bytes of the key that name them.
pub fn chunk_of(key: &[u8]) -> Option<(Ino, u32, &[u8])> {
    let mut rest = Unpack(key.get(1..)?);
    let (ino, chunk) = (Ino(rest.id()?), rest.id()?.try_into().ok()?);
    Some((ino, chunk, &key[1..key.len() - rest.0.len()]))
}

/// Writes the rows of `old` into the empty state `new`. Fails if the old rows do not have their stored digest.
pub fn translate(old: &dyn KvRead, new: &mut dyn KvWrite, topology: &Topology) -> Result<Extras, Error> {
    let stored = old.get(Space::Shared, b"d")?.map(|row| row.get(1..).and_then(decode::<Digest>));
    if stored.unwrap_or(Some(Digest::default())) != Some(farshore_meta::digest_of(old)?) {
        return Err(Error::Unreadable("its rows do not have their stored digest".to_owned()));
    }
    let mut extras = Extras { version: FIRST_VERSION, recalled: BTreeMap::new() };
    for row in old.scan(Space::Shared, &[], None)? {
        let (key, value) = row?;
        if let Some(value) = shared_row(key, value, topology, &mut extras)? {
            new.put(Space::Shared, key, &value)?;
        }
    }
    if stored.is_some() {
        seal(new)?;
    }
    ledger(old, new)?;
    Ok(extras)
}

type HeaderRow = (LogIndex, Chain, u32, LogTime, ControlTime, bool, u64, u64, u32);

/// The new value of a shared row; `None` if the row is dropped.
fn shared_row(key: &[u8], value: &[u8], topology: &Topology, extras: &mut Extras) -> Result<Option<Vec<u8>>, Error> {
    let damaged = || damaged(key);
    let (first, body) = value.split_first().filter(|(first, _)| *first & 0xF0 == OLD).ok_or_else(damaged)?;
    let low_bits = first & 0x0F;
    let with = |low_bits: u8, body: &[u8]| [&[NEW | low_bits], body].concat();
    Ok(Some(match key.first().ok_or_else(damaged)? {
        b'd' | b'R' => return Ok(None),
        b'h' => {
            // The release never froze a volume. Its `false` has the same byte as today's `None`.
            let mut header: HeaderRow = decode(body).filter(|header: &HeaderRow| !header.5).ok_or_else(damaged)?;
            extras.version = std::mem::replace(&mut header.2, 1);
            encode(&header)
        }
        b'L' => {
            let epochs: Vec<(entry::Epoch, Slot, u64)> = decode(body).ok_or_else(damaged)?;
            encode(&epochs.into_iter().map(|(epoch, slot, first)| (Epoch::from(epoch), slot, first)).collect::<Vec<_>>())
        }
        b'v' => encode(&decode::<entry::Volume>(body).ok_or_else(damaged)?.convert(topology)?),
        b'i' => match Inode::read(value).ok_or_else(damaged)?.recalled {
            Some((time, length)) => {
                extras.recalled.insert(Ino(Unpack(&key[1..]).id().ok_or_else(damaged)?), time);
                with(low_bits, &body[..body.len() - length])
            }
            None => with(low_bits, body),
        },
        // The release has 2 for a slice with an origin. Version 1 has one bit for the slice, and one for its origin.
        b'c' if low_bits == 2 => with(0b11, body),
        b'c' | b'e' | b'l' | b'o' | b'r' | b's' | b'u' | b'I' | b'N' | b'S' | b'W' => with(low_bits, body),
        _ => return Err(damaged()),
    }))
}

/// Marks the chunks of a translated state that have so many extents that clients should merge them. The release had no such marks.
pub fn mark_crowded(kv: &mut dyn KvWrite) -> Result<(), Error> {
    let since = farshore_meta::header(kv)?.index;
    let (mut present, mut count, mut marks) = (&[][..], 0, Vec::new());
    for row in kv.scan(Space::Shared, b"c", Some(b"d"))? {
        let (key, _) = row?;
        let (ino, chunk, name) = chunk_of(key).ok_or_else(|| damaged(key))?;
        (present, count) = (name, if name == present { count + 1 } else { 1 });
        if count == CROWDED
            && let Ok(QueryReply::Slices(extents)) = farshore_meta::query(kv, &Query::Slices { ino, chunk })?
        {
            let bucket = extents.iter().rev().find_map(|extent| extent.origin);
            marks.push(([b"m", name].concat(), encode(&(since, bucket))));
        }
    }
    marks.iter().try_for_each(|(key, mark)| kv.put(Space::Shared, key, mark))?;
    Ok(seal(kv)?)
}

/// Translates the rows of the ledger and of full syncs.
fn ledger(old: &dyn KvRead, new: &mut dyn KvWrite) -> Result<(), Error> {
    for row in old.scan(Space::Local, b"L", Some(b"M"))?.chain(old.scan(Space::Local, b"W", Some(b"X"))?) {
        match row? {
            (key @ b"Lz", value) => {
                let (_format, cluster, region, incarnation, block_size): (u8, _, _, _, _) =
                    decode(value).ok_or_else(|| damaged(key))?;
                let home = Home { cluster: Some(cluster), region, incarnation, block_size };
                farshore_syncer::set_home(&mut LocalTxn::new(new), &home)?;
            }
            // A row of the deletion queue keeps only its format byte.
            (key @ [b'L', b'd', ..], [format, ..]) => new.put(Space::Local, key, &[*format])?,
            (key, value) => new.put(Space::Local, key, value)?,
        }
    }
    Ok(())
}
