//! Verifies the signature of a form, and that its fields keep to the signed policy. Pure.

use crate::content::CONTENT_BYTES_MAX;
use ring::hmac;
use s3s::post_policy::{PostPolicy, PostPolicyCondition as Condition};
use s3s::{S3Result, s3_error};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::SystemTime;

/// The fields before the file, by their names in lower case.
pub(crate) type Fields = BTreeMap<String, String>;

fn field<'a>(fields: &'a Fields, name: &str) -> S3Result<&'a str> {
    let missing = || s3_error!(InvalidArgument, "the form lacks the field {name} before its file");
    fields.get(name).map(String::as_str).ok_or_else(missing)
}

/// The access key, and the date, the region and the service that the signature is for.
pub(crate) fn credential(fields: &Fields) -> S3Result<(&str, &str)> {
    if fields.contains_key("signature") {
        let fix = "with boto3, use Config(signature_version=\"s3v4\")";
        return Err(s3_error!(InvalidRequest, "a form must be signed with version 4; {fix}"));
    } else if !fields.contains_key("x-amz-signature") {
        return Err(s3_error!(AccessDenied, "the form is not signed"));
    }
    let is_known = field(fields, "x-amz-algorithm")? == "AWS4-HMAC-SHA256";
    let parts =
        field(fields, "x-amz-credential")?.split_once('/').filter(|(_, scope)| is_known && scope.ends_with("/s3/aws4_request"));
    parts.ok_or_else(|| s3_error!(InvalidArgument, "x-amz-algorithm must be AWS4-HMAC-SHA256, and x-amz-credential be for s3"))
}

/// Returns the lengths that the file may have. The fields include the bucket.
pub(crate) fn verify(fields: &Fields, secret: &str, now: SystemTime) -> S3Result<RangeInclusive<u64>> {
    let (policy, key) = (field(fields, "policy")?, |bytes: &[u8]| hmac::Key::new(hmac::HMAC_SHA256, bytes));
    let derive = |above: hmac::Key, part: &str| key(hmac::sign(&above, part.as_bytes()).as_ref());
    let signing = credential(fields)?.1.split('/').fold(key(format!("AWS4{secret}").as_bytes()), derive);
    let signature = hex::decode(field(fields, "x-amz-signature")?).unwrap_or_default();
    hmac::verify(&signing, policy.as_bytes(), &signature)
        .map_err(|_| s3_error!(SignatureDoesNotMatch, "the policy has another signature"))?;
    let policy = PostPolicy::from_base64(policy).map_err(|error| s3_error!(InvalidPolicyDocument, "{error}"))?;
    if policy.expiration <= now.into() {
        return Err(s3_error!(AccessDenied, "the form's policy has expired"));
    }
    let (mut lengths, mut unnamed) = (0..=CONTENT_BYTES_MAX, Vec::from_iter(fields.keys()));
    for condition in &policy.conditions {
        let value = |name: &String| fields.get(name).map_or("", String::as_str);
        let (name, holds) = match condition {
            Condition::Eq { field, value: wanted } => (field, value(field) == wanted),
            // A browser takes the last of several types.
            Condition::StartsWith { field, prefix } if field == "content-type" => {
                (field, value(field).split(',').all(|kind| kind.trim_start().starts_with(prefix)))
            }
            Condition::StartsWith { field, prefix } => (field, value(field).starts_with(prefix)),
            Condition::ContentLengthRange { min, max } => {
                lengths = *min.max(lengths.start())..=*max.min(lengths.end());
                continue;
            }
        };
        if !holds {
            return Err(s3_error!(AccessDenied, "the field {name} is not as the form's policy says"));
        }
        unnamed.retain(|other| *other != name);
    }
    match unnamed.iter().find(|name| !matches!(name.as_str(), "policy" | "x-amz-signature") && !name.starts_with("x-ignore-")) {
        Some(name) => Err(s3_error!(AccessDenied, "the form's policy has no condition for the field {name}")),
        None => Ok(lengths),
    }
}
