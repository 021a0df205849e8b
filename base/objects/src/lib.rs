//! Object stores ("buckets") behind one trait, all tested by one conformance suite.
//!
//! Owns how objects are named, stored and verified in S3 and in a local directory. The crates that decide about
//! metadata do not use this one.
//!
//! - [`Bucket`] is the trait. [`open`] creates one from a [`BucketUrl`] and [`Credentials`], without network access.
//! - The modules `remote`, `local` and `memory` implement it. All pass [`conformance`]. `memory` needs the feature `test-support`.
//! - `remote` needs an SDK. `s3` has Amazon's. The others are crates of their own, which a program adds with [`register`].
//! - `PlainBucket` lists, reads and writes other programs' objects, which have any keys and any size.
//! - `Located` has a service copy an object between its own buckets.
//! - [`store`] keeps objects in a directory, for `local` and for the embedded S3 server.
//! - [`Keys`] are the keys that a bucket has at this moment. They may change while it is used.
//! - [`keeper`] has the calls by which a client without credentials gets single requests signed or relayed. `remote::kept` makes them.
//! - [`limited`] bounds the requests to a bucket, as its URL says.
//! - `sharded` spreads one bucket over several, or over hashed names, as its URL says.
//! - [`foreign`] shows the blocks of a loaded JuiceFS volume under Farshore's names, and protects them.
//! - [`Transfer`] tells a caller what its requests have moved, and paces them.
//!
//! Law 16 is kept here: every object carries the CRC-32C of its content, every read of a whole object verifies it, and a
//! conditional write that finds the object there succeeds only if length and checksum agree. Objects also carry the checksums of their
//! [`parts`], with which a reader verifies what it reads by range.

mod address;
mod bucket;
pub mod conformance;
mod credentials;
mod error;
pub mod foreign;
pub mod keeper;
mod keys;
mod lifecycle;
mod limited;
mod local;
#[cfg(feature = "test-support")]
mod memory;
mod open;
pub mod parts;
pub mod percent;
mod probe;
mod read_only;
#[cfg(feature = "s3")]
pub mod remote;
#[cfg(feature = "s3")]
mod s3;
mod sharded;
#[cfg(feature = "test-support")]
pub mod slow_line;
pub mod store;
mod transfer;

pub use address::as_url;
pub use bucket::{Bucket, ListPage, ObjectMeta, PutOutcome, Tag, Tier, check_data, replace};
pub use credentials::{Credentials, CredentialsError, KeyKind, key_file, key_names};
pub use error::BucketError;
pub use farshore_types::{BucketUrl, BucketUrlError};
pub use keys::Keys;
pub use lifecycle::{Hold, LifecycleRule, OldVersions, Retention};
pub use limited::limited;
pub use local::LocalBucket;
#[cfg(feature = "test-support")]
pub use memory::MemoryBucket;
pub use open::{Connections, Opener, Opening, open, open_juicefs, open_kept, open_with, register};
pub use probe::{check_conditions, patiently};
pub use read_only::{READ_ONLY_SUFFIX, read_only_keys};
#[cfg(feature = "s3")]
pub use remote::{ListedObject, Located, Mark, Multipart, PinnedError, PlainBucket, Verifier};
pub use transfer::{Bandwidth, Pace, Transfer};
