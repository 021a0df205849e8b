//! Which objects a sync uploads again although they have the size of their source.
//!
//! The time of an upload does not say which version was uploaded, so an object also records its source's modification time. Neither time
//! can be changed. So an object with outdated times is uploaded whatever its bytes are, and a comparison would only add a download.
//! An object that has recorded no time is another program's, and an upload would drop its metadata. So it is compared.

use crate::job::Job;
use crate::options::Action;
use crate::{Entry, Error, Kind};
use farshore_objects::store::now_unix_ms;
use farshore_types::Timestamp;

impl Job {
    /// Corrects what the listings have decided. This may cost a request.
    pub async fn by_recorded_time(&self, action: Action, source: &Entry, there: Option<&Entry>) -> Result<Action, Error> {
        let applies = self.options.has_quick_check() && !self.destination.is_file_system() && source.kind == Kind::File;
        let Some(there) = there.filter(|_| applies && source.size > 0) else { return Ok(action) };
        let would_pass = || passes_after_upload(source, there.changed, (now_unix_ms() / 1000) as i64);
        if action != Action::Accept && !(action == Action::Compare && would_pass()) {
            return Ok(action);
        }
        let recorded = match there.recorded {
            None => match self.destination.stat(&there.key, false).await {
                Ok(Some(found)) => found.recorded,
                Err(error) if error.ends_run() => return Err(error),
                // One that cannot be asked counts as different, as in a comparison.
                _ => return Ok(Action::Copy),
            },
            listed => listed,
        };
        Ok(match recorded {
            None => Action::Compare,
            Some(recorded) if action == Action::Accept && recorded == source.modified => Action::Accept,
            Some(_) => Action::Copy,
        })
    }
}

/// Whether the source has changed after the upload, and a new one would pass the quick check. A change in the second of the upload does
/// not count, so that a sync right after another one copies nothing. A service that tells no time has 0.
fn passes_after_upload(source: &Entry, uploaded: Timestamp, now_secs: i64) -> bool {
    let latest = source.changed.max(source.modified).secs;
    0 < uploaded.secs && uploaded.secs < latest && latest < now_secs
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_change_between_the_seconds_of_the_upload_and_of_now_counts() {
        let at = |secs| Timestamp { secs, nanos: 0 };
        let passes = |(modified, changed, uploaded)| {
            let source = Entry { changed: at(changed), ..Entry::new(Vec::new(), Kind::File, 1, at(modified)) };
            passes_after_upload(&source, at(uploaded), 20)
        };
        assert_eq!([(5, 11, 10), (19, 5, 10)].map(passes), [true; 2]);
        assert_eq!([(5, 10, 10), (5, 20, 10), (30, 11, 10), (5, 11, 0)].map(passes), [false; 4]);
    }
}
