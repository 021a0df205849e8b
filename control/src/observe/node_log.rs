//! Reads the end of a node's own log from the node.

use super::Observer;
use crate::{Deployment, Error};
use farshore_macros::boxed;
use farshore_types::topology::StandbyKind;
use farshore_wire::admin::AdminCall;
use farshore_wire::node_log::NodeLog;

impl Deployment {
    /// The last lines that a running node has logged; at most [`farshore_wire::node_log::LINES_MAX`].
    #[boxed]
    pub async fn node_log(&self, name: &str, lines: u32) -> Result<NodeLog, Error> {
        // A call is routed by its volume, so it names one that this node runs.
        let mut volumes = self.topology.volumes_in(&self.node(name)?.region.name);
        let volume = volumes.find(|volume| !self.topology.zones_on(name, &volume.name).is_empty());
        self.observer(volume.map(|volume| volume.name.as_str()))?.node_log(name, lines).await
    }
}

impl Observer {
    /// Like [`Deployment::node_log`], and also for a member that its cluster has reported and the topology lacks.
    #[boxed]
    pub async fn node_log(&self, name: &str, lines: u32) -> Result<NodeLog, Error> {
        let address = self.address_of(name)?;
        let zone = self.topology().zones_on(name, self.volume()).first().copied().unwrap_or(self.caller.zone());
        match self.caller.for_zone(zone).client().call(&address, &AdminCall::NodeLog { lines }).await {
            Ok(answer) => Ok(answer.try_into()?),
            Err(error) if error.is_transient() => {
                let fix = format!("read it on the node's machine: `journalctl -u farshore-node@{name}`, or logs/{name}.log");
                Err(Error::unavailable(format!("{name} does not answer, so its log cannot be read: {error}"), fix))
            }
            Err(error) => Err(error.into()),
        }
    }

    fn address_of(&self, name: &str) -> Result<String, Error> {
        match (self.caller.reported_member(name), self.topology().node(name)) {
            (Some(member), _) => Ok(member.address),
            (None, Some(declared)) if declared.region.standby_kind(name) == Some(StandbyKind::Cold) => {
                let what = format!("{name} is a cold standby node, which does not run and has no log");
                Err(Error::invalid(what, "name a node that runs; see `farshore status`"))
            }
            (None, Some(declared)) => Ok(declared.node.address()),
            (None, None) => Err(Error::invalid(format!("there is no node {name:?}"), "`farshore status` lists the nodes")),
        }
    }
}
