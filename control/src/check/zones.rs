//! Recounts all zones of a volume, and adds up their results.

use super::{Repairs, borders, recount, repair};
use crate::zones::paths::PathNames;
use crate::{Deployment, Error};
use farshore_meta::MAX_FAULTS;
use farshore_types::zone::ZoneId;
use farshore_types::{FaultKind, HeldBytes, MetadataFault, Recount, Uuid};
use futures::future::try_join_all;

/// The first recount of the volume, and the one after the last repair, if there was any.
pub(super) async fn recount_all(zones: &[Deployment], repairs: Option<Repairs>) -> Result<(Recount, Option<Recount>), Error> {
    let mut firsts = try_join_all(Vec::from_iter(zones.iter().map(recount_zone))).await?;
    // A zone may have been added meanwhile, or an outdated file may have named the number during an election.
    if zones[0].zones().await?.len() > zones.len() {
        return Err(Error::unavailable("the volume has more zones than were counted", "repeat the command"));
    }
    if let [zone] = zones {
        return repair_zone(zone, firsts.remove(0), repairs).await;
    }
    let at_borders = borders::faults(zones).await?;
    // To a lender that has lost the record of a loan, the slice looks leaked. Neither a repair nor a sweep may free it.
    let unsound = Vec::from_iter(at_borders.iter().filter(|(_, fault)| fault.kind == FaultKind::Slices).map(|(zone, _)| *zone));
    let allowed = |zone: &Deployment| repairs.filter(|_| !unsound.contains(&zone.zone()));
    let counts = Vec::from_iter(zones.iter().zip(firsts).map(|(zone, first)| repair_zone(zone, first, allowed(zone))));
    let counts = try_join_all(counts).await?;
    let (mut names, is_repaired) = (PathNames::new(&zones[0]), counts.iter().any(|(_, after)| after.is_some()));
    let Recount { epoch, index, .. } = counts[0].0;
    let mut first = Recount { epoch, index, index_is_broken: !unsound.is_empty(), ..Recount::default() };
    for (zone, fault) in at_borders {
        add(&mut first, zone, Recount { faults: vec![fault], ..Recount::default() }, &mut names).await;
    }
    let mut last = Recount { index: counts[0].1.as_ref().unwrap_or(&first).index, ..first.clone() };
    for (zone, (before, after)) in zones.iter().zip(counts) {
        add(&mut last, zone.zone(), after.unwrap_or_else(|| before.clone()), &mut names).await;
        add(&mut first, zone.zone(), before, &mut names).await;
    }
    Ok((first, is_repaired.then_some(last)))
}

async fn recount_zone(zone: &Deployment) -> Result<(Uuid, Recount), Error> {
    recount(&zone.context, &zone.observer(None)?).await
}

async fn repair_zone(
    zone: &Deployment,
    (run, first): (Uuid, Recount),
    repairs: Option<Repairs>,
) -> Result<(Recount, Option<Recount>), Error> {
    let Some(repairs) = repairs else { return Ok((first, None)) };
    let after = repair(&zone.context, &zone.observer(None)?, (run, &first), repairs).await?;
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
