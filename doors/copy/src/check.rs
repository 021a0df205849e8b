//! Compares the parts of a copy with the checksum that its source has (law 36).

use crate::{Error, Reader};
use bytes::Bytes;
use farshore_objects::Verifier;
use std::sync::Arc;

pub(crate) struct Check {
    source: Arc<dyn Reader>,
    /// `None` if the source has no checksum.
    verifier: Option<Verifier>,
}

impl Check {
    pub async fn begin(source: Arc<dyn Reader>) -> Result<Check, Error> {
        Ok(Check { verifier: source.verifier().await?, source })
    }

    /// Takes the parts in their order. Fails at the last one if they differ from the source, so that the copy never gets its name.
    pub async fn add(&mut self, offset: u64, part: &Bytes) -> Result<(), Error> {
        let Some(mut verifier) = self.verifier.take() else { return Ok(()) };
        let data = part.clone();
        let update = move || {
            verifier.update(&data);
            verifier
        };
        let verifier = tokio::task::spawn_blocking(update).await?;
        if offset + (part.len() as u64) < self.source.entry().size {
            self.verifier = Some(verifier);
            return Ok(());
        }
        self.source.verify(verifier).await
    }
}
