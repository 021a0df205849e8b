//! The mixed run. A seed draws a volume's features, and then one event after the other: an operator's command or a disaster. Meanwhile
//! three tenants change their directories through drawn doors, and keep journals outside the volume. After each event the volume is compared
//! with these, and after each disaster also all that an operator relies on. The timing of real processes is not part of the seed.
//!
//! Every sixth seed draws the README's deployment instead, which `hosts` plays.

mod change;
mod client;
mod commands;
mod coverage;
mod disasters;
mod disks;
mod features;
mod hosts;
mod journal;
mod names;
mod past;
mod presigned;
mod region;
mod report;
mod run;
mod seeds;
mod site;
mod tree;

use coverage::Pairs;
use features::Feature;
use run::{Run, Stage};
use std::panic::{AssertUnwindSafe, catch_unwind};

/// The events of one run.
const EVENTS: usize = 8;

enum Play {
    /// It is played while the tenants make changes, and loses none of them.
    UnderLoad(fn(&mut Stage)),
    /// It has several phases, or allows a loss, and so directs the tenants itself.
    Whole(fn(&mut Run)),
}

pub struct Event {
    name: &'static str,
    play: Play,
    /// How often it is drawn, compared with the others.
    weight: usize,
    needs: &'static [Feature],
    is_disaster: bool,
}

impl Event {
    const fn under_load(name: &'static str, play: fn(&mut Stage)) -> Event {
        Event { name, play: Play::UnderLoad(play), weight: 1, needs: &[], is_disaster: false }
    }

    const fn whole(name: &'static str, play: fn(&mut Run)) -> Event {
        Event { name, play: Play::Whole(play), weight: 1, needs: &[], is_disaster: false }
    }

    const fn weight(self, weight: usize) -> Event {
        Event { weight, ..self }
    }

    const fn needs(self, needs: &'static [Feature]) -> Event {
        Event { needs, ..self }
    }

    const fn disaster(self) -> Event {
        Event { is_disaster: true, ..self }
    }
}

fn events() -> impl Iterator<Item = &'static Event> {
    commands::COMMANDS.iter().chain(disasters::DISASTERS)
}

/// Returns the findings of one seed. The `named` events take the places of the first drawn ones.
fn findings_of(seed: u64, named: &[&str], pairs: &mut Pairs) -> Vec<String> {
    if seed % 6 == 5 {
        return hosts::findings_of(seed, named);
    }
    let mut run = Run::start(seed);
    let wanted = std::env::var("FARSHORE_EVENTS").unwrap_or_default();
    let is_wanted = |event: &&Event| wanted.split('|').any(|part| event.name.contains(part));
    let possible = events().filter(is_wanted).filter(|event| event.needs.iter().all(|feature| run.site.has(*feature)));
    let lots: Vec<&Event> = possible.flat_map(|event| vec![event; event.weight]).collect();
    // The choice of events does not depend on how many numbers each of them draws.
    let mut drawn: Vec<&Event> = (0..EVENTS).map(|_| *run.random.pick(&lots)).collect();
    for (event, name) in drawn.iter_mut().zip(named) {
        *event = events().find(|event| event.name == *name).unwrap();
    }
    let ended = catch_unwind(AssertUnwindSafe(|| drawn.iter().for_each(|event| run.play(event, pairs))));
    let findings = run.site.report.findings(seed, ended);
    if findings.is_empty() && run.site.has(Feature::Packing) {
        run.site.tell(format_args!("the packs at the end: {}", run.site.attempt("gc demo --json").json()["packs"]));
    }
    run.site.tell(format_args!(
        "FARSHORE_SEED={seed} ends with {} findings, and has restored {} backups",
        findings.len(),
        run.past.restores
    ));
    if !findings.is_empty() {
        run.site.keep_logs(seed);
    }
    findings
}
