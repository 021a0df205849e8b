//! Recounts all zones of a volume, adds up their results, and matches the junctions with their tops.

use super::{Repairs, recount, repair};
use crate::zones::paths::{PathNames, Primary};
use crate::zones::trees;
use crate::{Deployment, Error};
use farshore_meta::MAX_FAULTS;
use farshore_types::zone::{ZoneId, top_name};
use farshore_types::{FaultKind, HeldBytes, Ino, MetadataFault, Recount};
use farshore_wire::zone::PartPage;
use futures::future::try_join_all;
use std::collections::BTreeSet;

/// Zones are read at different times. What exists in the first and the third reading has existed throughout the second.
const READINGS: usize = 3;

/// The first recount of the volume, and the one after the last repair, if there was any.
pub(super) async fn recount_all(zones: &[Deployment], repairs: Option<Repairs>) -> Result<(Recount, Option<Recount>), Error> {
    let counts: Vec<_> = zones.iter().map(|zone| recount_zone(zone, repairs)).collect();
    let mut counts = try_join_all(counts).await?;
    // A zone may have been added meanwhile, or an outdated file may have named the number during an election.
    if zones[0].zones().await?.len() > zones.len() {
        return Err(Error::unavailable("the volume has more zones than were counted", "repeat the command"));
    }
    if zones.len() == 1 {
        return Ok(counts.remove(0));
    }
    let (mut names, is_repaired) = (PathNames::new(&zones[0]), counts.iter().any(|(_, after)| after.is_some()));
    let mut first = Recount { epoch: counts[0].0.epoch, index: counts[0].0.index, ..Recount::default() };
    for half in lone_halves(zones).await? {
        add(&mut first, half.zone(), Recount { faults: vec![half.fault()], ..Recount::default() }, &mut names).await;
    }
    let mut last = Recount { index: counts[0].1.as_ref().unwrap_or(&first).index, ..first.clone() };
    for (zone, (before, after)) in zones.iter().zip(counts) {
        add(&mut last, zone.zone(), after.unwrap_or_else(|| before.clone()), &mut names).await;
        add(&mut first, zone.zone(), before, &mut names).await;
    }
    Ok((first, is_repaired.then_some(last)))
}

async fn recount_zone(zone: &Deployment, repairs: Option<Repairs>) -> Result<(Recount, Option<Recount>), Error> {
    let observer = zone.observer(None)?;
    let (run, first) = recount(&zone.context, &observer).await?;
    let Some(repairs) = repairs else { return Ok((first, None)) };
    let after = repair(&zone.context, &observer, (run, &first), repairs).await?;
    Ok((first, after))
}

async fn add(sum: &mut Recount, zone: ZoneId, more: Recount, names: &mut PathNames) {
    let HeldBytes { files, snapshots, trash, unlinked, removing, leaked } = more.held;
    sum.held.files += files;
    sum.held.snapshots += snapshots;
    sum.held.trash += trash;
    sum.held.unlinked += unlinked;
    sum.held.removing += removing;
    sum.held.leaked += leaked;
    sum.inodes += more.inodes;
    sum.names += more.names;
    sum.slices += more.slices;
    sum.quotas += more.quotas;
    sum.bytes += more.bytes;
    sum.index_is_broken |= more.index_is_broken;
    let room = MAX_FAULTS.saturating_sub(sum.faults.len());
    sum.more_faults += more.more_faults + more.faults.len().saturating_sub(room) as u64;
    for mut fault in more.faults.into_iter().take(room) {
        if let Some(path) = &mut fault.path {
            *path = names.of_text(zone, path).await;
        }
        sum.faults.push(MetadataFault { what: format!("zone {zone}: {}", fault.what), ..fault });
    }
}

/// A junction without its top, or a top without its junction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct LoneHalf {
    ino: Ino,
    /// The zone of the junction.
    above: ZoneId,
    is_top: bool,
}

impl LoneHalf {
    /// The zone of the top.
    fn zone(self) -> ZoneId {
        ZoneId::of_id(self.ino.0)
    }

    fn fault(self) -> MetadataFault {
        let LoneHalf { ino, above, is_top } = self;
        let what = match is_top {
            true => format!("the directory has no name in zone {above}, so no path leads to it"),
            false => format!("the directory is missing, although it has a name in zone {above}"),
        };
        let path = (!is_top).then(|| format!("/{}", String::from_utf8_lossy(&top_name(above, ino))));
        MetadataFault { kind: FaultKind::Tree, inode: Some(ino), path, what, repairable: false, correction: None }
    }
}

/// A top that a session holds may lack its junction.
fn unmatched(pages: &[(ZoneId, PartPage)]) -> BTreeSet<LoneHalf> {
    let named = pages.iter().flat_map(|(zone, page)| page.junctions.iter().map(|&ino| (ino, *zone)));
    let mut lone: BTreeSet<_> = named.map(|(ino, above)| LoneHalf { ino, above, is_top: false }).collect();
    for top in pages.iter().flat_map(|(_, page)| &page.tops) {
        let junction = LoneHalf { ino: top.ino, above: top.above, is_top: false };
        if !lone.remove(&junction) && !top.is_held {
            lone.insert(LoneHalf { is_top: true, ..junction });
        }
    }
    lone
}

async fn lone_halves(zones: &[Deployment]) -> Result<BTreeSet<LoneHalf>, Error> {
    let mut lone = unmatched(&parts(zones).await?);
    // A zone that was added meanwhile has not been read.
    lone.retain(|half| usize::from(half.above.max(half.zone()).0) < zones.len());
    for _ in 1..READINGS {
        if !lone.is_empty() {
            let again = unmatched(&parts(zones).await?);
            lone.retain(|half| again.contains(half));
        }
    }
    Ok(lone)
}

async fn parts(zones: &[Deployment]) -> Result<Vec<(ZoneId, PartPage)>, Error> {
    let mut pages = vec![];
    for zone in zones {
        pages.push((zone.zone(), trees::parts(&Primary(zones), zone.zone()).await?));
    }
    Ok(pages)
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_wire::zone::TopView;

    #[test]
    fn a_junction_needs_its_top_and_a_released_top_its_junction() {
        let top = |ino, above, is_held| TopView { ino: Ino(ino), above: ZoneId(above), is_held };
        let tops = vec![top(2, 0, false), top(3, 0, true), top(5, 2, false), top(6, 0, true), top(7, 0, false)];
        let junctions = [2, 3, 4, 5].map(Ino).to_vec();
        let pages =
            [(ZoneId(0), PartPage { junctions, ..PartPage::default() }), (ZoneId(1), PartPage { tops, ..PartPage::default() })];
        let lone: Vec<_> = unmatched(&pages).iter().map(|half| (half.ino.0, half.is_top)).collect();
        assert_eq!(lone, [(4, false), (5, false), (5, true), (7, true)]);
    }
}
