//! Histories of client operations, and a checker of their linearizability.
//!
//! A history is a list of [`Operation`]s: the client, its call, the answer, and the times of both. It is linearizable
//! (Herlihy and Wing 1990) if each operation can be assigned one instant between its call and its return, so that the
//! sequential file system in [`model`] gives the same answers in that order. An operation without an answer may take effect
//! at any instant after its call, or never (law 10).
//!
//! [`check`] searches for these instants with the algorithm of Wing and Gong (1993) and remembers the configurations that
//! failed (Lowe 2017). It checks each group of names separately: a history is linearizable if and only if its part in each
//! independent object is (P-compositionality, Horn and Kroening 2015). [`Arena`] draws operations within such groups,
//! [`Record`] records their results, and [`lines`] reads and writes a history as text.
//!
//! [`mounts`] has the histories of mounts in several regions, which are promised less, and their checker.
//!
//! Except for [`lines`] the crate is pure: times and random draws are arguments.

mod arena;
mod check;
pub mod lines;
pub mod model;
pub mod mounts;
mod operation;
mod record;
mod search;
mod translate;
mod witness;

pub use arena::Arena;
// Re-exported for users that read histories and need no other crate.
pub use check::{Checked, Failure, check};
pub use farshore_types::ErrorKind;
pub use operation::{Answer, Answered, Call, InodeAttrs, NAMES, Name, Operation};
pub use record::{Record, RecordId};
pub use search::{MAX_CONFIGURATIONS, MAX_OPERATIONS};
pub use translate::{BLOCK, Request, answer_of_op, answer_of_query};
pub use witness::Witness;
