//! The verdict: one pure function from what is known of the regions to how each stands. `status`, `lag`, the page and the metrics
//! show its result, so they never disagree.
//!
//! A region is `ok` only if everything that counts is known and well. Unknown is not ok (law 28).

use super::HEARD_SECONDS_MAX;
use super::zones::is_of_zones;
use crate::journals;
use farshore_types::topology::{Objectives, Topology};
use farshore_types::{Role, counted, rfc3339};
use farshore_wire::health::{BucketObservation, BucketState, ConcernView, Level, OutageKind, Promotion, RegionVerdict};
use farshore_wire::parts::{Part, stopped};
use farshore_wire::roles::RegionRole;
use farshore_wire::view::{LagView, RegionLag};
use std::time::Duration;

/// A block whose copy fails is a concern once it has been owed for this long. Most succeed at the next attempt.
const FAILING_SECONDS: f64 = 10.0;

/// The possible problems of a region, the gravest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Concern {
    TwoPrimaries,
    Fenced,
    Frozen,
    Closed,
    Copied,
    Diverged,
    NoLeader,
    Untrusted,
    Unheard,
    Damaged,
    BucketDown,
    BucketFailing,
    WritesFail,
    ReadsFail,
    CopiesFail,
    ClientLost,
    Stopped(Part),
    MetadataLate,
    DataLate,
    History,
    Unmeasured,
    BucketUnknown,
    Paused,
}

impl Concern {
    /// Its name in metrics, the word that people see, and how much it matters.
    fn terms(self) -> (&'static str, &'static str, Level) {
        match self {
            Concern::TwoPrimaries => ("two_primaries", "SPLIT", Level::Late),
            Concern::Fenced => ("fenced", "FENCED", Level::Late),
            Concern::Frozen => ("frozen", "FROZEN", Level::Late),
            Concern::Closed => ("closed", "CLOSED", Level::Late),
            Concern::Copied => ("copied", "COPIED", Level::Late),
            Concern::Diverged => ("diverged", "DIVERGED", Level::Late),
            Concern::NoLeader => ("no_leader", "DOWN", Level::Late),
            Concern::Untrusted => ("untrusted", "UNTRUSTED", Level::Late),
            Concern::Unheard => ("unheard", "UNKNOWN", Level::Unknown),
            Concern::Damaged => ("damaged", "DAMAGED", Level::Late),
            Concern::BucketDown => ("bucket_down", "FAILING", Level::Late),
            Concern::BucketFailing => ("bucket_failing", "FAILING", Level::Late),
            Concern::WritesFail => ("writes_fail", "FAILING", Level::Late),
            Concern::ReadsFail => ("reads_fail", "FAILING", Level::Late),
            Concern::CopiesFail => ("copies_fail", "FAILING", Level::Late),
            Concern::ClientLost => ("client_lost", "FAILING", Level::Late),
            Concern::Stopped(part) => (part.label(), "STOPPED", Level::Late),
            Concern::MetadataLate => ("metadata_late", "LATE", Level::Late),
            Concern::DataLate => ("data_late", "LATE", Level::Late),
            Concern::History => ("history", "INIT", Level::Late),
            Concern::Unmeasured => ("unmeasured", "UNKNOWN", Level::Unknown),
            Concern::BucketUnknown => ("bucket_unknown", "UNKNOWN", Level::Unknown),
            // A pause ends by itself, so it is no alarm.
            Concern::Paused => ("paused", "PAUSED", Level::Well),
        }
    }
}

/// How each region of the view stands.
pub fn region_verdicts(topology: &Topology, view: &LagView) -> Vec<RegionVerdict> {
    view.regions.iter().map(|line| region_verdict(topology, view, line)).collect()
}

/// The whole volume's level. Old figures prove nothing about now, so a region that is not heard outweighs everything else.
pub fn overall(view: &LagView) -> Level {
    let levels = || view.verdicts.iter().map(|verdict| verdict.level);
    let unheard = view.verdicts.iter().flat_map(|verdict| &verdict.concerns).any(|it| it.concern == Concern::Unheard.terms().0);
    if view.stale || unheard || view.verdicts.is_empty() {
        return Level::Unknown;
    }
    [Level::Late, Level::Unknown].into_iter().find(|level| levels().any(|it| it == *level)).unwrap_or(Level::Well)
}

