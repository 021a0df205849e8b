//! Leases, and the leader's table of live leases.

use crate::ledger::counters::Class;
use farshore_types::{BlockKey, BucketId, LocalTime, LogIndex, SessionId, TaskId};
use std::collections::{BTreeMap, BTreeSet};

/// A task for a worker. It carries no checksum, because the worker must compute its evidence from the bytes (law 16). The
/// exception is a repair: the leader adds the checksum from metadata, because an object that matches it must not be replaced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TaskKind {
    /// Copy a block into the region's bucket from any bucket that has it. `head_first`: the block is probably there already, so
    /// send a HEAD first.
    Copy { block: BlockKey, head_first: bool, class: Class },
    /// Delete a block's object. An absent object counts as deleted.
    Delete { block: BlockKey },
    /// List the bucket after this name (`None`: from the start) for the full sync `run`.
    List { run: u64, after: Option<String> },
    /// Read the bucket's identity object.
    Identify,
    /// Read a block from the region's bucket alone, for the scrub.
    Scrub { block: BlockKey },
}

/// A task that a worker holds until a deadline.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lease {
    pub task: TaskId,
    pub kind: TaskKind,
    /// The bucket to work on. The completion must name its incarnation (law 12).
    pub bucket: BucketId,
    /// The first deadline, on the clock of the leader that granted the lease. Progress extends the deadline. A worker measures on
    /// its own clock how long a task stood still (law 6).
    pub deadline_us: LocalTime,
}

/// What a lease covers. At most one worker holds a lease on each target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum LeaseTarget {
    Copy(BlockKey),
    /// A slow copy whose block was given to a second worker.
    Straggler(BlockKey),
    Delete(BlockKey),
    List,
    Identity,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Grant {
    pub worker: SessionId,
    pub target: LeaseTarget,
    /// The add index of an owed block, by which copies are ordered; 0 for other tasks.
    pub added: LogIndex,
    pub began: LocalTime,
    pub deadline: LocalTime,
    /// The worker has answered, so its slot is free. The block stays leased until the answer is applied or the lease expires.
    pub answered: bool,
}

impl Grant {
    fn is_copy(&self) -> bool {
        matches!(self.target, LeaseTarget::Copy(_))
    }
}

/// All live leases, at most [`crate::LEASES_MAX`].
#[derive(Default)]
pub(crate) struct LeaseTable {
    grants: BTreeMap<TaskId, Grant>,
    by_target: BTreeMap<LeaseTarget, TaskId>,
    deadlines: BTreeSet<(LocalTime, TaskId)>,
    /// The unanswered copies of owed blocks that no other worker makes too, by their beginning.
    lone: BTreeSet<(LocalTime, TaskId)>,
    stragglers: usize,
    /// The workers that hold leases.
    holders: BTreeMap<SessionId, Holder>,
    /// The number of unanswered copies of all workers, and of their unanswered tasks other than a listing.
    copies: u32,
    tasks: u32,
    /// Workers that have got a slot back since [`LeaseTable::take_freed`].
    freed: BTreeSet<SessionId>,
}

#[derive(Default)]
struct Holder {
    tasks: BTreeSet<TaskId>,
    unanswered: u32,
}

impl LeaseTable {
    pub fn len(&self) -> usize {
        self.grants.len()
    }

    pub fn is_leased(&self, target: LeaseTarget) -> bool {
        self.by_target.contains_key(&target)
    }

    pub fn unanswered_by(&self, worker: SessionId) -> u32 {
        self.holders.get(&worker).map_or(0, |holder| holder.unanswered)
    }

    pub fn unanswered_copies(&self) -> u32 {
        self.copies
    }

    /// Whether any worker holds an unanswered task other than a listing.
    pub fn has_unanswered(&self) -> bool {
        self.tasks > 0
    }

    /// The workers that have got a slot back since the last call.
    pub fn take_freed(&mut self) -> BTreeSet<SessionId> {
        std::mem::take(&mut self.freed)
    }

    pub fn get(&self, task: TaskId) -> Option<&Grant> {
        self.grants.get(&task)
    }

