//! Says what operations and operators' calls do, in the words of the audit log.

use farshore_meta::Paths;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::name::text;
use farshore_types::{Ino, MAX_NAME, NewNode, Op, Outcome, Query, QueryReply, RegionChange, RegionId, Reply};
use farshore_wire::admin::AdminCall;
use farshore_wire::audit::AuditEvent;
use farshore_wire::handover::HandoverCall;

/// A record has only the beginning of a longer path.
pub(super) const PATH_BYTES_MAX: usize = 4096;

/// An inode, or a name in a directory.
struct Subject {
    ino: Ino,
    name: Option<Vec<u8>>,
    /// The inode's path, once it is known.
    path: Option<Vec<u8>>,
}

impl Subject {
    fn find(&mut self, kv: &dyn KvRead, paths: &mut Paths) -> Result<(), StorageError> {
        if self.path.is_none() {
            self.path = paths.latest(kv, self.ino)?.map(|path| path[..path.len().min(PATH_BYTES_MAX)].to_vec());
        }
        Ok(())
    }

    fn text(self) -> String {
        let base = self.path.map_or_else(|| format!("inode {}", self.ino), |path| text(&path));
        self.name.map_or_else(|| base.clone(), |name| format!("{}/{}", base.trim_end_matches('/'), text(&name)))
    }
}

/// An operation whose outcome is not known yet.
pub struct Intent {
    action: &'static str,
    subject: Subject,
    to: Option<Subject>,
    detail: String,
}

impl Intent {
    /// `None` for an operation that changes nothing which a program can see, or only an access time.
    pub fn of(op: &Op) -> Option<Intent> {
        let inode = |ino: &Ino| Subject { ino: *ino, name: None, path: None };
        let entry = |parent, name: &[u8]| Subject { name: Some(name[..name.len().min(MAX_NAME + 1)].to_vec()), ..inode(parent) };
        let (action, subject, to, detail) = match &*op.effective() {
            Op::Make { parent, name, node, uid, .. } | Op::MakeAs { parent, name, node, uid, .. } => {
                let action = match node {
                    NewNode::File => "create",
                    NewNode::Directory => "mkdir",
                    NewNode::Symlink(_) => "symlink",
                    _ => "mknod",
                };
                (action, entry(parent, name), None, format!("uid {uid}"))
            }
            Op::Unlink { parent, name } | Op::UnlinkInode { parent, name, .. } => {
                ("unlink", entry(parent, name), None, String::new())
            }
            Op::Rmdir { parent, name } => ("rmdir", entry(parent, name), None, String::new()),
            Op::MakeUnnamed { parent, uid, .. } => ("create", inode(parent), None, format!("a file without a name, uid {uid}")),
            Op::Punch { ino, offset, length, .. } => ("write", inode(ino), None, format!("a hole of {length} bytes at {offset}")),
            Op::Rename { parent, name, new_parent, new_name, mode } => {
                let detail = if matches!(mode, farshore_types::RenameMode::Whiteout { .. }) { "leaves a whiteout" } else { "" };
                ("rename", entry(parent, name), Some(entry(new_parent, new_name)), detail.to_owned())
            }
            Op::Link { ino, new_parent, new_name } => ("link", inode(ino), Some(entry(new_parent, new_name)), String::new()),
            Op::SetAttr { ino, mode, uid, gid, atime, mtime } => {
                let parts = [
                    mode.map(|mode| format!("mode {mode:04o}")),
                    uid.map(|uid| format!("uid {uid}")),
                    gid.map(|gid| format!("gid {gid}")),
                    atime.or(*mtime).map(|_| "times".to_owned()),
                ];
                ("setattr", inode(ino), None, parts.into_iter().flatten().collect::<Vec<_>>().join(", "))
            }
            Op::SetXattr { ino, name, value, .. } => {
                let action = if value.is_some() { "setxattr" } else { "removexattr" };
                // The value is left out, because it may be a secret.
                (action, inode(ino), None, farshore_types::name::text(&name[..name.len().min(MAX_NAME + 1)]))
            }
            Op::SetFlags { ino, flags } => ("setflags", inode(ino), None, flags.letters()),
            Op::Truncate { ino, size } | Op::Extend { ino, size } => ("truncate", inode(ino), None, format!("{size} bytes")),
            Op::CommitSlices { ino, .. } | Op::CommitStaged { ino, .. } | Op::CommitAppend { ino, .. } => {
                ("write", inode(ino), None, String::new())
            }
            Op::AppendSlices { ino, .. } => ("write", inode(ino), None, String::new()),
            Op::ShareSlices { source, ino, .. } => ("write", inode(ino), None, format!("slices of inode {source}")),
            Op::CloneTree(farshore_types::CloneAction::Begin { source, parent, cloner }) => {
                ("clone", inode(source), Some(inode(parent)), format!("begun by uid {}", cloner.uid))
            }
            Op::CloneTree(farshore_types::CloneAction::Finish { parent, name, .. }) => {
                ("clone", entry(parent, name), None, "complete".to_owned())
            }
            Op::CloneTree(_) => return None,
            // The cluster cannot check that a merge keeps the file's bytes.
            Op::Merge(merge) => ("write", inode(&merge.ino), None, "merge of small writes".to_owned()),
            Op::Salvage(salvage) => ("write", inode(&salvage.ino), None, "salvage from older slices".to_owned()),
            Op::AllocSlices { .. }
            | Op::CloseSlices { .. }
            | Op::SetAtime { .. }
            | Op::AllocInos { .. }
            | Op::ReleaseLeases { .. }
            | Op::Recall { .. }
            | Op::Lock { .. }
            | Op::ReportStaged { .. }
            | Op::Journal { .. }
            | Op::UseBucket { .. } => return None,
        };
        Some(Intent { action, subject, to, detail })
    }

