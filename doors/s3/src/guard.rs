//! Decides whose request it is, and refuses what `s3s` 0.14 lets through or would silently ignore.

use crate::checksum::Algorithm;
use farshore_client::Volume;
use farshore_server::{Account, AccountError, Accounts, Actor, HasFragment, Peer};
use http::header::{AUTHORIZATION, HOST};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request};
use percent_encoding::percent_decode_str;
use s3s::access::{S3Access, S3AccessContext};
use s3s::auth::{S3Auth, SecretKey};
use s3s::{S3Result, s3_error};
use std::sync::Arc;

/// Longest life of a presigned URL, in seconds.
pub(crate) const EXPIRES_MAX: u64 = 7 * 86_400;
/// Most bytes of a request's headers, names included.
const HEADER_BYTES_MAX: usize = 16 << 10;
/// The beginnings of headers that ask for something which a volume does not do.
const UNSUPPORTED: [&str; 8] = [
    "x-amz-server-side-encryption",
    "x-amz-copy-source-server-side-encryption",
    "x-amz-object-lock-",
    "x-amz-grant-",
    "x-amz-write-offset-bytes",
    "x-amz-website-redirect-location",
    "x-amz-expected-bucket-owner",
    "x-amz-source-expected-bucket-owner",
];

/// What follows `x-amz-` in the parameters that stand for no header: those of the signature, and those that [`adopt_query`] passes over.
const NO_HEADERS: [&str; 10] = [
    "algorithm",
    "content-sha256",
    "credential",
    "date",
    "expires",
    "security-token",
    "signature",
    "signedheaders",
    "sdk-checksum-algorithm",
    "tagging",
];

/// The decoded pairs of a query, or of the header `x-amz-tagging`.
pub(crate) fn pairs(query: &str) -> Vec<(String, String)> {
    let decoded = |text: &str| percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned();
    let split = query.split('&').filter(|pair| !pair.is_empty()).map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    split.map(|(name, value)| (decoded(name), decoded(value))).collect()
}

/// The checks that come before the signature's, and need no body.
pub(crate) fn check_head<B>(request: &Request<B>) -> S3Result<()> {
    let (headers, query) = (request.headers(), pairs(request.uri().query().unwrap_or_default()));
    if headers.iter().map(|(name, value)| name.as_str().len() + value.len()).sum::<usize>() > HEADER_BYTES_MAX {
        return Err(s3_error!(RequestHeaderSectionTooLarge, "the headers have more than {HEADER_BYTES_MAX} bytes"));
    }
    let text = |name| headers.get(name).map(|value| String::from_utf8_lossy(value.as_bytes()));
    if request.extensions().get::<HasFragment>().is_some() {
        return Err(s3_error!(InvalidURI, "write a # in a key as %23"));
    }
    let parameter = |name: &str| query.iter().find(|(given, _)| given == name).map(|(_, value)| value.as_str());
    let is_repeated =
        |(name, _): &(String, String)| name.starts_with("X-Amz-") && query.iter().filter(|it| it.0 == *name).count() > 1;
    if [HOST, AUTHORIZATION].iter().any(|name| headers.get_all(name).iter().count() > 1) || query.iter().any(is_repeated) {
        return Err(s3_error!(InvalidRequest, "the host or a part of the signature is given twice"));
    }
    let authorization = text(AUTHORIZATION);
    if authorization.as_ref().is_some_and(|it| !it.starts_with("AWS4-HMAC-SHA256")) {
        return Err(s3_error!(InvalidRequest, "a header must be signed with version 4: AWS4-HMAC-SHA256"));
    }
    // These two kinds have their own checks.
    if crate::form::is_form(request) || parameter("Signature").is_some() {
        return match authorization.is_some() || parameter("X-Amz-Signature").is_some() {
            true => Err(s3_error!(InvalidRequest, "the request is signed in two ways")),
            false => Ok(()),
        };
    }
    let signed = match (&authorization, parameter("X-Amz-Signature")) {
        (None, None) => return Err(s3_error!(AccessDenied, "the request is not signed")),
        (Some(_), Some(_)) => return Err(s3_error!(InvalidArgument, "the request is signed in its query and in a header")),
        (Some(header), None) if header.matches("SignedHeaders=").count() != 1 => {
            return Err(s3_error!(AuthorizationHeaderMalformed, "it must name its SignedHeaders once"));
        }
        (Some(header), None) => header.split("SignedHeaders=").nth(1).and_then(|rest| rest.split(',').next()),
        (None, Some(_)) if parameter("X-Amz-Expires").and_then(|it| it.parse().ok()).is_none_or(|it: u64| it > EXPIRES_MAX) => {
            return Err(s3_error!(AuthorizationQueryParametersError, "X-Amz-Expires must be at most {EXPIRES_MAX} seconds"));
        }
        (None, Some(_)) => parameter("X-Amz-SignedHeaders"),
    };
    // Otherwise whoever has a presigned PUT could add `x-amz-copy-source`, and read any object.
    let must_be_signed = |name: &&str| *name == "host" || name.starts_with("x-amz-") && *name != "x-amz-content-sha256";
    let is_signed = |name: &&str| signed.unwrap_or_default().trim().split(';').any(|it| it == *name);
    match headers.keys().map(|name| name.as_str()).filter(must_be_signed).find(|name| !is_signed(name)) {
        Some(name) => Err(s3_error!(AccessDenied, "the header {name} is not signed")),
        None => Ok(()),
    }
}

