//! The rules of write-back: which changes a client may keep back, in what order it commits them, and when it gives a lease back
//! (decision 0118). Pure: callers pass the time, in microseconds of any clock that does not go back, and carry out the requests.
//!
//! A [`WriteBackState`] belongs to one journal. Its driver does this, where most requests are an [`Op::Journal`]:
//!
//! | when | the driver |
//! |---|---|
//! | a program changes something | waits for [`may_plan`], and follows the [`Plan`] |
//! | a program reads | answers from [`attr`], [`lookup`] and [`list`] if the inode [`is_held`]; waits while it [`is_leaving`] |
//! | a session begins, or a step has no answer | sends `Open`, and passes the answer to [`resume`] |
//! | [`next_step`] has one | uploads its data, sends `Apply` after all earlier steps, and calls [`applied`] with the answer |
//! | a step is refused | calls [`end`], saves the [`records`] in a conflict directory, and calls [`applied`] for all of them |
//! | an invalidation arrives | calls [`wanted`] |
//! | from time to time | calls [`recall`] for the [`idle`] inodes that are not open, and [`end`] if the journal [`is_unused`] |
//! | [`releasable`] has some | registers those that are open, sends `Release`, and calls [`released`] with the answer |
//! | the session ends, the client is cut off, or commits stall while it [`is_wanted`] | calls [`end`] |
//! | the journal [`is_finished`] | sends `Close` |
//!
//! Nothing else may be called between a [`Plan::Keep`] and its [`keep`], except [`wanted`], [`recall`], [`end`] and the calls about steps.
//!
//! `backlog` has the order and the bounds, and `tree` the leased inodes as programs see them. `batches` and `ahead` let the client's own driver
//! commit many changes, and get many leases, with one entry.
//!
//! [`may_plan`]: WriteBackState::may_plan
//! [`attr`]: WriteBackState::attr
//! [`lookup`]: WriteBackState::lookup
//! [`list`]: WriteBackState::list
//! [`is_held`]: WriteBackState::is_held
//! [`is_leaving`]: WriteBackState::is_leaving
//! [`resume`]: WriteBackState::resume
//! [`next_step`]: WriteBackState::next_step
//! [`applied`]: WriteBackState::applied
//! [`end`]: WriteBackState::end
//! [`records`]: WriteBackState::records
//! [`wanted`]: WriteBackState::wanted
//! [`recall`]: WriteBackState::recall
//! [`idle`]: WriteBackState::idle
//! [`is_unused`]: WriteBackState::is_unused
//! [`releasable`]: WriteBackState::releasable
//! [`released`]: WriteBackState::released
//! [`is_wanted`]: WriteBackState::is_wanted
//! [`is_finished`]: WriteBackState::is_finished
//! [`keep`]: WriteBackState::keep

mod ahead;
mod backlog;
mod batches;
mod plan;
mod room;
#[cfg(test)]
mod tests;
mod tree;

pub use backlog::{Record, Step, WriteBackOptions};
pub use plan::Plan;

use ahead::Ahead;
use backlog::Backlog;
use farshore_types::quota::{Amount, QuotaTarget, WHOLE_JOURNAL};
use farshore_types::{
    Attr, Change, DirEntry, ErrorKind, Ino, KeptBack, LogTime, MAX_NAME, MAX_RELEASED_INODES, NodeKind, Op, Reply,
};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::{Bound, Range};
use tree::{Lease, Node, Tree};

/// How long a client keeps the lease on an inode that it has made and no longer changes, and a journal that has no lease.
const IDLE_US: u64 = 10_000_000;
/// The same for other inodes, which other clients are more likely to use, and for all directories just after a recall.
const SHORT_IDLE_US: u64 = 1_000_000;
/// The client asks for more inode numbers when fewer than these are left, so that programs do not wait for them.
const NUMBERS_LOW: u64 = 4096;

/// A rule that a test can break. Only the feature `planted-faults` has a way to do so.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// A lease is released before its changes are applied.
    ReleasedEarly,
    /// A change of names or attributes overtakes the write before it.
    WriteOvertaken,
}

