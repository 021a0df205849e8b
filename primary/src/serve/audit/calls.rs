//! Says what operators' calls do, in the words of the audit log and of the console's events.

use super::events::PATH_BYTES_MAX;
use crate::machine::state::State;
use farshore_meta::path_of;
use farshore_types::name::text;
use farshore_types::quota::{QuotaChange, QuotaTarget};
use farshore_types::snapshot::SnapshotChange;
use farshore_types::{ClusterId, RegionChange, RegionId, VolumeRecord, counted};
use farshore_wire::admin::{AdminAnswer, AdminCall};
use farshore_wire::audit::AuditEvent;
use farshore_wire::handover::HandoverCall;
use farshore_wire::size::bytes;

/// What the numbers in a call stand for, as far as that is known.
#[derive(Default)]
struct Names {
    volume: Option<VolumeRecord>,
    /// The path of the directory that gets a quota, or moves.
    directory: Option<String>,
    /// The name and the directory of a snapshot that is deleted.
    snapshot: Option<String>,
}

impl Names {
    fn region(&self, id: &RegionId) -> String {
        let known = self.volume.iter().flat_map(|volume| &volume.regions).find(|region| region.id == *id);
        known.map_or_else(|| format!("region {id}"), |region| region.name.clone())
    }

    fn cluster(&self, id: ClusterId) -> String {
        let known = self.volume.as_ref().and_then(|volume| volume.region_of(id));
        known.map_or_else(|| format!("cluster {id}"), |region| region.name.clone())
    }

    /// The event's path names a directory.
    fn quota(&self, change: &QuotaChange) -> (&'static str, String) {
        let (action, of_numbers) = change.described();
        let (target, space, inodes) = match *change {
            QuotaChange::Set { target, bytes, inodes } => (target, bytes, inodes),
            QuotaChange::Delete { target } => (target, None, None),
            QuotaChange::Recount => return (action, of_numbers),
        };
        let parts = [
            self.directory.is_none().then(|| target.to_string()),
            space.map(|limit| if limit == 0 { "any space".to_owned() } else { format!("at most {}", bytes(limit)) }),
            inodes.map(|limit| {
                if limit == 0 { "any number of inodes".to_owned() } else { format!("at most {}", counted(limit, "inode")) }
            }),
        ];
        (action, parts.into_iter().flatten().collect::<Vec<_>>().join(", "))
    }
}

/// `None` for a read-only call, and for routine calls between clusters. It reads no state, so it may run for any caller.
pub fn of_call(call: &AdminCall) -> Option<AuditEvent> {
    describe(call, Names::default())
}

/// As [`of_call`], with the names of regions and snapshots and the path of a directory in place of their numbers.
pub fn of_call_in(state: &State, call: &AdminCall) -> Option<AuditEvent> {
    of_call(call)?;
    let names = state.read(|kv| {
        let directory = match call {
            AdminCall::Quota {
                change:
                    QuotaChange::Set { target: QuotaTarget::Directory(ino), .. }
                    | QuotaChange::Delete { target: QuotaTarget::Directory(ino) },
            } => path_of(kv, *ino)?,
            AdminCall::Move { directory, .. } => path_of(kv, *directory)?.or_else(|| Some(format!("inode {directory}").into())),
            _ => None,
        };
        let snapshot = match call {
            AdminCall::Snapshot { change: SnapshotChange::Delete { index } } => {
                farshore_meta::snapshot_catalog(kv)?.snapshots.into_iter().find(|known| known.index == *index)
            }
            _ => None,
        };
        Ok(Names {
            snapshot: snapshot.map(|it| format!("{} of {}", it.name, it.path)),
            volume: farshore_meta::volume(kv)?,
            directory: directory.map(|path| text(&path[..path.len().min(PATH_BYTES_MAX)])),
        })
    });
    // The read fails only while the node is stopping.
    describe(call, names.unwrap_or_default())
}

/// Completes the event of a call that has succeeded. `None` if it was one of several that a command makes, and has changed nothing.
pub fn completed(event: AuditEvent, answer: &AdminAnswer) -> Option<AuditEvent> {
    match answer {
        AdminAnswer::Evicted { count: 0, .. } | AdminAnswer::Plan { moves: None } => None,
        AdminAnswer::Evicted { count, .. } => Some(AuditEvent { detail: counted(*count, "entry"), ..event }),
        AdminAnswer::Plan { moves: Some(moves) } => Some(AuditEvent { detail: counted(moves.len(), "move"), ..event }),
        _ => Some(event),
    }
}

