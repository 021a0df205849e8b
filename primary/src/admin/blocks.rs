//! Takes a request about a file's blocks to the ledgers that have them. Those of a moved file lie in the zones that have issued them (law 44).

use super::{Admin, Failure};
use crate::ProposeError;
use crate::replicate::handover::lacking::OWNERS_PAGE;
use crate::replicate::ledgers;
use crate::replicate::owners::Search;
use crate::replicate::sources::{self, Evidence};
use crate::zones::loans::{BlockRequest, BlockStates};
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::zone::ZoneId;
use farshore_types::{BlockKey, Presence, RegionId};
use futures::future::BoxFuture;
use std::collections::BTreeMap;

/// Most blocks of one request to a ledger. The entries of their write-offs are under way at once.
const AT_ONCE: usize = 256;

impl Admin<'_> {
    pub(super) fn ask_ledgers(
        &self,
        region: RegionId,
        request: BlockRequest,
        blocks: Vec<BlockKey>,
    ) -> BoxFuture<'_, Result<BTreeMap<BlockKey, Presence>, Failure>> {
        Box::pin(async move {
            let (header, mut by_issuer, mut states) = (self.state.header()?, BTreeMap::<_, Vec<_>>::new(), BTreeMap::new());
            for block in blocks {
                by_issuer.entry((!header.owns_slice(block.slice)).then(|| ZoneId::of_id(block.slice.0))).or_default().push(block);
            }
            for (issuer, all) in by_issuer {
                for some in all.chunks(AT_ONCE) {
                    states.extend(match issuer {
                        Some(zone) => self.shared_log.link.ask_issuer(zone, region, request.clone(), some.to_vec()).await?,
                        None => self.ask_own_ledger(region, &request, some).await?,
                    });
                }
            }
            Ok(states)
        })
    }

    pub(crate) async fn answer_borrower(
        &self,
        region: RegionId,
        request: &BlockRequest,
        blocks: &[BlockKey],
    ) -> Result<BlockStates, ProposeError> {
        self.ask_own_ledger(region, request, blocks).await.map_err(|failure| match failure {
            Failure::NotLeader(leader) => ProposeError::NotLeader { leader },
            Failure::NotYet(why) | Failure::Message(why) => ProposeError::Unknown(why),
        })
    }

    async fn ask_own_ledger(
        &self,
        region: RegionId,
        request: &BlockRequest,
        blocks: &[BlockKey],
    ) -> Result<BlockStates, Failure> {
        self.check_history()?;
        let chosen = match request {
            BlockRequest::Presence => blocks.to_vec(),
            BlockRequest::Copied => self.select(region, blocks, farshore_syncer::was_lent_block_copied)?,
            BlockRequest::Salvageable => Vec::from_iter(self.salvageable(region, blocks).await?),
            BlockRequest::WriteOff { undo, reason, by } => self.write_off_blocks(region, blocks, *undo, (reason, by)).await?,
        };
        self.in_ledger(region, |ledger| {
            chosen.iter().map(|block| Ok((*block, farshore_syncer::presence(ledger, *block)?))).collect()
        })
    }

    /// One of these blocks that a salvage would save for a file of any zone.
    async fn salvageable(&self, region: RegionId, blocks: &[BlockKey]) -> Result<Option<BlockKey>, Failure> {
        let owed = self.select(region, blocks, |ledger, block| Ok(farshore_syncer::owed(ledger, block)?.is_some()))?;
        let mut search = Search { with_bytes: true, ..Search::new(owed, OWNERS_PAGE) };
        loop {
            let (owners, mut evidence) = (self.shared_log.find_owners(&search).await?, Evidence::default());
            let mut found = self.state.read(|kv| sources::salvageable(kv, &owners, &mut evidence))?;
            if found.is_none() && !evidence.borrowed.is_empty() {
                let borrowed = evidence.borrowed.iter().copied().collect();
                evidence.found.extend(self.ask_ledgers(region, BlockRequest::Copied, borrowed).await?.into_keys());
                found = self.state.read(|kv| sources::salvageable(kv, &owners, &mut evidence))?;
            }
            search.after = search.next(&owners);
            if found.is_some() || search.after.is_none() {
                return Ok(found);
            }
        }
    }

    pub(super) fn select(
        &self,
        region: RegionId,
        blocks: &[BlockKey],
        test: impl Fn(&dyn KvRead, BlockKey) -> Result<bool, StorageError>,
    ) -> Result<Vec<BlockKey>, Failure> {
        self.in_ledger(region, |ledger| {
            blocks.iter().filter_map(|block| test(ledger, *block).map(|is| is.then_some(*block)).transpose()).collect()
        })
    }

    pub(super) fn in_ledger<T>(
        &self,
        region: RegionId,
        read: impl FnOnce(&dyn KvRead) -> Result<T, StorageError>,
    ) -> Result<T, Failure> {
        if let Some(found) = self.state.read(|kv| ledgers::read(kv, region, read))? {
            return Ok(found);
        }
        let name = self.volume()?.region_by_id(region).map(|region| region.name.clone()).unwrap_or_default();
        Err(Failure::Message(format!("{} does not have the ledger of {name}", self.config.region)))
    }
}
