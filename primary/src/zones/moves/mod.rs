//! Zone 0's leader drives all transfers (law 44), for moves, for carries, for meetings and for the returns after those.
//!
//! What it keeps in memory only lets them take turns. A new leader aborts the open transfer, and begins the running move anew from the top.

mod carries;
mod gathering;
mod meetings;
mod transfer;
mod trees;

pub(super) use trees::due_returns;

use farshore_types::zone::ZoneId;
use farshore_types::{Ino, Locked};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use tokio::sync::Notify;

#[derive(Debug, Default)]
pub(crate) struct Mover {
    /// Held from the beginning of a transfer to its decision, and throughout a meeting. Waiters get it in their order.
    pub(super) turn: tokio::sync::Mutex<()>,
    /// The meetings by their connections and ids, each with the signal of its end.
    meetings: Mutex<BTreeMap<(u64, u64), Arc<Notify>>>,
    /// Why the move with this number makes no progress.
    delay: Mutex<Option<(u64, String)>>,
}

impl Mover {
    pub(crate) fn delay_of(&self, number: u64) -> Option<String> {
        self.delay.locked().clone().filter(|(of, _)| *of == number).map(|(_, why)| why)
    }
}

/// Where an inode was found, as in [`farshore_meta::Place::Here`].
#[derive(Clone, Copy)]
pub(super) struct Found {
    pub zone: ZoneId,
    member: Ino,
    names: usize,
}