/// The changes that one journal keeps back, and its leases.
#[derive(Debug)]
pub struct WriteBackState {
    backlog: Backlog,
    tree: Tree,
    /// Inodes whose lease was asked for, and whether it was recalled before its answer.
    asked: BTreeMap<Ino, bool>,
    /// Inodes whose lease goes back once the records up to this sequence, and all their own, are applied.
    recalled: BTreeMap<Ino, u64>,
    /// Those of the leases that other clients wait for.
    wanted: BTreeSet<Ino>,
    wanted_us: Option<u64>,
    ahead: Ahead,
    numbers: VecDeque<Range<u64>>,
    /// What is left of the journal's reservation; `None` if the volume had no quota when it began.
    room: Option<Amount>,
    /// The users and groups of the inodes on which it has got leases.
    owners: BTreeSet<QuotaTarget>,
    used_us: u64,
    is_ending: bool,
    is_adopted: bool,
    fault: Option<Fault>,
}

/// The journal's life.
impl WriteBackState {
    pub fn new(options: WriteBackOptions, now_us: u64) -> WriteBackState {
        let (tree, asked, recalled, wanted, wanted_us, numbers, is_ending, is_adopted, fault) = Default::default();
        let backlog = Backlog::new(options);
        WriteBackState {
            backlog,
            tree,
            asked,
            recalled,
            wanted,
            wanted_us,
            ahead: Ahead::default(),
            numbers,
            room: None,
            owners: BTreeSet::new(),
            used_us: now_us,
            is_ending,
            is_adopted,
            fault,
        }
    }

    #[cfg(any(test, feature = "planted-faults"))]
    pub fn plant(&mut self, fault: Fault) {
        self.fault = Some(fault);
    }

    /// A journal that another process has left, with the records that its disk has, in order. It takes no more changes.
    pub fn adopted(records: Vec<Record>, now_us: u64) -> WriteBackState {
        let mut state = WriteBackState::new(WriteBackOptions::default(), now_us);
        (state.is_ending, state.is_adopted) = (true, true);
        records.into_iter().for_each(|record| state.backlog.push(record, now_us));
        state
    }

    /// Takes no more changes, and gives back all leases.
    pub fn end(&mut self) {
        if !std::mem::replace(&mut self.is_ending, true) {
            let inos: Vec<Ino> = self.tree.inos().chain(self.asked.keys().copied()).collect();
            inos.into_iter().for_each(|ino| self.recall(ino));
        }
    }

    pub fn is_ending(&self) -> bool {
        self.is_ending
    }

    /// Whether the journal has had nothing to do for a while.
    pub fn is_unused(&self, now_us: u64) -> bool {
        self.is_empty() && now_us.saturating_sub(self.used_us) >= IDLE_US
    }

    /// Whether the journal has ended, and everything is applied and released.
    pub fn is_finished(&self) -> bool {
        self.is_ending && self.is_empty()
    }

    fn is_empty(&self) -> bool {
        self.backlog.kept().changes == 0 && self.tree.inos().next().is_none() && self.asked.is_empty()
    }
}

/// Changes by programs.
impl WriteBackState {
    /// Whether the backlog is within its bounds. Programs wait while it is not.
    pub fn has_room(&self, now_us: u64) -> bool {
        self.backlog.has_room(now_us)
    }

    /// Whether an operation can be planned now. It also waits for a lease that is going back, since it would otherwise go directly to
    /// the cluster, after the whole backlog.
    pub fn may_plan(&self, op: &Op, now_us: u64) -> bool {
        let named = op.names().into_iter().filter_map(|(parent, name)| self.lookup(parent, name).ok());
        self.is_ending || (self.has_room(now_us) && !op.subjects().chain(named).any(|ino| self.is_leaving(ino)))
    }

    /// Decides how to carry out an operation that a program makes at this time of the cluster's clock.
    pub fn plan(&self, op: &Op, at: LogTime) -> Plan {
        if self.is_ending || self.has_no_room() {
            return Plan::Direct;
        }
        match plan::plan(&self.tree, op, at, self.numbers.front().map(|numbers| Ino(numbers.start))) {
            Plan::Keep(change) if !self.fits(&change) => Plan::Direct,
            plan => plan,
        }
    }

