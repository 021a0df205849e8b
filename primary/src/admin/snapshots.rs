//! Answers the calls about snapshots.

use super::{Admin, Failure, accepted};
use crate::consensus::raft::types::Response;
use farshore_types::snapshot::{MAX_SCHEDULES, MAX_SNAPSHOTS, SnapshotChange};
use farshore_types::{Control, ErrorKind, SharedBody};
use farshore_wire::admin::AdminAnswer;

impl Admin<'_> {
    pub(super) fn snapshots(&self) -> Result<AdminAnswer, Failure> {
        Ok(AdminAnswer::Snapshots { catalog: self.state.read(farshore_meta::snapshot_catalog)? })
    }

    pub(super) async fn change_snapshots(&self, change: SnapshotChange) -> Result<AdminAnswer, Failure> {
        self.check_first_zone()?;
        if matches!(change, SnapshotChange::Create { .. }) {
            self.check_all_zones_answer()?;
        }
        let response = self.shared_log.propose(SharedBody::Control(Control::Snapshot(change))).await?;
        let refusal = match &response {
            Response::Shared { outcomes, .. } => outcomes.first().and_then(|outcome| outcome.as_ref().err()).copied(),
            _ => None,
        };
        let message = match refusal {
            Some(ErrorKind::Busy) => return Err(Failure::NotYet("another snapshot is being taken".to_owned())),

            Some(ErrorKind::Exists) => "a snapshot has this name already; choose another, or delete that one".to_owned(),
            Some(ErrorKind::NotFound | ErrorKind::NotDirectory) => {
                "--path names no directory of the volume; give its path from the root, without symbolic links".to_owned()
            }
            Some(ErrorKind::TooManyLinks) => {
                format!("a volume has at most {MAX_SNAPSHOTS} snapshots and {MAX_SCHEDULES} schedules; delete some")
            }
            _ => return accepted(response),
        };
        Err(Failure::Message(message))
    }
}
