//! Copies within the service, by RewriteObject.

use crate::failure::failed;
use crate::{Google, confirmed};
use farshore_objects::ObjectMeta;
use farshore_objects::remote::{Failure, Original, Target};
use google_cloud_storage::model::{Object, ObjectChecksums};

/// Most calls for one copy, which then fails. Between locations or classes, Google may copy only a part with each.
const CALLS_MAX: usize = 64;

impl Google {
    pub(crate) async fn rewrite(&self, target: Target<'_>, original: Original<'_>) -> Result<ObjectMeta, Failure> {
        let options = self.url.options();
        let class = options.storage_class.clone().unwrap_or_default();
        let mut request = self
            .control(target)
            .await?
            .rewrite_object()
            .set_source_bucket(format!("projects/_/buckets/{}", original.bucket))
            .set_source_object(original.key)
            .set_destination_bucket(&self.bucket)
            .set_destination_name(target.key())
            .set_destination(Object::new().set_metadata(original.metadata()).set_storage_class(class))
            .set_destination_kms_key(options.kms_key.clone().unwrap_or_default())
            .set_if_generation_match(0)
            .set_object_checksums(ObjectChecksums::new().set_crc32c(original.parts.crc32c()));
        for _ in 0..CALLS_MAX {
            let answer = request.clone().send().await.map_err(failed(target))?;
            if answer.done {
                return Ok(confirmed(target, &answer.resource.unwrap_or_default()));
            }
            request = request.set_rewrite_token(answer.rewrite_token);
        }
        Err(Failure::Final(target.other(format!("the service has not copied it after {CALLS_MAX} calls"))))
    }
}
