//! Lets a reader wait out a short outage of the only bucket that may have its block.

use super::BlockError;
use crate::backoff;
use crate::buckets::health::SHORT_OUTAGE;
use std::time::{Duration, Instant};

/// First and longest delay before a read asks buckets again that do not answer.
const AGAIN_FIRST: Duration = Duration::from_millis(100);
const AGAIN_MAX: Duration = Duration::from_secs(1);

/// The retries of one read.
pub(crate) struct Retry {
    deadline: Instant,
    failures: u32,
}

impl Retry {
    pub fn new(call_timeout: Duration) -> Retry {
        Retry { deadline: Instant::now() + SHORT_OUTAGE.min(call_timeout), failures: 0 }
    }

    /// Waits before the next attempt. Returns false at once if waiting does not help with this error, or the time is over.
    pub async fn wait(&mut self, error: &BlockError) -> bool {
        if !matches!(error, BlockError::Unanswered(_)) || Instant::now() >= self.deadline {
            return false;
        }
        tokio::time::sleep(backoff::delay(AGAIN_FIRST, AGAIN_MAX, self.failures)).await;
        self.failures += 1;
        true
    }
}
