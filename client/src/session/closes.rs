//! Reports closed inodes to the cluster, and detects a close that races with an open.

use super::QueryRequest;
use super::driver::Driver;
use super::streams::QueryClass;
use farshore_types::{Ino, Query};
use tokio::sync::oneshot;

impl Driver {
    pub(super) fn record_close(&mut self, ino: Ino) {
        let answered = self.window.acknowledged();
        while self.closes.front().is_some_and(|(last, _)| *last <= answered) {
            self.closes.pop_front();
        }
        self.closes.push_back((self.window.last(), ino));
    }

    /// Records that the session holds the created inode open, and returns the history. Returns `None` if a close of
    /// the inode was sent after this operation, for another handle of this client: the cluster may have processed that
    /// close last.
    pub(super) fn opened(&mut self, sequence: u64, ino: Ino) -> Option<u64> {
        let crossed = self.closes.iter().any(|(last, closed)| *last >= sequence && *closed == ino);
        let history = (!crossed).then(|| self.shared.common.count_open(ino, true));
        self.shared.tell_region(ino);
        // Zone 0's driver may have left this answer's history just now.
        if let Some(newer) = history.filter(|history| *history != self.ties.history) {
            self.shared.end_open(ino, newer);
        }
        history.and(Some(self.ties.history))
    }

    pub(super) fn send_closes(&mut self) {
        self.close_at = None;
        let closing = std::mem::take(&mut *self.shared.closing());
        // Skips inodes that are open again. If one is opened after this check, the driver sends its `Open` or its report after the close.
        let closed: Vec<Ino> = {
            let mut opens = self.shared.common.opens();
            closing.into_iter().filter(|ino| !opens.tell(*ino)).collect()
        };
        let close = |ino| QueryRequest {
            query: Query::Close { ino },
            class: QueryClass::Primary,
            options: Default::default(),
            answer: oneshot::channel().0,
        };
        self.ask_new(closed.into_iter().map(close));
    }
}
