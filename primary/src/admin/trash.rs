//! Answers the calls about the trash. A restore needs none of its own: it renames, as any client does.

use super::{Admin, Failure, accepted};
use crate::serve::orphans::{AwaitedMirrors, Verdict};
use crate::zones::errand::Errand;
use farshore_meta::TrashWithin;
use farshore_types::trash::{MAX_TRASH_DAYS, Reached, TrashCursor};
use farshore_types::{Control, Ino, LogIndex, SharedBody};
use farshore_wire::admin::AdminAnswer;

/// Most orphans that one call looks at.
const ORPHANS_PAGE: usize = 1024;

impl Admin<'_> {
    pub(super) fn trash(&self, from: TrashCursor, path: (&[u8], &Reached)) -> Result<AdminAnswer, Failure> {
        Ok(AdminAnswer::Trash(self.state.read(|kv| farshore_meta::trash_page_at(kv, path, from, farshore_meta::TRASH_PAGE))?))
    }

    pub(super) async fn set_trash_days(&self, days: u32) -> Result<AdminAnswer, Failure> {
        if self.volume()?.trash_days == days {
            return Ok(AdminAnswer::Done);
        }
        self.check_trash_days(days)?;
        accepted(self.shared_log.propose(SharedBody::Control(Control::TrashDays(days))).await?)
    }

    pub(super) async fn empty_trash(&self) -> Result<AdminAnswer, Failure> {
        accepted(self.shared_log.propose(SharedBody::Control(Control::EmptyTrash)).await?)
    }

    pub(super) fn removed_links(&self, from: TrashCursor) -> Result<AdminAnswer, Failure> {
        let (links, next) = self.state.read(|kv| farshore_meta::removed_links(kv, from))?;
        Ok(AdminAnswer::RemovedLinks { links, next })
    }

    /// Evicts what a page of the trash has from below `root`.
    pub(super) async fn evict_trash(&self, from: TrashCursor, crossings: u32, root: Ino) -> Result<AdminAnswer, Failure> {
        let TrashWithin { mut entries, mut bytes, undecided, next } =
            self.state.read(|kv| farshore_meta::trash_within(kv, from, root))?;
        let mut left = None;
        if crossings > 0 && !entries.is_empty() {
            (entries, bytes, left) = (Vec::new(), 0, Some(0));
        }
        for (directory, removed) in undecided {
            let own = Box::pin(Errand::new(self.shared_log.clone())?.crossings(directory, root)).await?;
            if own < Some(crossings) {
                left = left.max(own);
            } else {
                bytes = removed.iter().fold(bytes, |sum, (_, size)| sum.saturating_add(*size));
                entries.extend(removed.into_iter().map(|(cursor, _)| cursor));
            }
        }
        let count = entries.len() as u64;
        if count > 0 {
            accepted(self.shared_log.propose(SharedBody::Control(Control::EvictTrash(entries))).await?)?;
        }
        Ok(AdminAnswer::Evicted { count, bytes, left, next })
    }

    pub(super) fn unpurged(&self, from: Ino, through: Option<LogIndex>) -> Result<AdminAnswer, Failure> {
        let (through, reports) = (through.unwrap_or(self.state.header()?.index), self.observations.mirror_opens().clone());
        let next = self.state.read(|kv| {
            if !farshore_meta::quotas_count_orphans(kv)? {
                return Ok(None);
            }
            let mirrors =
                AwaitedMirrors::of(kv, self.config.cluster, &reports, (0, self.host.boot_us()), self.config.session_lease)?;
            let page = farshore_meta::orphans(kv, from.0.checked_sub(1).map(Ino), ORPHANS_PAGE)?;
            let held = self.registry.holders(&page);
            for &ino in page.iter().filter(|ino| !held.contains_key(ino)) {
                if farshore_meta::changed_at(kv, ino)? <= Some(through) && mirrors.verdict(kv, ino)? != Verdict::Open {
                    return Ok(Some(ino));
                }
            }
            Ok(page.get(ORPHANS_PAGE - 1).copied())
        })?;
        Ok(AdminAnswer::Unpurged { next, through })
    }

    pub(super) fn check_trash_days(&self, days: u32) -> Result<(), Failure> {
        if days > MAX_TRASH_DAYS {
            return Err(Failure::Message(format!("trash_days: at most {MAX_TRASH_DAYS}, not {days}")));
        }
        Ok(())
    }
}
