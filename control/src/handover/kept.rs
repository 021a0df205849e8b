//! What clients with write-back keep back, in a handover and when a state of the volume is captured (law 38).
//!
//! A journal outlives a switchover, so no law needs the wait for it. The wait lets an operator stop the old region afterwards: all that
//! programs had completed when the wait began is committed. Later changes do not count, so writers cannot hold a switchover off.

use super::clusters::{Clusters, NEEDED};
use crate::journals::{ROWS_MAX, RUNBOOK, summary, table};
use crate::{Deployment, Error};
use farshore_macros::boxed;
use farshore_types::topology::RegionSpec;
use farshore_wire::admin::{AdminAnswer, AdminCall};
use farshore_wire::journal::JournalView;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// Clients report each second. So after this time, a report of no changes covers those from before the wait.
const REPORTED_AFTER: Duration = Duration::from_secs(2);
const ASK_EVERY: Duration = Duration::from_millis(250);
/// How long a snapshot or a dump waits for clients.
const BEFORE_CAPTURE: Duration = Duration::from_secs(30);
/// A copy out of a mirror asks a lost primary once, and waits no longer for a silent one.
const ASKED_WITHIN: Duration = Duration::from_secs(3);
/// The longest delay of a promotion by the query for the journals.
const BEFORE_PROMOTION: Duration = Duration::from_secs(1);

/// The journals that a region's cluster knows; `None` if it does not answer.
pub async fn list(clusters: &Clusters, region: &RegionSpec) -> Option<Vec<JournalView>> {
    match clusters.wait_for_cluster(region, NEEDED).retry(|| clusters.ask_zones(region, &AdminCall::Lag)).await {
        Ok(AdminAnswer::Lag(view)) => Some(view.journals),
        _ => None,
    }
}

/// The journals as the target knows them before a failover, which may undo their last reports.
pub async fn before_promotion(clusters: &Clusters, target: &RegionSpec) -> Option<Vec<JournalView>> {
    timeout(BEFORE_PROMOTION, list(clusters, target)).await.ok().flatten()
}

/// The journals whose owners are in contact, and have changes that are at least so old.
fn older_than(journals: &[JournalView], age: Duration) -> Vec<&JournalView> {
    let is_older = |journal: &&JournalView| journal.oldest_seconds.is_some_and(|oldest| oldest >= age.as_secs_f64());
    journals.iter().filter(|journal| !journal.state.is_lost()).filter(is_older).collect()
}

/// Whether all changes from before a wait of this length are committed, apart from those of lost clients.
fn is_drained(journals: &[JournalView], waited: Duration) -> bool {
    let is_reported = waited >= REPORTED_AFTER || journals.iter().all(|journal| journal.state.is_lost());
    is_reported && older_than(journals, waited).is_empty()
}

/// What a switchover would wait for now.
pub fn obstacle(journals: &[JournalView]) -> Option<String> {
    let kept = older_than(journals, Duration::ZERO);
    (!kept.is_empty()).then(|| format!("clients keep back {}", summary(kept)))
}

/// Waits until the clients have committed what they keep back now. Returns the journals of lost clients, for which it cannot wait;
/// `None` if the primary does not answer.
pub async fn drain(clusters: &Clusters, primary: &RegionSpec, end: Instant) -> Result<Option<Vec<JournalView>>, Error> {
    let Some(left) = settle(clusters, primary, end).await else { return Ok(None) };
    let awaited: Vec<&JournalView> = left.iter().filter(|journal| !journal.state.is_lost()).collect();
    if awaited.is_empty() { Ok(Some(left)) } else { Err(not_drained(&clusters.volume, &summary(awaited))) }
}

/// As [`drain`], but at the `end` it returns the journals that it still waits for, too.
async fn settle(clusters: &Clusters, primary: &RegionSpec, end: Instant) -> Option<Vec<JournalView>> {
    let (began, mut progress) = (Instant::now(), None);
    loop {
        let waited = began.elapsed();
        let journals = list(clusters, primary).await?;
        let awaited = older_than(&journals, waited);
        if is_drained(&journals, waited) || (!awaited.is_empty() && Instant::now() >= end) {
            return Some(journals.iter().filter(|journal| journal.state.is_lost()).chain(awaited).cloned().collect());
        }
        if !awaited.is_empty() {
            let what = summary(awaited);
            let task = progress.get_or_insert_with(|| {
                clusters.remark(&format!("waiting until clients have committed {what}"));
                clusters.spinner("clients commit what they keep back")
            });
            task.set_message(&what);
        }
        sleep(ASK_EVERY).await;
    }
}

