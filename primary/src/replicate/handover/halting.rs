//! Halts a primary that runs on an older copy of its disks (law 19). [`crate::machine::history`] has the rules and the rows.

use crate::machine::history::{Evidence, Mark, Ownership, awaits_comparison, chain_at, contradicts, halted};
use crate::machine::proposal::{Proposal, ProposeError};
use crate::machine::state::Stopped;
use crate::node::Node;
use farshore_types::{Chain, LogIndex, Rank};
use std::sync::MutexGuard;

impl Node {
    /// Halts this primary if the mark contradicts its history, and returns whether it does. The caller must have learned the mark before
    /// this call: a leader that is confirmed afterwards has every entry that was committed by then.
    pub async fn check_mark(&self, mark: Mark, evidence: Evidence) -> Result<bool, ProposeError> {
        let contradicted = || {
            self.state.read(|kv| {
                Ok(contradicts(kv, self.config.cluster, &mark, evidence)?.then_some(farshore_meta::header(kv)?.lineage.rank()))
            })
        };
        if contradicted()?.is_none() {
            return Ok(false);
        }
        self.consensus.confirm_lead().await?;
        let Some(rank) = contradicted()? else { return Ok(false) };
        self.halt(rank, evidence).await?;
        Ok(true)
    }

    /// Closes the gate at once, and commits that for the next leaders. A volume of version 1 cannot store it, so each leader finds out anew.
    pub async fn halt(&self, rank: Rank, evidence: Evidence) -> Result<(), ProposeError> {
        let is_news = self.observations.handover().gate.halt(rank, evidence);
        if is_news {
            tracing::error!("this cluster stops serving, because {}; see runbooks/older-copy.md", evidence.cause());
        }
        let proposal = Proposal::Halt { rank, evidence };
        if self.state.read(halted)?.is_none() && self.state.check_version(proposal.since()).is_ok() {
            self.consensus.propose(&proposal).await?;
        }
        Ok(())
    }

    /// Closes the gate if an earlier leader has halted the cluster. Returns whether the cluster has halted.
    pub fn has_halted(&self) -> Result<bool, Stopped> {
        let (evidence, rank) = self.state.read(|kv| Ok((halted(kv)?, crate::newest_lineage(kv)?.rank())))?;
        let gate = &mut self.observations.handover().gate;
        if let Some(evidence) = evidence {
            gate.halt(rank, evidence);
        }
        Ok(gate.halted(rank).is_some())
    }

    /// What this node knows of copies of its cluster.
    pub fn ownership(&self) -> MutexGuard<'_, Ownership> {
        self.ledgers.ownership()
    }

    /// See [`awaits_comparison`].
    pub fn awaits_comparison(&self) -> Result<bool, Stopped> {
        let compared = self.observations.handover().compared;
        self.state.read(|kv| awaits_comparison(kv, self.config.cluster, compared))
    }

    /// The chain at an index; `None` if it is trimmed or not applied yet.
    pub fn chain_at(&self, index: LogIndex) -> Result<Option<Chain>, Stopped> {
        self.state.read(|kv| chain_at(kv, index))
    }
}
