//! Decides which clients this cluster serves in its present role (laws 9, 19, 21).

use super::refuse::refused;
use crate::machine::history::fork;
use crate::machine::role::Tenure;
use crate::node::Node;
use crate::replicate::handover::steps::DRAIN_US;
use farshore_types::{PREVIOUS_VERSION, Rank, Role};
use farshore_wire::v1::{Refused, hello::Kind, refused::Kind as Why};
use std::time::Duration;

/// Polling interval while a writer waits for this cluster's epoch.
const POLL: Duration = Duration::from_millis(10);
/// Most failovers by which a client's claim may exceed this cluster's count. The next failover here counts on from that claim, so a false
/// claim must not exhaust the counter. A true claim may come from a recovery that this cluster has missed.
const FAILOVERS_BELIEVED: u32 = farshore_wire::recovery::GENERATION_EPOCHS + 1024;

pub(crate) const STILL_LOADING: &str = "the volume is not completely loaded; if `farshore load` was broken off, repeat it";

/// Returns the tenure in which a client is served. `seen` is the newest epoch that the client knows.
pub async fn admit(node: &Node, kind: Kind, seen: Rank) -> Result<Tenure, Refused> {
    if kind == Kind::Writer {
        await_start(node).await?;
    }
    // A new leader may get a client before its first round of reconciling.
    node.has_halted()?;
    let tenure = node.state.tenure()?;
    let (frozen, newest) = node.state.read(|kv| Ok((farshore_meta::header(kv)?.frozen, crate::newest_lineage(kv)?.head_id())))?;
    let next = frozen.filter(|_| tenure.role == Role::Frozen).map_or(newest.cluster, |freeze| freeze.to);
    let leader = {
        let mut memory = node.observations.handover();
        if seen.failovers.saturating_sub(tenure.rank.failovers) <= FAILOVERS_BELIEVED {
            memory.of_clients = memory.of_clients.max(seen);
        }
        memory.leaders.get(&next).filter(|_| kind == Kind::Writer).cloned().unwrap_or_default()
    };
    let (why, text) = match tenure.role {
        Role::Retired => (Why::Fenced, "this mirror was removed from the volume; ask the primary"),
        Role::Fenced => (Why::Fenced, "this cluster was fenced by a newer epoch; ask the primary"),
        Role::Frozen if kind == Kind::Writer => (Why::Fenced, "this cluster is frozen for a switchover; ask its target"),
        Role::Mirror | Role::Unassigned if kind == Kind::Writer => {
            (Why::ReadOnly, "this cluster is a mirror: it takes no writes; ask the primary")
        }
        _ if seen > tenure.rank => (Why::NotReady, "this cluster has not reached the epoch that the client has seen"),
        _ if node.state.read(fork)?.is_some() || node.awaits_comparison()? => {
            (Why::NotReady, "this mirror is leaving a history that a failover has ended")
        }
        _ if !node.config.zone().is_first() && node.state.header()?.zone_count() < 2 => {
            (Why::NotReady, "this zone is not ready yet")
        }
        Role::Primary if node.state.header()?.version < PREVIOUS_VERSION => {
            check_gate(node, tenure)?;
            (Why::NotReady, "the leader is about to raise the volume's version")
        }
        _ if kind == Kind::Worker => return Ok(tenure),
        _ if node.state.read(farshore_meta::is_loading)? => (Why::Denied, STILL_LOADING),
        _ => return check_gate(node, tenure).map(|()| tenure),
    };
    Err(Refused { leader, ..refused(why, text) })
}

/// Delays a writer while this cluster is about to decide a switchover, which saves the writer a search across regions.
async fn await_start(node: &Node) -> Result<(), Refused> {
    let end = node.host.boot_us() + DRAIN_US;
    loop {
        let (header, decisions) =
            node.state.read(|kv| Ok((farshore_meta::header(kv)?, crate::machine::local::decisions(kv)?)))?;
        let decides = header.frozen.is_some_and(|freeze| freeze.to == node.config.cluster);
        if !decides || decisions.voided == Some(header.lineage.head_id()) || node.host.boot_us() > end {
            return Ok(());
        }
        node.host.sleep(POLL).await;
    }
}

/// Refuses a client of the primary while this node's gate is closed.
pub fn check_gate(node: &Node, tenure: Tenure) -> Result<(), Refused> {
    match node.closed(tenure.rank).filter(|_| tenure.role == Role::Primary) {
        Some(why) => Err(refused(Why::NotReady, format!("this cluster does not serve: {why}"))),
        None => Ok(()),
    }
}

/// The refusal of a client that was admitted in another tenure.
pub fn changed() -> Refused {
    refused(Why::NotReady, "the cluster's role or epoch has changed: connect again")
}
