//! Where the directories of a tree lie, and how operators have placed them. A restore reads that first, and gives it to the same paths
//! afterwards, whether it has replaced the tree or not.

use super::zones::directory_at;
use crate::zones::moves::Moving;
use crate::zones::paths::{PathNames, Primary, paths_in};
use crate::zones::{MoveState, trees};
use crate::{Deployment, Error, volume_error};
use farshore_client::Volume;
use farshore_types::Ino;
use farshore_types::name::{is_at_or_below, printable, quoted};
use farshore_types::zone::ZoneId;
use std::collections::{BTreeMap, BTreeSet};

/// Most directories without a pin that go back to their zones, because each takes a move of its own. The balancer spreads the others.
const UNPINNED_MAX: usize = 256;

/// All paths are those of the volume. A visitor counts as being at home.
#[derive(Default)]
pub(super) struct Placement {
    /// Any other directory lies in the zone of its parent.
    zones: BTreeMap<Vec<u8>, ZoneId>,
    pinned: BTreeSet<Vec<u8>>,
    spreading: BTreeSet<Vec<u8>>,
}

impl Placement {
    pub async fn read(zones: &[Deployment]) -> Result<Placement, Error> {
        let (cluster, mut homes) = (Primary(zones), BTreeMap::new());
        let (mut found, mut pinned, mut spreading) = (BTreeMap::new(), BTreeSet::new(), BTreeSet::new());
        // One pass can miss a directory that changes its zone meanwhile, or the beginning of its visit.
        for zone in zones.iter().chain(zones).map(Deployment::zone) {
            let parts = trees::parts(&cluster, zone).await?;
            let tops = parts.tops.iter().map(|top| &top.ino).filter(|ino| parts.in_snapshots.binary_search(ino).is_err());
            found.extend(tops.chain(&parts.pinned).chain(&parts.spreading).map(|ino| (*ino, zone)));
            homes.extend(parts.visitors);
            pinned.extend(parts.pinned);
            spreading.extend(parts.spreading);
        }
        let mut by_zone = BTreeMap::<ZoneId, Vec<Ino>>::new();
        found.into_iter().chain(homes.clone()).for_each(|(ino, zone)| by_zone.entry(zone).or_default().push(ino));
        let (mut placement, mut names) = (Placement::default(), PathNames::asking(Primary(zones)));
        for (zone, inos) in by_zone {
            let paths = paths_in(&cluster, zone, &inos).await?;
            names.learn_tops(zone, paths.values().map(Vec::as_slice).collect()).await;
            for (ino, within) in paths {
                let path = names.of(zone, &within).await;
                placement.pinned.extend(pinned.contains(&ino).then(|| path.clone()));
                placement.spreading.extend(spreading.contains(&ino).then(|| path.clone()));
                placement.zones.insert(path, homes.get(&ino).copied().unwrap_or(zone));
            }
        }
        names.check().map(|()| placement)
    }

    fn zone_of(&self, path: &[u8]) -> ZoneId {
        let mut ends = (1..=path.len()).rev().filter(|end| path.get(*end).is_none_or(|byte| *byte == b'/'));
        ends.find_map(|end| self.zones.get(&path[..end]).copied()).unwrap_or(ZoneId::FIRST)
    }

    /// The commands that give a tree its pins and its spreading again, in their order.
    pub fn repairs(&self, client: &Volume, tree: &str) -> Vec<String> {
        let moves = below(&self.pinned, tree).map(|path| move_command(client, path, self.zone_of(path)));
        let spreads = below(&self.spreading, tree).map(|path| format!("`farshore zone pin {} --spread`", operand(client, path)));
        moves.chain(spreads).collect()
    }

