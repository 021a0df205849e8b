//! Makes one loss manifest of those of all zones (law 22). Indexes and sequences count within a zone, so each is merged by itself first.

use super::renames::{Junctions, Renames};
use crate::Error;
use crate::handover::changes;
use crate::handover::clusters::{Clusters, NEEDED};
use crate::handover::losses::{Losses, has_recorded, merge, part};
use farshore_macros::boxed;
use farshore_types::loss::Verb;
use farshore_types::topology::RegionSpec;
use farshore_types::zone::ZoneId;
use farshore_types::{ClusterId, EpochId, Lineage, LogIndex, LogTime};
use farshore_wire::handover::Standing;
use farshore_wire::manifest::{Manifest, Part};
use futures::future::{join_all, try_join_all};
use std::collections::BTreeMap;

/// A cluster whose zone 0 has given its records.
struct Source<'a> {
    region: &'a RegionSpec,
    first: &'a Standing,
    /// The number of zones in its present state.
    zones: u16,
}

impl Source<'_> {
    /// The records of a zone, once it has followed its zone 0; `None` if the cluster has no such group.
    #[boxed]
    async fn read(&self, zone: &Clusters, announce: Option<&Lineage>) -> Result<Option<Part>, String> {
        let is_added = zone.deployment.zone().0 < self.zones;
        if !is_added && zone.poll_region(self.region, None, NEEDED).await.rejects {
            return Ok(None);
        }
        // At the primary, a zone that a failover has taken away starts the new epoch too.
        let is_ready = |now: &Standing| {
            if is_added || self.first.role.is_primary() { has_recorded(now, &self.first.newest) } else { !now.unrecorded }
        };
        let standing =
            zone.watch(self.region, announce, NEEDED, is_ready).await.ok_or("it has no leader that has recorded them")?;
        part(zone, self.region, standing).await.map(Some).map_err(|error| error.to_string())
    }
}

impl Losses {
    /// Adds the further zones, also those that a failover has taken away. `parts` and `primary` are the answers of zone 0.
    #[boxed]
    pub(in crate::handover) async fn add_zones(
        &mut self,
        clusters: &Clusters,
        parts: &[Part],
        primary: &Standing,
        announces: bool,
    ) -> Result<(), Error> {
        let mut sources = vec![];
        for Part { standing: first, .. } in parts {
            let Ok(region) = clusters.region(&self.survey.name(first.cluster)) else { continue };
            match clusters.further_zones(region).await {
                Ok(further) => sources.push(Source { region, first, zones: further.len() as u16 + 1 }),
                Err(_) => self.answered.retain(|cluster| *cluster != first.cluster),
            }
        }
        let count =
            sources.iter().map(|source| source.zones).fold(clusters.deployment.topology.zones(&clusters.volume), u16::max);
        if count == 1 {
            return Ok(());
        }
        let region = clusters.region(&self.survey.primary())?;
        clusters.wait_for_start(region, &primary.lineage).await?;
        let read: Vec<_> =
            (1..count).map(|zone| read(clusters.in_zone(ZoneId(zone)), &sources, region, primary, announces)).collect();
        let mut manifests = vec![std::mem::take(&mut self.manifest)];
        let mut renames = Renames::default();
        renames.add(ZoneId::FIRST, Junctions::new(ZoneId::FIRST, parts.iter().flat_map(|part| &part.records)));
        for ((manifest, junctions, silent), zone) in try_join_all(read).await?.into_iter().zip(1..) {
            renames.add(ZoneId(zone), junctions);
            self.answered.retain(|cluster| !silent.contains(cluster));
            manifests.push(manifest);
        }
        keep_newest(&mut manifests);
        translate(clusters, region, renames, &mut manifests).await?;
        (self.manifest, self.zones) = union(manifests);
        Ok(())
    }
}

