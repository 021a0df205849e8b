//! Adds a checksum to every message and verifies it on receipt, because TCP's own checksum misses some flipped bits.
//!
//! The checksum is the last field of a message, number 2047: a CRC-32C of all bytes before it. A message without it is refused.

use bytes::{Buf, BufMut, Bytes};
use prost::Message;
use std::marker::PhantomData;
use tonic::Status;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};

/// The protobuf tag of field 2047 with a value of four bytes.
const TAG: [u8; 2] = [0xFD, 0x7F];
const SEAL: usize = TAG.len() + 4;

/// Why a received message is refused.
#[derive(Debug, thiserror::Error)]
pub enum ChecksumError {
    #[error("a message of {0} bytes was damaged on its way: its checksum is wrong or missing")]
    Checksum(usize),
    #[error("a message cannot be decoded: {0}")]
    Decode(#[from] prost::DecodeError),
}

/// Encodes the checksum field for a message with these bytes.
fn seal_of(message: &[u8]) -> [u8; SEAL] {
    let [a, b, c, d] = crc32c::crc32c(message).to_le_bytes();
    [TAG[0], TAG[1], a, b, c, d]
}

/// Encodes a message with its checksum. Replaces the content of `bytes`.
pub fn encode_checked(message: &impl Message, bytes: &mut Vec<u8>) {
    bytes.clear();
    bytes.reserve(message.encoded_len() + SEAL);
    message.encode(bytes).expect("a vector grows");
    let seal = seal_of(bytes);
    bytes.extend_from_slice(&seal);
}

/// Verifies the checksum and decodes the message.
pub fn decode_checked<M: Message + Default>(bytes: Bytes) -> Result<M, ChecksumError> {
    match bytes.split_last_chunk::<SEAL>() {
        Some((message, seal)) if *seal == seal_of(message) => Ok(M::decode(bytes)?),
        _ => Err(ChecksumError::Checksum(bytes.len())),
    }
}

/// The codec of all services, named by `build.rs`.
#[derive(Debug, Clone)]
pub struct CheckedCodec<T, U>(PhantomData<(T, U)>);

impl<T, U> Default for CheckedCodec<T, U> {
    fn default() -> Self {
        CheckedCodec(PhantomData)
    }
}

impl<T: Message + Send + 'static, U: Message + Default + Send + 'static> Codec for CheckedCodec<T, U> {
    type Encode = T;
    type Decode = U;
    type Encoder = CheckedEncoder<T>;
    type Decoder = CheckedDecoder<U>;

    fn encoder(&mut self) -> CheckedEncoder<T> {
        CheckedEncoder { bytes: Vec::new(), item: PhantomData }
    }

    fn decoder(&mut self) -> CheckedDecoder<U> {
        CheckedDecoder(PhantomData)
    }
}

/// Encodes messages. Reuses its buffer unless that has grown beyond [`KEPT`].
#[derive(Debug)]
pub struct CheckedEncoder<T> {
    bytes: Vec<u8>,
    item: PhantomData<T>,
}

/// Largest buffer, in bytes, that an encoder keeps for the next message (law 27).
const KEPT: usize = 1 << 20;

impl<T: Message> Encoder for CheckedEncoder<T> {
    type Item = T;
    type Error = Status;

    fn encode(&mut self, item: T, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        encode_checked(&item, &mut self.bytes);
        out.put_slice(&self.bytes);
        if self.bytes.capacity() > KEPT {
            self.bytes = Vec::new();
        }
        Ok(())
    }
}

/// Decodes messages. A damaged message ends its call or stream.
#[derive(Debug)]
pub struct CheckedDecoder<U>(PhantomData<U>);

impl<U: Message + Default> Decoder for CheckedDecoder<U> {
    type Item = U;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<U>, Status> {
        let bytes = from.copy_to_bytes(from.remaining());
        decode_checked(bytes).map(Some).map_err(|broken| {
            tracing::error!(%broken, "refused a damaged message");
            Status::data_loss(broken.to_string())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::v1::{RaftReply, Request, Requests};

    fn message() -> Requests {
        let request = |sequence| Request { sequence, op: Bytes::from(vec![7; 40]), ..Default::default() };
        Requests { acknowledged: 300, requests: vec![request(1), request(2)] }
    }

    fn sealed() -> Vec<u8> {
        let mut bytes = vec![];
        encode_checked(&message(), &mut bytes);
        bytes
    }

    #[test]
    fn no_flipped_bit_changes_a_message() {
        let bytes = sealed();
        for at in 0..bytes.len() * 8 {
            let mut bent = bytes.clone();
            bent[at / 8] ^= 1 << (at % 8);
            assert!(matches!(decode_checked::<Requests>(bent.into()), Err(ChecksumError::Checksum(_))), "bit {at}");
        }
    }

    #[test]
    fn without_the_check_a_flipped_bit_would_have_changed_it() {
        let mut bent = sealed();
        bent[20] ^= 1;
        assert!(Requests::decode(bent.as_slice()).is_ok_and(|read| read != message()));
    }

    #[test]
    fn a_message_without_its_checksum_is_refused() {
        assert_eq!(decode_checked::<Requests>(sealed().into()).unwrap(), message());
        assert!(matches!(decode_checked::<Requests>(message().encode_to_vec().into()), Err(ChecksumError::Checksum(_))));
        assert!(matches!(decode_checked::<RaftReply>(Bytes::new()), Err(ChecksumError::Checksum(0))));
    }

    #[test]
    fn law_26_the_bytes_of_a_seal_stay() {
        let mut bytes = vec![];
        encode_checked(&RaftReply { body: Bytes::from_static(b"abc") }, &mut bytes);
        let crc = crc32c::crc32c(b"\x0a\x03abc").to_le_bytes();
        assert_eq!(bytes, [&b"\x0a\x03abc\xfd\x7f"[..], &crc].concat());
    }
}
