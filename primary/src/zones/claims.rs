//! What a token for a directory may do with a slice. The zone that has issued the slice's id decides. Each refusal has seen all that was
//! committed before the call.

use super::errand::{Done, Errand};
use super::link::unexpected;
use super::messages::{Answer, Request};
use crate::replicate::owners::Search;
use farshore_meta::WHOLE_SLICE;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::zone::ZoneId;
use farshore_types::{BlockKey, Ino, Provenance, SessionId, SliceId, TokenId, Uncovered};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;

/// Most older slices that the search for one of them reads.
const SOURCES_MAX: usize = 16_384;

/// Asks for bytes of a slice.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Claim {
    /// Those of the `wanted` ones that files below this directory show, as [`farshore_meta::reached_bytes`] counts them, or have lately
    /// shown to this token.
    Shown { root: Ino, wanted: Range<u32>, token: Option<TokenId> },
    /// All, if this session may still commit the slice, and its token is one for this directory.
    Issued { session: SessionId, root: Ino },
    /// Not bytes of the slice itself, but those of an older one from which these `bytes` were copied (law 32).
    CopiedFrom { older: SliceId, bytes: Vec<Range<u32>> },
}

impl Errand {
    /// The bytes for which a claim holds, in no order.
    pub(crate) async fn claim(&self, slice: SliceId, claim: Claim) -> Done<Vec<Range<u32>>> {
        let issuer = Some(ZoneId::of_id(slice.0)).filter(|zone| zone.0 < self.header.zone_count());
        match self.ask(issuer.unwrap_or(ZoneId::FIRST), Request::Claim(slice, claim)).await? {
            Answer::Bytes(bytes) => Ok(bytes),
            other => Err(unexpected(&other)),
        }
    }

    pub(super) async fn weigh(&self, slice: SliceId, claim: Claim) -> Done<Vec<Range<u32>>> {
        match claim {
            Claim::Shown { root, wanted, token } => self.shown(slice, (root, token), wanted).await,
            Claim::Issued { session, root } => {
                let holds = |kv: &dyn KvRead| is_issued(kv, slice, session, root);
                Ok(Vec::from_iter((self.read(holds)? || self.read_proven(holds).await?).then_some(WHOLE_SLICE)))
            }
            Claim::CopiedFrom { older, bytes } => self.read_proven(|kv| copied_from(kv, (slice, bytes), older)).await,
        }
    }

    async fn shown(&self, slice: SliceId, (root, token): (Ino, Option<TokenId>), wanted: Range<u32>) -> Done<Vec<Range<u32>>> {
        let mut bytes = token.map_or(Vec::new(), |token| self.log.shown.of(token, slice, &wanted, self.log.link.host.boot_us()));
        let mut lacking = Uncovered::new(wanted.clone());
        bytes.iter().for_each(|shown| drop(lacking.cover(shown.clone())));
        if lacking.is_empty() {
            return Ok(vec![wanted]);
        }
        let search =
            Search { root, for_reader: Some(wanted), ..Search::new([BlockKey { slice, index: 0, size: 1 }], usize::MAX) };
        let mut owners = self.log.find_owners(&search).await?;
        if !search.is_satisfied_by(&owners) {
            self.read_proven(|_| Ok(())).await?;
            owners = self.log.find_owners(&search).await?;
        }
        bytes.extend(owners.into_values().flat_map(|owner| owner.shown).map(|(_, bytes)| bytes));
        Ok(bytes)
    }
}

/// A client may have taken a renewed token since it opened its session, so the directories are compared.
fn is_issued(kv: &dyn KvRead, slice: SliceId, session: SessionId, root: Ino) -> Result<bool, StorageError> {
    let token = farshore_meta::token_of(kv, session)?.map(|id| farshore_meta::token(kv, id)).transpose()?.flatten();
    Ok(token.is_some_and(|token| token.grant.root == root) && farshore_meta::is_issued_to(kv, session, slice)?)
}

/// Follows the newest copy first. So each slice is read once, when all its bytes that count are known.
fn copied_from(
    kv: &dyn KvRead,
    (slice, bytes): (SliceId, Vec<Range<u32>>),
    older: SliceId,
) -> Result<Vec<Range<u32>>, StorageError> {
    let mut copies = BTreeMap::from_iter(farshore_meta::slice_record(kv, slice)?.map(|record| ((record.added, slice), bytes)));
    for _ in 0..SOURCES_MAX {
        let Some(((added, copy), bytes)) = copies.pop_last() else { break };
        if copy == older {
            return Ok(bytes);
        }
        let Some(sources) = farshore_meta::sources(kv, copy, added)? else { continue };
        for (part, provenance) in bytes.into_iter().flat_map(|bytes| sources.split(bytes)) {
            if let Provenance::Copied(source, offset) = provenance {
                copies.entry((source.added, source.slice.id)).or_default().push(offset..offset + (part.end - part.start));
            }
        }
    }
    Ok(Vec::new())
}
