//! One client in each region. It sends all its unanswered requests again with each new one, and follows to another primary if that has
//! all that the client has seen (laws 9, 10). Clients share a few names, so many of their operations fail.

use super::Checked;
use super::blocks::checksum;
use super::oracle::Entry;
use super::trees::{is_cloned, next_of_tree_clone};
use super::upkeep::PAGE;
use super::world::{BLOCK_SIZE, REGIONS, World};
use farshore_meta::kv::KvRead;
use farshore_types::{
    AnyOp, BucketId, CloneAction, CloneProgress, Cloner, Control, ErrorKind, FileLock, Incarnation, Ino, InodeFlags, LockAction,
    LockFamily, NewNode, NewSlice, Op, Outcome, Query, QueryReply, RegionId, RenameMode, Reply, Sequence, SessionId, SessionInfo,
    SessionRequest, SharedBody, SliceId, blocks_of,
};
use std::collections::VecDeque;
use std::ops::Range;
use std::rc::Rc;

/// A client with so many unanswered requests makes no new one.
const UNANSWERED_MAX: usize = 4;
/// The names of files in a directory, and of directories in the root.
const NAMES: u64 = 3;

pub struct Client {
    session: SessionId,
    /// The newest entry that it knows of. It hears answers only from that epoch.
    seen: Rc<Entry>,
    answered: Sequence,
    /// The requests after `answered`.
    unanswered: VecDeque<AnyOp>,
    /// The next requests for a pack that it has uploaded.
    planned: VecDeque<AnyOp>,
    /// Its unused slice ids.
    ids: Range<u64>,
    /// A file whose lock it was given, and has not begun to release.
    locked: Option<Ino>,
    /// A file without a name that it has open, and has not begun to link.
    unnamed: Option<Ino>,
    /// The last answer about its clone, unless it has acted on that.
    cloning: Option<CloneProgress>,
}

impl World {
    /// Some clients speak to this primary, which makes one entry of their requests.
    pub fn serve(&mut self, at: usize, kv: &dyn KvRead) -> Checked {
        let mut requests = vec![];
        for region in 0..REGIONS {
            if self.reaches(region, at) && self.dice.chance(400) {
                match self.clients[region].take() {
                    Some(client) => self.clients[region] = self.converse((region, at), kv, client, &mut requests)?,
                    None => self.open_session(region, at),
                }
            }
        }
        if !requests.is_empty() {
            self.propose_shared(at, SharedBody::Batch(requests));
        }
        Ok(())
    }

    /// Turns the trash on, and lets all but the newest entry expire, because a world is shorter than an hour.
    fn keep_trash(&mut self, at: usize, kv: &dyn KvRead) -> Checked {
        if farshore_meta::volume(kv)?.is_some_and(|volume| volume.trash_days == 0) {
            self.propose_control(at, Control::TrashDays(1));
        }
        if let [.., older, _] = farshore_meta::trash_page(kv, Default::default(), usize::MAX)?.entries.as_slice() {
            self.report.events.extend(["trash expires"]);
            self.propose_control(at, Control::ExpireTrash { through: older.removed });
        }
        Ok(())
    }

    /// The primary frees unlinked files, and ends a session whose client is gone, or has moved on to a newer epoch.
    pub fn clean_up(&mut self, at: usize, kv: &dyn KvRead) -> Checked {
        let mut inos = vec![];
        for ino in farshore_meta::orphans(kv, None, usize::MAX)? {
            let is_open = self.clients.iter().flatten().any(|client| client.unnamed == Some(ino));
            if !is_open && !farshore_meta::awaits_its_creator(kv, ino)? {
                inos.push(ino);
            }
        }
        if !inos.is_empty() {
            self.propose_control(at, Control::Purge { inos });
        }
        if self.is_mixed
            && let Some(from) = farshore_meta::next_job(kv, None)?
        {
            self.propose_control(at, Control::RunJobs { from });
        }
        if self.is_mixed {
            self.keep_trash(at, kv)?;
        }
        let mut silent = farshore_meta::session_ids(kv)?;
        let rank = self.clusters[at].head().rank;
        silent
            .retain(|session| self.clients.iter().flatten().all(|client| client.session != *session || client.seen.rank > rank));
        if let Some(session) = self.dice.pick(&silent) {
            self.propose_control(at, Control::Expire { session });
        }
        Ok(())
    }

