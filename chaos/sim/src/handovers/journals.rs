//! What the oracle knows of journals. A record is applied only after all earlier ones, and never over a write that its client could not
//! learn of (law 10).

use super::Checked;
use farshore_types::{AnyOp, ExtendedOp, Ino, JournalAction, Op, SharedBody, Uuid};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Default)]
struct Journal {
    applied: u64,
    is_stalled: bool,
    /// The files that others have written while its leases were out of force. These clients take no lease after a stall.
    overtaken: BTreeSet<Ino>,
}

/// The open journals of one history.
#[derive(Clone, Default)]
pub struct Journals(BTreeMap<Uuid, Journal>);

impl Journals {
    /// Whether the next entry has a record of a stalled journal.
    pub fn has_stalled_record(&self, next: &SharedBody) -> bool {
        let SharedBody::Batch(requests) = next else { return false };
        requests.iter().any(|request| match &request.op {
            AnyOp::Extended(ExtendedOp::Apply { journal, .. }) => self.0.get(journal).is_some_and(|it| it.is_stalled),
            _ => false,
        })
    }

    /// Checks and records a request that has succeeded.
    pub fn carry_out(&mut self, op: &AnyOp) -> Checked {
        match op {
            AnyOp::Basic(Op::Journal { journal, action: JournalAction::Report { is_stalled, .. } }) => {
                self.0.entry(*journal).or_default().is_stalled = *is_stalled;
            }
            AnyOp::Basic(Op::Journal { journal, action: JournalAction::Close }) => drop(self.0.remove(journal)),
            AnyOp::Extended(ExtendedOp::Apply { journal, sequence, change }) => {
                let journal = self.0.entry(*journal).or_default();
                if *sequence != journal.applied + 1 {
                    return Err(format!("law 10: record {sequence} skips a refused one").into());
                }
                if change.op().subjects().any(|ino| journal.overtaken.contains(&ino)) {
                    return Err(format!("law 10: record {sequence} overwrites another client's write").into());
                }
                journal.applied = *sequence;
            }
            _ => {
                if let Some(Op::CommitSlices { ino, .. } | Op::CommitAppend { ino, .. } | Op::AppendSlices { ino, .. }) =
                    op.effective().as_deref()
                {
                    self.0.values_mut().filter(|it| it.is_stalled).for_each(|it| it.overtaken.extend([*ino]));
                }
            }
        }
        Ok(())
    }
}
