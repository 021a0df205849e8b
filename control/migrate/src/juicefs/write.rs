//! Writes a JSON dump that JuiceFS loads. Entries are sorted on disk by their directories, in an order in which each tree is contiguous.

use super::entry::{Attr, Chunk, Kind, Quota, Rule, Slice, Xattr};
use super::escape::escape;
use super::setting::META_VERSION;
use super::{Storage, TRASH};
use crate::error::{Result, of_work};
use crate::node::{Name, Node};
use crate::plan::SliceRow;
use crate::sort::{Sorted, Sorter, sorter_in};
use crate::tree::Tree;
use farshore_control::internal::io_failed;
use farshore_control::progress::Unit;
use farshore_control::{Context, Error};
use farshore_meta::ExportHead;
use farshore_types::name::quoted;
use farshore_types::quota::{Limits, QuotaTarget, space_of};
use farshore_types::trash::{HOUR_US, hour_name, name_in_trash};
use farshore_types::xattr::{ACCESS_ACL, DEFAULT_ACL};
use farshore_types::{Acl, ExtentView, LogTime, NewNode, SliceId, counted};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::io::{self, Write};
use std::path::Path;

/// Most files that a refusal names.
const NAMED_MAX: usize = 20;
/// The sort key of the trash's first hour, which follows those of all directories.
const FIRST_HOUR: u64 = 1 << 32;
const PROGRESS_EVERY: u64 = 4096;

/// One name, as it is written.
#[derive(Serialize, Deserialize)]
struct Entry {
    /// The number of directories above it.
    depth: u32,
    is_directory: bool,
    #[serde(with = "serde_bytes")]
    name: Vec<u8>,
    /// Its members in JSON, without its own entries.
    #[serde(with = "serde_bytes")]
    members: Vec<u8>,
    /// Why JuiceFS could not read it.
    obstacle: Option<String>,
}

/// All entries of a volume.
pub(crate) struct Entries {
    sorted: Sorted<Entry>,
    quotas: BTreeMap<QuotaTarget, Limits>,
    pub inodes: u64,
    space: u64,
    /// Above all numbers of inodes, and above those of slices.
    next: (u64, u64),
}

fn to_json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("plain data always serialises")
}

fn slices_of(view: &ExtentView, id: u64) -> impl Iterator<Item = Slice> {
    let mut next = view.offset;
    view.ranges.iter().map(move |range| {
        let (size, off) = if id == 0 { (range.length, 0) } else { (view.slice.size, next) };
        next = next.saturating_add(range.length);
        Slice { chunkid: 0, id, pos: range.position, size, off, len: range.length }
    })
}

fn members_of(node: &Node, storage: &Storage) -> std::result::Result<String, &'static str> {
    if node.is_imported() {
        return Err("it is imported, and `farshore import --copy` has not taken it in");
    }
    let links = if node.is_directory() { 2 } else { node.names.len() as u32 };
    let mut members = format!("\"attr\":{}", to_json(&Attr::of(&node.inode, links)));
    if let NewNode::Symlink(target) = &node.inode.node {
        members += &format!(",\"symlink\":\"{}\"", escape(target));
    }
    let mut xattrs = Vec::new();
    for xattr in &node.xattrs {
        let name = std::str::from_utf8(&xattr.name).map_err(|_| "the name of an extended attribute is not UTF-8")?;
        match Acl::parse(&xattr.value).filter(|_| [ACCESS_ACL, DEFAULT_ACL].contains(&&xattr.name[..])) {
            Some(acl) => members += &format!(",\"{}\":{}", name.trim_start_matches("system."), to_json(&Rule::of(&acl))),
            None => xattrs.push(Xattr { name: name.to_owned(), value: escape(&xattr.value) }),
        }
    }
    let mut chunks = Vec::new();
    for extents in node.extents.chunk_by(|one, other| one.0 == other.0) {
        let mut slices = Vec::new();
        for (_, view) in extents {
            slices.extend(slices_of(view, storage.id_of(view)?));
        }
        chunks.push(Chunk { index: extents[0].0, slices: Some(slices) });
    }
    members.extend((!xattrs.is_empty()).then(|| format!(",\"xattrs\":{}", to_json(&xattrs))));
    members.extend((!chunks.is_empty()).then(|| format!(",\"chunks\":{}", to_json(&chunks))));
    Ok(members)
}

