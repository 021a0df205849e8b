//! Clients that write files into packs, and repack them. The requests for one pack are spread over several entries, so purges, repacks and
//! handovers come between them.

use super::Checked;
use super::upkeep::PAGE;
use super::world::{BLOCK_SIZE, World};
use farshore_meta::kv::KvRead;
use farshore_types::pack::{PackedWrite, Repack};
use farshore_types::{AnyOp, ChunkRange, ExtendedChange, ExtendedOp, Ino, JournalAction, NewSlice, Op, Slice, SliceId, Uuid};

impl World {
    /// Uploads a pack, and returns the requests that commit it: a repack, or a journal that writes a page to some of these files.
    pub fn plan_pack(&mut self, region: usize, kv: &dyn KvRead, files: &[Ino], id: SliceId) -> Checked<Vec<AnyOp>> {
        let mut sparse = farshore_meta::pack_page(kv, None)?.sparse;
        if !sparse.is_empty() && self.dice.chance(600) {
            let from = sparse.swap_remove(self.dice.below(sparse.len() as u64) as usize);
            let pages = from.live.iter().flat_map(|range| range.position / PAGE..range.end() / PAGE);
            let content = pages.map(|page| self.contents[&from.pack.id][page as usize]).collect();
            return Ok(vec![ExtendedOp::Repack(Repack { from, to: self.upload_pack(region, id, content) }).into()]);
        }
        let (journal, pack) = (Uuid(self.dice.id()), self.upload_pack(region, id, vec![id; (BLOCK_SIZE / PAGE) as usize]));
        let act = |action| AnyOp::from(Op::Journal { journal, action });
        let mut requests = vec![act(JournalAction::Open { claim: 0, adopt: false, directory: String::new() })];
        for page in 0..self.dice.between(2, 3) {
            let Some(ino) = self.dice.pick(files) else { break };
            let part = ChunkRange { position: page as u32 * PAGE, length: PAGE };
            let write = ExtendedChange::WritePacked(PackedWrite { ino, pack: pack.clone(), part, clear_set_id: false });
            let change = if self.dice.chance(150) { ExtendedChange::Truncate { ino } } else { write };
            requests
                .extend([act(JournalAction::Lease { ino }), ExtendedOp::Apply { journal, sequence: page + 1, change }.into()]);
        }
        requests.push(act(JournalAction::Close));
        Ok(requests)
    }

    fn upload_pack(&mut self, region: usize, id: SliceId, content: Vec<SliceId>) -> Slice {
        let NewSlice { size, checksums, .. } = self.upload_pages(region, id, 0, content);
        Slice { id, size, checksums }
    }
}
