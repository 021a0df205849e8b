//! The calls by which a client without credentials reaches a bucket: a node that keeps them signs a single request, or else carries it out
//! (law 31). The order of variants and fields is part of the wire format.

use crate::{BucketError, ListPage, ObjectMeta, PutOutcome};
use async_trait::async_trait;
use bytes::Bytes;
use farshore_types::{SessionId, SliceId};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::ops::Range;
use std::time::Duration;

/// How long a signature is valid. With a leader's delay and the error of its clock, none outlasts its token by five minutes.
pub const SIGNATURE_LIFETIME: Duration = Duration::from_secs(240);
/// A node beside the bucket transfers an object of at most so many bytes itself, if it has the time. That saves the client a round trip.
pub const SMALL_BYTES: usize = 32 << 10;

/// The way to the nodes.
#[async_trait]
pub trait Keeper: Send + Sync + fmt::Debug {
    /// Sends a call with an object's content, and returns the reply with one. The error says why no node has answered in time.
    async fn ask(&self, call: Call, data: Bytes) -> Result<(Reply, Bytes), String>;
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Call {
    /// The bucket's URL.
    pub bucket: String,
    /// The object's name, or the prefix of a listing.
    pub object: String,
    pub operation: Operation,
    /// Whether a signature would do. Such a call has no content, unless that has at most [`SMALL_BYTES`].
    pub wants_signature: bool,
    /// The [`Keeper`] sets it.
    pub ground: Option<Ground>,
}

/// One of the methods of [`crate::Bucket`], except for the last.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Operation {
    Get(Option<Range<u64>>),
    Head,
    /// With the object's length, and the checksums of its parts.
    Create {
        size: u64,
        sums: Vec<u32>,
    },
    Replace,
    Delete,
    List {
        after: Option<String>,
        limit: usize,
    },
    /// Asks for all that the token may read in a `window` of a block which is [`BucketError::Withheld`]. That must include the `needed` bytes.
    /// `object` has the length and the checksum that metadata has for the object.
    Pieces {
        object: (u32, u32),
        window: Range<u32>,
        needed: Vec<Range<u32>>,
    },
}

/// Why a client with a narrow token needs a block.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum Ground {
    /// This session has got the id of the block's slice.
    Session(SessionId),
    /// This slice of a file was merged from the block's slice.
    SourceOf(SliceId),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Reply {
    Signed(Presigned),
    /// The node signs no such request, so the client must send it the content.
    Unsigned,
    Object(ObjectMeta),
    Stored(PutOutcome),
    Listed(ListPage),
    /// These bytes of the decoded block follow each other in the reply's content. On an encrypted volume, their frames and the trailer do.
    Pieces(Vec<Range<u32>>),
    Done,
    /// The bucket's own error.
    Failed(BucketError),
    /// The node does not ask the bucket. Unless it is the primary's, the primary may.
    Refused(BucketError),
    /// The node cannot tell now whether the call is allowed.
    Undecided(String),
}

/// A GET, or a PUT that only creates an object. It is a secret (law 31).
#[derive(Clone, Serialize, Deserialize)]
pub struct Presigned {
    pub url: String,
    /// The signature covers these.
    pub headers: Vec<(String, String)>,
    /// Whether the service verifies an upload only by `Content-MD5`.
    pub wants_md5: bool,
}

impl fmt::Debug for Presigned {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Presigned(hidden)")
    }
}
