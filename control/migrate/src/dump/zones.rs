//! Fetches the exports of all zones at one cut (law 42), and joins them into the export of one tree.

use super::{ATTEMPTS_MAX, RUN_BYTES, always_broken_off, begin_run, directory_of, fetch_rest, open_partial};
use crate::error::{Result, blocking, of_export, of_work};
use crate::primary::Primary;
use crate::renumber::Renumbering;
use farshore_meta::{ExportHead, ExportReader, ExportWriter};
use farshore_types::load::{InodeRecord, Record};
use farshore_types::quota::QuotaTarget;
use farshore_types::zone::{Cut, ZoneId};
use futures::future::try_join_all;
use std::fs::File;
use std::io::{Seek, SeekFrom};
use std::path::Path;

/// As [`super::fetch`]. `zones` has zone 0, and gets the others.
pub(super) async fn fetch(zones: &mut Vec<Primary>, path: &Path) -> Result<File> {
    let whole = open_partial(path)?;
    for _ in 0..ATTEMPTS_MAX {
        let (cut, count) = zones[0].deployment.closed_cut().await?;
        zones.truncate(1);
        // Without a topology file, only this one knows the nodes of the further zones.
        let first = zones[0].deployment.zones().await?.swap_remove(0);
        for zone in (1..count).map(ZoneId) {
            let deployment = first.for_zone(zone)?;
            zones.push(Primary::of(&deployment, &deployment.volume(None)?.name)?);
        }
        // All zones begin at once, because each keeps the before-images of a cut only for a while.
        let fetches: Vec<_> = zones.iter_mut().map(|zone| fetch_zone(zone, cut, path)).collect();
        if let Some(exports) = try_join_all(fetches).await?.into_iter().collect() {
            return blocking(move || join(exports, whole)).await;
        }
    }
    Err(always_broken_off())
}

/// A zone's export, in a file without a name beside `path`; `None` if its leader does not have the cut or the dump any more.
async fn fetch_zone(zone: &mut Primary, cut: Cut, path: &Path) -> Result<Option<File>> {
    let file = tempfile::tempfile_in(directory_of(path)).map_err(of_work)?;
    let run = begin_run(&file).map_err(of_work)?;
    Ok(fetch_rest(zone, (run, Some(cut)), &file, path).await?.then_some(file))
}

fn read_from_start(mut export: &File) -> Result<(ExportReader<&File>, ExportHead)> {
    export.seek(SeekFrom::Start(RUN_BYTES)).map_err(of_work)?;
    ExportReader::begin(export).map_err(of_export)
}

fn join(exports: Vec<File>, mut whole: File) -> Result<File> {
    let heads: Vec<ExportHead> = exports.iter().map(|export| Ok(read_from_start(export)?.1)).collect::<Result<_>>()?;
    let inos = Renumbering::new((0..).map(ZoneId).zip(heads.iter().map(|head| head.next_ino)).collect());
    let head = ExportHead {
        next_ino: inos.next,
        next_slice: heads.iter().map(|head| head.next_slice).fold(0, u64::max),
        ..heads[0].clone()
    };
    begin_run(&whole).map_err(of_work)?;
    let mut writer = ExportWriter::begin(&whole, &head).map_err(of_work)?;
    // A name must follow its inode, which may lie in any zone.
    for wants_names in [false, true] {
        for export in &exports {
            let (mut reader, _) = read_from_start(export)?;
            while let records @ [_, ..] = &mut reader.records().map_err(of_export)?[..] {
                for record in records.iter_mut().filter(|record| matches!(record, Record::Name { .. }) == wants_names) {
                    renumber(record, &inos);
                    writer.push(record).map_err(of_work)?;
                }
            }
        }
    }
    writer.finish().map_err(of_work)?;
    whole.seek(SeekFrom::Start(RUN_BYTES)).map(|_| whole).map_err(of_work)
}

fn renumber(record: &mut Record, inos: &Renumbering) {
    match record {
        Record::Inode(InodeRecord { ino, .. })
        | Record::Xattr { ino, .. }
        | Record::Extent { ino, .. }
        | Record::Quota { target: QuotaTarget::Directory(ino), .. } => ino.0 = inos.id(ino.0),
        Record::Name { ino, parent, .. } | Record::Removed { ino, parent, .. } => {
            (ino.0, parent.0) = (inos.id(ino.0), inos.id(parent.0))
        }
        Record::Quota { .. } => {}
    }
}
