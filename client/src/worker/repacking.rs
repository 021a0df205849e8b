//! Repacks in a service, when a leader has packs for which no mount asks. Tokens for directories cannot, since packs span directories.
//!
//! The service has a writer's session only meanwhile.

use crate::config::ClientConfig;
use crate::volume::Volume;
use farshore_types::zone::ZoneId;
use std::convert::Infallible;
use tokio::sync::mpsc;

pub(super) async fn run(config: ClientConfig, mut zones: mpsc::Receiver<ZoneId>) -> Infallible {
    let config = ClientConfig { background_jobs: false, ..config };
    while let Some(zone) = zones.recv().await {
        match Volume::connect(config.clone()).await {
            Ok(volume) => {
                volume.tidy(zone).await;
                if let Err(error) = volume.shutdown().await {
                    tracing::debug!("the session for repacks has not ended in order: {error}");
                }
            }
            Err(error) => tracing::warn!("packs keep their dead bytes, because this worker cannot open the volume: {error}"),
        }
    }
    std::future::pending().await
}
