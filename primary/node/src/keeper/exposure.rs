//! Says in `status` that the token files of an earlier release have a bucket's credentials, until the bucket refuses those.

use crate::declared::read_again;
use farshore_control::Deployment;
use farshore_control::internal::deployment::exposed;
use farshore_primary::Node;
use farshore_types::Locked;
use std::sync::Arc;
use std::time::Duration;

/// From this version on, no release that puts the topology's credentials into token files can use the volume.
const KEPT_SINCE: u32 = 4;
/// Interval at which a volume of an earlier version is looked at until it has a token, and at which exposed credentials are tried.
const LOOK_EVERY: Duration = Duration::from_secs(1);
const TRY_EVERY: Duration = Duration::from_secs(10);

/// Returns when there is nothing more to say.
pub(crate) async fn watch(deployment: Deployment, node: Arc<Node>) {
    while node.config.zone().is_first() {
        let Ok((version, tokens)) = node.state.read(|kv| Ok((farshore_meta::header(kv)?.version, farshore_meta::tokens(kv)?)))
        else {
            return;
        };
        // An operator may be editing the file.
        let now = read_again(&deployment).and_then(|now| now.for_volume(Some(node.config.volume_name())));
        let (now, mut notices) = (now.as_ref().unwrap_or(&deployment), vec![]);
        for region in now.topology.regions() {
            if version < KEPT_SINCE && !tokens.is_empty() {
                notices.extend(exposed::record(now, region).err().map(|error| error.what));
            }
            if exposed::still_work(now, region).await {
                notices.push(format!("the bucket of {}: {}; {}", region.name, exposed::FOUND, exposed::FIX));
            }
        }
        let is_clean = notices.is_empty();
        *node.observations.key_notices.locked() = notices;
        if is_clean && version >= KEPT_SINCE {
            return;
        }
        tokio::time::sleep(if is_clean { LOOK_EVERY } else { TRY_EVERY }).await;
    }
}
