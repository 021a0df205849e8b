//! While a page is overwritten faster than it can be copied, the mirror's recovery point keeps moving (law 13).

use crate::common::Common;
use crate::flips;
use crate::nodes::{EU, US};
use crate::scenario::Scenario;
use crate::trace::now_us;
use crate::world::look;
use crate::writer::Writer;
use openraft::AsyncRuntime;
use openraft_rt_sim::SimRuntime;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Without faults, the recovery point passes an entry within so many round trips, and a time for the leaders' own pace.
const ROUND_TRIPS: u64 = 20;
const PACE_US: u64 = 1_000_000;
/// After faults it may first need elections, a snapshot, a full sync, and the end of leases and backoffs.
const AFTER_FAULTS_US: u64 = 120_000_000;
/// So many entries are followed in calm, each proposed after the last was passed.
const ROUNDS: usize = 3;
/// The writer and the workers have connected after this time.
const CONNECTED: Duration = Duration::from_secs(2);
const LOOK: Duration = Duration::from_millis(200);

/// Starts the page's writer, and checks the recovery point before any fault.
pub async fn begin(common: &Arc<Common>, scenario: &Scenario) -> Result<(), String> {
    common.is_hot.store(true, Ordering::Relaxed);
    let (name, pace_us) = ("hot-writer".to_owned(), scenario.pace_us);
    let writer = Writer { common: common.clone(), name, region: US, bucket: US, primary: US, pace_us, sleeps: 0, is_hot: true };
    drop(SimRuntime::spawn(writer.run()));
    SimRuntime::sleep(CONNECTED).await;
    for _ in 0..ROUNDS {
        check(common, scenario, ROUND_TRIPS * common.net.round_trip_us() + PACE_US).await?;
    }
    Ok(())
}

/// Checks the recovery point after all faults have ended, and then stops the page's writer. The other writers stop at once.
pub async fn end(common: &Arc<Common>, scenario: &Scenario) -> Result<(), String> {
    common.stop_writing();
    // A page that nobody can write is not hot, so the first round only waits for a leader and a session.
    for _ in 0..2 {
        check(common, scenario, AFTER_FAULTS_US).await?;
    }
    common.is_hot.store(false, Ordering::Relaxed);
    Ok(())
}

/// The mirror's floor follows its recovery point, and lets the deletions go on.
async fn check(common: &Arc<Common>, scenario: &Scenario, within_us: u64) -> Result<(), String> {
    look(common)?;
    let (committed, began_us) = (common.oracle.model().last(), now_us());
    while common.oracle.floor(EU)? < committed {
        if now_us() > began_us + within_us {
            let floor = common.oracle.floor(EU)?;
            return Err(format!("recovery point: it is at {floor}, {} ms after {committed} was committed", within_us / 1000));
        }
        SimRuntime::sleep(LOOK).await;
        flips::watch(common, scenario.full_sync_every_us).await?;
        look(common)?;
    }
    common.trace.say(format!("the recovery point has passed {committed} after {} ms", (now_us() - began_us) / 1000));
    Ok(())
}
