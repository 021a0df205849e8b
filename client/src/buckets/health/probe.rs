//! Asks buckets for the volume's identity object, so that also an idle client knows whether they answer.

use super::{Health, Purpose};
use crate::backoff;
use crate::buckets::site::Site;
use crate::buckets::stores::Stores;
use farshore_objects::Transfer;
use farshore_types::BucketIdentity;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

/// Longest pause between two rounds. Each is drawn from half to all of it, so that clients do not ask at the same time.
const ROUND: Duration = Duration::from_secs(5);
/// A healthy bucket is probed once in this many rounds. A failing bucket is probed in every round.
const HEALTHY_EVERY: u64 = 3;
/// The same while a service in the client's region watches the buckets, which is about every 15 minutes.
const RELIEVED_EVERY: u64 = 240;
/// Time limit of a probe. It matters only for a directory on a hung disk: a request over a network ends sooner, when its connection is
/// silent.
const ANSWER_MAX: Duration = Duration::from_secs(30);
/// A probe that fails after this long counts as an outage, not as a single failure. This is longer than connecting may take.
const SILENCE_MIN: Duration = Duration::from_secs(8);

/// Which buckets are asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Watched {
    All,
    /// Only buckets whose last request failed, because another part of this client watches them all.
    Failing,
}

/// Watches the buckets until `stores` is dropped. It must have the volume's record, because the configuration may name a bucket that the
/// volume gets only later, and that would seem emptied.
pub(crate) fn watch(stores: &Arc<Stores>, volume: &str, watched: Watched) {
    tokio::spawn(run(Arc::downgrade(stores), BucketIdentity::object_of(volume), watched));
}

async fn run(stores: Weak<Stores>, identity: String, watched: Watched) {
    for round in 0u64.. {
        let Some(stores) = stores.upgrade() else { return };
        let health = &stores.counters().health;
        health.read_clock();
        let all =
            watched == Watched::All && round.is_multiple_of(if health.is_relieved() { RELIEVED_EVERY } else { HEALTHY_EVERY });
        stores.open_lacking().await;
        let sites = stores.in_order();
        let due = sites.iter().filter(|site| all || health.is_failing(&site.region));
        futures::future::join_all(due.map(|site| ask(site, &identity, health))).await;
        drop(stores);
        tokio::time::sleep(backoff::delay(ROUND, ROUND, 0)).await;
    }
}

/// Probes one bucket. `ObservedBucket` counts the request, unless it times out here.
async fn ask(site: &Site, identity: &str, health: &Health) {
    let (began, transfer) = (Instant::now(), Transfer::new(None));
    let asked = transfer.run(site.probe(identity));
    if tokio::time::timeout(ANSWER_MAX, asked).await.is_err() {
        // The probe waited for a limit of this client, so the timeout says nothing about the bucket.
        if transfer.is_held() {
            return;
        }
        health.request(&site.region, Purpose::Identity, Some("unreachable"));
    }
    if began.elapsed() >= SILENCE_MIN {
        health.asked_since(&site.region, began);
    }
}
