//! Sends the requests that a node has signed to a service of the kind S3.
//!
//! It understands success, an absent object, and a service that is away or busy. Any other answer counts as none, and the caller has the node
//! repeat the request. So only the node judges an expired signature, a wrong clock, rotated keys or an object that exists already.

use super::watch::Watch;
use super::{Http, SumNames, Target, attempt, size_of_whole, xml_text};
use crate::bucket::check_data;
use crate::keeper::Presigned;
use crate::{BucketError, BucketUrl, Connections, ObjectMeta};
use bytes::Bytes;
use hyper::header::{CONTENT_RANGE, ETAG, RANGE};
use hyper::{Method, Request, Response, StatusCode};
use std::collections::HashMap;
use std::ops::Range;
use std::time::Duration;

/// The statuses of a service that is away or busy. A node would fare no better.
const AWAY: [u16; 5] = [408, 429, 502, 503, 504];

#[derive(Debug)]
pub(super) struct Bearer {
    http: Http,
    url: String,
    silence: Duration,
}

impl Bearer {
    pub fn new(url: &BucketUrl, connections: Connections) -> Result<Bearer, BucketError> {
        let name = url.to_string();
        let http = Http::to(url, connections).map_err(|why| Target { bucket: &name, prefix: "", object: "" }.other(why))?;
        Ok(Bearer { http, url: name, silence: connections.silence })
    }

    pub fn target<'a>(&'a self, name: &'a str) -> Target<'a> {
        Target { bucket: &self.url, prefix: "", object: name }
    }

    pub fn url(&self) -> &str {
        &self.url
    }

    /// Sends a request, again if that may help. The signature does not cover `range`, so one serves all parts of an object.
    pub async fn send(
        &self,
        name: &str,
        (method, signed): (Method, &Presigned),
        range: Option<&Range<u64>>,
        body: &Bytes,
    ) -> Result<Response<Bytes>, BucketError> {
        let (target, method) = (self.target(name), &method);
        let md5 = &signed.wants_md5.then(|| crate::s3::content_md5(body));
        attempt::retried(|| async move {
            let mut request = Request::builder().method(method).uri(&signed.url);
            for (name, value) in
                signed.headers.iter().map(|(name, value)| (name.as_str(), value)).chain(Some("content-md5").zip(md5.as_ref()))
            {
                request = request.header(name, value);
            }
            if let Some(range) = range {
                request = request.header(RANGE, format!("bytes={}-{}", range.start, range.end - 1));
            }
            let request = request.body(body.clone()).map_err(|error| super::Failure::Final(target.other(error.to_string())))?;
            let answer =
                Watch::new(self.silence).during(self.http.send(request)).await.ok_or_else(|| target.silent(self.silence))?;
            let answer = answer.map_err(|error| target.broken(&*error))?;
            match answer.status().as_u16() {
                status if AWAY.contains(&status) => Err(match target.status(status, answer.status().to_string()) {
                    // The caller of an upload backs off and lowers its concurrency instead.
                    super::Failure::Busy(error) if !body.is_empty() => super::Failure::Final(error),
                    failure => failure,
                }),
                _ => Ok(answer),
            }
        })
        .await
    }

    /// Reads an object, and verifies it if it is whole. A copy by the service has the checksum that it should have only if `expects`.
    pub async fn fetch(
        &self,
        (name, signed): (&str, &Presigned),
        range: Option<&Range<u64>>,
        expects: bool,
    ) -> Result<Option<(Bytes, ObjectMeta)>, BucketError> {
        let (head, data) = self.send(name, (Method::GET, signed), range, &Bytes::new()).await?.into_parts();
        if head.status == StatusCode::NOT_FOUND && xml_text(&data, "Code") == "NoSuchKey" {
            return Err(self.target(name).no_object().error());
        }
        let header = |name: &str| head.headers.get(name)?.to_str().ok();
        let size = match (head.status, range) {
            (StatusCode::OK, None) => Some(data.len() as u64),
            (StatusCode::PARTIAL_CONTENT, Some(range)) if data.len() as u64 <= range.end - range.start => {
                header(CONTENT_RANGE.as_str()).and_then(size_of_whole)
            }
            _ => None,
        };
        let Some(size) = size else { return Ok(None) };
        let stored = |name: &hyper::header::HeaderName| {
            Some((name.as_str().strip_prefix("x-amz-meta-")?.to_owned(), header(name.as_str())?.to_owned()))
        };
        let metadata: HashMap<String, String> = head.headers.keys().filter_map(stored).collect();
        let plain = ObjectMeta {
            tier: crate::s3::tier_of(header("x-amz-storage-class")),
            ..ObjectMeta::plain(name, size, None, header(ETAG.as_str()))
        };
        let meta =
            SumNames::USUAL.read(plain, |name| metadata.get(name).map(String::as_str)).expecting(expects.then_some(&metadata));
        if let Some(crc32c) = meta.crc32c.filter(|_| range.is_none()) {
            check_data(&self.url, name, &data, crc32c)?;
        }
        Ok(Some((data, meta)))
    }

    /// Returns whether the object was created.
    pub async fn create(&self, name: &str, signed: &Presigned, data: &Bytes) -> Result<bool, BucketError> {
        Ok(self.send(name, (Method::PUT, signed), None, data).await?.status().is_success())
    }
}
