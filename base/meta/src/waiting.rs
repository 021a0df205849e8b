//! The requests that wait for another zone (decision 0146). `apply/zones/waiting.rs` changes their rows.
//!
//! Such a request is answered with `Busy` and keeps its sequence, so its client sends it again, and nothing of the session overtakes it. The
//! leader finds the row, and gets what is missing: a larger share of a quota, or the proof of a [`Premise`].

use crate::key::{Key, ZONE_TAG};
use crate::kv::{KvRead, StorageError};
use crate::parts::{has_junction, top_row};
use crate::row::decode;
use crate::txn::SharedRead;
use farshore_types::quota::{Amount, QuotaTarget};
use farshore_types::zone::Premise;
use farshore_types::{Ino, LogIndex, LogTime, Sequence, SessionId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A client repeats a waiting request twice a second. After so many microseconds without that, no room is kept for it.
const ABANDONED_US: u64 = 3_000_000;

/// A session's next request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WaitingRequest {
    pub session: SessionId,
    /// An entry by which it had come, or the one in which it first had its present premise.
    pub since: LogIndex,
    pub(crate) last_attempt: LogTime,
    pub(crate) waited_us: u64,
    /// What it adds to each quota, if it waits for room.
    pub growth: BTreeMap<QuotaTarget, Amount>,
    /// With its top.
    pub premise: Option<(Ino, Premise)>,
    /// `None` until the other zone has answered about the premise.
    pub holds: Option<bool>,
    /// The last of the session's requests that have come behind it, and the entry in which that first came.
    pub(crate) behind: Option<(Sequence, LogIndex)>,
}

impl WaitingRequest {
    pub(crate) fn new(session: SessionId, since: LogIndex, last_attempt: LogTime) -> WaitingRequest {
        WaitingRequest {
            session,
            since,
            last_attempt,
            waited_us: 0,
            growth: BTreeMap::new(),
            premise: None,
            holds: None,
            behind: None,
        }
    }

    /// The room that it needs of a quota, unless its client has stopped asking.
    pub(crate) fn needs(&self, target: QuotaTarget, now: LogTime) -> Option<Amount> {
        self.growth.get(&target).copied().filter(|_| now.0.abs_diff(self.last_attempt.0) < ABANDONED_US)
    }
}

fn prefix() -> Key {
    Key::tag(ZONE_TAG).with(&[6])
}

pub(crate) fn waiting_key(session: SessionId) -> Key {
    prefix().with(&session.0)
}

/// The prefix of the tops that were sent anchors for this session, and have not got their junctions.
pub(crate) fn anchored_key(session: SessionId) -> Key {
    Key::tag(ZONE_TAG).with(&[7]).with(&session.0)
}

pub fn waiting_requests(kv: &dyn KvRead) -> Result<Vec<WaitingRequest>, StorageError> {
    all_waiting(&kv)
}

pub(crate) fn all_waiting(shared: &impl SharedRead) -> Result<Vec<WaitingRequest>, StorageError> {
    shared.rows(&prefix(), &prefix().end())?.map(|row| row.and_then(|(key, value)| decode(key, value))).collect()
}

/// Whether this zone confirms what a session has said in another one. It does not while a step of that session about the same top waits
/// here, because each of the two would undo the other's premise.
pub fn premise_holds(kv: &dyn KvRead, session: SessionId, top: Ino, premise: &Premise) -> Result<bool, StorageError> {
    let waiting: Option<WaitingRequest> = kv.row(&waiting_key(session))?;
    let holds = match premise {
        Premise::Anchored(anchors) | Premise::Branch(_, anchors) => crate::anchors::of_top(&kv, top)? == *anchors,
        Premise::Sealed { parent } => {
            let hold = top_row(&kv, top)?.and_then(|row| row.hold).filter(|hold| hold.session == session);
            hold.and_then(|hold| hold.seal).is_some_and(|seal| seal.parent == *parent)
        }
        Premise::Junction { exists, .. } => has_junction(kv, top)? == *exists,
        Premise::Carried(_) => false,
    };
    Ok(holds
        && waiting
            .and_then(|request| request.premise)
            .is_none_or(|(other, of)| other != top || matches!(of, Premise::Carried(_))))
}
