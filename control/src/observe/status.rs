//! Merges the answers of nodes and leaders into one status view. Pure.

use crate::caller::Member;
use farshore_types::topology::{NodeSpec, RegionSpec, StandbyKind, Topology, bucket_process};
use farshore_types::{CLOCK_JUMP_US, counted, rfc3339};
use farshore_wire::admin::{ClusterStatus, Health};
use farshore_wire::primary;
use farshore_wire::roles::NodeRole;
use farshore_wire::usage::OperationStats;
use farshore_wire::view::{BucketView, LagView, NodeView, SessionView, StatusView};
use std::collections::{BTreeMap, BTreeSet};

/// The answers of a region's nodes.
#[derive(Clone, Debug, Default)]
pub struct RegionProbe {
    pub region: String,
    /// By address; only nodes that answered.
    pub health: BTreeMap<String, Health>,
    /// By address: why a node has not answered.
    pub errors: BTreeMap<String, String>,
    /// By address: seconds by which a node's clock is at least ahead of the observer's.
    pub clock_offsets: BTreeMap<String, f64>,
    /// The leader's answer.
    pub status: Option<ClusterStatus>,
    /// The members that the leader has last named, perhaps earlier; `None`: never.
    pub members: Option<Vec<Member>>,
}

/// Shows the members of the clusters, and other nodes of the topology that run. Members without an answer are `down`. The volume
/// is shown as its primary reports it.
pub fn merge_status(
    topology: &Topology,
    probes: &[RegionProbe],
    lag: &LagView,
    pid_of: impl Fn(&str) -> Option<u32>,
    now_us: u64,
) -> StatusView {
    let regions = || topology.regions().iter();
    let probe_of = |region: &RegionSpec| probes.iter().find(|probe| probe.region == region.name);
    let nodes: Vec<_> = regions().flat_map(|region| nodes_of(&with_all_sets(topology, region), probe_of(region))).collect();
    let buckets = regions().map(|region| BucketView {
        region: region.name.clone(),
        url: region.bucket.url.to_string(),
        pid: pid_of(&bucket_process(&region.name)),
        health: lag.regions.iter().find(|line| line.region == region.name).map(|line| line.bucket.clone()).unwrap_or_default(),
        verified_us: lag.regions.iter().find(|line| line.region == region.name).and_then(|line| line.verified_us),
        operations: operations(&region.name, probes),
    });
    let newest = newest(topology, probes);
    let leaders =
        probes.iter().filter_map(|probe| probe.health.values().filter(|node| node.is_leader).max_by_key(|node| node.applied));
    let more = probes.iter().filter_map(|probe| probe.status.as_ref()).map(|status| status.more_sessions).max();
    // A node that does not lead tells only of its clock.
    let followers = probes.iter().flat_map(|probe| probe.health.values()).filter(|node| !node.is_leader);
    let told = leaders.chain(followers).flat_map(|node| node.notices.clone());
    let vacant =
        regions().filter_map(|region| Some(vacancies(&with_all_sets(topology, region), probe_of(region)?.members.as_ref()?)));
    let vacant = Vec::from_iter(vacant.flatten());
    let notices = told.chain(ending_certificates(&nodes, now_us / 1_000_000)).chain(wrong_clocks(&nodes));
    let volume = newest.and_then(|status| status.volume.clone());
    let redirections =
        volume.iter().flat_map(|it| it.redirected.iter().map(|(region, first)| redirection(&it.name, region, first)));
    let notices = notices.chain(vacancy_notice(&vacant)).chain(redirections).collect();
    StatusView {
        nodes,
        buckets: buckets.collect(),
        volumes: volume.into_iter().collect(),
        sessions: sessions(probes),
        staged: newest.map(|status| status.staged.clone()).unwrap_or_default(),
        journals: lag.journals.clone(),
        more_journals: lag.more_journals,
        more_sessions: more.unwrap_or(0),
        session_counts: probes.iter().flat_map(|probe| &probe.status).flat_map(|status| status.session_counts.clone()).collect(),
        old_clients: probes.iter().flat_map(|probe| &probe.status).flat_map(|status| status.old_clients.clone()).collect(),
        notices,
        vacant,
        traffic: probes.iter().filter_map(|probe| Some((probe.region.clone(), probe.status.as_ref()?.traffic?))).collect(),
        verdicts: lag.verdicts.clone(),
        cache_groups: probes.iter().flat_map(|probe| &probe.status).flat_map(|status| status.cache_groups.clone()).collect(),
    }
}

