//! Finds the backups of a volume in the buckets of all regions.

use crate::deployment::storage::{bucket_error, open_bucket};
use crate::{Context, Deployment, Error};
use farshore_backup::{Catalogue, Window};
use farshore_macros::boxed;
use farshore_objects::Bucket;
use farshore_types::rfc3339;
use farshore_types::topology::RegionSpec;
use futures::future::join_all;
use serde::Serialize;
use std::sync::Arc;
use std::time::Duration;

/// How long a bucket may take for its first answer. The bucket of a lost region never answers.
const PATIENCE: Duration = Duration::from_secs(15);

/// The outcome of [`Deployment::backups`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct BackupList {
    pub windows: Vec<BackupWindow>,
    /// Whether every bucket has answered. A note names each one that has not.
    pub is_complete: bool,
}

/// A span of time in which every moment can be restored from one bucket alone. Times are in microseconds since 1970.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct BackupWindow {
    pub from_us: u64,
    /// The region of the bucket.
    pub region: String,
    /// The time of the last change.
    pub until_us: u64,
    /// The size of all the metadata that this bucket has of the volume.
    #[serde(skip)]
    pub backup_bytes: u64,
}

impl Deployment {
    /// Lists the moments that the buckets can restore. The topology need not declare the volume; `None` means its only one.
    #[boxed]
    pub async fn backups(&self, volume: Option<&str>) -> Result<BackupList, Error> {
        let (found, is_complete) = find(self, volume.unwrap_or(&self.volume(None)?.name), None).await?;
        let mut windows = vec![];
        for RegionBackup { region, catalogue, .. } in &found {
            for Window { from_us, until_us, .. } in listed(&self.context, &region.name, catalogue) {
                windows.push(BackupWindow { region: region.name.clone(), from_us, until_us, backup_bytes: catalogue.bytes });
            }
        }
        Ok(BackupList { windows, is_complete })
    }
}

/// The backup in one region's bucket.
pub(super) struct RegionBackup<'a> {
    pub region: &'a RegionSpec,
    pub bucket: Arc<dyn Bucket>,
    pub catalogue: Catalogue,
}

async fn open_backup<'a>(deployment: &Deployment, volume: &str, region: &'a RegionSpec) -> Result<RegionBackup<'a>, Error> {
    let bucket = open_bucket(&deployment.dir, &deployment.topology, region).await?;
    let silent = |_| Error::unavailable(format!("the bucket of {} does not answer", region.name), "");
    let first = tokio::time::timeout(deployment.context.patience(PATIENCE), bucket.list(&format!("{volume}/backup/"), None, 1))
        .await
        .map_err(silent)?;
    first.map_err(|error| bucket_error(region, &error))?;
    let read =
        async { Catalogue::read_at(&*bucket, volume, Some(farshore_wire::wall_us())).await?.with_zones(&*bucket, volume).await };
    let catalogue = read.await.map_err(|error| bucket_error(region, &error))?.without_damaged();
    Ok(RegionBackup { region, bucket, catalogue })
}

/// The backups of a volume, and whether every bucket has answered. Reports a note for each bucket that has not.
pub(super) async fn find<'a>(
    deployment: &'a Deployment,
    volume: &str,
    region: Option<&str>,
) -> Result<(Vec<RegionBackup<'a>>, bool), Error> {
    let mut regions = deployment.regions(region)?;
    // The silence of another volume's bucket says nothing about this backup. `region` can still name such a bucket.
    if let Some(spec) = deployment.topology.volume(volume).filter(|_| region.is_none()) {
        regions.retain(|region| spec.uses(&region.name));
    }
    let opened: Vec<_> = regions.into_iter().map(|region| open_backup(deployment, volume, region)).collect();
    let all = join_all(opened).await;
    let silent =
        all.iter().filter_map(|found| found.as_ref().err()).inspect(|error| deployment.context.note(&error.what)).count();
    let found: Vec<_> = all.into_iter().flatten().filter(|found| !found.catalogue.checkpoints.is_empty()).collect();
    if found.is_empty() {
        let fix = "`backup = { every = \"1h\", keep = \"14d\", to = [REGION] }` under the topology's volume makes one";
        return Err(Error::failed(format!("no bucket that answers has a backup of {volume}"), fix));
    }
    Ok((found, silent == 0))
}

/// The moments that a bucket can restore by itself. Reports a note if that is not known, or if there are none.
fn listed(context: &Context, region: &str, catalogue: &Catalogue) -> Vec<Window> {
    if !catalogue.is_checked() {
        context
            .note(&format!("an earlier release wrote the backup in {region}, and did not check that this bucket has the blocks"));
        return catalogue.windows();
    }
    let confirmed = catalogue.confirmed();
    if let (None, Some(logged)) = (confirmed.last(), catalogue.windows().last()) {
        context.note(&format!(
            "the bucket of {region} has the metadata up to {}, but is not known to have the blocks of any moment; see `farshore lag`",
            rfc3339(logged.until_us)
        ));
    }
    confirmed
}