/// A directory of JuiceFS's trash.
fn trash_directory(number: u64, depth: u32, name: String, time: LogTime) -> Entry {
    let secs = (time.0 / 1_000_000) as i64;
    let attr = Attr { inode: TRASH.0 + number, kind: Kind::Directory, mode: 0o555, nlink: 2, ..Attr::default() };
    let members = format!("\"attr\":{}", to_json(&Attr { atime: secs, mtime: secs, ctime: secs, ..attr })).into_bytes();
    Entry { depth, is_directory: true, name: name.into_bytes(), members, obstacle: None }
}

impl Entries {
    /// Also returns the slices that were written to another bucket than the one that JuiceFS reads.
    pub fn of(mut tree: Tree, storage: &Storage, work: &Path, context: &Context) -> Result<(Entries, Sorter<SliceRow>)> {
        let (mut sorter, mut elsewhere) = (sorter_in(work), sorter_in(work));
        let (mut inodes, mut space, mut next, mut hours) = (0, 0_u64, (0, 1), BTreeMap::new());
        tree.visit(context, |tree, (node, _)| {
            let (ino, is_directory) = (node.inode.ino, node.is_directory());
            (inodes, space, next.0) = (inodes + 1, space.saturating_add(space_of(node.inode.size)), ino.0 + 1);
            for (_, view) in node.extents.iter().filter(|(_, view)| view.slice.id != SliceId::HOLE) {
                next.1 = next.1.max(storage.id_of(view).unwrap_or(0) + 1);
                if view.origin != storage.bucket {
                    elsewhere.push((view.slice.id.0, 0), &SliceRow::of(ino, view)).map_err(of_work)?;
                }
            }
            let members = members_of(&node, storage);
            let (obstacle, members) =
                (members.as_ref().err().map(|why| (*why).to_owned()), members.unwrap_or_default().into_bytes());
            let mut entry = Entry { depth: 0, is_directory, name: b"FSTree".to_vec(), members, obstacle };
            if node.names.is_empty() {
                return sorter.push((tree.position(ino).map_or(0, |(order, _)| order.into()), 0), &entry).map_err(of_work);
            }
            for Name { parent, name } in node.names {
                let key = match (node.removed, tree.position(ino), tree.position(parent).unwrap_or_default()) {
                    (Some(time), ..) => {
                        (entry.depth, entry.name) = (2, name_in_trash(parent, ino, &name));
                        hours.insert(FIRST_HOUR + time.0 / HOUR_US, time);
                        (FIRST_HOUR + time.0 / HOUR_US, ino.0)
                    }
                    (None, own, (order, depth)) => {
                        (entry.depth, entry.name) = (depth + 1, name);
                        own.map_or((order.into(), ino.0), |(order, _)| (order.into(), 0))
                    }
                };
                sorter.push(key, &entry).map_err(of_work)?;
            }
            Ok(())
        })?;
        for (number, (key, time)) in (1..).zip(hours) {
            if number == 1 {
                sorter.push((FIRST_HOUR - 1, 0), &trash_directory(0, 0, "Trash".to_owned(), time)).map_err(of_work)?;
            }
            sorter.push((key, 0), &trash_directory(number, 1, hour_name(time), time)).map_err(of_work)?;
        }
        Ok((Entries { sorted: sorter.finish().map_err(of_work)?, quotas: tree.quotas, inodes, space, next }, elsewhere))
    }

