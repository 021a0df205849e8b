//! The claims of generations, one object each in every bucket. They keep two recoveries apart that know nothing of each other, such as
//! those of two survivors, or of two copies of one directory (law 7).

use super::PATIENCE;
use crate::Deployment;
use crate::deployment::storage::{bucket_error, open_bucket};
use crate::error::Error;
use bytes::Bytes;
use farshore_objects::{Bucket, BucketError};
use farshore_types::Uuid;
use farshore_types::topology::RegionSpec;
use futures::future::join_all;
use std::sync::Arc;

/// Most names that are read. A volume has fewer generations.
const LISTED_MAX: usize = 100;

pub struct Claims {
    prefix: String,
    /// The buckets that have answered, each with its region's name.
    buckets: Vec<(String, Arc<dyn Bucket>)>,
    /// The regions whose buckets have not.
    pub silent: Vec<String>,
    /// The highest claimed generation; 0 if there is none.
    pub highest: u32,
}

impl Claims {
    /// Reads the claims in all buckets, and reports why a bucket does not answer.
    pub async fn read(deployment: &Deployment, volume: &str) -> Claims {
        let prefix = format!("{volume}/recoveries/");
        let regions = deployment.topology.regions();
        let listed = join_all(regions.iter().map(|region| list(deployment, region, &prefix))).await;
        let mut claims = Claims { prefix: prefix.clone(), buckets: vec![], silent: vec![], highest: 0 };
        for (region, listed) in regions.iter().zip(listed) {
            match listed {
                Ok((bucket, highest)) => {
                    claims.buckets.push((region.name.clone(), bucket));
                    claims.highest = claims.highest.max(highest);
                }
                Err(error) => {
                    deployment.context.note(&error.what);
                    claims.silent.push(region.name.clone());
                }
            }
        }
        claims
    }

    /// Claims a generation in every bucket that has answered. The content is unique, so that of two claims at most one succeeds.
    pub async fn claim(&self, generation: u32, node: &str) -> Result<(), Error> {
        let name = format!("{}{generation}", self.prefix);
        let content = Bytes::from(format!("recovery {} from node {node}\n", Uuid(rand::random())));
        for (region, bucket) in &self.buckets {
            bucket.put_new(&name, content.clone(), crc32c::crc32c(&content)).await.map_err(|error| match error {
                BucketError::Conflict { .. } => {
                    Error::failed("another recovery of this volume has just begun", "no node was changed; see `farshore status`")
                }
                error => Error::failed(
                    format!("the recovery cannot be recorded in the bucket of {region}: {error}"),
                    "no node was changed; `farshore doctor` examines the bucket",
                ),
            })?;
        }
        Ok(())
    }
}

/// Opens a region's bucket, and returns it with the highest generation that is claimed there.
async fn list(deployment: &Deployment, region: &RegionSpec, prefix: &str) -> Result<(Arc<dyn Bucket>, u32), Error> {
    let bucket = open_bucket(&deployment.dir, &deployment.topology, region).await?;
    let silent = |_| Error::failed(format!("the bucket of {} does not answer", region.name), "");
    let page = tokio::time::timeout(PATIENCE, bucket.list(prefix, None, LISTED_MAX)).await.map_err(silent)?;
    let objects = page.map_err(|error| bucket_error(region, &error))?.objects;
    let highest = objects.iter().filter_map(|object| object.name.strip_prefix(prefix)?.parse::<u32>().ok()).max();
    Ok((bucket, highest.unwrap_or(0)))
}