/// Whether something is broken in a region. One that is only late, is still being filled, or waits for a worker, is not.
pub fn is_broken(verdicts: &[RegionVerdict]) -> bool {
    verdicts.iter().flat_map(|verdict| &verdict.concerns).any(is_breakage)
}

pub(super) fn is_breakage(concern: &ConcernView) -> bool {
    let on_its_way = [Concern::MetadataLate, Concern::DataLate, Concern::History, Concern::Stopped(Part::Workers)]
        .map(|concern| concern.terms().0);
    concern.level == Level::Late && !on_its_way.contains(&concern.concern.as_str())
}

/// Why the volume is not known to serve clients, as a sentence; `None` if its primary has answered and serves.
pub fn why_not_serving(view: &LagView) -> Option<String> {
    let sentence = |verdict: &RegionVerdict| Some(format!("{} {}", verdict.region, verdict.concerns.first()?.text));
    let Some((line, verdict)) = view.regions.iter().zip(&view.verdicts).find(|(line, _)| line.region == view.primary) else {
        let clusters = view.regions.iter().zip(&view.verdicts).filter(|(line, _)| line.role != RegionRole::Data);
        let reasons: Vec<String> = clusters.filter_map(|(_, verdict)| sentence(verdict)).collect();
        return Some(format!("no cluster says which region is the primary: {}", reasons.join("; ")));
    };
    let is_out = view.stale || handover(view, line, 0.0).is_some();
    is_out.then(|| sentence(verdict).unwrap_or_else(|| format!("{} is not heard", view.primary)))
}

fn region_verdict(topology: &Topology, view: &LagView, line: &RegionLag) -> RegionVerdict {
    let is_primary = line.region == view.primary;
    let wanted = topology.volume(&view.volume).map(|volume| volume.objectives_under(&view.primary, &line.region));
    // Metadata is measured against the primary's. Its bucket can be late, because clients in other regions write to theirs first.
    let wanted = wanted.map(|wanted| Objectives { metadata: wanted.metadata.filter(|_| !is_primary), ..wanted });
    let mut found = Vec::new();
    if line.diverged {
        found.push((Concern::Diverged, "is no prefix of its primary: it may not be promoted".to_owned()));
    }
    match line.age_seconds {
        _ if line.outage.as_ref().is_some_and(is_of_zones) => unheard(line, is_primary, &mut found),
        // A mirror's recent figures of the primary do not show that the primary still serves.
        Some(age) if age <= HEARD_SECONDS_MAX && !(is_primary && line.outage.is_some()) => {
            problems(line, &mut found);
            found.extend(lost_clients(view).filter(|_| is_primary));
            found.extend(stopped_parts(view, line));
            found.extend(handover(view, line, age));
            objectives(wanted.filter(|_| is_primary || !line.has_own_history()), line, is_primary, &mut found);
            if view.stale && line.region != view.primary {
                let text = "the primary is not heard, so this region's lag is at least the figure shown";
                found.push((Concern::Unmeasured, text.to_owned()));
            }
        }
        _ => unheard(line, is_primary, &mut found),
    }
    bucket(line, &mut found);
    found.sort_by_key(|(concern, _)| *concern);
    let first = found.first().map(|(concern, _)| concern.terms());
    let seconds = |which: fn(Objectives) -> Option<Duration>| wanted.and_then(which).map(|target| target.as_secs_f64());
    let doubt = doubt(line);
    RegionVerdict {
        region: line.region.clone(),
        verdict: first.map_or("ok", |(_, word, _)| word).to_owned(),
        level: first.map_or(Level::Well, |(_, _, level)| level),
        concerns: found.into_iter().map(|(concern, text)| view_of(concern, text)).collect(),
        outlook: outlook(view, line, doubt.as_deref()),
        promotion: promotion(view, line, doubt.is_some()),
        doubt,
        rpo_metadata_seconds: seconds(|wanted| wanted.metadata),
        rpo_data_seconds: seconds(|wanted| wanted.data),
    }
}

fn view_of(concern: Concern, text: String) -> ConcernView {
    let (name, _, level) = concern.terms();
    ConcernView { concern: name.to_owned(), level, text }
}

