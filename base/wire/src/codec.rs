//! Encodes the types of `farshore-types` as postcard inside protobuf frames, and checks the header of the handshake.

use crate::v1;
use farshore_types::AnyOp;
use serde::{Serialize, de::DeserializeOwned};
use std::ops::RangeInclusive;

/// The newest protocol version of this build. New fields and messages need no new version, because protobuf skips what it does not know.
pub const PROTOCOL: u32 = 1;
/// The protocol versions that this build speaks. Two peers use the newest one that they have in common.
pub const PROTOCOLS: RangeInclusive<u32> = 1..=PROTOCOL;

/// Largest message on any stream, in bytes (law 27). A batch of 256 KiB of requests fits with ample room.
pub const MAX_MESSAGE_BYTES: usize = 16 << 20;
/// The same for a message with a block's object, which is somewhat longer than its block if it is encrypted.
pub const MAX_OBJECT_MESSAGE_BYTES: usize = farshore_types::MAX_BLOCK_SIZE as usize + (1 << 20);

/// Bytes from the wire that cannot be understood, or a handshake that must be refused.
#[derive(Debug, thiserror::Error)]
pub enum CodecError {
    #[error("a message could not be decoded: {0}")]
    Malformed(String),
    #[error("the peer speaks protocol {theirs}, this side speaks {PROTOCOL}: upgrade the older one")]
    Protocol { theirs: u32 },
    #[error("the peer means volume `{theirs}`, this is volume `{ours}`: check the topology")]
    Volume { theirs: String, ours: String },
    #[error(
        "the peer's volume has the same name but is another one (group {theirs:#x}, here {ours:#x}): it was formatted again, or a directory belongs to another deployment"
    )]
    Group { theirs: u64, ours: u64 },
    #[error("the message lacks its header")]
    NoHeader,
}

/// Encodes a value as postcard.
pub fn encode<T: Serialize>(value: &T) -> prost::bytes::Bytes {
    postcard::to_stdvec(value).expect("the vocabulary's types always serialise into memory").into()
}

/// Decodes a value from a peer's postcard bytes.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    postcard::from_bytes(bytes).map_err(|error| CodecError::Malformed(error.to_string()))
}

impl v1::Request {
    /// A request that opens nothing, for a change that is made now.
    pub fn new(sequence: u64, op: &AnyOp) -> v1::Request {
        match op {
            AnyOp::Basic(op) => v1::Request { sequence, op: encode(op), ..Default::default() },
            AnyOp::Extended(op) => v1::Request { sequence, extended_op: encode(op), ..Default::default() },
        }
    }

    /// The length of the encoded operation.
    pub fn op_bytes(&self) -> usize {
        self.op.len() + self.extended_op.len()
    }

    pub fn decode_op(&self) -> Result<AnyOp, CodecError> {
        if self.extended_op.is_empty() {
            decode(&self.op).map(AnyOp::Basic)
        } else {
            decode(&self.extended_op).map(AnyOp::Extended)
        }
    }
}

/// A header for this build. `group` is 0 if it is not known yet.
pub fn header(volume: &str, group: u64) -> v1::Header {
    let protocol = *PROTOCOLS.start();
    v1::Header { protocol, later_protocols: PROTOCOL - protocol, group, volume: volume.to_owned(), token: Default::default() }
}

/// The newest protocol version that this build and the sender of a header both speak.
pub fn common_protocol(header: Option<&v1::Header>) -> Result<u32, CodecError> {
    let header = header.ok_or(CodecError::NoHeader)?;
    newest_common(PROTOCOLS, header).ok_or(CodecError::Protocol { theirs: header.protocol })
}

fn newest_common(own: RangeInclusive<u32>, header: &v1::Header) -> Option<u32> {
    let newest = header.protocol.saturating_add(header.later_protocols).min(*own.end());
    (newest >= header.protocol.max(*own.start())).then_some(newest)
}

/// Refuses a peer without a common protocol, or of another volume or group. Group 0 on either side means "not known yet".
pub fn check_header(header: Option<&v1::Header>, volume: &str, group: u64) -> Result<(), CodecError> {
    common_protocol(header)?;
    let header = header.ok_or(CodecError::NoHeader)?;
    if header.volume != volume {
        return Err(CodecError::Volume { theirs: header.volume.clone(), ours: volume.to_owned() });
    }
    if header.group != 0 && group != 0 && header.group != group {
        return Err(CodecError::Group { theirs: header.group, ours: group });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_handshake_refuses_strangers_by_name() {
        assert!(check_header(Some(&header("demo", 7)), "demo", 7).is_ok());
        assert!(check_header(Some(&header("demo", 0)), "demo", 7).is_ok());
        assert!(matches!(check_header(Some(&header("demo", 8)), "demo", 7), Err(CodecError::Group { .. })));
        assert!(matches!(check_header(Some(&header("prod", 7)), "demo", 7), Err(CodecError::Volume { .. })));
        assert!(matches!(check_header(None, "demo", 7), Err(CodecError::NoHeader)));
        let old = v1::Header { protocol: PROTOCOL + 1, ..header("demo", 7) };
        assert!(matches!(check_header(Some(&old), "demo", 7), Err(CodecError::Protocol { .. })));
    }

    #[test]
    fn two_peers_speak_the_newest_protocol_that_both_know() {
        let peer = |protocol, later_protocols| v1::Header { protocol, later_protocols, ..header("demo", 7) };
        let agreed = [peer(1, 0), peer(1, 1), peer(1, 9), peer(3, u32::MAX), peer(4, 0)].map(|peer| newest_common(2..=3, &peer));
        assert_eq!(agreed, [None, Some(2), Some(3), Some(3), None]);
        assert!(check_header(Some(&peer(PROTOCOL, 1)), "demo", 7).is_ok());
    }
}
