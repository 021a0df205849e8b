//! What clients and operators do in a world with trees: they clone directories, take and delete snapshots, set tight quotas, and repair.

use crate::handovers::Checked;
use crate::handovers::upkeep::PAGE;
use crate::handovers::world::World;
use farshore_meta::kv::KvRead;
use farshore_types::quota::{QuotaChange, QuotaTarget};
use farshore_types::snapshot::SnapshotChange;
use farshore_types::xattr::MAX_XATTR_VALUE;
use farshore_types::{
    CloneAction, CloneProgress, Cloner, Control, Correction, Ino, JobId, NewNode, Op, Repair, Role, Sequence, SessionId,
    SessionRequest, SharedBody, XattrMode,
};

/// The names that clones of trees can get.
const CLONE_NAMES: u64 = 4;
/// An operator who sees so many snapshots deletes one.
const SNAPSHOTS: usize = 2;
/// Copying so many files with the longest attribute takes more than one entry's budget.
const HEAVY_FILES: usize = 6;
/// Jobs that need more entries after the faults have ended fail the world.
const JOB_ENTRIES_MAX: usize = 64;

/// Whether a path of the oracle is the top of a cloned tree.
pub fn is_cloned(path: &str) -> bool {
    path.starts_with("/t") && !path.contains('f')
}

/// Begins a clone of a directory, or goes on with the client's. `draw` chooses its name.
pub fn next_of_tree_clone(last: Option<CloneProgress>, source: Ino, draw: u64) -> CloneAction {
    match last {
        None => CloneAction::Begin { source, parent: Ino::ROOT, cloner: Cloner { preserve: true, ..Cloner::default() } },
        Some(CloneProgress { clone, is_complete: false, .. }) => CloneAction::Step { clone },
        Some(CloneProgress { clone, .. }) => {
            CloneAction::Finish { clone, parent: Ino::ROOT, name: format!("t{}", draw % CLONE_NAMES).into_bytes() }
        }
    }
}

impl World {
    /// Makes `/d0/sub` with some files, before the faults begin. Copies of a heavy tree take several entries.
    pub fn make_first_tree(&mut self) -> Checked {
        self.open_session(0, 0);
        self.commit_all(0)?;
        let session = *self.oracle.opened.first().ok_or("no session has opened")?;
        // No client goes on with this session.
        self.clients[0] = None;
        let d0 = self.make(session, Ino::ROOT, "d0", NewNode::Directory)?;
        let sub = self.make(session, d0, "sub", NewNode::Directory)?;
        let (files, length) = if self.has_heavy_tree { (HEAVY_FILES, MAX_XATTR_VALUE) } else { (2, 1) };
        for number in 0..files {
            let ino = self.make(session, sub, &format!("f1{number}"), NewNode::File)?;
            let (name, value) = (b"user.load".to_vec(), Some(vec![number as u8; length]));
            self.carry_out(session, Op::SetXattr { ino, name, value, mode: XattrMode::Set, clear_set_gid: false })?;
        }
        self.converge()
    }

    fn make(&mut self, session: SessionId, parent: Ino, name: &str, node: NewNode) -> Checked<Ino> {
        self.carry_out(session, Op::Make { parent, name: name.as_bytes().to_vec(), node, mode: 0o755, uid: 0, gid: 0 })?;
        let made = self.oracle.winner.operations.first().and_then(|operation| operation.ino);
        made.ok_or_else(|| format!("{name} of the first tree was not made").into())
    }

    fn carry_out(&mut self, session: SessionId, op: Op) -> Checked {
        let last = self.oracle.winner.sequences.get(&session).copied().unwrap_or_default();
        let request =
            SessionRequest { session, sequence: Sequence(last.0 + 1), acknowledged: Sequence(0), at: None, op: op.into() };
        self.propose_shared(0, SharedBody::Batch(vec![request]));
        self.commit_all(0)
    }