type Concerns = Vec<(Concern, String)>;

/// Points to a failover only if no node answers: nodes that run need another remedy.
fn unheard(line: &RegionLag, is_primary: bool, found: &mut Concerns) {
    let when = line.age_seconds.map_or("was never heard".to_owned(), |age| format!("was last heard {age:.0} s ago"));
    let if_lost = if is_primary { "; if it is lost, see runbooks/region-lost.md" } else { "" };
    let text = match line.outage.as_ref().map(|outage| (outage.kind, &outage.cause)) {
        None => format!("{when}{if_lost}"),
        Some((OutageKind::Unreachable, cause)) => format!("{when} ({cause}){if_lost}"),
        Some((OutageKind::Refused, cause)) => format!("refuses the query: {cause}"),
        Some((OutageKind::Untrusted, cause)) => {
            let text = format!("runs, but its nodes are not trusted ({cause}): see runbooks/certificate-expired.md");
            found.push((Concern::Untrusted, text));
            when
        }
        Some((OutageKind::NoLeader, cause)) if line.outage.as_ref().is_some_and(is_of_zones) => {
            found.push((Concern::NoLeader, format!("has no leader {cause}: see runbooks/set-lost.md")));
            "its figures are not known without all zones".to_owned()
        }
        Some((OutageKind::NoLeader, cause)) => {
            found.push((Concern::NoLeader, format!("has no leader, and serves nobody: {cause}: see runbooks/node-lost.md")));
            when
        }
    };
    found.push((Concern::Unheard, text));
}

/// Returns the concern that an unfinished handover leaves in a region that was heard `age` seconds ago.
fn handover(view: &LagView, line: &RegionLag, age: f64) -> Option<(Concern, String)> {
    let primary = &view.primary;
    if line.role == Role::Fenced {
        return Some((Concern::Fenced, format!("was replaced by {primary}, and serves nobody: see runbooks/come-back.md")));
    }
    if line.role == Role::Frozen {
        return Some((
            Concern::Frozen,
            "takes no writes until its switchover is decided: see runbooks/planned-move.md".to_owned(),
        ));
    }
    if line.role == Role::Primary && line.region != *primary {
        // The line may be the last answer of a primary that has died since, because the observer keeps old answers.
        let is_past = view.regions.iter().any(|other| other.region == *primary && other.age_seconds.is_some_and(|its| its < age));
        return Some(if is_past {
            (Concern::Unheard, format!("has not answered since it was the primary, {age:.0} s ago"))
        } else {
            (Concern::TwoPrimaries, format!("takes itself for the primary, which {primary} is: see runbooks/two-primaries.md"))
        });
    }
    line.closed.as_ref().map(|why| (Concern::Closed, format!("does not serve, because {why}: see `farshore status`")))
}

/// A lost client whose last report has no changes counts too, because it may have made some since.
fn lost_clients(view: &LagView) -> Option<(Concern, String)> {
    let lost: Vec<_> = view.journals.iter().filter(|journal| journal.state.is_lost()).collect();
    let text = || {
        let (clients, kept) = (counted(lost.len(), "client"), journals::summary(lost.iter().copied()));
        format!("has lost contact with {clients} that kept back at least {kept}: see runbooks/client-lost.md")
    };
    (!lost.is_empty()).then(|| (Concern::ClientLost, text()))
}

/// Leaves out a part that only waits for another stopped one, or for a primary that is not heard.
fn stopped_parts(view: &LagView, line: &RegionLag) -> Concerns {
    let has_stopped = |part| stopped(&line.stopped).any(|(other, _)| other == part);
    let follows = |part| match part {
        Part::Reconciler => has_stopped(Part::Disk),
        Part::Tailer => view.stale,
        Part::Digest => has_stopped(Part::Tailer),
        Part::Workers => has_stopped(Part::Dispatcher),
        _ => false,
    };
    let concern = |(part, seconds): (Part, f64)| {
        (Concern::Stopped(part), format!("{} for {seconds:.0} s: see runbooks/replication-stuck.md", part.symptom()))
    };
    stopped(&line.stopped).filter(|(part, _)| !follows(*part)).map(concern).collect()
}

