//! Opens a node's log, and gives up what cannot be trusted in it (law 24).

use super::BootError;
use crate::consensus::raft::log::RaftLog;
use crate::consensus::raft::types::{Entry, LogId};
use crate::consensus::raft::{DiskLog, DiskLogError, LogContents, stored};
use crate::consensus::voting::{PURGED, VotingState};
use farshore_changelog::{Disk, Options, Recovered};
use farshore_types::RaftIndex;
use std::path::PathBuf;
use std::sync::Arc;

/// Location of a node's log, and whether the node is `alone`, without peers to refill it.
pub(super) struct LogDirectory {
    pub path: PathBuf,
    pub disk: Arc<dyn Disk>,
    pub options: Options,
    pub volume: String,
    pub alone: bool,
}

impl LogDirectory {
    fn open_files(&self) -> Result<(DiskLog, Recovered), DiskLogError> {
        DiskLog::open_with(&self.path, self.options, &self.volume, self.disk.clone())
    }

    /// Creates the log of a new node. The node has its vote at once, because no earlier node can have voted under its id.
    pub fn begin(&self) -> Result<(DiskLog, bool), BootError> {
        DiskLog::give_up(&self.path, &self.disk, &VotingState::Member)?;
        Ok((self.open_files()?.0, true))
    }

    /// Opens the log. The flag says whether everything in it could be trusted. A node that is alone asks `covered` up to which entry it
    /// can do without a damaged log.
    pub fn open(&self, covered: impl FnOnce() -> Result<Option<LogId>, BootError>) -> Result<(DiskLog, bool), BootError> {
        let found = DiskLog::inspect(&self.path, &self.disk)?;
        let given_up = self.reset_if_lost(&found)?;
        let (log, recovered) = self.open_files()?;
        for segment in &recovered.corrected {
            tracing::error!("a flipped bit in {} was corrected; check this machine's disk and memory", segment.display());
        }
        if let Some(torn) = &recovered.torn {
            tracing::info!(?torn, "the log ended in an incomplete batch, which was never acknowledged");
        }
        let damage = recovered
            .damage
            .as_ref()
            .map(|damage| format!("the log was damaged in {} at byte {}", damage.segment.display(), damage.offset));
        // Entries after the last successful flush cannot be trusted, even if they can be read.
        let failure = recovered.failure.as_ref().map(|failure| format!("an earlier flush had failed: {}", failure.cause));
        let Some(why) = damage.or(failure) else { return Ok((log, !given_up)) };
        if self.alone && recovered.failure.is_none() {
            drop(log);
            let purged = covered()?.map(|covered| self.purge_damage(covered)).transpose()?.flatten();
            let log = purged.ok_or_else(|| BootError::Damaged(why.clone()))?;
            tracing::error!(%why, "a checkpoint has the damaged entries, so the log now begins behind them");
            return Ok((log, true));
        }
        self.require_peers(&why)?;
        tracing::error!(%why, "the rest of the log is discarded and fetched from the other nodes");
        if !matches!(VotingState::load(&log)?, VotingState::Lost { .. }) {
            VotingState::healing(why).store(&log)?;
        }
        log.discard_untrusted()?;
        Ok((log, false))
    }

    /// Opens the log and purges its damaged entries, unless one of them may come after `covered`. Keeps the others for mirrors and backups.
    fn purge_damage(&self, covered: LogId) -> Result<Option<DiskLog>, BootError> {
        let options = Options { needed_from: RaftIndex(covered.index + 1), ..self.options };
        let (log, recovered) = DiskLog::open_with(&self.path, options, &self.volume, self.disk.clone())?;
        if recovered.damage.is_some() {
            return Ok(None);
        }
        // The purge point needs an entry's id, and those of the damaged entries are not known.
        let first = log.read(stored(0), log.last(), 1)?.first().and_then(|(_, bytes)| postcard::from_bytes::<Entry>(bytes).ok());
        let point = first.map(|entry| entry.log_id).filter(|id| id.index < covered.index).unwrap_or(covered);
        log.store_small(PURGED, &postcard::to_stdvec(&point).expect("an entry's id always serialises into memory"))?;
        log.purge(stored(point.index))?;
        Ok(Some(log))
    }

    fn require_peers(&self, why: &str) -> Result<(), BootError> {
        if self.alone { Err(BootError::Damaged(why.to_owned())) } else { Ok(()) }
    }

    /// Starts an empty log if small files are damaged or all segments are gone. Returns whether anything was lost; a new
    /// directory has lost nothing.
    fn reset_if_lost(&self, found: &LogContents) -> Result<bool, BootError> {
        if let Some(path) = found.damaged.first() {
            let why = format!("both copies in {} were damaged", path.display());
            self.require_peers(&why)?;
            let vote_is_kept = found.vote.is_some() && found.voting_state.is_some();
            let voting_state = if vote_is_kept { VotingState::healing(why) } else { VotingState::lost(why) };
            self.give_up(&self.of(found, voting_state))?;
            return Ok(true);
        }
        if found.segments {
            return Ok(false);
        }
        if found.voting_state.is_none() && found.vote.is_none() {
            self.give_up(&VotingState::lost("its directory was empty"))?;
            return Ok(false);
        }
        if matches!(found.voting_state.as_deref().map(VotingState::decode).transpose()?, Some(VotingState::Lost { .. })) {
            return Ok(false);
        }
        let why = format!("the log in {} was gone", self.path.display());
        self.require_peers(&why)?;
        let voting_state = if found.vote.is_some() { VotingState::healing(why) } else { VotingState::lost(why) };
        self.give_up(&voting_state)?;
        Ok(true)
    }

    /// Keeps `Lost` if the node was in that state already, because a lost vote does not come back.
    fn of(&self, found: &LogContents, voting_state: VotingState) -> VotingState {
        match found.voting_state.as_deref().map(VotingState::decode) {
            Some(Ok(lost @ VotingState::Lost { .. })) => lost,
            _ => voting_state,
        }
    }

    fn give_up(&self, voting_state: &VotingState) -> Result<(), BootError> {
        if let Some(trouble) = voting_state.trouble() {
            tracing::warn!(%trouble, "the log in this directory begins anew");
        }
        Ok(DiskLog::give_up(&self.path, &self.disk, voting_state)?)
    }

    /// Replaces the log by an empty one, and keeps the vote.
    pub fn begin_anew(&self, why: &str) -> Result<DiskLog, BootError> {
        self.require_peers(why)?;
        let found = DiskLog::inspect(&self.path, &self.disk)?;
        let voting_state = if found.vote.is_some() { VotingState::healing(why) } else { VotingState::lost(why) };
        self.give_up(&self.of(&found, voting_state))?;
        Ok(self.open_files()?.0)
    }
}
