//! Compares the rows of tops and junctions with the zone's inodes. Only a check of all zones can match a junction with its top.

use super::{Counter, difference};
use crate::inode::Inode;
use crate::key;
use crate::kv::StorageError;
use crate::parts::{CORRECTED_JUNCTION, COUNTS, JUNCTIONS, TOPS};
use crate::quotas::delta::ancestry;
use crate::row::{decode, key_id};
use crate::txn::SharedRead;
use farshore_types::{Correction, FaultKind, Ino};
use std::collections::BTreeMap;

impl Counter<'_> {
    pub(super) fn check_parts(&mut self) -> Result<(), StorageError> {
        // For each directory, the junctions that it records and those that it has.
        let mut counts = BTreeMap::<Ino, (u64, u64)>::new();
        self.each(key::PART_TAG, |counter, key, value| {
            let Some(&kind @ (TOPS | JUNCTIONS | COUNTS)) = key.get(1) else { return Ok(()) };
            let ino = Ino(key_id(key, 2)?);
            let inode = counter.kv.row::<Inode>(&key::inode(ino))?.filter(|inode| inode.is_directory() && !inode.is_removed());
            if kind == COUNTS {
                counts.entry(ino).or_default().0 = decode(key, value)?;
            } else if inode.is_none_or(|inode| kind == TOPS && inode.parent != Ino::ROOT) {
                counter.fault(
                    FaultKind::Tree,
                    Some(ino),
                    "it is recorded as leading to another zone, and is no such directory".to_owned(),
                    None,
                );
            } else if kind == JUNCTIONS && !counter.is_tree_broken {
                ancestry(&counter.kv, &BTreeMap::new(), ino)?
                    .into_iter()
                    .for_each(|above| counts.entry(above).or_default().1 += 1);
            }
            Ok(())
        })?;
        counts.retain(|ino, (recorded, found)| *ino != Ino::ROOT && recorded != found && !self.is_tree_broken);
        for (ino, (recorded, found)) in counts {
            let what =
                format!("its tree records {} to other zones, and has {found}", farshore_types::counted(recorded, "junction"));
            let by = difference(found, recorded).checked_mul(CORRECTED_JUNCTION);
            self.fault(FaultKind::Links, Some(ino), what, by.map(|by| Correction::Subdirectories { ino, by }));
        }
        Ok(())
    }
}
