//! Restores a moment of a backup as a new volume.

use super::beside::{self, Launcher};
use super::copy::{Counts, TreeCopy};
use super::journal::{Journal, Plan, Request};
use super::list::{RegionBackup, find};
use super::past::Past;
use super::replay::{self, Moment, Until};
use super::rules;
use super::shared::Copies;
use super::source::{furthest, last_confirmed};
use crate::buckets::Buckets;
use crate::connect::{self, ClientOptions};
use crate::progress::Unit;
use crate::{Context, Deployment, Error, journals, volume_error};
use farshore_backup::Catalogue;
use farshore_client::internal::Durable;
use farshore_macros::boxed;
use farshore_meta::JournalRecord;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::zone::ZoneId;
use farshore_types::{Attr, BlockKey, Ino, NodeKind, SliceId, VolumeRecord, blocks_of, rfc3339};
use futures::future::join_all;
use std::path::PathBuf;

/// Unconfirmed blocks that are looked for at once.
const LOOKUPS_AT_ONCE: usize = 32;

/// The options of [`Deployment::restore`].
#[derive(Clone, Debug)]
pub struct RestoreOptions {
    /// The volume whose backup is read. The topology need not declare it.
    pub volume: String,
    /// The new volume. If the topology declares it, it must be empty. Otherwise it gets a deployment of one node.
    pub name: String,
    /// `None` means the last moment whose blocks the buckets have.
    pub at: Option<RestoreTime>,
    /// The directory of the backup that becomes the new root, such as `/`.
    pub path: String,
    /// The region whose bucket is read. `None` means the one whose backup reaches furthest.
    pub from: Option<String>,
    /// The directory of this machine that gets the journal `NAME.restore`, and the directory `NAME` of a new deployment.
    pub directory: PathBuf,
    /// Whether the backup of an encrypted volume may be restored into a volume that is declared without encryption.
    pub decrypt: bool,
}

/// The moment that a restore is asked for.
#[derive(Clone, Debug)]
pub struct RestoreTime {
    /// The moment as the operator has named it. An unfinished restore is continued if this is the same, although `2h` is a later
    /// moment by then.
    pub text: String,
    /// In microseconds since 1970.
    pub time_us: u64,
}

/// The outcome of [`Deployment::restore`].
#[derive(Clone, Debug)]
#[non_exhaustive]
#[must_use = "files may lack blocks"]
pub struct Restored {
    /// The time of the last change that the new volume has, in microseconds since 1970.
    pub time_us: u64,
    /// The number of restored names of all kinds.
    pub names: u64,
    pub bytes: u64,
    /// The directory of the new deployment, if the volume has got one.
    pub directory: Option<PathBuf>,
    /// The number of files that have holes where no bucket had a block. A note names each of them.
    pub partial_files: u64,
    /// The journal, if it stays because a bucket that has not answered may have those blocks. A repeated restore then asks for them again.
    pub unfinished: Option<PathBuf>,
}

/// The metadata that is restored, and the backup that it comes from.
struct Chosen<'a> {
    from: &'a RegionBackup<'a>,
    moment: Moment,
}

impl Deployment {
    /// Restores a moment of a backup as a new volume, and copies every block. It reads only buckets, and changes nothing of the old
    /// volume. After a break, a call with the same options goes on. A restore of the root also brings back the snapshots with their
    /// schedules, the trash and the quotas.
    #[boxed]
    pub async fn restore(&self, options: &RestoreOptions, launcher: &dyn Launcher) -> Result<Restored, Error> {
        self.restore_with(options, launcher, false).await
    }

    /// Like [`Deployment::restore`], but restores only the tree.
    #[boxed]
    pub async fn restore_files(&self, options: &RestoreOptions, launcher: &dyn Launcher) -> Result<Restored, Error> {
        self.restore_with(options, launcher, true).await
    }

