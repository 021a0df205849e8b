//! The one way to call the clusters of a volume. A [`Caller`] finds the primary, a region's leader and a zone's nodes, and remembers them.
//!
//! Its calls make one attempt. [`Deployment::call_primary`] and [`crate::wait::Wait::retry`] repeat them, which every call allows.

mod addresses;

pub use addresses::{Member, addresses, all_addresses, member_addresses};

use crate::{Context, Deployment, Error};
use farshore_macros::boxed;
use farshore_types::Locked;
use farshore_types::topology::{RegionSpec, Topology};
use farshore_types::zone::ZoneId;
use farshore_wire::admin::{AdminAnswer, AdminCall, Health};
use farshore_wire::admin_client::{AdminClient, AdminError};
use farshore_wire::primary::Discovery;
use farshore_wire::tls::Identity;
use farshore_wire::zone::ZoneView;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// How long one node may take to answer. It may be far, on a line that is full of block copies.
pub const CALL_DEADLINE: Duration = Duration::from_secs(5);
/// How long the volume may be without a primary that answers; an election takes much less.
const SILENT_MAX: Duration = Duration::from_secs(60);
/// For so long after a search in all regions, the primary's own word is enough. So a command waits for a silent region once, and not
/// before each of its calls.
const SEARCH_LASTS: Duration = Duration::from_secs(5);

/// A search for a volume's primary in all regions.
#[derive(Clone, Debug)]
pub(crate) struct Search {
    ended: Instant,
    found: Discovery,
    /// The regions of which no node has answered.
    silent: Vec<String>,
}

/// The last search for each volume. The clones of a [`Deployment`] share it.
pub(crate) type Searches = Arc<Mutex<BTreeMap<String, Search>>>;

/// What is known of a zone's Raft group in one region. The topology may be outdated, since nodes come and go.
#[derive(Clone, Debug, Default)]
struct Group {
    /// The address at which its leader has last answered.
    leader: Option<String>,
    /// As its leader has last reported them.
    members: Option<Vec<Member>>,
    /// The addresses that zone 0 has last named for it.
    named: Vec<String>,
}

/// Calls the leaders of one zone of a volume. Its clones share their connections and what they have learned.
#[derive(Clone, Debug)]
pub struct Caller {
    topology: Arc<Topology>,
    volume: String,
    zone: ZoneId,
    client: AdminClient,
    groups: Arc<Mutex<BTreeMap<(String, ZoneId), Group>>>,
    searches: Searches,
}

impl Deployment {
    /// A caller for the first volume. One node may take as long as `deadline` for one call.
    #[doc(hidden)]
    pub fn caller(&self, deadline: Duration) -> Result<Caller, Error> {
        let caller = Caller::new(self.identity()?, self.for_volume(None)?.topology, &self.group_name()?, deadline);
        Ok(Caller { searches: self.searches.clone(), ..caller })
    }

    /// Sends a call to the present primary of the first volume, until it is answered.
    #[doc(hidden)]
    pub async fn call_primary(&self, call: &AdminCall) -> Result<AdminAnswer, Error> {
        self.caller(CALL_DEADLINE)?.call_primary(&self.context, call).await
    }

    /// Whether the caller has an operator's rights at a volume, and not only those of a client's token.
    #[boxed]
    pub async fn is_operator(&self, volume: Option<&str>) -> Result<bool, Error> {
        let caller = self.for_volume(volume)?.caller(CALL_DEADLINE)?;
        match caller.wait_for_primary(&self.context).retry(|| caller.ask_primary(&AdminCall::Lag)).await {
            Err(error) if error.is_for_operators() => Ok(false),
            answer => Ok(answer.map(|_| true)?),
        }
    }
}

/// Calls.
impl Caller {
    /// Calls the leader of a region's cluster. It is searched for only if the last known one does not answer.
    #[boxed]
    pub async fn ask(&self, cluster: &RegionSpec, call: &AdminCall) -> Result<AdminAnswer, AdminError> {
        if let Some(address) = self.leader_in(cluster) {
            match self.client.call(&address, call).await {
                Err(AdminError::Unreachable { .. } | AdminError::NotLeader { .. }) => self.note_leader(cluster, None),
                answer => return answer,
            }
        }
        let (address, answer) = self.client.call_leader(&self.addresses(cluster), call).await?;
        self.note_leader(cluster, Some(address));
        Ok(answer)
    }

    pub async fn ask_primary(&self, call: &AdminCall) -> Result<AdminAnswer, AdminError> {
        self.ask(self.primary().await?, call).await
    }

    /// Calls the leader that keeps a region's ledger. `call` gets the region as [`Caller::keeper`] names it. An error names a further zone.
    pub async fn ask_keeper(
        &self,
        region: &RegionSpec,
        call: impl Fn(Option<String>) -> AdminCall,
    ) -> Result<AdminAnswer, AdminError> {
        let (keeper, name) = self.keeper(region).await?;
        self.ask(keeper, &call(name)).await.map_err(|error| named(self.zone, error))
    }

