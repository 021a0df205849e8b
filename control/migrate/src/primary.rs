//! Makes many calls to a volume's primary, without a search for it before each.

use crate::error::Result;
use farshore_control::Deployment;
use farshore_control::internal::Caller;
use farshore_types::VolumeRecord;
use farshore_types::load::LoadState;
use farshore_types::topology::RegionSpec;
use farshore_wire::admin::{AdminAnswer, AdminCall};
use std::time::Duration;

/// How long the leader may take for one call, which may carry megabytes over a long link.
const CALL_DEADLINE: Duration = Duration::from_secs(20);

pub(crate) struct Primary {
    /// It has only this volume.
    pub deployment: Deployment,
    caller: Caller,
    /// The region that has answered last.
    region: Option<RegionSpec>,
}

impl Primary {
    pub fn of(deployment: &Deployment, volume: &str) -> Result<Primary> {
        let deployment = deployment.for_volume(Some(volume))?;
        Ok(Primary { caller: deployment.caller(CALL_DEADLINE)?, deployment, region: None })
    }

    /// Makes one attempt at a call. `None` if it fails, or if the primary is not known.
    pub async fn call_last_region(&self, call: &AdminCall) -> Option<AdminAnswer> {
        self.caller.ask(self.region.as_ref()?, call).await.ok()
    }

    /// Makes the next call search for the primary at once.
    pub fn forget_region(&mut self) {
        self.region = None;
    }

    /// Repeats a call until some primary has answered it.
    pub async fn call(&mut self, call: &AdminCall) -> Result<AdminAnswer> {
        if let Some(answer) = self.call_last_region(call).await {
            return Ok(answer);
        }
        let (context, caller) = (&self.deployment.context, &self.caller);
        context.next_step();
        let ask = || async {
            let region = caller.primary().await?;
            Ok((region, caller.ask(region, call).await?))
        };
        let (region, answer) = caller.wait_for_primary(context).retry(ask).await?;
        self.region = Some(region.clone());
        Ok(answer)
    }

    /// Makes a call that answers how far the load is.
    pub async fn load(&mut self, call: &AdminCall) -> Result<Option<LoadState>> {
        Ok(self.call(call).await?.try_into()?)
    }

    pub async fn record(&mut self) -> Result<VolumeRecord> {
        Ok(self.call(&AdminCall::Volume).await?.try_into()?)
    }
}
