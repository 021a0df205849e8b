//! The code that all buckets behind a network share, whichever SDK speaks to their service.
//!
//! An SDK implements [`Service`]: single attempts with one set of keys, without timeouts and retries of its own. [`bucket`] makes a
//! [`crate::Bucket`] of that, and so every kind keeps the same contract:
//!
//! - A request may take as long as bytes move, and ends when its connection is silent ([`watch`]).
//! - A failed request is retried a few times after a short backoff, where that may help ([`Failure`]). A refused connection is reported
//!   within a second and a silent endpoint within some seconds. The caller decides what to do then.
//! - Keys may be exchanged, and the machine's clock may be wrong, while the bucket is used.
//! - Checksums are stored with each object and verified (law 16).

mod access;
mod attempt;
mod bearer;
pub(crate) mod connector;
mod http;
pub(crate) mod kept;
mod line;
mod located;
mod mtime;
mod operations;
mod own_sum;
pub(crate) mod paced;
mod plain;
mod plain_listing;
mod rotation;
mod service;
mod signing;
pub mod watch;

pub use attempt::{Failure, Refusal, Target, causes};
pub use http::{Http, xml_text};
pub use located::Located;
pub use mtime::{MTIME, TimeFormat};
pub use operations::bucket;
pub use own_sum::{OwnSum, SumKind, Verifier};
pub use paced::{Download, STEP};
pub use plain::{Multipart, PinnedError, PlainBucket};
pub use plain_listing::ListedObject;
pub use service::{Condition, Listed, Listing, Mark, Original, Service, SumNames, Upload, part_name, size_of_whole};
