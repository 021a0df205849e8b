//! Signs uploads in advance, as a server does for a browser.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::hmac;
use serde_json::json;
use std::time::SystemTime;

/// The query of a PUT of `path`, which begins with the bucket, in version 2 of the signature.
pub fn query([user, secret]: [&str; 2], path: &str) -> String {
    let expires = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs() + 3600;
    let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, secret.as_bytes());
    let signature = STANDARD.encode(hmac::sign(&key, format!("PUT\n\n\n{expires}\n{path}").as_bytes()));
    format!("AWSAccessKeyId={user}&Expires={expires}&Signature={}", signature.replace('+', "%2B").replace('=', "%3D"))
}

/// The options with which curl sends the fields of a form for this key of the bucket `demo`.
pub fn form([user, secret]: [&str; 2], key: &str) -> Vec<String> {
    let scope = "20260101/us-east-1/s3/aws4_request";
    let credential = format!("{user}/{scope}");
    let named = [("bucket", "demo"), ("key", key), ("x-amz-algorithm", "AWS4-HMAC-SHA256"), ("x-amz-credential", &credential)];
    let conditions = named.map(|(name, value)| json!({ name: value }));
    let policy = STANDARD.encode(json!({ "expiration": "2999-01-01T00:00:00Z", "conditions": conditions }).to_string());
    let sign = |key: Vec<u8>, text: &str| hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), text.as_bytes()).as_ref().to_vec();
    let signature = hex::encode(scope.split('/').chain([&*policy]).fold(format!("AWS4{secret}").into_bytes(), sign));
    let fields = named.into_iter().chain([("policy", &*policy), ("x-amz-signature", &*signature)]);
    fields.flat_map(|(name, value)| ["--form-string".to_owned(), format!("{name}={value}")]).collect()
}