    /// The inode that loses a name by this change. If it is open, the change must go directly to the cluster, which would free a file
    /// that it does not know to be open.
    pub fn loses_name(&self, change: &Change) -> Option<Ino> {
        match change {
            Change::Unlink { parent, name } | Change::Rename { new_parent: parent, new_name: name, .. } => {
                self.lookup(*parent, name).ok()
            }
            _ => None,
        }
    }

    /// The sequence of the newest record. The next one has one more.
    pub fn last_sequence(&self) -> u64 {
        self.backlog.last()
    }

    /// Takes the record of a [`Plan::Keep`], once the disk has it. Returns what the cluster would have answered.
    pub fn keep(&mut self, record: Record, now_us: u64) -> Reply {
        assert_eq!(record.sequence, self.backlog.last() + 1, "records are numbered without gaps");
        let is_spent = self.use_room(&record.change);
        let reply = self.tree.apply(&record, now_us);
        if let Change::Make { ino, .. } = record.change {
            let numbers = self.numbers.front_mut().expect("the plan has taken its number from here");
            numbers.start = ino.0 + 1;
            self.numbers.retain(|numbers| !numbers.is_empty());
            if self.is_ending {
                self.recall(ino);
            }
        }
        self.used_us = now_us;
        self.backlog.push(record, now_us);
        if is_spent {
            self.end();
        }
        reply
    }

    pub fn needs_numbers(&self) -> bool {
        !self.is_ending && self.numbers.iter().map(|numbers| numbers.end - numbers.start).sum::<u64>() < NUMBERS_LOW
    }

    /// Takes the answer to `AllocInos`.
    pub fn add_numbers(&mut self, first: Ino, count: u32) {
        self.numbers.extend(Some(first.0..first.0 + u64::from(count)).filter(|numbers| !numbers.is_empty()));
    }
}

/// What programs see.
impl WriteBackState {
    /// Whether the inode may be shown and changed without the cluster.
    pub fn is_held(&self, ino: Ino) -> bool {
        self.tree.get(ino).is_some_and(|node| node.lease == Lease::Held)
    }

    /// Whether the inode's lease is on its way back. Neither this state nor the cluster can answer for the inode until it is gone.
    pub fn is_leaving(&self, ino: Ino) -> bool {
        self.tree.get(ino).is_some_and(|node| node.lease != Lease::Held)
    }

    /// The attributes of a leased inode, with all changes that are kept back.
    pub fn attr(&self, ino: Ino) -> Option<Attr> {
        self.tree.get(ino).map(|node| node.attr.clone())
    }

    /// The inode that has this name in a leased directory.
    pub fn lookup(&self, parent: Ino, name: &[u8]) -> Result<Ino, ErrorKind> {
        match self.tree.get(parent) {
            None => Err(ErrorKind::Stale),
            Some(node) if node.attr.kind != NodeKind::Directory => Err(ErrorKind::NotDirectory),
            Some(_) if name.len() > MAX_NAME => Err(ErrorKind::NameTooLong),
            Some(node) => node.names.get(name).copied().ok_or(ErrorKind::NotFound),
        }
    }

    /// A page of a leased directory, and whether more entries follow. `None` if only the cluster knows one of their inodes.
    pub fn list(&self, ino: Ino, after: Option<&[u8]>, limit: u32) -> Option<(Vec<DirEntry>, bool)> {
        let node = self.tree.get(ino).filter(|node| node.attr.kind == NodeKind::Directory)?;
        let mut names = node.names.range::<[u8], _>((after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded));
        let mut entries = Vec::new();
        for (name, ino) in names.by_ref().take(limit as usize) {
            entries.push(DirEntry { name: name.clone(), attr: self.attr(*ino)? });
        }
        Some((entries, names.next().is_some()))
    }

    /// The target of a symbolic link that this journal has made.
    pub fn target(&self, ino: Ino) -> Option<Vec<u8>> {
        self.tree.get(ino)?.target.clone()
    }