    /// Gives clients the outcomes of an entry, unless the answer is lost.
    pub fn answer(&mut self, entry: &Rc<Entry>, body: &SharedBody, outcomes: &[Outcome]) {
        // The second copy of an opening must not start the session's sequences again.
        if let SharedBody::Control(Control::OpenSession { session, info: SessionInfo { bucket: Some(bucket), .. } }) = body
            && self.oracle.opened.insert(*session)
        {
            let (session, seen) = (*session, entry.clone());
            let client = Client {
                session,
                seen,
                answered: Sequence(0),
                unanswered: VecDeque::new(),
                planned: VecDeque::new(),
                ids: 0..0,
                locked: None,
                unnamed: None,
                cloning: None,
            };
            self.clients[usize::from(bucket.region.0)].get_or_insert(client);
        }
        let SharedBody::Batch(requests) = body else { return };
        for region in 0..REGIONS {
            if self.reaches(region, entry.author()) && self.dice.chance(750) {
                requests.iter().zip(outcomes).for_each(|(request, outcome)| self.hear(region, entry, request, outcome));
            }
        }
    }

    fn hear(&mut self, region: usize, entry: &Rc<Entry>, request: &SessionRequest, outcome: &Outcome) {
        let Some(client) = &mut self.clients[region] else { return };
        if (request.session, request.sequence.0, entry.rank) != (client.session, client.answered.0 + 1, client.seen.rank) {
            return;
        }
        (client.answered, client.seen) = (request.sequence, entry.clone());
        client.unanswered.pop_front();
        let op = request.op.basic();
        if let (Some(Op::Lock { ino, .. }), Ok(Reply::Attr(_))) = (op, outcome)
            && !client.unanswered.iter().any(|op| matches!(op.basic(), Some(Op::Lock { .. })))
        {
            client.locked = Some(*ino);
        }
        if let (Some(Op::MakeUnnamed { .. }), Ok(Reply::Attr(attr))) = (op, outcome) {
            client.unnamed = Some(attr.ino);
        }
        match (op, outcome) {
            (_, Ok(Reply::Cloning(progress))) => client.cloning = Some(*progress),
            (Some(Op::CloneTree(_)), Ok(Reply::Attr(_))) => self.report.events.extend(["clone"]),
            _ => {}
        }
        match outcome {
            Ok(Reply::Slices { first, count }) => client.ids = first.0..first.0 + u64::from(*count),
            Ok(_) => {
                self.oracle.answered.insert((request.session, request.sequence));
            }
            Err(ErrorKind::SliceOfOlderEpoch) => client.ids = 0..0,
            Err(ErrorKind::SessionLost) => self.clients[region] = None,
            Err(_) => {}
        }
    }

    pub fn open_session(&mut self, region: usize, at: usize) {
        let bucket = Some(BucketId { region: RegionId(region as u8), incarnation: Incarnation(0) });
        let info = SessionInfo { host: format!("host-{region}"), mount: String::new(), options: String::new(), bucket };
        let session = SessionId(self.dice.id());
        self.propose_control(at, Control::OpenSession { session, info });
    }

    /// Adds the client's requests. Returns the client unless it has given up its session.
    fn converse(
        &mut self,
        (region, at): (usize, usize),
        kv: &dyn KvRead,
        mut client: Client,
        requests: &mut Vec<SessionRequest>,
    ) -> Checked<Option<Client>> {
        let (head, session) = (self.clusters[at].head(), client.session);
        if client.seen.rank > head.rank {
            return Ok(Some(client));
        }
        if !self.clusters[at].has(&client.seen) {
            self.report.note(region, "client is stale");
            return Ok(None);
        }
        if let Some(ino) = client.locked
            && farshore_meta::session(kv, session)?.is_some()
        {
            if !farshore_meta::locks_of(kv, ino)?.held.iter().map(|held| held.session).eq([session]) {
                return Err(format!("law 33: the client in @{region} is not the only holder of its lock on inode {ino}").into());
            }
            self.report.events.extend((client.seen.rank < head.rank).then_some("lock follows"));
        }
        if let Some(ino) = client.unnamed
            && farshore_meta::session(kv, session)?.is_some()
        {
            if farshore_meta::query(kv, &Query::GetAttr { ino })?.is_err() {
                return Err(format!("law 11: the client in @{region} has lost its unnamed inode {ino}").into());
            }
            self.report.events.extend((client.seen.rank < head.rank).then_some("unnamed file follows"));
        }
        if client.seen.rank < head.rank {
            self.report.note(region, "client follows");
            client.seen = head.clone();
        }
        if self.dice.chance(50) {
            self.report.note(region, if client.unanswered.is_empty() { "client closes" } else { "client dies" });
            if client.unanswered.is_empty() {
                self.propose_control(at, Control::CloseSession { session });
            }
            return Ok(None);
        }
        for _ in 0..self.portion(3).min(UNANSWERED_MAX - client.unanswered.len()) {
            let op = self.next_request(region, kv, &head, &mut client)?;
            client.unanswered.push_back(op);
        }
        let acknowledged = client.answered;
        for (sequence, op) in (acknowledged.0 + 1..).map(Sequence).zip(client.unanswered.iter().cloned()) {
            requests.push(SessionRequest { session, sequence, acknowledged, at: None, op });
        }
        Ok(Some(client))
    }

