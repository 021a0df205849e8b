//! Marks and promises, by which a mirror answers opens that see every completed change (law 34, decision 0117).
//!
//! The [`Grantor`] is the primary's side, and the [`Holder`] the mirror's. Both are state machines without I/O, which take the time as an
//! argument. They live in a leader's memory, in the client registry. `chaos/sim/src/spec/promises.rs` is their specification.
//!
//! The [`ClientGrantor`] gives promises to clients, which then answer from their own memory (law 29, decision 0144).

mod clients;
mod grantor;
mod holder;
mod requests;
mod table;
#[cfg(test)]
mod tests;

pub(crate) use clients::{ClientGrantor, Notice, Terms};
pub use farshore_types::promise::DIRECTORIES_MAX;
pub use grantor::{FeedId, Grantor};
pub use holder::{Due, Holder};

use farshore_types::promise::PROMISE_US;

/// How long the primary keeps promises after it has renewed them. The additional tenth allows for the drift of the two clocks.
pub(crate) const KEPT_US: u64 = PROMISE_US + PROMISE_US / 10;
/// For so long a new leader of the primary assumes that everything is promised.
const GRACE_US: u64 = 1_500_000;
const _: () = assert!(GRACE_US >= KEPT_US);
/// After a change from another region or client, a directory is not promised until it has had none for so long.
const BUSY_US: u64 = 10_000_000;
