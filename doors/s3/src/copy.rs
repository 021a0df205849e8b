//! Copies objects as metadata: a copy shares the blocks of its source.

use crate::buckets::Buckets;
use crate::checksum::{Algorithm, Checksum, checksum_fields};
use crate::conditions::{self, Conditions};
use crate::content::checksum_of;
use crate::description::{Description, Digests};
use crate::error::OrS3;
use crate::objects::not_for_a_directory;
use farshore_server::Reader;
use farshore_server::names::system_time;
use farshore_types::{Attr, Xattr};
use http::HeaderMap;
use s3s::dto::{CopyObjectInput, CopyObjectOutput, CopyObjectResult, CopySource};
use s3s::{S3Request, S3Result, s3_error};
use std::sync::Arc;

/// Opens the source of a copy, whose conditions must hold.
pub(crate) async fn source(
    buckets: &Buckets,
    source: &CopySource,
    headers: &HeaderMap,
) -> S3Result<(Attr, Arc<[Xattr]>, Option<Reader>)> {
    let CopySource::Bucket { bucket, key, version_id } = source else {
        return Err(s3_error!(NotImplemented, "there are no access points"));
    };
    if version_id.as_deref().is_some_and(|id| id != "null") {
        return Err(s3_error!(NotImplemented, "objects have no versions"));
    }
    let (attr, xattrs, reader) = buckets.open(bucket).await?.open(key).await?;
    match Conditions::of(headers, "x-amz-copy-source-").check_read(&Digests::of(&attr, &xattrs).etag, attr.mtime)? {
        true => Ok((attr, xattrs, reader)),
        false => Err(conditions::failed()),
    }
}

/// Checks the conditions on a source again once its bytes are taken, because a mount may have written into it meanwhile.
pub(crate) async fn confirm_source(buckets: &Buckets, copied: &CopySource, headers: &HeaderMap) -> S3Result<()> {
    let has_conditions = headers.keys().any(|name| name.as_str().starts_with("x-amz-copy-source-if-"));
    if has_conditions { source(buckets, copied, headers).await.map(drop) } else { Ok(()) }
}

fn replaces(directive: Option<&str>) -> S3Result<bool> {
    match directive {
        None | Some("COPY") => Ok(false),
        Some("REPLACE") => Ok(true),
        Some(_) => Err(s3_error!(InvalidArgument, "a directive is COPY or REPLACE")),
    }
}

pub(crate) async fn copy(buckets: &Buckets, request: S3Request<CopyObjectInput>) -> S3Result<CopyObjectOutput> {
    let (input, conditions) = (request.input, Conditions::of(&request.headers, ""));
    let bucket = buckets.open(&input.bucket).await?;
    let (key, algorithm) = (bucket.writable(&input.key)?, Algorithm::named(input.checksum_algorithm.as_ref())?);
    let replaces_metadata = replaces(input.metadata_directive.as_ref().map(|it| it.as_str()))?;
    let replaces_tags = replaces(input.tagging_directive.as_ref().map(|it| it.as_str()))?;
    let (attr, xattrs, reader) = source(buckets, &input.copy_source, &request.headers).await?;
    let is_same =
        matches!(&input.copy_source, CopySource::Bucket { bucket, key, .. } if **bucket == input.bucket && **key == input.key);
    if is_same && !replaces_metadata && algorithm.is_none() {
        return Err(s3_error!(InvalidRequest, "a copy of an object onto itself must change its metadata"));
    }
    let (old, new) = (
        Description::of_xattrs(&xattrs),
        Description::of_upload(&request.uri, &request.headers, input.metadata, input.tagging.as_deref())?,
    );
    let tags = if replaces_tags { new.tags.clone() } else { old.tags.clone() };
    let description = Description { tags, ..if replaces_metadata { new } else { old } };
    let mut digests = Digests::of(&attr, &xattrs);
    let copied = match (key.is_directory, attr.size) {
        (true, 0) if !conditions.bind_write() => {
            // Whoever may read an empty file may search the directory that is its copy.
            let searchable = if reader.is_some() { (attr.mode & 0o444) >> 2 } else { 0 };
            bucket.put_directory(&key, &description, &[&Attr { mode: attr.mode | searchable, ..attr.clone() }]).await?;
            attr
        }
        (true, _) => return Err(not_for_a_directory()),
        (false, size) => {
            let upload = bucket.begin(&key, &conditions, &[&attr]).await?;
            if let Some(reader) = &reader {
                upload.draft.copy(0, reader, 0..size).await.or_s3()?;
                confirm_source(buckets, &input.copy_source, &request.headers).await?;
            }
            if let Some(algorithm) = algorithm.filter(|it| digests.checksum.as_ref().is_none_or(|known| known.algorithm != *it)) {
                digests.checksum = Some(checksum_of(&bucket.volume, &upload.draft, algorithm).await?);
            }
            bucket.publish(upload, &key, (&description, &digests), &conditions).await?
        }
    };
    let (last_modified, checksum_type) = (Some(system_time(copied.mtime).into()), digests.checksum.as_ref().map(Checksum::kind));
    let mut result = CopyObjectResult { e_tag: digests.e_tag(), last_modified, checksum_type, ..Default::default() };
    Checksum::put(digests.checksum.as_ref(), checksum_fields!(result));
    Ok(CopyObjectOutput { copy_object_result: Some(result), ..Default::default() })
}
