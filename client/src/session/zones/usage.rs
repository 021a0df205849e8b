//! Adds up what the further zones hold, without making the session depend on them.
//!
//! Monitors call `statfs` on every mount. If that joined all zones, one dead zone would hold up each mount's takeover, its failover and the
//! end of its locks. So a zone that the session does not use gets a short *visit* by a reader, and a silent one counts with its last answer.

use crate::session::link::{self, Finder};
use crate::session::{Session, while_awake};
use farshore_types::zone::ZoneId;
use farshore_types::{Locked, Query, QueryReply};
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// Callers wait for the answer to a question until it is this old.
const PATIENCE: Duration = Duration::from_secs(2);
/// A question is given up after this time. Until then, its zone gets no other.
const ASK_FOR: Duration = Duration::from_secs(30);
/// The shortest time between two visits to one zone, each of which takes a connection.
const VISIT_EVERY: Duration = Duration::from_secs(5);

/// Bytes and inodes.
type Used = (u64, u64);

#[derive(Clone, Debug)]
struct Question {
    began: Instant,
    /// The zone's last answer. The sender is dropped when the question ends.
    used: watch::Receiver<Used>,
}

/// The last question to each further zone.
#[derive(Debug, Default)]
pub(in crate::session) struct Usage(Mutex<BTreeMap<ZoneId, Question>>);

impl Session {
    /// The bytes and inodes of all zones but the first, if the client sees the whole volume. It takes at most [`PATIENCE`].
    pub(crate) async fn further_usage(&self) -> (u64, u64) {
        let count = if self.is_confined() { 1 } else { self.zone_count() };
        let questions: Vec<Question> = (1..count).map(|zone| self.ask_usage(ZoneId(zone))).collect();
        let mut sum: Used = (0, 0);
        for Question { began, mut used } in questions {
            let _ = timeout_at(began + PATIENCE, used.changed()).await;
            let (bytes, inodes) = *used.borrow();
            sum = (sum.0.saturating_add(bytes), sum.1.saturating_add(inodes));
        }
        sum
    }

    fn ask_usage(&self, zone: ZoneId) -> Question {
        let (mut questions, is_used) = (self.common.usage.0.locked(), self.router.opened(zone).is_some());
        let known = match questions.get(&zone) {
            Some(open) if open.used.has_changed().is_ok() => return open.clone(),
            Some(recent) if !is_used && recent.began.elapsed() < VISIT_EVERY => return recent.clone(),
            last => last.map_or((0, 0), |last| *last.used.borrow()),
        };
        let ((answer, used), session) = (watch::channel(known), self.in_zone(zone));
        tokio::spawn(async move {
            let ask = async { if is_used { session.query(Query::StatFs).await.ok() } else { session.visit().await } };
            if let Some(QueryReply::StatFs { used_bytes, used_inodes, .. }) = while_awake(ASK_FOR, ask).await.flatten() {
                // The zone's root is hidden.
                answer.send_replace((used_bytes, used_inodes.saturating_sub(1)));
            }
        });
        let question = Question { began: Instant::now(), used };
        questions.insert(zone, question.clone());
        question
    }

    /// Asks this zone's nodes in turn, until one answers or zone 0 names others.
    async fn visit(&self) -> Option<QueryReply> {
        let named = || Some(self.common.lead.borrow().nodes.get(usize::from(self.zone.0) - 1)?.addresses.clone());
        let (nodes, config) = (named().filter(|nodes| !nodes.is_empty())?, self.router.config_of(self.zone));
        let mut finder = Finder::new(nodes.clone());
        while !self.is_closed() && named().as_ref() == Some(&nodes) {
            let (node, group) = (finder.node(), (config.volume.as_str(), config.group));
            match link::ask_once(&config.identity, &node, finder.connect_timeout(), group, &Query::StatFs).await {
                Ok(reply) => return Some(reply),
                Err(error) => tokio::time::sleep(finder.not_opened(&error)).await,
            }
        }
        None
    }
}