    /// Follows each ordinary step.
    pub fn step_trees(&mut self) -> Checked {
        match self.dice.below(40) {
            0..2 => self.act_as(Role::Primary, World::change_snapshots),
            2..4 => self.act_as(Role::Primary, World::change_quotas),
            4 => self.act_as(Role::Primary, World::miscount_or_repair),
            5..9 => self.act_as(Role::Primary, World::run_jobs),
            9..21 => self.act_as(Role::Primary, World::serve),
            _ => Ok(()),
        }
    }

    fn run_jobs(&mut self, at: usize, kv: &dyn KvRead) -> Checked {
        if let Some(from) = farshore_meta::next_job(kv, None)? {
            self.propose_control(at, Control::RunJobs { from });
        }
        Ok(())
    }

    /// A snapshot that is asked for while another is being taken fails, and no manifest may name it.
    fn change_snapshots(&mut self, at: usize, kv: &dyn KvRead) -> Checked {
        let all = farshore_meta::snapshot_catalog(kv)?.snapshots;
        let change = match self.dice.pick(&all) {
            Some(snapshot) if all.len() >= SNAPSHOTS => SnapshotChange::Delete { index: snapshot.index },
            _ => SnapshotChange::Create { name: format!("s{}", self.now.0), path: "/".into(), nonce: 0 },
        };
        self.propose_control(at, Control::Snapshot(change));
        Ok(())
    }

    /// Sets limits that the clients soon reach or have passed already, or deletes a quota.
    fn change_quotas(&mut self, at: usize, kv: &dyn KvRead) -> Checked {
        let head = self.clusters[at].head();
        let directories: Vec<Ino> = head.paths.iter().filter(|(_, path)| !path.contains('f')).map(|(ino, _)| *ino).collect();
        let (target, scale) = match (self.dice.below(4), self.dice.pick(&directories)) {
            (0..2, Some(ino)) => (QuotaTarget::Directory(ino), 1),
            (2, _) => (QuotaTarget::User(0), 6),
            _ => (QuotaTarget::Volume, 6),
        };
        let change = match self.dice.pick(&farshore_meta::quotas(kv)?.quotas) {
            Some(quota) if self.dice.chance(550) => QuotaChange::Delete { target: quota.target },
            _ => {
                let (pages, inodes) = (self.dice.between(8, 40) * scale, self.dice.between(3, 10) * scale);
                QuotaChange::Set { target, bytes: Some(pages * u64::from(PAGE)), inodes: Some(inodes) }
            }
        };
        self.propose_control(at, Control::Quota(change));
        Ok(())
    }

    /// Proposes the repair that a recount asks for. If it asks for none, a false repair makes the volume count one inode too many:
    /// only an entry can plant a fault that every cluster has, and that a rewind takes back.
    fn miscount_or_repair(&mut self, at: usize, kv: &dyn KvRead) -> Checked {
        let found = self.recount_of(at, kv)?;
        let wrong =
            Repair { epoch: found.epoch, index: found.index, corrections: vec![Correction::Usage { bytes: 0, inodes: 1 }] };
        self.propose_control(at, Control::Repair(found.repair(false).unwrap_or(wrong)));
        Ok(())
    }

    /// After the world has converged: all sessions end, the jobs must finish, and one repair must leave no fault.
    pub fn finish_trees(&mut self) -> Checked {
        let at = self.oracle.winner.author();
        for session in self.clusters[at].read(farshore_meta::session_ids)? {
            self.propose_control(at, Control::Expire { session });
        }
        self.commit_all(at)?;
        let mut entries = 0;
        while let Some(from) = self.clusters[at].read(|kv| farshore_meta::next_job(kv, None))? {
            if entries == JOB_ENTRIES_MAX {
                return Err(format!("the job {from:?} does not end").into());
            }
            entries += 1;
            self.report.events.extend(matches!(from, JobId::CloneTree(_)).then_some("unfinished clone removed"));
            self.propose_control(at, Control::RunJobs { from });
            self.commit_all(at)?;
        }
        if let Some(repair) = self.clusters[at].read(|kv| farshore_meta::recount(kv, &|_| {}))?.repair(false) {
            self.act(at, |world, at, kv| world.recount_of(at, kv).map(drop))?;
            self.propose_control(at, Control::Repair(repair));
            self.commit_all(at)?;
        }
        self.converge()
    }
}
