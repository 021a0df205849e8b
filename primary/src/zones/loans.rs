//! What the zones of a cluster ask each other about lent slices: the issuer has the ledger, and the borrowers have the files (law 44). A
//! mirror's zones answer too.

use super::link::{Link, unexpected};
use super::messages::{Answer, Call};
use crate::ProposeError;
use crate::replicate::owners::{Owners, Search};
use crate::replicate::shared_log::SharedLog;
use farshore_types::zone::ZoneId;
use farshore_types::{BlockKey, Presence, RegionId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// A request to the ledger of the zone that has issued some blocks. The order of the variants is part of the wire format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum BlockRequest {
    Presence,
    /// Answers with those that the bucket is known to have, although they may be dropped.
    Copied,
    /// Answers with at least one of those that a salvage would save, if there is any.
    Salvageable,
    /// Answers with those that it has changed.
    WriteOff {
        undo: bool,
        reason: String,
        by: String,
    },
}

/// Some of the blocks that were asked for, each with its present state.
pub(crate) type BlockStates = Vec<(BlockKey, Presence)>;

impl Link {
    pub(crate) async fn ask_issuer(
        &self,
        zone: ZoneId,
        region: RegionId,
        request: BlockRequest,
        blocks: Vec<BlockKey>,
    ) -> Result<BlockStates, ProposeError> {
        match self.call(zone, &Call::Blocks { region, request, blocks }).await? {
            Answer::Blocks(states) => Ok(states),
            other => Err(unexpected(&other)),
        }
    }
}

impl SharedLog {
    /// Runs a search here, and in all zones to which the loans lead.
    pub(crate) async fn find_owners(&self, search: &Search) -> Result<Owners, ProposeError> {
        let (mut owners, mut borrowers) = self.link.state.read(|kv| search.run(kv))?;
        if borrowers.is_empty() {
            return Ok(owners);
        }
        let mut asked = BTreeSet::from([self.link.state.header()?.zone()]);
        while let Some(&zone) = borrowers.difference(&asked).next() {
            if search.is_satisfied_by(&owners) {
                return Ok(owners);
            }
            match self.link.call(zone, &Call::Owners(search.clone())).await? {
                Answer::Owners(found, further) => {
                    owners.extend(found);
                    borrowers.extend(further);
                }
                other => return Err(unexpected(&other)),
            }
            asked.insert(zone);
        }
        // A visitor may have returned meanwhile.
        owners.extend(self.search_here(search).await?.0);
        Ok(owners.into_iter().take(search.limit).collect())
    }

    pub(super) async fn search_here(&self, search: &Search) -> Result<(Owners, BTreeSet<ZoneId>), ProposeError> {
        self.link.prove_lead().await?;
        self.link.learn_decision(self).await?;
        Ok(self.link.state.read(|kv| search.run(kv))?)
    }
}
