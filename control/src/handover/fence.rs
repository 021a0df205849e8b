//! Carries the newest lineage to a cluster that the other clusters do not reach (law 19).

use super::clusters::{Clusters, NEEDED, USUAL};
use crate::{Deployment, Error};
use farshore_macros::boxed;
use farshore_types::Role;
use serde::Serialize;
use std::fmt;

/// The options of [`Deployment::fence`].
#[derive(Clone, Debug, Default)]
pub struct FenceOptions {
    /// `None` means the only volume of the topology.
    pub volume: Option<String>,
    /// The old primary.
    pub region: String,
    /// Changes nothing, and only reports whether the region knows the newest epoch.
    pub dry_run: bool,
}

/// The outcome of [`Deployment::fence`].
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Fence {
    pub region: String,
    pub role: Role,
    /// Whether the region knows the newest epoch, and so takes no writes. Only a dry run can end without that.
    #[serde(skip)]
    pub knows_epoch: bool,
    #[serde(skip)]
    volume: String,
    #[serde(skip)]
    primary: String,
    #[serde(skip)]
    epoch: u64,
}

impl fmt::Display for Fence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Fence { region, role, volume, primary, epoch, .. } = self;
        if self.knows_epoch {
            writeln!(f, "{region} ({role}) knows epoch {epoch} of {primary}, and takes no writes")?;
            writeln!(f, "next: farshore failback {volume} --to {region} --dry-run")
        } else {
            writeln!(f, "{region} ({role}) does not know epoch {epoch} of {primary}, and would take no writes once it does")?;
            writeln!(f, "nothing was changed; next: farshore fence {volume} --region {region}")
        }
    }
}

impl Deployment {
    /// Tells an old primary of the newest epoch, so that it stops serving. This machine must reach both that region and one that knows the epoch.
    #[boxed]
    pub async fn fence(&self, options: &FenceOptions) -> Result<Fence, Error> {
        let (clusters, name, dry_run) = (Clusters::of(self, options.volume.as_deref())?, options.region.clone(), options.dry_run);
        let region = clusters.region(&name)?;
        let survey = clusters.survey(Some(region), USUAL).await?;
        let (volume, primary, epoch, newest) = (&clusters.volume, survey.primary(), survey.epoch(), &survey.newest);
        if primary == name {
            let what = format!("{name} is the primary: no cluster that answers knows an epoch that outranks its epoch {epoch}");
            let fix = "only a newer epoch fences; run this where both regions answer, or start one with `farshore failover`";
            return Err(Error::refused(what, fix));
        }
        let progress = clusters.spinner(&format!("waiting for {name} to confirm epoch {epoch}"));
        let standing = match survey.status_of(&name).and_then(|status| status.standing.clone()) {
            Some(_) if !dry_run => clusters.watch(region, Some(newest), NEEDED, |now| now.newest.rank() >= newest.rank()).await,
            status => status,
        };
        drop(progress);
        let Some(standing) = standing else {
            let fix = "run this on a machine that reaches both regions, or stop its nodes";
            return Err(Error::unavailable(format!("{name} does not confirm that it knows epoch {epoch} of {primary}"), fix));
        };
        let knows_epoch = standing.newest.rank() >= newest.rank();
        Ok(Fence { region: name, role: standing.role, knows_epoch, volume: volume.clone(), primary, epoch })
    }
}
