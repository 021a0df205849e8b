//! Decides how long the reconcile loop pauses. A round proposes one entry for the jobs, so the usual pause would make a job that walks a large
//! tree take minutes. While such a job lasts, the loop pauses only for as long as its last round took. So writers wait behind at most one of the
//! job's entries, and have at least half of the time to themselves unless a round takes longer than the usual pause. The same holds
//! while a backlog of removed files is freed.

use farshore_types::JobId;
use std::time::Duration;

/// The usual pause between two rounds, and the longest.
pub const ROUND: Duration = Duration::from_millis(100);
/// The shortest pause. It bounds the entries of a job that has to wait for something.
const PAUSE_MIN: Duration = Duration::from_millis(4);
/// A walk counts as long after so many entries. A shorter one gains too little to run all reconcilers more often.
const SHORT_STEPS: u32 = 4;

/// What a leader's last rounds have done for jobs.
#[derive(Debug, Default)]
pub struct Pace {
    /// The entries for walks since the last round that found no job.
    steps: u32,
    /// Whether the present round has such an entry.
    is_walking: bool,
    /// Whether the present round frees one page of removed files among several.
    pub has_backlog: bool,
}

impl Pace {
    /// Notes the job with which this round's entry begins. Only the jobs that an operator waits for count as walks. That of a clone is not
    /// among them, because it does nothing while a session drives the clone.
    pub fn step(&mut self, job: Option<JobId>) {
        self.is_walking = matches!(job, Some(JobId::TakeSnapshot | JobId::DeleteSnapshot(_) | JobId::CountUsage));
        self.steps = if job.is_some() { self.steps.saturating_add(u32::from(self.is_walking)) } else { 0 };
    }

    /// Ends a round that took so long, and returns the pause after it.
    pub fn pause(&mut self, took: Duration) -> Duration {
        let is_long_walk = std::mem::take(&mut self.is_walking) && self.steps > SHORT_STEPS;
        if std::mem::take(&mut self.has_backlog) || is_long_walk { took.clamp(PAUSE_MIN, ROUND) } else { ROUND }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_types::Ino;

    const TOOK: Duration = Duration::from_millis(10);

    fn round(pace: &mut Pace, job: Option<JobId>, took: Duration) -> Duration {
        pace.step(job);
        pace.pause(took)
    }

    #[test]
    fn a_long_walk_pauses_for_as_long_as_it_works_within_bounds() {
        let (mut pace, job) = (Pace::default(), Some(JobId::TakeSnapshot));
        for _ in 0..SHORT_STEPS {
            assert_eq!(round(&mut pace, job, TOOK), ROUND);
        }
        assert_eq!(round(&mut pace, job, TOOK), TOOK);
        assert_eq!(round(&mut pace, job, Duration::ZERO), PAUSE_MIN);
        assert_eq!(round(&mut pace, job, 3 * ROUND), ROUND);
        assert_eq!(pace.pause(TOOK), ROUND, "a round that did not reach the jobs, as behind a closed gate");
        assert_eq!(round(&mut pace, None, TOOK), ROUND);
        assert_eq!(round(&mut pace, job, TOOK), ROUND, "the next walk begins as a short one");
    }

    #[test]
    fn the_job_of_a_clone_is_never_hurried_and_does_not_end_the_hurry_of_a_walk() {
        let mut pace = Pace::default();
        for step in 1..=2 * SHORT_STEPS {
            assert_eq!(round(&mut pace, Some(JobId::CloneTree(Ino::ROOT)), TOOK), ROUND);
            assert_eq!(round(&mut pace, Some(JobId::CountUsage), TOOK), if step > SHORT_STEPS { TOOK } else { ROUND });
        }
    }
}
