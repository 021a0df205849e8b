//! Lists a volume's zones, with their nodes and the directories that were placed in them.

use super::moves::{Queue, ZoneMove};
use super::paths::{Cluster, PathNames, is_unnamed, paths_in};
use super::trees;
use crate::caller::CALL_DEADLINE;
use crate::text::{Table, bytes, known};
use crate::{Deployment, Error};
use farshore_macros::boxed;
use farshore_types::name::{printable, text};
use farshore_types::zone::{ZoneId, top_name};
use farshore_wire::admin::{AdminCall, ClusterStatus};
use farshore_wire::view::VolumeView;
use farshore_wire::zone::PartPage;
use futures::future::try_join_all;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// Most directories of each kind that are named for one zone, and most that the text shows. The rest are counted.
const NAMED_MAX: usize = 1000;
const SHOWN_MAX: usize = 10;
/// Explains a path that begins with the hidden name of a top.
const UNNAMED: &str = " (its path is not known: the zone whose number follows the @ has not named it)";

/// The outcome of [`Deployment::list_zones`].
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Zones {
    pub volume: String,
    pub primary: String,
    pub zones: Vec<ZoneLine>,
    /// Those that have not ended.
    pub moves: Vec<ZoneMove>,
    /// Whether the balancer acts by itself; `None` with one zone, or if zone 0 has no leader.
    pub balancing: Option<bool>,
}

/// One zone. Its figures are `None`, and its directories are missing, if it has no leader in the primary.
#[derive(Clone, Debug, Default, Serialize)]
#[non_exhaustive]
pub struct ZoneLine {
    pub zone: u16,
    pub clusters: Vec<ZoneCluster>,
    pub used_inodes: Option<u64>,
    pub used_bytes: Option<u64>,
    /// The changes and queries that its leader got in a second, over ten seconds. It is `None` with one zone.
    pub requests_per_second: Option<u64>,
    /// The first 1,000 directories of this zone whose parents lie in another, and how many more there are.
    pub placed: Vec<String>,
    pub more_placed: usize,
    /// The same for its directories whose new subdirectories are spread over all zones.
    pub spreading: Vec<String>,
    pub more_spreading: usize,
    /// The same for those whose trees the balancer leaves alone.
    pub pinned: Vec<String>,
    pub more_pinned: usize,
}

/// The Raft group of a zone in one region.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct ZoneCluster {
    pub region: String,
    /// The names of the members, as the leader or else the topology has them.
    pub nodes: Vec<String>,
    pub leader: Option<String>,
}

impl Deployment {
    /// Lists the zones of a volume; `None` means the first volume.
    #[boxed]
    pub async fn list_zones(&self, volume: Option<&str>) -> Result<Zones, Error> {
        let part = self.for_volume(volume)?;
        let caller = part.caller(CALL_DEADLINE)?;
        let primary = caller.wait_for_primary(&part.context).retry(|| caller.primary()).await?.name.clone();
        let (cluster, mut names) = (Cluster::new(&part, Some(&primary)), PathNames::new(&part).in_region(&primary));
        let groups = cluster.zones().await?;
        let mut zones = try_join_all(Vec::from_iter(groups.iter().map(|group| line_of(group, &primary)))).await?;
        if groups.len() > 1 {
            name_directories(&mut zones, &cluster, &mut names).await?;
        }
        let (mut moves, mut balancing) = (Vec::new(), None);
        if groups.len() > 1 && zones[0].used_inodes.is_some() {
            let queue = Queue::ask(&cluster, AdminCall::Moves).await?;
            zones.iter_mut().zip(&queue.weights).for_each(|(line, weight)| line.requests_per_second = weight.map(|it| it.load));
            (moves, balancing) = (queue.unfinished(&mut names).await, Some(queue.is_balancing));
        }
        Ok(Zones { volume: part.volume(None)?.name.clone(), primary, zones, moves, balancing })
    }
}

async fn line_of(group: &Deployment, primary: &str) -> Result<ZoneLine, Error> {
    let mut line = ZoneLine { zone: group.zone.0, ..ZoneLine::default() };
    for (cluster, view) in try_join_all(Vec::from_iter(group.topology.clusters().map(|region| ask(group, &region.name)))).await? {
        if let Some(view) = view.filter(|_| cluster.region == primary) {
            (line.used_inodes, line.used_bytes) = (Some(view.used_inodes), Some(view.used_bytes));
        }
        line.clusters.push(cluster);
    }
    Ok(line)
}

