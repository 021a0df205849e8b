//! Receives the content of an object, and compares it with the length and checksums that the client claims.
//!
//! Content is gathered in memory and written to a temporary file in large steps. The thread that publishes the object also writes the last
//! step, so a small object needs only one blocking task.

use crate::error::{blocking, to_s3_error};
use bytes::Bytes;
use farshore_objects::store::{Md5Tag, ObjectInfo, Store, StoreError, Writer};
use futures::StreamExt;
use s3s::checksum::ChecksumHasher;
use s3s::crypto::{Checksum as _, Crc32, Crc64Nvme, Md5, Sha1, Sha256};
use s3s::dto::{Checksum, StreamingBlob};
use s3s::{S3Result, TrailingHeaders, s3_error};
use std::sync::Arc;
use std::time::Duration;

/// Bytes to gather before they are written to disk together.
const GATHERED_BYTES: usize = 1 << 20;
/// How long a client may send nothing before its upload is given up.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// The length and checksums that a client claims for its content.
#[derive(Default)]
pub(crate) struct Claims {
    /// Header `content-md5`, in base64.
    pub(crate) md5: Option<String>,
    pub(crate) length: Option<i64>,
    /// Headers `x-amz-checksum-*`, in base64.
    pub(crate) checksum: Checksum,
    /// Header `x-amz-trailer`: names the checksum that follows the content.
    pub(crate) trailer: Option<String>,
    pub(crate) trailing: Option<TrailingHeaders>,
    /// Whether the client may expect the content's MD5 as ETag. It is slow to compute.
    pub(crate) wants_md5: bool,
}

/// Content that has arrived completely and is not compared with its claims yet.
pub(crate) struct Received {
    /// `None` if all of the content is in memory.
    sink: Option<Sink>,
    /// The bytes in memory that follow the content of `sink`.
    gathered: Vec<Bytes>,
    claims: Claims,
}

/// The file and the running checksums. The file computes the CRC-32C itself.
struct Sink {
    writer: Writer,
    md5: Option<Md5>,
    sums: ChecksumHasher,
}

pub(crate) async fn receive(store: &Arc<Store>, body: Option<StreamingBlob>, claims: Claims) -> S3Result<Received> {
    let mut received = Received { sink: None, gathered: Vec::new(), claims };
    let Some(mut body) = body else { return Ok(received) };
    let mut gathered_bytes = 0;
    loop {
        let next = tokio::time::timeout(STALL_TIMEOUT, body.next()).await;
        let next = next.map_err(|_| s3_error!(RequestTimeout, "no data came for {} s", STALL_TIMEOUT.as_secs()))?;
        let Some(data) = next else { return Ok(received) };
        let data = data.map_err(|error| s3_error!(IncompleteBody, "the content was cut off: {error}"))?;
        // Write only after more data has arrived, so that the last step is left to `finish`.
        if gathered_bytes >= GATHERED_BYTES {
            gathered_bytes = 0;
            let store = store.clone();
            received = blocking(move || received.written(&store)).await?;
        }
        gathered_bytes += data.len();
        received.gathered.push(data);
    }
}

impl Received {
    /// Writes the buffered bytes to the file.
    fn written(self, store: &Store) -> Result<Received, StoreError> {
        let (sink, claims) = self.into_sink(store)?;
        Ok(Received { sink: Some(sink), gathered: Vec::new(), claims })
    }

    fn into_sink(self, store: &Store) -> Result<(Sink, Claims), StoreError> {
        let mut sink = match self.sink {
            Some(sink) => sink,
            None => Sink { writer: store.write()?, md5: self.claims.needs_md5().then(Md5::new), sums: self.claims.hasher() },
        };
        for buf in &self.gathered {
            sink.append(buf)?;
        }
        Ok((sink, self.claims))
    }

    /// Writes the rest, and checks the content against the claimed length and checksums. Blocks the thread.
    pub(crate) fn finish(self, store: &Store) -> S3Result<(Writer, Option<Md5Tag>)> {
        let (sink, claims) = self.into_sink(store).map_err(to_s3_error)?;
        claims.agree(sink)
    }
}

impl Sink {
    fn append(&mut self, buf: &[u8]) -> Result<(), StoreError> {
        self.writer.append(buf)?;
        if let Some(md5) = &mut self.md5 {
            md5.update(buf);
        }
        self.sums.update(buf);
        Ok(())
    }
}

impl Claims {
    fn needs_md5(&self) -> bool {
        self.wants_md5 || self.md5.is_some()
    }

    /// Computes only the sums that will be compared.
    fn hasher(&self) -> ChecksumHasher {
        let trailer = self.trailer.as_deref().unwrap_or_default();
        let follows = |name: &str| trailer.split(',').any(|listed| listed.trim().eq_ignore_ascii_case(name));
        let wanted = |claimed: &Option<String>, name: &str| claimed.is_some() || follows(name);
        let claimed = &self.checksum;
        ChecksumHasher {
            crc32: wanted(&claimed.checksum_crc32, "x-amz-checksum-crc32").then(Crc32::new),
            crc32c: None,
            sha1: wanted(&claimed.checksum_sha1, "x-amz-checksum-sha1").then(Sha1::new),
            sha256: wanted(&claimed.checksum_sha256, "x-amz-checksum-sha256").then(Sha256::new),
            crc64nvme: wanted(&claimed.checksum_crc64nvme, "x-amz-checksum-crc64nvme").then(Crc64Nvme::new),
        }
    }

