//! Where the directories of a tree lie, and how operators have placed them. A restore reads that first, and gives it to the same paths
//! afterwards, whether it has replaced the tree or not.

mod record;

pub(super) use record::Record;

use super::notes::read_for_note;
use super::zones::directory_at;
use crate::zones::moves::Moving;
use crate::zones::paths::{PathNames, Primary, paths_in};
use crate::zones::{MoveState, trees};
use crate::{Deployment, Error, volume_error};
use farshore_client::Volume;
use farshore_types::Ino;
use farshore_types::name::{is_at_or_below, quoted};
use farshore_types::zone::ZoneId;
use std::collections::{BTreeMap, BTreeSet};

/// Most directories without a pin of their own that go back to their zones, because each takes a move of its own.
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
        upwards(path).find_map(|above| self.zones.get(above).copied()).unwrap_or(ZoneId::FIRST)
    }

    fn is_pinned(&self, path: &[u8]) -> bool {
        upwards(path).any(|above| self.pinned.contains(above))
    }

    /// Whether operators have placed a tree, or a part of it.
    pub fn concerns(&self, tree: &str) -> bool {
        self.is_pinned(tree.as_bytes()) || below(&self.pinned, tree).chain(below(&self.spreading, tree)).next().is_some()
    }

    /// The commands that give a tree its pins and its spreading again, in their order.
    pub fn repairs(&self, client: &Volume, tree: &str) -> Vec<String> {
        let moves = below(&self.pinned, tree).map(|path| move_command(client, path, self.zone_of(path)));
        let spreads = below(&self.spreading, tree).map(|path| format!("`farshore zone pin {} --spread`", operand(client, path)));
        moves.chain(spreads).collect()
    }

    /// Gives the placement to the directories that have the paths in `tree` now, as far as they lie below a pin or in a `gathered` tree. The
    /// tree may be replaced by then, so a failure is only noted.
    pub async fn apply(&self, zones: &[Deployment], client: &Volume, (tree, aside): (&str, &str), gathered: &[Vec<u8>]) {
        let applied = async {
            self.set_rules(client, tree).await?;
            if gathered.is_empty() && !self.is_pinned(tree.as_bytes()) && below(&self.pinned, tree).next().is_none() {
                return Ok(());
            }
            let now = Placement::read(zones).await?;
            let moves = self.moves_from(&now, tree.as_bytes(), gathered);
            for path in &moves {
                self.move_back(zones, client, path).await?;
            }
            let question = "hard links have taken other pinned directories along";
            let now = if moves.is_empty() {
                Some(now)
            } else {
                read_for_note(&zones[0], client, question, Placement::read(zones)).await
            };
            if let Some(now) = now {
                self.note_displaced(&zones[0], client, &now, [tree, aside].map(str::as_bytes));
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

    /// The directories that must move, from the top down, because each move takes all below its directory along.
    fn moves_from<'a>(&'a self, now: &'a Placement, tree: &'a [u8], gathered: &'a [Vec<u8>]) -> Vec<&'a [u8]> {
        let paths = self.zones.keys().chain(now.zones.keys()).chain(gathered).map(Vec::as_slice).chain([tree]);
        let (mut moves, mut unpinned) = (BTreeSet::<&[u8]>::new(), 0..UNPINNED_MAX);
        for path in BTreeSet::from_iter(paths.filter(|path| is_at_or_below(path, tree))) {
            let is_kept = self.is_pinned(path) || gathered.iter().any(|anchor| is_at_or_below(path, anchor));
            let taken_along = upwards(path).find(|above| moves.contains(above));
            let present = taken_along.map_or_else(|| now.zone_of(path), |above| self.zone_of(above));
            if is_kept && present != self.zone_of(path) && (self.pinned.contains(path) || unpinned.next().is_some()) {
                moves.insert(path);
            }
        }
        Vec::from_iter(moves)
    }

    async fn move_back(&self, zones: &[Deployment], client: &Volume, path: &[u8]) -> Result<(), Error> {
        let Some(ino) = directory_at(client, path).await? else { return Ok(()) };
        let mut moved = zones[0].move_directory(zones, (ino, self.zone_of(path)), Moving { pins: false, waits: true }).await?;
        moved.stayed.retain(|stayed| self.zone_of(stayed.path.as_bytes()).0 != stayed.zone);
        if moved.state != MoveState::Done || !moved.stayed.is_empty() {
            moved.to_string().lines().for_each(|line| zones[0].context.note(line));
        }
        Ok(())
    }

    /// An operator may have moved these directories meanwhile, so they are only named.
    fn note_displaced(&self, deployment: &Deployment, client: &Volume, now: &Placement, own: [&[u8]; 2]) {
        for path in self.displaced(now, own) {
            let zone = self.zone_of(path);
            let (path, command) = (quoted(path), move_command(client, path, zone));
            deployment
                .context
                .note(&format!("{path} has left zone {zone}, perhaps by a move or for a hard link; {command} takes it back"));
        }
    }

    /// The directories of other pinned trees that have changed their zones. One that may be a new one of a spreading parent is left out.
    fn displaced<'a>(&'a self, now: &'a Placement, own: [&[u8]; 2]) -> BTreeSet<&'a Vec<u8>> {
        let is_spread = |path| upwards(path).nth(1).is_some_and(|parent| now.spreading.contains(parent));
        let mut paths = BTreeSet::from_iter(now.zones.keys().filter(|path| self.zones.contains_key(*path) || !is_spread(path)));
        paths.retain(|path| self.is_pinned(path) && self.zone_of(path) != now.zone_of(path));
        paths.retain(|path| !own.iter().any(|tree| is_at_or_below(path, tree)));
        paths
    }
}

/// A path, and those above it up to the root.
fn upwards(path: &[u8]) -> impl Iterator<Item = &[u8]> {
    let ends = (2..=path.len()).rev().filter(|end| path.get(*end).is_none_or(|byte| *byte == b'/'));
    ends.map(|end| &path[..end]).chain([&b"/"[..]])
}

fn below<'a>(paths: &'a BTreeSet<Vec<u8>>, tree: &'a str) -> impl Iterator<Item = &'a Vec<u8>> {
    paths.iter().filter(|path| is_at_or_below(path, tree.as_bytes()))
}

fn operand(client: &Volume, path: &[u8]) -> String {
    quoted(&[client.record().name.as_bytes(), b":", path].concat())
}

fn move_command(client: &Volume, path: &[u8], zone: ZoneId) -> String {
    format!("`farshore zone move {} --to {zone}`", operand(client, path))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn placement(zones: &[(&str, u16)], pinned: &[&str]) -> Placement {
        let zones = zones.iter().map(|(path, zone)| (Vec::from(*path), ZoneId(*zone))).collect();
        Placement { zones, pinned: pinned.iter().map(|path| Vec::from(*path)).collect(), spreading: BTreeSet::new() }
    }

    fn moves(before: &Placement, now: &[(&str, u16)], tree: &str, gathered: &[&str]) -> String {
        let (now, gathered) = (placement(now, &[]), Vec::from_iter(gathered.iter().map(|path| Vec::from(*path))));
        String::from_utf8(before.moves_from(&now, tree.as_bytes(), &gathered).join(&b' ')).unwrap()
    }

    #[test]
    fn a_copy_leaves_the_zones_of_its_snapshot_only_below_a_pin() {
        let copied = [("/a", 2), ("/a/t", 1), ("/a/t/in", 3), ("/a/u/in", 1), ("/b/t", 1)];
        let before = placement(&[("/a", 2)], &["/a"]);
        assert_eq!(["/a/t", "/a/u", "/b"].map(|tree| moves(&before, &copied, tree, &[])), ["/a/t", "/a/u/in", ""]);
    }

    #[test]
    fn a_gathered_tree_is_spread_again_from_the_top_down() {
        let before = placement(&[("/q/a", 1), ("/q/a/in", 2), ("/q/a-b", 2), ("/q/a/in/back", 0)], &[]);
        assert_eq!(moves(&before, &[], "/q", &["/q"]), "/q/a /q/a-b /q/a/in /q/a/in/back");
        assert_eq!(moves(&before, &[("/q", 2)], "/q", &["/q"]), "/q /q/a /q/a-b /q/a/in /q/a/in/back");
        assert_eq!(moves(&before, &[("/q/a", 1), ("/q/a-b", 2), ("/q/a/in", 2)], "/q", &["/q"]), "/q/a/in/back");
    }

    #[test]
    fn pins_go_back_beyond_the_limit_of_other_directories() {
        let names = Vec::from_iter((0..2 * UNPINNED_MAX).map(|number| format!("/q/{number}")).chain(["/q/z".to_owned()]));
        let before = placement(&Vec::from_iter(names.iter().map(|name| (name.as_str(), 1))), &["/q/z"]);
        let all = moves(&before, &[], "/q", &["/q"]);
        assert!(all.split(' ').count() == UNPINNED_MAX + 1 && all.ends_with(" /q/z"), "{all}");
    }

    #[test]
    fn only_directories_of_other_pinned_trees_are_named_as_displaced() {
        let before = placement(&[("/o", 2)], &["/o"]);
        let mut now = placement(&[("/o", 2), ("/o/sub", 0), ("/o/t", 0), ("/o/t.old", 0), ("/o/home/new", 1), ("/free", 1)], &[]);
        now.spreading.insert("/o/home".into());
        assert_eq!(Vec::from_iter(before.displaced(&now, [b"/o/t", b"/o/t.old"])), [b"/o/sub"]);
    }
}
