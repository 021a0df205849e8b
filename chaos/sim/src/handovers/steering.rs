//! What operators do between handovers in a mixed world: they keep backups, make and revoke tokens, pause copies, and add and remove a
//! region. Each is a real entry, so rewinds, snapshots and digests meet all of them.

use super::world::{BLOCK_SIZE, DATA_REGION, World, id};
use super::{Checked, Fault, blocks::checksum};
use farshore_meta::kv::{KvRead, Memory, Store};
use farshore_primary::{Proposal, handover, revocations};
use farshore_syncer::{Completion, HISTORY_PAGE_MAX, LocalOp};
use farshore_types::quota::{QuotaChange, QuotaTarget};
use farshore_types::snapshot::SnapshotChange;
use farshore_types::{
    Control, ControlTime, Grant, Incarnation, LogIndex, RegionChange, RegionId, RegionState, SharedBody, SliceId, TaskId, Token,
    TokenId, Uuid,
};

/// The region that comes and goes. It has only a bucket, and no client.
const GUEST: &str = "guest";

impl World {
    /// One command at the primary.
    pub fn steer(&mut self, at: usize, kv: &dyn KvRead) -> Checked {
        let here = handover::standing(kv, id(at))?;
        let control = match self.dice.below(7) {
            0 => Some(Control::KeepBlocks { from: self.dice.chance(400).then_some(here.applied) }),
            1 => {
                let (id, grant) = (TokenId(self.dice.next().to_be_bytes()), Grant::ALL);
                Some(Control::AddToken(Token {
                    id,
                    hash: [0; 32],
                    name: String::new(),
                    grant,
                    subdir: "/".into(),
                    from: vec![],
                    expires: None,
                }))
            }
            2 => self.dice.pick(&farshore_meta::tokens(kv)?).map(|token| Control::RevokeToken { id: token.id }),
            3 => Some(Control::Ledger { region: RegionId(DATA_REGION as u8), op: self.pause_or_resume().encode() }),
            _ => self.next_for_guest(kv, here.applied)?,
        };
        let control = if control.is_some() { control } else { self.next_snapshot(kv)? };
        control.into_iter().for_each(|control| self.propose_control(at, control));
        self.steer_quota(at, kv)
    }

    /// Compares usage with a recount, and sets a quota if the volume has none. It is too large to refuse anything.
    fn steer_quota(&mut self, at: usize, kv: &dyn KvRead) -> Checked {
        if let Some(wrong) = farshore_meta::miscounts(kv)?.first() {
            return Err(format!("usage differs from a recount: {wrong:?}").into());
        }
        if farshore_meta::quotas(kv)?.quotas.is_empty() {
            let change = QuotaChange::Set { target: QuotaTarget::Volume, bytes: None, inodes: Some(1 << 40) };
            self.propose_control(at, Control::Quota(change));
        }
        Ok(())
    }

    /// Takes a snapshot of the tree or deletes it, perhaps before it is complete.
    fn next_snapshot(&mut self, kv: &dyn KvRead) -> Checked<Option<Control>> {
        let change = match farshore_meta::snapshot_catalog(kv)?.snapshots.first() {
            Some(snapshot) => SnapshotChange::Delete { index: snapshot.index },
            None => SnapshotChange::Create { name: "kept".into(), path: "/".into(), nonce: 0 },
        };
        Ok(self.dice.chance(500).then_some(Control::Snapshot(change)))
    }

    /// After each proposal that has moved a cluster's state. It must refuse every token whose revocation it has ever applied.
    pub fn check_revocations(&mut self, at: usize, proposal: &Proposal) -> Checked {
        let cluster = &mut self.clusters[at];
        if self.is_mixed
            && let Proposal::Shared(canonical) | Proposal::Mirrored { canonical, .. } = proposal
            && *canonical == cluster.head().canonical
            && let SharedBody::Control(Control::RevokeToken { id }) = farshore_meta::decode_entry(canonical)?.body
        {
            cluster.revoked.insert(id);
        }
        for &id in &cluster.revoked {
            let Some(token) = cluster.read(|kv| farshore_meta::token(kv, id))? else { continue };
            self.report.events.insert("revocation rewound");
            let accepted = match self.fault {
                Some(Fault::RevocationsRewound) => Some(token),
                _ => cluster.read(|kv| revocations::unrevoked(kv, id))?,
            };
            if accepted.is_some() {
                return Err(format!("law 20: @{at} accepts the revoked token {id} at {}", cluster.head()).into());
            }
        }
        Ok(())
    }

