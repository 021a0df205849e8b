//! Restarts the node of another host, which replaces its own process.

use super::calls::{DEADLINE, HostCall};
use crate::{Deployment, Error};
use farshore_types::topology::NodeSpec;
use std::time::Duration;

/// How long a node may take to stop, and to answer again. It may have to rebuild its state.
const BACK_WITHIN: Duration = Duration::from_secs(600);
const POLL_EVERY: Duration = Duration::from_millis(200);

/// The number of the node's present run. Fails at once for a node that does not answer, which only its own host can start.
pub(crate) async fn present_run(deployment: &Deployment, node: &NodeSpec) -> Result<u64, Error> {
    let asked = HostCall::Restart { run: None }.send(&deployment.admin(DEADLINE)?, &node.address()).await;
    asked.map_err(|error| {
        let fix = "unless another restart is at work, run `farshore down && farshore up` on its host; then repeat the command";
        Error::unavailable(format!("{} cannot be restarted from here: {error}", node.name), fix)
    })
}

/// Ends this run of the node, and returns when the next one answers.
pub(crate) async fn end_run(deployment: &Deployment, node: &NodeSpec, run: u64) -> Result<(), Error> {
    let (client, call, address) = (deployment.admin(DEADLINE)?, HostCall::Restart { run: Some(run) }, node.address());
    let wait = deployment.context.wait(format!("{} to restart", node.name), deployment.context.patience(BACK_WITHIN));
    loop {
        let state = match wait.attempt(call.send::<u64>(&client, &address)).await? {
            Ok(present) if present != run => return Ok(()),
            Ok(_) => "it still runs".to_owned(),
            Err(error) if error.is_transient() => format!("see its log on its host: {error}"),
            Err(error) => return Err(error.into()),
        };
        wait.pause(state, POLL_EVERY).await?;
    }
}
