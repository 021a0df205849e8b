//! Turns the options of a bucket's URL into headers, in one place for all requests, so that no kind of write lacks what a policy demands.

use aws_sdk_s3::config::interceptors::BeforeTransmitInterceptorContextMut;
use aws_sdk_s3::config::{ConfigBag, Intercept, RuntimeComponents};
use aws_smithy_runtime_api::box_error::BoxError;
use aws_smithy_runtime_api::client::orchestrator::Metadata;
use farshore_types::BucketOptions;

/// The operations that decide about a new object's settings. S3 refuses these headers in others, such as a read or a part.
const CREATING: [&str; 3] = ["PutObject", "CopyObject", "CreateMultipartUpload"];

#[derive(Debug)]
pub(super) struct Headers(pub BucketOptions);

impl Headers {
    /// The headers of a request that makes an object.
    pub fn of_new_objects(options: &BucketOptions) -> impl Iterator<Item = (&'static str, &str)> {
        let key = options.kms_key.as_deref();
        let all = [
            ("x-amz-storage-class", options.storage_class.as_deref()),
            ("x-amz-acl", options.acl.as_deref()),
            ("x-amz-server-side-encryption", options.sse.as_deref().or(key.and(Some("aws:kms")))),
            ("x-amz-server-side-encryption-aws-kms-key-id", key),
            // Otherwise each block would cost a request to the service that has the key.
            ("x-amz-server-side-encryption-bucket-key-enabled", key.and(Some("true"))),
        ];
        all.into_iter().filter_map(|(name, value)| Some((name, value?)))
    }
}

impl Intercept for Headers {
    fn name(&self) -> &'static str {
        "Headers"
    }

    fn modify_before_signing(
        &self,
        context: &mut BeforeTransmitInterceptorContextMut<'_>,
        _: &RuntimeComponents,
        settings: &mut ConfigBag,
    ) -> Result<(), BoxError> {
        let creates = settings.load::<Metadata>().is_some_and(|operation| CREATING.contains(&operation.name()));
        let payer = (self.0.requester_pays == Some(true)).then_some(("x-amz-request-payer", "requester"));
        for (name, value) in Headers::of_new_objects(&self.0).filter(|_| creates).chain(payer) {
            context.request_mut().headers_mut().try_insert(name, value.to_owned())?;
        }
        Ok(())
    }
}
