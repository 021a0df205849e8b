//! The fake's side of gRPC: attributes, copies, deletions, listings and lifecycle rules.

use super::Answer;
use super::messages::*;
use super::store::{self, MALFORMED, NO_OBJECT, Refusal, Store};
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::header::{HeaderName, HeaderValue};
use hyper::{HeaderMap, Request, Response};
use prost::Message;

/// A message follows one byte about its compression and four with its length.
const FRAME_BYTES: usize = 5;
/// Google may list fewer objects than were asked for, so the fake does.
const PAGE_MAX: i32 = 70;

pub(super) fn answer(store: &mut Store, method: &str, request: &Request<Bytes>) -> Answer {
    let head = Response::builder().header("content-type", "application/grpc");
    let answer = match call(store, method, request) {
        Ok(message) => {
            let frame = [&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat();
            let trailers = HeaderMap::from_iter([(HeaderName::from_static("grpc-status"), HeaderValue::from(0))]);
            head.body(Full::from(frame).with_trailers(async { Some(Ok(trailers)) }).boxed_unsync())
        }
        Err((status, why)) => head.header("grpc-status", code(status)).header("grpc-message", why).body(Default::default()),
    };
    answer.expect("all headers are plain text")
}

/// The code of gRPC that means the same as an HTTP status.
fn code(status: u16) -> u16 {
    match status {
        401 => 16,
        403 => 7,
        404 => 5,
        412 => 9,
        _ => 3,
    }
}

fn call(store: &mut Store, method: &str, request: &Request<Bytes>) -> Result<Vec<u8>, Refusal> {
    let admit =
        |name: &str| store::admit(request, name.strip_prefix("projects/_/buckets/").ok_or(MALFORMED)?, method == "ListObjects");
    match method {
        "GetObject" => {
            let asked: GetObjectRequest = decode(request)?;
            admit(&asked.bucket)?;
            let found = store.objects.get(&asked.object).filter(|found| [0, found.about.generation].contains(&asked.generation));
            Ok(found.ok_or(NO_OBJECT)?.about.encode_to_vec())
        }
        "RewriteObject" => {
            let asked: RewriteObjectRequest = decode(request)?;
            admit(&asked.source_bucket).and(admit(&asked.destination_bucket))?;
            Ok(rewrite(store, asked)?.encode_to_vec())
        }
        "DeleteObject" => {
            let asked: DeleteObjectRequest = decode(request)?;
            admit(&asked.bucket)?;
            store.objects.remove(&asked.object).map(|_| Vec::new()).ok_or(NO_OBJECT)
        }
        "ListObjects" => {
            let asked: ListObjectsRequest = decode(request)?;
            admit(&asked.parent)?;
            Ok(list(store, asked).encode_to_vec())
        }
        "GetBucket" => {
            let asked: GetBucketRequest = decode(request)?;
            admit(&asked.name)?;
            Ok(asked.name.ends_with("/aging").then(aging).unwrap_or_default().encode_to_vec())
        }
        _ => Err(MALFORMED),
    }
}

fn decode<M: Message + Default>(request: &Request<Bytes>) -> Result<M, Refusal> {
    M::decode(request.body().get(FRAME_BYTES..).ok_or(MALFORMED)?).map_err(|_| MALFORMED)
}

/// Google may need several calls for a copy, so the fake needs two.
fn rewrite(store: &mut Store, asked: RewriteObjectRequest) -> Result<RewriteResponse, Refusal> {
    let source = store.objects.get(&asked.source_object).ok_or(NO_OBJECT)?;
    if asked.rewrite_token.is_empty() {
        return Ok(RewriteResponse { rewrite_token: "more".to_owned(), ..Default::default() });
    }
    let (name, about) = (asked.destination_name, asked.destination.unwrap_or_else(|| source.about.clone()));
    let has_key = asked.destination_kms_key.ends_with("/cryptoKeys/ours");
    if asked.destination_bucket.ends_with("/guarded") && !(has_key && about.storage_class == "NEARLINE") {
        return Err((400, "The copy lacks the key or the class."));
    }
    let computed = ObjectChecksums { crc32c: Some(crc32c::crc32c(&source.data)) };
    if asked.object_checksums.is_some_and(|claimed| claimed != computed) {
        return Err((400, "Provided CRC32C doesn't match calculated CRC32C."));
    }
    let present = store.objects.get(&name).map_or(0, |object| object.about.generation);
    if asked.if_generation_match.is_some_and(|wanted| wanted != present) {
        return Err((412, "At least one of the pre-conditions you specified did not hold."));
    }
    store.generation += 1;
    let about =
        Object { name: name.clone(), generation: store.generation, size: source.about.size, checksums: Some(computed), ..about };
    let copy = store::Object { about: about.clone(), data: source.data.clone(), crc32c: source.crc32c.clone() };
    store.objects.insert(name, copy);
    Ok(RewriteResponse { done: true, resource: Some(about), ..Default::default() })
}

/// The token of a page is its first name.
fn list(store: &Store, asked: ListObjectsRequest) -> ListObjectsResponse {
    let start = asked.page_token.max(asked.lexicographic_start).max(asked.prefix.clone());
    let found = store.objects.range(start..).take_while(|(name, _)| name.starts_with(&asked.prefix));
    let mut found = found.map(|(_, object)| object.about.clone());
    let objects = found.by_ref().take(asked.page_size.clamp(1, PAGE_MAX) as usize).collect();
    ListObjectsResponse { objects, next_page_token: found.next().unwrap_or_default().name }
}

/// The settings of `aging`, which the fake only reports.
fn aging() -> Bucket {
    Bucket {
        storage_class: "COLDLINE".to_owned(),
        lifecycle: Some(lifecycle()),
        retention_policy: Some(RetentionPolicy { retention_duration: Some(Duration { seconds: 3600 }) }),
        soft_delete_policy: Some(SoftDeletePolicy { retention_duration: Some(Duration { seconds: 7 * 86_400 }) }),
    }
}

/// The rules of `aging`, which the fake never applies. Only the last would take live objects away, and only below `prod/logs/`.
fn lifecycle() -> Lifecycle {
    let rule = |kind: &str, condition| Rule { action: Some(Action { kind: kind.to_owned() }), condition: Some(condition) };
    let month = || Condition { age_days: Some(30), ..Condition::default() };
    let versions = Condition { num_newer_versions: Some(1), ..month() };
    let logs = Condition { matches_prefix: vec!["prod/logs/".to_owned()], ..month() };
    Lifecycle { rule: vec![rule("SetStorageClass", month()), rule("Delete", versions), rule("Delete", logs)] }
}