    /// The parent of a directory that this journal has made.
    pub fn parent(&self, ino: Ino) -> Option<Ino> {
        self.tree.get(ino).filter(|node| node.attr.kind == NodeKind::Directory)?.made_in
    }

    /// The directory in which this journal has made any inode.
    #[cfg(feature = "fuse")]
    pub(crate) fn made_in(&self, ino: Ino) -> Option<Ino> {
        self.tree.get(ino)?.made_in
    }

    /// The length that the cluster has of a leased file, and the writes that lie over its content, the oldest first.
    pub fn content(&self, ino: Ino) -> Option<(u64, impl Iterator<Item = &Record>)> {
        let node = self.tree.get(ino)?;
        Some((node.committed_size, node.writes.iter().filter_map(move |sequence| self.backlog.get(*sequence))))
    }

    /// The sequence of the last record that changes a leased inode; 0 without any.
    pub fn last_change(&self, ino: Ino) -> u64 {
        self.tree.get(ino).map_or(0, |node| node.last)
    }
}

/// Commits.
impl WriteBackState {
    /// Takes the answer to `Open`. The steps that were not applied are handed out again.
    pub fn resume(&mut self, applied: u64, now_us: u64) {
        self.applied(applied, now_us);
        self.backlog.send_again();
    }

    /// The next step to commit. Steps must reach the cluster in this order.
    pub fn next_step(&mut self) -> Option<Step> {
        batches::next_step(&mut self.backlog, self.fault)
    }

    /// Forgets the records up to this sequence, inclusive.
    pub fn applied(&mut self, through: u64, now_us: u64) {
        while let Some(record) = self.backlog.pop(through, now_us) {
            self.tree.applied(&record);
        }
    }

    /// Takes the attributes in the answer to a step that is [`WriteBackState::applied`]. Only the cluster counts holes exactly.
    pub fn recount(&mut self, committed: &Attr) {
        self.tree.recount(committed);
    }

    /// Whether no record up to this sequence is left.
    pub fn is_applied(&self, through: u64) -> bool {
        self.records().next().is_none_or(|oldest| oldest.sequence > through)
    }

    /// The records that are not known to be applied, the oldest first.
    pub fn records(&self) -> impl Iterator<Item = &Record> {
        self.backlog.records()
    }

    pub fn kept(&self) -> KeptBack {
        self.backlog.kept()
    }
}

/// Leases.
impl WriteBackState {
    /// Records that the driver asks for a lease. Returns `false` if it must not. No operation that the driver sends directly may concern
    /// the inode until [`WriteBackState::concerns`] is false again.
    pub fn ask(&mut self, ino: Ino, now_us: u64) -> bool {
        let may_ask = !self.is_ending && !self.concerns(ino) && !self.tree.is_full();
        if may_ask {
            self.asked.insert(ino, false);
            self.used_us = now_us;
        }
        may_ask
    }

    pub fn is_asked(&self, ino: Ino) -> bool {
        self.asked.contains_key(&ino)
    }

    /// Whether the journal has, or may have, the lease on an inode.
    pub fn concerns(&self, ino: Ino) -> bool {
        self.is_asked(ino) || self.tree.get(ino).is_some()
    }

    /// Takes a lease that was asked for. `names` are all entries of a directory, read after the grant. If they are not known, the lease
    /// goes back at once.
    pub fn granted(&mut self, attr: Attr, names: Option<BTreeMap<Vec<u8>, Ino>>, now_us: u64) {
        let ino = attr.ino;
        let Some(is_recalled) = self.asked.remove(&ino) else { return };
        self.owners.extend([QuotaTarget::User(attr.uid), QuotaTarget::Group(attr.gid)]);
        let goes_back = is_recalled || names.is_none();
        self.tree.insert(Node::new(attr, names.unwrap_or_default(), now_us));
        if goes_back {
            self.recall(ino);
        }
    }

