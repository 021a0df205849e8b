//! Answers the calls by which tools find their way between zones. Every path here is one within the called zone.

use super::{Admin, Failure};
use farshore_meta::kv::{KvRead, StorageError};
use farshore_meta::{BorrowedPage, PartRole};
use farshore_types::snapshot::SnapshotState;
use farshore_types::zone::ZoneId;
use farshore_types::{Ino, Query, QueryReply};
use farshore_wire::admin::AdminAnswer;
use farshore_wire::zone::{JunctionView, Loan, PartPage, TopView};
use std::collections::BTreeSet;

/// Most directories of a page.
const PAGE_PARTS: usize = 1024;
/// Most inodes whose paths one call asks for.
const PATHS_MAX: usize = 16 * PAGE_PARTS;

impl Admin<'_> {
    pub(super) fn parts(&self, after: Option<Ino>) -> Result<AdminAnswer, Failure> {
        Ok(AdminAnswer::Parts(self.state.read(|kv| page(kv, after))?))
    }

    pub(super) fn paths(
        &self,
        inos: Vec<Ino>,
        find: impl Fn(&dyn KvRead, Ino) -> Result<Option<Vec<u8>>, StorageError>,
    ) -> Result<AdminAnswer, Failure> {
        if inos.len() > PATHS_MAX {
            return Err(Failure::Message(format!("ask for at most {PATHS_MAX} paths at once")));
        }
        let paths = self.state.read(|kv| {
            let mut paths = Vec::new();
            for ino in BTreeSet::from_iter(inos) {
                paths.extend(find(kv, ino)?.map(|path| (ino, path)));
            }
            Ok(paths)
        })?;
        Ok(AdminAnswer::Paths { paths })
    }

    pub(super) fn all_paths(&self, inos: &[Ino], skipped: usize) -> Result<AdminAnswer, Failure> {
        if inos.len() > PATHS_MAX {
            return Err(Failure::Message(format!("ask for at most {PATHS_MAX} paths at once")));
        }
        let farshore_meta::PathPage { paths, next } = self.state.read(|kv| farshore_meta::all_paths(kv, inos, skipped))?;
        Ok(AdminAnswer::AllPaths { paths, next })
    }

    pub(super) fn loans(&self, from: u64) -> Result<AdminAnswer, Failure> {
        let BorrowedPage { slices, next } = self.state.read(|kv| farshore_meta::borrowed_slices(kv, from))?;
        let loans = slices.into_iter().map(|(slice, lender, arrived, ino)| Loan { lender, slice, arrived, ino });
        Ok(AdminAnswer::Loans { loans: loans.collect(), next })
    }

    pub(super) fn unknown_loans(&self, borrower: ZoneId, asked: Vec<Loan>) -> Result<AdminAnswer, Failure> {
        Ok(self.state.read(|kv| {
            let mut loans = vec![];
            for loan in asked {
                match farshore_meta::borrowers(kv, loan.slice) {
                    Err(StorageError::Damaged { .. }) => loans.push(loan),
                    borrowers => loans.extend((!borrowers?.contains(&borrower)).then_some(loan)),
                }
            }
            Ok(AdminAnswer::Loans { loans, next: None })
        })?)
    }

    pub(super) fn resolve(&self, path: Vec<u8>) -> Result<AdminAnswer, Failure> {
        let (found, rest) = self.reach(&path)?;
        Ok(AdminAnswer::Resolved { ino: found.ino, zone: self.state.read(|kv| farshore_meta::forward_of(kv, found.ino))?, rest })
    }

    pub(super) async fn announced(&self, directory: Ino) -> Result<AdminAnswer, Failure> {
        self.shared_log.link.catch_up(&self.shared_log).await?;
        Ok(AdminAnswer::Whether { is_done: !self.state.read(farshore_meta::unannounced)?.contains_key(&directory) })
    }
}

fn page(kv: &dyn KvRead, after: Option<Ino>) -> Result<PartPage, StorageError> {
    let found = farshore_meta::parts(kv, after, PAGE_PARTS)?;
    let mut page = PartPage { next: found.get(PAGE_PARTS - 1).map(|(ino, _)| *ino), ..PartPage::default() };
    for (ino, role) in found {
        let changed = farshore_meta::changed_at(kv, ino)?.unwrap_or_default();
        page.in_snapshots.extend(farshore_meta::is_in_snapshot(kv, ino)?.then_some(ino));
        match role {
            PartRole::Top { above, is_held } => page.tops.push(TopView { ino, above, is_held, changed }),
            PartRole::Junction if farshore_meta::is_in_clone(kv, ino)? => {}
            PartRole::Junction => {
                page.junctions.extend(farshore_meta::forward_of(kv, ino)?.map(|below| JunctionView { ino, below, changed }))
            }
            PartRole::Spreading | PartRole::Pinned => {
                let list = if role == PartRole::Pinned { &mut page.pinned } else { &mut page.spreading };
                let answer = farshore_meta::query(kv, &Query::GetAttr { ino })?;
                list.extend(matches!(answer, Ok(QueryReply::Attr(attr)) if attr.nlink > 0).then_some(ino));
            }
        }
    }
    if after.is_none() {
        page.visitors.extend(farshore_meta::visits(kv)?.iter().map(|visit| (visit.directory, visit.home)));
    }
    if farshore_meta::snapshot_catalog(kv)?.snapshots.iter().any(|known| known.state != SnapshotState::Ready) {
        page.unfinished.clone_from(&page.in_snapshots);
    }
    Ok(page)
}
