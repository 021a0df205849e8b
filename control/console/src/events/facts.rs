//! Turns what the console sees into events. Pure.
//!
//! Each observation yields facts, each about one subject. A subject gets an event when its fact is new, has another state, or is gone. A
//! fact that the console cannot observe now does not count as gone.

use super::{Event, Events};
use crate::observe::{RegionProbe, RegionReplication};
use farshore_types::rfc3339;
use farshore_wire::health::Level;
use farshore_wire::parts::stopped;
use farshore_wire::roles::NodeRole;
use farshore_wire::view::{LagView, ReplicationView, StatusView};
use std::collections::{BTreeMap, BTreeSet};

/// A concern begins and ends only after so long, so that a lag around its objective does not fill the list.
const STEADY_US: u64 = 5_000_000;
/// These concerns come from decisions or verdicts, not from a fluctuating figure, so they yield events at once.
const SUDDEN: [&str; 7] = ["paused", "diverged", "fenced", "frozen", "unheard", "no_leader", "untrusted"];
const CALLS_COVERED_BY_FACTS: [&str; 3] = ["replication pause", "replication resume", "replication limit"];
/// How the text of an operator's call begins.
const CALL: &str = "an operator's call: ";

impl Event {
    /// Such an event has the token's name, mode and directory, which only operators may see.
    pub(crate) fn is_about_token(&self) -> bool {
        self.text.strip_prefix(CALL).is_some_and(|call| call.starts_with("token "))
    }
}

/// All views of the volume at one time.
#[derive(Clone, Copy)]
pub struct Observation<'a> {
    pub lag: &'a LagView,
    pub status: &'a StatusView,
    pub replication: &'a [RegionReplication],
    pub probes: &'a [RegionProbe],
}

fn fact(kind: &str, region: &str, name: &str, level: Level, state: impl Into<String>, text: String) -> Event {
    let (subject, state) = (format!("{kind}/{region}/{name}"), Some(state.into()));
    Event { kind: kind.to_owned(), region: region.to_owned(), level, text, subject, state, ..Event::default() }
}

fn of_nodes(status: &StatusView, facts: &mut Vec<Event>) {
    for node in &status.nodes {
        let (name, region) = (&node.name, &node.region);
        if node.role.leads() {
            facts.push(fact("leader", region, "", Level::Well, name, format!("{name} leads its cluster")));
            // The region's verdict already reports a leader's stopped parts.
            continue;
        }
        if node.role == NodeRole::Down {
            let cause = node.error.as_ref().map(|error| format!(": {error}")).unwrap_or_default();
            facts.push(fact("node", region, name, Level::Late, "", format!("{name} does not answer{cause}")));
        }
        for (part, _) in stopped(&node.parts) {
            facts.push(fact(
                "node",
                region,
                &format!("{name}/{}", part.label()),
                Level::Late,
                "",
                format!("{name}: {}", part.symptom()),
            ));
        }
    }
    // During an election two nodes may believe that they lead, and each further set of nodes has a leader too.
    let mut subjects = BTreeSet::new();
    facts.retain(|fact| subjects.insert(fact.subject.clone()));
}

fn of_ledger(view: &ReplicationView, facts: &mut Vec<Event>) {
    if let Some(limit) = view.ledger.as_ref().and_then(|ledger| ledger.limit.as_ref()) {
        let rate = limit.bytes_per_second as f64 / f64::from(1 << 20);
        let text = format!(
            "copying is limited to {rate:.2} MiB/s by {} until {}: {:?}",
            limit.by,
            rfc3339(limit.until_us),
            limit.reason
        );
        facts.push(fact("replication", &view.region, "limit", Level::Well, format!("{rate} {}", limit.reason), text));
    }
    let sync = &view.full_sync;
    if let Some(ended) = sync.last_finished_us.filter(|_| !sync.running && sync.runs > 0) {
        let text = format!(
            "a full sync ended at {}: {} listed, {} missing, {} of the wrong length",
            rfc3339(ended),
            sync.listed,
            sync.missing,
            sync.damaged
        );
        facts.push(fact("replication", &view.region, "fullsync", Level::Well, sync.runs.to_string(), text));
    }
}

