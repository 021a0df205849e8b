//! The services of OpenDAL that are linked, and what a service must advertise.

use farshore_objects::{BucketUrl, Credentials};
use opendal::services::{Cos, Oss, S3, Tos};
use opendal::{Capability, Operator};

/// Stores that advertise no conditional creation in OpenDAL 0.59. They are not linked, because they would only be refused.
const UNCONDITIONAL: [&str; 5] = ["b2", "obs", "swift", "webdav", "webhdfs"];

/// Fails with the reason unless a service with these capabilities can hold blocks (law 16).
pub(crate) fn check_capabilities(service: &str, can: Capability) -> Result<(), String> {
    let needs = [
        (can.write_with_if_not_exists, "an atomic conditional write, so two writers could both create one block"),
        (can.write_with_user_metadata, "metadata of objects, which hold their checksums"),
        (can.list_with_recursive, "a listing of all names in their order"),
    ];
    match needs.iter().find(|(has, _)| !has) {
        Some((_, need)) => Err(format!("OpenDAL's service `{service}` does not advertise {need}; use another service")),
        None => Ok(()),
    }
}

/// Makes the operator of the URL's service. It gets its keys from `credentials` alone.
pub(crate) fn operator(url: &BucketUrl, credentials: &Credentials) -> Result<Operator, String> {
    let service = url.namespace();
    if UNCONDITIONAL.contains(&service) {
        check_capabilities(service, Capability::default())?;
    }
    let settings = |names, has_region| settings(url, credentials, names, has_region);
    let operator = match service {
        "cos" => Operator::from_iter::<Cos>(settings(["secret_id", "secret_key", "security_token"], false)?),
        // The region is optional here, and chooses the version of the signature.
        "oss" => {
            let names = ["access_key_id", "access_key_secret", "security_token"];
            Operator::from_iter::<Oss>(settings(names, url.options().region.is_some())?)
        }
        "s3" => Operator::from_iter::<S3>(settings(["access_key_id", "secret_access_key", "session_token"], true)?),
        "tos" => Operator::from_iter::<Tos>(settings(["access_key_id", "secret_access_key", "security_token"], true)?),
        _ => {
            return Err(format!("OpenDAL's service `{service}` is not among those that Farshore has: write cos, oss, s3 or tos"));
        }
    };
    // The error's context may quote the settings.
    operator.map_err(|error| error.message().to_owned())
}

/// `names` are the service's own for the access key, the secret and the token. Services ignore settings that they do not have.
fn settings(
    url: &BucketUrl,
    credentials: &Credentials,
    names: [&str; 3],
    has_region: bool,
) -> Result<Vec<(String, String)>, String> {
    credentials.require_pair()?;
    if credentials.is_anonymous() {
        return Err("OpenDAL needs credentials: name a public bucket by the service's endpoint for S3, `s3+https://HOST/BUCKET`"
            .to_owned());
    }
    let region = url.options().region.as_deref();
    if region.is_some() != has_region {
        return Err(if has_region {
            "the service needs a `region`: add it"
        } else {
            "the endpoint names the region: remove `region`"
        }
        .to_owned());
    }
    let all = [
        ("bucket", Some(url.bucket())),
        ("endpoint", Some(url.endpoint().ok_or("the service needs its address: add `endpoint=https://HOST` to the URL")?)),
        ("region", region),
        (names[0], Some(credentials.access_key().ok_or("the service has no credential chain: give access_key and secret_key")?)),
        (names[1], credentials.secret_key()),
        (names[2], credentials.session_token()),
        // No bucket's name can stand before an IP address.
        ("addressing_style", url.endpoint().filter(|endpoint| is_ip_address(endpoint)).map(|_| "path")),
        ("checksum_algorithm", Some("crc32c")),
        ("disable_config_load", Some("true")),
        ("disable_ec2_metadata", Some("true")),
    ];
    Ok(all.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?.to_owned()))).collect())
}

fn is_ip_address(endpoint: &str) -> bool {
    let is_ip = |host: &str| host.trim_matches(['[', ']']).parse::<std::net::IpAddr>().is_ok();
    endpoint.parse::<http::Uri>().is_ok_and(|uri| uri.host().is_some_and(is_ip))
}
