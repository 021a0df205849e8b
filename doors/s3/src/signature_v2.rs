//! Verifies presigned URLs with version 2 of the signature, which boto3 makes unless it is told otherwise.
//!
//! That version signs only some parameters, so a URL with any other is refused. The library would accept those, and any lifetime, and does not
//! compare in constant time. So a verified request reaches it without its signature.

use crate::guard::{EXPIRES_MAX, Keys, Verified, adopt, pairs};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderMap, HeaderName, Request};
use ring::hmac;
use s3s::{S3Result, s3_error};
use std::collections::BTreeMap;
use std::time::SystemTime;

const OWN: [&str; 3] = ["AWSAccessKeyId", "Expires", "Signature"];
/// The parameters of the gateway's operations that the signature covers.
const SIGNED: &str = "delete location partNumber response-cache-control response-content-disposition response-content-encoding \
    response-content-language response-content-type response-expires tagging uploadId uploads versionId versioning versions";

/// boto3 repeats the signed headers in the query, where they count as headers.
fn is_header(name: &str) -> bool {
    matches!(name, "content-type" | "content-md5") || name.starts_with("x-amz-")
}

/// Does nothing to a request without such a signature. `bucket` is the one in the host's name.
pub(crate) fn verify<B>(keys: &Keys, bucket: Option<String>, request: &mut Request<B>) -> S3Result<()> {
    let given = pairs(request.uri().query().unwrap_or_default());
    let (count, mut query): (usize, BTreeMap<String, String>) = (given.len(), given.into_iter().collect());
    if !query.contains_key("Signature") {
        return Ok(());
    }
    let is_unique = count == query.len();
    let ([Some(access_key), Some(expires), Some(signature)], true) = (OWN.map(|name| query.remove(name)), is_unique) else {
        return Err(s3_error!(AccessDenied, "the URL needs AWSAccessKeyId, Expires and Signature, and no parameter twice"));
    };
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    match expires.parse::<u64>().ok().and_then(|end| end.checked_sub(now)) {
        None => return Err(s3_error!(AccessDenied, "Request has expired")),
        Some(left) if left > EXPIRES_MAX => {
            return Err(s3_error!(AccessDenied, "a presigned URL lasts at most {EXPIRES_MAX} seconds"));
        }
        Some(_) => {}
    }
    for (name, value) in query.extract_if(.., |name, _| is_header(name)) {
        adopt(request.headers_mut(), &name, &value)?;
    }
    if let Some(name) = query.keys().find(|name| !SIGNED.split(' ').any(|signed| signed == *name)) {
        return Err(s3_error!(AccessDenied, "version 2 does not sign the parameter {name}; sign this URL with version 4 (s3v4)"));
    }
    let resource = format!("{}{}", bucket.map_or_else(String::new, |bucket| format!("/{bucket}")), request.uri().path());
    // Some clients sign a bucket with a slash at its end, which their URL lacks.
    let resources = [(resource.matches('/').count() == 1).then(|| format!("{resource}/")), Some(resource)];
    let account = keys.account(&access_key)?;
    let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, account.secret().as_bytes());
    // A plus that was not escaped has become a space.
    let signature = STANDARD.decode(signature.replace(' ', "+")).unwrap_or_default();
    let text = |resource: &String| signed_text(request.method().as_str(), request.headers(), &expires, resource, &query);
    if !resources.iter().flatten().any(|resource| hmac::verify(&key, &text(resource), &signature).is_ok()) {
        return Err(s3_error!(SignatureDoesNotMatch, "the URL or a signed header was changed"));
    }
    let is_kept = |pair: &&str| pairs(pair).first().is_some_and(|(name, _)| query.contains_key(name));
    let kept: Vec<&str> = request.uri().query().unwrap_or_default().split('&').filter(is_kept).collect();
    *request.uri_mut() = format!("{}?{}", request.uri().path(), kept.join("&")).parse().map_err(|_| s3_error!(InvalidURI))?;
    request.extensions_mut().insert(Verified(account));
    Ok(())
}

fn signed_text(method: &str, headers: &HeaderMap, expires: &str, resource: &str, query: &BTreeMap<String, String>) -> Vec<u8> {
    let values = |name: &str| Vec::from_iter(headers.get_all(name).iter().map(|value| value.as_bytes().trim_ascii())).join(&b',');
    let mut lines = vec![method.into(), values("content-md5"), values("content-type"), expires.into()];
    let mut names: Vec<&str> = headers.keys().map(HeaderName::as_str).filter(|name| name.starts_with("x-amz-")).collect();
    names.sort_unstable();
    lines.extend(names.into_iter().map(|name| [name.as_bytes(), b":", &values(name)].concat()));
    let parameter = |(name, value): (&String, &String)| if value.is_empty() { name.clone() } else { format!("{name}={value}") };
    let parameters = Vec::from_iter(query.iter().map(parameter)).join("&");
    lines.push(format!("{resource}{}{parameters}", if query.is_empty() { "" } else { "?" }).into());
    lines.join(&b'\n')
}
