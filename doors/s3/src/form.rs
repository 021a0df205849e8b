//! Uploads by POST forms. The file is written as it arrives, once the fields before it are verified. The library would hold it in memory,
//! and refuse a form that is more than 15 minutes old.

use crate::buckets::Buckets;
use crate::conditions::Conditions;
use crate::content::Claims;
use crate::description::{Description, checked_tags};
use crate::form_policy::{self, Fields};
use crate::{Gateway, guard, objects};
use bytes::Bytes;
use farshore_server::RequestBody;
use futures::channel::oneshot;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use http::header::{CONTENT_TYPE, ETAG, LOCATION};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, StatusCode};
use multer::{Field, Multipart};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use s3s::dto::{PostResponse, StreamingBlob, Tagging};
use s3s::xml::{Deserialize, Deserializer, Serialize, Serializer};
use s3s::{HttpResponse, S3Error, S3Result, s3_error};
use std::time::SystemTime;

/// Most bytes of a form that are read before its signature is verified.
const HEAD_BYTES_MAX: usize = 64 << 10;

pub(crate) fn is_form<B>(request: &Request<B>) -> bool {
    let kinds = request.headers().get_all(CONTENT_TYPE);
    request.method() == Method::POST
        && kinds.iter().any(|kind| String::from_utf8_lossy(kind.as_bytes()).to_lowercase().contains("multipart/form-data"))
}

fn malformed(why: impl std::fmt::Display) -> S3Error {
    s3_error!(MalformedPOSTRequest, "the form cannot be read: {why}")
}

/// Reads the beginning of a form. The parser gets the rest only after the returned sender was dropped.
async fn begin(headers: &HeaderMap, body: RequestBody) -> S3Result<(Multipart<'static>, oneshot::Sender<()>)> {
    let boundary = multer::parse_boundary(headers[CONTENT_TYPE].to_str().map_err(malformed)?).map_err(malformed)?;
    let (mut body, mut head) = (s3s::Body::http_body(body).fuse(), Vec::new());
    while head.len() < HEAD_BYTES_MAX
        && let Some(data) = body.try_next().await.map_err(malformed)?
    {
        head.extend_from_slice(&data);
    }
    let (gate, opened) = oneshot::channel();
    let beyond = head.split_off(head.len().min(HEAD_BYTES_MAX));
    let rest = opened.map(|_| stream::iter([Ok(beyond.into())]).chain(body)).flatten_stream();
    Ok((Multipart::new(stream::iter([Ok(Bytes::from(head))]).chain(rest), boundary), gate))
}

/// The fields before the file, and the file. Those after it do not count.
async fn fields(form: &mut Multipart<'static>) -> S3Result<(Fields, Field<'static>)> {
    let mut fields = Fields::new();
    loop {
        let field =
            form.next_field().await.map_err(malformed)?.ok_or_else(|| s3_error!(InvalidArgument, "the form has no file"))?;
        let name = field.name().unwrap_or_default().to_lowercase();
        if name == "file" {
            return Ok((fields, field));
        }
        let value = String::from_utf8(field.bytes().await.map_err(malformed)?.into()).map_err(malformed)?;
        if fields.insert(name, value).is_some() {
            return Err(s3_error!(InvalidArgument, "the form has a field twice"));
        }
    }
}

/// The headers of the PUT that would do the same.
fn as_headers(fields: &Fields) -> S3Result<HeaderMap> {
    let header = |(name, value): (&String, &String)| {
        let header =
            HeaderName::try_from(if name == "acl" { "x-amz-acl" } else { name }).ok().zip(HeaderValue::try_from(value).ok());
        header.ok_or_else(|| s3_error!(InvalidArgument, "the field {name} does not fit into a header"))
    };
    fields
        .iter()
        .filter(|(name, _)| !matches!(name.as_str(), "key" | "policy" | "tagging") && !name.starts_with("x-ignore-"))
        .map(header)
        .collect()
}

fn description(fields: &Fields, headers: &HeaderMap) -> S3Result<Description> {
    let metadata = fields.iter().filter_map(|(name, value)| Some((name.strip_prefix("x-amz-meta-")?.to_owned(), value.clone())));
    let tagging = fields.get("tagging").map(|xml| Tagging::deserialize(&mut Deserializer::new(xml.as_bytes())));
    let tags = tagging.transpose().map_err(|_| s3_error!(MalformedXML, "the field tagging is no document of tags"))?;
    let tags = tags.into_iter().flat_map(|it| it.tag_set).map(|tag| (tag.key.unwrap_or_default(), tag.value.unwrap_or_default()));
    Ok(Description { tags: checked_tags(tags.collect())?, ..Description::of_request(headers, Some(metadata.collect()), None)? })
}

