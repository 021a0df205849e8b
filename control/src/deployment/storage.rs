//! Opens a deployment's buckets, and reads whose they are (law 12).

use super::dir::Directory;
use super::secrets;
use crate::{Error, ErrorKind};
use farshore_client::AccessError;
use farshore_client::internal::{ClientConfig, ClusterEndpoints, NodeKeeper};
use farshore_macros::boxed;
use farshore_objects::foreign::JuiceShards;
use farshore_objects::{Bucket, BucketError};
use farshore_types::Uuid;
use farshore_types::topology::{BucketSpec, Credentials, NodeSpec, RegionSpec, Topology};
use farshore_types::{BucketIdentity, BucketKind, VolumeRecord};
use farshore_wire::tls::Identity;
use std::path::Path;
use std::sync::Arc;

/// The identity of a region's present bucket.
pub fn identity_of(volume: &VolumeRecord, region: &str) -> BucketIdentity {
    let recorded = volume.region(region).expect("the record was made of this topology");
    BucketIdentity {
        volume: volume.uuid,
        region: region.to_owned(),
        incarnation: recorded.incarnation.0,
        bucket: recorded.bucket,
    }
}

/// Opens the bucket that is declared for a region. With only a token, it is reached through the nodes.
#[boxed]
pub async fn open_bucket(dir: &Directory, topology: &Topology, region: &RegionSpec) -> Result<Arc<dyn Bucket>, Error> {
    let keys = secrets::of_region(dir, topology, region)?;
    let opened = match &region.bucket.credentials {
        Credentials::Token(file) => {
            let keeper = keeper_of(topology, file)?;
            farshore_objects::open_kept(&region.bucket.url, Some(keys), Default::default(), keeper).await
        }
        _ => farshore_objects::open(&region.bucket.url, Some(keys)).await,
    };
    opened.map_err(|error| bucket_error(region, &error))
}

/// The nodes of the one volume that a token's topology has.
fn keeper_of(topology: &Topology, token: &Path) -> Result<Arc<NodeKeeper>, Error> {
    let endpoints = |region: &RegionSpec| ClusterEndpoints {
        region: region.name.clone(),
        nodes: region.nodes.iter().map(NodeSpec::address).collect(),
    };
    let (identity, clusters) =
        (Identity::of_token_file(token).map_err(AccessError::from)?, topology.clusters().map(endpoints).collect());
    Ok(NodeKeeper::of(&ClientConfig::new(identity, &topology.volumes()[0].name, "", clusters, vec![])))
}

/// Opens the same bucket as JuiceFS sees it.
#[boxed]
pub async fn open_juicefs(dir: &Directory, topology: &Topology, region: &RegionSpec) -> Result<JuiceShards, Error> {
    let keys = secrets::of_region(dir, topology, region)?;
    farshore_objects::open_juicefs(&region.bucket.url, Some(keys)).await.map_err(|error| bucket_error(region, &error))
}

/// Opens the bucket of the witness, without a request to it.
#[boxed]
pub async fn open_witness(dir: &Directory, topology: &Topology, bucket: &BucketSpec) -> Result<Arc<dyn Bucket>, String> {
    let keys = secrets::of_bucket(dir, topology, "the witness", bucket).map_err(|error| error.what)?;
    farshore_objects::open(&bucket.url, Some(keys)).await.map_err(|error| error.to_string())
}

pub fn bucket_error(region: &RegionSpec, error: &BucketError) -> Error {
    let kind = if error.is_transient() { ErrorKind::Unavailable } else { ErrorKind::Failed };
    Error::new(kind, format!("cannot use the bucket of {}: {error}", region.name), "`farshore doctor` examines it")
}

/// The refusal of a volume's name, if JuiceFS has a volume of that name in the bucket.
pub(crate) async fn taken_by_juicefs(
    shards: &JuiceShards,
    region: &RegionSpec,
    volume: &str,
) -> Result<Option<Error>, BucketError> {
    let object = JuiceShards::uuid_object(volume);
    let what =
        format!("JuiceFS has a volume {volume} in the bucket of {}, and each would delete the other's blocks", region.name);
    match shards.of(&object).head(&object).await {
        Ok(_) => Ok(Some(Error::refused(what, "choose another name; `farshore load` opens a volume of JuiceFS"))),
        Err(error) if error.is_transient() => Err(error),
        Err(_) => Ok(None),
    }
}

/// The identity that a region's bucket carries; `None` if it has none.
#[boxed]
pub async fn read_identity(
    bucket: &dyn Bucket,
    region: &RegionSpec,
    volume: &str,
) -> Result<Option<BucketIdentity>, BucketError> {
    let object = BucketIdentity::object_of(volume);
    match bucket.get(&object).await {
        Ok((bytes, _)) => serde_json::from_slice(&bytes).map(Some).map_err(|error| BucketError::Damaged {
            bucket: bucket.url().to_owned(),
            object,
            detail: error.to_string(),
        }),
        Err(BucketError::NotFound { .. }) => Ok(None),
        // A directory becomes a bucket with its first object.
        Err(BucketError::NoBucket { .. }) if region.bucket.url.kind() == BucketKind::File => Ok(None),
        Err(error) => Err(error),
    }
}

/// Refuses a bucket whose identity names another volume, or another region that is still declared. A volume that is not made yet has
/// no uuid.
pub fn check_owner(
    topology: &Topology,
    region: &RegionSpec,
    volume: &str,
    uuid: Option<Uuid>,
    found: &BucketIdentity,
) -> Result<(), Error> {
    let is_ours = Some(found.volume) == uuid;
    if is_ours && (found.region == region.name || topology.region(&found.region).is_none()) {
        return Ok(());
    }
    let whose = if is_ours { "this" } else { "another" };
    let what = format!("the bucket of {} belongs to region {} of {whose} volume ({})", region.name, found.region, found.volume);
    let mut fix = format!("give `region.{}.bucket.url` a bucket of its own", region.name);
    if !is_ours {
        fix += &format!(", or, if that volume was purged, remove all objects below `{volume}/` from it");
    }
    Err(Error::refused(what, fix))
}