    fn agree(self, sink: Sink) -> S3Result<(Writer, Option<Md5Tag>)> {
        let size = sink.writer.size();
        if self.length.is_some_and(|length| u64::try_from(length) != Ok(size)) {
            return Err(s3_error!(IncompleteBody, "{size} bytes came, {:?} were announced", self.length));
        }
        let md5: Option<[u8; 16]> = sink.md5.map(Md5::finalize);
        if let (Some(claimed), Some(md5)) = (&self.md5, &md5)
            && base64(md5) != *claimed
        {
            return Err(s3_error!(BadDigest, "the content's MD5 is {}, content-md5 says {claimed}", base64(md5)));
        }
        let found = sink.sums.finalize();
        let crc32c = Some(base64(&sink.writer.crc32c().to_be_bytes()));
        let trailing = |name: &str| {
            let headers = self.trailing.as_ref()?;
            headers.read(|map| map.get(name)?.to_str().ok().map(str::to_owned))?
        };
        let claimed = &self.checksum;
        let pairs = [
            (&claimed.checksum_crc32, &found.checksum_crc32, "x-amz-checksum-crc32"),
            (&claimed.checksum_crc32c, &crc32c, "x-amz-checksum-crc32c"),
            (&claimed.checksum_sha1, &found.checksum_sha1, "x-amz-checksum-sha1"),
            (&claimed.checksum_sha256, &found.checksum_sha256, "x-amz-checksum-sha256"),
            (&claimed.checksum_crc64nvme, &found.checksum_crc64nvme, "x-amz-checksum-crc64nvme"),
        ];
        for (claimed, found, name) in pairs {
            let (Some(claimed), Some(found)) = (claimed.clone().or_else(|| trailing(name)), found) else { continue };
            if claimed != *found {
                return Err(s3_error!(BadDigest, "{name} says {claimed}, the content's is {found}"));
            }
        }
        Ok((sink.writer, md5.map(|md5| Md5Tag { md5, parts: 0 })))
    }
}

/// Standard base64, for the few bytes of a digest.
pub(crate) fn base64(bytes: &[u8]) -> String {
    const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let mut text = String::new();
    for group in bytes.chunks(3) {
        let bits = group.iter().chain([0; 2].iter()).take(3).fold(0_u32, |bits, byte| bits << 8 | u32::from(*byte));
        for position in 0..4 {
            let digit = ALPHABET[(bits >> (18 - 6 * position) & 63) as usize];
            text.push(if position <= group.len() { char::from(digit) } else { '=' });
        }
    }
    text
}

/// Copies an object's content into a new temporary file, and verifies its checksum.
pub(crate) async fn copied(store: &Arc<Store>, key: String) -> S3Result<(Writer, ObjectInfo)> {
    let store = store.clone();
    blocking(move || {
        let reader = store.read(&key)?;
        let mut writer = store.write()?;
        let size = reader.info().size;
        let mut at = 0;
        while at < size {
            let end = size.min(at + GATHERED_BYTES as u64);
            writer.append(&reader.range(at..end)?)?;
            at = end;
        }
        reader.verify(writer.crc32c())?;
        Ok((writer, reader.info().clone()))
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_objects::store::Sharing;

    #[tokio::test]
    async fn what_fits_into_one_step_is_not_written_before_that() {
        let directory = tempfile::tempdir().unwrap();
        let store = Arc::new(Store::open(directory.path(), Sharing::Alone).unwrap());
        for (size, files) in [(0, 0), (1, 0), (GATHERED_BYTES, 0), (2 * GATHERED_BYTES, 1), (5 * GATHERED_BYTES, 1)] {
            let data = vec![7; size];
            let bufs: Vec<_> = data.chunks(100_000).map(|buf| Ok::<_, std::io::Error>(Bytes::copy_from_slice(buf))).collect();
            let body = StreamingBlob::wrap(futures::stream::iter(bufs));
            let received = receive(&store, Some(body), Claims::default()).await.unwrap();
            assert_eq!(std::fs::read_dir(directory.path().join(".tmp")).unwrap().count(), files, "{size} bytes");
            let (writer, tag) = received.finish(&store).unwrap();
            assert_eq!((writer.size(), writer.crc32c(), tag), (size as u64, crc32c::crc32c(&data), None));
        }
    }

    #[test]
    fn base64_as_rfc_4648_has_it() {
        for (bytes, text) in [("", ""), ("f", "Zg=="), ("fo", "Zm8="), ("foo", "Zm9v"), ("foob", "Zm9vYg==")] {
            assert_eq!(base64(bytes.as_bytes()), text);
        }
    }
}
