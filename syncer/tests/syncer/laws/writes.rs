//! The primary's writes: real entries that add and drop slices.

use super::cluster::{BLOCK_SIZE, region_of};
use super::{Broken, REGIONS, Step, World, demand, fourth};
use farshore_syncer::LocalOutcome;
use farshore_syncer::plant::{self, Plant};
use farshore_types::*;
use std::collections::BTreeMap;

impl World {
    fn entry(&self, body: SharedBody) -> SharedEntry {
        let epoch = self.c[self.primary].lineage().head_id();
        SharedEntry { epoch, time: LogTime(self.now), body }
    }

    /// Returns what the entry did to the fourth region's ledger.
    pub(super) fn write(&mut self, body: SharedBody) -> Option<LocalOutcome> {
        let entry = self.entry(body);
        let (applied, outcome) = self.c[self.primary].apply(&entry, self.now);
        for outcome in &applied.outcomes {
            assert!(outcome.is_ok(), "the world writes only what is sound: {outcome:?} for {entry:?}");
        }
        outcome
    }

    pub(super) fn format(&mut self) {
        let clusters = (0..REGIONS as u8)
            .map(|id| RegionRecord::first(RegionId(id), &format!("r{id}"), Some(ClusterId(id)), Uuid([id; 16])));
        let fourth = self.fourth.as_ref().map(|_| fourth::record());
        self.write(SharedBody::Control(Control::Format(VolumeRecord {
            name: "world".into(),
            uuid: Uuid([9; 16]),
            group: GroupId(1),
            block_size: BLOCK_SIZE,
            compression: Compression::None,
            encrypted: false,
            trash_days: 0,
            revision: 0,
            regions: clusters.chain(fourth).collect(),
        })));
    }

    /// Starts an epoch with a new slot. No rewind resets the counter of slots (law 7).
    pub(super) fn start_epoch(&mut self, k: usize) -> Step {
        self.primary = k;
        self.sessions.clear();
        self.uploaded.clear();
        let header = self.c[k].header();
        let shared = header.lineage.0.iter().filter(|epoch| epoch.id.cluster == self.c[k].id).count() as u16;
        let start = if plant::is(Plant::SlotInSharedState) { shared } else { self.c[k].starts };
        let slot = Slot::of(self.c[k].id, start).expect("a world has few starts");
        self.c[k].heard += 1;
        self.c[k].starts += 1;
        let id = EpochId { number: self.c[k].heard, cluster: self.c[k].id };
        // It counts no failover, because an open loss manifest would keep the orphans whose collection this world checks.
        let epoch = Epoch { id, parent: header.lineage.head_id(), start: header.index, chain: header.chain, ..Epoch::default() };
        let entry = SharedEntry { epoch: id, time: LogTime(self.now), body: SharedBody::Control(Control::Start { epoch, slot }) };
        demand(farshore_meta::admissible(&header, &entry).is_ok(), 8, || format!("cluster {k} cannot start {id}"))?;
        self.c[k].apply(&entry, self.now);
        self.c[k].target = self.c[k].lineage();
        Ok(())
    }

    /// The present epoch's session that writes to this bucket. Opens it on first use.
    pub(super) fn session(&mut self, bucket: BucketId) -> SessionId {
        if let Some((session, _)) = self.sessions.get(&bucket) {
            return *session;
        }
        // The record learns of a new bucket before anybody writes there, and again after a promotion has lost that entry.
        let BucketId { region, incarnation } = bucket;
        let volume = self.c[self.primary].read(|kv| farshore_meta::volume(kv).unwrap().unwrap());
        if volume.region_by_id(region).unwrap().incarnation < incarnation {
            let (bucket, address) = (Uuid([incarnation.0 as u8; 16]), String::new());
            self.write(SharedBody::Control(Control::ReplaceBucket { region, incarnation, bucket, address }));
        }
        let mut bytes = [0; 16];
        bytes[..8].copy_from_slice(&self.r.next().to_be_bytes());
        bytes[8..].copy_from_slice(&self.r.next().to_be_bytes());
        let session = SessionId(bytes);
        let info = SessionInfo { host: "h".into(), mount: String::new(), options: String::new(), bucket: Some(bucket) };
        self.write(SharedBody::Control(Control::OpenSession { session, info }));
        self.sessions.insert(bucket, (session, 0));
        session
    }

    pub(super) fn requests(&mut self, bucket: BucketId, ops: Vec<Op>) {
        let session = self.session(bucket);
        let last = &mut self.sessions.get_mut(&bucket).unwrap().1;
        let requests = ops
            .into_iter()
            .map(|op| {
                *last += 1;
                SessionRequest { session, sequence: Sequence(*last), acknowledged: Sequence(*last - 1), at: None, op: op.into() }
            })
            .collect();
        self.write(SharedBody::Batch(requests));
    }

