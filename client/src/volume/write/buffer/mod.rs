//! Buffers written data, uploads it to the bucket, and then commits it to metadata.
//!
//! - `pending` is the write buffer of one inode. It groups writes into slices, in write order.
//! - `writer` fills and flushes that buffer. All handles of an inode share it.
//! - `upload` stores frozen blocks in the first bucket, in the background, with ids from `ids`. The volume's flusher
//!   commits old data, and all data when the buffer is full.
//! - `packer` lets small files share an upload.
//! - `refusal` says what becomes of data whose commit has failed.
//! - `tails` caches the last slices of files, so that short appends make few slices.
//! - `progress` tracks whether uploads and commits advance, and `pressure` whether writers wait for buffer space.
//!
//! Data stays in the buffer until its commit is answered, however long that takes. If the session or the epoch of its ids
//! ends first, the client uploads the same bytes again under new ids (law 10).

mod ids;
mod packer;
mod pending;
mod pressure;
mod progress;
mod refusal;
mod stream;
mod tails;
mod upload;
mod writer;

pub(crate) use ids::{Issued, SliceIds};
pub(crate) use refusal::CommitFailure;
pub(crate) use stream::SliceStream;
pub(crate) use tails::Tails;
pub(crate) use upload::{Uploads, WriteOptions};
pub(crate) use writer::{Committed, FlushScope, Uncommitted, WriteOffset, Writer};
