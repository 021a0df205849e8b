//! Random histories of mostly valid operations. Random numbers select inodes and names modulo their count.

use super::*;
use farshore_meta::{CROWDED, Event};
use proptest::prelude::*;

#[derive(Clone, Debug)]
pub enum Step {
    Op(bool, RandomOp),
    Batch(Vec<(bool, RandomOp)>),
    Control(u8),
    /// Raises the volume from the first version to the newest.
    Raise,
}

#[derive(Clone, Debug)]
pub struct RandomOp {
    pub verb: u8,
    /// Select inodes, names and sizes, depending on the verb.
    pub a: u64,
    pub b: u64,
    pub c: u64,
    pub d: u64,
}

pub const NAMES: [&str; 6] = ["a", "b", "c", "d", "e", "f"];
/// Random writes begin in one of two ranges of this many bytes: at the start of a file, and around the first border of chunks.
pub const SPAN: u64 = 48;
const LONGEST_MERGED: u32 = 4096;

pub fn random_op() -> impl Strategy<Value = RandomOp> {
    (any::<u8>(), any::<u64>(), any::<u64>(), any::<u64>(), any::<u64>()).prop_map(|(verb, a, b, c, d)| RandomOp {
        verb,
        a,
        b,
        c,
        d,
    })
}

/// Whether a request is Bob's. Alice sends more of them.
fn by_bob() -> impl Strategy<Value = bool> {
    prop::bool::weighted(0.3)
}

pub fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        12 => (by_bob(), random_op()).prop_map(|(bob, op)| Step::Op(bob, op)),
        3 => prop::collection::vec((by_bob(), random_op()), 1..8).prop_map(Step::Batch),
        3 => any::<u8>().prop_map(Step::Control),
        2 => Just(Step::Raise),
    ]
}

fn pick<T: Copy>(from: &[T], by: u64) -> T {
    from[(by % from.len() as u64) as usize]
}

/// A byte position near the start of a file or around the first border of chunks.
pub fn position(by: u64) -> u64 {
    if by.is_multiple_of(3) { CHUNK_SIZE - SPAN / 2 + by / 3 % SPAN } else { by / 3 % SPAN }
}

/// Splits a write into one slice for each chunk.
pub fn write_slices(first: SliceId, start: u64, length: u64) -> Vec<NewSlice> {
    let border = CHUNK_SIZE.clamp(start, start + length);
    let mut slices = Vec::new();
    for (from, to) in [(start, border), (border, start + length)] {
        if from < to {
            let id = SliceId(first.0 + slices.len() as u64);
            slices.push(slice(id, (from / CHUNK_SIZE) as u32, (from % CHUNK_SIZE) as u32, (to - from) as u32));
        }
    }
    slices
}

/// An operation on a few inodes (`1..=inos`) and names; `ids` is the next unused slice id of the session.
pub fn to_op(random: &RandomOp, inos: &[Ino], ids: &mut SliceId) -> Op {
    let &RandomOp { verb, a, b, c, d } = random;
    let (ino, other) = (pick(inos, a), pick(inos, b));
    // Half of all names lie in the root, so that many operations find what they name.
    let dir = if a.is_multiple_of(2) { Ino::ROOT } else { ino };
    // Content goes to few inodes, so that slices come to lie over each other.
    let file = pick(&inos[..inos.len().min(4)], a);
    let (name, new_name) = (pick(&NAMES, c), pick(&NAMES, d));
    match verb % 24 {
        0..4 => make(dir, name, NewNode::File),
        4..7 => make(dir, name, NewNode::Directory),
        7 => make(dir, name, pick::<fn() -> NewNode>(&[|| NewNode::Fifo, || NewNode::Symlink(b"t".to_vec())], d)()),
        8 => unlink(dir, name),
        9 => rmdir(dir, name),
        10 => rename(dir, name, other, new_name, RenameMode::Replace),
        11 => {
            rename(dir, name, other, new_name, pick(&[RenameMode::NoReplace, RenameMode::Exchange, RenameMode::Replace], a / 7))
        }
        12 => link(other, dir, name),
        13 => {
            let time = Timestamp { secs: d as i64 % 1000, nanos: 5 };
            let mtime = pick(&[None, Some(TimeChange::Now), Some(TimeChange::At(time))], b);
            Op::SetAttr { ino, mode: c.is_multiple_of(2).then_some(b as u16), uid: Some(d as u32), gid: None, atime: None, mtime }
        }
        14 if c.is_multiple_of(3) => Op::Extend { ino: file, size: position(b) },
        14 => Op::Truncate { ino: file, size: position(b) },
        15..19 => {
            let slices = write_slices(*ids, position(b), 1 + c % 60);
            ids.0 += slices.len() as u64;
            commit(file, slices)
        }
        19 => make_as(dir, name, NewNode::Directory, None, !b.is_multiple_of(4)),
        20 => make_as(dir, name, NewNode::File, None, false),
        21 if d.is_multiple_of(2) => take(dir, name),
        21 => recall(dir, name),
        22 if d.is_multiple_of(2) => Op::AllocInos { count: 1 + (c % 9) as u32 },
        22 => Op::ReleaseLeases { dirs: vec![ino, other] },
        _ if d.is_multiple_of(2) => Op::CloseSlices { below: SliceId(c % (ids.0 + 1)) },
        _ => Op::AllocSlices { count: 1 + (c % 9) as u32 },
    }
}

