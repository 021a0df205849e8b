//! Counts the dead bytes of a volume's packs, and repacks all packs that have some (decision 0142). A volume whose nodes are of an earlier
//! release has no packs.

use crate::connect::{self, ClientOptions};
use crate::progress::Unit;
use crate::{Deployment, Error};
use farshore_client::internal::ClientConfig;
use farshore_client::{FsError, Volume};
use farshore_macros::boxed;
use farshore_types::pack::{PackPage, PackTotals, SparsePack};
use farshore_types::{SliceId, counted};
use farshore_wire::admin::AdminCall;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

const POLL_EVERY: Duration = Duration::from_millis(500);
/// How long the cluster may usually take to move the references of the repacked files.
const MOVES_WITHIN: Duration = Duration::from_secs(600);
/// How long a zone may take to repay a pack that it has replaced. After that the pack is left to a later collection.
const REPAID_WITHIN: Duration = Duration::from_secs(5);
/// Most passes over the packs. Dead bytes that writers keep making are then left to the mounts.
const PASSES_MAX: usize = 3;
/// The number of packs between two reports of progress.
const PACKS_PER_STEP: usize = 64;

/// What all pages of packs say.
#[derive(Default)]
struct Survey {
    totals: PackTotals,
    /// The packs that other zones have too, which the totals leave out.
    shared: Vec<SparsePack>,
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
        Ok(add_up(&self.for_volume(volume)?.zones().await?).await?.0)
    }

    /// Returns the totals when the replaced packs are dropped. It needs the key of an encrypted volume only if a pack has dead bytes.
    #[boxed]
    pub(super) async fn repack(&self, volume: Option<&str>) -> Result<PackTotals, Error> {
        let part = self.for_volume(volume)?;
        let zones = part.zones().await?;
        for zone in &zones {
            part.repack_zone(zone).await?;
        }
        let began = Instant::now();
        loop {
            let (totals, is_repaid) = add_up(&zones).await?;
            if is_repaid || began.elapsed() >= REPAID_WITHIN {
                return Ok(totals);
            }
            tokio::time::sleep(POLL_EVERY).await;
        }
    }

    async fn repack_zone(&self, zone: &Deployment) -> Result<(), Error> {
        let found = settled(zone).await?;
        if found.sparse == 0 {
            return Ok(());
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

/// Counts each pack once, with the bytes that are dead in all zones. Also returns whether no loan alone keeps a pack.
async fn add_up(zones: &[Deployment]) -> Result<(PackTotals, bool), Error> {
    let (mut totals, mut shared) = (PackTotals::default(), BTreeMap::<_, Vec<_>>::new());
    for zone in zones {
        let found = survey(zone).await?;
        add(&mut totals, found.totals);
        found.shared.into_iter().for_each(|own| shared.entry((own.pack.id, own.pack.size)).or_default().extend(own.live));
    }
    for ((_, size), live) in shared.iter_mut().filter(|(_, live)| !live.is_empty()) {
        live.sort_unstable_by_key(|range| range.position);
        let (end, gaps) =
            live.iter().fold((0, 0), |(end, gaps), range| (range.end().max(end), gaps + range.position.saturating_sub(end)));
        totals.packs += 1;
        totals.bytes += u64::from(*size);
        totals.dead_bytes += u64::from(gaps + size.saturating_sub(end));
    }
    Ok((totals, !shared.values().any(Vec::is_empty)))
}

fn add(sum: &mut PackTotals, more: PackTotals) {
    sum.packs += more.packs;
    sum.bytes += more.bytes;
    sum.dead_bytes += more.dead_bytes;
}

/// Only the failures of the last pass count, because each pass tries the packs that are left.
async fn repack_all(part: &Deployment, client: &Volume, mut found: Survey) -> Result<(), Error> {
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
    last.last_error.map_or(Ok(()), |error| {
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
            let outcomes = wait.attempt(client.repack(part.zone(), packs.to_vec())).await?;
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
        let PackPage { totals, shared, is_moving, sparse, next, .. } = page(part, after).await?;
        add(&mut found.totals, totals);
        found.sparse += sparse.len() as u64;
        found.last_sparse = sparse.last().map(|last| last.pack.id).or(found.last_sparse);
        found.shared.extend(shared);
        found.is_moving |= is_moving;
        after = next;
        if after.is_none() {
            return Ok(found);
        }
    }
}

async fn page(part: &Deployment, after: Option<SliceId>) -> Result<PackPage, Error> {
    Ok(part.call_primary(&AdminCall::Packs { after }).await?.try_into()?)
}
