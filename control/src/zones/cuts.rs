//! Waits until all zones have closed the cut with the changes so far (law 42).

use crate::{Deployment, Error};
use farshore_macros::boxed;
use farshore_types::zone::Cut;
use farshore_wire::admin::AdminCall;
use farshore_wire::zone::ZoneView;
use std::time::Duration;

/// It takes one cut, unless a zone elects a leader.
const CLOSED_WITHIN: Duration = Duration::from_secs(60);
const POLL_EVERY: Duration = Duration::from_millis(50);

impl Deployment {
    /// A cut with all changes so far that every zone has closed, and the number of zones. Only for zone 0 of a volume with several.
    #[doc(hidden)]
    #[boxed]
    pub async fn closed_cut(&self) -> Result<(Cut, u16), Error> {
        let (wait, mut needed) = (self.context.wait_for_answer("all zones to close a cut", CLOSED_WITHIN), None);
        loop {
            let view: ZoneView = self.call_primary(&AdminCall::Zone).await?.try_into()?;
            // A failover may take the index back.
            let needed = *needed.insert(view.applied.min(needed.unwrap_or(view.applied)));
            if let Some(cut) = view.closed.filter(|cut| cut.index >= needed) {
                return Ok((cut, view.count));
            }
            let silent = view.silent.first().map(|zone| format!("zone {zone} is silent"));
            wait.pause(silent.unwrap_or_else(|| "the last changes are in the open one".to_owned()), POLL_EVERY).await?;
        }
    }
}
