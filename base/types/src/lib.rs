//! The vocabulary of Farshore: ids and units as newtypes, operations, replies, error kinds, and the topology. It also has the adaptive
//! limit on concurrent transfers, which clients and clusters share.
//!
//! This crate only parses, formats and computes. Every other crate may use it, so it has few dependencies and does no I/O.
//! Every position in a history that leaves a cluster is a [`LogIndex`] (law 1).

mod acl;
mod attr;
mod block;
mod bucket_layout;
mod bucket_options;
mod bucket_url;
mod clone;
mod encoding;
mod entry;
mod epoch;
mod error;
mod extended_op;
mod extent;
mod feature;
mod file_lock;
pub mod foreign;
mod holes;
pub mod host;
mod ids;
mod ino_number;
mod journal;
mod keyring;
mod limit;
pub mod load;
mod locked;
pub mod loss;
pub mod name;
mod op;
pub mod pack;
mod plural;
#[doc(hidden)]
pub mod promise;
pub mod quota;
mod reason;
mod recount;
mod role;
mod settings;
pub mod snapshot;
mod sources;
mod staged;
mod time;
mod token;
pub mod topology;
pub mod trash;
mod version;
mod visible;
mod volume;
pub mod xattr;
pub mod zone;

pub use acl::{Acl, AclTag, MAX_ACL_BYTES};
pub use attr::{Attr, InodeFlags, NodeKind, SET_GID, Timestamp, without_set_id};
pub use block::{
    BlockKey, BlockKeyError, CHUNK_SIZE, MAX_BLOCK_SIZE, MAX_FILE_SIZE, MIN_BLOCK_SIZE, ParseRegion, Presence, Slice, blocks_of,
    file_offset, join_checksums, split_checksums,
};
pub use bucket_layout::{BucketLayout, MAX_SHARDS};
pub use bucket_options::{BucketOptions, OptionError};
pub use bucket_url::{BucketKind, BucketUrl, BucketUrlError, SCHEMES, Scheme};
pub use clone::{CloneAction, CloneProgress, Cloner, MAX_CLONER_GROUPS};
pub use entry::{Control, JobId, LocalTime, SessionField, SessionInfo, SessionRequest, SharedBody, SharedEntry};
pub use epoch::{Chain, Epoch, EpochId, Freeze, Lineage, Rank};
pub use error::ErrorKind;
pub use extended_op::{AnyOp, ExtendedChange, ExtendedOp, KEPT_TRUNCATIONS_SINCE, LEASES_AHEAD_SINCE};
pub use extent::{CROWDED, ChunkRange, CrowdedChunk, ExtentOrder, ExtentView, Merge, SharedRange};
pub use feature::{Capabilities, Features};
pub use file_lock::{
    FileLock, LOCK_TO_END, LockAction, LockFamily, LockMode, LockTable, MAX_FILE_LOCKS, MAX_LOCK_WAITERS, SessionLock,
};
pub use holes::{SeekResult, SeekTarget};
pub use ids::*;
pub use journal::{Change, JOURNALS_SINCE, JournalAction, KeptBack, MAX_RELEASED_INODES, WITHHELD_SINCE, Withheld};
pub use keyring::{CODECS_SINCE, Keyring, MAX_KEYS, WrappedKey};
pub use limit::{AdaptiveLimit, TRANSFER_COST};
pub use locked::Locked;
pub use op::{
    DirEntry, MAX_APPENDED_SLICES, MAX_NAME, MAX_SYMLINK, NewNode, NewSlice, Op, Outcome, Query, QueryReply, RenameMode, Reply,
    TimeChange,
};
pub use plural::{counted, counted_with};
pub use reason::Reason;
pub use recount::{Correction, FaultKind, HeldBytes, MAX_REPAIR_ROWS, MetadataFault, Recount, Repair};
pub use role::Role;
pub use settings::{Setting, Settings};
pub use sources::{CopiedPiece, EndangeredCursor, EndangeredSlice, Provenance, Salvage, SourceSlice, Sources};
pub use staged::{MAX_STAGED_TEXT, StagedData};
pub use time::{CLOCK_JUMP_US, is_far_ahead, rfc3339};
pub use token::{Access, Grant, Token, TokenId};
pub use version::{
    FIRST_VERSION, MACHINE_VERSION, PREVIOUS_VERSION, READERS_LOCK_SINCE, SET_TIME_SINCE, WHOLE_SEARCH_SINCE, changes_of,
};
pub use visible::{Span, Uncovered, is_wasteful, visible_spans};
pub use volume::{BucketIdentity, Compression, FormerBucket, RegionChange, RegionRecord, RegionState, VolumeRecord};
pub use xattr::{Xattr, XattrMode};
