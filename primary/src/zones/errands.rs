//! Starts each [`Errand`] that a zone's state asks for. Each has a task of its own, so one that waits for a dead zone holds up no other.

use super::errand::Errand;
use crate::{Node, ProposeError};
use farshore_meta::Header;
use farshore_types::quota::QuotaTarget;
use farshore_types::zone::{MoveChange, Transfer, ZoneId};
use farshore_types::{Ino, LocalTime, LogIndex, LogTime, SessionId};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Most abandoned holds that are settled at a time.
const SETTLED_MAX: usize = 64;
/// The pause after an errand has failed.
const RETRY: Duration = Duration::from_millis(100);
/// The microseconds between two tallies of a zone for which no request waits, and between two such tallies of any zones.
const TALLY_US: u64 = 1_000_000;
const ANY_TALLY_US: u64 = 100_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    Hold(Ino),
    Premise(SessionId, LogIndex),
    Anchors(Ino, LogIndex),
    Quotas,
    Notices(ZoneId),
    Transfer(u64),
    Move(u64),
    Return((ZoneId, ZoneId)),
    Snapshot(LogIndex),
    Branches,
    Balance,
}

#[derive(Debug, Default)]
pub(super) struct Errands {
    running: BTreeSet<Subject>,
    /// The state's index and orders when the last tally began, and that time; `None` if it has failed.
    tallied: Option<(LogIndex, u64, LocalTime)>,
    /// For some quotas, the zone whose share zone 0 awaited at the last tally.
    pub(super) debtors: BTreeMap<QuotaTarget, ZoneId>,
}

impl Errands {
    /// Returns whether a tally is to begin now. A change in any zone makes a cut, and so moves the index of all.
    fn begin_tally(&mut self, header: &Header, lacks_room: bool, now: LocalTime) -> bool {
        let own = header.zones.unwrap_or_default();
        let pause = TALLY_US.max(ANY_TALLY_US * u64::from(own.count));
        let is_due =
            |(index, orders, began)| index != header.index && (lacks_room || orders != own.orders || now >= began + pause);
        let begins = !self.running.contains(&Subject::Quotas) && self.tallied.is_none_or(is_due);
        if begins {
            self.tallied = Some((header.index, own.orders, now));
        }
        begins
    }
}

impl Node {
    /// To be called in each round of a leader.
    pub(super) fn start_errands(&self) -> Result<(), ProposeError> {
        let errand = Errand::new(self.shared_log.clone())?;
        if self.check_writing() != Ok(errand.epoch()) {
            return Ok(());
        }
        self.start_moves(&errand)?;
        errand.read(|kv| {
            for (top, session, above) in farshore_meta::abandoned_holds(kv, SETTLED_MAX)? {
                self.start_errand(Subject::Hold(top), errand.clone().settle(top, session, above));
            }
            for (directory, since) in farshore_meta::unannounced(kv)? {
                self.start_errand(Subject::Anchors(directory, since), errand.clone().announce(directory, since));
            }
            if let Some(snapshot) = farshore_meta::unswept_snapshot(kv)? {
                self.start_errand(Subject::Snapshot(snapshot), errand.clone().take_snapshot(snapshot));
            }
            if !farshore_meta::held_branches(kv, 1)?.is_empty() {
                self.start_errand(Subject::Branches, errand.clone().settle_branches());
            }
            let waiting = farshore_meta::waiting_requests(kv)?;
            let lacks_room = waiting.iter().any(|request| !request.growth.is_empty());
            for request in waiting.into_iter().filter(|request| request.premise.is_some() && request.holds.is_none()) {
                self.start_errand(Subject::Premise(request.session, request.since), errand.clone().confirm(request));
            }
            if farshore_meta::counts_usage(kv)?
                && self.observations.zones.lock().errands.begin_tally(
                    &farshore_meta::header(kv)?,
                    lacks_room,
                    self.host.boot_us(),
                )
            {
                self.start_errand(Subject::Quotas, errand.clone().tally());
            }
            Ok(())
        })
    }

    fn start_moves(&self, errand: &Errand) -> Result<(), ProposeError> {
        for (to, first) in errand.read(farshore_meta::notified_zones)? {
            self.start_errand(Subject::Notices(to), errand.clone().deliver(to, first));
        }
        if !self.config.zone().is_first() {
            return Ok(());
        }
        if let Ok(_turn) = self.observations.zones.mover.turn.try_lock()
            && let Some((Transfer { number, .. }, true)) = errand.read(farshore_meta::last_transfer)?
        {
            let errand = errand.clone();
            self.start_errand(Subject::Transfer(number), async move { errand.decide(MoveChange::Abort { number }).await });
        }
        let running = errand.read(farshore_meta::moves)?.into_iter().find(|known| known.end.is_none());
        if let Some(round) = self.due_balance(errand, running.is_some())? {
            self.start_errand(Subject::Balance, errand.clone().balance(round));
        }
        let (wanted, now) =
            (running.as_ref().filter(|running| running.from.is_none()).map(|running| running.to), LogTime(self.host.wall_us()));
        for (way, visits) in super::moves::due_returns(errand.read(farshore_meta::visits)?, wanted, now) {
            self.start_errand(Subject::Return(way), errand.clone().bring_back(way, visits));
        }
        if let Some(running) = running
            && self.junction_delay(errand.epoch())?.is_zero()
        {
            self.start_errand(Subject::Move(running.number), errand.clone().move_tree(running));
        }
        Ok(())
    }

    /// Does nothing while another errand has this subject.
    fn start_errand(&self, subject: Subject, errand: impl Future<Output = Result<(), ProposeError>> + Send + 'static) {
        if !self.observations.zones.lock().errands.running.insert(subject) {
            return;
        }
        let (observations, host) = (self.observations.clone(), self.host.clone());
        self.host.spawn(async move {
            let zones = &observations.zones;
            if let Err(error) = errand.await {
                tracing::debug!(%error, ?subject, "an errand in another zone has failed, and is repeated");
                zones.lock().errands.tallied.take_if(|_| subject == Subject::Quotas);
                host.sleep(RETRY).await;
            }
            zones.lock().errands.running.remove(&subject);
            zones.wake.notify_one();
        });
    }
}
