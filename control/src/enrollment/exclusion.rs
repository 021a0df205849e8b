//! Keeps conflicting changes on different hosts apart.
//!
//! A change takes a lock on its own host, and then asks the others for theirs. So of two that begin together, at least one finds the other.
//! A host that does not answer holds nobody up.

use super::calls::{DEADLINE, HostCall};
use crate::deployment::DirectoryLock;
use crate::{Deployment, Error};
use futures::future::join_all;
use std::time::Duration;

/// How long the change of one volume waits for a host. It may be a failover, which a dead region must not delay for long.
const VOLUME_DEADLINE: Duration = Duration::from_secs(2);

/// Refuses while another host makes a change that conflicts with one of this volume. `None` means a change of the whole deployment.
pub(crate) async fn check_alone(deployment: &Deployment, volume: Option<&str>) -> Result<(), Error> {
    let (own, call) = (deployment.host()?.node, HostCall::Changes);
    let client = deployment.admin(volume.map_or(DEADLINE, |_| VOLUME_DEADLINE))?;
    let others = Vec::from_iter(
        deployment.topology.members().filter(|it| it.node.name != own).map(|it| (&it.node.name, it.node.address())),
    );
    let asked = Vec::from_iter(others.iter().map(|(_, address)| call.send::<Vec<Option<String>>>(&client, address)));
    for ((name, _), changes) in others.iter().zip(join_all(asked).await) {
        let conflicts = |other: &Option<String>| volume.zip(other.as_deref()).is_none_or(|(own, other)| own == other);
        let what = match changes.unwrap_or_default().into_iter().find(conflicts) {
            Some(Some(other)) => format!("a handover or an export of the losses of {other}"),
            Some(None) => "a restart or another change of the deployment".to_owned(),
            None => continue,
        };
        let fix = "wait until it has ended, or cancel it there; then repeat the command";
        return Err(Error::failed(format!("{what} runs on the host of {name}"), fix));
    }
    Ok(())
}

impl Deployment {
    /// Begins a console's action on this volume, or on all. Other hosts refuse what conflicts with it until the result is dropped. `None` in
    /// a deployment that has not grown by invitations, whose hosts do not ask each other.
    #[doc(hidden)]
    pub async fn begin_exclusive_action(&self, volume: Option<&str>) -> Result<Option<DirectoryLock>, Error> {
        if !self.dir.is_enrolled() {
            return Ok(None);
        }
        let lock = self.dir.lock_for_action(volume)?;
        check_alone(self, volume).await.map(|()| Some(lock))
    }
}
