//! Lists what each client holds open, for a mirror's report of its open orphans.

use super::ClientRegistry;
use farshore_types::{Ino, LocalTime, SessionId};

/// Inodes that one client holds open.
pub struct OpenInodes {
    pub session: SessionId,
    /// When the client last sent a frame, on the boot clock.
    pub heard_us: LocalTime,
    pub inos: Vec<Ino>,
}

impl ClientRegistry {
    /// The open inodes from `first` on (inclusive) of all clients that have any, connected or not.
    pub fn opens_from(&self, first: Ino) -> Vec<OpenInodes> {
        let inner = self.inner();
        let connected = inner.clients.iter().map(|(session, client)| (*session, client.heard_us, &client.opens));
        let away = inner.away.opens().filter_map(|(session, opens)| Some((session, inner.away.last_heard(session)?, opens)));
        let mut all = vec![];
        for (session, heard_us, opens) in connected.chain(away) {
            let inos: Vec<Ino> = opens.range(first..).copied().collect();
            if !inos.is_empty() {
                all.push(OpenInodes { session, heard_us, inos });
            }
        }
        all
    }
}
