//! The fake's one bucket, and who may use it. Both transports share this. Under its second name, `aging`, the bucket has lifecycle rules.
//! Under its third, `guarded`, it takes only uploads that name the key `ours` and the class `NEARLINE`. Under `public` it wants no token.

use super::messages;
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use bytes::Bytes;
use hyper::Request;
use std::collections::BTreeMap;

/// An HTTP status and a message.
pub(super) type Refusal = (u16, &'static str);

pub(super) const MALFORMED: Refusal = (400, "The fake does not understand this request.");
pub(super) const NO_OBJECT: Refusal = (404, "No such object.");

#[derive(Default)]
pub(super) struct Store {
    pub objects: BTreeMap<String, Object>,
    /// The generation of the latest write.
    pub generation: i64,
    /// Where the fake listens. The header `Host` of the client lacks the port.
    pub address: String,
    /// The resumable uploads, each with its first request and the bytes so far.
    pub uploads: Vec<(Request<Bytes>, Vec<u8>)>,
}

pub(super) struct Object {
    pub about: messages::Object,
    pub data: Bytes,
    /// The checksum that the object was stored with, in base64.
    pub crc32c: String,
}

/// Fails unless the request's token may use `bucket`, and that exists.
pub(super) fn admit(request: &Request<Bytes>, bucket: &str, lists: bool) -> Result<(), Refusal> {
    match user(request).as_deref() {
        Some("no_listing") if lists => Err((403, "The caller does not have storage.objects.list access.")),
        Some("owner" | "no_listing") if matches!(bucket, "shore" | "aging" | "guarded") => Ok(()),
        Some("owner" | "no_listing") => Err((404, "The specified bucket does not exist.")),
        None if bucket == "public" => Ok(()),
        // Google says the same of a token that has expired.
        _ => Err((401, "Invalid Credentials")),
    }
}

/// A token is `canary-USER`, or a JWT whose key has the user's name as its id. The fake verifies no signature.
fn user(request: &Request<Bytes>) -> Option<String> {
    let token = request.headers().get("authorization")?.to_str().ok()?.strip_prefix("Bearer ")?;
    let Some((head, _)) = token.split_once('.') else { return token.strip_prefix("canary-").map(str::to_owned) };
    let head: serde_json::Value = serde_json::from_slice(&BASE64_URL_SAFE_NO_PAD.decode(head).ok()?).ok()?;
    head["kid"].as_str().map(str::to_owned)
}
