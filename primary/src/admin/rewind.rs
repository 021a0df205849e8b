//! Rewinds a running mirror on request, so that tests can compare it with its earlier states. The product has no such call.

use super::{Admin, Failure, accepted};
use crate::machine::proposal::Proposal;
use farshore_types::{LogIndex, Role};
use farshore_wire::admin::AdminAnswer;

impl Admin<'_> {
    /// Rewinds a mirror (law 20). Refuses on a primary: mirrors follow its history, which goes back only as a part of a failback.
    pub(super) async fn rewind(&self, to: LogIndex) -> Result<AdminAnswer, Failure> {
        if self.state.role()? != Role::Mirror {
            return Err(Failure::Message("only a mirror can be rewound; this cluster is the primary".to_owned()));
        }
        let (header, lowest) = self.state.read(|kv| Ok((farshore_meta::header(kv)?, farshore_meta::lowest_reachable(kv)?)))?;
        if !(lowest..=header.index).contains(&to) {
            return Err(Failure::Message(format!(
                "this cluster can be rewound to an index from {lowest} to {}, not to {to}",
                header.index
            )));
        }
        accepted(self.consensus.propose(&Proposal::Rewind { to, lineage: header.lineage }).await?)
    }
}