    /// All that comes before the tree. JuiceFS needs the quotas first.
    fn preamble(&self, head: &ExportHead, storage: &Storage) -> String {
        let (mut setting, mut quotas) = (storage.settings(&head.volume), [Map::new(), Map::new(), Map::new()]);
        for (target, Limits { bytes, inodes }) in &self.quotas {
            let limit = |limit: &Option<u64>| limit.map_or(-1, |limit| i64::try_from(limit).unwrap_or(i64::MAX));
            let (list, id) = match *target {
                QuotaTarget::Directory(ino) => (0, ino.0),
                QuotaTarget::User(uid) => (1, uid.into()),
                QuotaTarget::Group(gid) => (2, gid.into()),
                QuotaTarget::Volume => {
                    (setting["Capacity"], setting["Inodes"]) = (json!(bytes.unwrap_or(0)), json!(inodes.unwrap_or(0)));
                    continue;
                }
            };
            quotas[list].insert(id.to_string(), json!(Quota { max_space: limit(bytes), max_inodes: limit(inodes) }));
        }
        (setting["TrashDays"], setting["MetaVersion"]) = (json!(head.volume.trash_days), json!(META_VERSION));
        (setting["EnableACL"], setting["DirStats"]) = (json!(true), json!(true));
        setting["UserGroupQuota"] = json!(!quotas[1].is_empty() || !quotas[2].is_empty());
        let counters = json!({
            "usedSpace": self.space.min(i64::MAX as u64), "usedInodes": self.inodes - 1,
            "nextInodes": self.next.0, "nextChunk": self.next.1, "nextSession": 0, "nextTrash": 0,
        });
        let [directories, users, groups] = quotas.map(Value::Object);
        format!(
            "{{\n\"Setting\":{setting},\n\"Counters\":{counters},\n\"Quotas\":{directories},\n\"UserQuotas\":{users},\n\"GroupQuotas\":{groups}"
        )
    }

    /// Fails after the last entry if JuiceFS could not read some of them.
    pub fn write(mut self, head: &ExportHead, storage: &Storage, out: &mut dyn Write, context: &Context) -> Result<()> {
        let failed = |error| io_failed("write the dump", &error);
        let task = context.task("writing the dump", Unit::Bytes, Some(self.sorted.total));
        out.write_all(self.preamble(head, storage).as_bytes()).map_err(failed)?;
        let (mut nesting, mut written, mut unreadable, mut named) = (Nesting::default(), 0, 0_u64, Vec::new());
        while let Some((_, entries)) = self.sorted.next_group().map_err(of_work)? {
            for entry in entries {
                nesting.write(&entry, out).map_err(failed)?;
                if let Some(why) = &entry.obstacle {
                    unreadable += 1;
                    named.extend((named.len() < NAMED_MAX).then(|| format!("{}: {why}", quoted(&nesting.path_of(&entry)))));
                }
            }
            written += 1;
            if written % PROGRESS_EVERY == 0 {
                task.set_position(self.sorted.read);
            }
        }
        if unreadable > 0 {
            let what = format!("JuiceFS could not read {} in the bucket of {}", counted(unreadable, "file"), storage.region);
            return Err(Error::refused(
                what,
                named.join("\n") + "\nname another region with --region, or copy these files and remove them",
            ));
        }
        nesting.leave(0, out).and_then(|()| out.write_all(b"\n}\n")).map_err(failed)
    }
}

/// The directories whose entries are being written.
#[derive(Default)]
struct Nesting {
    names: Vec<Vec<u8>>,
    /// Whether the innermost one has no entry yet.
    is_empty: bool,
}

impl Nesting {
    fn leave(&mut self, depth: usize, out: &mut dyn Write) -> io::Result<()> {
        while self.names.len() > depth {
            self.names.pop();
            self.is_empty = false;
            out.write_all(b"}}")?;
        }
        Ok(())
    }

    fn write(&mut self, entry: &Entry, out: &mut dyn Write) -> io::Result<()> {
        self.leave(entry.depth as usize, out)?;
        write!(out, "{}\n\"{}\":{{", if self.is_empty { "" } else { "," }, escape(&entry.name))?;
        out.write_all(&entry.members)?;
        self.is_empty = entry.is_directory;
        self.names.extend(entry.is_directory.then(|| entry.name.clone()));
        out.write_all(if entry.is_directory { b",\"entries\":{" } else { b"}" })
    }

    /// The path of the entry that was written last.
    fn path_of(&self, entry: &Entry) -> Vec<u8> {
        let mut names = self.names.clone();
        names.extend((!entry.is_directory).then(|| entry.name.clone()));
        names[0] = if names[0] == b"Trash" { b"/.trash".to_vec() } else { Vec::new() };
        names.join(&b'/')
    }
}
