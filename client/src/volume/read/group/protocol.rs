//! The messages between the clients of a group.
//!
//! A connection carries one request at a time. A message is its length (u32, little endian) and postcard. The bytes of a block follow
//! [`Reply::Data`] as they are stored, so a member needs no key. New variants go to the end.

use crate::layout::BlockRef;
use crate::volume::read::imported::ChunkId;
use bytes::{BufMut, Bytes};
use farshore_codec::MAX_STORED_BYTES;
use farshore_types::{BlockKey, MAX_BLOCK_SIZE};
use farshore_wire::pinned::PinnedStream;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// A reader gives up on a member that is silent for so long, or that needs longer for [`STRIDE`] bytes.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(2);
const STRIDE: usize = 512 << 10;
/// A member gives up on a reader that needs longer for as many.
const STRIDE_WRITTEN_WITHIN: Duration = Duration::from_secs(10);
/// Interval of [`Reply::Wait`].
pub(super) const WAIT_EVERY: Duration = Duration::from_millis(500);
/// A member closes a connection that is idle for so long.
pub(super) const IDLE_MAX: Duration = Duration::from_secs(60);
const MESSAGE_BYTES_MAX: u32 = 8 << 10;

/// As which of the block's members the other side is asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Role {
    Owner {
        may_redirect: bool,
    },
    /// The owner has redirected the reader here.
    Second,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Action {
    /// Sends these stored bytes, or all. With `sums`, also the checksums of the object's parts.
    Read {
        range: Option<Range<u32>>,
        sums: bool,
        role: Role,
    },
    /// These three are for `warmup`, and answer [`Reply::Done`].
    Keep,
    Has,
    Evict,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Request {
    key: BlockKey,
    crc32c: u32,
    stored_length: u32,
    pub action: Action,
    /// Where the block is, if it belongs to an imported file.
    pub import: Option<ChunkId>,
}

impl Request {
    pub fn new(BlockRef { key, crc32c, stored_length }: BlockRef, action: Action) -> Request {
        Request { key, crc32c, stored_length, action, import: None }
    }

    pub fn of_import(self, import: Option<ChunkId>) -> Request {
        Request { import, ..self }
    }

    /// `None` if no such block or range can exist.
    pub fn block(&self) -> Option<BlockRef> {
        let Request { key, crc32c, stored_length, ref action, .. } = *self;
        let is_outside =
            matches!(action, Action::Read { range: Some(range), .. } if range.is_empty() || range.end > stored_length);
        let exists = (1..=MAX_BLOCK_SIZE).contains(&key.size) && (1..=MAX_STORED_BYTES).contains(&stored_length);
        (exists && !is_outside).then_some(BlockRef { key, crc32c, stored_length })
    }

    /// How many bytes follow a [`Reply::Data`].
    pub fn length(&self) -> usize {
        match &self.action {
            Action::Read { range, .. } => range.as_ref().map_or(self.stored_length as usize, Range::len),
            _ => 0,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Reply {
    /// The member is at work. Another reply follows.
    Wait,
    Data {
        sums: Vec<u32>,
    },
    /// The member does not have these bytes, or cannot get them. The reader asks the buckets.
    Miss,
    /// The block is hot.
    AskSecond,
    Done {
        was_cached: bool,
    },
    Denied,
    /// No bucket has the block that was to be kept.
    Absent,
    Failed(String),
}

pub(super) async fn within<T>(limit: Duration, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let late = || io::Error::new(ErrorKind::TimedOut, "it is silent or too slow");
    tokio::time::timeout(limit, work).await.unwrap_or_else(|_| Err(late()))
}

pub(super) async fn send(stream: &mut PinnedStream, message: &impl Serialize, body: &[u8]) -> io::Result<()> {
    let message = farshore_wire::encode(message);
    let head = [&(message.len() as u32).to_le_bytes()[..], &message].concat();
    for part in std::iter::once(&head[..]).chain(body.chunks(STRIDE)) {
        within(STRIDE_WRITTEN_WITHIN, stream.write_all(part)).await?;
    }
    within(STRIDE_WRITTEN_WITHIN, stream.flush()).await
}

/// The caller bounds the time.
pub(super) async fn receive<T: DeserializeOwned>(stream: &mut PinnedStream) -> io::Result<T> {
    let length = stream.read_u32_le().await?;
    if length > MESSAGE_BYTES_MAX {
        return Err(io::Error::new(ErrorKind::InvalidData, "a message is too long"));
    }
    let mut message = vec![0; length as usize];
    stream.read_exact(&mut message).await?;
    farshore_wire::decode(&message).map_err(|error| io::Error::new(ErrorKind::InvalidData, error.to_string()))
}

pub(super) async fn receive_body(stream: &mut PinnedStream, length: usize) -> io::Result<Bytes> {
    let mut body = Vec::with_capacity(length);
    while body.len() < length {
        let stride = STRIDE.min(length - body.len());
        let mut rest = (&mut body).limit(stride);
        let fill = async {
            while rest.has_remaining_mut() {
                if stream.read_buf(&mut rest).await? == 0 {
                    return Err(ErrorKind::UnexpectedEof.into());
                }
            }
            Ok(())
        };
        within(SILENCE_MAX, fill).await?;
    }
    Ok(body.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_types::SliceId;

    #[test]
    fn law_26_a_request_has_golden_bytes_and_a_changed_one_names_no_impossible_range() {
        let block = BlockRef { key: BlockKey { slice: SliceId(7), index: 1, size: 100 }, crc32c: 5, stored_length: 90 };
        let bytes =
            farshore_wire::encode(&Request::new(block, Action::Read { range: Some(2..90), sums: true, role: Role::Second }));
        assert_eq!(farshore_mutate::hex(&bytes), "070164055a0001025a010100");
        farshore_mutate::each(&bytes, |bytes| {
            let request = farshore_wire::decode::<Request>(bytes).ok();
            let valid = request.and_then(|request| Some((request.block()?, request.length())));
            valid.inspect(|(block, length)| assert!(*length <= block.stored_length as usize)).is_some()
        });
    }
}