fn promotion(view: &LagView, line: &RegionLag, is_in_doubt: bool) -> Promotion {
    if line.region == view.primary || line.role == RegionRole::Data || line.diverged || line.refusals.metadata.is_some() {
        return Promotion::Impossible;
    }
    let is_complete = line.recoverable.is_some() && line.recoverable == line.committed;
    match line.mirror_applied {
        _ if line.age_seconds.is_none_or(|age| age > HEARD_SECONDS_MAX) => Promotion::Unknown,
        _ if line.role != Role::Mirror || line.outage.as_ref().is_some_and(is_of_zones) => Promotion::Impossible,
        None | Some(0) => Promotion::Impossible,
        Some(_) if is_complete && !(view.stale || line.at_least || is_in_doubt) => Promotion::Lossless,
        Some(_) if is_complete && !(view.stale || line.at_least) && is_only_unwatched(line) => Promotion::Unknown,
        Some(_) => Promotion::Lossy,
    }
}

/// Whether nothing speaks against a region's bucket, except that no client tells how it answers.
fn is_only_unwatched(line: &RegionLag) -> bool {
    line.bucket.state == BucketState::Unknown && line.damaged_blocks.max(line.written_off_blocks).unwrap_or(0) == 0
}

fn problems(line: &RegionLag, found: &mut Concerns) {
    if let Some(copy) = &line.copy {
        found.push((
            Concern::Copied,
            format!("shares its bucket with a copy of its cluster, led by {copy}: see runbooks/older-copy.md"),
        ));
    }
    if let Some(count) = line.damaged_blocks.filter(|count| *count > 0) {
        found.push((Concern::Damaged, format!("has damaged blocks ({count}): see `farshore replication status`")));
    }
    let clients = &line.clients;
    if clients.failed_writes + clients.waiting_writes > 0 {
        let text = format!(
            "uploads of its clients are in trouble: {} waiting for a bucket, {} failed",
            clients.waiting_writes, clients.failed_writes
        );
        found.push((Concern::WritesFail, text));
    }
    if clients.absent_reads > 0 {
        found.push((
            Concern::ReadsFail,
            format!("{} of its clients found no copy of a block", counted(clients.absent_reads, "read")),
        ));
    }
    // During a pause nothing is tried, so an old failure says nothing.
    let failing = line.failing_blocks.filter(|count| *count > 0 && line.pause.is_none());
    if let Some(count) = failing.filter(|_| line.data_seconds_behind.is_some_and(|seconds| seconds >= FAILING_SECONDS)) {
        let reasons: Vec<&str> =
            line.failing.iter().filter(|(_, count)| **count > 0).map(|(reason, _)| reason.as_str()).collect();
        let text =
            format!("{} cannot be copied ({}): see `farshore replication status`", counted(count, "block"), reasons.join(", "));
        found.push((Concern::CopiesFail, text));
    }
    if let Some(pause) = &line.pause {
        let reason = if pause.reason.is_empty() { String::new() } else { format!(": {:?}", pause.reason) };
        found.push((Concern::Paused, format!("copying is paused by {} until {}{reason}", pause.by, rfc3339(pause.until_us))));
    }
}

/// During a pause the data may be late.
fn objectives(wanted: Option<Objectives>, line: &RegionLag, is_primary: bool, found: &mut Concerns) {
    let Some(wanted) = wanted else { return };
    let data = wanted.data.filter(|_| line.pause.is_none());
    let measured = [
        (Concern::MetadataLate, "metadata", wanted.metadata, line.metadata_seconds_behind),
        (Concern::DataLate, "data", data, line.data_seconds_behind),
    ];
    for (concern, what, target, seconds) in measured {
        let Some(target) = target.map(|target| target.as_secs_f64()) else { continue };
        match seconds {
            Some(seconds) if seconds > target => {
                found.push((concern, format!("its {what} is {seconds:.1} s behind, more than {target} s")));
            }
            Some(_) => {}
            None => found.push((Concern::Unmeasured, format!("the lag of its {what} is unknown"))),
        }
    }
    if line.recoverable.is_none() && !has_only_time(line) && line.pause.is_none() && !line.diverged && !is_primary {
        found.push((Concern::History, "its history is being copied: nothing is recoverable there yet".to_owned()));
    }
}