    /// Resolves the paths that are still unknown. Called before the operation, which may remove them, and after it, for paths that
    /// concurrent operations created.
    pub fn find(&mut self, kv: &dyn KvRead, paths: &mut Paths) -> Result<(), StorageError> {
        std::iter::once(&mut self.subject).chain(&mut self.to).try_for_each(|subject| subject.find(kv, paths))
    }

    pub fn ended(
        mut self,
        kv: &dyn KvRead,
        paths: &mut Paths,
        outcome: Result<&Outcome, &str>,
    ) -> Result<AuditEvent, StorageError> {
        self.find(kv, paths)?;
        match (outcome, self.to.as_ref().unwrap_or(&self.subject)) {
            (Ok(Ok(Reply::Attr(made))), Subject { ino, name: Some(name), .. }) => paths.note(made.ino, *ino, name),
            (Ok(Ok(_)), Subject { ino, name: Some(name), .. }) if self.to.is_some() => {
                let moved = farshore_meta::query(kv, &Query::Lookup { parent: *ino, name: name.clone() })?;
                if let Ok(QueryReply::Attr(moved)) = moved {
                    paths.note(moved.ino, *ino, name);
                }
            }
            _ => {}
        }
        let error = outcome.map_or_else(|why| Some(why.to_owned()), |outcome| outcome.as_ref().err().map(ToString::to_string));
        let (path, to) = (Some(self.subject.text()), self.to.map(Subject::text));
        Ok(AuditEvent { action: self.action.to_owned(), path, to, detail: self.detail, error })
    }
}

