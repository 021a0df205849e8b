//! Decides what the failure of a commit means for its data. Every commit of written data passes its error through here: those of the write
//! buffer, of staged data and of journals.

use super::Uploads;
use crate::error::OpError;
use farshore_types::ErrorKind;

/// What follows from a commit that has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CommitFailure {
    /// The slices' ids are void, so the data must be uploaded again under new ones (laws 10 and 17).
    VoidIds,
    /// Another token, or the release of another client's lease, would let the same data pass.
    NotNow,
    /// The cluster would refuse the data every time.
    Refused(ErrorKind),
    /// The commit may have taken effect.
    Unknown,
}

impl CommitFailure {
    fn of(error: OpError) -> CommitFailure {
        match error {
            OpError::SessionLost | OpError::Refused(ErrorKind::SliceOfOlderEpoch | ErrorKind::SliceConflict) => {
                CommitFailure::VoidIds
            }
            OpError::Refused(ErrorKind::Denied | ErrorKind::Leased) => CommitFailure::NotNow,
            OpError::Refused(kind) => CommitFailure::Refused(kind),
            OpError::Unknown | OpError::Denied | OpError::Closed => CommitFailure::Unknown,
        }
    }
}

impl Uploads {
    /// Takes the error of a commit. If the cluster has refused its ids, this discards those that the client has left, too.
    pub fn commit_failed(&self, error: OpError) -> CommitFailure {
        let failure = CommitFailure::of(error);
        // The ids of a lost session have gone with it, and the client may have new ones by now.
        if failure == CommitFailure::VoidIds && error != OpError::SessionLost {
            self.discard_ids();
        }
        failure
    }
}
