//! Finds the files that have some blocks. Those of a lent slice lie in other zones, which `zones::loans` asks in the same way.

use super::handover::lacking;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::zone::{ZoneId, top_name};
use farshore_types::{BlockKey, Ino, Query, QueryReply};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// A block, and a file and its chunk that have the block's slice.
pub(crate) type Use = (BlockKey, (Ino, u32));
pub(crate) type Owners = BTreeMap<Use, Owner>;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Owner {
    pub zone: ZoneId,
    pub is_removed: bool,
    /// As [`lacking::shown`], if the search asks for that. For a reader, the positions are 0.
    pub shown: Vec<(u32, Range<u32>)>,
}

impl Owner {
    /// The path by which another zone names the file. Tools follow it.
    pub fn path_from(&self, zone: ZoneId, ino: Ino) -> Option<Vec<u8>> {
        (zone != self.zone).then(|| [b"/", &top_name(self.zone, ino)[..]].concat())
    }
}

/// Asks for the first `limit` uses after another one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Search {
    pub blocks: BTreeSet<BlockKey>,
    pub after: Option<Use>,
    pub limit: usize,
    /// Those of the page that lie outside this directory are left out.
    pub root: Ino,
    pub with_bytes: bool,
    /// Asks only for uses that give a token for `root` more of these bytes of the slice, as [`farshore_meta::reached_bytes`] finds them.
    pub for_reader: Option<Range<u32>>,
}

impl Search {
    pub fn new(blocks: impl IntoIterator<Item = BlockKey>, limit: usize) -> Search {
        Search { blocks: blocks.into_iter().collect(), after: None, limit, root: Ino::ROOT, with_bytes: false, for_reader: None }
    }

    /// What this zone has, and the zones that have borrowed any of the slices from it.
    pub fn run(&self, kv: &dyn KvRead) -> Result<(Owners, BTreeSet<ZoneId>), StorageError> {
        let (zone, mut owners, mut borrowers) = (farshore_meta::header(kv)?.zone(), Owners::new(), BTreeSet::new());
        for &block in self.blocks.iter().filter(|block| self.after.is_none_or(|(begun, _)| begun <= **block)) {
            let after = self.after.filter(|(begun, _)| *begun == block).map(|(_, owner)| owner);
            borrowers.extend(farshore_meta::borrowers(kv, block.slice)?);
            if let Some(wanted) = &self.for_reader {
                for (file, bytes) in farshore_meta::reached_bytes(kv, block.slice, self.root, wanted)? {
                    owners
                        .entry((block, file))
                        .or_insert(Owner { zone, is_removed: false, shown: vec![] })
                        .shown
                        .push((0, bytes));
                }
                continue;
            }
            for (ino, chunk) in farshore_meta::slice_owners_after(kv, block.slice, after, self.limit - owners.len())? {
                if farshore_meta::is_within(kv, ino, self.root)? {
                    let is_removed = matches!(farshore_meta::query(kv, &Query::GetAttr { ino })?, Ok(QueryReply::Attr(attr)) if attr.is_orphan());
                    let shown = if self.with_bytes { lacking::shown(kv, (ino, chunk), block)? } else { vec![] };
                    owners.insert((block, (ino, chunk)), Owner { zone, is_removed, shown });
                }
            }
            if owners.len() == self.limit {
                break;
            }
        }
        Ok((owners, borrowers))
    }

    /// Whether a reader has found all the bytes that it wants.
    pub fn is_satisfied_by(&self, owners: &Owners) -> bool {
        self.for_reader
            .as_ref()
            .is_some_and(|wanted| owners.values().flat_map(|owner| &owner.shown).any(|(_, bytes)| bytes == wanted))
    }

    /// Where the page after this one begins.
    pub fn next(&self, page: &Owners) -> Option<Use> {
        page.keys().next_back().copied().filter(|_| page.len() == self.limit)
    }
}