/// The declared voters that are no members, as after `node recover`. The cluster then survives fewer losses than its topology says.
pub(super) fn vacancies(region: &RegionSpec, members: &[Member]) -> Vec<String> {
    let is_member = |node: &NodeSpec| members.iter().any(|member| member.name == node.name || member.address == node.address());
    region.nodes.iter().filter(|node| !is_member(node)).map(|node| node.name.clone()).collect()
}

pub(crate) fn vacancy_notice(vacant: &[String]) -> Option<String> {
    let fix = "add each with `farshore node add NAME`, or let a host join in its place: see runbooks/majority-lost.md";
    (!vacant.is_empty()).then(|| format!("the topology declares voters that their clusters lack: {}; {fix}", vacant.join(", ")))
}

/// The notice for a region whose clients an operator has sent to another bucket, because nothing ends that by itself.
pub(crate) fn redirection(volume: &str, region: &str, first: &str) -> String {
    format!(
        "the clients of {region} write to the bucket of {first}; `farshore config {volume} --bucket {region}={region}` ends that"
    )
}

/// Returns the rates of clients' requests to a region's bucket. A worker reports to every cluster, so the cluster that knows of the most requests counts.
fn operations(bucket: &str, probes: &[RegionProbe]) -> Vec<OperationStats> {
    let all = probes.iter().flat_map(|probe| &probe.status).flat_map(|status| &status.operations);
    let mut all: Vec<_> = all.filter(|stats| stats.bucket == bucket).cloned().collect();
    let key = |stats: &OperationStats| (stats.operation.clone(), stats.from.clone());
    all.sort_by(|one, other| key(one).cmp(&key(other)).then(other.requests.total_cmp(&one.requests)));
    all.dedup_by_key(|stats| key(stats));
    all
}

/// A notice for each node whose certificate ends within a month of `now`, in seconds since 1970.
pub(super) fn ending_certificates(nodes: &[NodeView], now: u64) -> Vec<String> {
    const SOON: u64 = 30 * 86_400;
    let notice = |node: &NodeView| {
        let expires = node.certificate_expires.filter(|expires| expires.saturating_sub(now) < SOON)?;
        let end = match expires.checked_sub(now) {
            Some(left) => format!("expires in {}", counted(left / 86_400, "day")),
            None => format!("expired at {}", rfc3339(expires * 1_000_000)),
        };
        Some(format!("the certificate of {} {end}; replace its files, for example by `farshore certificate node`", node.name))
    };
    nodes.iter().filter_map(notice).collect()
}

/// Names the nodes whose clocks differ much from the observer's, also if nobody has seen them jump (law 6).
fn wrong_clocks(nodes: &[NodeView]) -> impl Iterator<Item = String> {
    nodes.iter().filter_map(|node| {
        let offset = node.clock_offset_seconds.filter(|offset| offset.abs() * 1e6 > CLOCK_JUMP_US as f64)?;
        let (far, direction) = (crate::text::seconds(offset.abs()), if offset > 0.0 { "ahead of" } else { "behind" });
        Some(format!("the clock of {} is {far} {direction} this machine's; check the time services of both", node.name))
    })
}

/// The region with the nodes of all its zones.
fn with_all_sets(topology: &Topology, region: &RegionSpec) -> RegionSpec {
    let mut all = region.clone();
    for (_, set) in topology.running_sets_of(region).into_iter().filter(|(_, set)| set.nodes != region.nodes) {
        all.nodes.extend(set.nodes.clone());
        all.standby.extend(set.standby.clone());
    }
    all
}

