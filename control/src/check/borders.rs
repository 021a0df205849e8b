//! Checks what two zones must agree on: each junction has its top, each top has its junction, and each borrowed slice is lent.
//!
//! Zones are read at different times, while transfers go on. So a mismatch is a fault only if three readings show it, with the same entry as
//! its last change. All zones close a cut between two readings, and no cut divides a transfer (law 44). What has not changed from the first
//! reading to the third must therefore have had its counterpart throughout the second.

use crate::zones::paths::{AskZone, Primary};
use crate::zones::trees;
use crate::{Deployment, Error};
use farshore_types::name::text;
use farshore_types::zone::{ZoneId, top_name};
use farshore_types::{FaultKind, Ino, LogIndex, MetadataFault};
use farshore_wire::admin::AdminCall;
use farshore_wire::zone::{Loan, PartPage};
use std::collections::{BTreeMap, BTreeSet};

const READINGS: usize = 3;
/// A reading looks at no further loans of a zone after so many unknown ones.
const UNKNOWN_MAX: usize = 1 << 16;

/// A directory, with the zones of its junction and of its top.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Border {
    ino: Ino,
    above: ZoneId,
    below: ZoneId,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Mismatch {
    /// A junction or a top, with the entry that has last changed it.
    LoneJunction(Border, LogIndex),
    LoneTop(Border, LogIndex),
    UnknownLoan {
        borrower: ZoneId,
        loan: Loan,
    },
}

impl Mismatch {
    /// The zone that lacks something, and its fault.
    fn fault(self) -> (ZoneId, MetadataFault) {
        let (zone, kind, ino, named_in, what) = match self {
            Mismatch::LoneJunction(Border { ino, above, below }, _) => {
                let what = format!("the directory is missing, although it has a name in zone {above}");
                (below, FaultKind::Tree, ino, Some(above), what)
            }
            Mismatch::LoneTop(Border { ino, above, below }, _) => {
                let what = format!("the directory has no name in zone {above}, so no path leads to it");
                (below, FaultKind::Tree, ino, None, what)
            }
            Mismatch::UnknownLoan { borrower, loan: Loan { lender, slice, ino, .. } } => {
                let what = format!("slice {slice} is not kept for zone {borrower}, which has borrowed it");
                (lender, FaultKind::Slices, ino, Some(borrower), what)
            }
        };
        let path = named_in.map(|zone| format!("/{}", text(&top_name(zone, ino))));
        (zone, MetadataFault { kind, inode: Some(ino), path, what, repairable: false, correction: None })
    }
}

/// Each fault comes with the zone within which its path counts.
pub(super) async fn faults(zones: &[Deployment]) -> Result<Vec<(ZoneId, MetadataFault)>, Error> {
    let mut lasting = read(zones).await?;
    for _ in 1..READINGS {
        if !lasting.is_empty() {
            zones[0].closed_cut().await?;
            let again = read(zones).await?;
            lasting.retain(|mismatch| again.contains(mismatch));
        }
    }
    Ok(lasting.into_iter().map(Mismatch::fault).collect())
}

async fn read(zones: &[Deployment]) -> Result<BTreeSet<Mismatch>, Error> {
    let mut pages = vec![];
    for zone in zones {
        pages.push((zone.zone(), trees::parts(&Primary(zones), zone.zone()).await?));
    }
    let mut found = lone_halves(&pages);
    for borrower in zones.iter().map(Deployment::zone) {
        found.extend(
            unknown_loans(&Primary(zones), borrower).await?.into_iter().map(|loan| Mismatch::UnknownLoan { borrower, loan }),
        );
    }
    Ok(found)
}

/// A top that a session holds may lack its junction, and a zone that was added meanwhile has not been read.
fn lone_halves(pages: &[(ZoneId, PartPage)]) -> BTreeSet<Mismatch> {
    let (mut junctions, mut lone, was_read) =
        (BTreeMap::new(), BTreeSet::new(), |zone: ZoneId| usize::from(zone.0) < pages.len());
    for (above, page) in pages {
        for junction in page.junctions.iter().filter(|junction| was_read(junction.below)) {
            junctions.insert(Border { ino: junction.ino, above: *above, below: junction.below }, junction.changed);
        }
    }
    for (below, page) in pages {
        for top in page.tops.iter().filter(|top| was_read(top.above)) {
            let border = Border { ino: top.ino, above: top.above, below: *below };
            if junctions.remove(&border).is_none() && !top.is_held {
                lone.insert(Mismatch::LoneTop(border, top.changed));
            }
        }
    }
    lone.extend(junctions.into_iter().map(|(border, changed)| Mismatch::LoneJunction(border, changed)));
    let unfinished = BTreeSet::from_iter(pages.iter().flat_map(|(_, page)| &page.unfinished));
    lone.retain(|half| !matches!(half, Mismatch::LoneJunction(at, _) | Mismatch::LoneTop(at, _) if unfinished.contains(&at.ino)));
    lone
}

async fn unknown_loans(cluster: &dyn AskZone, borrower: ZoneId) -> Result<Vec<Loan>, Error> {
    let (mut unknown, mut next) = (vec![], Some(0));
    while let Some(from) = next.filter(|_| unknown.len() < UNKNOWN_MAX) {
        let (loans, rest) = ask_loans(cluster, borrower, AdminCall::Loans { from }).await?;
        let mut by_lender = BTreeMap::<ZoneId, Vec<Loan>>::new();
        loans.into_iter().for_each(|loan| by_lender.entry(loan.lender).or_default().push(loan));
        for (lender, loans) in by_lender {
            unknown.extend(ask_loans(cluster, lender, AdminCall::UnknownLoans { borrower, loans }).await?.0);
        }
        next = rest;
    }
    Ok(unknown)
}

async fn ask_loans(cluster: &dyn AskZone, zone: ZoneId, call: AdminCall) -> Result<(Vec<Loan>, Option<u64>), Error> {
    Ok(cluster.ask_zone(zone, call).await?.try_into()?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_wire::zone::{JunctionView, TopView};

    #[test]
    fn a_junction_needs_its_top_and_a_released_top_its_junction() {
        let (changed, below) = (LogIndex(9), ZoneId(1));
        let top = |ino, above, is_held| TopView { ino: Ino(ino), above: ZoneId(above), is_held, changed };
        let tops = vec![top(2, 0, false), top(3, 0, true), top(5, 2, false), top(6, 0, true), top(7, 0, false), top(8, 3, false)];
        let junctions = [2, 3, 4, 5].map(|ino| JunctionView { ino: Ino(ino), below, changed }).to_vec();
        let pages =
            [PartPage { junctions, ..PartPage::default() }, PartPage { tops, ..PartPage::default() }, PartPage::default()];
        let border = |(ino, above)| Border { ino: Ino(ino), above: ZoneId(above), below };
        let junctions = [(4, 0), (5, 0)].map(|it| Mismatch::LoneJunction(border(it), changed));
        let tops = [(5, 2), (7, 0)].map(|it| Mismatch::LoneTop(border(it), changed));
        assert_eq!(Vec::from_iter(lone_halves(&Vec::from_iter((0..).map(ZoneId).zip(pages)))), [junctions, tops].concat());
    }
}
