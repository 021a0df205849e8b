//! Remembers the credentials that the token files of releases before 0.4 have, until their bucket refuses them.
//!
//! Each node's machine keeps its own copy, because only a request with them shows that they have ended. An empty file says that they have.

use super::{Deployment, secrets};
use crate::error::{Error, io_error};
use farshore_disk::write_durably;
use farshore_objects::{BucketError, Credentials};
use farshore_types::BucketIdentity;
use farshore_types::topology::RegionSpec;
use std::path::PathBuf;

pub const FOUND: &str = "token files of a release before 0.4 have credentials that the bucket still accepts";
pub const FIX: &str = "rotate them, and have the service revoke the old ones; clients need no new token files";

fn path_of(deployment: &Deployment, region: &RegionSpec) -> PathBuf {
    deployment.dir.secret(&region.name).with_extension("exposed")
}

/// Records a region's present credentials as exposed, unless that was done before.
pub fn record(deployment: &Deployment, region: &RegionSpec) -> Result<(), Error> {
    let path = path_of(deployment, region);
    let keys = secrets::of_region(&deployment.dir, &deployment.topology, region).ok().and_then(|keys| keys.text());
    let Some(keys) = keys.filter(|_| !path.exists()) else { return Ok(()) };
    write_durably(&path, keys.as_bytes(), 0o600).map_err(|error| io_error("write", &path, &error))
}

/// Whether exposed credentials of a region may still work. Forgets them once the bucket refuses them while it accepts the present ones.
pub async fn still_work(deployment: &Deployment, region: &RegionSpec) -> bool {
    let path = path_of(deployment, region);
    let Some(exposed) = std::fs::read_to_string(&path).ok().filter(|text| !text.is_empty()) else { return false };
    let Some(present) = secrets::of_region(&deployment.dir, &deployment.topology, region)
        .ok()
        .filter(|keys| keys.text().as_ref() != Some(&exposed))
    else {
        return true;
    };
    let (Ok(exposed), Some(volume)) =
        (Credentials::from_text(&exposed, &path), deployment.topology.volumes_in(&region.name).next())
    else {
        return true;
    };
    let name = &BucketIdentity::object_of(&volume.name);
    let read = |keys| async move { farshore_objects::open(&region.bucket.url, Some(keys)).await?.get(name).await };
    let has_ended = matches!(read(exposed).await, Err(BucketError::Denied { .. } | BucketError::Expired { .. }))
        && read(present).await.is_ok();
    if has_ended && let Err(error) = write_durably(&path, b"", 0o600) {
        tracing::debug!(%error, "credentials that have ended are tried again");
    }
    !has_ended
}
