//! A worker that runs inside an operation, if the operation waits for blocks that nobody copies.

use super::clusters::{ASK_EVERY, Clusters, USUAL};
use super::remark;
use crate::connect;
use farshore_client::internal::{ClientConfig, Worker, WorkerOptions};
use farshore_types::topology::RegionSpec;
use farshore_wire::admin::{AdminAnswer, AdminCall};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// How long running workers may take to connect to a cluster that serves again.
const RECONNECT_MAX: Duration = Duration::from_secs(2);

/// Gives workers the time to return to a region that has just rejoined, so that they are not taken for missing.
pub async fn await_workers(clusters: &Clusters, region: &RegionSpec) {
    let call = AdminCall::ReplicationStatus { limit: 0, region: None };
    let returned = async {
        while !matches!(clusters.ask_zones(region, &call).await, Ok(AdminAnswer::Replication(view)) if view.figures.workers > 0) {
            tokio::time::sleep(ASK_EVERY).await;
        }
    };
    let _ = tokio::time::timeout(RECONNECT_MAX, returned).await;
}

#[derive(Default)]
pub struct Copier {
    running: Option<(watch::Sender<bool>, JoinHandle<()>)>,
}

impl Copier {
    /// Starts the worker, at most once, if the region needs one now.
    pub async fn help(&mut self, clusters: &Clusters, region: &RegionSpec) {
        if self.running.is_some() {
            return;
        }
        let answer = clusters.ask_zones(region, &AdminCall::ReplicationStatus { limit: 0, region: None }).await;
        let Ok(AdminAnswer::Replication(view)) = answer else { return };
        let has_work = view.figures.blocks_behind + view.figures.blocks_damaged > 0 || view.figures.recoverable.is_none();
        if view.figures.workers == 0 && has_work {
            self.start(clusters, region);
        }
    }

    /// Starts the worker, unless it runs.
    pub fn start(&mut self, clusters: &Clusters, region: &RegionSpec) {
        if self.running.is_some() {
            return;
        }
        clusters.remark(&format!("nobody copies blocks to {}, so this command does", region.name));
        let deployment = &clusters.deployment;
        let config =
            deployment.volume(Some(&clusters.volume)).and_then(|volume| connect::beside(deployment, volume, &region.name));
        let (stop, stopped) = watch::channel(false);
        let context = deployment.context.clone();
        let task = tokio::spawn(async move {
            let done = match config {
                Ok(config) => {
                    let config = ClientConfig { options: "handover".to_owned(), ..config };
                    Worker::run(config, WorkerOptions::default(), stopped).await.map_err(|error| error.to_string())
                }
                Err(error) => Err(error.what),
            };
            if let Err(why) = done {
                remark(&context, &format!("this command cannot copy blocks: {why}; start `farshore worker` on another machine"));
            }
        });
        self.running = Some((stop, task));
    }

    /// Lets the worker return its leases.
    pub async fn stop(self) {
        if let Some((stop, task)) = self.running {
            let _ = stop.send(true);
            let _ = tokio::time::timeout(USUAL, task).await;
        }
    }
}
