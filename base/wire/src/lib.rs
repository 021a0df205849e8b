//! Farshore's wire protocol: the generated gRPC code, connecting and listening by TLS, tokens, the codec of operations and queries, the
//! handshake, the clock of leases, and the JSON views for operators, console and scripts.

pub mod accept;
pub mod admin;
pub mod admin_client;
pub mod audit;
pub mod authority;
pub mod base64;
mod batch;
pub mod cache_group;
mod capacity;
pub mod checked;
mod clock;
mod codec;
pub mod dial;
pub mod doctor;
pub mod garbage;
pub mod handover;
pub mod health;
pub mod host_call;
pub mod inventory;
pub mod journal;
pub mod listen;
pub mod manifest;
pub mod node_log;
pub mod parts;
pub mod pinned;
pub mod primary;
pub mod quota;
pub mod recovery;
pub mod roles;
pub mod scrub;
mod silence;
pub mod size;
pub mod tls;
pub mod token;
mod unauthenticated;
pub mod usage;
pub mod view;
pub mod zone;

pub use batch::BatchError;
pub use clock::{JumpWatch, boot_us, wall_us};
pub use codec::{
    CodecError, MAX_MESSAGE_BYTES, MAX_OBJECT_MESSAGE_BYTES, PROTOCOL, PROTOCOLS, check_header, common_protocol, decode, encode,
    header,
};

/// Generated from `proto/farshore.proto`.
#[allow(clippy::all, clippy::unwrap_used, missing_docs)]
pub mod v1 {
    tonic::include_proto!("farshore.v1");

    impl ListedObject {
        /// The size with which a worker lists an archived object, none of whose bytes can be read.
        pub const ARCHIVED: u64 = u64::MAX;
    }
}
