//! `--manifest FILE` and `--export DIR`: saves the list of losses, and the last contents of the lost files. Only the owner can read the
//! output, because it has data of all users of the volume.

use super::absent::{joined, render_ranges};
use super::export_dir::{Draft, ExportDir};
use super::losses::Losses;
use super::receipts::Receipts;
use super::{export_xattrs, manifest_file, remark};
use crate::buckets::Buckets;
use crate::progress::Unit;
use crate::text::json;
use crate::{Context, Deployment, Error, io_error};
use farshore_client::internal::chunk_fragments;
use farshore_types::loss::{ByteRange, LostChunk};
use farshore_types::name::quoted;
use farshore_types::{CHUNK_SIZE, InodeFlags, counted_with};
use farshore_wire::manifest::Manifest;
use futures::stream::{self, StreamExt};
use std::io;
use std::path::{Path, PathBuf};

/// Most files that are exported at once. Each has one block in memory.
const AT_ONCE: usize = 8;

/// Where a loss manifest and the lost files are saved. The default saves nothing.
#[derive(Clone, Debug, Default)]
pub struct Outputs {
    /// The file for the loss manifest, as JSON lines. An earlier manifest that differs is kept as `FILE.N`.
    pub manifest: Option<PathBuf>,
    /// The directory for the contents of the lost files, as `DIR/epoch-N/PATH`. A file that lacks blocks ends in `.partial`.
    /// `DIR/epoch-N.xattrs` has their extended attributes.
    pub export: Option<PathBuf>,
}

/// Whether the contents of the lost files are saved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exported {
    No,
    /// With all blocks that exist.
    Yes,
    /// Files are partial, and a bucket that was not searched in full may have the rest.
    Doubtful,
}

impl Outputs {
    /// Fails unless the manifest and the export can be written. Commands call this before a step that cannot be undone.
    pub(super) fn check(&self) -> Result<(), Error> {
        if let Some(path) = &self.export {
            ExportDir::open(path).and_then(|dir| dir.draft().map(drop)).map_err(|error| io_error("export to", path, &error))?;
        }
        if let Some(path) = &self.manifest {
            manifest_file::check(path).map_err(|error| io_error("write the manifest to", path, &error))?;
        }
        Ok(())
    }

    pub(super) async fn write(&self, deployment: &Deployment, losses: &Losses, buckets: &Buckets<'_>) -> Result<Exported, Error> {
        let context = &deployment.context;
        if let Some(path) = &self.manifest {
            let text: String = losses.lines().map(|line| json(&line, false) + "\n").collect();
            manifest_file::write(context, path, &text).map_err(|error| io_error("write the manifest to", path, &error))?;
            remark(context, &format!("the manifest is in {}", path.display()));
        }
        let Some(path) = &self.export else { return Ok(Exported::No) };
        let exported = export(context, path, &losses.manifest, &buckets.patient().unlocked().await?).await?;
        if exported == Exported::Yes
            && let Err(error) = Receipts::of(deployment, losses).add(losses)
        {
            remark(
                context,
                &format!(
                    "the export is not recorded in {}, so `manifest dismiss` will ask: {error}",
                    deployment.dir.root().display()
                ),
            );
        }
        Ok(exported)
    }
}

fn is_imported(file: &LostChunk) -> bool {
    file.attr.flags.has_any(InodeFlags::IMPORTED)
}

/// The chunks of each lost file that an export saves.
pub(super) fn files(manifest: &Manifest) -> impl Iterator<Item = &[LostChunk]> {
    let all = manifest.chunks.chunk_by(|one, next| (one.end, one.attr.ino) == (next.end, next.attr.ino));
    all.filter(|file| !is_imported(&file[0]))
}

/// Exports all files that it can, and fails afterwards if one could not be written.
async fn export(context: &Context, path: &Path, manifest: &Manifest, buckets: &Buckets<'_>) -> Result<Exported, Error> {
    let dir = &ExportDir::open(path).map_err(|error| io_error("export to", path, &error))?;
    for name in export_xattrs::export(dir, &manifest.xattrs).map_err(|error| io_error("export to", path, &error))? {
        remark(context, &format!("extended attributes are in {}/{}, for `setfattr --restore`", path.display(), quoted(&name)));
    }
    if manifest.chunks.iter().any(is_imported) {
        remark(context, "imported files are not exported; `farshore import` brings them back");
    }
    let exports = files(manifest).map(|file| async move { (&file[0], export_file(context, dir, file, buckets).await) });
    let mut exports = stream::iter(exports).buffer_unordered(AT_ONCE).boxed();
    let progress = context.task("exporting lost files", Unit::Nothing, None);
    let (mut whole, mut partial, mut failed) = (0_u64, 0_u64, 0_u64);
    while let Some((file, done)) = exports.next().await {
        match done {
            Ok(true) => whole += 1,
            Ok(false) => partial += 1,
            Err(error) => {
                failed += 1;
                remark(context, &format!("{} is not exported: {error}", title(file)));
            }
        }
        progress.set_message(&format!("{} so far", whole + partial));
    }
    drop(progress);
    remark(context, &format!("lost files in {}: {whole} whole, {partial} partial", path.display()));
    if failed > 0 {
        let fix = "their blocks are kept until the manifest is dismissed; repeat the command with another --export, or without";
        return Err(Error::failed(format!("{} not exported", counted_with(failed, "lost file", ["is", "are"])), fix));
    }
    if partial > 0 && buckets.may_have_more() {
        remark(context, "warning: a bucket may still have what the partial files lack; keep the manifest, and export again");
        return Ok(Exported::Doubtful);
    }
    Ok(Exported::Yes)
}

