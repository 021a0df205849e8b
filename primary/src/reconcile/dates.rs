//! Decides what the primary's leader does by the date: it sets the volume's time, lets the trash and snapshots expire, and runs schedules (law 6).
//! Dates pass also while no entry advances the log's time.

use crate::machine::clock::ClockHistory;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::trash::HOUR_US;
use farshore_types::{Control, LogTime, is_far_ahead};
use std::time::Duration;

/// The entries that are due at `wall`. `has_jumped` says that the log does not show the last jump of the clock yet.
pub fn due(kv: &dyn KvRead, clock: &ClockHistory, wall: LogTime, has_jumped: bool) -> Result<Vec<Control>, StorageError> {
    let header = farshore_meta::header(kv)?;
    if has_jumped || is_far_ahead(header.time.0, wall.0) {
        return Ok(vec![Control::SetTime(wall)]);
    }
    let keep_us = farshore_meta::volume(kv)?.map_or(0, |volume| u64::from(volume.trash_days) * 24 * HOUR_US);
    let proven = LogTime(clock.expired_before(Duration::from_micros(keep_us), wall.0) + keep_us);
    let mut due = Vec::from_iter(farshore_meta::expired_trash(kv, proven)?.map(|through| Control::ExpireTrash { through }));
    due.extend(farshore_meta::expired_snapshot(kv, |age| clock.expired_before(age, wall.0))?.map(Control::Snapshot));
    // A run would misdate its snapshot.
    if !clock.watch.is_in_doubt() {
        due.extend(farshore_meta::due_snapshot(kv, wall.max(header.time))?.map(Control::Snapshot));
    }
    Ok(due)
}
