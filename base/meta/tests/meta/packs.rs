//! Packs and repacks, and the other changes of journals that came with version 3.

use crate::recount::assert_sound;
use crate::rewind::check_rewind;
use crate::sharing::FORMER_REFERENCES_MAX;
use crate::snapshots::{begin, find, finish_jobs, purge_all};
use crate::support::*;
use farshore_meta::kv::{Memory, Space, Store};
use farshore_meta::{WHOLE_SLICE, pack_page, packs_to_repack, reached_bytes, sparse_pack};
use farshore_mutate::hex;
use farshore_types::pack::{PackedWrite, Repack, SparsePack};
use farshore_types::quota::{QuotaChange, QuotaTarget};
use farshore_types::*;

const ID: Uuid = Uuid([4; 16]);
/// The length of each packed file.
const PART: u32 = 10;

fn of_journal(action: JournalAction) -> Op {
    Op::Journal { journal: ID, action }
}

fn range(position: u32, length: u32) -> ChunkRange {
    ChunkRange { position, length }
}

/// Alice's journal has leases on empty files in `/d`, and she has uploaded a pack for them.
struct Packing {
    h: History<Memory>,
    dir: Ino,
    files: Vec<Ino>,
    pack: Slice,
    applied: u64,
}

impl Packing {
    fn new(count: u32) -> Packing {
        Packing::on(History::newest(), count)
    }

    fn on(mut h: History<Memory>, count: u32) -> Packing {
        let dir = h.make(Ino::ROOT, "d", NewNode::Directory);
        h.op(of_journal(JournalAction::Open { claim: 1, adopt: false, directory: "j".to_owned() })).unwrap();
        let files: Vec<Ino> = (0..count).map(|number| h.make(dir, &number.to_string(), NewNode::File)).collect();
        files.iter().for_each(|ino| assert_eq!(h.op(of_journal(JournalAction::Lease { ino: *ino })).err(), None));
        let pack = Slice { id: h.alloc(ALICE, 1), size: count * PART, checksums: vec![7] };
        Packing { h, dir, files, pack, applied: 0 }
    }

    /// With all files written, and the journal closed.
    fn written(count: u32) -> Packing {
        Packing::new(count).filled()
    }

    fn filled(mut self) -> Packing {
        (0..self.files.len() as u32).for_each(|number| assert_eq!(self.step(ALICE, self.write(number)).err(), None));
        self.h.op(of_journal(JournalAction::Close)).unwrap();
        self
    }

    fn write(&self, number: u32) -> ExtendedChange {
        ExtendedChange::WritePacked(self.part(number))
    }

    fn part(&self, number: u32) -> PackedWrite {
        let (ino, pack) = (self.files[number as usize], self.pack.clone());
        PackedWrite { ino, pack, part: range(number * PART, PART), clear_set_id: false }
    }

    fn step(&mut self, session: SessionId, change: ExtendedChange) -> Outcome {
        let outcome =
            self.h.apply_op(session, ExtendedOp::Apply { journal: ID, sequence: self.applied + 1, change }).outcomes.remove(0);
        self.applied += u64::from(outcome.is_ok());
        outcome
    }

    /// Removes and purges files. Returns the slices that this drops.
    fn remove(&mut self, numbers: &[u32]) -> Vec<SliceId> {
        numbers.iter().for_each(|number| assert_eq!(self.h.op(unlink(self.dir, &number.to_string())).err(), None));
        purge_all(&mut self.h)
    }

    fn sparse(&self) -> Option<SparsePack> {
        sparse_pack(&*self.h.store.read().unwrap(), self.pack.id).unwrap()
    }

    /// The request for a repack, and the id of the new pack.
    fn repack(&mut self) -> (ExtendedOp, SliceId) {
        let (from, id) = (self.sparse().unwrap(), self.h.alloc(ALICE, 1));
        let to = Slice { id, size: from.pack.size - from.dead_bytes(), checksums: vec![8] };
        (ExtendedOp::Repack(Repack { from, to }), id)
    }

    /// The slice of a file's first extent, and its offset there.
    fn place(&self, ino: Ino) -> (SliceId, u32) {
        let view = self.h.slices(ino, 0).remove(0);
        (view.slice.id, view.offset)
    }

    /// Makes a file that has the part of another one so many times.
    fn share(&mut self, number: u32, times: u32) -> Result<Ino, ErrorKind> {
        let copy = self.h.make(Ino::ROOT, &format!("copy{}", self.h.header().index), NewNode::File);
        let ranges = (0..times).map(|at| shared(at * PART, PART, self.pack.id, number * PART)).collect();
        self.h.op(share(self.files[number as usize], copy, ranges)).map(|_| copy)
    }