    async fn restore_with(&self, options: &RestoreOptions, launcher: &dyn Launcher, files_only: bool) -> Result<Restored, Error> {
        let RestoreOptions { volume, name, path, .. } = options;
        if name == volume {
            return Err(Error::invalid("--as names the volume itself, whose blocks are in the way", "choose another name"));
        }
        let mut journal = Journal::open(options.directory.join(format!("{name}.restore")))?;
        let request = Request { volume: volume.clone(), path: path.clone(), at: options.at.as_ref().map(|at| at.text.clone()) };
        let until = until(&self.context, options, &request, &journal)?;
        let (found, _) = find(self, volume, options.from.as_deref()).await?;
        let replayed = Chosen::replay(self, furthest(&found, until), volume, until).await;
        let mut chosen =
            replayed.map_err(|error| if journal.plan.is_some() { begin_anew(error.what, &journal) } else { error })?;
        let record = record_of(&chosen.moment)?;
        if record.encrypted && !options.decrypt && self.topology.volume(name).is_some_and(|new| new.encryption.is_none()) {
            return Err(Error::refused(
                format!("{volume} is encrypted and {name} is not, so the restored files would be stored in the clear"),
                "restore into a new volume that is declared with `encryption`, or add --decrypt",
            ));
        }
        let buckets = Buckets::new(self, &record).patient().decoding(chosen.moment.codec.clone());
        if options.at.is_none()
            && journal.plan.is_none()
            && let Some((other, window)) = last_confirmed(&found)
            && !has_blocks(&chosen.moment, &chosen.from.catalogue, &buckets).await?
        {
            self.context.note(&format!(
                "the changes up to {} lack blocks, so the last complete moment is restored; `--at 0s` takes them, with holes",
                rfc3339(chosen.moment.header.time.0)
            ));
            chosen = Chosen::replay(self, other, volume, Until::Time(window.until_us)).await?;
        }
        let Chosen { from, moment } = chosen;
        let (top, time_us) = (directory(&moment, path)?, moment.header.time.0);
        if options.at.is_some() && !moment.is_exact {
            let time = rfc3339(time_us);
            self.context.note(&format!("the backup ends with the change of {time}; if there were later ones, it lacks them"));
        }
        journals::lacking("this moment", &withheld(&moment)?).inspect(|note| self.context.note(note));
        let (home, is_beside) = (options.directory.join(name), self.topology.volume(name).is_none());
        let topology = is_beside.then(|| launcher.place(&beside::topology(self, from.region, name, &record)?)).transpose()?;
        if is_beside && journal.plan.is_none() && home.symlink_metadata().is_ok() {
            let what = format!("{} exists, and is no unfinished restore", home.display());
            return Err(Error::refused(what, "choose another name with --as"));
        }
        begin(&self.context, &mut journal, request, &moment)?;
        let target = match &topology {
            Some(topology) => beside::start(&self.context, launcher, &home, topology).await?,
            // The key that was given is that of the backup.
            None => self.for_volume(Some(name))?.with_encryption_key(None),
        };
        let is_whole = top.ino == Ino::ROOT && !files_only;
        // Without the box, an optimised build exceeds the depth to which rustc lays out nested futures.
        let counts = Box::pin(copy(&moment, &buckets, &journal, Top { path, attr: top, is_whole }, &target)).await?;
        let partial_files = counts.partial.into_inner();
        let unfinished = (partial_files > 0 && buckets.may_have_more()).then(|| journal.path().to_owned());
        if unfinished.is_none() {
            journal.end()?;
        }
        let (names, bytes) = (counts.names.into_inner(), counts.bytes.into_inner() + counts.kept_bytes.into_inner());
        Ok(Restored { time_us, names, bytes, directory: is_beside.then_some(home), partial_files, unfinished })
    }
}

impl<'a> Chosen<'a> {
    async fn replay(
        deployment: &Deployment,
        from: &'a RegionBackup<'a>,
        volume: &str,
        until: Until,
    ) -> Result<Chosen<'a>, Error> {
        Ok(Chosen { from, moment: replay::moment(deployment, &*from.bucket, &from.catalogue, volume, until).await? })
    }
}

