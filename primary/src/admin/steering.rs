//! Answers the calls that steer the copies into a region's bucket: pause, limit, retry and write-off.

use super::{Admin, Failure};
use crate::replicate::ledgers;
use crate::zones::loans::BlockRequest;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_syncer::{Limit, LocalOp};
use farshore_types::name::quoted;
use farshore_types::{BlockKey, ControlTime, NodeKind, Presence, Reason, RegionId};
use farshore_wire::admin::AdminAnswer;
use futures::future::try_join_all;

/// Longest pause or limit, in seconds. Both always end by themselves.
pub(super) const PAUSE_MAX_SECONDS: u64 = 7 * 86_400;
/// Default length of a pause or limit, in seconds.
const PAUSE_SECONDS: u64 = 3600;

impl Admin<'_> {
    /// The control time of a region's ledger `seconds` from now. `what` names the pause or limit in the error.
    fn end_of(&self, what: &str, region: RegionId, seconds: Option<u64>) -> Result<ControlTime, Failure> {
        let seconds = seconds.unwrap_or(PAUSE_SECONDS);
        if seconds == 0 || seconds > PAUSE_MAX_SECONDS {
            return Err(Failure::Message(format!("a {what} lasts 1 to {PAUSE_MAX_SECONDS} seconds, not {seconds}")));
        }
        let now = self.state.read(|kv| ledgers::read(kv, region, farshore_syncer::control_time))?.unwrap_or_default();
        Ok(ControlTime(now.0 + seconds * 1_000_000))
    }

    /// Sets or ends a pause or a limit. The other zones get it from zone 0.
    async fn steer(&self, region: RegionId, change: LocalOp) -> Result<AdminAnswer, Failure> {
        self.check_first_zone()?;
        self.ledgers.propose(region, change).await?;
        self.observations.zones.wake.notify_one();
        Ok(AdminAnswer::Done)
    }

    pub(super) async fn pause(
        &self,
        region: Option<String>,
        seconds: Option<u64>,
        reason: String,
        by: String,
    ) -> Result<AdminAnswer, Failure> {
        let region = self.kept(region)?.id;
        let until = self.end_of("pause", region, seconds)?;
        self.steer(region, LocalOp::Pause { until, reason, by }).await
    }

    pub(super) async fn resume(&self, region: Option<String>) -> Result<AdminAnswer, Failure> {
        self.steer(self.kept(region)?.id, LocalOp::Resume).await
    }

    pub(super) async fn limit(
        &self,
        region: Option<String>,
        bytes_per_second: Option<u64>,
        seconds: Option<u64>,
        (reason, by): (String, String),
    ) -> Result<AdminAnswer, Failure> {
        if bytes_per_second == Some(0) {
            return Err(Failure::Message("a limit of 0 is a pause; use `farshore replication pause`".to_owned()));
        }
        let region = self.kept(region)?.id;
        let until = self.end_of("limit", region, seconds)?;
        let limit = bytes_per_second.map(|bytes_per_second| Limit { bytes_per_second, until, reason, by });
        self.steer(region, LocalOp::Limit(limit)).await
    }

    pub(super) fn retry(&self, region: Option<String>, reason: Option<String>) -> Result<AdminAnswer, Failure> {
        let known = |label: String| {
            let unknown =
                || format!("no copy fails for {label:?}; the reasons are {}", Reason::ALL.map(Reason::label).join(", "));
            Reason::ALL.into_iter().find(|reason| reason.label() == label).ok_or_else(|| Failure::Message(unknown()))
        };
        let (region, reason) = (self.kept(region)?.id, reason.map(known).transpose()?);
        let count = self.dispatch.inner().open_scheduler(region).map_or(0, |scheduler| scheduler.dispatcher.retry(reason));
        self.registry.work.notify_one();
        Ok(AdminAnswer::Count { count })
    }

    /// Only blocks that have failed can be written off, so that an operator's mistake cannot give up a block that is still being copied.
    pub(super) async fn write_off(
        &self,
        region: Option<String>,
        path: &[u8],
        undo: bool,
        (reason, by): (String, String),
    ) -> Result<AdminAnswer, Failure> {
        let region = self.kept(region)?.id;
        if self.inode_at(path)?.kind != NodeKind::File {
            return Err(Failure::Message(format!("{} is no regular file; write off one file at a time", quoted(path))));
        }
        if !undo {
            self.check_salvaged(region, path).await?;
        }
        let (request, mut count) = (BlockRequest::WriteOff { undo, reason, by }, 0);
        for page in self.pages_of_blocks(path) {
            count += self.ask_ledgers(region, request.clone(), page?).await?.len() as u64;
        }
        Ok(AdminAnswer::Count { count })
    }

    /// Returns the blocks that it has changed.
    pub(super) async fn write_off_blocks(
        &self,
        region: RegionId,
        blocks: &[BlockKey],
        undo: bool,
        (reason, by): (&str, &str),
    ) -> Result<Vec<BlockKey>, Failure> {
        let (meant, mut changed) =
            (self.select(region, blocks, |ledger, block| self.is_meant(ledger, region, block, undo))?, vec![]);
        let propose = |&block: &BlockKey| {
            let (reason, by) = (reason.to_owned(), by.to_owned());
            self.ledgers
                .propose(region, if undo { LocalOp::UndoWriteOff { block, by } } else { LocalOp::WriteOff { block, reason, by } })
        };
        for (block, answer) in meant.iter().zip(try_join_all(meant.iter().map(propose)).await?) {
            changed.extend(answer.done.then_some(*block));
            self.dispatch.inner().open_scheduler(region).into_iter().for_each(|it| it.dispatcher.release(*block));
            answer.lowest_owed.into_iter().for_each(|lowest| self.dispatch.owed_again(region, lowest));
        }
        Ok(changed)
    }

    /// The blocks of the files at a path. Each page is read only when it is needed, and an error is the last item.
    fn pages_of_blocks(&self, path: &[u8]) -> impl Iterator<Item = Result<Vec<BlockKey>, Failure>> {
        let mut next = Some(None);
        std::iter::from_fn(move || {
            Some(self.files(path, next.take()?).map(|page| {
                next = page.next.map(Some);
                page.files.into_iter().flat_map(|file| file.blocks).collect()
            }))
        })
    }

    /// Refuses a write-off in the primary's bucket that would give up bytes which the bucket has in older slices (law 32).
    async fn check_salvaged(&self, region: RegionId, path: &[u8]) -> Result<(), Failure> {
        let is_own = self.state.read(farshore_syncer::home)?.is_some_and(|home| home.region == region);
        if !is_own || !self.state.role()?.is_primary() {
            return Ok(());
        }
        for page in self.pages_of_blocks(path) {
            if !self.ask_ledgers(region, BlockRequest::Salvageable, page?).await?.is_empty() {
                return Err(Failure::Message(format!(
                    "a write-off would lose bytes of {} that older blocks still have; `farshore heal` salvages them",
                    quoted(path)
                )));
            }
        }
        Ok(())
    }

    /// Whether a block can be written off, or with `undo`, whether it is written off.
    fn is_meant(&self, ledger: &dyn KvRead, region: RegionId, block: BlockKey, undo: bool) -> Result<bool, StorageError> {
        let has_failed = || self.dispatch.inner().open_scheduler(region).and_then(|it| it.dispatcher.failure(block)).is_some();
        Ok(match farshore_syncer::presence(ledger, block)? {
            Presence::WrittenOff => undo,
            Presence::Damaged => !undo,
            Presence::Owed if !undo => {
                has_failed() || farshore_syncer::owed(ledger, block)?.is_some_and(|(_, row)| row.reason.is_some())
            }
            _ => false,
        })
    }
}