/// `None` for a read-only call, and for routine calls between clusters.
pub fn of_call(call: &AdminCall) -> Option<AuditEvent> {
    use {AdminCall as A, HandoverCall as H};
    let (action, detail) = match call {
        A::Initialize { .. } => ("initialize", String::new()),
        A::MemberAdd { member, .. } => ("node add", member.name.clone()),
        A::MemberChange { add, remove } => ("node change", member_change(*add, *remove)),
        A::Recover { generation } => ("node recover", format!("generation {generation}")),
        A::Format { .. } | A::FormatEncrypted { .. } => ("format", String::new()),
        A::LoadBegin { plan } => ("load", format!("{} records", plan.records)),
        A::Dump { offset: 0, .. } => ("dump", String::new()),
        A::Follow { .. } => ("follow", String::new()),
        A::RosterAdd { cluster } => ("mirror add", format!("cluster {cluster}")),
        A::Retire { cluster } => ("mirror remove", format!("cluster {cluster}")),
        A::ReplicationPause { reason, by, .. } => ("replication pause", format!("by {by}: {reason}")),
        A::ReplicationResume { .. } => ("replication resume", String::new()),
        A::ReplicationLimit { bytes_per_second: None, by, .. } => ("replication limit", format!("by {by}: none")),
        A::ReplicationLimit { bytes_per_second: Some(rate), by, reason, .. } => {
            ("replication limit", format!("by {by}: {rate} B/s {reason}"))
        }
        A::ReplicationRetry { reason, .. } => ("replication retry", reason.clone().unwrap_or_default()),
        A::WriteOff { path, undo, reason, by, region } => {
            let region = region.as_ref().map(|region| format!(" for {region}")).unwrap_or_default();
            (if *undo { "undo write-off" } else { "write-off" }, format!("{}{region} by {by}: {reason}", text(path)))
        }
        A::SessionEvict { session } => ("session evict", session.to_string()),
        A::WorkerDrain { session } => ("worker drain", session.to_string()),
        A::FullSyncStart { dry_run: false, .. } => ("heal", String::new()),
        A::Repair { leaks_only, .. } => (if *leaks_only { "gc" } else { "fsck repair" }, String::new()),
        A::StepDown => ("step down", String::new()),
        #[cfg(feature = "planted-faults")]
        A::Rewind { to } => ("rewind", format!("to {to}")),
        A::Region { change } => ("region change", region_change(change)),
        A::ReplaceBucket { region, address, .. } => ("bucket replace", format!("{region}: {address}")),
        A::RegionRemove { region } => ("region remove", region.clone()),
        A::TokenAdd { token } => {
            ("token create", format!("{} {}: {} {}", token.id, token.name, token.grant.access, token.subdir))
        }
        A::Snapshot { change } => change.described()?,
        A::TokenRevoke { id } => ("token revoke", id.to_string()),
        A::TrashDays { days } => ("trash days", days.to_string()),
        A::Compression { compression } => ("compression", compression.name().to_owned()),
        A::KeyringSet { keyring } => ("key rotate", keyring.described()),
        A::Quota { change } => change.described(),
        A::TrashEmpty => ("trash empty", String::new()),
        A::TopologyApplied { .. } => ("apply", String::new()),
        A::Upgrade { to } => ("upgrade", format!("to version {to}")),
        A::RequireFeature { feature, required: true } => ("feature require", feature.clone()),
        A::RequireFeature { feature, required: false } => ("feature unrequire", feature.clone()),
        A::Handover { step: H::Freeze { freeze, dry_run: false, .. } } => ("switchover", format!("to cluster {}", freeze.to)),
        A::Handover { step: H::Promote(_) } => ("failover", String::new()),
        A::Handover { step: H::ForcePromote(_) } => ("failover", "forced".to_owned()),
        A::Handover { step: H::Rejoin } => ("failback", String::new()),
        A::Handover { step: H::Dismiss { .. } } => ("manifest dismiss", String::new()),
        A::Handover { .. }
        | A::FullSyncStart { .. }
        | A::Health
        | A::Groups
        | A::GroupStart
        | A::GroupRemove { .. }
        | A::Members
        | A::Survivor
        | A::Sample
        | A::Status
        | A::Lag
        | A::ReplicationStatus { .. }
        | A::ReplicationFailing { .. }
        | A::Sessions
        | A::Files { .. }
        | A::Presence { .. }
        | A::Tree { .. }
        | A::Recount { .. }
        | A::Garbage { .. }
        | A::FullSyncStatus { .. }
        | A::Locate { .. }
        | A::Identity { .. }
        | A::Volume
        | A::Clock
        | A::Examine
        | A::NodeLog { .. }
        | A::Keyring
        | A::Cache { .. }
        | A::Tokens
        | A::Snapshots
        | A::Trash { .. }
        | A::Quotas
        | A::QuotaTarget { .. }
        | A::Topology
        | A::LoadState
        | A::LoadAdd { .. }
        | A::Dump { .. }
        | A::Audit { .. } => return None,
    };
    Some(AuditEvent { action: action.to_owned(), detail: super::short(&detail), ..AuditEvent::default() })
}

fn member_change(add: Option<u64>, remove: Option<u64>) -> String {
    let parts = [add.map(|id| format!("add node {id}")), remove.map(|id| format!("remove node {id}"))];
    parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
}

/// A call names only a new region. It has the numbers of the others.
fn region_change(change: &RegionChange) -> String {
    use RegionChange as C;
    match change {
        C::Add { name, address, .. } => format!("add {name} with the bucket {address}"),
        C::Workers { region, from } => {
            let from: Vec<String> = from.iter().map(RegionId::to_string).collect();
            format!("region {region} gets its workers from the regions {}", from.join(", "))
        }
        C::Address { region, address } => format!("the bucket of region {region} is at {address}"),
        C::WriteTo { region, to: Some(to) } => format!("clients in region {region} write to the bucket of region {to}"),
        C::WriteTo { region, to: None } => format!("clients in region {region} write to their own bucket"),
        C::LetGo { region, .. } => format!("region {region} lets its former buckets go"),
        C::Release { region } => format!("nobody writes to the bucket of region {region} any more"),
        C::Remove { region, .. } => format!("remove region {region}"),
        C::Sweep { region } => format!("remove the ledger of region {region}"),
        C::AddCluster { region, nodes } | C::AddNumberedCluster { region, nodes, .. } => {
            format!("region {region} gets the nodes {}", nodes.join(", "))
        }
        C::RetireCluster { cluster } => format!("retire cluster {cluster}"),
    }
}
