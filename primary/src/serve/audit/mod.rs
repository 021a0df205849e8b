//! The audit log: each node records the caller, the request and the outcome before it sends the answer (decision 0094).

mod calls;
mod events;
mod files;
mod reads;

use crate::machine::state::State;
use crate::replicate::observe::Observations;
use crate::serve::ingress::is_put_off;
use events::Intent;
use farshore_meta::LastPaths;
use farshore_types::counted_with;
use farshore_types::topology::AuditSpec;
use farshore_types::{AnyOp, Locked, Outcome, SessionInfo};
use farshore_wire::accept::Caller;
use farshore_wire::audit::{Actor, AuditCursor, AuditEvent, AuditPage, AuditRecord};
use farshore_wire::tls::Holder;
use files::Files;
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex};

pub(crate) use calls::{completed, of_call, of_call_in};
pub(crate) use reads::AnsweredRead;

/// Most characters recorded of each text that a caller supplies.
const TEXT_MAX: usize = 256;

pub struct AuditLog {
    files: Mutex<Files>,
    paths: Mutex<LastPaths>,
    /// The volume's name, for metrics. The node that gets the log sets it.
    pub(crate) volume: String,
    /// Whether opens and listings are recorded.
    has_reads: bool,
    keep: std::time::Duration,
    /// How many records could not be written since the node's start, and why the last one could not.
    lost: Mutex<(usize, String)>,
}

/// The operations of an entry that is under way.
pub(crate) struct Intents(Vec<Option<(Arc<Actor>, Intent)>>);

fn short(text: &str) -> String {
    text.chars().take(TEXT_MAX).collect()
}

/// A caller that has shown this secret, which may be empty.
pub(crate) fn actor(caller: Caller, secret: &[u8], info: Option<SessionInfo>) -> Actor {
    let holder = match caller.holder {
        Holder::Node => "node",
        Holder::Operator => "operator",
        Holder::Client => "client",
    };
    let token = farshore_wire::token::id_of(secret).map(|id| id.to_string());
    let (host, mount) = info.map(|info| (short(&info.host), short(&info.mount))).unwrap_or_default();
    Actor { holder: holder.to_owned(), token, address: caller.address, host, mount }
}

impl AuditLog {
    /// Makes the directory if it is missing.
    pub fn open(directory: &Path, spec: AuditSpec) -> io::Result<AuditLog> {
        let files = Mutex::new(Files::open(directory, spec)?);
        Ok(AuditLog {
            files,
            paths: Mutex::default(),
            volume: String::new(),
            has_reads: spec.reads,
            keep: spec.keep,
            lost: Mutex::default(),
        })
    }

    /// Writes records. A failed write does not stop the node; `status` reports the lost records.
    pub(crate) fn record<'a>(&self, now_us: u64, events: impl IntoIterator<Item = (&'a Actor, AuditEvent)>) {
        let mut files = self.files.locked();
        let (time_us, mut lines, mut count) = (files.stamp(now_us), vec![], 0);
        for (actor, event) in events {
            let record = AuditRecord { time_us, actor: actor.clone(), event };
            serde_json::to_writer(&mut lines, &record).expect("a record has only texts and numbers");
            lines.push(b'\n');
            count += 1;
        }
        if let Some(Err(error)) = (count > 0).then(|| files.append(&lines)) {
            metrics::counter!("farshore_audit_lost_records_total", "volume" => self.volume.clone()).increment(count as u64);
            let mut lost = self.lost.locked();
            *lost = (lost.0 + count, error.to_string());
        }
    }

    /// Resolves the paths of operations that are about to be proposed.
    pub(crate) fn begin<'a>(&self, state: &State, ops: impl Iterator<Item = (Option<&'a Arc<Actor>>, &'a AnyOp)>) -> Intents {
        let mut all: Vec<_> = ops.map(|(actor, op)| Some((actor?.clone(), Intent::of(op)?))).collect();
        let mut paths = self.paths.locked();
        // The read fails only while the node is stopping.
        let _ = state.read(|kv| all.iter_mut().flatten().try_for_each(|(_, intent)| intent.find(kv, &mut paths)));
        Intents(all)
    }

    /// Records the operations with their outcomes, or with the reason why they have none.
    pub(crate) fn end(&self, state: &State, now_us: u64, Intents(all): Intents, outcomes: Result<&[Outcome], &str>) {
        let mut paths = self.paths.locked();
        let events = state.read(|kv| {
            let (mut actors, mut events) = (vec![], vec![]);
            for (at, (actor, intent)) in all.into_iter().enumerate().filter_map(|(at, intent)| Some((at, intent?))) {
                let outcome = outcomes.map(|all| &all[at]);
                if let Ok(outcome) = outcome
                    && (is_put_off(outcome) || intent.is_sent_on(kv, outcome)?)
                {
                    continue;
                }
                actors.push(actor);
                events.push(intent.ended(kv, &mut paths, outcome)?);
            }
            Ok((actors, events))
        });
        let (actors, events) = events.unwrap_or_default();
        self.record(now_us, actors.iter().map(|actor| &**actor).zip(events));
    }

    /// Removes the files beyond the age or size limit. To be called every second or so.
    pub fn prune(&self, observations: &Observations, now_us: u64) {
        let expired_us = observations.clock().expired_before(self.keep, now_us);
        if let Err(error) = self.files.locked().prune(expired_us) {
            tracing::debug!(%error, "an old file of the audit log was not removed");
        }
    }

    /// The next records from `since_us` on (inclusive), and with `below` only those about that path and what is in it.
    pub(crate) fn page(&self, at: AuditCursor, since_us: u64, below: Option<&str>) -> io::Result<AuditPage> {
        let Some(unread) = self.files.locked().locate(at, since_us) else {
            return Ok(AuditPage { next: at, ..AuditPage::default() });
        };
        unread.read(|record| record.time_us >= since_us && below.is_none_or(|top| record.event.is_below(top)))
    }

    /// The notice for `status` if records are missing in this log.
    pub(crate) fn notice(&self, node: &str) -> Option<String> {
        let (count, why) = &*self.lost.locked();
        (*count > 0)
            .then(|| format!("{} missing in the audit log of {node}: {why}", counted_with(*count, "record", ["is", "are"])))
    }
}
