//! Decides what becomes of the staged slices of a file, given what metadata says now. Pure.
//!
//! The version tells whether anybody has changed the file since. The client itself may have, by a commit whose answer it never
//! received. The client recorded the ids of the slices before it sent the commit.

use super::directory::StagedFile;
use farshore_types::{Attr, SliceId};
use std::collections::BTreeSet;

/// The action for the slices that are not committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rest {
    /// All slices are committed.
    Nothing,
    /// The file is unchanged since the slices were written: upload and commit them.
    Upload,
    /// The file was changed or removed: make a conflict copy.
    Copy,
}

/// The serials of slices that are committed already, and what to do with the others. `now` has the file's present
/// attributes, if it still has a name, and `found` has the ids of the file's committed slices.
pub(crate) fn plan(file: &StagedFile, now: Option<&Attr>, found: &BTreeSet<SliceId>) -> (Vec<u64>, Rest) {
    let is_committed = |serial: &u64| file.record.sent.get(serial).is_some_and(|sent| found.contains(&sent.id));
    let committed: Vec<u64> = file.slices.keys().copied().filter(is_committed).collect();
    let rest = match now {
        _ if committed.len() == file.slices.len() => Rest::Nothing,
        Some(attr) if attr.version == file.record.version && committed.is_empty() => Rest::Upload,
        _ => Rest::Copy,
    };
    (committed, rest)
}

#[cfg(test)]
mod tests {
    use super::super::format::{FileRecord, Sent};
    use super::*;
    use farshore_types::{Ino, LogIndex, NodeKind};

    #[test]
    fn law_10_data_is_committed_once_and_never_over_what_others_wrote() {
        let sent = [(1, Sent { chunk: 0, id: SliceId(11) }), (2, Sent { chunk: 0, id: SliceId(12) })].into();
        let record = FileRecord { ino: Ino(3), version: LogIndex(50), sent, ..FileRecord::default() };
        let file = StagedFile { record, slices: [(1, 9), (2, 9)].into() };
        let at = |version| Attr { version: LogIndex(version), ..Attr::zero(Ino(3), NodeKind::File) };
        let planned =
            |now: Option<u64>, found: &[u64]| plan(&file, now.map(at).as_ref(), &found.iter().map(|id| SliceId(*id)).collect());
        assert_eq!(planned(Some(50), &[7]), (vec![], Rest::Upload), "nobody touched the file");
        assert_eq!(planned(Some(51), &[7]), (vec![], Rest::Copy), "someone changed it");
        assert_eq!(planned(None, &[]), (vec![], Rest::Copy), "someone removed it");
        assert_eq!(planned(Some(51), &[7, 11, 12]), (vec![1, 2], Rest::Nothing), "the crash came after the commit");
        assert_eq!(planned(Some(51), &[11]), (vec![1], Rest::Copy), "who changed the file after the first commit is not known");
        let unsent = StagedFile { record: FileRecord { sent: Default::default(), ..file.record.clone() }, ..file.clone() };
        assert_eq!(plan(&unsent, Some(&at(50)), &[SliceId(11)].into()), (vec![], Rest::Upload));
    }
}
