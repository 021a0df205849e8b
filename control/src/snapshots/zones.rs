//! What replacing a tree needs in a volume with several zones.

use crate::anchors::Anchor;
use crate::zones::StayedDirectory;
use crate::zones::moves::Moving;
use crate::{Deployment, Error, volume_error};
use farshore_client::Volume;
use farshore_client::paths::Walk;
use farshore_types::Ino;
use farshore_types::name::{is_at_or_below, printable};
use farshore_types::zone::ZoneId;
use std::collections::{BTreeMap, BTreeSet};

/// How an operator has placed a directory.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rule {
    Pin(u16),
    Spread,
}

/// The rules at and below a path, the higher directories first.
pub(super) async fn rules_below(deployment: &Deployment, client: &Volume, path: &str) -> Result<BTreeSet<(String, Rule)>, Error> {
    let mut rules = BTreeSet::new();
    for line in if client.zone_count() > 1 { deployment.list_zones(None).await?.zones } else { Vec::new() } {
        if line.more_pinned + line.more_spreading > 0 {
            deployment
                .context
                .note(&format!("zone {} has too many pins or spreading directories to restore them all", line.zone));
        }
        rules.extend(line.pinned.into_iter().map(|directory| (directory, Rule::Pin(line.zone))));
        rules.extend(line.spreading.into_iter().map(|directory| (directory, Rule::Spread)));
    }
    rules.retain(|(directory, _)| is_at_or_below(directory.as_bytes(), path.as_bytes()));
    Ok(rules)
}

/// Gives the rules to the directories that have their paths now.
pub(super) async fn apply_rules(deployment: &Deployment, client: &Volume, rules: BTreeSet<(String, Rule)>) -> Result<(), Error> {
    for (path, rule) in rules {
        let Some(ino) = directory_at(client, &path).await? else { continue };
        let failed = |error| volume_error(&path, &error);
        match rule {
            Rule::Spread => client.set_spread(ino, true).await.map(drop).map_err(failed)?,
            Rule::Pin(zone) => {
                // The answer also tells the client where the directory lies.
                client.set_pinned(ino, true).await.map_err(failed)?;
                if client.zone_of(ino) != zone {
                    deployment.move_tree(None, path.as_bytes(), zone, true).await?;
                }
            }
        }
    }
    Ok(())
}

async fn directory_at(client: &Volume, path: &str) -> Result<Option<Ino>, Error> {
    match client.walk(Ino::ROOT, path.as_bytes(), Walk::default()).await.directory() {
        Err(error) if error.is_general() => Err(volume_error(path, &error)),
        found => Ok(found.ok()),
    }
}

/// Brings the tree of each anchor at or below `path` into one zone with its copy, because no rename takes a junction past an anchor (law 43).
pub(super) async fn gather_anchors(
    deployment: &Deployment,
    client: &Volume,
    anchors: &[Anchor],
    (path, copy): (&str, &str),
) -> Result<(), Error> {
    let mut inside = BTreeMap::new();
    for Anchor { ino, .. } in anchors.iter().take_while(|_| client.zone_count() > 1) {
        let found = client
            .path_of(*ino)
            .await
            .or_else(|error| if error.is_gone() { Ok(None) } else { Err(volume_error(path, &error)) })?;
        inside.extend(found.map(|found| (found + "/", *ino)).filter(|(found, _)| found.starts_with(&format!("{path}/"))));
    }
    while let Some((highest, ino)) = inside.pop_first() {
        inside.retain(|other, _| !other.starts_with(&highest));
        let Some(twin) = directory_at(client, &highest.replacen(path, copy, 1)).await? else { continue };
        let (zones, zone) = (deployment.zones().await?, ZoneId(client.zone_of(ino)));
        for directory in [ino, twin] {
            let moved = deployment.move_directory(&zones, (directory, zone), Moving { pins: false, waits: true }).await?;
            if let Some(StayedDirectory { path: stayed, reason, .. }) = moved.stayed.first() {
                let what = format!(
                    "{highest} has a token or a quota, so it is replaced in one zone, but {stayed} cannot move there: {reason}"
                );
                let fix = format!(
                    "restore the directories below it one by one, or take the files from the restored copy {copy}, and remove that"
                );
                return Err(Error::refused(printable(&what), printable(&fix)));
            }
        }
    }
    Ok(())
}