    /// Adds a lease. Returns `false` if the id is taken (the caller draws another) or the target is already leased.
    pub fn grant(&mut self, task: TaskId, grant: Grant) -> bool {
        if self.grants.contains_key(&task) || self.by_target.contains_key(&grant.target) {
            return false;
        }
        self.by_target.insert(grant.target, task);
        self.deadlines.insert((grant.deadline, task));
        if matches!(grant.target, LeaseTarget::Copy(block) if grant.added.0 > 0 && !self.is_leased(LeaseTarget::Straggler(block)))
        {
            self.lone.insert((grant.began, task));
        }
        let holder = self.holders.entry(grant.worker).or_default();
        holder.tasks.insert(task);
        holder.unanswered += 1;
        self.tasks += u32::from(grant.target != LeaseTarget::List);
        self.copies += u32::from(grant.is_copy());
        self.grants.insert(task, grant);
        true
    }

    /// The copies that could be given to a second worker, the oldest first.
    pub fn lone_copies(&self) -> impl Iterator<Item = (TaskId, &Grant)> {
        self.lone.iter().map(|(_, task)| (*task, &self.grants[task]))
    }

    pub fn has_stragglers(&self) -> bool {
        self.stragglers > 0
    }

    /// Lets one of the [`LeaseTable::lone_copies`] go on, and frees its block for a second lease.
    pub fn set_aside(&mut self, task: TaskId) {
        let Some(grant) = self.grants.get_mut(&task).filter(|grant| self.lone.remove(&(grant.began, task))) else { return };
        let LeaseTarget::Copy(block) = grant.target else { unreachable!("only copies are lone") };
        self.by_target.remove(&grant.target);
        grant.target = LeaseTarget::Straggler(block);
        self.by_target.insert(grant.target, task);
        (self.copies, self.stragglers) = (self.copies - 1, self.stragglers + 1);
    }

    fn close(&mut self, task: TaskId, grant: &Grant) {
        self.lone.remove(&(grant.began, task));
        self.holders.get_mut(&grant.worker).expect("a worker with a lease is counted").unanswered -= 1;
        self.freed.insert(grant.worker);
        self.tasks -= u32::from(grant.target != LeaseTarget::List);
        self.copies -= u32::from(grant.is_copy());
    }

    /// Records a worker's answer: its slot is free, and the block stays leased. `None` if there is no such lease or it was
    /// answered before.
    pub fn answer(&mut self, task: TaskId) -> Option<Grant> {
        let grant = self.grants.get_mut(&task).filter(|grant| !grant.answered)?;
        grant.answered = true;
        let grant = *grant;
        self.close(task, &grant);
        Some(grant)
    }

    /// Moves the deadline of a worker's lease. Returns `false` if the worker does not hold it.
    pub fn extend(&mut self, worker: SessionId, task: TaskId, deadline: LocalTime) -> bool {
        let Some(grant) = self.grants.get_mut(&task).filter(|grant| grant.worker == worker) else { return false };
        self.deadlines.remove(&(grant.deadline, task));
        grant.deadline = deadline;
        self.deadlines.insert((deadline, task));
        true
    }

    pub fn end(&mut self, task: TaskId) -> Option<Grant> {
        let grant = self.grants.remove(&task)?;
        self.by_target.remove(&grant.target);
        self.deadlines.remove(&(grant.deadline, task));
        self.stragglers -= usize::from(matches!(grant.target, LeaseTarget::Straggler(_)));
        if !grant.answered {
            self.close(task, &grant);
        }
        let holder = self.holders.get_mut(&grant.worker).expect("a worker with a lease is counted");
        holder.tasks.remove(&task);
        if holder.tasks.is_empty() {
            self.holders.remove(&grant.worker);
        }
        Some(grant)
    }

    /// Ends the lease of this target.
    pub fn release(&mut self, target: LeaseTarget) -> Option<(TaskId, Grant)> {
        let task = *self.by_target.get(&target)?;
        Some((task, self.end(task)?))
    }

    /// Ends one expired lease.
    pub fn expire_one(&mut self, now: LocalTime) -> Option<Grant> {
        let &(deadline, task) = self.deadlines.first()?;
        if deadline > now { None } else { self.end(task) }
    }

    /// Ends the leases that a worker has not answered.
    pub fn end_unanswered_of(&mut self, worker: SessionId) -> Vec<Grant> {
        let mut tasks = self.holders.get(&worker).map(|holder| holder.tasks.clone()).unwrap_or_default();
        tasks.retain(|task| !self.grants[task].answered);
        tasks.into_iter().filter_map(|task| self.end(task)).collect()
    }
}
