//! Receives the content of an object or a part, and compares it with the length and the checksums that the client claims.

use crate::checksum::{Algorithm, Checksum, Hasher};
use crate::description::Digests;
use crate::error::OrS3;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use farshore_client::Volume;
use farshore_server::{Draft, Reader, Unconsumed};
use futures::{StreamExt, TryStreamExt};
use http::{Extensions, HeaderMap};
use s3s::crypto::{Checksum as _, Md5};
use s3s::dto::StreamingBlob;
use s3s::{S3Request, S3Result, TrailingHeaders, s3_error};
use std::ops::RangeInclusive;
use std::sync::Arc;

/// Most bytes of one PUT or part, as at Amazon.
pub(crate) const CONTENT_BYTES_MAX: u64 = 5 << 30;
/// So many bytes are hashed by another thread while they are written. The rest of a body is hashed in place.
const BATCH_BYTES: usize = 1 << 20;

/// What a request says of its body.
pub(crate) struct Claims {
    pub lengths: RangeInclusive<u64>,
    /// Whether a form's policy has named the lengths, and not the request its own.
    is_form: bool,
    md5: Option<Vec<u8>>,
    checksum: Option<Checksum>,
    /// The checksum to compute. Its value may follow the body.
    pub algorithm: Option<Algorithm>,
    trailers: Option<TrailingHeaders>,
    unconsumed: Unconsumed,
}

fn text<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default().trim()
}

impl Claims {
    pub fn of<T>(request: &S3Request<T>, length: Option<i64>, checksum: Option<Checksum>) -> S3Result<Claims> {
        // A body in chunks of HTTP has only the length of its content.
        let length = length.or_else(|| text(&request.headers, "x-amz-decoded-content-length").parse().ok());
        let length = length.and_then(|length| u64::try_from(length).ok()).ok_or_else(|| s3_error!(MissingContentLength))?;
        if length > CONTENT_BYTES_MAX {
            return Err(s3_error!(EntityTooLarge, "one request takes at most 5 GiB; use a multipart upload"));
        }
        let claims = Claims::new(&request.headers, length..=length, checksum, &request.extensions)?;
        Ok(Claims { trailers: request.trailing_headers.clone(), ..claims })
    }

    /// `fields` are those of a form.
    pub fn of_form(fields: &HeaderMap, lengths: RangeInclusive<u64>, extensions: &Extensions) -> S3Result<Claims> {
        let mut given = Algorithm::ALL.map(|it| fields.contains_key(it.header()).then(|| text(fields, &it.header()).to_owned()));
        Ok(Claims { is_form: true, ..Claims::new(fields, lengths, Checksum::take(given.each_mut())?, extensions)? })
    }

    fn new(
        headers: &HeaderMap,
        lengths: RangeInclusive<u64>,
        checksum: Option<Checksum>,
        extensions: &Extensions,
    ) -> S3Result<Claims> {
        let md5 = headers.contains_key("content-md5").then(|| {
            STANDARD
                .decode(text(headers, "content-md5"))
                .ok()
                .filter(|md5| md5.len() == 16)
                .ok_or_else(|| s3_error!(InvalidDigest))
        });
        let is_named = |it: &Algorithm| {
            text(headers, "x-amz-trailer").eq_ignore_ascii_case(&it.header())
                || text(headers, "x-amz-sdk-checksum-algorithm").eq_ignore_ascii_case(it.name())
        };
        let named: Vec<_> = Algorithm::ALL.into_iter().filter(is_named).chain(checksum.as_ref().map(|it| it.algorithm)).collect();
        if named.iter().any(|algorithm| *algorithm != named[0]) {
            return Err(s3_error!(InvalidRequest, "the request names several checksum algorithms"));
        }
        let (algorithm, unconsumed) = (named.first().copied(), extensions.get().cloned().unwrap_or_default());
        Ok(Claims { lengths, is_form: false, md5: md5.transpose()?, algorithm, checksum, trailers: None, unconsumed })
    }

    fn wrong_length(&self, received: u64) -> s3s::S3Error {
        let (least, most) = (*self.lengths.start(), *self.lengths.end());
        match self.is_form {
            false => s3_error!(IncompleteBody, "{received} bytes have come, and {most} were announced"),
            true if received < least => s3_error!(EntityTooSmall, "the form takes a file of at least {least} bytes"),
            true => s3_error!(EntityTooLarge, "the form takes a file of at most {most} bytes"),
        }
    }