    /// Adds a slice of one to three blocks, to a new file or over an old one. In the second case the same entry drops the old
    /// slices.
    pub(super) fn add(&mut self) -> Step {
        let k = self.primary;
        let regions = REGIONS + usize::from(self.fourth.is_some());
        let region = if self.r.chance(30) { self.r.below(regions) } else { k };
        if !self.c[k].up || self.wiped.contains(&region) {
            return Ok(());
        }
        let bucket = self.c.get(region).map_or(fourth::BUCKET, |cluster| cluster.bucket());
        self.session(bucket);
        if self.merges && self.r.chance(60) {
            return self.write_small(region, bucket);
        }
        let over = if self.r.chance(20) { self.file_of_some_slice(true) } else { None };
        let size = 1 + self.r.below(3 * BLOCK_SIZE as usize) as u32;
        let size = if over.is_some() { 3 * BLOCK_SIZE } else { size };
        let slice = self.upload(region, 0, size)?;
        let (id, (new, make)) = (slice.id, self.new_file());
        let ino = over.unwrap_or(new);
        let mut ops = Vec::new();
        if over.is_none() {
            ops.push(make);
        }
        ops.push(Op::AllocSlices { count: 1 });
        ops.push(Op::CommitSlices { ino, slices: vec![slice], clear_set_id: false });
        self.requests(bucket, ops);
        let own = &self.c[k].log.last().unwrap().changes.added;
        assert!(own.iter().any(|slice| slice.id == id && slice.origin == Some(bucket)), "the entry added what it was made for");
        Ok(())
    }

    /// Uploads a slice to a region's bucket, before its metadata is committed. Its id is the `nth` that the primary issues next.
    pub(super) fn upload(&mut self, region: usize, nth: u64, size: u32) -> Result<NewSlice, Broken> {
        let header = self.c[self.primary].header();
        let counter = header.next_slice + nth;
        let id = SliceId(header.slot.id(counter));
        // Without slots the counter alone would be the id.
        let name = if plant::is(Plant::NoSlots) { counter } else { id.0 };
        demand(self.issued.insert(name), 7, || format!("slice {name} names two contents"))?;
        let blocks: Vec<BlockKey> = blocks_of(id, size, BLOCK_SIZE).collect();
        let checksums: Vec<u32> = blocks.iter().map(|_| self.r.next() as u32).collect();
        for (block, crc) in blocks.iter().zip(&checksums) {
            self.bucket[region].insert(*block);
            self.crc.insert(*block, *crc);
        }
        Ok(NewSlice { chunk: 0, position: 0, id, size, checksums })
    }

    /// The next inode, and the request that makes a file of it.
    pub(super) fn new_file(&mut self) -> (Ino, Op) {
        let header = self.c[self.primary].header();
        self.names += 1;
        let name = format!("f{}", self.names).into_bytes();
        let make = Op::Make { parent: Ino::ROOT, name, node: NewNode::File, mode: 0o600, uid: 0, gid: 0 };
        (Ino(header.slot.id(header.next_ino)), make)
    }

    /// A file with a live slice. With `linked`, one that still has its name.
    fn file_of_some_slice(&mut self, linked: bool) -> Option<Ino> {
        let (live, orphans) = self.c[self.primary].read(|kv| {
            let live: Vec<Ino> =
                farshore_meta::live_slices(kv, SliceId(0), None).unwrap().map(|row| row.unwrap().1.ino).collect();
            (live, farshore_meta::orphans(kv, None, usize::MAX).unwrap())
        });
        let files: Vec<Ino> = live.into_iter().filter(|ino| !linked || !orphans.contains(ino)).collect();
        self.r.pick(&files)
    }

    /// Drops all slices of a file by a purge, by a truncation, or by an unlink that a purge follows.
    pub(super) fn drop_some(&mut self) -> Step {
        if !self.c[self.primary].up {
            return Ok(());
        }
        let Some(ino) = self.file_of_some_slice(false) else { return Ok(()) };
        let orphan = self.c[self.primary].read(|kv| farshore_meta::orphans(kv, None, usize::MAX).unwrap().contains(&ino));
        let home = BucketId { region: region_of(ClusterId(self.primary as u8)), incarnation: Incarnation(0) };
        if !orphan && self.r.chance(50) {
            self.requests(home, vec![Op::Truncate { ino, size: 0 }]);
        } else {
            if !orphan {
                let names = self.names_of_files();
                self.requests(home, vec![Op::Unlink { parent: Ino::ROOT, name: names[&ino].clone() }]);
            }
            // A rewind may end between the unlink and the purge.
            if orphan || self.r.chance(70) {
                self.write(SharedBody::Control(Control::Purge { inos: vec![ino] }));
            }
        }
        Ok(())
    }

    fn names_of_files(&self) -> BTreeMap<Ino, Vec<u8>> {
        self.c[self.primary].read(|kv| {
            let all = Query::ReadDir { ino: Ino::ROOT, after: None, limit: 4096 };
            match farshore_meta::query(kv, &all).unwrap().unwrap() {
                QueryReply::Entries { entries, more } => {
                    assert!(!more);
                    entries.into_iter().map(|entry| (entry.attr.ino, entry.name)).collect()
                }
                other => panic!("a directory was asked for, not {other:?}"),
            }
        })
    }
}
