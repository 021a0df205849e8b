//! `farshore dump`: fetches the leader's export into `FILE.partial`, and makes the file from that. The file appears whole or not at all.

mod zones;

use crate::blocks::{self, Memory, OwnBlocks, retried};
use crate::error::{Result, blocking, of_bucket, of_export};
use crate::input::read_export;
use crate::juicefs::{self, Storage};
use crate::plan::{SLICES, write_slices};
use crate::primary::Primary;
use crate::tree::Rows;
use farshore_control::internal::deployment::storage::open_bucket;
use farshore_control::internal::io_error;
use farshore_control::progress::Unit;
use farshore_control::{Context, Deployment, Error};
use farshore_meta::{ExportHead, ExportReader};
use farshore_objects::foreign::Link;
use farshore_types::load::Record;
use farshore_types::zone::Cut;
use farshore_types::{Uuid, counted, rfc3339};
use farshore_wire::admin::{AdminAnswer, AdminCall};
use farshore_wire::base64::Base64;
use serde::Serialize;
use std::fmt;
use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tempfile::NamedTempFile;

/// A partial file begins with the id by which the leader knows the dump.
const RUN_BYTES: u64 = 16;
/// How often one command begins a dump, because the leader has changed.
const ATTEMPTS_MAX: usize = 4;
/// The pause when the leader has written nothing new.
const POLL_EVERY: Duration = Duration::from_millis(20);
const BUFFER_BYTES: usize = 1 << 20;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DumpFormat {
    /// For `farshore load`.
    #[default]
    Farshore,
    /// JSON, for `juicefs load`.
    JuiceFs,
}

/// The options of [`dump`].
#[derive(Clone, Debug, Default)]
pub struct DumpOptions {
    pub volume: String,
    /// It is compressed if its name ends with `.gz`, `.zst` or `.zstd`.
    pub file: PathBuf,
    pub format: DumpFormat,
    /// The region whose bucket JuiceFS is to read; `None`: the one that was primary at first.
    pub region: Option<String>,
}

/// The outcome of [`dump`].
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Dumped {
    pub volume: String,
    /// The last entry that the dump has, and its time.
    pub index: u64,
    pub time: String,
    pub inodes: u64,
}

impl fmt::Display for Dumped {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "volume {} is dumped as it was at {}: {}", self.volume, self.time, counted(self.inodes, "inode"))
    }
}

/// Writes the tree, the trash and the quotas of a volume as they are at one index, while its clients go on. After a break, a call with the
/// same options fetches the rest, if the leader still has it. A volume with several zones is dumped at one cut,
/// and begins again after a break.
pub async fn dump(deployment: &Deployment, options: &DumpOptions) -> Result<Dumped> {
    let (mut primary, file) = (Primary::of(deployment, &options.volume)?, &options.file);
    if file.metadata().is_ok_and(|found| !found.is_file()) || file.file_name().is_none() {
        return Err(Error::invalid(format!("{} is not a regular file", file.display()), "name the file of the dump"));
    }
    let storage = match (options.format, &options.region) {
        (DumpFormat::JuiceFs, _) => Some(storage(&mut primary, options).await?),
        (DumpFormat::Farshore, None) => None,
        (DumpFormat::Farshore, Some(_)) => return Err(Error::invalid("--region is for --format juicefs", "leave it out")),
    };
    deployment.wait_for_journals(Some(&options.volume), "the dump").await?;
    let partial = file.with_added_extension("partial");
    let mut zones = vec![primary];
    let export = if zones[0].deployment.zones().await?.len() > 1 {
        zones::fetch(&mut zones, &partial).await?
    } else {
        fetch(&mut zones[0], &partial).await?
    };
    note_lacking_blocks(&zones).await;
    let written = match storage {
        Some(storage) => write_juicefs(&zones[0].deployment, export, file, storage).await,
        None => {
            let (file, context) = (file.clone(), deployment.context.clone());
            blocking(move || write_own(export, &file, &context)).await
        }
    };
    // The leader has deleted its copy, so no later run could go on with this one.
    fs::remove_file(&partial).map_err(|error| io_error("remove", &partial, &error))?;
    let (head, inodes, output) = written?;
    let durable = output.as_file().sync_all().and_then(|()| Ok(output.persist(file)?));
    durable.and_then(|_| farshore_disk::sync_directory(directory_of(file))).map_err(|error| io_error("write", file, &error))?;
    if head.snapshots > 0 {
        deployment.context.note(&format!("the dump leaves out {}", counted(head.snapshots, "snapshot")));
    }
    Ok(Dumped { volume: options.volume.clone(), index: head.index.0, time: rfc3339(head.time.0), inodes })
}