/// The version of a file; `None` for other inodes.
pub fn version_of<S: Store>(h: &History<S>, ino: Ino) -> Option<LogIndex> {
    match h.query(Query::GetAttr { ino }) {
        Ok(QueryReply::Attr(attr)) if attr.kind == NodeKind::File => Some(attr.version),
        _ => None,
    }
}

/// Sometimes makes another operation on content of a random commit: one of staged data, written to the present version of the file
/// or to an earlier one; one of many slices; an append that takes in the newest slice; a merge of neighbours; or, from version 2
/// on, one that shares slices.
pub fn vary<S: Store>(h: &History<S>, random: &RandomOp, op: Op, ids: &mut SliceId) -> Op {
    let op = if h.header().version >= 2 { vary_space(random, op) } else { op };
    if let Op::SetAttr { ino, .. } | Op::Recall { dir: ino, .. } | Op::Rmdir { parent: ino, .. } = op
        && h.header().version >= 2
        && !(random.c / 7).is_multiple_of(3)
    {
        return change_attributes(random, ino);
    }
    let op = if h.header().version >= 2 { vary_sharing(random, op) } else { op };
    let Op::CommitSlices { ino, slices, clear_set_id } = op else { return op };
    let Some(now) = version_of(h, ino) else { return Op::CommitSlices { ino, slices, clear_set_id } };
    let mut id = || {
        ids.0 += 1;
        SliceId(ids.0 - 1)
    };
    let (chunk, views) = (slices[0].chunk, h.slices(ino, slices[0].chunk));
    if (random.d / 8).is_multiple_of(4)
        && h.header().version >= 2
        && let Some(op) = share_instead(h, random, ino, &slices[0])
    {
        return op;
    }
    match random.d % 8 {
        0 => return Op::CommitStaged { ino, version: now, slices, clear_set_id },
        1 => return Op::CommitStaged { ino, version: LogIndex(now.0.saturating_sub(1)), slices, clear_set_id },
        2 | 3 => {
            return commit(ino, (0..CROWDED as u32 + 4).map(|n| slice(id(), chunk, slices[0].position / 2 + n, 1)).collect());
        }
        4 => {
            if let Some(ExtentView { ranges, slice: Slice { id: newest @ SliceId(1..), .. }, .. }) = views.last()
                // An append cannot take in a reference.
                && !h.rows(Space::Shared).iter().any(|(key, _)| key[0] == b'y')
                && let [range] = ranges.as_slice()
                && u64::from(range.end()) + 3 <= CHUNK_SIZE
            {
                return append(ino, slice(id(), chunk, range.position, range.length + 3), *newest);
            }
        }
        5 | 6 => {
            if let Some(of) = h.crowded().into_iter().find(|of| (of.ino, of.chunk) == (ino, chunk)) {
                let from = random.b as usize % views.len();
                let to = (from + random.c as usize % 20).min(views.len() - 1);
                // Like a client, this fills no long hole with data. The models keep every byte of data apart.
                if covered(&views[from..=to], 0).iter().all(|range| range.length <= LONGEST_MERGED) {
                    return Op::Merge(merge(&of, &views[from..=to], (random.a % 3) as u32, id()));
                }
            }
        }
        _ => {}
    }
    Op::CommitSlices { ino, slices, clear_set_id }
}