fn describe(call: &AdminCall, names: Names) -> Option<AuditEvent> {
    use {AdminCall as A, HandoverCall as H};
    let (action, detail) = match call {
        A::Initialize { .. } => ("initialize", String::new()),
        A::MemberAdd { member, .. } => ("node add", member.name.clone()),
        A::MemberChange { add, remove } => ("node change", member_change(*add, *remove)),
        A::Recover { generation } => ("node recover", format!("generation {generation}")),
        A::Format { .. } | A::FormatEncrypted { .. } => ("format", String::new()),
        A::LoadBegin { plan } => ("load", format!("{} records", plan.records)),
        A::Dump { offset: 0, .. } | A::DumpAt { offset: 0, .. } => ("dump", String::new()),
        A::Follow { .. } => ("follow", String::new()),
        A::RosterAdd { cluster } => ("mirror add", names.cluster(ClusterId(*cluster))),
        A::Retire { cluster } => ("mirror remove", names.cluster(ClusterId(*cluster))),
        A::ReplicationPause { reason, by, .. } => ("replication pause", format!("by {by}: {reason}")),
        A::ReplicationResume { .. } => ("replication resume", String::new()),
        A::ReplicationLimit { bytes_per_second: None, by, .. } => ("replication limit", format!("by {by}: none")),
        A::ReplicationLimit { bytes_per_second: Some(rate), by, reason, .. } => {
            ("replication limit", format!("by {by}: {}/s {reason}", bytes(*rate)))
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
        A::Region { change } => ("region change", region_change(change, &names)),
        A::ReplaceBucket { region, address, .. } => ("bucket replace", format!("{region}: {address}")),
        A::RegionRemove { region } => ("region remove", region.clone()),
        A::TokenAdd { token } => {
            let access = if token.grant.is_operator { "operator".to_owned() } else { token.grant.access.to_string() };
            ("token create", format!("{} {}: {access} {}", token.id, token.name, token.subdir))
        }
        A::Snapshot { change } => {
            let (action, of_numbers) = change.described()?;
            (action, names.snapshot.clone().unwrap_or(of_numbers))
        }
        A::TokenRevoke { id } => ("token revoke", id.to_string()),
        A::TrashDays { days } => ("trash days", days.to_string()),
        A::Compression { compression } => ("compression", compression.name().to_owned()),
        A::KeyringSet { keyring } => ("key rotate", keyring.described()),
        A::Quota { change } => names.quota(change),
        A::TrashEmpty | A::TrashEvict { .. } => ("trash empty", String::new()),
        A::Packing { set: Some(on) } => ("config", format!("packing {}", if *on { "on" } else { "off" })),
        A::Move { to, .. } => ("zone move", format!("to zone {to}")),
        A::MoveCancel { number } => ("zone move", format!("cancel move {number}")),
        A::Balancing { on } => ("zone balance", if *on { "on" } else { "off" }.to_owned()),
        A::Balance { dry_run: false, .. } => ("zone balance", String::new()),
        A::ZonesAdd { count } => ("zone add", counted(u64::from(*count), "zone")),
        A::TopologyApplied { .. } => ("apply", String::new()),
        A::Upgrade { to } => ("upgrade", format!("to version {to}")),
        A::Handover { step: H::Freeze { freeze, dry_run: false, .. } } => {
            ("switchover", format!("to {}", names.cluster(freeze.to)))
        }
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
        | A::RemovedLinks { .. }
        | A::Unpurged { .. }
        | A::Withheld
        | A::Lacking { .. }
        | A::LackingPage { .. }
        | A::Packing { .. }
        | A::Packs { .. }
        | A::OwnGarbage { .. }
        | A::Zone
        | A::ZonesCheck
        | A::Parts { .. }
        | A::Paths { .. }
        | A::Resolve { .. }
        | A::PathsBeforeRemoval { .. }
        | A::Walk { .. }
        | A::Loans { .. }
        | A::UnknownLoans { .. }
        | A::DumpAt { .. }
        | A::Announced { .. }
        | A::Tally
        | A::Moves
        | A::Balance { .. }
        | A::QuotaDirectories
        | A::Owed { .. }
        | A::AllPaths { .. }
        | A::Watermarks
        | A::Scrub { .. }
        | A::ScrubBackup { .. }
        | A::Audit { .. } => return None,
    };
    Some(AuditEvent { action: action.to_owned(), path: names.directory, detail: super::short(&detail), ..AuditEvent::default() })
}

fn member_change(add: Option<u64>, remove: Option<u64>) -> String {
    let parts = [add.map(|id| format!("add node {id}")), remove.map(|id| format!("remove node {id}"))];
    parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
}

fn region_change(change: &RegionChange, names: &Names) -> String {
    use RegionChange as C;
    let name = |id: &RegionId| names.region(id);
    match change {
        C::Add { name, address, .. } => format!("add {name} with the bucket {address}"),
        C::Workers { region, from } => {
            format!("{} gets its workers from {}", name(region), Vec::from_iter(from.iter().map(name)).join(", "))
        }
        C::Address { region, address } => format!("the bucket of {} is at {address}", name(region)),
        C::WriteTo { region, to: Some(to) } => format!("clients in {} write to the bucket of {}", name(region), name(to)),
        C::WriteTo { region, to: None } => format!("clients in {} write to their own bucket", name(region)),
        C::LetGo { region, .. } => format!("{} lets its former buckets go", name(region)),
        C::Release { region } => format!("nobody writes to the bucket of {} any more", name(region)),
        C::Remove { region, .. } => format!("remove {}", name(region)),
        C::Sweep { region } => format!("remove the ledger of {}", name(region)),
        C::AddCluster { region, nodes } | C::AddNumberedCluster { region, nodes, .. } => {
            format!("{} gets the nodes {}", name(region), nodes.join(", "))
        }
        C::RetireCluster { cluster } => format!("retire the nodes of {}", names.cluster(*cluster)),
    }
}
