//! The plan of a load: a whole dump, checked and in the order in which it is sent. It lies in the load's directory until the load ends.

use crate::error::{Result, malformed, of_work};
use crate::input::{self, Head};
use crate::node::Node;
use crate::renumber::Renumbering;
use crate::sort::{Sorter, sorter_in};
use crate::spool::{Reader, Writer};
use farshore_control::{Context, Error};
use farshore_meta::MAX_QUOTAS;
use farshore_types::pack::looks_packed;
use farshore_types::quota::{Limits, QuotaTarget};
use farshore_types::{COUNTER_BITS, ExtentView, Ino, RESERVED_SLOT, SliceId, Uuid, counted};
use serde::{Deserialize, Serialize};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::Path;

/// The files of a plan: the [`Plan`], which is written last; the directories, each after its parent; all other nodes; the slices.
const PLAN: &str = "plan";
pub(crate) const NODES: [&str; 2] = ["directories", "files"];
pub(crate) const SLICES: &str = "slices";
/// Most properties that a message names.
const NAMED_MAX: usize = 10;
/// The counters of a dump leave half of each range of ids to the volume.
const COUNTER_MAX: u64 = 1 << (COUNTER_BITS - 1);

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Plan {
    /// The fingerprint of the dump.
    pub id: Uuid,
    pub head: Head,
    pub quotas: Vec<(QuotaTarget, Limits)>,
    pub records: u64,
    /// The length of all slices.
    pub bytes: u64,
    /// Above the counters of all inodes and slices that the dumped volume has issued.
    pub next_ino: u64,
    pub next_slice: u64,
    /// The number of properties that Farshore cannot keep, and the first of them.
    unsupported: (u64, Vec<String>),
}

/// A slice, once for all files that show it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SliceRow {
    pub id: SliceId,
    pub size: u32,
    /// One of these files.
    pub ino: Ino,
    /// A dump of JuiceFS has neither.
    pub checksums: Vec<u32>,
    pub stored_lengths: Vec<u32>,
}

impl SliceRow {
    pub fn of(ino: Ino, view: &ExtentView) -> SliceRow {
        let (checksums, stored_lengths) = (view.slice.checksums.clone(), view.stored_lengths.clone());
        SliceRow { id: view.slice.id, size: view.slice.size, ino, checksums, stored_lengths }
    }
}

pub(crate) fn counter_of(id: u64) -> u64 {
    id % (1 << COUNTER_BITS)
}

/// Whether a cluster could have issued this id.
fn is_issued(id: u64) -> bool {
    is_below(id, COUNTER_MAX)
}

fn is_below(id: u64, next: u64) -> bool {
    id >> COUNTER_BITS < u64::from(RESERVED_SLOT.0) && (1..next).contains(&counter_of(id))
}

impl Plan {
    /// The plan that an earlier run has made of the same dump.
    pub fn earlier(work: &Path, id: Uuid) -> Option<Plan> {
        Reader::<Plan>::open(&work.join(PLAN)).ok()?.next()?.ok().filter(|plan| plan.id == id)
    }

    /// Reads a dump, and writes its plan into an empty directory.
    pub fn make(dump: &Path, id: Uuid, work: &Path, context: &Context) -> Result<Plan> {
        let (head, mut tree) = input::read(dump, work, context)?;
        let (next_ino, next_slice) = match &head {
            Head::JuiceFs(setting) => (counter_of(setting.next_inode), setting.next_chunk),
            Head::Farshore(head) => (head.next_ino, head.next_slice),
        };
        let quotas = Vec::from_iter(std::mem::take(&mut tree.quotas));
        if quotas.len() > MAX_QUOTAS {
            return Err(Error::refused(format!("the dump has more than {MAX_QUOTAS} quotas"), "delete some, and dump again"));
        }
        let records = quotas.len() as u64;
        let mut plan = Plan { id, head, quotas, records, bytes: 0, next_ino, next_slice, unsupported: Default::default() };
        let (mut directories, mut names) = (sorter_in(work), sorter_in(work));
        let (mut slices, mut files) = (sorter_in(work), Writer::create(&work.join(NODES[1])).map_err(of_work)?);
        tree.visit(context, |tree, (mut node, unsupported)| {
            plan.add(&mut node, unsupported)?;
            let ino = node.inode.ino;
            for name in node.names.iter().filter(|_| node.removed.is_none()) {
                let mut hasher = DefaultHasher::new();
                name.name.hash(&mut hasher);
                names.push((name.parent.0, hasher.finish()), &ino).map_err(of_work)?;
            }
            for (_, view) in node.extents.iter().filter(|(_, view)| view.slice.id != SliceId::HOLE) {
                // The limit on references counts for each part of a pack.
                let part = if looks_packed(view) { u64::from(view.offset) } else { 0 };
                slices.push((view.slice.id.0, part), &SliceRow::of(ino, view)).map_err(of_work)?;
            }
            match tree.position(ino) {
                Some((order, _)) => directories.push((order.into(), 0), &node).map_err(of_work),
                None => files.push(&node).map_err(of_work),
            }
        })?;
        drop(tree);
        files.finish().map_err(of_work)?;
        check_names(names)?;
        write_directories(directories, &work.join(NODES[0])).map_err(of_work)?;
        plan.bytes = write_slices(slices, &work.join(SLICES))?;
        plan.next_slice =
            Renumbering::of_slices(&plan.head, &work.join(SLICES)).map_err(of_work)?.map_or(plan.next_slice, |ids| ids.next);
        if plan.next_ino.max(plan.next_slice) > COUNTER_MAX {
            return Err(Error::refused(format!("the dump's counters of ids exceed {COUNTER_MAX}"), "copy its files instead"));
        }
        let mut writer = Writer::create(&work.join(PLAN)).map_err(of_work)?;
        writer.push(&plan).and_then(|()| writer.finish()).map_err(of_work)?;
        Ok(plan)
    }

