//! The mirror from which a client reads. When an operator has removed it, the client goes on with the primary.

use super::link::fetch_record;
use farshore_types::ClusterId;
use std::time::Duration;

/// How often the other clusters are asked while the mirror does not serve, and how long their answer may take.
const ASK_EVERY: Duration = Duration::from_secs(2);
const ASK_WITHIN: Duration = Duration::from_secs(10);

#[derive(Clone, Debug)]
pub(crate) struct Mirror {
    pub cluster: ClusterId,
    /// The nodes of all other clusters.
    pub others: Vec<String>,
}

/// Returns the nodes of the other clusters once one of them says that the mirror was removed; never for a client of the primary. A
/// mirror that is only down keeps its clients, because the primary may be far away.
pub(super) async fn retirement(volume: String, mirror: Option<Mirror>) -> Vec<String> {
    let Some(Mirror { cluster, others }) = mirror else { return std::future::pending().await };
    loop {
        tokio::time::sleep(ASK_EVERY).await;
        if fetch_record(&volume, &others, ASK_WITHIN).await.is_ok_and(|(record, _)| record.is_retired(cluster)) {
            return others;
        }
    }
}
