//! Makes many calls to a volume's primary, without a search for its leader before each.

use crate::error::Result;
use farshore_control::Deployment;
use farshore_control::internal::deployment::running::patiently;
use farshore_control::internal::observe::{self, member_addresses};
use farshore_types::VolumeRecord;
use farshore_types::load::LoadState;
use farshore_wire::admin::{AdminAnswer, AdminCall, ExtendedAnswer, ExtendedCall};
use farshore_wire::admin_client::{AdminClient, unexpected};
use std::time::Duration;

/// How long the leader may take for one call, which may carry megabytes over a long link.
const CALL_DEADLINE: Duration = Duration::from_secs(20);

pub(crate) struct Primary {
    /// It has only this volume.
    pub deployment: Deployment,
    client: AdminClient,
    /// The node that has answered last.
    leader: Option<String>,
}

impl Primary {
    pub fn of(deployment: &Deployment, volume: &str) -> Result<Primary> {
        let deployment = deployment.for_volume(Some(volume))?;
        Ok(Primary { client: deployment.admin(CALL_DEADLINE)?, deployment, leader: None })
    }

    /// Makes one attempt at a call. `None` if it fails, or if no leader is known.
    pub async fn call_last_leader(&self, call: &AdminCall) -> Option<AdminAnswer> {
        self.client.call(self.leader.as_ref()?, call).await.ok()
    }

    /// Makes the next call search for the leader at once.
    pub fn forget_leader(&mut self) {
        self.leader = None;
    }

    /// Makes a call that can be repeated, until some leader has answered it.
    pub async fn call(&mut self, call: &AdminCall) -> Result<AdminAnswer> {
        if let Some(answer) = self.call_last_leader(call).await {
            return Ok(answer);
        }
        let (Deployment { topology, context, .. }, client) = (&self.deployment, &self.client);
        let nodes = observe::all_addresses(topology);
        context.next_step();
        let ask =
            || async { client.call_leader(&member_addresses(observe::primary(client, topology, &nodes).await?), call).await };
        let (leader, answer) = patiently(context, ask).await?;
        self.leader = Some(leader);
        Ok(answer)
    }

    /// As [`Primary::call`].
    pub async fn call_extended(&mut self, call: &ExtendedCall) -> Result<ExtendedAnswer> {
        if let Some(leader) = &self.leader
            && let Ok(answer) = self.client.call_extended(leader, call).await
        {
            return Ok(answer);
        }
        // This finds the leader for the next call.
        self.forget_leader();
        self.record().await?;
        let (Deployment { topology, context, .. }, client) = (&self.deployment, &self.client);
        let nodes = observe::all_addresses(topology);
        let ask = || async {
            client.call_leader_extended(&member_addresses(observe::primary(client, topology, &nodes).await?), call).await
        };
        patiently(context, ask).await
    }

    /// Makes a call that answers how far the load is.
    pub async fn load(&mut self, call: &AdminCall) -> Result<Option<LoadState>> {
        match self.call(call).await? {
            AdminAnswer::Load { state } => Ok(state),
            other => Err(out_of_place(&other)),
        }
    }

    pub async fn record(&mut self) -> Result<VolumeRecord> {
        match self.call(&AdminCall::Volume).await? {
            AdminAnswer::Volume { volume } => Ok(volume),
            other => Err(out_of_place(&other)),
        }
    }
}

pub(crate) fn out_of_place(answer: &impl std::fmt::Debug) -> farshore_control::Error {
    unexpected("the primary", answer).into()
}
