//! Explains from the answers of a cluster's nodes why its leader has given no figures. Pure.
//!
//! The kind matters, because the remedies differ: only a region whose nodes are unreachable may be lost, and call for a failover.

use farshore_types::counted;
use farshore_types::topology::RegionSpec;
use farshore_wire::admin::Health;
use farshore_wire::admin_client::AdminError;
use farshore_wire::dial::Obstacle;
use farshore_wire::health::{Outage, OutageKind};

/// `health` has an answer for each address. `error` is that of the call to the leader.
pub fn explain(region: &RegionSpec, addresses: &[String], health: &[Result<Health, AdminError>], error: &AdminError) -> Outage {
    let errors = || health.iter().filter_map(|answer| answer.as_ref().err());
    let nodes = problems(region, addresses, health);
    if health.iter().any(Result::is_ok) {
        if matches!(error, AdminError::Failed { .. } | AdminError::Malformed { .. }) {
            return Outage { kind: OutageKind::Refused, cause: error.to_string() };
        }
        let voters = health.iter().flatten().filter(|node| obstacle(node).is_none()).count();
        let why = if nodes.is_empty() { error.to_string() } else { nodes };
        let cause = format!("{voters} of {} can vote ({why})", counted(health.len(), "node"));
        return Outage { kind: OutageKind::NoLeader, cause };
    }
    let kind = if errors().any(|error| matches!(error, AdminError::Unreachable { obstacle: Obstacle::Untrusted, .. })) {
        OutageKind::Untrusted
    } else if errors().any(|error| !error.is_transient()) {
        OutageKind::Refused
    } else {
        OutageKind::Unreachable
    };
    Outage { kind, cause: nodes }
}

/// The cause of a node's error, without its address.
pub fn cause(error: &AdminError) -> String {
    match error {
        AdminError::Unreachable { obstacle: Obstacle::Refused, .. } => "connection refused".to_owned(),
        AdminError::Unreachable { detail, .. } => detail.clone(),
        error => error.to_string(),
    }
}

/// Why a node that answers cannot vote.
fn obstacle(node: &Health) -> Option<String> {
    let is_empty = !node.initialized && node.members.is_empty();
    node.trouble.clone().or_else(|| is_empty.then(|| "it has no data, and is no member".to_owned()))
}

/// Each problem once, after the nodes that have it: `a, b: connection refused; c: its directory was empty`.
fn problems(region: &RegionSpec, addresses: &[String], health: &[Result<Health, AdminError>]) -> String {
    let mut found: Vec<(Vec<&str>, String)> = vec![];
    for (address, answer) in addresses.iter().zip(health) {
        let Some(problem) = answer.as_ref().map_or_else(|error| Some(cause(error)), obstacle) else {
            continue;
        };
        let name = region.nodes.iter().find(|node| node.address() == *address).map_or(address, |node| &node.name);
        match found.iter_mut().find(|(_, known)| *known == problem) {
            Some((names, _)) => names.push(name),
            None => found.push((vec![name.as_str()], problem)),
        }
    }
    found.iter().map(|(names, problem)| format!("{}: {problem}", names.join(", "))).collect::<Vec<_>>().join("; ")
}
