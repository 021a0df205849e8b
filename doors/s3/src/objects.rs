//! The operations on single objects.

use crate::checksum::{Checksum, checksum_fields};
use crate::conditions::{Conditions, not_modified};
use crate::content::{Claims, receive};
use crate::description::{Description, Digests, HEADERS, TAGS, checked_tags, json};
use crate::error::{OrS3, of_volume};
use crate::place::Bucket;
use farshore_server::names::system_time;
use farshore_types::{Attr, ErrorKind, NodeKind, Xattr, XattrMode};
use futures::{StreamExt, TryStreamExt};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use s3s::dto::{self, *};
use s3s::{S3Request, S3Response, S3Result, s3_error};
use std::ops::Range;

/// Most objects of one request to delete, and how many of them are deleted at once.
const DELETED_MAX: usize = 1000;
const DELETED_AT_ONCE: usize = 32;

pub(crate) async fn put(bucket: &Bucket, mut request: S3Request<PutObjectInput>) -> S3Result<PutObjectOutput> {
    let checksum = Checksum::take(checksum_fields!(request.input))?;
    let claims = Claims::of(&request, request.input.content_length, request.input.content_md5.as_deref(), checksum)?;
    let (input, conditions) = (request.input, Conditions::of(&request.headers, ""));
    let (key, description) =
        (bucket.writable(&input.key)?, Description::of_request(&request.headers, input.metadata, input.tagging.as_deref())?);
    let digests = if key.is_directory {
        if claims.length > 0 || conditions.bind_write() {
            return Err(s3_error!(
                InvalidRequest,
                "a key that ends in a slash is a directory, which takes no content and no condition"
            ));
        }
        let digests = receive(None, input.body, claims).await?;
        bucket.put_directory(&key, &description).await?;
        digests
    } else {
        let upload = bucket.begin(&key, &conditions, &[]).await?;
        let digests = receive(Some(&upload.draft), input.body, claims).await?;
        bucket.publish(upload, &key, (&description, &digests), &conditions).await?;
        digests
    };
    let checksum_type = digests.checksum.as_ref().map(Checksum::kind);
    let mut output = PutObjectOutput { e_tag: digests.e_tag(), checksum_type, ..Default::default() };
    Checksum::put(digests.checksum.as_ref(), checksum_fields!(output));
    Ok(output)
}

/// What GET and HEAD have in common.
struct Head {
    bytes: Range<u64>,
    content_range: Option<String>,
    digests: Digests,
    metadata: Option<Metadata>,
    headers: HeaderMap,
}

impl Head {
    fn of<T>(request: &S3Request<T>, range: Option<dto::Range>, attr: &Attr, xattrs: &[Xattr]) -> S3Result<Head> {
        let query = crate::guard::pairs(request.uri.query().unwrap_or_default());
        if query.iter().any(|(name, _)| name == "partNumber") {
            return Err(s3_error!(NotImplemented, "an object does not remember its parts; ask for a range"));
        }
        let (mut digests, mut description) = (Digests::of(attr, xattrs), Description::of_xattrs(xattrs));
        if !Conditions::of(&request.headers, "").check_read(&digests.etag, attr.mtime)? {
            return Err(not_modified(&digests.etag));
        }
        let (size, is_directory) = (attr.size * u64::from(attr.kind == NodeKind::File), attr.kind == NodeKind::Directory);
        let bytes = range.map(|range| range.check(size)).transpose()?;
        let content_range =
            bytes.as_ref().filter(|it| !it.is_empty()).map(|it| format!("bytes {}-{}/{size}", it.start, it.end - 1));
        let wants_checksum = request.headers.get("x-amz-checksum-mode").is_some_and(|mode| mode == "ENABLED");
        digests.checksum.take_if(|_| !wants_checksum || bytes.is_some());
        let usual = if is_directory { "application/x-directory" } else { "binary/octet-stream" };
        description.headers.entry("content-type".to_owned()).or_insert_with(|| usual.to_owned());
        description
            .headers
            .extend(query.into_iter().filter_map(|(name, value)| Some((name.strip_prefix("response-")?.to_owned(), value))));
        let header = |name: &'static str| {
            Some((HeaderName::from_static(name), HeaderValue::try_from(description.headers.get(name)?).ok()?))
        };
        let mut headers: HeaderMap = HEADERS.into_iter().filter_map(header).collect();
        if !description.tags.is_empty() {
            headers.insert("x-amz-tagging-count", description.tags.len().into());
        }
        let metadata = Some(description.metadata.into_iter().collect());
        Ok(Head { bytes: bytes.unwrap_or(0..size), content_range, digests, metadata, headers })
    }
}