/// Makes a parameter count as the header of its name.
pub(crate) fn adopt(headers: &mut HeaderMap, name: &str, value: &str) -> S3Result<()> {
    let header = HeaderName::try_from(name).ok().zip(HeaderValue::try_from(value).ok());
    let (name, value) = header.ok_or_else(|| s3_error!(InvalidArgument, "a parameter stands for a header that is malformed"))?;
    match headers.insert(&name, value.clone()).is_some_and(|sent| sent != value) {
        true => Err(s3_error!(SignatureDoesNotMatch, "the header {name} differs from the URL's")),
        false => Ok(()),
    }
}

/// SDKs move the headers of a presigned request into its query, all of which version 4 signs. As headers they are honoured or refused.
///
/// Metadata and tags stay in the query, because a header cannot carry all their characters. Amazon's SDK for JavaScript also adds the
/// checksum of the empty body that it sees while it signs, which says nothing about the real one.
pub(crate) fn adopt_query<B>(request: &mut Request<B>) -> S3Result<()> {
    for (name, value) in pairs(request.uri().query().unwrap_or_default()) {
        let name = name.to_lowercase();
        let is_header = name.strip_prefix("x-amz-").is_some_and(|rest| !NO_HEADERS.contains(&rest) && !rest.starts_with("meta-"));
        if is_header && (&*name, &*value) != ("x-amz-checksum-crc32", "AAAAAA==") {
            adopt(request.headers_mut(), &name, &value)?;
        }
    }
    Ok(())
}

/// Whether only the owner may use what the request writes.
pub(crate) fn asks_privacy(headers: &HeaderMap) -> bool {
    headers.get_all("x-amz-acl").iter().any(|acl| acl == "private")
}

pub(crate) fn check_supported(headers: &HeaderMap, query: &str) -> S3Result<()> {
    let is_unsupported = |(name, value): &(&HeaderName, &HeaderValue)| match name.as_str() {
        "x-amz-acl" => *value != "private" && *value != "bucket-owner-full-control",
        "x-amz-storage-class" => *value != "STANDARD",
        // A checksum that is not computed would pass for a verified one.
        "x-amz-checksum-algorithm" | "x-amz-sdk-checksum-algorithm" => {
            !Algorithm::ALL.iter().any(|known| value.as_bytes().eq_ignore_ascii_case(known.name().as_bytes()))
        }
        "x-amz-trailer" => !Algorithm::ALL.iter().any(|known| value.as_bytes().eq_ignore_ascii_case(known.header().as_bytes())),
        "x-amz-checksum-mode" | "x-amz-checksum-type" => false,
        "x-amz-if-match-initiated-time" => true,
        name if name.starts_with("x-amz-checksum-") => !Algorithm::ALL.iter().any(|known| known.header() == name),
        "x-amz-bucket-object-lock-enabled" => *value != "false",
        name => UNSUPPORTED.iter().any(|beginning| name.starts_with(beginning)),
    };
    if let Some((name, _)) = headers.iter().find(is_unsupported) {
        return Err(s3_error!(NotImplemented, "the gateway cannot do what the header {name} asks for"));
    }
    match pairs(query).iter().any(|(name, value)| name == "versionId" && value != "null") {
        true => Err(s3_error!(NotImplemented, "objects have no versions; see the volume's trash and its snapshots")),
        false => Ok(()),
    }
}