    fn rows(&self) -> Vec<String> {
        let rows = self.h.rows(Space::Shared).into_iter().filter(|(key, _)| b"+-j".contains(&key[0]));
        rows.map(|(key, value)| format!("{} {}", hex(&key), hex(&value))).collect()
    }
}

#[test]
fn law_13_a_pack_lives_from_its_first_file_to_its_last() {
    let mut it = Packing::written(4);
    assert_eq!(it.files.iter().map(|ino| it.place(*ino)).collect::<Vec<_>>(), [0, 10, 20, 30].map(|at| (it.pack.id, at)));
    let attr = it.h.attr(it.files[1]);
    assert_eq!((attr.size, attr.holes, attr.flags), (PART.into(), 0, InodeFlags::PARTIAL_SLICES));
    let is_due = |it: &Packing| !packs_to_repack(&*it.h.store.read().unwrap(), None, 9).unwrap().is_empty();
    assert_eq!((it.sparse(), it.remove(&[0, 2]), is_due(&it)), (None, vec![], false));
    let page = pack_page(&*it.h.store.read().unwrap(), None).unwrap();
    assert_eq!((page.totals.packs, page.totals.bytes, page.totals.dead_bytes), (1, 40, 20));
    assert_eq!(page.sparse, [SparsePack { pack: it.pack.clone(), live: vec![range(10, 10), range(30, 10)] }]);
    assert_eq!((it.remove(&[3]), is_due(&it)), (vec![], true));
    assert_sound(&it.h.store);
    assert_eq!((it.remove(&[1]), it.rows()), (vec![it.pack.id], vec![]));
}

#[test]
fn law_10_a_write_to_a_pack_whose_block_may_be_gone_or_foreign_is_refused() {
    let after = |event: fn(&mut Packing) -> SessionId| {
        let mut it = Packing::new(2);
        it.step(ALICE, it.write(0)).unwrap();
        let session = event(&mut it);
        let refused = it.step(session, it.write(1)).unwrap_err();
        assert_eq!(it.h.attr(it.files[1]).size, 0);
        assert_sound(&it.h.store);
        refused
    };
    let dropped = |it: &mut Packing| it.step(ALICE, ExtendedChange::Truncate { ino: it.files[0] }).map(|_| ALICE).unwrap();
    assert_eq!(after(dropped), ErrorKind::SliceConflict);
    let adopted = |it: &mut Packing| {
        it.h.open(BOB);
        it.h.apply_op(BOB, of_journal(JournalAction::Open { claim: 2, adopt: true, directory: "j".to_owned() }));
        BOB
    };
    assert_eq!(after(adopted), ErrorKind::SliceConflict);
    let failed_over = |it: &mut Packing| {
        it.h.start(EU, 1);
        ALICE
    };
    assert_eq!(after(failed_over), ErrorKind::SliceOfOlderEpoch);
    let replaced = |it: &mut Packing| {
        let (region, incarnation, address) = (RegionId(0), Incarnation(1), "file:///new".to_owned());
        it.h.control(Control::ReplaceBucket { region, incarnation, bucket: Uuid([9; 16]), address }).map(|_| ALICE).unwrap()
    };
    assert_eq!(after(replaced), ErrorKind::SliceOfOlderEpoch);
}

#[test]
fn law_10_extended_changes_need_the_journal_its_order_and_an_unchanged_lease() {
    let mut it = Packing::new(2);
    it.h.open(BOB);
    assert_eq!(it.step(BOB, it.write(0)), Err(ErrorKind::NotPermitted));
    assert_eq!(it.h.op(ExtendedOp::Apply { journal: ID, sequence: 2, change: it.write(0) }), Err(ErrorKind::InvalidArgument));
    for (size, part) in [(20, range(0, 0)), (20, range(15, 6)), (20, range(u32::MAX, 2)), (BLOCK + 1, range(0, 1))] {
        let write = PackedWrite { ino: it.files[0], pack: Slice { size, ..it.pack.clone() }, part, clear_set_id: false };
        assert_eq!(it.step(ALICE, ExtendedChange::WritePacked(write)), Err(ErrorKind::InvalidArgument), "{part:?}");
    }
    it.h.op(of_journal(JournalAction::Report { kept: KeptBack::default(), is_stalled: true })).unwrap();
    it.h.apply_op(BOB, Op::Truncate { ino: it.files[0], size: 3 });
    for change in [it.write(0), ExtendedChange::Truncate { ino: it.files[0] }] {
        assert_eq!(it.step(ALICE, change), Err(ErrorKind::Changed));
    }
    assert_eq!((it.h.attr(it.files[0]).size, it.rows()), (3, vec![]));
}