fn record_of(moment: &Moment) -> Result<VolumeRecord, Error> {
    let record = moment.store.read(ZoneId::FIRST, farshore_meta::volume)?;
    record.ok_or_else(|| Error::failed("the backup has no record of its volume", ""))
}

/// What clients with write-back kept back at a moment.
fn withheld(moment: &Moment) -> Result<Vec<String>, Error> {
    let all = moment.store.zones().map(|zone| moment.store.read(zone, farshore_meta::journals)).collect::<Result<Vec<_>, _>>()?;
    Ok(all.iter().flatten().filter_map(JournalRecord::withheld).map(|client| journals::withheld(&client)).collect())
}

fn begin_anew(what: String, journal: &Journal) -> Error {
    let journal = journal.path().display();
    Error::failed(what, format!("to begin anew, choose another name with --as, or remove {journal} and what it has restored"))
}

/// Where the replay ends: at the moment of an unfinished restore, or else at the one that is asked for.
fn until(context: &Context, options: &RestoreOptions, request: &Request, journal: &Journal) -> Result<Until, Error> {
    let Some(plan) = &journal.plan else { return Ok(Until::Time(options.at.as_ref().map_or(u64::MAX, |at| at.time_us))) };
    if plan.request != *request {
        let Request { volume, path, at } = &plan.request;
        let at = at.as_ref().map(|at| format!(" --at {at:?}")).unwrap_or_default();
        let command = format!("farshore restore {volume}{at} --path {path:?} --as {}", options.name);
        return Err(begin_anew(format!("another restore is unfinished, which `{command}` continues"), journal));
    }
    context.note("this continues a restore that was broken off");
    Ok(Until::Entry { checkpoint_us: plan.checkpoint_us, failovers: plan.failovers, index: plan.index })
}

/// Whether the buckets have those blocks of a backup's last moment that were added after its last confirmed one.
async fn has_blocks(moment: &Moment, catalogue: &Catalogue, buckets: &Buckets<'_>) -> Result<bool, Error> {
    for zone in moment.store.zones() {
        let confirmed = catalogue.zone(zone).and_then(|own| own.confirmed_until(moment.checkpoint.failovers)).unwrap_or_default();
        let mut after = None;
        while let blocks @ [_, ..] = &moment.store.read(zone, |kv| next_blocks(kv, confirmed, buckets.record, &mut after))?[..] {
            for batch in blocks.chunks(LOOKUPS_AT_ONCE) {
                let lookups: Vec<_> = batch.iter().map(|block| buckets.has(*block)).collect();
                if join_all(lookups).await.contains(&false) {
                    return Ok(false);
                }
            }
        }
    }
    Ok(true)
}

/// The blocks of the next slices that were added after the index `confirmed`. Moves `after` to the last of these slices. A transaction
/// belongs to its thread, so none stays open while the buckets are asked.
fn next_blocks(
    kv: &dyn KvRead,
    confirmed: u64,
    record: &VolumeRecord,
    after: &mut Option<SliceId>,
) -> Result<Vec<BlockKey>, StorageError> {
    let mut blocks = vec![];
    for slice in farshore_meta::live_slices(kv, after.unwrap_or(SliceId(0)), None)? {
        let (id, slice) = slice?;
        if Some(id) > *after && slice.added.0 > confirmed {
            blocks.extend(blocks_of(id, slice.size, record.block_size));
            *after = Some(id);
        }
        if blocks.len() >= LOOKUPS_AT_ONCE {
            break;
        }
    }
    Ok(blocks)
}

/// Records the moment in the journal, or checks that it is the one which the journal has.
fn begin(context: &Context, journal: &mut Journal, request: Request, moment: &Moment) -> Result<(), Error> {
    let chain = blake3::Hash::from_bytes(moment.header.chain.0).to_hex().to_string();
    if journal.plan.as_ref().is_some_and(|plan| plan.chain != chain) {
        return Err(begin_anew("no bucket that answers has the moment of the unfinished restore".to_owned(), journal));
    }
    let (checkpoint_us, failovers) = (moment.checkpoint.time_us, Some(moment.checkpoint.failovers));
    if !journal.begin(Plan { request, checkpoint_us, index: moment.header.index.0, chain, failovers })? {
        context.note(&format!("{} cannot be written, so this restore cannot go on after a break", journal.path().display()));
    }
    Ok(())
}

