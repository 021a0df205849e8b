//! Waits until the quotas have the room of what has left the trash. An inode counts until its leader purges it, for which that must first
//! know that nobody holds it open: a new leader waits for its clients, and any leader for the mirrors and after a move.

use super::{Deployment, EMPTY_WITHIN, Error, POLL_EVERY};
use farshore_types::Ino;
use farshore_wire::admin::{AdminAnswer, AdminCall};
use std::time::{Duration, Instant};

/// A purge that stands still for so much longer than a session lease is not waited for, because a silent client can hold it up for a day.
const BEYOND_LEASE: Duration = Duration::from_secs(30);

pub(super) async fn await_room(zones: &[Deployment]) -> Result<(), Error> {
    let context = &zones[0].context;
    let wait = context.wait("the quotas to get the room", context.limit(EMPTY_WITHIN));
    let why = "the cluster frees the files when it knows that nobody holds them open";
    for zone in zones {
        let (mut from, mut last, mut advanced) = (Ino(0), None, Instant::now());
        while let AdminAnswer::Unpurged { next: Some(next), through } =
            zone.call_primary(&AdminCall::Unpurged { from, through: last }).await?
        {
            if next != from {
                (from, last, advanced) = (next, Some(through), Instant::now());
            }
            if advanced.elapsed() > zone.topology.session_lease + BEYOND_LEASE || wait.pause(why, POLL_EVERY).await.is_err() {
                context.note(
                    "some removed files still count in the quotas, because a silent client or a late mirror may hold them open",
                );
                return Ok(());
            }
        }
    }
    Ok(())
}