    fn next_request(&mut self, region: usize, kv: &dyn KvRead, head: &Entry, client: &mut Client) -> Checked<AnyOp> {
        if self.has_packs && client.planned.is_empty() && self.dice.chance(200) {
            let files: Vec<Ino> = head.paths.keys().copied().filter(|ino| head.paths[ino].contains('f')).collect();
            if !files.is_empty()
                && let Some(id) = client.ids.next()
            {
                client.planned = self.plan_pack(region, kv, &files, SliceId(id))?.into();
            }
        }
        client.planned.pop_front().map_or_else(|| Ok(self.choose(region, kv, head, client)?.into()), Ok)
    }

    fn choose(&mut self, region: usize, kv: &dyn KvRead, head: &Entry, client: &mut Client) -> Checked<Op> {
        let allocate = Op::AllocSlices { count: 16 };
        if client.ids.is_empty() && !client.unanswered.iter().any(|op| op.basic() == Some(&allocate)) {
            return Ok(allocate);
        }
        let (files, mut directories): (Vec<Ino>, Vec<Ino>) =
            head.paths.keys().copied().partition(|ino| head.paths[ino].contains('f'));
        // A client that has looked into a clone has seen the entry that named it. A rewind can hide the clone again.
        directories.retain(|ino| !is_cloned(&head.paths[ino]) || client.seen.paths.contains_key(ino));
        if self.has_trees
            && self.dice.chance(if client.cloning.is_some() { 600 } else { 100 })
            && let Some(source) = self.dice.pick(&directories)
        {
            return Ok(Op::CloneTree(next_of_tree_clone(client.cloning.take(), source, self.dice.next())));
        }
        directories.push(Ino::ROOT);
        let directory = || self.dice.pick(&directories).unwrap_or(Ino::ROOT);
        let (parent, new_parent, number) = (directory(), directory(), self.dice.below(NAMES));
        let (name, new_name) = (format!("f{number}").into_bytes(), format!("f{}", (number + 1) % NAMES).into_bytes());
        let make = |parent, name, node| Op::Make { parent, name, node, mode: 0o755, uid: 0, gid: 0 };
        if self.is_mixed && self.dice.chance(if client.unnamed.is_some() { 300 } else { 60 }) {
            return Ok(self.use_unnamed(region, client, parent, name));
        }
        if self.is_mixed
            && !self.has_trees
            && self.dice.chance(if client.cloning.is_some() { 500 } else { 30 })
            && let Some(source) = self.dice.pick(&files)
        {
            return Ok(Op::CloneTree(next_of_clone(client.cloning.take(), source, number)));
        }
        Ok(match (self.dice.below(20), self.dice.pick(&files)) {
            (19, Some(ino)) if self.is_mixed => {
                let (ino, action) = client.locked.take().map_or((ino, LockAction::Wait), |held| (held, LockAction::Unlock));
                Op::Lock { ino, lock: FileLock::whole(LockFamily::Flock, 1), action }
            }
            (18, Some(ino))
                if self.is_mixed
                    && let Some(id) = client.ids.next() =>
            {
                self.append_page(region, ino, SliceId(id))
            }
            (0, _) => make(Ino::ROOT, format!("d{number}").into_bytes(), NewNode::Directory),
            (2, Some(other)) if self.is_mixed => {
                // Another request may give the name to another file before this one is applied.
                let path = head.path(parent, &name);
                let ino = files.iter().copied().find(|ino| head.paths[ino] == path).unwrap_or(other);
                Op::UnlinkInode { parent, name, ino }
            }
            (1..3, _) => Op::Unlink { parent, name },
            (5, Some(ino)) if self.is_mixed && self.dice.chance(400) => Op::SetFlags {
                ino,
                flags: [InodeFlags::NONE, InodeFlags::APPEND_ONLY, InodeFlags::IMMUTABLE][number as usize % 3],
            },
            (5, Some(ino)) if self.is_mixed => {
                let (name, mode) = (format!("user.{number}").into_bytes(), farshore_types::XattrMode::Set);
                Op::SetXattr { ino, name, value: Some(new_name), mode, clear_set_gid: false }
            }
            (4, _) if self.is_mixed => {
                Op::Rename { parent, name, new_parent, new_name, mode: RenameMode::Whiteout { replace: true, uid: 0, gid: 0 } }
            }
            (3..6, _) => Op::Rename { parent, name, new_parent, new_name, mode: RenameMode::Replace },
            (7, Some(ino)) if self.is_mixed => {
                let [offset, length] = [self.dice.below(8), self.dice.between(1, 4)].map(|pages| pages * u64::from(PAGE));
                Op::Punch { ino, offset, length, extend: true, clear_set_id: false }
            }
            (6..8, Some(ino)) if self.is_mixed => Op::Truncate { ino, size: self.dice.below(8) * u64::from(PAGE) },
            (8..19, Some(ino))
                if self.is_mixed
                    && let Some(id) = client.ids.next() =>
            {
                self.write_pages(region, kv, ino, SliceId(id))?
            }
            (6..8, Some(ino)) => Op::Truncate { ino, size: self.dice.below(2) * 1500 },
            (8..16, Some(ino)) if !client.ids.is_empty() => self.write(region, kv, ino, &mut client.ids)?,
            _ => make(parent, name, NewNode::File),
        })
    }