/// Sometimes punches instead of a write or a truncation, creates a file without a name, or lets a rename leave a whiteout.
fn vary_space(random: &RandomOp, op: Op) -> Op {
    let &RandomOp { b, c, d, .. } = random;
    match (op, d / 64 % 4) {
        (Op::Truncate { ino, .. } | Op::CommitSlices { ino, .. }, 0) => {
            let length = 1 + if c.is_multiple_of(4) { position(c / 4) } else { c / 4 % SPAN };
            Op::Punch { ino, offset: position(b), length, extend: (d / 256).is_multiple_of(4), clear_set_id: false }
        }
        (Op::Make { parent, node: NewNode::File, mode, uid, gid, .. }, 0) => Op::MakeUnnamed { parent, mode, uid, gid },
        (Op::Rename { parent, name, new_parent, new_name, mode }, 0) if mode != RenameMode::Exchange => {
            let mode = RenameMode::Whiteout { replace: mode == RenameMode::Replace, uid: 1, gid: 2 };
            Op::Rename { parent, name, new_parent, new_name, mode }
        }
        (op, _) => op,
    }
}

/// A change of an extended attribute or of the flags.
fn change_attributes(&RandomOp { b, c, d, .. }: &RandomOp, ino: Ino) -> Op {
    if b.is_multiple_of(3) {
        return Op::SetFlags { ino, flags: pick(&[InodeFlags::NONE, InodeFlags::IMMUTABLE, InodeFlags::APPEND_ONLY], b / 3) };
    }
    let acls = [xattr::ACCESS_ACL, xattr::DEFAULT_ACL];
    let name = pick(&[&b"user.a"[..], b"trusted.b", xattr::CAPABILITY, xattr::CAPABILITY, acls[0], acls[1]], c);
    let tags = [AclTag::Owner, AclTag::User(d as u32 % 3), AclTag::OwningGroup, AclTag::Mask, AclTag::Other];
    let acl = Acl::new(tags.map(|tag| (tag, d as u16 % 8))).unwrap();
    let value = if acls.contains(&name) { acl.to_bytes() } else { vec![d as u8; d as usize % 3] };
    let mode = pick(&[XattrMode::Set, XattrMode::Set, XattrMode::Create, XattrMode::Replace], b / 3);
    Op::SetXattr { ino, name: name.to_vec(), value: (!d.is_multiple_of(5)).then_some(value), mode, clear_set_gid: false }
}

/// Sometimes appends instead of a write, or asks about a lock instead of a write or a truncation.
fn vary_sharing(random: &RandomOp, op: Op) -> Op {
    let &RandomOp { a, b, c, d, .. } = random;
    match (op, d / 4096 % 8) {
        (Op::CommitSlices { ino, slices, clear_set_id }, 0 | 2 | 3) => Op::AppendSlices { ino, slices, clear_set_id },
        (Op::CommitSlices { ino, .. } | Op::Truncate { ino, .. }, 1) => {
            let (mode, start) = (pick(&[LockMode::Shared, LockMode::Exclusive], a / 8), b % 8);
            let lock = FileLock { family: LockFamily::Record, owner: c % 2, pid: 1, mode, start, end: start + c / 2 % 8 };
            Op::Lock { ino, lock, action: pick(&[LockAction::Try, LockAction::Wait, LockAction::Unlock], c / 16) }
        }
        (op, _) => op,
    }
}

/// Shares a part of a live slice where `new` would have been written, then a hole, and then the whole slice at the file's start.
fn share_instead<S: Store>(h: &History<S>, random: &RandomOp, ino: Ino, new: &NewSlice) -> Option<Op> {
    let kv = h.store.read().unwrap();
    let live: Vec<_> = farshore_meta::live_slices(&*kv, SliceId(0), None).unwrap().map(Result::unwrap).collect();
    let (id, record) = live.get(random.c as usize % live.len().max(1))?;
    let offset = (random.b % u64::from(record.size)) as u32;
    let part = SharedRange { chunk: new.chunk, ..shared(new.position, new.size.min(record.size - offset), *id, offset) };
    let ranges = [part, shared(offset % 40, 3, SliceId::HOLE, 0), shared(0, record.size, *id, 0)];
    Some(share(record.ino, ino, ranges[..=(random.a / 4 % 3) as usize].to_vec()))
}

/// Two sessions that work on few inodes and names. Bob's session ends and opens again at random.
pub struct Play<S> {
    pub history: History<S>,
    next_ids: [SliceId; 2],
    starts: [u16; 2],
    /// The newest inodes, and some that do not exist.
    inos: Vec<Ino>,
}

