//! The fake's side of gRPC: attributes, deletions, listings and lifecycle rules.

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
            Ok(Bucket { lifecycle: asked.name.ends_with("/aging").then(lifecycle) }.encode_to_vec())
        }
        _ => Err(MALFORMED),
    }
}

fn decode<M: Message + Default>(request: &Request<Bytes>) -> Result<M, Refusal> {
    M::decode(request.body().get(FRAME_BYTES..).ok_or(MALFORMED)?).map_err(|_| MALFORMED)
}

/// The token of a page is its first name.
fn list(store: &Store, asked: ListObjectsRequest) -> ListObjectsResponse {
    let start = asked.page_token.max(asked.lexicographic_start).max(asked.prefix.clone());
    let found = store.objects.range(start..).take_while(|(name, _)| name.starts_with(&asked.prefix));
    let mut found = found.map(|(_, object)| object.about.clone());
    let objects = found.by_ref().take(asked.page_size.clamp(1, PAGE_MAX) as usize).collect();
    ListObjectsResponse { objects, next_page_token: found.next().unwrap_or_default().name }
}

/// The rules of `aging`, which the fake never applies. Only the last would take live objects away, and only below `prod/logs/`.
fn lifecycle() -> Lifecycle {
    let rule = |kind: &str, condition| Rule { action: Some(Action { kind: kind.to_owned() }), condition: Some(condition) };
    let month = || Condition { age_days: Some(30), ..Condition::default() };
    let versions = Condition { num_newer_versions: Some(1), ..month() };
    let logs = Condition { matches_prefix: vec!["prod/logs/".to_owned()], ..month() };
    Lifecycle { rule: vec![rule("SetStorageClass", month()), rule("Delete", versions), rule("Delete", logs)] }
}