async fn ask(group: &Deployment, region: &str) -> Result<(ZoneCluster, Option<VolumeView>), Error> {
    let (set, region) = (group.region(region)?, region.to_owned());
    let caller = group.caller(CALL_DEADLINE)?;
    match caller.ask(set, &AdminCall::Status).await.and_then(ClusterStatus::try_from) {
        Ok(status) => {
            let address = caller.leader_in(set).unwrap_or_default();
            let leader = status.nodes.iter().find(|node| node.address == address).map_or(address, |node| node.name.clone());
            let mut nodes = Vec::from_iter(status.nodes.into_iter().map(|node| node.name));
            nodes.sort();
            Ok((ZoneCluster { region, nodes, leader: Some(leader) }, status.volume))
        }
        Err(error) if !error.is_transient() => Err(error.into()),
        Err(_) => Ok((ZoneCluster { region, nodes: set.members().map(|node| node.name.clone()).collect(), leader: None }, None)),
    }
}

/// A directory that visits another zone has its pin and its spreading listed in the zone to which it returns.
async fn name_directories(lines: &mut [ZoneLine], cluster: &Cluster, names: &mut PathNames) -> Result<(), Error> {
    let mut homes = BTreeMap::new();
    for zone in Vec::from_iter(lines.iter().filter(|line| line.used_inodes.is_some()).map(|line| ZoneId(line.zone))) {
        let parts = trees::parts(cluster, zone).await?;
        // Zone 0 knows all visits, and comes first. A zone that was added just now has no line.
        homes.extend(parts.visitors.iter().copied().filter(|(_, home)| usize::from(home.0) < lines.len()));
        let line = &mut lines[usize::from(zone.0)];
        line.name_tops(&parts, names).await;
        for (inos, is_pin) in [(parts.spreading, false), (parts.pinned, true)] {
            let mut by_home = BTreeMap::<_, Vec<_>>::new();
            inos.into_iter().for_each(|ino| by_home.entry(*homes.get(&ino).unwrap_or(&zone)).or_default().push(ino));
            for (home, inos) in by_home {
                let line = &mut lines[usize::from(home.0)];
                let (named, more) = if is_pin {
                    (&mut line.pinned, &mut line.more_pinned)
                } else {
                    (&mut line.spreading, &mut line.more_spreading)
                };
                let (first, rest) = inos.split_at(inos.len().min(NAMED_MAX - named.len()));
                *more += rest.len();
                for path in paths_in(cluster, zone, first).await?.into_values() {
                    named.push(text(&names.of(zone, &path).await));
                }
            }
        }
    }
    lines.iter_mut().flat_map(|line| [&mut line.spreading, &mut line.pinned]).for_each(|named| named.sort());
    Ok(())
}

impl ZoneLine {
    async fn name_tops(&mut self, parts: &PartPage, names: &mut PathNames) {
        let zone = ZoneId(self.zone);
        let mut shown =
            Vec::from_iter(parts.tops.iter().filter(|top| !top.is_held && parts.in_snapshots.binary_search(&top.ino).is_err()));
        self.more_placed = shown.len().saturating_sub(NAMED_MAX);
        shown.truncate(NAMED_MAX);
        for above in BTreeSet::from_iter(shown.iter().map(|top| top.above)) {
            let tops = Vec::from_iter(shown.iter().filter(|top| top.above == above).map(|top| top.ino));
            names.learn(above, &tops).await;
            for top in tops {
                self.placed.push(text(&names.of(zone, &[b"/", &top_name(above, top)[..]].concat()).await));
            }
        }
        self.placed.sort();
    }
}

impl fmt::Display for Zones {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut table = Table::new(&["ZONE", "REGION", "NODES", "LEADER", "INODES", "SIZE", "REQUESTS/S"]);
        for line in &self.zones {
            for ZoneCluster { region, nodes, leader } in &line.clusters {
                let mut row =
                    vec![line.zone.to_string(), region.clone(), nodes.join(","), leader.as_deref().unwrap_or("none").into()];
                row.extend(match *region == self.primary {
                    true => [
                        known(line.used_inodes, |count| count.to_string()),
                        known(line.used_bytes, bytes),
                        known(line.requests_per_second, |load| load.to_string()),
                    ],
                    false => ["-"; 3].map(str::to_owned),
                });
                table.row(row);
            }
        }
        f.write_str(&table.render())?;
        for line in &self.zones {
            for (verb, paths, more) in [
                ("has", &line.placed, line.more_placed),
                ("spreads", &line.spreading, line.more_spreading),
                ("pins", &line.pinned, line.more_pinned),
            ] {
                for path in paths.iter().take(SHOWN_MAX) {
                    let why = if is_unnamed(path.as_bytes()) { UNNAMED } else { "" };
                    writeln!(f, "zone {} {verb} {}{why}", line.zone, printable(path))?;
                }
                if paths.len() > SHOWN_MAX {
                    writeln!(f, "zone {} {verb} {} more", line.zone, paths.len() - SHOWN_MAX + more)?;
                }
            }
        }
        if self.balancing == Some(false) {
            writeln!(f, "the balancer is off")?;
        }
        self.moves.iter().try_for_each(|known| known.fmt(f))
    }
}