/// The directory at a path of the moment.
fn directory(moment: &Moment, path: &str) -> Result<Attr, Error> {
    let found = moment.store.resolve(path.as_bytes())?;
    let refused = || Error::invalid(format!("--path: {path} was no directory then"), "name the directory that has it");
    found.filter(|attr| attr.kind == NodeKind::Directory).ok_or_else(refused)
}

/// The directory of the backup that becomes the new root.
struct Top<'a> {
    path: &'a str,
    attr: Attr,
    /// Whether snapshots, trash and quotas come with it.
    is_whole: bool,
}

async fn copy(
    moment: &Moment,
    buckets: &Buckets<'_>,
    journal: &Journal,
    top: Top<'_>,
    target: &Deployment,
) -> Result<Counts, Error> {
    let spec = target.volume(None)?;
    let mut config = connect::config(target, spec, &ClientOptions::default()).await?;
    (config.background_jobs, config.durable) = (false, Durable::AtClose);
    let (volume, root) = (connect::connect(&target.context, config).await?, format!("{}:/", spec.name));
    let (context, progress) = (&target.context, target.context.task("restoring", Unit::Bytes, None));
    let (uuid, counts) = (volume.record().uuid, Counts::default());
    let is_resumed = journal.has_target(uuid);
    let (store, copies) = (&moment.store, Copies::default());
    let mut tree = TreeCopy { store, buckets, journal, is_resumed, to: &volume, context, progress, counts, copies };
    let copied = fill(&mut tree, top, target, &root).await;
    drop(tree.progress);
    copied.and(volume.shutdown().await.map_err(|error| volume_error(&root, &error)))?;
    Ok(tree.counts)
}

/// `root` is the new volume's root, for messages.
async fn fill(tree: &mut TreeCopy<'_>, top: Top<'_>, target: &Deployment, root: &str) -> Result<(), Error> {
    let (journal, is_resumed) = (tree.journal, tree.is_resumed);
    if !is_resumed && !tree.to.readdir(Ino::ROOT, None, 1).await.map_err(|error| volume_error(root, &error))?.0.is_empty() {
        journal.end()?;
        let what = format!("{root} is not empty, and no restore into it is unfinished in this directory");
        return Err(Error::refused(what, "empty it, or choose another name with --as"));
    }
    let mut past = Past::default();
    if top.is_whole && (!is_resumed || journal.is_in_past) {
        // Before the trash's time is set, because a shorter one would remove what the volume has in it.
        if !is_resumed && !Past::of(tree.store, true)?.is_empty() {
            Past::check_room(target, root).await?;
        }
        rules::set_packing(tree, target).await?;
        let keeps_trash = rules::set_trash_days(tree, target).await?;
        past = Past::of(tree.store, keeps_trash)?;
    }
    let enters_past = !past.is_empty() || (is_resumed && journal.is_in_past);
    if !is_resumed {
        if enters_past != journal.is_in_past {
            journal.set_in_past(enters_past)?;
        }
        journal.set_target(tree.to.record().uuid)?;
    }
    if enters_past {
        tree.is_resumed = false;
        past.restore(tree, target).await?;
        journal.set_in_past(false)?;
        // The directories that the trash's files were removed from exist already.
        tree.is_resumed = true;
    } else if is_resumed && top.is_whole {
        rules::lift_quotas(tree, target).await?;
    }
    tree.run(top.path.as_bytes(), top.attr).await?;
    if top.is_whole {
        rules::set_quotas(tree, target).await?;
        rules::set_schedules(tree, target).await?;
    }
    Ok(())
}