    /// Gives the placement to the directories that have the paths in `tree` now. Those in the `gathered` trees have all left their zones.
    /// The tree may be replaced by then, so a failure is only noted.
    pub async fn apply(&self, zones: &[Deployment], client: &Volume, tree: &str, gathered: &[String]) {
        let applied = async {
            self.set_rules(client, tree).await?;
            if self.move_back(zones, client, tree, gathered).await? {
                self.note_dragged_pins(zones, client, tree).await?;
            }
            Ok::<_, Error>(())
        };
        if let Err(error) = applied.await {
            let repairs = String::from_iter(self.repairs(client, tree).iter().map(|command| format!("; run {command}")));
            zones[0].context.note(&format!("{} is not placed as before: {}{repairs}", quoted(tree.as_bytes()), error.what));
        }
    }

    async fn set_rules(&self, client: &Volume, tree: &str) -> Result<(), Error> {
        for path in below(&(&self.pinned | &self.spreading), tree) {
            let Some(ino) = directory_at(client, path).await? else { continue };
            let failed = |error| volume_error(&quoted(path), &error);
            if self.pinned.contains(path) {
                client.set_pinned(ino, true).await.map_err(failed)?;
            }
            if self.spreading.contains(path) {
                client.set_spread(ino, true).await.map_err(failed)?;
            }
        }
        Ok(())
    }

    /// Goes from the top down, because a move takes all below its directory along. Returns whether any has left its zone.
    async fn move_back(&self, zones: &[Deployment], client: &Volume, tree: &str, gathered: &[String]) -> Result<bool, Error> {
        let mut disturbed = Vec::from_iter(gathered.iter().map(|path| path.as_bytes().to_vec()));
        let placed = self.zones.keys().filter(|path| !self.pinned.contains(*path) && is_in_any(path, &disturbed));
        let directories = placed.take(UNPINNED_MAX).chain(below(&self.pinned, tree)).chain(&disturbed);
        for path in BTreeSet::from_iter(directories.cloned()) {
            let Some(ino) = directory_at(client, &path).await? else { continue };
            let zone = self.zone_of(&path);
            if !is_in_any(&path, &disturbed) {
                if client.zone_of(ino) == zone.0 {
                    continue;
                }
                disturbed.push(path);
            }
            let mut moved = zones[0].move_directory(zones, (ino, zone), Moving { pins: false, waits: true }).await?;
            moved.stayed.retain(|stayed| self.zone_of(stayed.path.as_bytes()).0 != stayed.zone);
            if moved.state != MoveState::Done || !moved.stayed.is_empty() {
                moved.to_string().lines().for_each(|line| zones[0].context.note(line));
            }
        }
        Ok(!disturbed.is_empty())
    }

    /// Hard links take directories outside the tree along. They are not moved back, because an operator may have moved them meanwhile.
    async fn note_dragged_pins(&self, zones: &[Deployment], client: &Volume, tree: &str) -> Result<(), Error> {
        let now = Placement::read(zones).await?;
        for path in self.pinned.intersection(&now.pinned).filter(|path| !is_at_or_below(path, tree.as_bytes())) {
            let zone = self.zone_of(path);
            if zone != now.zone_of(path) {
                let (path, command) = (quoted(path), move_command(client, path, zone));
                let note = format!("{path} has left zone {zone} meanwhile, perhaps for a hard link; {command} takes it back");
                zones[0].context.note(&printable(&note));
            }
        }
        Ok(())
    }
}

fn below<'a>(paths: &'a BTreeSet<Vec<u8>>, tree: &'a str) -> impl Iterator<Item = &'a Vec<u8>> {
    paths.iter().filter(|path| is_at_or_below(path, tree.as_bytes()))
}

fn is_in_any(path: &[u8], trees: &[Vec<u8>]) -> bool {
    trees.iter().any(|tree| is_at_or_below(path, tree))
}

fn operand(client: &Volume, path: &[u8]) -> String {
    quoted(&[client.record().name.as_bytes(), b":", path].concat())
}

fn move_command(client: &Volume, path: &[u8], zone: ZoneId) -> String {
    format!("`farshore zone move {} --to {zone}`", operand(client, path))
}
