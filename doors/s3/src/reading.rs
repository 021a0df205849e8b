//! GET and HEAD of an object or of one of its parts, and GetObjectAttributes.

use crate::checksum::{Checksum, checksum_fields};
use crate::conditions::{Conditions, not_modified};
use crate::description::{Description, Digests, HEADERS};
use crate::error::{OrS3, edit_document, of_volume, own};
use crate::listing::page_size;
use crate::parts::Parts;
use crate::place::Bucket;
use farshore_server::names::system_time;
use farshore_types::{Attr, NodeKind, Xattr};
use futures::{StreamExt, TryStreamExt};
use http::header::{CONTENT_SECURITY_POLICY, CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use s3s::dto::{self, *};
use s3s::{HttpResponse, S3Request, S3Response, S3Result, s3_error};
use std::ops::Range;

fn size_of(attr: &Attr) -> u64 {
    attr.size * u64::from(attr.kind == NodeKind::File)
}

/// What a GET or a HEAD asks for.
struct Wanted<'a> {
    key: &'a str,
    range: Option<dto::Range>,
    part: Option<i32>,
}

/// What GET and HEAD have in common.
struct Head {
    bytes: Range<u64>,
    content_range: Option<String>,
    parts_count: Option<i32>,
    digests: Digests,
    checksum_type: Option<ChecksumType>,
    metadata: Option<Metadata>,
    headers: HeaderMap,
}

/// The bytes of a part, and its checksum. An object that does not know its parts has only one, which is all of it.
fn part(digests: &Digests, size: u64, number: i32) -> S3Result<(Range<u64>, Option<Checksum>)> {
    let at = usize::try_from(number - 1).ok().filter(|_| number <= crate::multipart::PARTS_MAX);
    let at = at.ok_or_else(|| s3_error!(InvalidArgument, "a part's number is from 1 to 10000"))?;
    let found = match &digests.parts {
        Some(parts) => parts.all().nth(at).map(|(bytes, checksum)| (bytes, checksum.cloned())),
        None => (at == 0).then(|| (0..size, digests.checksum.clone())),
    };
    found.ok_or_else(|| own("InvalidPartNumber", StatusCode::RANGE_NOT_SATISFIABLE, "the object has fewer parts"))
}

/// The headers that describe an object. Nobody has vouched for a type that is guessed, so a browser may neither guess anew nor run scripts.
fn headers(key: &str, attr: &Attr, description: &Description) -> HeaderMap {
    let header =
        |name: &'static str| Some((HeaderName::from_static(name), HeaderValue::try_from(description.headers.get(name)?).ok()?));
    let mut headers: HeaderMap = HEADERS.into_iter().filter_map(header).collect();
    if !headers.contains_key(CONTENT_TYPE) {
        let guessed = mime_guess::from_path(key).first_raw().filter(|_| attr.kind == NodeKind::File);
        let usual = if attr.kind == NodeKind::Directory { "application/x-directory" } else { "binary/octet-stream" };
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(guessed.unwrap_or(usual)));
        if guessed.is_some() {
            headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
            headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static("sandbox"));
        }
    }
    if !description.tags.is_empty() {
        headers.insert("x-amz-tagging-count", description.tags.len().into());
    }
    headers
}

impl Head {
    fn of<T>(request: &S3Request<T>, wanted: Wanted<'_>, attr: &Attr, xattrs: &[Xattr]) -> S3Result<Head> {
        let (mut digests, mut description, size) = (Digests::of(attr, xattrs), Description::of_xattrs(xattrs), size_of(attr));
        if !Conditions::of(&request.headers, "").check_read(&digests.etag, attr.mtime)? {
            return Err(not_modified(&digests.etag));
        }
        let (bytes, checksum) = match (wanted.range, wanted.part) {
            (Some(_), Some(_)) => return Err(s3_error!(InvalidRequest, "ask for a range or for a part, not for both")),
            (Some(range), None) => (Some(range.check(size)?), None),
            (None, Some(number)) => part(&digests, size, number).map(|(bytes, checksum)| (Some(bytes), checksum))?,
            (None, None) => (None, digests.checksum.clone()),
        };
        let content_range =
            bytes.as_ref().filter(|it| !it.is_empty()).map(|it| format!("bytes {}-{}/{size}", it.start, it.end - 1));
        let checksum = checksum.filter(|_| request.headers.get("x-amz-checksum-mode").is_some_and(|mode| mode == "ENABLED"));
        let checksum_type =
            std::mem::replace(&mut digests.checksum, checksum).filter(|_| digests.checksum.is_some()).map(|it| it.kind());
        let query = crate::guard::pairs(request.uri.query().unwrap_or_default());
        description
            .headers
            .extend(query.into_iter().filter_map(|(name, value)| Some((name.strip_prefix("response-")?.to_owned(), value))));
        let (headers, parts_count) =
            (headers(wanted.key, attr, &description), wanted.part.and(digests.parts.as_ref()).map(Parts::count));
        let metadata = Some(description.metadata.into_iter().collect());
        Ok(Head { bytes: bytes.unwrap_or(0..size), content_range, parts_count, digests, checksum_type, metadata, headers })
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
        (output.checksum_type, output.parts_count) = (head.checksum_type, head.parts_count);
        Checksum::put(head.digests.checksum.as_ref(), checksum_fields!(output));
        let mut response = S3Response::with_headers(output, head.headers);
        response.status = status;
        response
    }};
}