fn facts(Observation { lag, status, replication, .. }: Observation<'_>) -> Vec<Event> {
    let mut facts = vec![];
    if !lag.primary.is_empty() {
        let text = format!("{} is the primary in epoch {}", lag.primary, lag.epoch);
        facts.push(fact("epoch", "", "", Level::Well, format!("{} {}", lag.epoch, lag.primary), text));
    }
    of_nodes(status, &mut facts);
    for (line, verdict) in lag.regions.iter().zip(&lag.verdicts) {
        for concern in &verdict.concerns {
            let pause = line.pause.as_ref().filter(|_| concern.concern == "paused");
            let state = pause.map(|pause| format!("{} {}", pause.by, pause.reason)).unwrap_or_default();
            facts.push(fact("region", &line.region, &concern.concern, concern.level, state, concern.text.clone()));
        }
    }
    replication.iter().filter_map(RegionReplication::known).for_each(|view| of_ledger(view, &mut facts));
    facts
}

/// Whether the console can observe this event's subject now, so that a missing fact means that the fact has ended.
fn is_observable(last: &Event, observation: Observation<'_>) -> bool {
    let concerns = || observation.lag.verdicts.iter().filter(|it| it.region == last.region).flat_map(|it| &it.concerns);
    let is_hidden = |region: &RegionReplication| region.region() == last.region && region.known().is_none();
    match last.kind.as_str() {
        "node" => true,
        "region" => concerns().all(|it| it.concern != "unheard"),
        "replication" => last.subject.ends_with("/limit") && !observation.replication.iter().any(is_hidden),
        _ => false,
    }
}

/// Remembers the last event about each subject.
#[derive(Default)]
pub struct Recorder {
    last: BTreeMap<String, Event>,
    /// Since when each subject's fact has differed from its last event.
    differs: BTreeMap<String, u64>,
}

impl Recorder {
    /// Goes on after these events, so that a restart repeats none.
    pub fn after(events: &Events) -> Recorder {
        let mut recorder = Recorder::default();
        events.after(0).for_each(|event| recorder.remember(event));
        recorder
    }

    fn remember(&mut self, event: &Event) {
        match event.state {
            Some(_) => self.last.insert(event.subject.clone(), event.clone()),
            None => self.last.remove(&event.subject),
        };
    }

    /// Returns the events that one observation yields.
    pub fn observe(&mut self, observation: Observation<'_>, now_us: u64) -> Vec<Event> {
        let mut changes = facts(observation);
        let is_gone = |last: &&Event| is_observable(last, observation) && changes.iter().all(|fact| fact.subject != last.subject);
        let over = |last: &Event| Event { level: Level::Well, text: format!("over: {}", last.text), state: None, ..last.clone() };
        let ended: Vec<Event> = self.last.values().filter(is_gone).map(over).collect();
        changes.retain(|fact| self.last.get(&fact.subject).is_none_or(|last| last.state != fact.state));
        changes.extend(ended);
        let since = |event: &Event| (event.subject.clone(), self.differs.get(&event.subject).copied().unwrap_or(now_us));
        self.differs = changes.iter().map(since).collect();
        changes.retain(|event| {
            let is_sudden = event.kind != "region" || event.subject.rsplit('/').next().is_some_and(|name| SUDDEN.contains(&name));
            is_sudden || now_us.saturating_sub(self.differs[&event.subject]) >= STEADY_US
        });
        changes.extend(self.calls(observation.probes));
        for event in &mut changes {
            event.time_us = now_us;
            self.differs.remove(&event.subject);
            self.remember(event);
        }
        changes
    }

    /// Returns an event for each operator's call that a leader has executed since its last recorded call.
    fn calls(&self, probes: &[RegionProbe]) -> Vec<Event> {
        let mut events = vec![];
        for (region, status) in probes.iter().filter_map(|probe| Some((&probe.region, probe.status.as_ref()?))) {
            let leader = status.nodes.iter().find(|node| node.applied.is_some()).map_or("", |node| &node.name);
            for call in status.calls.iter().filter(|call| !CALLS_COVERED_BY_FACTS.contains(&call.action.as_str())) {
                let text = format!("{CALL}{} {}", call.action, call.detail).trim_end().to_owned();
                let event = fact("operator", region, leader, Level::Well, format!("{:020}", call.time_us), text);
                events.extend(self.last.get(&event.subject).is_none_or(|last| last.state < event.state).then_some(event));
            }
        }
        // Commands repeat a call until its effect is visible, so only the last of equal calls is kept.
        events.reverse();
        events.dedup_by(|one, other| (&one.subject, &one.text) == (&other.subject, &other.text));
        events.reverse();
        events
    }
}