impl Deployment {
    /// Waits for half a minute at most until clients with write-back have committed what they keep back now. A note names those that have
    /// not, and says that `capture`, such as "the dump", lacks their changes.
    #[boxed]
    pub async fn wait_for_journals(&self, volume: Option<&str>, capture: &str) -> Result<(), Error> {
        let clusters = Clusters::of(&self.for_volume(volume)?, None)?;
        let AdminAnswer::Lag(view) = clusters.deployment.call_primary(&AdminCall::Lag).await? else { return Ok(()) };
        let primary = clusters.region(&view.primary)?;
        if view.journals.is_empty() && clusters.further_zones(primary).await?.is_empty() {
            return Ok(());
        }
        let left = settle(&clusters, primary, Instant::now() + BEFORE_CAPTURE).await;
        if left.is_none() && view.journals.is_empty() {
            clusters.remark(&format!("{capture} may lack what clients keep back, because a zone does not answer"));
        }
        let lacked = left.unwrap_or(view.journals);
        if !lacked.is_empty() {
            clusters.remark(&format!("{capture} lacks what clients keep back, at least {}; see {RUNBOOK}", summary(&lacked)));
        }
        Ok(())
    }

    /// Names the lost clients that have kept changes back, which `capture` may therefore lack. Only an operator can learn of them.
    #[doc(hidden)]
    #[boxed]
    pub async fn note_lost_journals(&self, volume: Option<&str>, capture: &str) {
        let Ok(observer) = self.observer(volume) else { return };
        let asked = tokio::time::timeout(ASKED_WITHIN, async {
            observer.ask_zones(observer.caller.primary().await?, &AdminCall::Lag).await
        })
        .await;
        let Ok(Ok(AdminAnswer::Lag(view))) = asked else { return };
        let lost: Vec<&JournalView> = view.journals.iter().filter(|journal| journal.state.is_lost()).collect();
        if !lost.is_empty() {
            super::remark(
                &self.context,
                &format!("{capture} may lack what lost clients keep back: {}; see {RUNBOOK}", summary(lost)),
            );
        }
    }
}

fn not_drained(volume: &str, what: &str) -> Error {
    let fix = format!(
        "nothing is frozen, and nothing is lost; `farshore lag {volume}` shows whether they make progress, and their logs say why not\n\
         repeat the command with a longer --timeout; with `farshore switchover --allow-behind` they commit at the new primary instead"
    );
    Error::timed_out(format!("clients still keep back {what}"), fix)
}

/// The journals that a switchover leaves.
pub fn render_left(journals: Option<&[JournalView]>) -> String {
    let advice = format!("these changes stay in their clients' journals; if a client is lost, see {RUNBOOK}");
    render(journals, "clients keep changes back:", &advice)
}

/// The journals at a failover.
pub fn render_at_failover(journals: Option<&[JournalView]>) -> String {
    let advice = format!(
        "no manifest lists these changes; a mount that still runs saves them in a conflict directory, and for the others see {RUNBOOK}"
    );
    render(journals, "clients kept changes back, by their last reports:", &advice)
}

fn render(journals: Option<&[JournalView]>, heading: &str, advice: &str) -> String {
    match journals.map(|journals| table(journals, 0, ROWS_MAX)) {
        None => "it is not known what clients keep back; see `farshore lag`\n".to_owned(),
        Some(table) if table.is_empty() => table,
        Some(table) => format!("{heading}\n{table}{advice}\n"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::journals::tests::journal;
    use farshore_wire::journal::JournalState::{Active, Away, Ended, Stalled};

    #[test]
    fn a_switchover_waits_for_the_earlier_changes_of_clients_that_are_in_contact() {
        let (now, later) = (Duration::ZERO, Duration::from_secs(10));
        for (journals, waited, expected) in [
            (vec![], now, true),
            (vec![journal("a", Away, Some(60.0)), journal("b", Ended, Some(60.0))], now, true),
            // The next report may show changes.
            (vec![journal("a", Active, None)], now, false),
            (vec![journal("a", Active, None)], later, true),
            (vec![journal("a", Active, Some(11.0))], later, false),
            (vec![journal("a", Stalled, Some(11.0))], later, false),
            // A program goes on writing.
            (vec![journal("a", Active, Some(9.0))], later, true),
        ] {
            assert_eq!(is_drained(&journals, waited), expected, "{journals:?} after {waited:?}");
        }
        assert!(obstacle(&[journal("a", Active, Some(1.0))]).unwrap().ends_with("on a:/data"));
        assert_eq!(obstacle(&[journal("a", Active, None), journal("b", Away, Some(1.0))]), None);
    }

    #[test]
    fn law_28_unknown_journals_are_not_shown_as_none() {
        assert!(render_at_failover(None).contains("not known"));
        assert_eq!(render_at_failover(Some(&[])), "");
        assert!(render_at_failover(Some(&[journal("gpu-1", Away, Some(1.0))])).contains("gpu-1"));
    }
}
