//! Notes what each entry of a primary has done to snapshots, clones, quotas and counts, and checks what that entry alone can break.

use super::listing::Listing;
use crate::handovers::oracle::Entry;
use crate::handovers::world::World;
use crate::handovers::{Checked, Fault};
use farshore_meta::Quotas;
use farshore_meta::kv::{KvRead, Store};
use farshore_types::loss::Verb;
use farshore_types::quota::{QuotaChange, QuotaTarget};
use farshore_types::snapshot::{SnapshotChange, SnapshotState, TreeSnapshot};
use farshore_types::{
    Chain, CloneAction, Control, Correction, ErrorKind, Ino, LogIndex, Op, Outcome, Rank, Reply, SessionRequest, SharedBody,
};
use std::collections::BTreeMap;

/// The state after an entry.
#[derive(Clone, Default)]
struct After {
    quotas: Quotas,
    snapshots: Vec<TreeSnapshot>,
    /// How many inodes the volume counts too many.
    excess: i64,
}

#[derive(Clone, Copy)]
struct BegunClone {
    source: Ino,
    rank: Rank,
    index: LogIndex,
}

/// What a manifest must say about an operator's entry if that is lost.
pub struct Change {
    pub action: &'static str,
    /// A text that the line's detail contains.
    pub subject: String,
}

/// The truth about all histories. An entry is known by its chain, because histories share indexes.
#[derive(Default)]
pub struct Trees {
    after: BTreeMap<Chain, After>,
    /// The tree after each entry that has begun a snapshot.
    pub frozen: BTreeMap<Chain, Listing>,
    /// The entries that have changed snapshots, quotas or counts.
    pub changes: BTreeMap<Chain, Change>,
    clones: BTreeMap<Ino, BegunClone>,
}

impl Trees {
    /// How many inodes the volume counts too many after this entry.
    pub fn excess(&self, chain: Chain) -> i64 {
        self.after.get(&chain).map_or(0, |after| after.excess)
    }
}

impl World {
    /// After each entry that a cluster commits as primary.
    pub fn note_trees(&mut self, entry: &Entry, body: &SharedBody, outcomes: &[Outcome]) -> Checked {
        let store = self.clusters[entry.author()].store.clone();
        let kv = store.read()?;
        let before = self.trees.after.get(&entry.previous).cloned().unwrap_or_default();
        let (quotas, snapshots) = (farshore_meta::quotas(&*kv)?, farshore_meta::snapshot_catalog(&*kv)?.snapshots);
        let mut after = After { quotas, snapshots, excess: before.excess };
        // `quota set` does not wait for a stalled journal, which commits later what it was promised.
        if !self.oracle.entry(entry.previous)?.journals.has_stalled_record(body) {
            check_limits(entry, &before.quotas, &after.quotas)?;
        }
        if after.snapshots.iter().any(|snapshot| snapshot.index == entry.index) {
            self.trees.frozen.insert(entry.chain, Listing::read(&*kv, &self.contents, Ino::ROOT)?);
        }
        if self.fault == Some(Fault::SnapshotTakenLate) {
            for snapshot in before.snapshots.iter().filter(|snapshot| snapshot.state == SnapshotState::Taking) {
                let begun = self.clusters[entry.author()].log[snapshot.index.0 as usize].chain;
                self.trees.frozen.insert(begun, Listing::read(&*kv, &self.contents, Ino::ROOT)?);
            }
        }
        let is_half_copied = |snapshot: &TreeSnapshot| snapshot.state == SnapshotState::Taking && snapshot.inodes > 1;
        self.report.events.extend(after.snapshots.iter().any(is_half_copied).then_some("snapshot half copied"));
        match (body, outcomes) {
            (SharedBody::Batch(requests), _) => {
                for (request, outcome) in requests.iter().zip(outcomes) {
                    self.note_request(&*kv, entry, request, outcome)?;
                }
            }
            (SharedBody::Control(Control::Repair(_)), [Err(_)]) => self.report.note(entry.author(), "stale repair refused"),
            (SharedBody::Control(control), [Ok(_)]) => {
                if let Control::Repair(repair) = control
                    && let [Correction::Usage { inodes, .. }] = repair.corrections.as_slice()
                {
                    after.excess += *inodes;
                    self.report.note(entry.author(), if *inodes < 0 { "count repaired" } else { "count made wrong" });
                }
                self.trees.changes.extend(change_of(entry, control, &before, &after).map(|change| (entry.chain, change)));
            }
            _ => {}
        }
        if !matches!(after.excess, 0 | 1) {
            return Err(format!("{entry} applies a repair whose recount an earlier repair has outdated").into());
        }
        self.trees.after.insert(entry.chain, after);
        Ok(())
    }