/// Whether a region that has only a bucket has its history, and lacks an index because several zones copy to it.
pub fn has_only_time(line: &RegionLag) -> bool {
    line.role == RegionRole::Data && line.recoverable.is_none() && line.recoverable_us.is_some()
}

fn bucket(line: &RegionLag, found: &mut Concerns) {
    let health = &line.bucket;
    let since = health.answered_seconds_ago.map_or(String::new(), |ago| format!("; last answer {ago:.0} s ago"));
    let by: Vec<String> = health.seen.iter().filter(|it| it.down > 0 || !it.failed.is_empty()).map(describe_failures).collect();
    let by = by.join("; ");
    match health.state {
        BucketState::Well => {}
        BucketState::Failing => found.push((Concern::BucketFailing, format!("its bucket fails some requests: {by}"))),
        BucketState::Down => found.push((Concern::BucketDown, format!("its bucket is down: {by}{since}"))),
        BucketState::Unknown => {
            let text = format!("no client tells how its bucket answers{since}: mount the volume, or run `farshore worker`");
            found.push((Concern::BucketUnknown, text));
        }
    }
}

/// `unreachable, for all clients in eu-west`. It gives no numbers, because a mount reports by more than one session.
fn describe_failures(observation: &BucketObservation) -> String {
    let reasons: Vec<&str> = observation.failed.keys().map(|reason| meaning(reason)).collect();
    let clients = if observation.down == observation.clients { "all" } else { "some" };
    format!("{}, for {clients} clients in {}", reasons.join(", "), observation.from)
}

/// Explains a reason code from the clients' reports. The other reasons are plain words already.
fn meaning(reason: &str) -> &str {
    match reason {
        "denied" => "it refuses their credentials",
        "no_bucket" => "it does not exist",
        "full" => "it is full",
        plain => plain,
    }
}

/// Why `recoverable` cannot be relied on now. That index comes from the ledger, which does not inspect the bucket.
fn doubt(line: &RegionLag) -> Option<String> {
    match (line.bucket.state, line.damaged_blocks) {
        (BucketState::Down, _) => Some("its bucket is down".to_owned()),
        (_, Some(count)) if count > 0 => Some("blocks in its bucket are damaged".to_owned()),
        _ if line.written_off_blocks > Some(0) => Some("blocks of its files are written off".to_owned()),
        (BucketState::Failing, _) => Some("its bucket fails some requests".to_owned()),
        (BucketState::Unknown, _) => Some("no client tells how its bucket answers".to_owned()),
        _ => None,
    }
}

/// Describes the region's recoverable point, and the loss if it became primary now. A region that has only a bucket cannot become primary.
/// Marks lower bounds with "at least".
fn outlook(view: &LagView, line: &RegionLag, doubt: Option<&str>) -> String {
    if line.age_seconds.is_none() {
        return "never heard".to_owned();
    }
    if line.region == view.primary {
        return "the primary".to_owned();
    }
    if line.has_own_history() {
        return "has a history of its own, and does not follow the primary".to_owned();
    }
    if let Some(blocks) = line.blocks_behind.filter(|_| has_only_time(line)) {
        return format!("has data alone; it lacks {}", counted(blocks, "block"));
    }
    let Some(recoverable) = line.recoverable.filter(|_| !line.diverged) else { return "nothing is recoverable here".to_owned() };
    let least = if view.stale || line.at_least || doubt.is_some() { "at least " } else { "" };
    let count = |figure: Option<u64>, noun: &str, nouns: &str| {
        figure.map_or(format!("an unknown number of {nouns}"), |count| format!("{least}{}", counted(count, noun)))
    };
    let at_best = doubt.map(|why| format!(" at best, as {why}")).unwrap_or_default();
    let when = line.recoverable_us.map(|us| format!(" (committed {})", rfc3339(us))).unwrap_or_default();
    let blocks = count(line.blocks_behind, "block", "blocks");
    if line.role == RegionRole::Data {
        return format!("has data alone, recoverable to {recoverable}{when}{at_best}; it lacks {blocks}");
    }
    let entries = count(line.committed.map(|committed| committed.saturating_sub(recoverable)), "entry", "entries");
    format!("recoverable to {recoverable}{when}{at_best}; as primary it would now lack {entries} and {blocks}")
}

#[cfg(test)]
mod tests;
