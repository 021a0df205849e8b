//! Leases crowded chunks to clients, which merge their extents. Only the leader's memory knows the leases. If it is lost, two clients
//! may merge the same chunk, and apply refuses the second one.

use crate::node::Node;
use farshore_meta::crowded_chunks;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::{Access, BucketId, CrowdedChunk, Grant, Ino, SessionId};
use farshore_wire::encode;
use farshore_wire::v1::{self, server_frame::Frame};
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};

/// Most crowded chunks that one query scans. The next query continues after them.
const SCAN_MAX: usize = 256;

type ChunkKey = (Ino, u32);

/// The leases, one for each client that merges.
#[derive(Debug, Default)]
pub(crate) struct MergeLeases(Mutex<Inner>);

#[derive(Debug, Default)]
struct Inner {
    leased: BTreeMap<SessionId, ChunkKey>,
    /// The search continues after this chunk, so that a chunk that cannot be merged does not hold up the others.
    after: Option<ChunkKey>,
}

impl MergeLeases {
    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().expect("no one panics while holding the leases")
    }

    /// Leases the next crowded chunk to a client that writes to `bucket`, below `root`. Ends the
    /// client's previous lease, and the leases of dead clients.
    /// A chunk is merged where it was written, since its blocks are there, unless the primary has moved since.
    fn next(
        &self,
        kv: &dyn KvRead,
        session: SessionId,
        (bucket, root): (BucketId, Ino),
        lives: impl Fn(SessionId) -> bool,
    ) -> Result<Option<CrowdedChunk>, StorageError> {
        let mut inner = self.inner();
        inner.leased.remove(&session);
        inner.leased.retain(|session, _| lives(*session));
        let mut page = crowded_chunks(kv, inner.after, SCAN_MAX)?;
        if inner.after.is_some() && page.len() < SCAN_MAX {
            page.extend(crowded_chunks(kv, None, SCAN_MAX - page.len())?);
        }
        let moved = farshore_meta::header(kv)?.lineage.head().map(|epoch| epoch.start).unwrap_or_default();
        let is_free = |chunk: &&CrowdedChunk| {
            let is_near = chunk.since <= moved || chunk.bucket.is_none_or(|written| written.region == bucket.region);
            is_near && !inner.leased.values().any(|leased| *leased == (chunk.ino, chunk.chunk))
        };
        let mut found = None;
        for chunk in page.iter().filter(is_free) {
            if farshore_meta::is_within(kv, chunk.ino, root)? && farshore_meta::can_merge(kv, chunk.ino)? {
                found = Some(*chunk);
                break;
            }
        }
        inner.after = found.as_ref().or(page.last()).map(|chunk| (chunk.ino, chunk.chunk));
        inner.leased.extend(found.map(|chunk| (session, (chunk.ino, chunk.chunk))));
        Ok(found)
    }
}