#[test]
fn a_packed_write_that_a_quota_refuses_leaves_no_pack() {
    let mut h = History::newest();
    h.control(Control::Quota(QuotaChange::Set { target: QuotaTarget::Volume, bytes: Some(32 << 10), inodes: None })).unwrap();
    finish_jobs(&mut h);
    let mut it = Packing::on(h, 1);
    let pack = Slice { size: BLOCK, ..it.pack.clone() };
    let write = |ino, length| {
        ExtendedChange::WritePacked(PackedWrite { ino, pack: pack.clone(), part: range(0, length), clear_set_id: false })
    };
    assert_eq!((it.step(ALICE, write(it.files[0], 60 << 10)), it.rows()), (Err(ErrorKind::NoSpace), vec![]));
    it.step(ALICE, write(it.files[0], 8 << 10)).expect("only the file's own bytes count");
    assert_sound(&it.h.store);
}

#[test]
fn law_36_a_file_gives_no_access_to_the_other_bytes_of_its_pack() {
    let mut it = Packing::written(3);
    let copy = it.h.make(Ino::ROOT, "copy", NewNode::File);
    for (offset, length, is_own) in [(10, 10, true), (12, 3, true), (9, 2, false), (19, 2, false), (0, 10, false)] {
        let refused = it.h.op(share(it.files[1], copy, vec![shared(0, length, it.pack.id, offset)])).err();
        assert_eq!(refused, (!is_own).then_some(ErrorKind::Changed), "{length} bytes at {offset}");
    }
    let reached = |it: &Packing| {
        Vec::from_iter(
            reached_bytes(&*it.h.store.read().unwrap(), it.pack.id, it.dir, &WHOLE_SLICE)
                .unwrap()
                .into_iter()
                .map(|(_, bytes)| bytes),
        )
    };
    assert_eq!(reached(&it), [WHOLE_SLICE]);
    it.h.op(rename(it.dir, "0", Ino::ROOT, "0", RenameMode::Replace)).unwrap();
    assert_eq!(reached(&it), [10..20, 20..30]);
    it.h.op(Op::Truncate { ino: it.files[0], size: 0 }).unwrap();
    assert_eq!(reached(&it), [10..20, 20..30], "dead bytes may have been anybody's");
}

#[test]
fn the_former_limit_on_references_counts_for_each_file_of_a_pack() {
    let mut it = Packing::on(History::of_version(3), 2).filled();
    for _ in 0..FORMER_REFERENCES_MAX / 255 {
        it.share(0, 255).unwrap();
    }
    it.share(0, FORMER_REFERENCES_MAX % 255 - 1).unwrap();
    assert_eq!(it.share(0, 1), Err(ErrorKind::TooManyLinks));
    it.share(1, 255).unwrap();
    it.h.raise();
    it.share(0, 1).unwrap();
}

#[test]
fn law_32_a_repack_keeps_the_files_as_they_are_and_records_their_sources() {
    let mut it = Packing::written(5);
    it.remove(&[0]);
    let (outdated, _) = it.repack();
    it.remove(&[3]);
    assert_eq!(it.h.op(outdated), Err(ErrorKind::Changed));
    let ((repack, new), left) = (it.repack(), [1, 2, 4].map(|number| it.files[number]));
    let grant = Grant { access: Access::ReadWrite, root: it.dir, background_jobs: true, is_operator: false };
    let token =
        Token { id: TokenId([1; 8]), hash: [1; 32], name: "n".into(), grant, subdir: "/d".into(), from: vec![], expires: None };
    it.h.control(Control::AddToken(token.clone())).unwrap();
    it.h.control(Control::OpenSessionBy { session: BOB, info: info(), token: token.id }).unwrap();
    assert_eq!(it.h.apply_op(BOB, repack.clone()).outcomes, [Err(ErrorKind::Denied)]);

    let before = left.map(|ino| it.h.attr(ino));
    let changes = it.h.apply_op(ALICE, repack).changes;
    assert_eq!((changes.added[0].id, changes.added[0].size, changes.dropped[0].id), (new, 30, it.pack.id));
    assert_eq!((left.map(|ino| it.h.attr(ino)), left.map(|ino| it.place(ino))), (before, [0, 10, 20].map(|at| (new, at))));
    let Ok(QueryReply::Sources(Some(sources))) = it.h.query(Query::Sources { ino: left[2], slice: new, added: None }) else {
        panic!()
    };
    let pieces = [(0, 20, 10), (20, 10, 40)].map(|(at, length, from)| CopiedPiece { at, length, from: Some((0, from)) });
    assert_eq!((&sources.slices[0].slice, &sources.pieces[..]), (&it.pack, &pieces[..]));
    assert_sound(&it.h.store);
}

