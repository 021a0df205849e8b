//! Reads a tail that this cluster leaves, and makes the records of its part of the loss manifest (law 22).

use super::{changes, older};
use crate::machine::history;
use crate::machine::losses::PAGE_BYTES;
use crate::machine::proposal::Proposal;
use farshore_meta::ReverseReplay;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::loss::{LossRecord, LostTail};
use farshore_types::{LogIndex, SharedEntry};

/// Most entries that a recorder asks for at once.
const ENTRIES_MAX: u64 = 64;

/// Builds the records of one tail. The caller passes it the entries that [`Recorder::wants`] names, and then calls [`Recorder::last_records`].
pub struct Recorder {
    tail: LostTail,
    retrace: ReverseReplay,
    /// Whether an entry or its before-images could not be read.
    is_cut: bool,
    /// The volume's version, which decides which records may be stored (law 4).
    version: u32,
}

impl Recorder {
    /// Starts recording the entries above `after`. `heard` is the highest index that the last entry's primary reported as committed.
    pub fn new(kv: &dyn KvRead, after: LogIndex, heard: Option<LogIndex>) -> Result<Recorder, StorageError> {
        let header = farshore_meta::header(kv)?;
        let (retrace, through) = (ReverseReplay::new(&header), header.index);
        let roster = crate::machine::role::roster(kv)?;
        // An older copy has lost at least one entry of some zone. Without a mirror, no cluster can list it.
        let has_forgotten = roster.len() == 1 && header.zone().is_first() && history::halted(kv)?.is_some();
        let heard = heard.unwrap_or_default().max(if has_forgotten { through.next() } else { through });
        let tail = LostTail { lineage: header.lineage, after, through, read_after: through, heard, files: 0, roster };
        Ok(Recorder { tail, retrace, is_cut: false, version: header.version })
    }

    /// The entries that the recorder needs next: those above the first index, up to the second (inclusive). `None` at the end.
    pub fn wants(&self) -> Option<(LogIndex, LogIndex)> {
        let last = self.retrace.index();
        (!self.is_cut && last > self.tail.after)
            .then(|| (self.tail.after.max(LogIndex(last.0.saturating_sub(ENTRIES_MAX))), last))
    }

    /// Takes the wanted entries, or a suffix of them, in ascending order. If `entries` is empty, the rest of the tail counts as unread.
    pub fn read(&mut self, kv: &dyn KvRead, entries: &[SharedEntry]) -> Result<Vec<LossRecord>, StorageError> {
        let mut records = vec![];
        self.is_cut = entries.is_empty();
        for entry in entries.iter().rev() {
            let index = self.retrace.index();
            let Some(found) = self.retrace.pass(kv, entry)? else {
                self.is_cut = true;
                break;
            };
            records.extend(found);
            records.extend(changes::of(kv, index, entry)?.map(LossRecord::Change));
        }
        for record in &mut records {
            if let LossRecord::Chunk(chunk) = record {
                older::add_older(kv, &mut chunk.extents)?;
            }
        }
        Ok(records)
    }

    /// The records that follow those of the entries.
    pub fn last_records(&mut self, kv: &dyn KvRead) -> Result<Vec<LossRecord>, StorageError> {
        let mut records = [self.retrace.junctions(kv)?, self.retrace.staged(kv)?].concat();
        records.push(LossRecord::Tail(self.finish()));
        Ok(records)
    }

    /// The last record.
    pub fn finish(&self) -> LostTail {
        LostTail { read_after: self.retrace.index(), files: self.retrace.files(), ..self.tail.clone() }
    }

    /// The entries that store these records.
    pub fn proposals(&self, records: Vec<LossRecord>) -> Vec<Proposal> {
        let (mut pages, mut page, mut bytes) = (vec![], vec![], 0);
        for record in records.into_iter().filter(|record| record.since() <= self.version) {
            bytes += farshore_wire::encode(&record).len();
            page.push(record);
            if bytes >= PAGE_BYTES {
                pages.push(std::mem::take(&mut page));
                bytes = 0;
            }
        }
        pages.extend(Some(page).filter(|page| !page.is_empty()));
        let end = (self.tail.lineage.rank(), self.tail.through);
        pages.into_iter().map(|records| Proposal::Losses { end, records }).collect()
    }
}
