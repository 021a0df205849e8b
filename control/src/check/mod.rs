//! Checks a volume while it serves, and collects its garbage.
//!
//! The primary's leader recounts the metadata, and proposes the corrections. The blocks are checked by the full syncs of [`crate::heal`].

mod borders;
mod gc;
mod juicefs;
mod packs;
mod zones;

pub use gc::{Collected, RegionGarbage};

use crate::buckets::Buckets;
use crate::heal::Healed;
use crate::observe::Observer;
use crate::progress::Unit;
use crate::{Context, Deployment, Error};
use farshore_macros::boxed;
use farshore_types::{FaultKind, Recount, Uuid};
use farshore_wire::admin::{AdminAnswer, AdminCall};
use farshore_wire::admin_client::unexpected;
use farshore_wire::view::FullSyncView;
use serde::Serialize;
use std::time::Duration;

const POLL_EVERY: Duration = Duration::from_millis(100);
/// How long a cluster may be silent; an election takes much less.
const SILENT_MAX: Duration = Duration::from_secs(60);
/// Most repairs of one operation, each with the recount after it. What is left then is reported.
const REPAIRS_MAX: usize = 8;
/// A transfer between zones voids a repair. Such a one does not count for so long, and is repeated after this pause.
const VOID_FOR: Duration = Duration::from_secs(600);
const VOID_PAUSE: Duration = Duration::from_millis(500);

/// What [`Deployment::fsck`] does.
#[derive(Clone, Debug, Default)]
pub struct FsckOptions {
    /// `None`: the topology's only volume.
    pub volume: Option<String>,
    /// Corrects the counts, and copies missing blocks from other regions.
    pub repair: bool,
    /// Leaves the buckets out.
    pub metadata_only: bool,
}

/// What a check has found.
#[derive(Debug, Serialize)]
pub struct Checked {
    pub volume: String,
    /// The first recount.
    pub metadata: Recount,
    /// The recount after the last repair; `None` if there was no repair.
    pub after_repair: Option<Recount>,
    /// The regions whose buckets were compared with the metadata.
    pub regions: Vec<FullSyncView>,
    /// Why other regions were not.
    #[serde(skip)]
    pub errors: Vec<Error>,
}

impl Checked {
    /// The last recount.
    pub fn latest(&self) -> &Recount {
        self.after_repair.as_ref().unwrap_or(&self.metadata)
    }

    /// Whether everything was checked, and nothing is wrong any more.
    pub fn is_clean(&self) -> bool {
        let is_whole = |report: &FullSyncView| crate::heal::unrepaired(report) == 0 && report.unrepairable == 0;
        self.errors.is_empty() && self.latest().fault_count() == 0 && self.regions.iter().all(is_whole)
    }
}

impl Deployment {
    /// Recounts links, references, usage and quotas from the rows, and compares every bucket with the metadata.
    #[boxed]
    pub async fn fsck(&self, options: &FsckOptions) -> Result<Checked, Error> {
        let observer = self.observer(options.volume.as_deref())?;
        let zones = self.for_volume(options.volume.as_deref())?.zones().await?;
        let (metadata, after_repair) = zones::recount_all(&zones, options.repair.then_some(Repairs::All)).await?;
        let mut checked =
            Checked { volume: observer.volume().to_owned(), metadata, after_repair, regions: vec![], errors: vec![] };
        if !options.metadata_only && !checked.latest().index_is_broken {
            let healed = self.compare_buckets(&observer, !options.repair).await?;
            (checked.regions, checked.errors) = (healed.regions, healed.errors);
        } else if !options.metadata_only {
            checked.errors.push(not_compared());
        }
        Ok(checked)
    }

    /// Runs the full syncs. A paused region is reported and left out, because nobody would list its bucket until the pause ends.
    async fn compare_buckets(&self, observer: &Observer, dry_run: bool) -> Result<Healed, Error> {
        let mut paused = vec![];
        for region in observer.replication(0).await.regions {
            if region.known().is_some_and(|view| view.figures.paused) {
                paused.push(region.region().to_owned());
            }
        }
        let mut heal = self.begin_heal(Some(observer.volume())).await?;
        let mut healed = heal.run_without(dry_run, &paused).await;
        for region in paused {
            let what = format!("the bucket of {region} was not listed, because its replication is paused");
            healed.errors.push(Error::refused(what, "run `farshore replication resume`, then repeat the command"));
        }
        // A full sync lists only a region's present bucket, and the former one may have the only copies (law 37).
        if let AdminAnswer::Volume { volume } = observer.caller.call_primary(&self.context, &AdminCall::Volume).await?
            && volume.present().any(|region| !region.former.is_empty())
            && !Buckets::new(self, &volume).all_answer().await
        {
            let what = "a bucket does not answer while a region moves, and its former bucket may have the only copies of blocks";
            healed.errors.push(Error::unavailable(what, "bring that bucket back, or see runbooks/bucket-lost.md"));
        }
        Ok(healed)
    }
}

fn not_compared() -> Error {
    let what = "the buckets were left alone, because the slice index does not say correctly which blocks are needed";
    Error::refused(
        what,
        "see the faults that `farshore fsck --metadata-only` lists, and docs/operating/FSCK.md for what to do about them",
    )
}

/// Has the primary's leader recount the metadata. Returns the name of the recount too, which a repair needs.
async fn recount(context: &Context, observer: &Observer) -> Result<(Uuid, Recount), Error> {
    let run = Uuid(rand::random());
    let (call, progress) = (AdminCall::Recount { run }, context.task("the recount", Unit::Steps, None));
    let wait = context.wait("the recount", context.limit(Duration::MAX)).quiet();
    progress.set_message("rows read");
    loop {
        match observer.caller.call_primary(context, &call).await? {
            AdminAnswer::Recount { recount: Some(recount), .. } => return Ok((run, *recount)),
            AdminAnswer::Recount { rows, recount: None } => {
                progress.set_position(rows);
                wait.pause(format!("{rows} rows are read"), POLL_EVERY).await?;
            }
            other => return Err(unexpected(&other).into()),
        }
    }
}

/// Which faults a repair corrects.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Repairs {
    All,
    Leaks,
}

/// Repairs and recounts, until nothing is left that a repair corrects. Returns the last recount; `None` if there was nothing to correct.
async fn repair(
    context: &Context,
    observer: &Observer,
    (mut run, first): (Uuid, &Recount),
    repairs: Repairs,
) -> Result<Option<Recount>, Error> {
    let (mut latest, leaks_only) = (None::<Recount>, repairs == Repairs::Leaks);
    let (wait, mut made) = (context.wait("the repair", context.limit(VOID_FOR)), 0);
    while made < REPAIRS_MAX {
        let faults = &latest.as_ref().unwrap_or(first).faults;
        if !faults.iter().any(|fault| fault.repairable && (!leaks_only || fault.kind == FaultKind::Leak)) {
            break;
        }
        let answer = observer.caller.call_primary(context, &AdminCall::Repair { run, leaks_only }).await?;
        let why = "a move between zones, or another repair, has outdated the recount";
        if !matches!(answer, AdminAnswer::Count { count: 0 }) || wait.pause(why, VOID_PAUSE).await.is_err() {
            made += 1;
        }
        let (next, counted) = recount(context, observer).await?;
        (run, latest) = (next, Some(counted));
    }
    Ok(latest)
}
