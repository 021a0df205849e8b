//! Keeps the placement of a tree in the volume while a restore replaces it. No zone remembers where a pinned directory belongs, so the
//! repetition of a killed restore learns that here.

use super::{Placement, below};
use farshore_client::{FsError, Volume};
use farshore_types::name::is_at_or_below;
use farshore_types::xattr::MAX_XATTR_VALUE;
use farshore_types::zone::ZoneId;
use farshore_types::{Ino, XattrMode};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// An extended attribute of the tree's parent, which is the only directory that stays in every restore.
pub(in crate::snapshots) struct Record<'a> {
    pub client: &'a Volume,
    pub parent: Ino,
    pub name: &'a str,
    pub tree: &'a str,
}

/// Its value, as JSON.
#[derive(Serialize, Deserialize)]
struct Value {
    /// A copy of the parent has the attribute too, where it does not count.
    parent: Ino,
    /// Whether the directories without a pin had room too.
    is_whole: bool,
    /// Each has its path below the tree, its zone, whether it is pinned, and whether it spreads. A character of the path stands for a byte.
    directories: Vec<(String, ZoneId, bool, bool)>,
}

impl Record<'_> {
    fn key(&self) -> Vec<u8> {
        format!("trusted.farshore.placement.{}", &blake3::hash(self.name.as_bytes()).to_hex()[..16]).into_bytes()
    }

    /// Puts what a killed restore has recorded in the place of what it has left. Pins that were added since stay. Returns whether the
    /// attribute exists.
    pub async fn recall(&self, placement: &mut Placement) -> Result<bool, FsError> {
        let Some(value) = self.client.xattr(&self.client.getattr(self.parent).await?, &self.key()).await? else {
            return Ok(false);
        };
        let Some(value) = serde_json::from_slice::<Value>(&value).ok().filter(|it| it.parent == self.parent) else {
            return Ok(true);
        };
        let (tree, Placement { zones, pinned, spreading }) = (self.tree.as_bytes(), placement);
        zones.retain(|path, _| !value.is_whole || pinned.contains(path) || !is_at_or_below(path, tree));
        for (rest, zone, is_pinned, spreads) in value.directories {
            let path = Vec::from_iter(tree.iter().copied().chain(rest.chars().map(|byte| byte as u8)));
            // A client with a token can write the attribute.
            let is_inside = is_at_or_below(&path, tree) && path.split(|byte| *byte == b'/').all(|name| name != b"..");
            if is_inside && zone.0 < self.client.zone_count() {
                pinned.extend(is_pinned.then(|| path.clone()));
                spreading.extend(spreads.then(|| path.clone()));
                zones.insert(path, zone);
            }
        }
        Ok(true)
    }

    /// Returns `false` if the parent does not take the attribute.
    pub async fn write(&self, placement: &Placement) -> Result<bool, FsError> {
        let ruled = &placement.pinned | &placement.spreading;
        let all = &ruled | &BTreeSet::from_iter(placement.zones.keys().cloned().chain([self.tree.into()]));
        let values = [(true, &all), (false, &ruled)].into_iter().map(|(is_whole, paths)| {
            let directories = below(paths, self.tree).map(|path| {
                let rest = path[self.tree.len()..].iter().copied().map(char::from).collect();
                (rest, placement.zone_of(path), placement.pinned.contains(path), placement.spreading.contains(path))
            });
            let value = Value { parent: self.parent, is_whole, directories: directories.collect() };
            serde_json::to_vec(&value).expect("numbers and texts can be written as JSON")
        });
        let Some(value) = { values }.find(|value| value.len() <= MAX_XATTR_VALUE) else { return Ok(false) };
        match self.client.set_xattr(self.parent, &self.key(), &value, XattrMode::Set).await {
            Err(error) if error.is_general() => Err(error),
            set => Ok(set.is_ok()),
        }
    }

    pub async fn remove(&self) -> Result<(), FsError> {
        self.client.remove_xattr(self.parent, &self.key()).await.map(drop)
    }
}
