//! Calls the leader of the cluster that keeps a group: that of the client's region, or the primary's if the region has none.

use crate::config::ClientConfig;
use farshore_types::Locked;
use farshore_wire::admin::AdminCall;
use farshore_wire::admin_client::{AdminClient, AdminError};
use farshore_wire::cache_group::{CacheAnswer, CacheCall};
use futures::FutureExt;
use std::sync::Mutex;
use std::time::Duration;

/// How long one node may take to answer.
const NODE_DEADLINE: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) struct Keeper {
    client: AdminClient,
    /// The nodes of each cluster that may keep the group. The others answer that they do not lead.
    clusters: Vec<Vec<String>>,
    leader: Mutex<Option<String>>,
}

impl Keeper {
    pub fn new(config: &ClientConfig, group: u64) -> Keeper {
        let all = || config.clusters.iter().filter(|cluster| !cluster.nodes.is_empty());
        let has_own = all().any(|cluster| cluster.region == config.region);
        let clusters = all().filter(|cluster| !has_own || cluster.region == config.region).map(|cluster| cluster.nodes.clone());
        let client = AdminClient::new(config.identity.clone(), config.volume.as_str(), NODE_DEADLINE).of_group(group);
        Keeper { client, clusters: clusters.collect(), leader: Mutex::default() }
    }

    pub fn nodes(&self) -> impl Iterator<Item = &String> {
        self.clusters.iter().flatten()
    }

    pub async fn call(&self, step: CacheCall) -> Result<CacheAnswer, AdminError> {
        let (call, known) = (AdminCall::Cache { step }, self.leader.locked().clone());
        let direct = match known {
            Some(leader) => Some(self.client.call(&leader, &call).await.map(|answer| (leader, answer))),
            None => None,
        };
        let (leader, answer) = match direct.filter(|answer| !answer.as_ref().is_err_and(AdminError::is_transient)) {
            Some(answer) => answer?,
            None => {
                *self.leader.locked() = None;
                let searches = self.clusters.iter().map(|nodes| self.client.call_leader(nodes, &call).boxed());
                futures::future::select_ok(searches).await?.0
            }
        };
        *self.leader.locked() = Some(leader);
        answer.try_into()
    }
}
