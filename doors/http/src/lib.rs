//! What the servers that offer a volume over HTTP have in common.
//!
//! - A [`Listener`] accepts connections, speaks TLS, bounds slow clients, and counts requests.
//! - [`Accounts`] maps a pair of keys to a client of the volume that has the rights of a token, and to an [`Actor`], who has those of a user.
//! - [`names`] finds files without following links, a [`Draft`] becomes a file all at once, and a [`Reader`] streams one.
//! - [`KeyOrder`] puts the entries of a directory into the order of a bucket's keys.

mod access;
mod accounts;
mod actor;
mod body;
mod draft;
mod fragment;
mod key_order;
mod listener;
pub mod names;
mod reader;
mod stall;

pub use access::Access;
pub use accounts::{Account, AccountError, Accounts, Connect, Login};
pub use actor::Actor;
pub use body::{RequestBody, Unconsumed};
pub use draft::{Draft, Expected};
pub use fragment::HasFragment;
pub use key_order::KeyOrder;
pub use listener::{ListenError, Listener, Peer, TlsFiles, describe_metrics};
pub use reader::Reader;
