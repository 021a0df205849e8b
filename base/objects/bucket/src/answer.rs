//! The answers about an object: its headers, and its content as a stream.

use crate::error::{blocking, to_s3_error};
use farshore_objects::store::{ObjectInfo, Reader, Store};
use s3s::dto::{ETag, ETagCondition, GetObjectInput, Metadata, StreamingBlob, Timestamp};
use s3s::{Body, S3Error, S3Result, s3_error};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

/// Objects up to this size are read completely and verified before the first byte is sent. The stream of a larger object fails at
/// its end if the checksum does not match.
pub(crate) const VERIFIED_BYTES_MAX: u64 = 16 << 20;
/// Bytes read at a time from larger objects.
const READ_BYTES: u64 = 1 << 20;
/// Prefix of the user's own metadata among the stored headers.
const META: &str = "x-amz-meta-";

pub(crate) fn etag(info: &ObjectInfo) -> ETag {
    ETag::Strong(info.tag())
}

pub(crate) fn modified(info: &ObjectInfo) -> Timestamp {
    (UNIX_EPOCH + Duration::from_millis(info.modified_unix_ms)).into()
}

/// The headers to keep with an object: those named in `plain`, and the user's metadata.
pub(crate) fn stored_headers(plain: [(&str, Option<String>); 5], metadata: Option<Metadata>) -> BTreeMap<String, String> {
    let plain = plain.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?)));
    let own = metadata.into_iter().flatten().map(|(name, value)| (format!("{META}{}", name.to_ascii_lowercase()), value));
    plain.chain(own).collect()
}

/// The user's metadata among the stored headers.
pub(crate) fn metadata(info: &ObjectInfo) -> Option<Metadata> {
    let own = info.headers.iter().filter_map(|(name, value)| Some((name.strip_prefix(META)?.to_owned(), value.clone())));
    Some(own.collect()).filter(|map: &Metadata| !map.is_empty())
}

pub(crate) fn header(info: &ObjectInfo, name: &str) -> Option<String> {
    info.headers.get(name).cloned()
}

/// Checks the conditional headers of a read.
pub(crate) fn check_conditions(
    info: &ObjectInfo,
    if_match: Option<&ETagCondition>,
    if_none_match: Option<&ETagCondition>,
) -> S3Result<()> {
    let tag = etag(info);
    let matches = |condition: &ETagCondition| match condition {
        ETagCondition::Any => true,
        ETagCondition::ETag(other) => other.weak_cmp(&tag),
    };
    if if_match.is_some_and(|condition| !matches(condition)) {
        return Err(s3_error!(PreconditionFailed, "the object has another ETag"));
    }
    if if_none_match.is_some_and(matches) {
        return Err(s3_error!(NotModified));
    }
    Ok(())
}

/// The response to a request to read an object.
pub(crate) struct GetResponse {
    pub(crate) info: ObjectInfo,
    pub(crate) body: StreamingBlob,
    /// Bytes of `body`.
    pub(crate) length: u64,
    /// The header `Content-Range`, if the request asks for a range.
    pub(crate) content_range: Option<String>,
}

/// Opens the object, checks the request's conditions, and reads the content unless it is streamed. Blocks the thread.
pub(crate) fn read(store: &Store, request: &GetObjectInput) -> S3Result<GetResponse> {
    let reader = store.read(&request.key).map_err(to_s3_error)?;
    let info = reader.info().clone();
    check_conditions(&info, request.if_match.as_ref(), request.if_none_match.as_ref())?;
    let range = request.range.map(|range| range.check(info.size)).transpose()?;
    let content_range = range.as_ref().map(|range| format!("bytes {}-{}/{}", range.start, range.end - 1, info.size));
    let range = range.unwrap_or(0..info.size);
    let length = range.end - range.start;
    Ok(GetResponse { info, body: content(reader, range)?, length, content_range })
}

/// The content of `range`. Verifies the checksum if that is the whole object (law 16).
fn content(reader: Reader, range: Range<u64>) -> S3Result<StreamingBlob> {
    let whole = range == (0..reader.info().size);
    if range.end - range.start <= VERIFIED_BYTES_MAX {
        let data = if whole { reader.all() } else { reader.range(range) };
        return Ok(StreamingBlob::from(Body::from(data.map_err(to_s3_error)?)));
    }
    let stream = futures::stream::try_unfold((Arc::new(reader), range, 0_u32), move |(reader, range, crc32c)| async move {
        if range.is_empty() {
            return Ok(None);
        }
        let end = range.end.min(range.start + READ_BYTES);
        let read_range = range.start..end;
        let from = reader.clone();
        let data = blocking(move || from.range(read_range)).await?;
        let crc32c = crc32c::crc32c_append(crc32c, &data);
        if whole && end == range.end {
            reader.verify(crc32c).map_err(to_s3_error)?;
        }
        Ok(Some((bytes::Bytes::from(data), (reader, end..range.end, crc32c))))
    });
    Ok(StreamingBlob::wrap::<_, S3Error>(stream))
}
