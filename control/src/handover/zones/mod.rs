//! The further zones in a handover. Zone 0 decides and the others follow by themselves (law 42), so a command only asks them and waits.
//!
//! All zones have the same epochs, but each has its own indexes. So only the rank of a lineage of zone 0 means something in another zone,
//! and a zone is told only the lineage of its counterpart.

mod losses;
mod renames;

pub(super) use renames::Renames;

use super::clusters::{Clusters, NEEDED, step};
use crate::Error;
use crate::caller::named;
use farshore_macros::boxed;
use farshore_types::topology::RegionSpec;
use farshore_types::{EpochId, Freeze, Lineage};
use farshore_wire::admin::{AdminAnswer, AdminCall};
use farshore_wire::admin_client::AdminError;
use farshore_wire::handover::{HandoverCall, Standing};
use futures::future::{join_all, try_join_all};
use std::time::Duration;

/// Longest wait for a zone to start an epoch. After a failover it first records its losses and rewinds.
const START_MAX: Duration = Duration::from_secs(120);

fn not_yet(message: String) -> AdminError {
    AdminError::NotYet { address: String::new(), message }
}

impl Clusters {
    /// `the cluster of eu-west`, or `zone 2 of eu-west`.
    pub(super) fn title(&self, region: &RegionSpec) -> String {
        let zone = self.deployment.zone();
        if zone.is_first() { format!("the cluster of {}", region.name) } else { format!("zone {zone} of {}", region.name) }
    }

    /// The zones that a region's cluster has now, besides zone 0.
    #[boxed]
    pub(super) async fn further_zones(&self, region: &RegionSpec) -> Result<Vec<Clusters>, AdminError> {
        let zones = self.wait_for_cluster(region, NEEDED).retry(|| self.observer.further_zones(region)).await?;
        Ok(zones.into_iter().map(|zone| self.in_zone(zone)).collect())
    }

    /// Makes one call to a region's leader. Zone 0 answers for all zones together.
    #[boxed]
    pub(super) async fn ask_zones(&self, region: &RegionSpec, call: &AdminCall) -> Result<AdminAnswer, AdminError> {
        let own = self.caller.ask(region, call).await?;
        let further = if self.deployment.zone().is_first() { self.observer.further_zones(region).await? } else { vec![] };
        self.observer.add_zones(region, call, own, &further).await
    }

    /// The standing of this zone's leader in a region.
    #[boxed]
    pub(super) async fn standing(&self, region: &RegionSpec) -> Result<Standing, Error> {
        let status = self.poll_region(region, None, self.deployment.context.at_most(NEEDED)).await;
        let what = || format!("{} does not answer: {}", self.title(region), status.silence());
        status.leader().cloned().ok_or_else(|| Error::unavailable(what(), "see `farshore status`, and repeat the command"))
    }

    /// Names the first further zone of a region that has no leader, as in `zone 2 of eu-west`.
    #[boxed]
    pub(super) async fn leaderless_zone(&self, region: &RegionSpec, patience: Duration) -> Result<Option<String>, AdminError> {
        let patience = self.deployment.context.at_most(patience);
        let look = |zone: Clusters| async move {
            let status = Box::pin(zone.poll_region(region, None, patience)).await;
            status.leader().is_none().then(|| zone.title(region))
        };
        Ok(join_all(self.further_zones(region).await?.into_iter().map(look)).await.into_iter().flatten().next())
    }

    /// Waits until each further zone of a region satisfies `wanted`. `done` completes "zone 2 has not".
    pub(super) async fn watch_zones(
        &self,
        region: &RegionSpec,
        within: Duration,
        done: &str,
        wanted: &(dyn Fn(&Standing) -> bool + Sync),
    ) -> Result<(), Error> {
        let watch = |zone: Clusters| async move {
            let (what, fix) =
                (format!("{} has not {done} yet", zone.title(region)), "see `farshore status`, and repeat the command");
            Box::pin(zone.watch(region, None, within, wanted)).await.ok_or_else(|| Error::timed_out(what, fix))
        };
        try_join_all(self.further_zones(region).await?.into_iter().map(watch)).await.map(drop)
    }

    /// Waits until all zones of the primary have started the epoch that its zone 0 has, or a later one.
    #[boxed]
    pub(super) async fn wait_for_start(&self, primary: &RegionSpec, newest: &Lineage) -> Result<(), Error> {
        let done = format!("started epoch {}", newest.head_id().number);
        self.watch_zones(primary, START_MAX, &done, &|now| now.lineage.rank() >= newest.rank()).await
    }

    /// Asks the primary to freeze, unless the target is too far behind in a further zone, which zone 0 does not see.
    #[boxed]
    pub(super) async fn freeze(
        &self,
        primary: &RegionSpec,
        epoch: EpochId,
        freeze: Freeze,
        dry_run: bool,
    ) -> Result<(), AdminError> {
        let call = |dry_run| step(HandoverCall::Freeze { epoch, freeze, dry_run });
        let check =
            |zone| async move { self.observer.ask_in(zone, primary, &call(true)).await.err().map(|why| named(zone, why)) };
        let obstacle =
            join_all(self.observer.further_zones(primary).await?.into_iter().map(check)).await.into_iter().flatten().next();
        // Only a refusal by zone 0 is final. Another zone may not have started this epoch yet.
        self.caller.ask(primary, &call(dry_run || obstacle.is_some())).await?;
        obstacle.map_or(Ok(()), |why| Err(not_yet(why.to_string())))
    }
}