    fn verify(self, received: u64, (md5, hasher): Hashers) -> S3Result<Digests> {
        if !self.lengths.contains(&received) {
            return Err(self.wrong_length(received));
        }
        let (md5, checksum) = (md5.finalize(), hasher.map(Hasher::finish));
        if self.md5.is_some_and(|claimed| claimed != md5) {
            return Err(s3_error!(BadDigest, "the MD5 of the content is {}", STANDARD.encode(md5)));
        }
        if let Some(found) = &checksum {
            let read = |trailers: TrailingHeaders| {
                trailers.read(|all| Some(all.get(found.algorithm.header())?.to_str().ok()?.to_owned()))?
            };
            let trailing = self.trailers.and_then(read).map(|value| Checksum { algorithm: found.algorithm, value });
            self.checksum.iter().chain(&trailing).try_for_each(|claimed| found.verify(claimed))?;
        }
        Ok(Digests { etag: hex::encode(md5), checksum, parts: None })
    }
}

type Hashers = (Md5, Option<Hasher>);

fn hashed((mut md5, mut hasher): Hashers, pieces: &[Bytes]) -> Hashers {
    for piece in pieces {
        md5.update(piece);
        hasher.iter_mut().for_each(|hasher| hasher.update(piece));
    }
    (md5, hasher)
}

/// Writes a body into a draft. Without a draft the body must be empty.
pub(crate) async fn receive(draft: Option<&Draft>, body: Option<StreamingBlob>, claims: Claims) -> S3Result<Digests> {
    let (mut body, mut hashers) = (futures::stream::iter(body).flatten(), (Md5::new(), claims.algorithm.map(Hasher::new)));
    let (mut received, mut batch, mut batch_bytes) = (0, Vec::new(), 0);
    let mut hashing: Option<tokio::task::JoinHandle<Hashers>> = None;
    let panicked = |error| s3_error!(InternalError, "{error}");
    while let Some(data) = body.try_next().await.map_err(|error| broken(&error.to_string()))? {
        claims.unconsumed.reset();
        let offset = received;
        received += data.len() as u64;
        match draft.filter(|_| received <= *claims.lengths.end()) {
            Some(draft) => draft.write(offset, data.clone()).await.or_s3()?,
            None if data.is_empty() => {}
            None => return Err(claims.wrong_length(received)),
        }
        batch_bytes += data.len();
        batch.push(data);
        if batch_bytes >= BATCH_BYTES {
            let so_far = match hashing.take() {
                Some(task) => task.await.map_err(panicked)?,
                None => std::mem::replace(&mut hashers, (Md5::new(), None)),
            };
            let pieces = std::mem::take(&mut batch);
            (hashing, batch_bytes) = (Some(tokio::task::spawn_blocking(move || hashed(so_far, &pieces))), 0);
        }
    }
    if let Some(task) = hashing {
        hashers = task.await.map_err(panicked)?;
    }
    claims.verify(received, hashed(hashers, &batch))
}

/// The library has no types for the errors of a body.
fn broken(why: &str) -> s3s::S3Error {
    match why.to_lowercase() {
        text if text.contains("sha256") => crate::error::own("XAmzContentSHA256Mismatch", http::StatusCode::BAD_REQUEST, why),
        text if text.contains("signature") => s3_error!(SignatureDoesNotMatch, "{why}"),
        text if text.contains("nothing has moved") => s3_error!(RequestTimeout, "{why}"),
        _ => s3_error!(IncompleteBody, "the content was cut off: {why}"),
    }
}

/// Reads a draft whose bytes have not passed through this process, for a client that asks for their checksum.
pub(crate) async fn checksum_of(volume: &Arc<Volume>, draft: &Draft, algorithm: Algorithm) -> S3Result<Checksum> {
    let size = draft.commit().await.or_s3()?.size;
    let pieces = Reader::open(volume, draft.ino()).await.or_s3()?.into_stream(0..size);
    let hash = async |mut hasher: Hasher, data: Bytes| {
        hasher.update(&data);
        Ok(hasher)
    };
    Ok(pieces.try_fold(Hasher::new(algorithm), hash).await.or_s3()?.finish())
}