    fn note_request(&mut self, kv: &dyn KvRead, entry: &Entry, request: &SessionRequest, outcome: &Outcome) -> Checked {
        let at = entry.author();
        let Some(op) = request.op.effective() else { return Ok(()) };
        match (&*op, outcome) {
            (_, Err(ErrorKind::NoSpace)) => self.report.note(at, "the volume's quota refuses"),
            (_, Err(ErrorKind::QuotaExceeded)) => self.report.note(at, "another quota refuses"),
            (Op::CloneTree(CloneAction::Begin { source, .. }), Ok(Reply::Cloning(progress))) => {
                let begun = BegunClone { source: *source, rank: entry.rank, index: entry.index };
                self.trees.clones.entry(progress.clone).or_insert(begun);
            }
            (Op::CloneTree(CloneAction::Step { .. }), Ok(Reply::Cloning(progress))) if !progress.is_complete => {
                self.report.note(at, "clone half copied");
            }
            // A repeated request has the same reply, but no operation.
            (Op::CloneTree(CloneAction::Finish { clone, .. }), Ok(Reply::Attr(attr)))
                if entry.operations.iter().any(|operation| operation.verb == Verb::Clone && operation.ino == Some(attr.ino)) =>
            {
                self.check_clone(kv, entry, *clone, attr.ino)?;
            }
            _ => {}
        }
        Ok(())
    }

    /// A clone must equal its source, unless that has changed since the clone began.
    fn check_clone(&mut self, kv: &dyn KvRead, entry: &Entry, clone: Ino, top: Ino) -> Checked {
        let begun = *self.trees.clones.get(&clone).ok_or("a clone is finished that nobody has begun")?;
        let (source, copy) = (Listing::read(kv, &self.contents, begun.source)?, Listing::read(kv, &self.contents, top)?);
        if begun.rank < entry.rank {
            self.report.note(entry.author(), "tree clone finished after a handover");
        }
        if source.changed < begun.index {
            if let Some(what) = copy.difference(&source) {
                return Err(format!("the clone that {entry} finishes differs from its source: {what}").into());
            }
            self.report.events.extend(copy.has_content().then_some("tree clone equals its source"));
        }
        Ok(())
    }
}

/// No entry may take usage above a limit, or raise a usage that is above its limit. A limit can be set below the usage. A quota is
/// exact only once `quota set` would return: a journal that it has recalled still commits what it was promised.
fn check_limits(entry: &Entry, before: &Quotas, after: &Quotas) -> Checked {
    if before.is_counting || after.is_counting || before.recalled_journals > 0 {
        return Ok(());
    }
    for quota in &after.quotas {
        let Some(was) = before.quotas.iter().find(|was| was.target == quota.target) else { continue };
        let passes = |limit: Option<u64>, from: u64, to: u64| limit.is_some_and(|limit| to > limit.max(from));
        if passes(quota.limits.bytes, was.used.bytes, quota.used.bytes)
            || passes(quota.limits.inodes, was.used.inodes, quota.used.inodes)
        {
            return Err(format!("{entry} passes a limit: {quota:?} had used {:?}", was.used).into());
        }
    }
    Ok(())
}

/// What a control entry that has succeeded did; `None` if it has only repeated an earlier one.
fn change_of(entry: &Entry, control: &Control, before: &After, after: &After) -> Option<Change> {
    let limits = |state: &After, target: QuotaTarget| {
        state.quotas.quotas.iter().find(|quota| quota.target == target).map(|quota| quota.limits)
    };
    let name = |target: QuotaTarget| match target {
        QuotaTarget::Directory(ino) => entry.paths.get(&ino).map(|path| format!("directory {path}")),
        _ => Some(target.to_string()),
    };
    let (action, subject) = match control {
        Control::Snapshot(SnapshotChange::Create { .. }) => {
            ("snapshot create", after.snapshots.iter().find(|snapshot| snapshot.index == entry.index)?.name.clone())
        }
        Control::Snapshot(SnapshotChange::Delete { index }) => {
            let snapshot = before.snapshots.iter().find(|it| it.index == *index && it.state != SnapshotState::Deleting)?;
            ("snapshot delete", snapshot.name.clone())
        }
        Control::Quota(QuotaChange::Set { target, .. }) if limits(before, *target) != limits(after, *target) => {
            ("quota set", name(*target).unwrap_or_default())
        }
        Control::Quota(QuotaChange::Delete { target }) => ("quota delete", name(*target).unwrap_or_default()),
        Control::Repair(_) => ("fsck repair", "1 correction".to_owned()),
        _ => return None,
    };
    Some(Change { action, subject })
}