    pub fn pause_cluster(&mut self, at: usize) {
        let op = self.pause_or_resume();
        self.propose(at, Proposal::Local(op));
    }

    fn pause_or_resume(&self) -> LocalOp {
        let pause = LocalOp::Pause { until: ControlTime(u64::MAX), reason: String::new(), by: String::new() };
        if self.dice.chance(250) { pause } else { LocalOp::Resume }
    }

    /// The next step in the life of the guest region: it is added, filled, released, removed and swept.
    fn next_for_guest(&mut self, kv: &dyn KvRead, applied: LogIndex) -> Checked<Option<Control>> {
        let volume = farshore_meta::volume(kv)?.ok_or("the volume is not formatted")?;
        if let Some(gone) = volume.regions.iter().find(|region| region.has_stale_ledger()) {
            self.report.events.insert("region removed");
            return Ok(Some(Control::Region(RegionChange::Sweep { region: gone.id })));
        }
        let Some(guest) = volume.region(GUEST) else {
            let (name, bucket, address) = (GUEST.to_owned(), Uuid(self.dice.id()), String::new());
            return Ok(Some(Control::Region(RegionChange::Add { name, nodes: vec![], bucket, address, workers_from: vec![] })));
        };
        let region = guest.id;
        if guest.state != RegionState::Active {
            return Ok(Some(Control::Region(RegionChange::Remove { region, horizon: applied })));
        }
        if self.dice.chance(400) {
            return Ok(Some(Control::Region(RegionChange::Release { region })));
        }
        let ledger = farshore_meta::region_view(kv, region)?.ok_or("the guest has no ledger")?;
        let history = farshore_syncer::history(&ledger)?;
        let copied = |block: farshore_types::BlockKey| Completion {
            task: TaskId::default(),
            block,
            length: block.size,
            crc32c: checksum(block),
            incarnation: Incarnation(0),
        };
        let op = if history.pending {
            LocalOp::OweHistory { cursor: history.cursor, limit: HISTORY_PAGE_MAX }
        } else {
            let owed = farshore_syncer::owed_from(&ledger, (LogIndex(0), None), usize::MAX)?;
            LocalOp::Completions(owed.into_iter().map(|(_, block, _)| copied(block)).collect())
        };
        Ok(Some(Control::Ledger { region, op: op.encode() }))
    }

    /// Restores a random moment of the winning history's backup by replaying its entries. No bucket may have deleted a block of it.
    pub fn check_restore(&mut self) -> Checked {
        let cluster = &self.clusters[self.oracle.winner.author()];
        let kept = cluster.log.iter().rev().take_while(|entry| entry.is_kept).collect::<Vec<_>>();
        let Some(moment) = self.dice.pick(&kept).filter(|moment| !self.oracle.is_released(moment)) else { return Ok(()) };
        let store = Memory::new();
        let mut kv = store.write()?;
        for entry in &cluster.log[1..=moment.index.0 as usize] {
            let shared = farshore_meta::decode_entry(&entry.canonical)?;
            let stamped = farshore_meta::Stamped {
                index: entry.index,
                chain: entry.chain,
                entry: &shared,
                known: farshore_types::MACHINE_VERSION,
            };
            farshore_meta::apply_shared_with(&mut *kv, &stamped, &mut farshore_syncer::RegionLedgers::default())?;
        }
        for row in farshore_meta::live_slices(&*kv, SliceId(0), None)? {
            let (slice, record) = row?;
            let mut blocks = farshore_types::blocks_of(slice, record.size, BLOCK_SIZE);
            if let Some(block) = blocks.find(|block| self.buckets.iter().any(|bucket| bucket.deleted.contains(block))) {
                return Err(format!("law 14: the backup of {moment} needs {block}, which was deleted").into());
            }
            self.report.events.insert("file restored");
        }
        Ok(())
    }
}
