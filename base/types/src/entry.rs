//! The shared entry: the unit of the changelog (law 1), and the only input of the shared state machine (law 4).
//!
//! The order of the variants is part of the persisted and wire formats: append, never reorder.

use crate::{
    AnyOp, BucketId, ClusterId, ControlTime, Epoch, EpochId, Ino, LogTime, RegionChange, Sequence, SessionId, Slot, VolumeRecord,
};
use serde::{Deserialize, Serialize};

/// One request of a session inside a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionRequest {
    pub session: SessionId,
    pub sequence: Sequence,
    /// The session has received the replies up to this sequence (inclusive). The cluster drops them (law 10).
    pub acknowledged: Sequence,
    /// When the client made the change, if it sends it later, on the cluster's clock. Files get this time; `None`: the entry's.
    pub at: Option<LogTime>,
    pub op: AnyOp,
}

/// Describes a session. The client sends it when the session opens.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionInfo {
    pub host: String,
    /// The mount point; empty for a client without a mount.
    pub mount: String,
    /// Mount options, shown to operators.
    pub options: String,
    /// The bucket that the client uploads to, from the bucket's identity object (law 12); `None` if it uploads nothing.
    pub bucket: Option<BucketId>,
}

/// Microseconds of a leader's CLOCK_BOOTTIME; comparable only on the machine that measured them (law 6).
pub type LocalTime = u64;

/// Entries that change the volume itself: its epochs, sessions, roster and buckets. They are rare.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Control {
    /// The first entry of a volume.
    Format(VolumeRecord),
    /// Starts an epoch, and is the first entry that carries its id. No earlier start used `slot` (law 7).
    Start {
        epoch: Epoch,
        slot: Slot,
    },
    /// Raises the version of the state machine (law 4).
    Version(u32),
    /// Advances control time by so many microseconds (law 6).
    Tick(ControlTime),
    OpenSession {
        session: SessionId,
        info: SessionInfo,
    },
    /// Ends a session at its client's request.
    CloseSession {
        session: SessionId,
    },
    /// Ends a session that was silent for a full lease (law 11).
    Expire {
        session: SessionId,
    },
    /// Frees unlinked inodes that no session holds open.
    Purge {
        inos: Vec<Ino>,
    },
    /// Replaces a region's bucket: its incarnation and identity (law 12).
    ReplaceBucket {
        region: crate::RegionId,
        incarnation: crate::Incarnation,
        bucket: crate::Uuid,
        /// URL of the new bucket.
        address: String,
    },
    /// Adds a cluster to the roster. From now on, deletions wait for the cluster's floor (law 14).
    RosterAdd {
        cluster: ClusterId,
    },
    /// Removes a cluster from the roster.
    RosterRemove {
        cluster: ClusterId,
    },
    /// Sets or clears `needs snapshot`. The log no longer waits for such a cluster, but deletions still do (law 25).
    RosterNeedsSnapshot {
        cluster: ClusterId,
        needs: bool,
    },
    /// Forbids every shared change until the next epoch starts (law 21).
    Freeze(crate::Freeze),
    /// Changes the ledger of a region that has only a bucket (law 15). `op` is an encoded `farshore_syncer::LocalOp`.
    Ledger {
        region: crate::RegionId,
        op: Vec<u8>,
    },
    /// Changes the volume's regions.
    Region(RegionChange),
    /// Dismisses the losses from before this epoch, at an operator's request. Their records and blocks may be removed (law 22).
    DismissLosses,
    AddToken(crate::Token),
    /// From this entry on, no operation of the token's sessions is applied.
    RevokeToken {
        id: crate::TokenId,
    },
    /// Opens a session that may do what the token allows. [`Control::OpenSession`] opens one that may do everything.
    OpenSessionBy {
        session: SessionId,
        info: SessionInfo,
        token: crate::TokenId,
    },
    /// Keeps the text of the topology that was applied, so that `farshore apply` finds it from any host. It changes nothing else.
    Topology(String),
    /// Keeps the objects of blocks that are dropped after this index, because a backup needs them. `None` lifts the hold.
    KeepBlocks {
        from: Option<crate::LogIndex>,
    },
    /// Opens a session like [`Control::OpenSessionBy`], or without a token like [`Control::OpenSession`], and records more about it.
    OpenSessionWith {
        session: SessionId,
        info: SessionInfo,
        token: Option<crate::TokenId>,
        fields: Vec<SessionField>,
    },
    /// Changes one of the volume's settings.
    Set(crate::Setting),
    /// Does a bounded amount of the unfinished jobs' work, in their order, beginning with this job or the next one.
    RunJobs {
        from: JobId,
    },
    /// Forgets a bounded number of the sources of slices that were added up to this index (inclusive), the oldest first (law 32).
    ForgetSources {
        through: crate::LogIndex,
    },
    /// Changes `trash_days` in the volume's record.
    TrashDays(u32),
    /// Evicts from the trash a bounded number of the inodes that were removed up to this time (inclusive), the oldest first.
    ExpireTrash {
        through: LogTime,
    },
    /// Begins the job that evicts everything which is in the trash now.
    EmptyTrash,
    /// Corrects the counts that a recount has found to be wrong.
    Repair(crate::Repair),
    /// Changes the quotas.
    Quota(crate::quota::QuotaChange),
    /// Takes, deletes or schedules snapshots.
    Snapshot(crate::snapshot::SnapshotChange),
    /// Changes `compression` in the volume's record. Blocks that exist stay as they are.
    Compression(crate::Compression),
    /// Fills an empty volume with the records of a dump.
    Load(crate::load::LoadStep),
    /// The leader's clock shows this time, after a jump or behind the volume's. If the volume's time is far ahead, it goes back (law 6).
    SetTime(LogTime),
    /// Evicts those of these entries that are still in the trash.
    EvictTrash(Vec<crate::trash::TrashCursor>),
    Zone(crate::zone::ZoneChange),
}