/// Inodes that operations choose from.
const MAX_INOS: usize = 10;

impl<S: Store> Play<S> {
    pub fn new(store: S) -> Self {
        let mut history = History::started(store);
        history.open(BOB);
        let next_ids = [history.alloc(ALICE, 3000), history.alloc(BOB, 3000)];
        Play { history, next_ids, starts: [1, 0], inos: vec![Ino(12345), Ino::ROOT] }
    }

    pub fn play(&mut self, step: &Step) -> Applied {
        let body = match step {
            Step::Op(bob, op) => SharedBody::Batch(vec![self.request(*bob, op)]),
            Step::Batch(ops) => SharedBody::Batch(ops.iter().map(|(bob, op)| self.request(*bob, op)).collect()),
            Step::Control(number) => self.control(*number),
            Step::Raise => SharedBody::Control(Control::Version(MACHINE_VERSION)),
        };
        let applied = self.history.apply(body.clone());
        if applied.changes.events.contains(&Event::SessionOpened(BOB)) {
            self.history.used.insert(BOB, 0);
        }
        if let SharedBody::Batch(requests) = body {
            requests.iter().zip(&applied.outcomes).for_each(|(request, outcome)| self.learn(request, outcome));
        }
        applied
    }

    fn learn(&mut self, request: &SessionRequest, outcome: &Outcome) {
        match outcome {
            Ok(Reply::Attr(attr))
                if matches!(request.op.basic(), Some(Op::Make { .. } | Op::MakeAs { .. } | Op::MakeUnnamed { .. })) =>
            {
                self.inos.truncate(MAX_INOS - 1);
                self.inos.insert(0, attr.ino);
            }
            Ok(Reply::Slices { first, .. }) => self.next_ids[usize::from(request.session == BOB)] = *first,
            // A request of a session that does not exist uses no sequence.
            Err(ErrorKind::SessionLost) => *self.history.used.entry(request.session).or_default() -= 1,
            _ => {}
        }
    }

    fn request(&mut self, bob: bool, op: &RandomOp) -> SessionRequest {
        let session = if bob { BOB } else { ALICE };
        let ids = &mut self.next_ids[usize::from(bob)];
        let random = op;
        let op = match to_op(random, &self.inos, ids) {
            // Commits with ids of an older slot may be refused, so the session mostly asks for new ids instead.
            Op::CommitSlices { .. } if ids.slot() != self.history.header().slot && !random.d.is_multiple_of(8) => {
                Op::AllocSlices { count: 3000 }
            }
            op => vary(&self.history, random, op, ids),
        };
        let used = self.history.used.get(&session).copied().unwrap_or_default();
        self.history.acknowledged = used.saturating_sub(9);
        self.history.request(session, op)
    }

    fn control(&mut self, number: u8) -> SharedBody {
        let region = RegionId(number / 16 % 2);
        let incarnation = Incarnation(u32::from(number / 32));
        SharedBody::Control(match number % 16 {
            0..4 => Control::OpenSession { session: BOB, info: info() },
            4 if number > 127 => Control::Expire { session: BOB },
            4 => Control::CloseSession { session: BOB },
            5 => Control::RosterAdd { cluster: EU },
            6 => Control::RosterRemove { cluster: EU },
            7 => Control::RosterNeedsSnapshot { cluster: EU, needs: number > 99 },
            8 => Control::ReplaceBucket { region, incarnation, bucket: Uuid([number; 16]), address: String::new() },
            9 | 10 => {
                let cluster = usize::from(number > 127);
                self.starts[cluster] += 1;
                return self.history.start_body(ClusterId(cluster as u8), self.starts[cluster]);
            }
            11 => Control::Tick(ControlTime(u64::from(number))),
            12 => Control::Format(volume()),
            13 => Control::Region(change_of_regions(number)),
            _ => Control::Purge { inos: self.inos.clone() },
        })
    }
}

/// A region joins or leaves.
fn change_of_regions(number: u8) -> RegionChange {
    let region = RegionId(2 + number / 64);
    match number / 16 % 4 {
        0 => RegionChange::Add {
            name: format!("r{number}"),
            nodes: if number > 127 { vec!["host:1".to_owned()] } else { vec![] },
            bucket: Uuid([number; 16]),
            address: String::new(),
            workers_from: vec![],
        },
        1 => RegionChange::Release { region },
        2 => RegionChange::Remove { region, horizon: LogIndex(u64::MAX) },
        _ => RegionChange::Sweep { region },
    }
}
