//! Reports of clients about data that they could not commit for a while, and commits of data that an earlier client left.
//!
//! A report is a row of its own, so that people still see it when the client's session has ended. It stays until the data is
//! committed or a person dismisses it.

use super::{Apply, Fail};
use crate::key;
use crate::kv::StorageError;
use crate::row::{StagedRow, encode};
use crate::txn::SharedRead;
use farshore_types::{ErrorKind, MAX_STAGED_TEXT, Reply, SessionId, StagedData, Uuid};

/// Most reports of one volume, inclusive. At this bound, a new one fails with `NoSpace`.
pub const MAX_STAGED_REPORTS: usize = 4096;
/// Most conflict copies that one report lists, inclusive. Further ones are left out.
pub const MAX_LISTED_CONFLICTS: usize = 64;

impl Apply<'_> {
    pub(super) fn report_staged(&mut self, session: SessionId, staging: Uuid, data: Option<&StagedData>) -> Result<Reply, Fail> {
        let key = key::staged(staging);
        let before: Option<StagedRow> = self.txn.row(&key)?;
        let Some(data) = data else {
            if before.is_some() {
                self.txn.delete(&key)?;
            }
            return Ok(Reply::Done);
        };
        let mut texts = data.conflicts.iter().chain([&data.directory]);
        if texts.any(|text| text.len() > MAX_STAGED_TEXT) || data.conflicts.len() > MAX_LISTED_CONFLICTS {
            return Err(ErrorKind::InvalidArgument.into());
        }
        if before.is_none() && self.staged_reports()? >= MAX_STAGED_REPORTS {
            return Err(ErrorKind::NoSpace.into());
        }
        let info = self.session_row(session)?.info;
        let since = before.as_ref().map_or(self.header.time, |before| before.since);
        let mut conflicts = before.map(|before| before.data.conflicts).unwrap_or_default();
        for path in &data.conflicts {
            if !conflicts.contains(path) && conflicts.len() < MAX_LISTED_CONFLICTS {
                conflicts.push(path.clone());
            }
        }
        let data = StagedData { conflicts, ..data.clone() };
        self.txn.put(&key, encode(&StagedRow { host: info.host, mount: info.mount, since, data }))?;
        Ok(Reply::Done)
    }

    fn staged_reports(&self) -> Result<usize, StorageError> {
        let all = key::Key::tag(key::STAGED_TAG);
        Ok(self.txn.keys(&all, &all.end())?.len())
    }
}