/// An optional fact about a session, besides its [`SessionInfo`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SessionField {
    Capabilities(crate::Capabilities),
}

/// Names a job: work of apply that is too large for one entry, and whose progress is part of the shared state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum JobId {
    /// Removes the extents that a truncation or a purge has cut off this file.
    Reclaim(Ino),
    /// Marks the chunks that were wasteful before the volume was raised to version 2.
    MarkWaste,
    /// Evicts what was in the trash when an operator emptied it.
    EmptyTrash,
    /// Removes what is left of the clone that this directory holds, once no session drives it.
    CloneTree(Ino),
    /// Counts usage for the quotas, or deletes the counts after the last quota.
    CountUsage,
    /// Copies the tree of the snapshot that is being taken.
    TakeSnapshot,
    /// Removes the tree of the snapshot of this index.
    DeleteSnapshot(crate::LogIndex),
    /// Moves the references of this pack to the pack that replaces it.
    Repack(crate::SliceId),
}

/// The payload of a shared entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SharedBody {
    /// 1..=256 requests of sessions, in order. Consecutive requests of one session are encoded as a run.
    Batch(#[serde(with = "runs")] Vec<SessionRequest>),
    Control(Control),
}

/// Encodes requests as runs. The requests of a run have the same session, consecutive sequences and the same `acknowledged`.
mod runs {
    use crate::{AnyOp, ExtendedOp, LogTime, Op, Sequence, SessionId, SessionRequest};
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    /// An operation with its `at`. The first two variants have the bytes of the pair of an `Option` and an operation.
    #[derive(Serialize, Deserialize)]
    enum Timed<B, E> {
        Now(B),
        At(LogTime, B),
        Extended(Option<LogTime>, E),
    }

    #[derive(Serialize, Deserialize)]
    struct Run<O> {
        session: SessionId,
        /// The sequence of the first operation.
        sequence: Sequence,
        acknowledged: Sequence,
        ops: Vec<O>,
    }

