//! Answers the calls that list, evict and drain clients.

use super::{Admin, Failure, accepted};
use crate::machine::local;
use crate::serve::ingress::{Client, refused};
use farshore_meta::SessionRecord;
use farshore_types::{Control, MACHINE_VERSION, Role, SessionId, SessionInfo, SharedBody, VolumeRecord};
use farshore_wire::admin::{AdminAnswer, ClusterStatus, SESSIONS_SHOWN};
use farshore_wire::usage::{Activity, SessionCount};
use farshore_wire::v1::{self, hello::Kind, refused::Kind as Why, server_frame::Frame};
use farshore_wire::view::SessionView;
use std::collections::BTreeMap;

/// Most sessions in a listing. Disconnected sessions come first.
const LISTED_MAX: usize = 10_000;
/// Most bytes shown of each text that a client supplies.
const TEXT_BYTES: usize = 400;

fn word(kind: Kind) -> &'static str {
    match kind {
        Kind::Writer => "writer",
        Kind::Reader => "reader",
        Kind::Worker => "worker",
    }
}

fn described(id: SessionId, kind: Kind, info: SessionInfo, region: String, machine: Option<u32>) -> SessionView {
    let [host, mount, options] =
        [info.host, info.mount, info.options].map(|text| text[..text.floor_char_boundary(TEXT_BYTES)].to_owned());
    SessionView {
        id: id.to_string(),
        host,
        mount,
        region,
        options,
        kind: word(kind).to_owned(),
        machine,
        ..SessionView::default()
    }
}

/// A writer as the shared state knows it.
pub(super) fn recorded(volume: &VolumeRecord, SessionRecord { id, info, capabilities, .. }: SessionRecord) -> SessionView {
    let region = info.bucket.and_then(|bucket| volume.region_by_id(bucket.region)).map(|region| region.name.clone());
    described(id, Kind::Writer, info, region.unwrap_or_default(), capabilities.map(|client| client.version))
}

impl Admin<'_> {
    fn seconds_since(&self, heard_us: u64) -> f64 {
        self.host.boot_us().saturating_sub(heard_us) as f64 / 1e6
    }

    pub(super) fn connected(&self, id: SessionId, client: &Client) -> SessionView {
        let (reports, (version, pid)) = (&self.observations.clients, client.program.clone());
        SessionView {
            trouble: reports.problem_of(id),
            version,
            pid,
            token: client.token.map(|id| id.to_string()),
            seen_seconds_ago: Some(self.seconds_since(client.heard_us)),
            activity: Some(Activity { fetched_bytes_per_second: reports.fetch_rate_of(id), ..client.activity }),
            ..described(id, client.kind, client.info.clone(), client.region.clone(), Some(client.machine))
        }
    }

    /// Adds the connected clients to a status, and what they report.
    pub(super) fn add_clients(&self, status: &mut ClusterStatus) -> Result<(), Failure> {
        let mut counts: BTreeMap<_, u64> = BTreeMap::new();
        self.registry.each(|id, client| {
            *counts.entry((word(client.kind), client.program.0.clone())).or_default() += 1;
            if client.machine < MACHINE_VERSION && status.old_clients.len() < SESSIONS_SHOWN {
                status.old_clients.push(self.connected(id, client));
            }
            if status.sessions.len() < SESSIONS_SHOWN {
                status.sessions.push(self.connected(id, client));
            } else {
                status.more_sessions += 1;
            }
        });
        let count = |((kind, version), count): ((&str, _), _)| SessionCount {
            region: self.config.region.clone(),
            kind: kind.to_owned(),
            version,
            count,
        };
        status.traffic = Some(self.registry.traffic());
        status.session_counts = counts.into_iter().take(SESSIONS_SHOWN).map(count).collect();
        if let Some(volume) = self.state.read(local::known_volume)? {
            status.operations = self.observations.clients.operations(&volume, self.host.boot_us());
        }
        Ok(())
    }

    /// Lists the sessions. A mirror's state also has the writers' sessions, but only the primary lists them.
    pub(super) fn sessions(&self) -> Result<AdminAnswer, Failure> {
        let (mut sessions, volume) = (vec![], self.volume()?);
        let writers = if self.state.role()?.is_primary() { self.state.read(farshore_meta::sessions)? } else { vec![] };
        for away in writers.into_iter().filter(|writer| self.registry.connection(writer.id).is_none()) {
            let seen_seconds_ago = self.registry.last_heard(away.id).map(|heard| self.seconds_since(heard));
            sessions.push(SessionView { seen_seconds_ago, ..recorded(&volume, away) });
        }
        self.registry.each(|id, client| sessions.extend((sessions.len() < LISTED_MAX).then(|| self.connected(id, client))));
        sessions.truncate(LISTED_MAX);
        self.state.read(|kv| super::locks::add_locks(kv, &mut sessions))?;
        Ok(AdminAnswer::Sessions { sessions })
    }

    /// Expires the session before it ends the connection. Otherwise the client could reconnect and resume the session.
    pub(super) async fn evict(&self, session: SessionId) -> Result<AdminAnswer, Failure> {
        let in_state =
            self.state.role()? == Role::Primary && self.state.read(|kv| farshore_meta::session(kv, session))?.is_some();
        let count = u64::from(in_state || self.registry.connection(session).is_some());
        if in_state {
            self.check_first_zone()?;
            accepted(self.shared_log.propose(SharedBody::Control(Control::Expire { session })).await?)?;
        }
        self.registry.refuse(session, refused(Why::SessionLost, "an operator has evicted this session"));
        Ok(AdminAnswer::Count { count })
    }

    pub(super) fn drain(&self, session: SessionId) -> AdminAnswer {
        let count = u64::from(self.registry.connection(session).is_some());
        self.registry.send(session, Frame::Drain(v1::Drain {}));
        AdminAnswer::Count { count }
    }
}