impl Node {
    /// Leases a chunk to a session until it asks again, or is silent for longer than a session lease. A reader gets none. Without
    /// a chunk, the client may be sent a pack.
    pub(crate) fn next_merge(
        &self,
        kv: &dyn KvRead,
        session: SessionId,
        grant: &Grant,
    ) -> Result<Option<CrowdedChunk>, StorageError> {
        let may_merge = grant.background_jobs && grant.access == Access::ReadWrite;
        let Some(bucket) = self.registry.bucket_of(session).filter(|_| may_merge) else { return Ok(None) };
        let (now, lease) = (self.host.boot_us(), self.config.session_lease.as_micros() as u64);
        let lives = |session| self.registry.last_heard(session).is_some_and(|heard| now.saturating_sub(heard) <= lease);
        let chunk = self.merges.next(kv, session, (bucket, grant.root), lives)?;
        if chunk.is_none()
            && !grant.is_confined()
            && let Some(pack) = self.repacks.next(kv, now)?
        {
            self.registry.send(session, Frame::Repack(v1::Repack { pack: encode(&pack) }));
        }
        Ok(chunk)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_meta::Stamped;
    use farshore_meta::kv::{Memory, Store};
    use farshore_types::*;

    const ALICE: SessionId = SessionId([1; 16]);
    const BOB: SessionId = SessionId([2; 16]);

    fn bucket(region: u8) -> BucketId {
        BucketId { region: RegionId(region), incarnation: Incarnation(0) }
    }

    fn apply(store: &Memory, epoch: EpochId, body: SharedBody) {
        let mut kv = store.write().expect("memory takes writes");
        let index = farshore_meta::header(&*kv).expect("it is whole").index.next();
        let entry = SharedEntry { epoch, time: LogTime(index.0), body };
        let stamped = Stamped { index, chain: Chain::default(), entry: &entry, known: MACHINE_VERSION };
        let applied = farshore_meta::apply_shared(&mut *kv, &stamped).expect("memory does not fail");
        applied.outcomes.into_iter().for_each(|outcome| {
            outcome.expect("it is sound");
        });
        kv.commit().expect("memory takes it");
    }

    /// A volume with files whose first chunk is crowded, each written to the bucket of this region.
    fn crowded(regions: &[u8]) -> Memory {
        let store = Memory::new();
        let volume = VolumeRecord { block_size: MIN_BLOCK_SIZE, ..VolumeRecord::sample("demo", &["r0", "r1"]) };
        apply(&store, EpochId::default(), SharedBody::Control(Control::Format(volume)));
        let id = EpochId { number: 1, cluster: ClusterId(0) };
        let epoch = Epoch { id, start: LogIndex(1), ..Epoch::default() };
        apply(&store, id, SharedBody::Control(Control::Start { epoch, slot: Slot(0) }));
        for (n, region) in (0..).zip(regions) {
            let session = SessionId([10 + n as u8; 16]);
            let (host, mount, options) = Default::default();
            let info = SessionInfo { host, mount, options, bucket: Some(bucket(*region)) };
            apply(&store, id, SharedBody::Control(Control::OpenSession { session, info }));
            let slice = |at: u64| NewSlice {
                chunk: 0,
                position: 2 * at as u32,
                id: SliceId(1 + 40 * n + at),
                size: 1,
                checksums: vec![7],
            };
            let (parent, name, node, mode, uid, gid) = (Ino::ROOT, format!("f{n}").into_bytes(), NewNode::File, 0o600, 0, 0);
            let ops = [
                Op::Make { parent, name, node, mode, uid, gid },
                Op::AllocSlices { count: 40 },
                Op::CommitSlices { ino: Ino(2 + n), slices: (0..40).map(slice).collect(), clear_set_id: false },
            ];
            let request = |(sequence, op): (u64, Op)| SessionRequest {
                session,
                sequence: Sequence(sequence),
                acknowledged: Sequence(0),
                at: None,
                op: op.into(),
            };
            apply(&store, id, SharedBody::Batch((1..).zip(ops).map(request).collect()));
        }
        store
    }

    #[test]
    fn each_client_gets_another_chunk_until_all_are_leased() {
        let (store, leases) = (crowded(&[0, 1, 0]), MergeLeases::default());
        let next = |session, region, alive: &[SessionId]| {
            let kv = store.read().expect("memory is readable");
            let chunk = leases
                .next(&*kv, session, (bucket(region), Ino::ROOT), |session| alive.contains(&session))
                .expect("memory does not fail");
            chunk.map(|chunk| chunk.ino.0)
        };
        let both = [ALICE, BOB];
        assert_eq!(next(ALICE, 0, &both), Some(2));
        assert_eq!(next(BOB, 0, &both), Some(4), "3 was written in the other region");
        assert_eq!(next(ALICE, 0, &both), Some(2), "hers ended with the question");
        assert_eq!(next(BOB, 1, &both), Some(3));
        assert_eq!(next(BOB, 1, &both), Some(3));
        assert_eq!(next(ALICE, 0, &both), Some(4), "the one that could not be merged waits for its turn");
        assert_eq!(next(BOB, 0, &both), Some(2));
        assert_eq!(next(SessionId([3; 16]), 0, &both), None);
        assert_eq!(next(SessionId([3; 16]), 0, &[ALICE]), Some(2), "Bob has gone");
    }
}