    /// Sends a call to the present primary, until it is answered.
    #[boxed]
    pub async fn call_primary(&self, context: &Context, call: &AdminCall) -> Result<AdminAnswer, Error> {
        Ok(self.wait_for_primary(context).retry(|| self.ask_primary(call)).await?)
    }

    /// Begins a wait for the leader of this zone in the primary's region.
    pub fn wait_for_primary(&self, context: &Context) -> crate::wait::Wait {
        let what = if self.zone.is_first() { "the primary".to_owned() } else { format!("zone {} of the primary", self.zone) };
        context.wait_for_answer(what, SILENT_MAX)
    }

    /// Searches for the leader of a region's cluster, and returns its health. Any node would answer that question.
    #[boxed]
    pub(crate) async fn leader_health(&self, cluster: &RegionSpec) -> Result<Health, AdminError> {
        let (address, answer) = self.client.call_leader(&self.addresses(cluster), &AdminCall::Health).await?;
        let health = Health::try_from(answer)?;
        if !health.is_leader {
            return Err(AdminError::NotLeader { address, leader: health.leader_address });
        }
        self.note_leader(cluster, Some(address));
        Ok(health)
    }

    /// This zone, as its leader in a region sees it. Zone 0 also names the nodes of the others.
    pub(crate) async fn zone_view(&self, cluster: &RegionSpec) -> Result<ZoneView, AdminError> {
        let view: ZoneView = self.ask(cluster, &AdminCall::Zone).await?.try_into()?;
        for (zone, nodes) in (1..view.count).map(ZoneId).zip(&view.nodes).filter(|_| self.zone.is_first()) {
            self.for_zone(zone).with_group(cluster, |group| group.named.clone_from(nodes));
        }
        Ok(view)
    }
}

/// Targets.
impl Caller {
    /// The region that is primary now.
    pub async fn primary(&self) -> Result<&RegionSpec, AdminError> {
        self.declared(&self.discover(None).await?.primary)
    }

    /// The cluster that keeps a region's ledger: its own, or the primary if the region has only a bucket. A call to that cluster names the
    /// region only in the second case.
    pub async fn keeper<'a>(&'a self, region: &'a RegionSpec) -> Result<(&'a RegionSpec, Option<String>), AdminError> {
        Ok(if region.nodes.is_empty() { (self.primary().await?, Some(region.name.clone())) } else { (region, None) })
    }

    /// As [`AdminClient::discover`]. A recent search stands if the leader that it has found still says that its region is the primary.
    #[boxed]
    pub(crate) async fn discover(&self, reader: Option<&str>) -> Result<Discovery, AdminError> {
        let confirmed = async {
            let found = self.recent_search()?.found;
            let health = self.leader_health(self.declared(&found.primary).ok()?).await.ok()?;
            (health.primary.as_ref() == Some(&found.primary)).then_some(found)
        };
        let nodes = Vec::from_iter(self.topology.clusters().flat_map(|cluster| self.addresses(cluster)));
        let found = tokio::select! {
            Some(found) = confirmed => return Ok(found),
            found = self.client.discover(&nodes, reader) => found?,
        };
        self.note_leader(self.declared(&found.primary)?, found.leader.clone());
        // A reader's search may have ended before the other regions could answer.
        if reader.is_none() {
            let is_silent = |cluster: &&RegionSpec| !self.addresses(cluster).iter().any(|node| found.responsive.contains(node));
            let silent = self.topology.clusters().filter(is_silent).map(|cluster| cluster.name.clone()).collect();
            self.searches.locked().insert(self.volume.clone(), Search { ended: Instant::now(), found: found.clone(), silent });
        }
        Ok(found)
    }

    /// The clusters, but for those that a recent search has waited for in vain.
    pub(crate) fn responsive_clusters(&self) -> impl Iterator<Item = &RegionSpec> {
        let silent = self.recent_search().map(|search| search.silent).unwrap_or_default();
        self.topology.clusters().filter(move |cluster| !silent.contains(&cluster.name))
    }

    fn recent_search(&self) -> Option<Search> {
        self.searches.locked().get(&self.volume).filter(|search| search.ended.elapsed() < SEARCH_LASTS).cloned()
    }

    fn declared(&self, primary: &str) -> Result<&RegionSpec, AdminError> {
        let message = format!("the primary is {primary}, which the topology does not declare");
        self.topology.region(primary).ok_or(AdminError::Failed { address: String::new(), message })
    }
}

/// Nodes.
impl Caller {
    /// `group` names the volume, and perhaps a further zone.
    pub(crate) fn new(identity: Identity, topology: Topology, group: &str, deadline: Duration) -> Caller {
        let ((volume, zone), client) = (ZoneId::of_group(group), AdminClient::new(identity, group, deadline));
        Caller {
            topology: topology.into(),
            volume: volume.to_owned(),
            zone,
            client,
            groups: Arc::default(),
            searches: Arc::default(),
        }
    }

