//! Reads a binary dump of JuiceFS: segments of a type (4 bytes), a length (8) and protobuf, then a mark and a footer. Numbers are big-endian.
//!
//! It has no checksum, but its footer says where each segment begins. The messages here have only the fields that a load needs.

use super::entry::{Attr, Chunk, Kind, Named, Rule, Slice};
use super::setting::{Setting, add_quota};
use crate::error::{Result, malformed, unreadable};
use crate::tree::{Row, Rows};
use bytes::{Buf, TryGetError};
use farshore_control::Error;
use farshore_types::load::Record;
use farshore_types::quota::QuotaTarget;
use farshore_types::{Ino, Xattr};
use prost::Message;
use std::collections::BTreeMap;
use std::io::Read;

/// The type of the segment with the settings, and the highest type.
const SETTINGS: u32 = 1;
const LAST_TYPE: u32 = 15;
/// It stands in the place of a type after the last segment, and in the footer.
const MAGIC: u32 = 0x74_7083;
const VERSION: u32 = 1;
/// Longest segment. JuiceFS writes about 100,000 rows into one.
const SEGMENT_BYTES_MAX: u64 = 256 << 20;
const SLICE_BYTES: usize = 24;

/// Declares messages of protobuf. Each field is its number, its name, its type in protobuf, and that in Rust.
macro_rules! messages {
    ($($message:ident { $($tag:literal $field:ident: [$($kind:tt)+] $type:ty,)+ })+) => {$(
        #[derive(PartialEq, Message)]
        struct $message { $(#[prost($($kind)+, tag = $tag)] $field: $type,)+ }
    )+};
}

messages! {
    Settings { "1" json: [bytes] Vec<u8>, }
    Counter { "1" key: [string] String, "2" value: [uint64] u64, }
    Node { "1" inode: [uint64] u64, "2" data: [bytes] Vec<u8>, }
    Edge { "1" parent: [uint64] u64, "2" inode: [uint64] u64, "3" name: [bytes] Vec<u8>, "4" kind: [uint32] u32, }
    Slices { "1" inode: [uint64] u64, "2" index: [uint32] u32, "3" data: [bytes] Vec<u8>, }
    Attribute { "1" inode: [uint64] u64, "2" name: [bytes] Vec<u8>, "3" value: [bytes] Vec<u8>, }
    Symlink { "1" inode: [uint64] u64, "2" target: [bytes] Vec<u8>, }
    Quota { "1" key: [uint64] u64, "2" max_space: [int64] i64, "3" max_inodes: [int64] i64, }
    Acl { "1" id: [uint32] u32, "2" data: [bytes] Vec<u8>, }
    Batch {
        "1" nodes: [message, repeated] Vec<Node>,
        "2" edges: [message, repeated] Vec<Edge>,
        "3" chunks: [message, repeated] Vec<Slices>,
        "5" xattrs: [message, repeated] Vec<Attribute>,
        "7" symlinks: [message, repeated] Vec<Symlink>,
        "11" quotas: [message, repeated] Vec<Quota>,
        "12" acls: [message, repeated] Vec<Acl>,
        "13" counters: [message, repeated] Vec<Counter>,
        "15" user_quotas: [message, repeated] Vec<Quota>,
        "16" group_quotas: [message, repeated] Vec<Quota>,
    }
    Offsets { "1" offsets: [uint64, repeated] Vec<u64>, }
    Footer { "1" magic: [uint32] u32, "2" version: [uint32] u32, "3" segments: [btree_map = "string, message"] BTreeMap<String, Offsets>, }
}

/// Memory grows with the bytes that arrive, and not with a length that is claimed.
fn read_up_to(input: &mut impl Read, length: u64) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    input.take(length).read_to_end(&mut bytes).map(|_| bytes).map_err(unreadable)
}

fn cut(_: TryGetError) -> Error {
    malformed("it ends too early, or one of its rows does")
}

/// The type and the body of the next segment; `None` after the last.
fn segment(input: &mut impl Read) -> Result<Option<(u32, Vec<u8>)>> {
    let kind = (&read_up_to(input, 4)?[..]).try_get_u32().map_err(cut)?;
    if kind == MAGIC {
        return Ok(None);
    }
    if !(SETTINGS..=LAST_TYPE).contains(&kind) {
        return Err(malformed(format!("it has a segment of type {kind}, which is unknown here")));
    }
    let length = (&read_up_to(input, 8)?[..]).try_get_u64().map_err(cut)?;
    let body = read_up_to(input, length.min(SEGMENT_BYTES_MAX))?;
    if body.len() as u64 == length {
        Ok(Some((kind, body)))
    } else {
        Err(malformed("it ends too early, or a segment is too long"))
    }
}

/// Reads only as far as the settings.
pub(crate) fn settings_in_binary(mut input: impl Read) -> Result<serde_json::Value> {
    while let Some((kind, body)) = segment(&mut input)? {
        if kind == SETTINGS {
            return serde_json::from_slice(&Settings::decode(&body[..]).map_err(malformed)?.json).map_err(malformed);
        }
    }
    Err(malformed("it has no settings"))
}

pub(crate) fn read_binary(mut input: impl Read, rows: &mut Rows) -> Result<Setting> {
    let (mut setting, mut counters, mut offsets, mut offset) = (None, BTreeMap::new(), Vec::new(), 0);
    while let Some((kind, body)) = segment(&mut input)? {
        offsets.push(offset);
        offset += 12 + body.len() as u64;
        if kind == SETTINGS {
            let json = Settings::decode(&body[..]).map_err(malformed)?.json;
            setting = Some(serde_json::from_slice::<Setting>(&json).map_err(malformed)?.accepted(rows)?);
        } else {
            let mut batch = Batch::decode(&body[..]).map_err(malformed)?;
            let is_needed = |counter: &Counter| matches!(counter.key.as_str(), "nextInode" | "nextChunk");
            counters.extend(batch.counters.drain(..).filter(is_needed).map(|counter| (counter.key, counter.value)));
            add_batch(batch, rows)?;
        }
    }
    check_footer(&read_up_to(&mut input, SEGMENT_BYTES_MAX)?, &offsets)?;
    let [next_inode, next_chunk] = ["nextInode", "nextChunk"].map(|key| counters.get(key).copied().unwrap_or(0));
    Ok(setting.ok_or_else(|| malformed("it has no settings"))?.with_counters(next_inode, next_chunk))
}

fn check_footer(bytes: &[u8], offsets: &[u64]) -> Result<()> {
    let whole = bytes.split_last_chunk().filter(|(body, length)| body.len() as u64 == u64::from_be_bytes(**length));
    let footer = Footer::decode(whole.ok_or_else(|| malformed("its footer is cut"))?.0).map_err(malformed)?;
    if (footer.magic, footer.version) != (MAGIC, VERSION) {
        return Err(Error::refused(format!("the binary dump has version {}", footer.version), "write a JSON dump instead"));
    }
    let mut listed: Vec<u64> = footer.segments.into_values().flat_map(|of_type| of_type.offsets).collect();
    listed.sort_unstable();
    if listed == offsets { Ok(()) } else { Err(malformed("its footer lists other segments than it has")) }
}

fn add_batch(batch: Batch, rows: &mut Rows) -> Result<()> {
    for Node { inode, data } in batch.nodes {
        let (attr, number, acls) = parse_node(inode, &data).map_err(cut)?;
        let kind = Kind::numbered(number).ok_or_else(|| malformed(format!("inode {inode} has the type {number}")))?;
        Attr { kind, ..attr }.add_to(rows)?;
        acls.into_iter().try_for_each(|(access, default)| rows.push(Ino(inode), &Row::Acls(access, default)))?;
    }
    for Edge { parent, inode, name, kind } in batch.edges {
        rows.name(Ino(inode), (Ino(parent), name), Kind::numbered(kind) == Some(Kind::Directory))?;
    }
    for Slices { inode, index, data } in batch.chunks {
        let slices = data.chunks(SLICE_BYTES).map(parse_slice).collect::<std::result::Result<_, _>>().map_err(cut)?;
        Chunk { index, slices: Some(slices) }.add_to(Ino(inode), rows)?;
    }
    for Attribute { inode, name, value } in batch.xattrs {
        rows.record(Record::Xattr { ino: Ino(inode), xattr: Xattr { name, value } })?;
    }
    for Symlink { inode, target } in batch.symlinks {
        rows.push(Ino(inode), &Row::Target(target))?;
    }
    for Acl { id, data } in batch.acls {
        rows.acls.insert(id, parse_rule(&data).map_err(cut)?.value());
    }
    let directories = batch.quotas.iter().map(|quota| (Ok(QuotaTarget::Directory(Ino(quota.key))), quota));
    let users = batch.user_quotas.iter().map(|quota| (u32::try_from(quota.key).map(QuotaTarget::User), quota));
    let groups = batch.group_quotas.iter().map(|quota| (u32::try_from(quota.key).map(QuotaTarget::Group), quota));
    for (target, quota) in directories.chain(users).chain(groups) {
        let target = target.map_err(|_| malformed(format!("a quota is for {}, which is no user or group", quota.key)))?;
        add_quota(rows, target, quota.max_space.into(), quota.max_inodes.into());
    }
    Ok(())
}

type Parsed<T> = std::result::Result<T, TryGetError>;

/// The numbers of an inode's two ACLs.
type AclIds = (u32, u32);

/// An inode's attributes, the number of its type, and its ACLs. The fields after `rdev` came with later versions.
fn parse_node(inode: u64, mut data: &[u8]) -> Parsed<(Attr, u32, Option<AclIds>)> {
    let (flags, mode, uid, gid) = (data.try_get_u8()?, data.try_get_u16()?, data.try_get_u32()?, data.try_get_u32()?);
    let mut time = || Ok::<_, TryGetError>((data.try_get_i64()?, data.try_get_u32()?));
    let [(atime, atimensec), (mtime, mtimensec), (ctime, ctimensec)] = [time()?, time()?, time()?];
    let (nlink, length, rdev) = (data.try_get_u32()?, data.try_get_u64()?, data.try_get_u32()?);
    let _parent = data.try_get_u64();
    let acls = if data.len() >= 8 { Some((data.try_get_u32()?, data.try_get_u32()?)) } else { None };
    let (tier, number, mode, kind) = (data.try_get_u8().unwrap_or(0), u32::from(mode >> 12), mode & 0o7777, Kind::default());
    let attr = Attr {
        inode,
        flags,
        kind,
        mode,
        uid,
        gid,
        atime,
        mtime,
        ctime,
        atimensec,
        mtimensec,
        ctimensec,
        nlink,
        length,
        rdev,
        tier,
    };
    Ok((attr, number, acls))
}

fn parse_slice(mut data: &[u8]) -> Parsed<Slice> {
    let (pos, id) = (data.try_get_u32()?, data.try_get_u64()?);
    Ok(Slice { chunkid: 0, id, pos, size: data.try_get_u32()?, off: data.try_get_u32()?, len: data.try_get_u32()? })
}

fn parse_rule(mut data: &[u8]) -> Parsed<Rule> {
    let (owner, group, mask, other) = (data.try_get_u16()?, data.try_get_u16()?, data.try_get_u16()?, data.try_get_u16()?);
    let mut list = || -> Parsed<Vec<Named>> {
        (0..data.try_get_u32()?).map(|_| Ok(Named { id: data.try_get_u32()?, perm: data.try_get_u16()? })).collect()
    };
    Ok(Rule { owner, group, other, mask, users: Some(list()?), groups: Some(list()?) })
}