/// The manifest and the junctions of a further zone, and the clusters that have not given their records of it.
async fn read(
    zone: Clusters,
    sources: &[Source<'_>],
    primary: &RegionSpec,
    first: &Standing,
    announces: bool,
) -> Result<(Manifest, Junctions, Vec<ClusterId>), Error> {
    let unread = |why: &str| {
        let what = format!("the loss manifest cannot be read without {}: {why}", zone.title(primary));
        Error::unavailable(what, "see `farshore status`, and repeat the command")
    };
    let (own, others): (Vec<&Source>, Vec<&Source>) = sources.iter().partition(|source| source.first.cluster == first.cluster);
    let own = own.first().ok_or_else(|| unread("zone 0 does not answer"))?.read(&zone, None).await.map_err(|why| unread(&why))?;
    // A zone that was taken away has not copied the dismissals since.
    let standing = own.as_ref().map(|own| Standing { dismissed: first.dismissed, ..own.standing.clone() });
    let announce = standing.as_ref().map(|standing| &standing.lineage).filter(|_| announces);
    let answers = join_all(others.iter().map(|source| source.read(&zone, announce)).collect::<Vec<_>>()).await;
    let (mut parts, mut silent) = (Vec::from_iter(own), vec![]);
    for (source, answer) in others.into_iter().zip(answers) {
        match answer {
            Ok(part) => parts.extend(part),
            Err(why) => {
                zone.remark(&format!("the losses of {} cannot be read: {why}", zone.title(source.region)));
                silent.push(source.first.cluster);
            }
        }
    }
    let lacks_zone =
        |cluster| sources.iter().any(|source| source.first.cluster == cluster && source.zones <= zone.deployment.zone().0);
    let mut manifest = match &standing {
        Some(standing) => merge(&zone, primary, standing, &parts).await?,
        // The primary has no such group, so its history has none of those entries.
        None => {
            Manifest::merge_in(zone.deployment.zone(), &Standing { lineage: Lineage::default(), ..first.clone() }, &[], &parts)
        }
    };
    manifest.unread_clusters.retain(|cluster| !lacks_zone(*cluster));
    Ok((manifest, Junctions::new(zone.deployment.zone(), parts.iter().flat_map(|part| &part.records)), silent))
}

/// Leaves the content of each file to one zone. Two have recorded it if a history has ended during its transfer.
fn keep_newest(manifests: &mut [Manifest]) {
    let mut newest = BTreeMap::new();
    for (zone, manifest) in manifests.iter().enumerate() {
        for chunk in &manifest.chunks {
            let known = newest.entry((chunk.end.0, chunk.attr.ino)).or_default();
            *known = (chunk.attr.version, zone).max(*known);
        }
    }
    for (zone, manifest) in manifests.iter_mut().enumerate() {
        let is_newest = |key| newest.get(&key).is_none_or(|(_, newest)| *newest == zone);
        manifest.chunks.retain(|chunk| is_newest((chunk.end.0, chunk.attr.ino)));
        manifest.xattrs.retain(|of| is_newest((of.end.0, of.ino)));
    }
}

/// Gives the records the volume's paths.
#[boxed]
async fn translate(
    clusters: &Clusters,
    primary: &RegionSpec,
    mut renames: Renames,
    manifests: &mut [Manifest],
) -> Result<(), Error> {
    let mut names = clusters.observer.path_names(primary);
    for (zone, manifest) in (0..).map(ZoneId).zip(manifests) {
        changes::translate(&mut names, &mut renames, zone, &mut manifest.changes).await;
        for (path, moment) in paths_in(manifest) {
            *path = renames.path_at(&mut names, zone, path, moment).await;
        }
    }
    let what = format!("the paths of the loss manifest cannot be read, because a zone of {} does not answer", primary.name);
    if names.is_complete() { Ok(()) } else { Err(Error::unavailable(what, "see `farshore status`, and repeat the command")) }
}

/// Each path with its moment, which for contents and attributes is the tail's end.
fn paths_in(manifest: &mut Manifest) -> Vec<(&mut Vec<u8>, (EpochId, LogTime))> {
    let (mut paths, end) = (vec![], LogTime(u64::MAX));
    for op in &mut manifest.operations {
        let to = op.to.as_mut().filter(|_| matches!(op.verb, Verb::Rename | Verb::Whiteout));
        paths.extend(op.path.iter_mut().chain(to).map(|path| (path, (op.epoch, op.time))));
    }
    paths.extend(manifest.chunks.iter_mut().filter_map(|chunk| Some((chunk.path.as_mut()?, (chunk.end.0.epoch, end)))));
    paths.extend(manifest.xattrs.iter_mut().filter_map(|of| Some((of.path.as_mut()?, (of.end.0.epoch, end)))));
    paths
}

/// Joins the manifests of all zones, in the order of their leaders' clocks. Also returns the zone of each operation.
fn union(manifests: Vec<Manifest>) -> (Manifest, Vec<ZoneId>) {
    let (mut all, mut operations) = (Manifest::default(), vec![]);
    for (zone, manifest) in (0..).map(ZoneId).zip(manifests) {
        all.changes.extend(manifest.changes);
        operations.extend(manifest.operations.into_iter().map(|op| (op, zone)));
        all.chunks.extend(manifest.chunks);
        all.xattrs.extend(manifest.xattrs);
        all.unread_entries += manifest.unread_entries;
        all.unread_clusters.extend(manifest.unread_clusters);
    }
    operations.sort_by_key(|(op, _)| (op.epoch, op.time));
    all.changes.sort_by_key(|change| (change.epoch, change.time));
    // An export has one file of attributes for each tail, and the zones' tails of an epoch count as one.
    all.xattrs.iter_mut().for_each(|of| of.end.1 = LogIndex(0));
    all.xattrs.sort_by_key(|of| of.end);
    let (operations, zones) = operations.into_iter().unzip();
    (Manifest { operations, ..all }, zones)
}
