//! PUT of an object, and its tags.

use crate::checksum::{Checksum, checksum_fields};
use crate::conditions::Conditions;
use crate::content::{Claims, receive};
use crate::description::{Description, Digests, TAGS, checked_tags, json};
use crate::error::OrS3;
use crate::place::Bucket;
use farshore_client::internal::Use;
use farshore_types::{ErrorKind, XattrMode};
use s3s::dto::*;
use s3s::{S3Request, S3Result, s3_error};

pub(crate) fn not_for_a_directory() -> s3s::S3Error {
    s3_error!(InvalidRequest, "a key that ends in a slash is a directory, which takes no content and no condition")
}

/// Makes a body the object of a key.
pub(crate) async fn store(
    bucket: &Bucket,
    key: &str,
    (body, claims): (Option<StreamingBlob>, Claims),
    description: &Description,
    conditions: &Conditions,
) -> S3Result<Digests> {
    let key = bucket.writable(key)?;
    if key.is_directory {
        if *claims.lengths.end() > 0 || conditions.bind_write() {
            return Err(not_for_a_directory());
        }
        let digests = receive(None, body, claims).await?;
        return bucket.put_directory(&key, description, &[]).await.map(|()| digests);
    }
    let upload = bucket.begin(&key, conditions, &[]).await?;
    let digests = receive(Some(&upload.draft), body, claims).await?;
    bucket.publish(upload, &key, (description, &digests), conditions).await.map(|_| digests)
}

pub(crate) async fn put(bucket: &Bucket, mut request: S3Request<PutObjectInput>) -> S3Result<PutObjectOutput> {
    let checksum = Checksum::take(checksum_fields!(request.input))?;
    let claims = Claims::of(&request, request.input.content_length, checksum)?;
    let (input, conditions) = (request.input, Conditions::of(&request.headers, ""));
    let description = Description::of_upload(&request.uri, &request.headers, input.metadata, input.tagging.as_deref())?;
    let digests = store(bucket, &input.key, (input.body, claims), &description, &conditions).await?;
    let checksum_type = digests.checksum.as_ref().map(Checksum::kind);
    let mut output = PutObjectOutput { e_tag: digests.e_tag(), checksum_type, ..Default::default() };
    Checksum::put(digests.checksum.as_ref(), checksum_fields!(output));
    Ok(output)
}

pub(crate) async fn tags(bucket: &Bucket, key: &str) -> S3Result<GetObjectTaggingOutput> {
    let tags = Description::of_xattrs(&bucket.find(key).await?.1).tags;
    let tag_set = tags.into_iter().map(|(key, value)| Tag { key: Some(key), value: Some(value) }).collect();
    Ok(GetObjectTaggingOutput { tag_set, version_id: None })
}

pub(crate) async fn set_tags(bucket: &Bucket, key: &str, tags: Vec<Tag>) -> S3Result<()> {
    let tags = checked_tags(tags.into_iter().map(|tag| (tag.key.unwrap_or_default(), tag.value.unwrap_or_default())).collect())?;
    let (attr, _) = bucket.find(key).await?;
    bucket.actor.check(&bucket.volume, &attr, Use::Describe).await.or_s3()?;
    let (ino, name) = (attr.ino, TAGS.as_bytes());
    let changed = match tags.is_empty() {
        true => bucket.volume.remove_xattr(ino, name).await,
        false => bucket.volume.set_xattr(ino, name, json(&tags).as_bytes(), XattrMode::Set).await,
    };
    match changed {
        Err(error) if error.is(ErrorKind::NoXattr) => Ok(()),
        changed => changed.map(drop).or_s3(),
    }
}
