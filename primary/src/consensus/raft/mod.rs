//! Consensus: openraft over our own log, state and network.

mod appends;
mod applier;
mod consensus;
mod generation;
mod interface;
pub mod log;
mod log_disk;
#[cfg(feature = "test-support")]
mod log_memory;
mod log_store;
mod machine;
mod network;
mod paced_file;
mod read_index;
pub mod snapshot;
pub mod types;

pub use crate::machine::member::Member;
pub use crate::machine::proposal::ProposeError;
pub use crate::machine::state::Observer;
pub use appends::UNDER_WAY as APPENDS_UNDER_WAY;
pub use applier::Committed;
pub use consensus::{ConsensusParts, OpenRaft, StartError, decode_call, encode_answer};
pub use generation::generation_of_term;
pub use interface::{Consensus, MembershipStep, Pending, Progress};
pub use log_disk::{DiskLog, DiskLogError, LogContents};
#[cfg(feature = "test-support")]
pub use log_memory::MemoryLog;
pub use log_store::{LogStore, stored};
pub use machine::{Machine, MachineLog};
pub use network::{Answers, AppendStreams, Bodies, Network, PeerCall, PeerError, PeerFuture, PeerStream, PeerTransport};
pub use read_index::ConfirmAsk;
