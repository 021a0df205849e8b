//! DELETE of one object and of many.

use crate::conditions::{self, lists};
use crate::description::Digests;
use crate::place::Bucket;
use farshore_server::names::system_time;
use farshore_types::{Attr, NodeKind};
use futures::StreamExt;
use s3s::dto::{self, *};
use s3s::{S3Request, S3Result, s3_error};

/// Most objects of one request to delete, and how many of them are deleted at once.
const DELETED_MAX: usize = 1000;
const DELETED_AT_ONCE: usize = 32;

/// What an object must have to be deleted.
#[derive(Default, PartialEq)]
pub(crate) struct Required {
    /// As in `If-Match`.
    etags: Option<String>,
    size: Option<i64>,
    modified: Option<Timestamp>,
}

impl Required {
    pub fn binds(&self) -> bool {
        *self != Required::default()
    }

    /// Clients claim an object by deleting it with its ETag, so only one of them may succeed. A size or a time asks for no object.
    pub fn check_missing(&self) -> S3Result<()> {
        if self.etags.is_some() { Err(s3_error!(NoSuchKey, "If-Match needs an object")) } else { Ok(()) }
    }

    pub fn check(&self, attr: &Attr, digests: &Digests) -> S3Result<()> {
        // A listing gives the time in milliseconds, and a header in seconds.
        let second = |ahead: i64| {
            Timestamp::from(system_time(farshore_types::Timestamp { secs: attr.mtime.secs.saturating_add(ahead), nanos: 0 }))
        };
        let holds = self.etags.as_ref().is_none_or(|etags| lists(etags, &digests.etag))
            && self.size.is_none_or(|size| u64::try_from(size) == Ok(if attr.kind == NodeKind::File { attr.size } else { 0 }))
            && self.modified.as_ref().is_none_or(|time| (second(0)..second(1)).contains(time));
        if holds { Ok(()) } else { Err(conditions::failed()) }
    }
}

pub(crate) async fn delete(bucket: &Bucket, request: S3Request<DeleteObjectInput>) -> S3Result<DeleteObjectOutput> {
    let etags = request.headers.get("if-match").map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned());
    let input = request.input;
    let required = Required { etags, size: input.if_match_size, modified: input.if_match_last_modified_time };
    bucket.delete(&input.key, &required).await.map(|()| DeleteObjectOutput::default())
}

pub(crate) async fn delete_many(bucket: &Bucket, Delete { objects, quiet }: Delete) -> S3Result<DeleteObjectsOutput> {
    if objects.len() > DELETED_MAX {
        return Err(s3_error!(MalformedXML, "one request deletes at most {DELETED_MAX} objects"));
    }
    let delete = async |ObjectIdentifier { key, e_tag, last_modified_time, size, version_id }| {
        let required = Required { etags: e_tag.map(|etag| etag.value().to_owned()), size, modified: last_modified_time };
        let deleted = match version_id.as_deref() {
            None | Some("null") => bucket.delete(&key, &required).await,
            Some(_) => Err(s3_error!(NotImplemented, "objects have no versions")),
        };
        (key, version_id, deleted)
    };
    let all: Vec<_> = objects.into_iter().map(delete).collect();
    let (mut deleted, mut errors) = (Vec::new(), Vec::new());
    for (key, version_id, done) in futures::stream::iter(all).buffered(DELETED_AT_ONCE).collect::<Vec<_>>().await {
        match done {
            Ok(()) if quiet == Some(true) => {}
            Ok(()) => deleted.push(DeletedObject { key: Some(key), version_id, ..Default::default() }),
            Err(error) => {
                let (code, message) = (Some(error.code().as_str().to_owned()), error.message().map(str::to_owned));
                errors.push(dto::Error { code, key: Some(key), message, version_id });
            }
        }
    }
    Ok(DeleteObjectsOutput { deleted: Some(deleted), errors: Some(errors), ..Default::default() })
}
