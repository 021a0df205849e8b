//! What a cluster and the holders of its promises agree on (laws 29 and 34).

use crate::{ExtentView, Ino, LogIndex};

/// The version of the volume from which clients get promises. An older leader would not wait for those of its predecessor.
pub const CLIENT_PROMISES_SINCE: u32 = 3;
/// How long a holder trusts its promises after it has sent a request that renewed them, in microseconds.
pub const PROMISE_US: u64 = 1_000_000;
/// Most directories in one request.
pub const DIRECTORIES_MAX: usize = 4096;
/// Most directories that are promised to one client.
pub const CLIENT_PROMISES_MAX: usize = 1 << 17;

/// The slices of the small files that a lookup or a listing has found, each with the file's version.
pub type FoundSlices = Vec<(Ino, LogIndex, Vec<ExtentView>)>;
