//! Clients whose connection has ended. A session and its open inodes outlive the connection (law 11), because the client may reconnect.
//! The leader forgets a client when it is back, when its session ends, or at a bound (law 27). The leader does not know the open inodes
//! of a forgotten session.

use super::client::Client;
use farshore_types::{Ino, SessionId};
use farshore_wire::v1::hello::Kind;
use std::collections::{BTreeMap, BTreeSet};

/// Most clients that are remembered, and most inodes that they hold open together. Beyond either bound the leader forgets the client that
/// has been silent longest.
pub(super) const CLIENTS_MAX: usize = 4096;
const OPENS_MAX: usize = 1 << 20;

struct DisconnectedClient {
    heard_us: u64,
    opens: BTreeSet<Ino>,
}

/// The clients of one leader that have no connection.
#[derive(Default)]
pub(super) struct DisconnectedClients {
    clients: BTreeMap<SessionId, DisconnectedClient>,
    /// Number of all their open inodes.
    open: usize,
}

impl DisconnectedClients {
    /// Remembers a client whose connection has ended.
    pub fn add(&mut self, session: SessionId, Client { kind, heard_us, opens, .. }: Client) {
        self.remove(session);
        // Only a writer's session lasts when nothing is open.
        if kind != Kind::Writer && opens.is_empty() {
            return;
        }
        self.open += opens.len();
        self.clients.insert(session, DisconnectedClient { heard_us, opens });
        while self.clients.len() > CLIENTS_MAX || self.open > OPENS_MAX {
            let longest = self.clients.iter().min_by_key(|(_, away)| away.heard_us).map(|(session, _)| *session);
            self.remove(longest.expect("somebody exceeds the bound"));
        }
    }

    pub fn remove(&mut self, session: SessionId) {
        if let Some(away) = self.clients.remove(&session) {
            self.open -= away.opens.len();
        }
    }

    pub fn last_heard(&self, session: SessionId) -> Option<u64> {
        self.clients.get(&session).map(|away| away.heard_us)
    }

    /// The inodes that each absent client holds open.
    pub fn opens(&self) -> impl Iterator<Item = (SessionId, &BTreeSet<Ino>)> {
        self.clients.iter().map(|(session, away)| (*session, &away.opens))
    }
}