    /// Counts a node, and gives the slices of JuiceFS their ids.
    fn add(&mut self, node: &mut Node, unsupported: Vec<String>) -> Result<()> {
        let (too_high, copy) = ("a number that is too high for Farshore", "copy the volume's files instead");
        if !is_issued(node.inode.ino.0) {
            return Err(node.refusal(too_high, copy));
        }
        // Any user of JuiceFS can set such an attribute, and readers would follow it with their credentials.
        if node.is_imported() && matches!(self.head, Head::JuiceFs(_)) {
            return Err(node.refusal("the extended attribute farshore.import, which is reserved", "remove it, and dump again"));
        }
        let parents = node.names.iter().map(|name| name.parent.0).filter(|parent| is_issued(*parent));
        self.next_ino = parents.chain([node.inode.ino.0]).map(|ino| counter_of(ino) + 1).fold(self.next_ino, u64::max);
        for at in 0..node.extents.len() {
            let (view, id) = (&node.extents[at].1, node.extents[at].1.slice.id);
            match &self.head {
                _ if id == SliceId::HOLE => {}
                Head::JuiceFs(setting) => {
                    let foreign =
                        setting.encoding()?.id(id.0).ok_or_else(|| node.refusal(&format!("a slice with {too_high}"), copy))?;
                    (node.extents[at].1.slice.id, self.next_slice) = (foreign, self.next_slice.max(id.0 + 1));
                }
                Head::Farshore(head) => {
                    let (blocks, lengths) =
                        (view.slice.size.div_ceil(head.volume.block_size.max(1)) as usize, &view.stored_lengths);
                    let has_lengths = if lengths.is_empty() { !head.volume.encrypted } else { lengths.len() == blocks };
                    let has_id = id.foreign().is_some() || is_below(id.0, head.next_slice);
                    if !has_id || !has_lengths || view.slice.checksums.len() != blocks {
                        return Err(malformed(format!("{} has a slice that its volume cannot have", node.described())));
                    }
                }
            }
        }
        let (count, named) = &mut self.unsupported;
        *count += unsupported.len() as u64;
        named.extend(unsupported.iter().take(NAMED_MAX - named.len()).map(|what| format!("{} has {what}", node.described())));
        self.records += node.record_count();
        Ok(())
    }

    /// What the dump has and Farshore cannot keep, in lines; `None` if there is nothing.
    pub fn unsupported(&self) -> Option<(String, String)> {
        let (count, named) = &self.unsupported;
        (*count > 0)
            .then(|| (format!("the dump has {} that Farshore cannot keep", counted(*count, "attribute")), named.join("\n")))
    }
}

/// Refuses a name that two inodes have. Each is known by its directory and a hash of 64 bits.
fn check_names(names: Sorter<Ino>) -> Result<()> {
    let mut names = names.finish().map_err(of_work)?;
    while let Some(((parent, _), inos)) = names.next_group().map_err(of_work)? {
        if let [one, other, ..] = inos[..] {
            return Err(malformed(format!("inodes {one} and {other} have the same name in the directory with inode {parent}")));
        }
    }
    Ok(())
}

fn write_directories(directories: Sorter<Node>, path: &Path) -> std::io::Result<()> {
    let (mut directories, mut writer) = (directories.finish()?, Writer::create(path)?);
    while let Some((_, nodes)) = directories.next_group()? {
        nodes.iter().try_for_each(|node| writer.push(node))?;
    }
    writer.finish()
}

/// Writes each slice once, in the order of ids. Returns the length of all.
pub(crate) fn write_slices(slices: Sorter<SliceRow>, path: &Path) -> Result<u64> {
    let (mut slices, mut writer, mut bytes) = (slices.finish().map_err(of_work)?, Writer::create(path).map_err(of_work)?, 0);
    let mut last: Option<SliceRow> = None;
    while let Some((_, rows)) = slices.next_group().map_err(of_work)? {
        let Some(row) = rows.first() else { continue };
        let written = last.as_ref().filter(|last| last.id == row.id);
        let first = written.unwrap_or(row);
        if let Some(other) = rows.iter().find(|other| other.size != first.size) {
            return Err(malformed(format!("inodes {} and {} give one slice two lengths", first.ino, other.ino)));
        }
        if written.is_none() {
            bytes += u64::from(row.size);
            writer.push(row).map_err(of_work)?;
            last = Some(row.clone());
        }
    }
    writer.finish().map(|()| bytes).map_err(of_work)
}