pub(crate) struct Keys(pub Arc<Accounts>);

/// The account of a request whose signature the gateway has verified itself.
#[derive(Clone)]
pub(crate) struct Verified(pub Arc<Account>);

impl Keys {
    pub fn account(&self, access_key: &str) -> S3Result<Arc<Account>> {
        self.0.find(access_key).ok_or_else(|| s3_error!(InvalidAccessKeyId, "this gateway does not know the access key"))
    }

    /// The client and the actor of an account whose secret a request has proven.
    pub async fn log_in(&self, account: &Account, method: &Method, peer: Option<Peer>) -> S3Result<(Arc<Volume>, Actor)> {
        let volume = self.0.volume(account, peer).await.map_err(|error| match error {
            AccountError::Refused(why) => s3_error!(AccessDenied, "{why}"),
            AccountError::Unavailable(why) => s3_error!(ServiceUnavailable, "{why}"),
        })?;
        if volume.is_read_only() && ![Method::GET, Method::HEAD].contains(method) {
            return Err(s3_error!(AccessDenied, "these keys can only read"));
        }
        Ok((volume, self.0.actor(account)))
    }
}

#[async_trait::async_trait]
impl S3Auth for Keys {
    async fn get_secret_key(&self, access_key: &str) -> S3Result<SecretKey> {
        Ok(self.account(access_key)?.secret().into())
    }
}

/// Gives a request whose signature is verified the client and the actor of its account.
#[async_trait::async_trait]
impl S3Access for Keys {
    async fn check(&self, context: &mut S3AccessContext<'_>) -> S3Result<()> {
        let verified = context.extensions_mut().remove().map(|Verified(account)| account);
        let account = verified.or_else(|| self.0.find(&context.credentials()?.access_key));
        let account = account.ok_or_else(|| s3_error!(AccessDenied, "the request is not signed"))?;
        check_supported(context.headers(), context.uri().query().unwrap_or_default())?;
        let peer = context.extensions_mut().get().copied();
        let logged_in = self.log_in(&account, context.method(), peer).await?;
        context.extensions_mut().insert(logged_in);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(method: &str, query: &str, headers: &[(&str, &str)]) -> Option<String> {
        let request = Request::builder().method(method).uri(format!("/bucket/key?{query}")).header(HOST, "one");
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        check_head(&request.body(()).unwrap()).err().map(|error| error.code().as_str().to_owned())
    }

    #[test]
    fn what_the_library_would_accept_is_refused() {
        let presigned =
            |expires: u64| format!("X-Amz-Signature=0&X-Amz-SignedHeaders=host%3Bx-amz-meta-a&X-Amz-Expires={expires}");
        let signed = ("authorization", "AWS4-HMAC-SHA256 Credential=a, SignedHeaders=host;x-amz-date, Signature=0");
        assert_eq!(
            [refusal("PUT", &presigned(EXPIRES_MAX), &[("x-amz-meta-a", "1")]), refusal("GET", "", &[signed])],
            [None, None]
        );
        for (method, query, headers, code) in [
            ("GET", presigned(EXPIRES_MAX + 1), &[][..], "AuthorizationQueryParametersError"),
            ("PUT", presigned(1), &[("x-amz-copy-source", "bucket/secret")], "AccessDenied"),
            ("GET", presigned(1) + "&X-Amz-SignedHeaders=host", &[], "InvalidRequest"),
            ("GET", presigned(1), &[signed], "InvalidArgument"),
            ("GET", String::new(), &[signed, ("host", "two")], "InvalidRequest"),
            ("GET", String::new(), &[("authorization", "AWS key:signature")], "InvalidRequest"),
            ("GET", "AWSAccessKeyId=a&Expires=1&%53ignature=b".to_owned(), &[signed], "InvalidRequest"),
            ("POST", String::new(), &[signed, ("content-type", "Multipart/Form-Data; boundary=x")], "InvalidRequest"),
            ("GET", String::new(), &[], "AccessDenied"),
        ] {
            assert_eq!(refusal(method, &query, headers).as_deref(), Some(code), "{query} {headers:?}");
        }
    }
}
