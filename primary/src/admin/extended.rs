//! Answers the calls that came after `AdminCall`.

use super::{Admin, Failure};
use crate::replicate::handover::lacking;
use farshore_types::Grant;
use farshore_wire::admin::{AdminAnswer, ExtendedAnswer, ExtendedCall};
use farshore_wire::admin_client::UNKNOWN_CALL;

impl Admin {
    /// Answers a call with the rights of its caller. The error is the answer for a call that has not succeeded.
    pub(crate) async fn answer_extended(&self, call: ExtendedCall, grant: Grant) -> Result<ExtendedAnswer, AdminAnswer> {
        self.lead_extended(call, grant).await.map_err(|failure| failure.into_answer(true))
    }

    async fn lead_extended(&self, call: ExtendedCall, grant: Grant) -> Result<ExtendedAnswer, Failure> {
        self.consensus.confirm_lead().await?;
        match call {
            ExtendedCall::RemovedLinks { from } => self.removed_links(from),
            ExtendedCall::TrashEvict { from } => self.evict_trash(from, grant.root).await,
            ExtendedCall::Withheld => Ok(ExtendedAnswer::Withheld { snapshots: self.state.read(farshore_meta::withheld)? }),
            ExtendedCall::Lacking { blocks, found } => {
                let (blocks, unproven) = self.state.read(|kv| lacking::again(kv, &blocks, &found))?;
                Ok(ExtendedAnswer::Lacking { blocks, unproven })
            }
            other => Err(Failure::Message(format!("{UNKNOWN_CALL}: {other:?}"))),
        }
    }
}
