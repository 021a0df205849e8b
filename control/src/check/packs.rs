//! Counts the dead bytes of a volume's packs, and repacks all packs that have some (decision 0142). A volume whose nodes are of an earlier
//! release has no packs.

use crate::connect::{self, ClientOptions};
use crate::deployment::running::call_primary_extended;
use crate::progress::Unit;
use crate::{Deployment, Error};
use farshore_client::{ClientConfig, FsError, Volume};
use farshore_macros::boxed;
use farshore_types::pack::{PackPage, PackTotals};
use farshore_types::{SliceId, counted};
use farshore_wire::admin::{ExtendedAnswer, ExtendedCall};
use std::time::Duration;

const POLL_EVERY: Duration = Duration::from_millis(500);
/// How long the cluster may usually take to move the references of the repacked files.
const MOVES_WITHIN: Duration = Duration::from_secs(600);
/// Most passes over the packs. Dead bytes that writers keep making are then left to the mounts.
const PASSES_MAX: usize = 3;
/// The number of packs between two reports of progress.
const PACKS_PER_STEP: usize = 64;

/// What all pages of packs say.
#[derive(Default)]
struct Survey {
    totals: PackTotals,
    /// The number of packs that can be repacked now, and the last of them.
    sparse: u64,
    last_sparse: Option<SliceId>,
    /// Whether a job moves references out of a pack.
    is_moving: bool,
}

/// The outcome of one pass.
#[derive(Default)]
struct Pass {
    replaced: u64,
    failed: u64,
    last_error: Option<FsError>,
}

impl Deployment {
    /// Adds up the packs of a volume; `None` means the first volume.
    #[boxed]
    pub async fn packs(&self, volume: Option<&str>) -> Result<PackTotals, Error> {
        let mut totals = PackTotals::default();
        for zone in self.for_volume(volume)?.zones().await? {
            add(&mut totals, survey(&zone).await?.totals);
        }
        Ok(totals)
    }

    /// Returns the totals when the replaced packs are dropped. It needs the key of an encrypted volume only if a pack has dead bytes.
    #[boxed]
    pub(super) async fn repack(&self, volume: Option<&str>) -> Result<PackTotals, Error> {
        let (part, mut totals) = (self.for_volume(volume)?, PackTotals::default());
        for zone in part.zones().await? {
            add(&mut totals, part.repack_zone(&zone).await?);
        }
        Ok(totals)
    }

    async fn repack_zone(&self, zone: &Deployment) -> Result<PackTotals, Error> {
        let found = settled(zone).await?;
        if found.sparse == 0 {
            return Ok(found.totals);
        }
        let config = connect::config(self, self.volume(None)?, &ClientOptions::default()).await?;
        let client = connect::connect(&self.context, ClientConfig { background_jobs: false, ..config })
            .await
            .map_err(|error| Error { what: format!("nothing was repacked: {}", error.what), ..error })?;
        let outcome = repack_all(zone, &client, found).await;
        if let Err(error) = client.shutdown().await {
            tracing::warn!("the session that has repacked was not closed: {error}");
        }
        outcome
    }
}

fn add(sum: &mut PackTotals, more: PackTotals) {
    sum.packs += more.packs;
    sum.bytes += more.bytes;
    sum.dead_bytes += more.dead_bytes;
}

/// Only the failures of the last pass count, because each pass tries the packs that are left.
async fn repack_all(part: &Deployment, client: &Volume, mut found: Survey) -> Result<PackTotals, Error> {
    let (mut replaced, mut last) = (0, Pass::default());
    for _ in 0..PASSES_MAX {
        last = pass(part, client, &found).await?;
        replaced += last.replaced;
        found = settled(part).await?;
        if found.sparse == 0 {
            last.last_error = None;
            break;
        }
    }
    if replaced > 0 {
        part.context.note(&format!("repacked {}", counted(replaced, "pack")));
    }
    last.last_error.map_or(Ok(found.totals), |error| {
        let what = format!("{} could not be repacked: {error}", counted(last.failed, "pack"));
        Err(Error::failed(what, "`farshore fsck` checks the blocks, and `farshore doctor` the buckets"))
    })
}

/// Ends at the last pack that was found, so that it ends on a busy volume too.
async fn pass(part: &Deployment, client: &Volume, found: &Survey) -> Result<Pass, Error> {
    let progress = part.context.task("the repacks", Unit::Steps, Some(found.sparse));
    let wait = part.context.wait("the repacks", part.context.limit(Duration::MAX));
    wait.set_reason("packs are written again without their dead bytes");
    let (mut pass, mut after) = (Pass::default(), None);
    loop {
        let mut page = page(part, after).await?;
        page.sparse.retain(|sparse| Some(sparse.pack.id) <= found.last_sparse);
        for packs in page.sparse.chunks(PACKS_PER_STEP) {
            let outcomes = wait.attempt(client.repack(packs.to_vec())).await?;
            let refused = |error| Error::failed(format!("cannot repack: {error}"), "`farshore doctor` examines the buckets");
            for outcome in outcomes.map_err(refused)? {
                match outcome {
                    Ok(is_replaced) => pass.replaced += u64::from(is_replaced),
                    Err(error) => (pass.failed, pass.last_error) = (pass.failed + 1, Some(error)),
                }
            }
            progress.advance(packs.len() as u64);
        }
        after = page.next;
        if after.is_none() || after >= found.last_sparse {
            return Ok(pass);
        }
    }
}

/// Waits until no job moves references. Until then the old pack is live, and the new one seems to have dead bytes.
async fn settled(part: &Deployment) -> Result<Survey, Error> {
    let wait = part.context.wait("the repacks", part.context.limit(MOVES_WITHIN));
    loop {
        let found = survey(part).await?;
        if !found.is_moving {
            return Ok(found);
        }
        wait.pause("the cluster moves files to their new packs", POLL_EVERY).await?;
    }
}

async fn survey(part: &Deployment) -> Result<Survey, Error> {
    let (mut found, mut after) = (Survey::default(), None);
    loop {
        let PackPage { totals, sparse, next, .. } = page(part, after).await?;
        add(&mut found.totals, totals);
        found.sparse += sparse.len() as u64;
        found.last_sparse = sparse.last().map(|last| last.pack.id).or(found.last_sparse);
        // A page counts the dead bytes of a pack that is being repacked, but does not list it.
        found.is_moving |= totals.dead_bytes > sparse.iter().map(|pack| u64::from(pack.dead_bytes())).sum::<u64>();
        after = next;
        if after.is_none() {
            return Ok(found);
        }
    }
}

async fn page(part: &Deployment, after: Option<SliceId>) -> Result<PackPage, Error> {
    Ok(match call_primary_extended(part, &ExtendedCall::Packs { after }).await? {
        Some(ExtendedAnswer::Packs(page)) => page,
        _ => PackPage::default(),
    })
}
