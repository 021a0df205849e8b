//! `farshore adopt`: gives the objects of JuiceFS to the volume that was loaded from it.

use crate::blocks::retried;
use crate::error::{Result, of_bucket};
use crate::primary::Primary;
use farshore_control::internal::deployment::storage::{open_bucket, open_juicefs};
use farshore_control::{Deployment, Error};
use farshore_objects::BucketError;
use farshore_objects::foreign::{JuiceShards, Link};
use farshore_wire::admin::AdminCall;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The outcome of [`adopt`].
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Adopted {
    pub volume: String,
    /// The name of the volume of JuiceFS.
    pub juicefs: String,
}

impl fmt::Display for Adopted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Adopted { volume, juicefs } = self;
        writeln!(
            f,
            "the blocks of {juicefs} belong to {volume} now; `farshore gc {volume} --delete` frees those that no file has"
        )
    }
}

/// The object among JuiceFS's own that says who has adopted them. Only one volume can write it.
#[derive(Serialize, Deserialize)]
pub(crate) struct Adopter {
    pub volume: String,
    uuid: String,
}

fn adopter_object(juicefs: &str) -> String {
    format!("{juicefs}/farshore_adopter")
}

/// The volume that has adopted the objects of this volume of JuiceFS.
pub(crate) async fn adopter(shards: &JuiceShards, juicefs: &str) -> Result<Option<Adopter>> {
    let name = adopter_object(juicefs);
    let damaged =
        |error| Error::failed(format!("{name} cannot be read: {error}"), "remove it, if no volume has adopted the objects");
    match shards.of(&name).get(&name).await {
        Err(BucketError::NotFound { .. }) => Ok(None),
        found => serde_json::from_slice(&found.map_err(of_bucket)?.0).map(Some).map_err(damaged),
    }
}

/// Lets the volume delete and replace the blocks that JuiceFS has stored. That ends the way back to JuiceFS. It can be repeated.
pub async fn adopt(deployment: &Deployment, volume: &str) -> Result<Adopted> {
    let (mut primary, Deployment { dir, topology, context, .. }) = (Primary::of(deployment, volume)?, deployment);
    let never =
        || Error::invalid(format!("{volume} has no blocks of JuiceFS"), "only a volume that was loaded from JuiceFS has some");
    let state = primary.load(&AdminCall::LoadState).await?.ok_or_else(never)?;
    if !state.is_finished() {
        return Err(Error::refused(format!("{volume} is not completely loaded"), "repeat `farshore load` first"));
    }
    let record = primary.record().await?;
    let region = deployment.region(&record.region_by_id(state.plan.origin.region).ok_or_else(never)?.name)?;
    let (bucket, shards) = (open_bucket(dir, topology, region).await?, open_juicefs(dir, topology, region).await?);
    let link_of = async |volume: &str| retried(context, || Link::read(&*bucket, volume)).await.map_err(of_bucket);
    let mut link = link_of(volume).await?.ok_or_else(never)?;
    let juicefs = link.juicefs.name.clone();
    for other in topology.volumes().iter().map(|spec| &spec.name).filter(|other| *other != volume) {
        if link_of(other).await?.is_some_and(|link| link.juicefs.name == juicefs) {
            return Err(Error::refused(
                format!("{other} reads the blocks of {juicefs} too"),
                format!("run `farshore destroy {other}` first"),
            ));
        }
    }
    if !link.juicefs.is_adopted {
        // Until then a failover would need JuiceFS's volume for another load.
        deployment.wait_until_safe(Some(volume), None).await?;
    }
    let own = Adopter { volume: volume.to_owned(), uuid: record.uuid.to_string() };
    let (name, own) =
        (adopter_object(&juicefs), bytes::Bytes::from(serde_json::to_vec(&own).expect("plain data always serialises")));
    match retried(context, || shards.of(&name).put_new(&name, own.clone(), crc32c::crc32c(&own))).await {
        Err(BucketError::Conflict { .. }) => {
            return Err(Error::refused(
                format!("another volume has adopted the blocks of {juicefs}"),
                format!("{name} names it"),
            ));
        }
        put => drop(put.map_err(of_bucket)?),
    }
    link.juicefs.is_adopted = true;
    retried(context, || link.write(&*bucket, volume)).await.map_err(of_bucket)?;
    Ok(Adopted { volume: volume.to_owned(), juicefs })
}
