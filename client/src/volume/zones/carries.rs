//! Renames a file between two zones (law 44). A small directory visits the other's zone, which serves further renames too. Otherwise a
//! transfer carries the file alone. If that is impossible, as for a file with several names, a large directory must visit.

use crate::backoff;
use crate::error::{FsError, OpError};
use crate::volume::Volume;
use farshore_types::zone::{MeetingKind, NEEDS_MEETING};
use farshore_types::{ErrorKind, Op, Reply};
use std::time::{Duration, Instant};

/// First and longest delay before a rename begins again because a lease, a clone or another transfer was in the way.
const AGAIN_FIRST: Duration = Duration::from_millis(5);
const AGAIN_MAX: Duration = Duration::from_millis(500);

impl Volume {
    /// As [`Volume::together`], for a rename that has [`Op::carried_names`].
    pub(in crate::volume) async fn together_or_carried<F: Future<Output = Result<Reply, FsError>>>(
        &self,
        rename: &Op,
        context: impl Fn() -> String,
        attempt: impl Fn() -> F,
    ) -> Result<Reply, FsError> {
        let (began, history, mut failures) = (Instant::now(), self.session.history(), 0);
        loop {
            match self.together((rename, MeetingKind::IfSmall), &context, &attempt).await {
                Err(error) if error.crosses_zones() && began.elapsed() < self.config.call_timeout => {}
                done => return done,
            }
            let carried = self.carry(rename, history).await;
            if self.session.history() != history && matches!(carried, Err(OpError::Refused(_))) {
                return Err(FsError::of_op(OpError::SessionLost, context()));
            }
            match carried {
                Err(OpError::Refused(NEEDS_MEETING)) => {
                    tokio::time::sleep(backoff::delay(AGAIN_FIRST, AGAIN_MAX, failures)).await
                }
                Err(OpError::Refused(ErrorKind::Unsupported)) => {
                    return self.together((rename, MeetingKind::Anywhere), &context, &attempt).await;
                }
                done => return done.map_err(|error| FsError::of_op(error, context())),
            }
            failures += 1;
        }
    }
}