/// The topology's voters and standby nodes, then cluster members that the topology does not declare. A declared voter that neither
/// belongs to the cluster nor answers was taken out, and is not shown.
fn nodes_of(region: &RegionSpec, probe: Option<&RegionProbe>) -> Vec<NodeView> {
    let members = probe.and_then(|probe| probe.members.as_deref());
    let mut nodes: Vec<(String, String)> = region.nodes.iter().map(|node| (node.name.clone(), node.address())).collect();
    if let Some(members) = members {
        let answers = |name: &str| probe.is_some_and(|probe| probe.health.values().any(|health| health.name == name));
        nodes.retain(|(name, _)| members.iter().any(|member| member.name == *name) || answers(name));
    }
    nodes.extend(region.standby.iter().map(|standby| (standby.node.name.clone(), standby.node.address())));
    for member in members.unwrap_or_default() {
        if !nodes.iter().any(|(name, address)| *name == member.name || *address == member.address) {
            nodes.push((member.name.clone(), member.address.clone()));
        }
    }
    let view = |(name, address): (String, String)| {
        let answer = probe.and_then(|probe| probe.health.get(&address));
        let health = answer.filter(|health| health.name == name);
        let stranger = answer.filter(|_| health.is_none()).map(|other| format!("{} answers at its address", other.name));
        let is_member = members.is_some_and(|members| members.iter().any(|member| member.name == name));
        let role = match (role(health), region.standby_kind(&name)) {
            (NodeRole::Learner, Some(StandbyKind::Hot)) => NodeRole::HotStandby,
            (NodeRole::Down, Some(StandbyKind::Cold)) if !is_member => NodeRole::ColdStandby,
            (role, _) => role,
        };
        NodeView {
            error: stranger.or_else(|| probe?.errors.get(&address).cloned()),
            role,
            pid: health.map(|health| health.pid),
            applied: health.map(|health| health.applied),
            digest: health.and_then(|health| health.digest.clone()),
            trouble: health.and_then(|health| health.trouble.clone()),
            machine: health.map(|health| health.machine).filter(|machine| *machine > 0),
            certificate_expires: health.and_then(|health| health.certificate_expires),
            version: health.map(|health| health.version.clone()).filter(|version| !version.is_empty()),
            clock_offset_seconds: health.and(probe).and_then(|probe| probe.clock_offsets.get(&address).copied()),
            parts: health.map(|health| health.parts.clone()).unwrap_or_default(),
            usage: health.and_then(|health| health.usage.clone()),
            region: region.name.clone(),
            name,
            address,
        }
    };
    nodes.into_iter().map(view).collect()
}

/// The role of a node that has given this answer, or none.
fn role(health: Option<&Health>) -> NodeRole {
    let Some(health) = health else { return NodeRole::Down };
    let own = health.members.iter().find(|member| member.id == health.node);
    // A node that has a vote and no entry yet knows no members.
    if own.is_none() && (!health.members.is_empty() || !health.initialized) {
        return NodeRole::NoMember;
    }
    NodeRole::of_member(health.role, own.is_none_or(|own| own.voter), health.is_leader)
}

/// The answer from the newest epoch, by the primary itself if it answers. Only an answer that knows the volume counts.
fn newest<'a>(topology: &Topology, probes: &'a [RegionProbe]) -> Option<&'a ClusterStatus> {
    let weight = |probe: &RegionProbe| {
        let volume = probe.status.as_ref()?.volume.as_ref()?;
        let cluster = topology.region(&volume.primary).and_then(|region| region.cluster);
        Some((primary::weight(volume.failovers, volume.epoch, cluster, volume.primary == probe.region), volume.log_index))
    };
    let weighted = probes.iter().filter_map(|probe| Some((weight(probe)?, probe.status.as_ref()?)));
    weighted.max_by_key(|(weight, _)| *weight).map(|(_, status)| status)
}

/// Lists every session once. A mirror reports its own readers, and the writers whose sessions it has from the primary. Only the cluster that a
/// client is connected to knows what is wrong on its machine.
fn sessions(probes: &[RegionProbe]) -> Vec<SessionView> {
    let mut known = BTreeSet::new();
    let all = || probes.iter().filter_map(|probe| probe.status.as_ref()).flat_map(|status| &status.sessions);
    let problems: BTreeMap<&String, &String> =
        all().filter_map(|session| Some((&session.id, session.trouble.as_ref()?))).collect();
    let whole = |session: &SessionView| {
        let trouble = problems.get(&session.id).map(|trouble| (*trouble).clone());
        SessionView { trouble, ..session.clone() }
    };
    // A writer in a mirror's region is also a reader of that mirror.
    let writers: BTreeSet<&String> = all().filter(|session| session.kind == "writer").map(|session| &session.id).collect();
    let is_main = |session: &&SessionView| session.kind == "writer" || !writers.contains(&session.id);
    all().filter(is_main).filter(|session| known.insert(&session.id)).map(whole).collect()
}