    pub fn for_zone(&self, zone: ZoneId) -> Caller {
        Caller { zone, client: self.client.for_zone(zone), ..self.clone() }
    }

    pub(crate) fn with_deadline(self, deadline: Duration) -> Caller {
        Caller { client: self.client.with_deadline(deadline), ..self }
    }

    pub(crate) fn topology(&self) -> &Topology {
        &self.topology
    }

    pub(crate) fn volume(&self) -> &str {
        &self.volume
    }

    pub(crate) fn zone(&self) -> ZoneId {
        self.zone
    }

    /// For calls to single nodes.
    pub(crate) fn client(&self) -> &AdminClient {
        &self.client
    }

    /// The nodes of a region that run this zone.
    pub(crate) fn nodes<'a>(&'a self, cluster: &'a RegionSpec) -> &'a RegionSpec {
        self.topology.set_of_zone(cluster, self.zone).1
    }

    /// Their addresses: first those that the cluster has reported, then those in the topology.
    pub(crate) fn addresses(&self, cluster: &RegionSpec) -> Vec<String> {
        let (Group { members, named, .. }, mut all) = (self.with_group(cluster, |group| group.clone()), vec![]);
        let reported = members.into_iter().flatten().map(|member| member.address);
        for address in reported.chain(named).chain(member_addresses(self.nodes(cluster))) {
            if !all.contains(&address) {
                all.push(address);
            }
        }
        all
    }

    pub(crate) fn leader_in(&self, cluster: &RegionSpec) -> Option<String> {
        self.with_group(cluster, |group| group.leader.clone())
    }

    pub(crate) fn note_leader(&self, cluster: &RegionSpec, address: Option<String>) {
        self.with_group(cluster, |group| group.leader = address);
    }

    /// Records the members that a cluster has reported, if it has. Returns the last report.
    pub(crate) fn note_members(&self, cluster: &RegionSpec, members: Option<Vec<Member>>) -> Option<Vec<Member>> {
        self.with_group(cluster, |group| {
            group.members = members.or(group.members.take());
            group.members.clone()
        })
    }

    /// A member of any zone that its cluster has reported.
    pub(crate) fn reported_member(&self, name: &str) -> Option<Member> {
        self.groups.locked().values().flat_map(|group| group.members.iter().flatten()).find(|member| member.name == name).cloned()
    }

    fn with_group<T>(&self, cluster: &RegionSpec, work: impl FnOnce(&mut Group) -> T) -> T {
        work(self.groups.locked().entry((cluster.name.clone(), self.zone)).or_default())
    }
}

/// Adds the name of a further zone to its error.
pub(crate) fn named(zone: ZoneId, error: AdminError) -> AdminError {
    let (address, message) = (String::new(), format!("zone {zone}: {error}"));
    match error {
        _ if zone.is_first() || error.is_missing_path() => error,
        _ if error.is_transient() => AdminError::NotYet { address, message },
        _ => AdminError::Failed { address, message },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::deployment::DEFAULT_TOPOLOGY;
    use crate::{Directory, fake_nodes};

    fn topology() -> Topology {
        Topology::parse(DEFAULT_TOPOLOGY, "topology.toml").unwrap()
    }

    #[tokio::test]
    async fn a_region_that_hangs_is_waited_for_once_and_not_before_each_call() {
        let (answering, calls) = fake_nodes::start(&topology(), |_| (1, "us-east")).await;
        // It takes connections, and never answers.
        let hangs = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let mirror = answering.region("eu-west").unwrap().nodes[0].listen;
        let topology =
            answering.readdressed(|address| if address == mirror { hangs.local_addr().unwrap() } else { address }).unwrap();
        let deployment = Deployment::new(topology, Directory::new("unused"), None).with_identity(fake_nodes::operator());
        // Without a search that ends by itself, the test would wait for this deadline.
        let caller = || deployment.for_volume(None).unwrap().caller(Duration::from_secs(24 * 3600)).unwrap();
        caller().ask_primary(&AdminCall::TrashEmpty).await.unwrap();
        let first = caller().recent_search().unwrap();
        caller().ask_primary(&AdminCall::TrashEmpty).await.unwrap();
        assert_eq!(deployment.searches.locked()["demo"].ended, first.ended);
        assert_eq!(*calls.locked(), vec![("us-east".to_owned(), AdminCall::TrashEmpty); 2]);
    }

    #[tokio::test]
    async fn law_8_a_recent_search_does_not_stand_once_its_primary_names_another() {
        let (topology, _) = fake_nodes::start(&topology(), |_| (2, "eu-west")).await;
        let caller = Caller::new(fake_nodes::operator(), topology, "demo", CALL_DEADLINE);
        let found = Discovery { primary: "us-east".to_owned(), rank: Default::default(), responsive: vec![], leader: None };
        caller.searches.locked().insert("demo".to_owned(), Search { ended: Instant::now(), found, silent: vec![] });
        assert_eq!(caller.primary().await.unwrap().name, "eu-west");
    }
}