    impl<O> Run<O> {
        fn continues(&self, request: &SessionRequest) -> bool {
            let next = self.sequence.0.checked_add(self.ops.len() as u64);
            (self.session, self.acknowledged, next) == (request.session, request.acknowledged, Some(request.sequence.0))
        }
    }

    pub fn serialize<S: Serializer>(requests: &[SessionRequest], serializer: S) -> Result<S::Ok, S::Error> {
        let mut runs: Vec<Run<Timed<&Op, &ExtendedOp>>> = Vec::new();
        for request in requests {
            let timed = match (request.at, &request.op) {
                (None, AnyOp::Basic(op)) => Timed::Now(op),
                (Some(at), AnyOp::Basic(op)) => Timed::At(at, op),
                (at, AnyOp::Extended(op)) => Timed::Extended(at, op),
            };
            match runs.last_mut().filter(|run| run.continues(request)) {
                Some(run) => run.ops.push(timed),
                None => runs.push(Run {
                    session: request.session,
                    sequence: request.sequence,
                    acknowledged: request.acknowledged,
                    ops: vec![timed],
                }),
            }
        }
        runs.serialize(serializer)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<SessionRequest>, D::Error> {
        let runs: Vec<Run<Timed<Op, ExtendedOp>>> = Vec::deserialize(deserializer)?;
        let mut requests = Vec::with_capacity(runs.iter().map(|run| run.ops.len()).sum());
        for Run { session, sequence, acknowledged, ops } in runs {
            for (offset, timed) in (0..).zip(ops) {
                let (at, op) = match timed {
                    Timed::Now(op) => (None, op.into()),
                    Timed::At(at, op) => (Some(at), op.into()),
                    Timed::Extended(at, op) => (at, op.into()),
                };
                // Wraps instead of panicking on an invalid batch; apply checks each sequence.
                let sequence = Sequence(sequence.0.wrapping_add(offset));
                requests.push(SessionRequest { session, sequence, acknowledged, at, op });
            }
        }
        Ok(requests)
    }
}

/// A shared entry. Its canonical bytes are [postcard](https://postcard.jamesmunns.com) of this struct; the chain and
/// the changelog carry exactly those bytes, in every cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedEntry {
    /// The epoch in which it was proposed.
    pub epoch: EpochId,
    pub time: LogTime,
    pub body: SharedBody,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(session: u8, sequence: u64, acknowledged: u64) -> SessionRequest {
        let op = crate::Op::Truncate { ino: Ino(sequence), size: 0 }.into();
        SessionRequest {
            session: SessionId([session; 16]),
            sequence: Sequence(sequence),
            acknowledged: Sequence(acknowledged),
            at: sequence.is_multiple_of(2).then_some(LogTime(3)),
            op,
        }
    }

    fn bytes(requests: &[SessionRequest]) -> usize {
        let body = SharedBody::Batch(requests.to_vec());
        let encoded = postcard::to_stdvec(&body).expect("it serialises");
        assert_eq!(postcard::from_bytes::<SharedBody>(&encoded).expect("it is whole"), body);
        encoded.len()
    }

    #[test]
    fn a_batch_comes_back_as_it_was_and_names_a_session_once_a_run() {
        let run = [request(1, 7, 3), request(1, 8, 3), request(1, 9, 3)];
        assert_eq!(bytes(&run), bytes(&run[..1]) + 2 * 4 + 1, "four bytes an operation, and one for the time of the second");
        for broken in [
            vec![],
            vec![request(1, 7, 3), request(1, 9, 3)],
            vec![request(1, 7, 3), request(1, 8, 4)],
            vec![request(1, 7, 3), request(2, 8, 3), request(1, 8, 3)],
            vec![request(1, u64::MAX, 3), request(1, 0, 3)],
            vec![request(1, 8, 3), request(1, 7, 3), request(1, 7, 3)],
        ] {
            bytes(&broken);
        }
    }
}
