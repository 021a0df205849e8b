//! Clients that write files into packs, and repack them. The requests for one pack are spread over several entries, so purges, repacks and
//! handovers come between them.

use super::Checked;
use super::upkeep::PAGE;
use super::world::{BLOCK_SIZE, World};
use farshore_meta::kv::KvRead;
use farshore_types::pack::{PackedWrite, Repack};
use farshore_types::{
    AnyOp, ChunkRange, ExtendedChange, ExtendedOp, Ino, JournalAction, KeptBack, NewSlice, Op, Slice, SliceId, Uuid,
};
use std::collections::BTreeSet;

impl World {
    /// Uploads a pack, and returns the requests that commit it: a repack, or writes of a page to some of these files.
    pub fn plan_pack(&mut self, region: usize, kv: &dyn KvRead, files: &[Ino], id: SliceId) -> Checked<Vec<AnyOp>> {
        let mut sparse = farshore_meta::pack_page(kv, None)?.sparse;
        if !sparse.is_empty() && self.dice.chance(600) {
            let from = sparse.swap_remove(self.dice.below(sparse.len() as u64) as usize);
            let pages = from.live.iter().flat_map(|range| range.position / PAGE..range.end() / PAGE);
            let content = pages.map(|page| self.contents[&from.pack.id][page as usize]).collect();
            return Ok(vec![ExtendedOp::Repack(Repack { from, to: self.upload_pack(region, id, content) }).into()]);
        }
        let (pack, mut writes) = (self.upload_pack(region, id, vec![id; (BLOCK_SIZE / PAGE) as usize]), vec![]);
        for page in 0..self.dice.between(2, 3) {
            let part = ChunkRange { position: page as u32 * PAGE, length: PAGE };
            writes.extend(self.dice.pick(files).map(|ino| PackedWrite { ino, pack: pack.clone(), part, clear_set_id: false }));
        }
        Ok(if self.dice.chance(400) { self.plan_direct(writes) } else { self.plan_journal(writes) })
    }

    /// A file may be emptied again before the next one is written.
    fn plan_direct(&self, writes: Vec<PackedWrite>) -> Vec<AnyOp> {
        let (mut requests, mut written) = (vec![], BTreeSet::new());
        // Outside a journal, a file's second write to a pack counts as a repeat.
        for write in writes.into_iter().filter(|write| written.insert(write.ino)) {
            let emptied = self.dice.chance(200).then_some(Op::Truncate { ino: write.ino, size: 0 });
            requests.push(ExtendedOp::WritePacked(write).into());
            requests.extend(emptied.map(AnyOp::from));
        }
        requests
    }

    /// The journal may stall after it has got its leases, which puts them out of force. It sends all records, also after a refusal.
    fn plan_journal(&self, writes: Vec<PackedWrite>) -> Vec<AnyOp> {
        let journal = Uuid(self.dice.id());
        let act = |action| AnyOp::from(Op::Journal { journal, action });
        let mut requests = vec![act(JournalAction::Open { claim: 0, adopt: false, directory: String::new() })];
        requests.extend(writes.iter().map(|write| act(JournalAction::Lease { ino: write.ino })));
        if self.dice.chance(400) {
            requests.push(act(JournalAction::Report { kept: KeptBack::default(), is_stalled: true }));
        }
        for (sequence, write) in (1..).zip(writes) {
            let change = if self.dice.chance(150) {
                ExtendedChange::Truncate { ino: write.ino }
            } else {
                ExtendedChange::WritePacked(write)
            };
            requests.push(ExtendedOp::Apply { journal, sequence, change }.into());
        }
        requests.push(act(JournalAction::Close));
        requests
    }

    fn upload_pack(&mut self, region: usize, id: SliceId, content: Vec<SliceId>) -> Slice {
        let NewSlice { size, checksums, .. } = self.upload_pages(region, id, 0, content);
        Slice { id, size, checksums }
    }
}