    /// Records that a lease was not granted. If the outcome is unknown, the driver must also call [`WriteBackState::end`].
    pub fn refused(&mut self, ino: Ino) {
        self.asked.remove(&ino);
        self.wanted.remove(&ino);
    }

    /// Keeps no more changes of an inode back, and lets its lease go once they are applied. For a directory these include the changes
    /// of its files, whose attributes a listing shows.
    pub fn recall(&mut self, ino: Ino) {
        if let Some(is_recalled) = self.asked.get_mut(&ino) {
            *is_recalled = true;
        }
        let Some(node) = self.tree.get(ino).filter(|node| node.lease == Lease::Held) else { return };
        let through = self.tree.last_of_files(node);
        self.recalled.insert(ino, through);
        self.tree.set_lease(ino, Lease::Recalled);
    }

    /// Records that another client wants or has changed an inode. Returns whether that concerns this journal.
    pub fn wanted(&mut self, ino: Ino, now_us: u64) -> bool {
        if ino == WHOLE_JOURNAL {
            self.end();
            return false;
        }
        let concerns = self.concerns(ino);
        if concerns {
            self.wanted.insert(ino);
            // The purge of a file that this journal has removed invalidates it too.
            if self.tree.get(ino).is_none_or(|node| node.attr.nlink > 0) {
                self.wanted_us = Some(now_us);
                self.contended(now_us);
            }
            self.recall(ino);
            self.hurry(self.last_change(ino).max(self.recalled.get(&ino).copied().unwrap_or(0)));
        }
        concerns
    }

    /// Whether other clients may be waiting for this journal. An adopted one does not know its leases.
    pub fn is_wanted(&self) -> bool {
        self.is_adopted || !self.wanted.is_empty()
    }

    /// The leases that cover no record and have not been used lately. After a recall more of them count, because a client that wants
    /// one inode of a tree often wants the next. The same holds when memory is short.
    pub fn idle(&self, now_us: u64) -> Vec<Ino> {
        let was_recalled = self.wanted_us.is_some_and(|at| now_us.saturating_sub(at) < IDLE_US);
        let (is_pressed, gather_us) = (self.tree.is_half_full() || was_recalled, self.gather().as_micros() as u64);
        let is_idle = |node: &&Node| {
            let limit = match (is_pressed, node.attr.kind) {
                _ if self.tree.is_full() => 0,
                _ if node.is_guess && was_recalled => 0,
                _ if node.is_guess => SHORT_IDLE_US.max(gather_us),
                (true, NodeKind::Directory) => SHORT_IDLE_US,
                (true, _) => 0,
                (false, _) if node.made_in.is_some() => IDLE_US.max(gather_us),
                (false, _) => SHORT_IDLE_US.max(gather_us),
            };
            let is_unused = node.lease == Lease::Held && now_us.saturating_sub(node.used_us) >= limit;
            // A recalled directory would make all calls on it wait for the data of its files.
            is_unused && self.is_applied(node.last) && self.is_applied(self.tree.last_of_files(node))
        };
        self.tree.nodes().filter(is_idle).map(|node| node.attr.ino).collect()
    }

    /// Whether a lease waits to go back.
    pub fn has_recalled(&self) -> bool {
        !self.recalled.is_empty()
    }

    /// Takes the leases for one `Release`, first those that other clients wait for.
    pub fn releasable(&mut self) -> Vec<Ino> {
        let is_applied = |through: u64| self.is_applied(through) || self.fault == Some(Fault::ReleasedEarly);
        let is_due =
            |ino: &&Ino| self.recalled.get(*ino).is_some_and(|through| is_applied(self.last_change(**ino).max(*through)));
        let others = self.recalled.keys().filter(|ino| !self.wanted.contains(*ino));
        let inos: Vec<Ino> = self.wanted.iter().chain(others).filter(is_due).take(MAX_RELEASED_INODES).copied().collect();
        for ino in &inos {
            self.recalled.remove(ino);
        }
        inos
    }

    /// Takes the answer to a `Release`.
    pub fn released(&mut self, inos: &[Ino]) {
        for ino in inos {
            self.tree.remove(*ino);
            self.wanted.remove(ino);
        }
    }
}
