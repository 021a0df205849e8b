//! The witness object in its bucket (decision 0090).
//!
//! Its name has the uuid that the node's cluster has committed, so all voters use the same object, and a new volume inherits no promise.
//! Nothing is opened before the first request, so a witness that does not work keeps no node from starting.

use bytes::Bytes;
use farshore_control::Deployment;
use farshore_control::internal::deployment::storage;
use farshore_mirror::witness::Witness;
use farshore_objects::{Bucket, BucketError, Tag};
use farshore_types::topology::BucketSpec;
use farshore_types::{BucketKind, Locked, VolumeRecord};
use farshore_wire::admin::AdminCall;
use futures::future::BoxFuture;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::OnceCell;

/// How long the node may take to return its volume's record.
const CALL_DEADLINE: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub struct BucketWitness {
    deployment: Deployment,
    spec: BucketSpec,
    /// The address of this node. Only a leader uses the witness.
    node: String,
    bucket: OnceCell<Arc<dyn Bucket>>,
    pub(crate) name: OnceCell<String>,
    /// The version that was read last.
    last_read: Mutex<Option<(Bytes, Tag)>>,
}

impl BucketWitness {
    pub fn new(deployment: Deployment, spec: BucketSpec, node: String) -> BucketWitness {
        BucketWitness { deployment, spec, node, bucket: OnceCell::new(), name: OnceCell::new(), last_read: Mutex::default() }
    }

    /// The bucket, and the object's name in it.
    pub(crate) async fn location(&self) -> Result<(Arc<dyn Bucket>, String), String> {
        let bucket = self
            .bucket
            .get_or_try_init(|| storage::open_witness(&self.deployment.dir, &self.deployment.topology, &self.spec))
            .await?;
        let name = self.name.get_or_try_init(|| self.ask_name()).await?;
        Ok((bucket.clone(), name.clone()))
    }

    async fn ask_name(&self) -> Result<String, String> {
        let client = self.deployment.admin(CALL_DEADLINE).map_err(|error| error.what)?;
        let answer = client.call(&self.node, &AdminCall::Volume).await;
        let volume = answer.and_then(VolumeRecord::try_from).map_err(|error| error.to_string())?;
        Ok(format!("{}/farshore_witness_{}", volume.name, volume.uuid))
    }

    fn last_read(&self) -> MutexGuard<'_, Option<(Bytes, Tag)>> {
        self.last_read.locked()
    }
}

impl Witness for BucketWitness {
    fn read(&self) -> BoxFuture<'_, Result<Option<Vec<u8>>, String>> {
        Box::pin(async move {
            let (bucket, name) = self.location().await?;
            let was_there = self.last_read().is_some();
            match bucket.get(&name).await {
                Ok((bytes, meta)) => {
                    let tag = meta.tag.ok_or_else(|| format!("{} does not tell the versions of objects", bucket.url()))?;
                    *self.last_read() = Some((bytes.clone(), tag));
                    Ok(Some(bytes.to_vec()))
                }
                // The object must not be created again, because a new one would lack the promise.
                Err(BucketError::NotFound { .. }) if was_there => {
                    Err(format!("{} has lost `{name}`; restart the nodes when all clusters name one primary", bucket.url()))
                }
                Err(BucketError::NotFound { .. }) => Ok(None),
                // A directory becomes a bucket with its first object.
                Err(BucketError::NoBucket { .. }) if self.spec.url.kind() == BucketKind::File => Ok(None),
                Err(error) => Err(error.to_string()),
            }
        })
    }

    /// Returns `true` if `new` was stored. After a lost response, `new` may have been stored although the result is an error or `false`.
    /// That is safe, because neither result grants a lease or a vote.
    fn swap(&self, old: Option<Vec<u8>>, new: Vec<u8>) -> BoxFuture<'_, Result<bool, String>> {
        Box::pin(async move {
            let (bucket, name) = self.location().await?;
            let (crc32c, last_read) = (crc32c::crc32c(&new), self.last_read().clone());
            let swapped = match (old, last_read) {
                (None, _) => bucket.put_new(&name, new.into(), crc32c).await.map(|_| true),
                (Some(old), Some((bytes, tag))) if bytes == old => {
                    bucket.put_if_same(&name, new.into(), &tag).await.map(|tag| tag.is_some())
                }
                // Another task has read another version meanwhile.
                (Some(_), _) => Ok(false),
            };
            match swapped {
                Err(BucketError::Conflict { .. }) => Ok(false),
                swapped => swapped.map_err(|error| error.to_string()),
            }
        })
    }
}
