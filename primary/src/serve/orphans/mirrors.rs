//! The primary's side: decides by the mirrors' reports whether an orphan may be purged. Pure.
//!
//! A late mirror is waited for as long as it makes progress. One that is silent or stands still is waited for only for a session lease,
//! because orphans count as used space.

use super::patience_us;
use crate::plant::{self, PurgeFault};
use crate::replicate::observe::MirrorStatus;
use farshore_meta::Header;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::{ClusterId, Ino, LocalTime, LogIndex};
use farshore_wire::v1::{InoRange, OpenOrphans};
use std::collections::BTreeMap;
use std::time::Duration;

/// What a mirror's last acknowledgement has said about orphans.
#[derive(Clone, Debug)]
pub struct MirrorOpens {
    applied: LogIndex,
    /// When the mirror last had advanced or had all entries, on this node's boot clock.
    progress_us: LocalTime,
    /// Covers the orphans at `applied` that its clients hold open; `None` if they are unknown.
    held: Option<Vec<InoRange>>,
}

impl MirrorOpens {
    /// Takes an acknowledgement, which consists of `status` and `open`. `header` is the primary's.
    pub fn new(before: Option<&MirrorOpens>, header: &Header, status: &MirrorStatus, open: Option<&OpenOrphans>) -> MirrorOpens {
        let applied = header.lineage.reach(status.applied, &status.lineage);
        let stalled = before.filter(|before| before.applied == applied && applied < header.index);
        // A mirror in another epoch may have other orphans, and its clients have yet to connect again.
        let open = open.filter(|_| status.lineage.head_id() == header.lineage.head_id());
        MirrorOpens {
            applied,
            progress_us: stalled.map_or(status.heard_us, |before| before.progress_us),
            held: open.map(|open| open.ranges.clone()),
        }
    }

    fn verdict(&self, ino: Ino, version: LogIndex) -> Verdict {
        let has_unlink = self.applied >= version || plant::has_purge_fault(PurgeFault::UnlinkNotAwaited);
        match &self.held {
            Some(held) if held.iter().any(|range| (range.first..=range.last).contains(&ino.0)) => Verdict::Open,
            Some(_) if has_unlink => Verdict::Closed,
            _ => Verdict::Unknown,
        }
    }
}

/// Whether a client of a mirror holds an orphan open. Of several mirrors' verdicts the greatest counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    Closed,
    /// A later report will tell.
    Unknown,
    Open,
}

/// The mirrors that a purge waits for, each with its report if it has sent one to this leader.
pub struct AwaitedMirrors<'a>(Vec<Option<&'a MirrorOpens>>);

impl<'a> AwaitedMirrors<'a> {
    /// The mirrors on the roster of the cluster `own` that have made progress lately. Silence counts from `leads_since` at the earliest.
    pub fn of(
        kv: &dyn KvRead,
        own: ClusterId,
        reports: &'a BTreeMap<ClusterId, MirrorOpens>,
        (leads_since, now): (LocalTime, LocalTime),
        session_lease: Duration,
    ) -> Result<Self, StorageError> {
        let mut awaited = vec![];
        if plant::has_purge_fault(PurgeFault::RegionsIgnored) {
            return Ok(AwaitedMirrors(awaited));
        }
        for member in farshore_meta::roster(kv)?.into_iter().filter(|member| member.cluster != own) {
            // An older report may be of another history.
            let report = reports.get(&member.cluster).filter(|report| report.progress_us >= leads_since);
            if now.saturating_sub(report.map_or(leads_since, |report| report.progress_us)) <= patience_us(session_lease) {
                awaited.push(report);
            }
        }
        Ok(AwaitedMirrors(awaited))
    }

    /// The index that all of them have applied, up to `own`.
    pub fn applied(&self, own: LogIndex) -> LogIndex {
        self.0.iter().map(|report| report.map_or(LogIndex(0), |report| report.applied)).fold(own, LogIndex::min)
    }

    /// The verdict of all mirrors on an orphan. Its last change is its unlink or a later one.
    pub fn verdict(&self, kv: &dyn KvRead, ino: Ino) -> Result<Verdict, StorageError> {
        if self.0.is_empty() {
            return Ok(Verdict::Closed);
        }
        let version = farshore_meta::changed_at(kv, ino)?.map_or_else(|| farshore_meta::header(kv).map(|it| it.index), Ok)?;
        let verdicts = self.0.iter().map(|report| report.map_or(Verdict::Unknown, |report| report.verdict(ino, version)));
        Ok(verdicts.fold(Verdict::Closed, Verdict::max))
    }
}
