//! Describes the control entries that an operator would have to repeat after a failover has undone them (law 22). Entries that the
//! clusters make by themselves are left out, except scheduled snapshots.

use farshore_meta::kv::{KvRead, StorageError};
use farshore_syncer::LocalOp;
use farshore_types::load::LoadStep;
use farshore_types::loss::LostChange;
use farshore_types::quota::{QuotaChange, QuotaTarget};
use farshore_types::snapshot::SnapshotChange;
use farshore_types::{ClusterId, Control, LogIndex, RegionChange, RegionId, Setting, SharedBody, SharedEntry, VolumeRecord};

/// An action, in the words of the audit log, and its detail.
type Description = (&'static str, String);

/// The change that the entry at `index` has made. The state must still have the entry, because it has the names of the regions.
pub(super) fn of(kv: &dyn KvRead, index: LogIndex, entry: &SharedEntry) -> Result<Option<LostChange>, StorageError> {
    let SharedBody::Control(control) = &entry.body else { return Ok(None) };
    // The quota of a directory is listed by the zone that knows its path.
    let control = match control.original() {
        original @ Control::Quota(
            QuotaChange::Set { target: QuotaTarget::Directory(ino), .. }
            | QuotaChange::Delete { target: QuotaTarget::Directory(ino) },
        ) => {
            if farshore_meta::elsewhere(kv, *ino)?.is_some() {
                return Ok(None);
            }
            original
        }
        _ => control,
    };
    let Some(volume) = farshore_meta::volume(kv)? else { return Ok(None) };
    let Some((action, detail)) = by_name(kv, index, control)?.or_else(|| describe(control, &volume)) else { return Ok(None) };
    let rows = farshore_meta::changed_rows(kv, index)?;
    let counts = match control {
        // The version is part of the header.
        Control::Version(_) => true,
        // Backups move their hold by themselves once it exists.
        Control::KeepBlocks { from: Some(_) } => rows.contains(&false),
        _ => !rows.is_empty(),
    };
    Ok(counts.then(|| LostChange { epoch: entry.epoch, index, time: entry.time, action: action.to_owned(), detail }))
}

/// Describes an entry that has only a number for its snapshot or directory, or no name at all. After the rewind, such a number may mean
/// nothing. `None` if the state has no name either.
fn by_name(kv: &dyn KvRead, index: LogIndex, control: &Control) -> Result<Option<Description>, StorageError> {
    Ok(match control {
        Control::Snapshot(SnapshotChange::Delete { index: of }) => farshore_meta::snapshot_before(kv, *of, index)?
            .map(|snapshot| ("snapshot delete", format!("{} of {}", snapshot.name, snapshot.path))),
        // Nobody has to repeat a schedule's run, but users may have counted on its snapshot.
        Control::Snapshot(SnapshotChange::Run { name }) => {
            let taken = farshore_meta::snapshot_catalog(kv)?.snapshots.into_iter().find(|snapshot| snapshot.index == index);
            taken.map(|snapshot| ("snapshot create", format!("{} of {}, by the schedule {name}", snapshot.name, snapshot.path)))
        }
        Control::Quota(change @ (QuotaChange::Set { target, .. } | QuotaChange::Delete { target })) => {
            let QuotaTarget::Directory(ino) = *target else { return Ok(None) };
            let (action, detail) = change.described();
            let named = |path: Vec<u8>| format!("directory {}", farshore_types::name::text(&path));
            let path = farshore_meta::path_of(kv, ino)?;
            path.map(|path| (action, detail.replacen(&target.to_string(), &named(path), 1)))
        }
        _ => None,
    })
}

fn region_name(volume: &VolumeRecord, id: RegionId) -> String {
    volume.region_by_id(id).map_or_else(|| format!("region {}", id.0), |region| region.name.clone())
}

fn cluster_name(volume: &VolumeRecord, cluster: ClusterId) -> String {
    let region = volume.regions.iter().find(|region| region.cluster == Some(cluster) || region.retired.contains(&cluster));
    region.map_or_else(|| format!("cluster {cluster}"), |region| region.name.clone())
}

fn describe(control: &Control, volume: &VolumeRecord) -> Option<Description> {
    Some(match control {
        Control::AddToken(token) => ("token create", format!("{} ({})", token.id, token.name)),
        Control::RevokeToken { id } => ("token revoke", id.to_string()),
        Control::Version(version) => ("upgrade", format!("to version {version}")),
        Control::Set(Setting::RequiredFeatures(_)) => ("required features", "changed".to_owned()),
        Control::Set(Setting::Packing(packing)) => ("packing", if *packing { "on" } else { "off" }.to_owned()),
        Control::Zone(farshore_types::zone::ZoneChange::Add(zone)) => ("zone add", format!("zone {zone}")),
        Control::TrashDays(days) => ("trash days", days.to_string()),
        Control::Compression(compression) => ("compression", compression.name().to_owned()),
        Control::Set(Setting::Keyring(keyring)) => ("key rotate", keyring.described()),
        Control::EmptyTrash => ("trash empty", "what was in it is back".to_owned()),
        Control::EvictTrash(entries) => ("trash empty", format!("{} back", farshore_types::counted(entries.len(), "entry"))),
        Control::Repair(repair) => ("fsck repair", farshore_types::counted(repair.corrections.len(), "correction")),
        Control::Load(LoadStep::Begin(_)) => ("load", "the same command loads the dump again".to_owned()),
        Control::Quota(change) => change.described(),
        Control::Topology(_) => ("apply", "a changed topology".to_owned()),
        Control::KeepBlocks { from: Some(_) } => ("backup on", "dropped blocks are kept for it".to_owned()),
        Control::KeepBlocks { from: None } => ("backup off", "dropped blocks are no longer kept".to_owned()),
        Control::DismissLosses => ("manifest dismiss", "the losses of earlier failovers".to_owned()),
        Control::RosterAdd { cluster } => ("mirror add", cluster_name(volume, *cluster)),
        Control::RosterRemove { cluster } => ("mirror remove", cluster_name(volume, *cluster)),
        Control::ReplaceBucket { region, address, .. } => {
            ("bucket replace", format!("{} by {address}", region_name(volume, *region)))
        }
        Control::Snapshot(change) => return change.described(),
        Control::Region(change) => return of_region(change, volume),
        Control::Ledger { region, op } => return of_ledger(&LocalOp::decode(op).ok()?, &region_name(volume, *region)),
        _ => return None,
    })
}

fn of_region(change: &RegionChange, volume: &VolumeRecord) -> Option<Description> {
    let name = |region: &RegionId| region_name(volume, *region);
    Some(match change {
        RegionChange::Add { name, address, .. } => ("region add", format!("{name} with {address}")),
        RegionChange::Release { region } => ("region release", name(region)),
        RegionChange::Remove { region, .. } => ("region remove", name(region)),
        RegionChange::AddCluster { region, .. } | RegionChange::AddNumberedCluster { region, .. } => ("mirror add", name(region)),
        RegionChange::RetireCluster { cluster } => ("mirror remove", cluster_name(volume, *cluster)),
        RegionChange::Address { region, address } => ("bucket address", format!("{} at {address}", name(region))),
        RegionChange::Workers { region, from } => {
            ("region workers", format!("{} from [{}]", name(region), from.iter().map(name).collect::<Vec<_>>().join(", ")))
        }
        RegionChange::WriteTo { region, to } => {
            ("first bucket", format!("{} writes to {}", name(region), name(to.as_ref().unwrap_or(region))))
        }
        _ => return None,
    })
}

/// Only a region without a cluster has its pauses and limits in the shared state. Those of the others stay where they were set.
fn of_ledger(op: &LocalOp, region: &str) -> Option<Description> {
    Some(match op {
        LocalOp::Pause { by, .. } => ("replication pause", format!("{region}, by {by}")),
        LocalOp::Resume => ("replication resume", region.to_owned()),
        LocalOp::Limit(Some(limit)) => ("replication limit", format!("{region}: {} B/s", limit.bytes_per_second)),
        LocalOp::Limit(None) => ("replication limit", format!("{region}: none")),
        LocalOp::WriteOff { block, .. } => ("write-off", format!("block {block} in {region}")),
        LocalOp::UndoWriteOff { block, .. } => ("undo write-off", format!("block {block} in {region}")),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake;
    use farshore_types::snapshot::SnapshotRule;
    use farshore_types::{Features, TokenId, Uuid};
    use farshore_wire::admin::{AdminAnswer, AdminCall};

    #[tokio::test]
    async fn law_22_what_an_operator_has_changed_is_named_unless_it_failed() {
        let (node, _) = fake::node(0);
        assert_eq!(node.admin(AdminCall::Format { volume: fake::volume_with_bucket() }).await, AdminAnswer::Done);
        let (name, address) = ("sa".to_owned(), "file:///sa".to_owned());
        let add = RegionChange::Add { name, nodes: vec![], bucket: Uuid([9; 16]), address, workers_from: vec![RegionId(0)] };
        let pause = LocalOp::Pause { until: farshore_types::ControlTime(9), reason: String::new(), by: "root".to_owned() };
        let rule = SnapshotRule { name: "daily".to_owned(), path: "/".to_owned(), every_seconds: 60, keep: 1 };
        let cases = [
            (Control::Region(add), Some("region add: sa with file:///sa")),
            (Control::Ledger { region: fake::AP, op: pause.encode() }, Some("replication pause: ap, by root")),
            (Control::Set(Setting::RequiredFeatures(Features::SHARED_SLICES)), Some("required features: changed")),
            (Control::KeepBlocks { from: Some(LogIndex(1)) }, Some("backup on: dropped blocks are kept for it")),
            (Control::KeepBlocks { from: Some(LogIndex(2)) }, None),
            (Control::RevokeToken { id: TokenId([1; 8]) }, None),
            (Control::Snapshot(SnapshotChange::Schedule(rule)), Some("snapshot schedule: daily of / every 60 s, keeping 1")),
            (Control::Snapshot(SnapshotChange::Delete { index: LogIndex(1) }), None),
        ];
        for (control, expected) in cases {
            let body = SharedBody::Control(control);
            node.propose_shared(body.clone()).await.unwrap();
            let header = node.state.header().unwrap();
            let entry = SharedEntry { epoch: header.lineage.head_id(), time: header.time, body };
            let change = node.state.read(|kv| of(kv, header.index, &entry)).unwrap();
            assert_eq!(change.map(|change| format!("{}: {}", change.action, change.detail)).as_deref(), expected);
        }
        let lost = async |change: SnapshotChange| {
            let body = SharedBody::Control(Control::Snapshot(change));
            node.propose_shared(body.clone()).await.unwrap();
            let header = node.state.header().unwrap();
            let entry = SharedEntry { epoch: header.lineage.head_id(), time: header.time, body };
            node.state.read(|kv| of(kv, header.index, &entry)).unwrap().unwrap()
        };
        let taken = lost(SnapshotChange::Run { name: "daily".to_owned() }).await;
        let name = farshore_types::snapshot::timed_name("daily", taken.time);
        assert_eq!((taken.action.as_str(), taken.detail), ("snapshot create", format!("{name} of /, by the schedule daily")));
        let deleted = lost(SnapshotChange::Delete { index: taken.index }).await;
        assert_eq!((deleted.action.as_str(), deleted.detail), ("snapshot delete", format!("{name} of /")));
    }
}
