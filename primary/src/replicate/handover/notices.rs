//! The notices in `status` about a cluster's part in handovers (law 28).

use super::HandoverState;
use farshore_types::{ClusterId, LocalTime, Role, VolumeRecord};
use farshore_wire::handover::Standing;

/// Returns the notices that a cluster's leader reports.
pub fn of(here: &Standing, volume: &VolumeRecord, memory: &HandoverState, now: LocalTime) -> Vec<String> {
    let name =
        |cluster: ClusterId| volume.region_of(cluster).map_or_else(|| format!("cluster {cluster}"), |region| region.name.clone());
    let (own, rank, volume) = (name(here.cluster), here.newest.rank(), &volume.name);
    let mut notices = vec![];
    match (here.role, here.frozen) {
        (Role::Fenced, _) => notices.push(format!(
            "{own} is fenced by epoch {} of {}; `farshore failback {volume} --to {own}` brings it back",
            rank.epoch.number,
            name(rank.epoch.cluster)
        )),
        (Role::Frozen, Some(freeze)) => notices.push(format!(
            "{own} is frozen until {0} decides the switchover; if {0} is lost: `farshore failover {volume} --to {own} --confirm-dead {0}`",
            name(freeze.to)
        )),
        (Role::Primary, _) => {
            let unheard: Vec<String> = memory.gate.unheard().iter().copied().map(name).collect();
            if let Some(evidence) = memory.gate.halted(rank) {
                let why = evidence.cause();
                notices.push(format!("{own} does not serve: {why}. A failover must choose a history; see runbooks/older-copy.md"));
            } else if let Some(why) = memory.gate.closed(now, rank) {
                notices.push(format!("{own} does not serve: {why}"));
            } else if !unheard.is_empty() {
                let unheard = unheard.join(", ");
                notices.push(format!("{own} serves although {unheard} has not confirmed since its return that it is still the primary"));
            }
            if memory.outbid {
                notices.push(format!(
                    "{own} was outbid; if the other region is lost: `farshore failover {volume} --to {own} --confirm-dead REGION`"
                ));
            }
            if memory.of_clients > rank {
                notices.push(format!(
                    "{own} refuses clients that have seen a newer epoch of {}; if that is lost, fail over to {own} with --force",
                    name(memory.of_clients.epoch.cluster)
                ));
            }
            if rank.failovers > here.dismissed.failovers {
                notices.push(format!(
                    "a loss manifest is open and keeps blocks; save the lost files with `farshore manifest export {volume} \
                     --manifest FILE --export DIR`, and only then give them up with `manifest dismiss`"
                ));
            }
        }
        _ => {}
    }
    notices.extend(memory.witness_notice.iter().map(|notice| format!("{own} {notice}")));
    notices
}
