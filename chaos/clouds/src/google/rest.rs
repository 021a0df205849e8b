//! The fake's side of Google's JSON API: uploads in one request, resumable uploads, and downloads.

use super::messages;
use super::store::{MALFORMED, NO_OBJECT, Object, Refusal, Store, admit};
use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use hyper::{Request, Response};
use percent_encoding::percent_decode_str;
use serde_json::{Value, json};

/// The longest third part of an upload, with its boundary.
const TRAILER_BYTES_MAX: usize = 1024;

/// What a resumable upload keeps of a request that is broken off is a multiple of this.
const QUANTUM: usize = 256 << 10;

pub(super) fn answer(store: &mut Store, request: &Request<Bytes>) -> Response<Bytes> {
    let path: Vec<&str> = request.uri().path().split('/').skip(1).collect();
    let answer = match (request.method().as_str(), path.as_slice()) {
        ("POST", ["upload", "storage", "v1", "b", bucket, "o"]) => {
            admit(request, bucket, false).and_then(|()| upload(store, request, bucket))
        }
        ("PUT", ["resume", bucket, number]) => {
            number.parse().map_err(|_| MALFORMED).and_then(|it| resume(store, request, bucket, it))
        }
        ("GET", ["storage", "v1", "b", bucket, "o", name]) => {
            admit(request, bucket, false).and_then(|()| download(store, request, &decoded(name)))
        }
        _ => Err(MALFORMED),
    };
    answer.unwrap_or_else(|(code, message)| {
        // A download fails with plain text, and everything else with JSON.
        let body = if request.method() == "GET" {
            message.to_owned()
        } else {
            json!({ "error": { "code": code, "message": message } }).to_string()
        };
        Response::builder().status(code).body(body.into()).expect("each refusal has a valid status")
    })
}

fn decoded(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

fn parameter(request: &Request<Bytes>, name: &str) -> Option<String> {
    let value = request.uri().query()?.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))?;
    Some(decoded(&value.replace('+', " ")))
}

fn upload(store: &mut Store, request: &Request<Bytes>, bucket: &str) -> Result<Response<Bytes>, Refusal> {
    if parameter(request, "uploadType").as_deref() != Some("resumable") {
        return store_object(store, request, bucket, parts(request).ok_or(MALFORMED)?);
    }
    let location = format!("http://{}/resume/{bucket}/{}", store.address, store.uploads.len());
    store.uploads.push((request.clone(), Vec::new()));
    Response::builder().header("location", location).body(Bytes::new()).map_err(|_| MALFORMED)
}

/// Takes more bytes of a resumable upload, or says how many it has.
fn resume(store: &mut Store, request: &Request<Bytes>, bucket: &str, number: usize) -> Result<Response<Bytes>, Refusal> {
    let (first, data) = store.uploads.get_mut(number).ok_or(MALFORMED)?;
    let range =
        request.headers().get("content-range").and_then(|range| range.to_str().ok()?.strip_prefix("bytes ")?.split_once('/'));
    let (range, size) = range.ok_or(MALFORMED)?;
    if let Some(start) = range.split_once('-').and_then(|(start, _)| start.parse::<usize>().ok()) {
        if start > data.len() {
            return Err((400, "The upload would have a gap."));
        }
        data.splice(start.., request.body().iter().copied());
    }
    if size.parse() == Ok(data.len()) {
        let (first, data) = (first.clone(), Bytes::copy_from_slice(data));
        return store_object(store, &first, bucket, (serde_json::from_slice(first.body()).map_err(|_| MALFORMED)?, data));
    }
    data.truncate(data.len() / QUANTUM * QUANTUM);
    let kept = data.len().checked_sub(1).map(|last| format!("bytes=0-{last}"));
    kept.iter()
        .fold(Response::builder().status(308), |head, kept| head.header("range", kept))
        .body(Bytes::new())
        .map_err(|_| MALFORMED)
}