pub(crate) async fn head(bucket: &Bucket, request: S3Request<HeadObjectInput>) -> S3Result<S3Response<HeadObjectOutput>> {
    let (attr, xattrs) = bucket.find(&request.input.key).await?;
    let wanted = Wanted { key: &request.input.key, range: request.input.range, part: request.input.part_number };
    Ok(answer!(HeadObjectOutput::default(), Head::of(&request, wanted, &attr, &xattrs)?, attr))
}

pub(crate) async fn get(bucket: &Bucket, request: S3Request<GetObjectInput>) -> S3Result<S3Response<GetObjectOutput>> {
    let (attr, xattrs, reader) = bucket.open(&request.input.key).await?;
    let wanted = Wanted { key: &request.input.key, range: request.input.range, part: request.input.part_number };
    let head = Head::of(&request, wanted, &attr, &xattrs)?;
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

fn listed_parts(parts: &Parts, input: &GetObjectAttributesInput) -> S3Result<GetObjectAttributesParts> {
    let (after, limit) = (input.part_number_marker.unwrap_or(0), page_size(input.max_parts)?);
    let describe = |(number, (bytes, checksum)): (i32, (Range<u64>, _))| {
        let mut part =
            ObjectPart { part_number: Some(number), size: Some((bytes.end - bytes.start) as i64), ..Default::default() };
        Checksum::put(checksum, checksum_fields!(part));
        part
    };
    let page: Vec<ObjectPart> = (1..).zip(parts.all()).filter(|(number, _)| *number > after).take(limit).map(describe).collect();
    let last = page.last().and_then(|part| part.part_number);
    Ok(GetObjectAttributesParts {
        is_truncated: Some(last.unwrap_or(after) < parts.count()),
        max_parts: Some(limit as i32),
        part_number_marker: Some(after),
        next_part_number_marker: last,
        total_parts_count: Some(parts.count()),
        parts: Some(page),
    })
}

pub(crate) async fn attributes(
    bucket: &Bucket,
    request: S3Request<GetObjectAttributesInput>,
) -> S3Result<S3Response<GetObjectAttributesOutput>> {
    let (attr, xattrs) = bucket.find(&request.input.key).await?;
    let digests = Digests::of(&attr, &xattrs);
    if !Conditions::of(&request.headers, "").check_read(&digests.etag, attr.mtime)? {
        return Err(not_modified(&digests.etag));
    }
    let mut output = GetObjectAttributesOutput { last_modified: Some(system_time(attr.mtime).into()), ..Default::default() };
    for name in request.input.object_attributes.iter().flat_map(|names| names.as_str().split(',')) {
        match name.trim() {
            "ETag" => output.e_tag = digests.e_tag(),
            "ObjectSize" => output.object_size = Some(size_of(&attr) as i64),
            "StorageClass" => output.storage_class = Some(StorageClass::from_static(StorageClass::STANDARD)),
            "ObjectParts" => {
                output.object_parts = digests.parts.as_ref().map(|parts| listed_parts(parts, &request.input)).transpose()?
            }
            "Checksum" => {
                output.checksum = digests.checksum.as_ref().map(|known| {
                    // Here a checksum of parts lacks their number.
                    let plain = Checksum { value: known.value.split('-').next().unwrap_or_default().to_owned(), ..known.clone() };
                    let mut checksum = dto::Checksum { checksum_type: Some(known.kind()), ..Default::default() };
                    Checksum::put(Some(&plain), checksum_fields!(checksum));
                    checksum
                });
            }
            _ => return Err(s3_error!(InvalidArgument, "an object has no attribute {name:?}")),
        }
    }
    let mut response = S3Response::new(output);
    response.extensions.insert(HasAttributes);
    Ok(response)
}

#[derive(Clone)]
struct HasAttributes;

/// The ETag among an object's attributes is the only one without quotes, and the library always writes them.
pub(crate) fn unquote_etag(mut response: HttpResponse) -> HttpResponse {
    if response.extensions().get::<HasAttributes>().is_some() {
        let unquoted = |text: String, quote: &str| {
            text.replace(&format!("<ETag>{quote}"), "<ETag>").replace(&format!("{quote}</ETag>"), "</ETag>")
        };
        edit_document(&mut response, |text| ["\"", "&quot;"].into_iter().fold(text.to_owned(), unquoted));
    }
    response
}