    /// Creates a file without a name, or writes to the one that the client has, or gives that one this name.
    fn use_unnamed(&mut self, region: usize, client: &mut Client, parent: Ino, name: Vec<u8>) -> Op {
        let Some(ino) = client.unnamed else { return Op::MakeUnnamed { parent, mode: 0o644, uid: 0, gid: 0 } };
        if self.dice.chance(500)
            && let Some(id) = client.ids.next()
        {
            return self.append_page(region, ino, SliceId(id));
        }
        client.unnamed = None;
        Op::Link { ino, new_parent: parent, new_name: name }
    }

    /// Uploads an append, or one or two new slices, and returns their commit. `ids` is not empty.
    fn write(&mut self, region: usize, kv: &dyn KvRead, ino: Ino, ids: &mut Range<u64>) -> Checked<Op> {
        if self.dice.chance(400)
            && let Ok(QueryReply::Slices(extents)) = farshore_meta::query(kv, &Query::Slices { ino, chunk: 0 })?
            && let Some(last) = extents.last().filter(|last| last.slice.id != SliceId::HOLE)
            && let Some(id) = ids.next()
        {
            let size = last.slice.size + self.dice.between(1, 500) as u32;
            let slice = self.upload(region, SliceId(id), (0, last.ranges[0].position), size);
            return Ok(Op::CommitAppend { ino, slice, replaced: vec![last.slice.id], clear_set_id: false });
        }
        let mut slices = vec![];
        for (chunk, id) in (0..=u32::from(self.dice.chance(150))).zip(ids) {
            let (position, size) = (self.dice.below(2) * 1000, self.dice.between(1, u64::from(BLOCK_SIZE) * 5 / 4));
            slices.push(self.upload(region, SliceId(id), (chunk, position as u32), size as u32));
        }
        Ok(Op::CommitSlices { ino, slices, clear_set_id: false })
    }

    pub fn upload(&mut self, region: usize, id: SliceId, (chunk, position): (u32, u32), size: u32) -> NewSlice {
        self.buckets[region].objects.extend(blocks_of(id, size, BLOCK_SIZE));
        NewSlice { chunk, position, id, size, checksums: blocks_of(id, size, BLOCK_SIZE).map(checksum).collect() }
    }
}

/// Begins a clone of a file, or goes on with the client's. Clones get names in the root that nothing else takes.
fn next_of_clone(last: Option<CloneProgress>, source: Ino, number: u64) -> CloneAction {
    match last {
        None => CloneAction::Begin { source, parent: Ino::ROOT, cloner: Cloner::default() },
        Some(CloneProgress { clone, is_complete: false, .. }) => CloneAction::Step { clone },
        Some(CloneProgress { clone, .. }) => {
            CloneAction::Finish { clone, parent: Ino::ROOT, name: format!("f{}", NAMES + number).into_bytes() }
        }
    }
}
