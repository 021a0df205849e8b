//! The cluster from which a client reads, in whatever role. When it is removed or fenced, the client goes on with the primary.

use super::link::fetch_record;
use farshore_types::{ClusterId, Rank};
use farshore_wire::tls::Identity;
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

/// Returns once one of the other clusters says that the mirror was removed; never for a client of the primary. A
/// mirror that is only down keeps its clients, because the primary may be far away.
pub(super) async fn retirement(identity: Identity, volume: String, mirror: Option<Mirror>) {
    let Some(Mirror { cluster, others }) = mirror else { return std::future::pending().await };
    loop {
        tokio::time::sleep(ASK_EVERY).await;
        let fetched = fetch_record(&identity, &volume, &others, &[], Rank::default(), ASK_WITHIN).await;
        if fetched.is_ok_and(|(record, _)| record.is_retired(cluster)) {
            return;
        }
    }
}