fn store_object(
    store: &mut Store,
    request: &Request<Bytes>,
    bucket: &str,
    (resource, data): (Value, Bytes),
) -> Result<Response<Bytes>, Refusal> {
    let name = parameter(request, "name").ok_or(MALFORMED)?;
    let has_key = parameter(request, "kmsKeyName").is_some_and(|key| key.ends_with("/cryptoKeys/ours"));
    if bucket == "guarded" && !(has_key && resource["storageClass"] == "NEARLINE") {
        return Err((400, "The upload lacks the key or the class."));
    }
    let crc32c = BASE64_STANDARD.encode(crc32c::crc32c(&data).to_be_bytes());
    if resource["crc32c"].as_str().is_some_and(|claimed| claimed != crc32c) {
        return Err((400, "Provided CRC32C doesn't match calculated CRC32C."));
    }
    let present = store.objects.get(&name).map_or(0, |object| object.about.generation);
    if parameter(request, "ifGenerationMatch").is_some_and(|wanted| wanted != present.to_string()) {
        return Err((412, "At least one of the pre-conditions you specified did not hold."));
    }
    store.generation += 1;
    let (generation, size) = (store.generation, data.len() as i64);
    let stored = json!({ "name": name, "generation": generation.to_string(), "size": size.to_string(), "crc32c": crc32c });
    let metadata = serde_json::from_value(resource["metadata"].clone()).unwrap_or_default();
    let about = messages::Object { name: name.clone(), generation, size, metadata, ..Default::default() };
    store.objects.insert(name, Object { about, data, crc32c });
    Ok(Response::new(stored.to_string().into()))
}

/// Splits a body of `multipart/related` into the object's description and its content.
fn parts(request: &Request<Bytes>) -> Option<(Value, Bytes)> {
    let (_, boundary) = request.headers().get("content-type")?.to_str().ok()?.split_once("boundary=")?;
    let (_, rest) = split(request.body(), "\r\n\r\n")?;
    let (resource, rest) = split(rest, &format!("\r\n--{boundary}"))?;
    let data = split(rest, "\r\n\r\n")?.1.strip_suffix(format!("\r\n--{boundary}--\r\n").as_bytes())?;
    let mut resource: Value = serde_json::from_slice(resource).ok()?;
    // A content whose checksum was not known before has it in a third part.
    let tail = data.len().saturating_sub(TRAILER_BYTES_MAX);
    let Some((end, trailer)) = split(&data[tail..], &format!("\r\n--{boundary}\r\n")) else {
        return Some((resource, Bytes::copy_from_slice(data)));
    };
    resource["crc32c"] = serde_json::from_slice::<Value>(split(trailer, "\r\n\r\n")?.1).ok()?["crc32c"].take();
    Some((resource, Bytes::copy_from_slice(&data[..tail + end.len()])))
}

fn split<'a>(bytes: &'a [u8], by: &str) -> Option<(&'a [u8], &'a [u8])> {
    let at = bytes.windows(by.len()).position(|window| window == by.as_bytes())?;
    Some((&bytes[..at], &bytes[at + by.len()..]))
}

/// Google does not promise an object's metadata with its content. The fake sends it with a whole object and not with a range, so that a
/// client meets both cases.
fn download(store: &Store, request: &Request<Bytes>, name: &str) -> Result<Response<Bytes>, Refusal> {
    let Object { about, data, crc32c } = store.objects.get(name).ok_or(NO_OBJECT)?;
    let head = Response::builder()
        .header("x-goog-generation", about.generation)
        .header("x-goog-stored-content-length", about.size)
        .header("x-goog-hash", format!("crc32c={crc32c}"));
    let answer = match range(request) {
        None => about
            .metadata
            .iter()
            .fold(head, |head, (name, value)| head.header(format!("x-goog-meta-{name}"), value))
            .body(data.clone()),
        Some((first, _)) if first >= data.len() => return Err((416, "The requested range cannot be satisfied.")),
        Some((first, last)) => {
            let last = last.min(data.len() - 1);
            let head = head.status(206).header("content-range", format!("bytes {first}-{last}/{}", about.size));
            head.body(data.slice(first..=last))
        }
    };
    answer.map_err(|_| MALFORMED)
}

/// The first and the last byte (inclusive) that a request asks for.
fn range(request: &Request<Bytes>) -> Option<(usize, usize)> {
    let (first, last) = request.headers().get("range")?.to_str().ok()?.strip_prefix("bytes=")?.split_once('-')?;
    first.parse().ok().zip(last.parse().ok())
}
