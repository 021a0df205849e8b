//! Recounts all zones of a volume, and adds up their results.

use super::{Repairs, borders, recount, repair};
use crate::zones::paths::PathNames;
use crate::{Deployment, Error};
use farshore_meta::MAX_FAULTS;
use farshore_types::zone::ZoneId;
use farshore_types::{HeldBytes, MetadataFault, Recount};
use futures::future::try_join_all;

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
    let readable = zones.iter().zip(&counts).filter(|(_, (count, _))| !count.index_is_broken);
    let readable = Vec::from_iter(readable.map(|(zone, _)| zone.zone()));
    for (zone, fault) in borders::faults(zones, &readable).await? {
        add(&mut first, zone, Recount { faults: vec![fault], ..Recount::default() }, &mut names).await;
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