pub(super) fn title(file: &LostChunk) -> String {
    file.path.as_deref().map_or_else(|| format!("inode {}", file.attr.ino), quoted)
}

/// Writes the file that has these chunks. Returns whether it is whole.
async fn export_file(context: &Context, dir: &ExportDir, chunks: &[LostChunk], buckets: &Buckets<'_>) -> io::Result<bool> {
    let (file, mut draft, mut missing) = (&chunks[0], dir.draft()?, vec![]);
    for chunk in chunks {
        missing.extend(fill(&mut draft, chunk, buckets).await?);
    }
    draft.finish(file.attr.size)?;
    let (epoch, suffix) = (format!("epoch-{}", file.end.0.epoch.number), if missing.is_empty() { "" } else { ".partial" });
    let usual = file.path.as_deref().map(|path| [epoch.as_bytes(), path, suffix.as_bytes()].concat());
    // A name may be too long with its suffix, or something else may stand where a directory must be.
    let name = match usual.as_deref().map(|path| draft.persist(path)) {
        Some(Ok(name)) => name,
        _ => draft.persist(format!("{epoch}-inode-{}{suffix}", file.attr.ino).as_bytes())?,
    };
    if usual.as_ref() != Some(&name) {
        remark(context, &format!("{} is exported as {}, because its own name is taken or unusable", title(file), quoted(&name)));
    }
    if missing.is_empty() {
        return Ok(true);
    }
    remark(context, &format!("{} has holes where blocks are absent: {}", quoted(&name), render_ranges(&joined(missing))));
    Ok(false)
}

/// Writes one chunk, if necessary from the older slices that its record names. Returns the ranges of the file whose blocks are absent.
async fn fill(draft: &mut Draft<'_>, chunk: &LostChunk, buckets: &Buckets<'_>) -> io::Result<Vec<ByteRange>> {
    let mut own = chunk.clone();
    own.extents.dedup_by_key(|extent| extent.order);
    let missing = write_visible(draft, &own, buckets).await?;
    if missing.is_empty() || own.extents.len() == chunk.extents.len() {
        return Ok(missing);
    }
    let (missing, of_older) = (joined(missing), joined(write_visible(draft, chunk, buckets).await?));
    Ok(missing.iter().flat_map(|one| of_older.iter().filter_map(|other| overlap(one, other))).collect())
}

fn overlap(one: &ByteRange, other: &ByteRange) -> Option<ByteRange> {
    let (offset, end) = (one.offset.max(other.offset), (one.offset + one.length).min(other.offset + other.length));
    (offset < end).then(|| ByteRange { offset, length: end - offset })
}

/// Writes what the uppermost extents show, and returns the ranges that it could not.
async fn write_visible(draft: &mut Draft<'_>, chunk: &LostChunk, buckets: &Buckets<'_>) -> io::Result<Vec<ByteRange>> {
    let start = u64::from(chunk.chunk) * CHUNK_SIZE;
    let length = chunk.attr.size.saturating_sub(start).min(CHUNK_SIZE);
    let Some(fragments) = chunk_fragments(&chunk.extents, length as u32, buckets.record.block_size) else {
        return Ok(vec![ByteRange { offset: start, length }]);
    };
    let mut missing = vec![];
    for fragments in fragments.chunk_by(|one, next| one.block == next.block) {
        let block = fragments[0].block;
        let data = buckets.read(block).await;
        for fragment in fragments {
            let offset = start + u64::from(fragment.at);
            match &data {
                Some(data) => draft.write(offset, &data[fragment.inside as usize..][..fragment.length as usize])?,
                None => missing.push(ByteRange { offset, length: u64::from(fragment.length) }),
            }
        }
    }
    Ok(missing)
}