pub(crate) async fn upload(gateway: &Gateway, request: Request<RequestBody>) -> S3Result<HttpResponse> {
    let (head, body) = request.into_parts();
    let (bucket, above) = match (gateway.hosts.bucket_of(&head.headers), head.uri.path().trim_matches('/')) {
        (Some(bucket), "") => (bucket, String::new()),
        (None, bucket) if crate::is_bucket_name(bucket) => (bucket.to_owned(), format!("/{bucket}")),
        _ => return Err(s3_error!(MethodNotAllowed, "a form is sent to its bucket, and has the key in a field")),
    };
    let (mut form, gate) = begin(&head.headers, body).await?;
    // All that may precede the file is there, so the parser waits only for a form that is too long or cut off.
    let too_long = || malformed(format!("it has no file within its first {} KiB", HEAD_BYTES_MAX >> 10));
    let (mut fields, file) = fields(&mut form).now_or_never().ok_or_else(too_long)??;
    let account = gateway.keys.account(form_policy::credential(&fields)?.0)?;
    let name = file.file_name().unwrap_or_default().rsplit(['/', '\\']).next().unwrap_or_default();
    let key = fields.get("key").ok_or_else(|| s3_error!(InvalidArgument, "the form has no key"))?.replace("${filename}", name);
    fields.insert("key".to_owned(), key.clone());
    if fields.insert("bucket".to_owned(), bucket.clone()).is_some_and(|named| named != bucket) {
        return Err(s3_error!(AccessDenied, "the form names another bucket than its URL"));
    }
    let (lengths, headers) = (form_policy::verify(&fields, account.secret(), SystemTime::now())?, as_headers(&fields)?);
    guard::check_supported(&headers, "")?;
    if !s3s::path::check_key(&key) {
        return Err(s3_error!(KeyTooLongError, "a key has at most 1,024 bytes"));
    }
    let (volume, actor) = gateway.keys.log_in(&account, &head.method, head.extensions.get().copied()).await?;
    let is_private = guard::asks_privacy(&headers);
    let opened = Buckets { volume, actor, is_private, are_directories: gateway.options.multi_buckets }.open(&bucket).await?;
    let (description, claims) = (description(&fields, &headers)?, Claims::of_form(&headers, lengths, &head.extensions)?);
    drop(gate);
    let content = Some(StreamingBlob::wrap(sync_wrapper::SyncStream::new(file.map_err(std::io::Error::other))));
    let etag = objects::store(&opened, &key, (content, claims), &description, &Conditions::of(&head.headers, "")).await?.etag;
    let location = format!("{above}/{}", utf8_percent_encode(&key, crate::listing::ESCAPED));
    success(&fields, PostResponse { location: &location, bucket: &bucket, key: &key, etag: &format!("\"{etag}\"") })
}

/// The answer that the form has asked for.
fn success(fields: &Fields, stored: PostResponse<'_>) -> S3Result<HttpResponse> {
    let redirect = fields.get("success_action_redirect").or(fields.get("redirect")).filter(|url| url.starts_with("http"));
    let (mut location, mut body) = (stored.location.to_owned(), Vec::new());
    let status = match (redirect, fields.get("success_action_status").map(String::as_str)) {
        (Some(url), _) => {
            let (url, fragment) = url.split_at(url.find('#').unwrap_or(url.len()));
            let [key, etag] = [stored.key, stored.etag].map(|text| utf8_percent_encode(text, NON_ALPHANUMERIC));
            location = format!(
                "{url}{}bucket={}&key={key}&etag={etag}{fragment}",
                if url.contains('?') { '&' } else { '?' },
                stored.bucket
            );
            StatusCode::SEE_OTHER
        }
        (None, Some("200")) => StatusCode::OK,
        (None, Some("201")) => {
            let mut xml = Serializer::new(&mut body);
            xml.decl().and_then(|()| stored.serialize(&mut xml)).map_err(S3Error::internal_error)?;
            StatusCode::CREATED
        }
        _ => StatusCode::NO_CONTENT,
    };
    let response = http::Response::builder().status(status).header(LOCATION, location).header(ETAG, stored.etag);
    let response = if body.is_empty() { response } else { response.header(CONTENT_TYPE, "application/xml") };
    response.body(body.into()).map_err(S3Error::internal_error)
}
