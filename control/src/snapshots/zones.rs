//! Brings a tree into one zone with its restored copy, where a token or a quota demands that.

use super::interruption::{Interruption, not_replaced};
use crate::anchors::Anchor;
use crate::zones::moves::Moving;
use crate::zones::{MoveState, StayedDirectory};
use crate::{Deployment, Error, volume_error};
use farshore_client::Volume;
use farshore_client::internal::paths::Walk;
use farshore_types::Ino;
use farshore_types::name::{is_at_or_below, printable, quoted};
use farshore_types::zone::ZoneId;
use std::collections::BTreeMap;

pub(super) async fn directory_at(client: &Volume, path: &[u8]) -> Result<Option<Ino>, Error> {
    match client.walk(Ino::ROOT, path, Walk::default()).await.directory() {
        Err(error) if error.is_general() => Err(volume_error(&quoted(path), &error)),
        found => Ok(found.ok()),
    }
}

/// The highest anchors at or below `path` that its copy has too, each with its path and that twin.
pub(super) async fn anchored_trees(
    client: &Volume,
    anchors: &[Anchor],
    (path, copy): (&str, &str),
) -> Result<Vec<(String, [Ino; 2])>, Error> {
    let (mut inside, mut trees) = (BTreeMap::new(), Vec::new());
    for Anchor { ino, .. } in anchors {
        let found = client
            .path_of(*ino)
            .await
            .or_else(|error| if error.is_gone() { Ok(None) } else { Err(volume_error(path, &error)) })?;
        inside.extend(found.filter(|found| is_at_or_below(found.as_bytes(), path.as_bytes())).map(|found| (found, *ino)));
    }
    while let Some((highest, ino)) = inside.pop_first() {
        inside.retain(|other, _| !is_at_or_below(other.as_bytes(), highest.as_bytes()));
        let twin = directory_at(client, highest.replacen(path, copy, 1).as_bytes()).await?;
        trees.extend(twin.map(|twin| (highest, [ino, twin])));
    }
    Ok(trees)
}

pub(super) struct Gathering<'a> {
    pub zones: &'a [Deployment],
    /// The tree that is replaced, and its copy.
    pub paths: (&'a str, &'a str),
    pub interruption: &'a Interruption,
}

impl Gathering<'_> {
    /// Brings the tree of an anchor into one zone with its twin, because no rename takes a junction past an anchor (law 43). That is the
    /// anchor's zone, or else that of a directory which cannot move.
    pub async fn gather(&self, client: &Volume, anchor: &str, trees: [Ino; 2]) -> Result<(), Error> {
        let Some(first) = self.gather_in(client.zone_of(trees[0]), trees).await? else { return Ok(()) };
        let Some(second) = self.gather_in(first.zone, trees).await? else { return Ok(()) };
        let [first, second] =
            [first, second].map(|it| format!("{} cannot leave zone {}, because {}", it.path, it.zone, it.reason));
        let what = format!("{anchor} has a token or a quota, so it is replaced in one zone, but {first}, and {second}");
        let copy = self.paths.1;
        let fix = format!(
            "restore the directories below it one by one, or take the files from the restored copy {copy}, and remove that"
        );
        Err(Error::refused(printable(&what), printable(&fix)))
    }

    /// Returns the first directory that has stayed in another zone.
    async fn gather_in(&self, zone: u16, trees: [Ino; 2]) -> Result<Option<StayedDirectory>, Error> {
        for directory in trees {
            self.interruption.check(self.paths)?;
            let moving = Moving { pins: false, waits: true };
            let moved = self.zones[0].move_directory(self.zones, (directory, ZoneId(zone)), moving).await?;
            if moved.state == MoveState::Cancelled {
                return Err(not_replaced(self.paths, &format!("the move of {} was cancelled", moved.path)));
            }
            if let stayed @ Some(_) = moved.stayed.into_iter().next() {
                return Ok(stayed);
            }
        }
        Ok(None)
    }
}