#[test]
fn law_27_a_job_moves_the_references_that_exceed_an_entry_and_ends_if_the_new_pack_is_dropped() {
    for is_dropped in [false, true] {
        let mut it = Packing::written(2);
        let copies = [255, 255].map(|times| it.share(1, times).unwrap());
        it.remove(&[0]);
        let (repack, new) = it.repack();
        it.h.op(repack).unwrap();
        assert_eq!((copies.map(|ino| it.place(ino)), it.sparse()), ([(new, 0), (it.pack.id, 10)], None));
        assert_sound(&it.h.store);
        for ino in [it.files[1], copies[0]].into_iter().filter(|_| is_dropped) {
            it.h.op(Op::Truncate { ino, size: 0 }).unwrap();
        }
        finish_jobs(&mut it.h);
        assert_eq!(it.place(copies[1]), if is_dropped { (it.pack.id, 10) } else { (new, 0) });
        assert_eq!((it.sparse().is_some(), it.rows().len()), (is_dropped, 1));
    }
}

#[test]
fn a_snapshot_that_is_being_taken_keeps_the_old_pack_until_the_next_repack() {
    let mut it = Packing::written(3);
    it.remove(&[0]);
    begin(&mut it.h, "s", "/d");
    it.remove(&[1]);
    let (repack, _) = it.repack();
    assert_eq!(it.h.apply_op(ALICE, repack).changes.dropped, []);
    finish_jobs(&mut it.h);
    purge_all(&mut it.h);
    let top = [".snapshots", "s", "d"].iter().fold(Ino::ROOT, |parent, name| find(&it.h, parent, name).unwrap());
    let kept = ["1", "2"].map(|name| find(&it.h, top, name).unwrap());
    assert_eq!(kept.map(|ino| it.place(ino)), [10, 20].map(|at| (it.pack.id, at)));
    let (repack, new) = it.repack();
    assert_eq!(it.h.apply_op(ALICE, repack).changes.dropped.len(), 1);
    assert_eq!(kept.map(|ino| it.place(ino)), [0, 10].map(|at| (new, at)));
    assert_sound(&it.h.store);
    (3..it.h.log.len()).for_each(|at| drop(check_rewind(Memory::new(), &it.h.log, at)));
}

#[test]
fn law_26_packs_have_golden_bytes() {
    let mut it = Packing::written(3);
    [255, 255].into_iter().for_each(|times| assert!(it.share(1, times).is_ok()));
    it.remove(&[0, 2]);
    let ((repack, _), id) = (it.repack(), hex(&ID.0));
    let apply = |change| ExtendedOp::Apply { journal: ID, sequence: 5, change };
    for (op, golden) in [
        (apply(ExtendedChange::Truncate { ino: Ino(3) }), format!("00{id}050003")),
        (apply(it.write(1)), format!("00{id}050104011e01070a0a00")),
        (ExtendedOp::LeaseAhead { journal: ID, ino: Ino(3) }, format!("02{id}03")),
        (ExtendedOp::WritePacked(it.part(1)), "0304011e01070a0a00".to_owned()),
        (repack.clone(), "01011e0107010a0a020a0108".to_owned()),
    ] {
        let mut old = History::in_memory();
        let body = SharedBody::Batch(vec![SessionRequest { at: Some(LogTime(9)), ..old.request(ALICE, op) }]);
        let bytes = postcard::to_stdvec(&body).unwrap();
        assert_eq!(hex(&bytes), format!("0001{}010001020109{golden}", hex(&ALICE.0)));
        assert_eq!(postcard::from_bytes(&bytes), Ok(body.clone()));
        old.control(Control::Version(2)).unwrap();
        assert_eq!(old.apply(body).outcomes, [Err(ErrorKind::Unsupported)]);
    }
    assert_eq!(hex(&postcard::to_stdvec(&(Setting::Packing(true), JobId::Repack(SliceId(1)))).unwrap()), "02010701");
    it.h.op(repack).unwrap();
    let old = format!("2b0101 1001{}1e0c0a0000000a000000ff000000", hex(&ALICE.0));
    assert_eq!(it.rows(), [&old, "2b0102 10000a0c000000000a00000000010000", "2d0101 101a", "6a0a0101 1002010a0a"]);
}

#[test]
fn a_session_writes_the_parts_of_its_pack_in_any_order_without_a_journal() {
    let mut it = Packing::new(3);
    it.h.op(of_journal(JournalAction::Close)).unwrap();
    it.h.op(Op::SetFlags { ino: it.files[0], flags: InodeFlags::IMMUTABLE }).unwrap();
    let refusals = [0, 2, 1].map(|number| it.h.op(ExtendedOp::WritePacked(it.part(number))).err());
    assert_eq!(refusals, [Some(ErrorKind::Protected), None, None]);
    assert_eq!(it.sparse().unwrap().live, [range(PART, 2 * PART)]);
    let cut = it.h.op(Op::Truncate { ino: it.files[1], size: 1 });
    assert_eq!(it.h.op(ExtendedOp::WritePacked(it.part(1))), cut, "a repeat changes nothing");
    assert_eq!(it.remove(&[1, 2]), [it.pack.id]);
}
