//! The conditions of requests, as RFC 9110 orders them. Pure.

use farshore_server::names::system_time;
use farshore_types::Timestamp;
use http::{HeaderMap, StatusCode};
use s3s::dto::{self, TimestampFormat};
use s3s::{S3Error, S3Result, s3_error};

#[derive(Clone, Debug, Default)]
pub(crate) struct Conditions {
    if_match: Option<String>,
    if_none_match: Option<String>,
    modified_since: Option<dto::Timestamp>,
    unmodified_since: Option<dto::Timestamp>,
}

pub(crate) fn lists(header: &str, etag: &str) -> bool {
    header.split(',').map(|it| it.trim().trim_start_matches("W/").trim_matches('"')).any(|it| it == "*" || it == etag)
}

pub(crate) fn failed() -> S3Error {
    s3_error!(PreconditionFailed, "at least one of the conditions does not hold")
}

impl Conditions {
    /// `prefix` begins the names of the headers. A time that cannot be read is no condition.
    pub fn of(headers: &HeaderMap, prefix: &str) -> Conditions {
        let text = |name: &str| {
            headers.get(format!("{prefix}{name}")).map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned())
        };
        let time = |name: &str| dto::Timestamp::parse(TimestampFormat::HttpDate, &text(name)?).ok();
        let (modified_since, unmodified_since) = (time("if-modified-since"), time("if-unmodified-since"));
        Conditions { if_match: text("if-match"), if_none_match: text("if-none-match"), modified_since, unmodified_since }
    }

    /// Whether a write depends on what its key has.
    pub fn bind_write(&self) -> bool {
        self.if_match.is_some() || self.if_none_match.is_some()
    }

    /// `etag` is that of the object which a write would replace.
    pub fn check_write(&self, etag: Option<&str>) -> S3Result<()> {
        let Some(etag) = etag else {
            return if self.if_match.is_some() { Err(s3_error!(NoSuchKey, "If-Match needs an object")) } else { Ok(()) };
        };
        let holds = self.if_match.as_ref().is_none_or(|it| lists(it, etag))
            && !self.if_none_match.as_ref().is_some_and(|it| lists(it, etag));
        if holds { Ok(()) } else { Err(failed()) }
    }

    /// Returns whether the client lacks this state of the object.
    pub fn check_read(&self, etag: &str, mtime: Timestamp) -> S3Result<bool> {
        let mtime = dto::Timestamp::from(system_time(Timestamp { nanos: 0, ..mtime }));
        let is_unchanged = || self.unmodified_since.as_ref().is_none_or(|since| mtime <= *since);
        if !self.if_match.as_ref().map_or_else(is_unchanged, |it| lists(it, etag)) {
            return Err(failed());
        }
        let is_modified = || self.modified_since.as_ref().is_none_or(|since| mtime > *since);
        Ok(self.if_none_match.as_ref().map_or_else(is_modified, |it| !lists(it, etag)))
    }
}

pub(crate) fn not_modified(etag: &str) -> S3Error {
    let mut error = crate::error::own("NotModified", StatusCode::NOT_MODIFIED, "the object is as the client has it");
    error.set_headers(format!("\"{etag}\"").parse().map(|value| (http::header::ETAG, value)).into_iter().collect());
    error
}
