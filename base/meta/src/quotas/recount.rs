//! Counts usage afresh from the inodes of one state, and compares it with the rows of usage.

use super::delta::Deltas;
use super::{ACCOUNTING, Accounting, PARTS, Phase, Used, target_of};
use crate::inode::Inode;
use crate::key::{self, Key};
use crate::kv::{KvRead, StorageError};
use crate::row::{decode, key_id};
use crate::txn::SharedRead;
use farshore_types::Ino;
use farshore_types::quota::{Amount, QuotaTarget};
use std::collections::BTreeMap;

/// Most inodes that are in memory at a time.
const PAGE: usize = 4096;

/// A target whose recorded usage differs from a recount.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Miscount {
    pub target: QuotaTarget,
    pub recorded: Amount,
    pub counted: Amount,
}

/// Reads every inode, and needs memory for every directory. `QuotaChange::Recount` repairs what it finds.
pub fn miscounts(kv: &dyn KvRead) -> Result<Vec<Miscount>, StorageError> {
    let phase = kv.row::<Accounting>(ACCOUNTING)?.map_or(Phase::Clearing, |accounting| accounting.phase);
    if phase == Phase::Clearing {
        return Ok(Vec::new());
    }
    let (inodes, mut deltas, mut page) = (Key::tag(key::INODE_TAG), Deltas::new(&crate::header(kv)?), Vec::new());
    for row in SharedRead::rows(&kv, &inodes, &inodes.end())? {
        let (key, value) = row?;
        let ino = Ino(key_id(key, 1)?);
        if phase.includes(ino) {
            page.push((ino, decode::<Inode>(key, value)?));
        }
        if page.len() == PAGE {
            deltas.include(&kv, &page)?;
            page.clear();
        }
    }
    deltas.include(&kv, &page)?;
    let of_targets = deltas.changed().map(|(target, delta)| ((target, false), delta.growth()));
    let of_parts = deltas.changed_parts().map(|(anchor, delta)| ((QuotaTarget::Directory(anchor), true), delta.growth()));
    let mut counts = BTreeMap::from_iter(of_targets.chain(of_parts));
    let (all, mut found) = (Key::tag(key::USED_TAG), Vec::new());
    for row in SharedRead::rows(&kv, &all, &all.end())? {
        let (key, value) = row?;
        let (target, recorded) = (target_of(key)?, decode::<Used>(key, value)?.amount());
        let counted = counts.remove(&(target, key[1] == PARTS)).unwrap_or_default();
        found.extend((recorded != counted).then_some(Miscount { target, recorded, counted }));
    }
    found.extend(counts.into_iter().map(|((target, _), counted)| Miscount { target, recorded: Amount::ZERO, counted }));
    Ok(found)
}