/// A dump does not have the sources from which clients read a merged slice that no bucket has (law 32).
async fn note_lacking_blocks(zones: &[Primary]) {
    let (mut lacking, mut region) = (0, String::new());
    for zone in zones {
        let Some(AdminAnswer::Lag(view)) = zone.call_last_region(&AdminCall::Lag).await else { continue };
        let own = view.regions.iter().filter(|line| line.region == view.primary);
        lacking += own.flat_map(|line| [line.blocks_behind, line.damaged_blocks]).flatten().sum::<u64>();
        region = view.primary;
    }
    if lacking > 0 {
        let blocks = counted(lacking, "block");
        zones[0].deployment.context.note(&format!(
            "the bucket of {region} lacks {blocks}, which a load of this dump may need; \
             unless they are being copied, run `farshore heal` and dump again"
        ));
    }
}

fn directory_of(file: &Path) -> &Path {
    file.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

async fn storage(primary: &mut Primary, options: &DumpOptions) -> Result<Storage> {
    let (record, part) = (primary.record().await?, &primary.deployment);
    let region = part.region(options.region.as_ref().unwrap_or(&part.volume(None)?.initial_primary))?;
    let bucket = open_bucket(&part.dir, &part.topology, region).await?;
    let link = retried(&part.context, || Link::read(&*bucket, &record.name)).await.map_err(of_bucket)?;
    Storage::of(&record, region, link.map(|link| link.juicefs))
}

fn open_partial(path: &Path) -> Result<File> {
    let file = File::options()
        .read(true)
        .append(true)
        .create(true)
        .mode(0o600)
        .open(path)
        .map_err(|error| io_error("write", path, &error))?;
    file.try_lock().map_err(|_| Error::refused(format!("another dump is writing {}", path.display()), "wait for its end"))?;
    Ok(file)
}

/// Empties a partial file for a new dump, and returns that dump's id.
fn begin_run(mut file: &File) -> io::Result<Uuid> {
    let run = Uuid(rand::random());
    file.set_len(0).and_then(|()| file.write_all(&run.0)).map(|()| run)
}

/// Returns the whole export, positioned at its beginning.
async fn fetch(primary: &mut Primary, path: &Path) -> Result<File> {
    let (mut file, mut run) = (open_partial(path)?, Uuid::default());
    let mut goes_on = file.read_exact(&mut run.0).is_ok();
    for _ in 0..ATTEMPTS_MAX {
        if !std::mem::take(&mut goes_on) {
            run = begin_run(&file).map_err(|error| io_error("write", path, &error))?;
        }
        if fetch_rest(primary, (run, None), &file, path).await? {
            return Ok(file);
        }
    }
    Err(always_broken_off())
}

fn always_broken_off() -> Error {
    Error::unavailable("the primary's leader has changed during each attempt", "see `farshore status`, and repeat the command")
}

/// Appends what a partial file lacks, and positions it at the export's beginning. Returns `false` if the leader does not have the dump.
async fn fetch_rest(primary: &mut Primary, (run, cut): (Uuid, Option<Cut>), mut file: &File, path: &Path) -> Result<bool> {
    let (failed, context) = (|error| io_error("write", path, &error), primary.deployment.context.clone());
    let mut offset = file.metadata().map_err(failed)?.len() - RUN_BYTES;
    let (task, began_at) = (context.task("fetching the dump", Unit::Bytes, None), offset);
    loop {
        let call = cut.map_or(AdminCall::Dump { run, offset }, |cut| AdminCall::DumpAt { run, cut, offset });
        let page: (Option<Base64>, Option<u64>) = primary.call(&call).await?.try_into()?;
        let (Some(Base64(bytes)), length) = page else { return Ok(false) };
        if offset == began_at && offset > 0 && !bytes.is_empty() {
            context.note("this continues a dump that was broken off");
        }
        file.write_all(&bytes).map_err(failed)?;
        offset += bytes.len() as u64;
        length.into_iter().for_each(|length| task.set_total(length));
        task.set_position(offset);
        match (bytes.is_empty(), length) {
            (true, Some(_)) => return file.seek(SeekFrom::Start(RUN_BYTES)).map(|_| true).map_err(failed),
            (true, None) => tokio::time::sleep(POLL_EVERY).await,
            (false, _) => {}
        }
    }
}

/// A dump that has no name yet, with its head and its number of inodes.
type Written = (ExportHead, u64, NamedTempFile);

/// Lets `write` fill a temporary file beside `path`, compressed as that name says.
fn write_beside(path: &Path, write: impl FnOnce(&mut dyn Write) -> Result<()>) -> Result<NamedTempFile> {
    let failed = |error| io_error("write", path, &error);
    let output = tempfile::Builder::new().prefix(".farshore-dump-").tempfile_in(directory_of(path)).map_err(failed)?;
    let buffered = |out: &mut dyn Write| {
        let mut out = BufWriter::with_capacity(BUFFER_BYTES, out);
        write(&mut out).and_then(|()| out.flush().map_err(failed))
    };
    match path.extension().and_then(|extension| extension.to_str()) {
        Some("gz") => {
            let mut out = flate2::write::GzEncoder::new(output.as_file(), flate2::Compression::fast());
            buffered(&mut out).and_then(|()| out.try_finish().map_err(failed))?;
        }
        Some("zst" | "zstd") => {
            let mut out = zstd::Encoder::new(output.as_file(), 1).map_err(failed)?;
            buffered(&mut out).and_then(|()| out.do_finish().map_err(failed))?;
        }
        _ => buffered(&mut output.as_file())?,
    }
    Ok(output)
}

fn write_own(mut export: File, path: &Path, context: &Context) -> Result<Written> {
    let _task = context.task("writing the dump", Unit::Nothing, None);
    let ((mut reader, head), mut inodes) = (ExportReader::begin(&mut export).map_err(of_export)?, 0);
    while let records @ [_, ..] = &reader.records().map_err(of_export)?[..] {
        inodes += records.iter().filter(|record| matches!(record, Record::Inode(_))).count() as u64;
    }
    let output = write_beside(path, |out| {
        let copied = export.seek(SeekFrom::Start(RUN_BYTES)).and_then(|_| io::copy(&mut export, out));
        copied.map(drop).map_err(|error| io_error("write", path, &error))
    });
    Ok((head, inodes, output?))
}

async fn write_juicefs(part: &Deployment, export: File, path: &Path, storage: Storage) -> Result<Written> {
    let work = tempfile::Builder::new().prefix(".farshore-dump-").tempdir_in(directory_of(path));
    let (work, region) = (work.map_err(|error| io_error("write", path, &error))?, part.region(&storage.region)?);
    let (directory, file, context) = (work.path().to_owned(), path.to_owned(), part.context.clone());
    let (written, bytes) = blocking(move || {
        let mut rows = Rows::new(&directory);
        let head = read_export(BufReader::with_capacity(BUFFER_BYTES, export), &mut rows)?;
        let (entries, elsewhere) = juicefs::Entries::of(rows.finish()?, &storage, &directory, &context)?;
        let inodes = entries.inodes;
        let output = write_beside(&file, |out| entries.write(&head, &storage, out, &context))?;
        Ok(((head, inodes, output), write_slices(elsewhere, &directory.join(SLICES))?))
    })
    .await?;
    let (volume, context) = (&written.0.volume, &part.context);
    let fix = format!("`farshore wait {} --region {}` waits until it is copied; then dump again", volume.name, region.name);
    let buckets = vec![open_bucket(&part.dir, &part.topology, region).await?];
    let own = OwnBlocks { buckets, volume: &volume.name, context, memory: Memory::default(), fix };
    let task = context.task("finding the blocks of other regions", Unit::Bytes, Some(bytes));
    let files = (&*work.path().join(SLICES), &*work.path().join("found"));
    blocks::pass(files, volume.block_size, task, |slice, block| own.find(slice, block)).await?;
    Ok(written)
}
