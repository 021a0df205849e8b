//! The operations that the gateway has. `s3s` answers all others with `NotImplemented`.

use crate::buckets::{Buckets, REGION};
use crate::{copy, deletion, guard, listing, multipart, objects, reading};
use s3s::dto::*;
use s3s::{S3Request, S3Response, S3Result, s3_error};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

type Answer<T> = S3Result<S3Response<T>>;

/// Whether a request has got as far as its operation.
#[derive(Clone, Default)]
pub(crate) struct Reached(Arc<AtomicBool>);

impl Reached {
    pub fn get(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

pub(crate) struct Service {
    pub multi_buckets: bool,
}

impl Service {
    /// `guard` has given the request its client.
    fn buckets<T>(&self, request: &S3Request<T>) -> S3Result<Buckets> {
        request.extensions.get::<Reached>().inspect(|reached| reached.0.store(true, Ordering::Relaxed));
        let (volume, actor) = request.extensions.get().cloned().ok_or_else(|| s3_error!(AccessDenied))?;
        Ok(Buckets { volume, actor, is_private: guard::asks_privacy(&request.headers), are_directories: self.multi_buckets })
    }
}

#[async_trait::async_trait]
impl s3s::S3 for Service {
    async fn list_buckets(&self, request: S3Request<ListBucketsInput>) -> Answer<ListBucketsOutput> {
        self.buckets(&request)?.list(request.input).await.map(S3Response::new)
    }

    async fn create_bucket(&self, request: S3Request<CreateBucketInput>) -> Answer<CreateBucketOutput> {
        self.buckets(&request)?
            .create(&request.input.bucket)
            .await
            .map(|()| CreateBucketOutput { location: Some(format!("/{}", request.input.bucket)) })
            .map(S3Response::new)
    }

    async fn delete_bucket(&self, request: S3Request<DeleteBucketInput>) -> Answer<DeleteBucketOutput> {
        self.buckets(&request)?.delete(&request.input.bucket).await.map(|()| DeleteBucketOutput::default()).map(S3Response::new)
    }

    async fn head_bucket(&self, request: S3Request<HeadBucketInput>) -> Answer<HeadBucketOutput> {
        self.buckets(&request)?.open(&request.input.bucket).await?;
        Ok(S3Response::new(HeadBucketOutput { bucket_region: Some(REGION.to_owned()), ..Default::default() }))
    }

    async fn get_bucket_location(&self, request: S3Request<GetBucketLocationInput>) -> Answer<GetBucketLocationOutput> {
        self.buckets(&request)?.open(&request.input.bucket).await?;
        Ok(S3Response::new(GetBucketLocationOutput::default()))
    }

    async fn get_bucket_versioning(&self, request: S3Request<GetBucketVersioningInput>) -> Answer<GetBucketVersioningOutput> {
        self.buckets(&request)?.open(&request.input.bucket).await?;
        Ok(S3Response::new(GetBucketVersioningOutput::default()))
    }

    async fn list_objects(&self, request: S3Request<ListObjectsInput>) -> Answer<ListObjectsOutput> {
        let bucket = self.buckets(&request)?.open(&request.input.bucket).await?;
        listing::list(&bucket, request.input).await.map(S3Response::new)
    }

    async fn list_objects_v2(&self, request: S3Request<ListObjectsV2Input>) -> Answer<ListObjectsV2Output> {
        let bucket = self.buckets(&request)?.open(&request.input.bucket).await?;
        listing::list_v2(&bucket, request.input).await.map(S3Response::new)
    }

    async fn list_object_versions(&self, request: S3Request<ListObjectVersionsInput>) -> Answer<ListObjectVersionsOutput> {
        let bucket = self.buckets(&request)?.open(&request.input.bucket).await?;
        listing::list_versions(&bucket, request.input).await.map(S3Response::new)
    }

    async fn get_object_attributes(&self, request: S3Request<GetObjectAttributesInput>) -> Answer<GetObjectAttributesOutput> {
        let bucket = self.buckets(&request)?.open(&request.input.bucket).await?;
        reading::attributes(&bucket, request).await
    }

    async fn put_object(&self, request: S3Request<PutObjectInput>) -> Answer<PutObjectOutput> {
        let bucket = self.buckets(&request)?.open(&request.input.bucket).await?;
        objects::put(&bucket, request).await.map(S3Response::new)
    }

    async fn get_object(&self, request: S3Request<GetObjectInput>) -> Answer<GetObjectOutput> {
        let bucket = self.buckets(&request)?.open(&request.input.bucket).await?;
        reading::get(&bucket, request).await
    }

    async fn head_object(&self, request: S3Request<HeadObjectInput>) -> Answer<HeadObjectOutput> {
        let bucket = self.buckets(&request)?.open(&request.input.bucket).await?;
        reading::head(&bucket, request).await
    }

    async fn delete_object(&self, request: S3Request<DeleteObjectInput>) -> Answer<DeleteObjectOutput> {
        let bucket = self.buckets(&request)?.open(&request.input.bucket).await?;
        deletion::delete(&bucket, request).await.map(S3Response::new)
    }

    async fn delete_objects(&self, request: S3Request<DeleteObjectsInput>) -> Answer<DeleteObjectsOutput> {
        let bucket = self.buckets(&request)?.open(&request.input.bucket).await?;
        deletion::delete_many(&bucket, request.input.delete).await.map(S3Response::new)
    }

    async fn copy_object(&self, request: S3Request<CopyObjectInput>) -> Answer<CopyObjectOutput> {
        copy::copy(&self.buckets(&request)?, request).await.map(S3Response::new)
    }

    async fn get_object_tagging(&self, request: S3Request<GetObjectTaggingInput>) -> Answer<GetObjectTaggingOutput> {
        let bucket = self.buckets(&request)?.open(&request.input.bucket).await?;
        objects::tags(&bucket, &request.input.key).await.map(S3Response::new)
    }

    async fn put_object_tagging(&self, request: S3Request<PutObjectTaggingInput>) -> Answer<PutObjectTaggingOutput> {
        let bucket = self.buckets(&request)?.open(&request.input.bucket).await?;
        objects::set_tags(&bucket, &request.input.key, request.input.tagging.tag_set)
            .await
            .map(|()| Default::default())
            .map(S3Response::new)
    }

    async fn delete_object_tagging(&self, request: S3Request<DeleteObjectTaggingInput>) -> Answer<DeleteObjectTaggingOutput> {
        let bucket = self.buckets(&request)?.open(&request.input.bucket).await?;
        objects::set_tags(&bucket, &request.input.key, vec![]).await.map(|()| Default::default()).map(S3Response::new)
    }

    async fn create_multipart_upload(
        &self,
        request: S3Request<CreateMultipartUploadInput>,
    ) -> Answer<CreateMultipartUploadOutput> {
        let bucket = self.buckets(&request)?.open(&request.input.bucket).await?;
        multipart::create(&bucket, request).await.map(S3Response::new)
    }

    async fn upload_part(&self, request: S3Request<UploadPartInput>) -> Answer<UploadPartOutput> {
        let bucket = self.buckets(&request)?.open(&request.input.bucket).await?;
        multipart::put_part(&bucket, request).await.map(S3Response::new)
    }

    async fn upload_part_copy(&self, request: S3Request<UploadPartCopyInput>) -> Answer<UploadPartCopyOutput> {
        multipart::copy_part(&self.buckets(&request)?, request).await.map(S3Response::new)
    }

    async fn complete_multipart_upload(
        &self,
        request: S3Request<CompleteMultipartUploadInput>,
    ) -> Answer<CompleteMultipartUploadOutput> {
        let bucket = self.buckets(&request)?.open(&request.input.bucket).await?;
        multipart::complete(&bucket, request).await.map(S3Response::new)
    }

    async fn abort_multipart_upload(&self, request: S3Request<AbortMultipartUploadInput>) -> Answer<AbortMultipartUploadOutput> {
        let bucket = self.buckets(&request)?.open(&request.input.bucket).await?;
        multipart::abort(&bucket, request.input).await.map(S3Response::new)
    }

    async fn list_parts(&self, request: S3Request<ListPartsInput>) -> Answer<ListPartsOutput> {
        let bucket = self.buckets(&request)?.open(&request.input.bucket).await?;
        multipart::list_parts(&bucket, request.input).await.map(S3Response::new)
    }

    async fn list_multipart_uploads(&self, request: S3Request<ListMultipartUploadsInput>) -> Answer<ListMultipartUploadsOutput> {
        let bucket = self.buckets(&request)?.open(&request.input.bucket).await?;
        multipart::list(&bucket, request.input).await.map(S3Response::new)
    }
}
