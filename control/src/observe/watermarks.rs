//! Lets an observer work with any token. A cluster tells the whole lag only to operators, and its watermarks to everybody.

use super::Observer;
use farshore_macros::boxed;
use farshore_types::topology::RegionSpec;
use farshore_types::zone::ZoneId;
use farshore_wire::admin::{AdminAnswer, AdminCall};
use farshore_wire::admin_client::{AdminError, unexpected};
use std::sync::atomic::{AtomicBool, Ordering};

impl Observer {
    /// The same observer, which is content with the watermarks if its token is no operator's.
    pub fn for_any_token(self) -> Observer {
        Observer { is_client: Some(AtomicBool::new(false)), ..self }
    }

    /// Whether a cluster has said that its token is no operator's.
    pub fn sees_only_watermarks(&self) -> bool {
        self.is_client.as_ref().is_some_and(|is_client| is_client.load(Ordering::Relaxed))
    }

    /// As [`Observer::ask`], in any zone. A token that is no operator's gets the watermarks for the lag.
    #[boxed]
    pub async fn ask_in(&self, zone: ZoneId, region: &RegionSpec, call: &AdminCall) -> Result<AdminAnswer, AdminError> {
        if *call != AdminCall::Lag || !self.sees_only_watermarks() {
            match (self.caller.for_zone(zone).ask(region, call).await, &self.is_client) {
                (Err(error), Some(is_client)) if *call == AdminCall::Lag && error.is_for_operators() => {
                    is_client.store(true, Ordering::Relaxed);
                }
                (answer, _) => return answer,
            }
        }
        match self.caller.for_zone(zone).ask(region, &AdminCall::Watermarks).await? {
            AdminAnswer::Watermarks { view, .. } => Ok(AdminAnswer::Lag(*view)),
            other => Err(unexpected(&other)),
        }
    }
}