/// Fills the fields that the answers to GET and HEAD have in common.
macro_rules! answer {
    ($output:expr, $head:expr, $attr:expr) => {{
        let (mut output, head) = ($output, $head);
        let status = head.content_range.is_some().then_some(StatusCode::PARTIAL_CONTENT);
        (output.content_length, output.content_range) = (Some((head.bytes.end - head.bytes.start) as i64), head.content_range);
        (output.e_tag, output.last_modified) = (head.digests.e_tag(), Some(system_time($attr.mtime).into()));
        (output.metadata, output.accept_ranges) = (head.metadata, Some("bytes".to_owned()));
        output.checksum_type = head.digests.checksum.as_ref().map(Checksum::kind);
        Checksum::put(head.digests.checksum.as_ref(), checksum_fields!(output));
        let mut response = S3Response::with_headers(output, head.headers);
        response.status = status;
        response
    }};
}

pub(crate) async fn head(bucket: &Bucket, request: S3Request<HeadObjectInput>) -> S3Result<S3Response<HeadObjectOutput>> {
    let (attr, xattrs) = bucket.find(&request.input.key).await?;
    Ok(answer!(HeadObjectOutput::default(), Head::of(&request, request.input.range, &attr, &xattrs)?, attr))
}

pub(crate) async fn get(bucket: &Bucket, request: S3Request<GetObjectInput>) -> S3Result<S3Response<GetObjectOutput>> {
    let (attr, xattrs, reader) = bucket.open(&request.input.key).await?;
    let head = Head::of(&request, request.input.range, &attr, &xattrs)?;
    let mut body = None;
    if let Some(reader) = reader.filter(|_| !head.bytes.is_empty()) {
        // An object that cannot be read at all gets an error, and not a broken connection.
        let first = reader.read(head.bytes.clone()).await.or_s3()?;
        let rest = reader.into_stream(head.bytes.start + first.len() as u64..head.bytes.end);
        let pieces = futures::stream::iter([Ok(first)]).chain(rest.map_err(|error| of_volume(&error)));
        body = Some(StreamingBlob::wrap(sync_wrapper::SyncStream::new(pieces.boxed())));
    }
    Ok(answer!(GetObjectOutput { body, ..Default::default() }, head, attr))
}

fn unconditional(is_conditional: bool) -> S3Result<()> {
    if is_conditional { Err(s3_error!(NotImplemented, "a deletion takes no condition and no version")) } else { Ok(()) }
}

pub(crate) async fn delete(bucket: &Bucket, input: DeleteObjectInput) -> S3Result<DeleteObjectOutput> {
    unconditional(input.if_match.is_some_and(|condition| !condition.is_any()))?;
    bucket.delete(&input.key).await.map(|()| DeleteObjectOutput::default())
}

pub(crate) async fn delete_many(bucket: &Bucket, Delete { objects, quiet }: Delete) -> S3Result<DeleteObjectsOutput> {
    if objects.len() > DELETED_MAX {
        return Err(s3_error!(MalformedXML, "one request deletes at most {DELETED_MAX} objects"));
    }
    let delete = async |ObjectIdentifier { key, e_tag, last_modified_time, size, version_id }| {
        let has_condition =
            e_tag.is_some() || last_modified_time.is_some() || size.is_some() || version_id.is_some_and(|id| id != "null");
        let deleted = async { unconditional(has_condition).map(|()| bucket.delete(&key))?.await }.await;
        (key, deleted)
    };
    let all: Vec<_> = objects.into_iter().map(delete).collect();
    let (mut deleted, mut errors) = (Vec::new(), Vec::new());
    for (key, done) in futures::stream::iter(all).buffered(DELETED_AT_ONCE).collect::<Vec<_>>().await {
        match done {
            Ok(()) if quiet == Some(true) => {}
            Ok(()) => deleted.push(DeletedObject { key: Some(key), ..Default::default() }),
            Err(error) => {
                let (code, message) = (Some(error.code().as_str().to_owned()), error.message().map(str::to_owned));
                errors.push(dto::Error { code, key: Some(key), message, version_id: None });
            }
        }
    }
    Ok(DeleteObjectsOutput { deleted: Some(deleted), errors: Some(errors), ..Default::default() })
}

pub(crate) async fn tags(bucket: &Bucket, key: &str) -> S3Result<GetObjectTaggingOutput> {
    let tags = Description::of_xattrs(&bucket.find(key).await?.1).tags;
    let tag_set = tags.into_iter().map(|(key, value)| Tag { key: Some(key), value: Some(value) }).collect();
    Ok(GetObjectTaggingOutput { tag_set, version_id: None })
}

pub(crate) async fn set_tags(bucket: &Bucket, key: &str, tags: Vec<Tag>) -> S3Result<()> {
    let tags = checked_tags(tags.into_iter().map(|tag| (tag.key.unwrap_or_default(), tag.value.unwrap_or_default())).collect())?;
    let (ino, name) = (bucket.find(key).await?.0.ino, TAGS.as_bytes());
    let changed = match tags.is_empty() {
        true => bucket.volume.remove_xattr(ino, name).await,
        false => bucket.volume.set_xattr(ino, name, json(&tags).as_bytes(), XattrMode::Set).await,
    };
    match changed {
        Err(error) if error.is(ErrorKind::NoXattr) => Ok(()),
        changed => changed.map(drop).or_s3(),
    }
}
