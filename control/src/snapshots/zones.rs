//! What replacing a tree needs in a volume with several zones.

use super::interruption::{Interruption, not_replaced};
use crate::anchors::Anchor;
use crate::zones::moves::Moving;
use crate::zones::paths::{PathNames, Primary, paths_in};
use crate::zones::{MoveState, StayedDirectory, trees};
use crate::{Deployment, Error, volume_error};
use farshore_client::Volume;
use farshore_client::paths::Walk;
use farshore_types::Ino;
use farshore_types::name::{is_at_or_below, printable, quoted};
use farshore_types::zone::ZoneId;
use farshore_wire::zone::PartPage;
use std::collections::{BTreeMap, BTreeSet};

/// How an operator has placed a directory.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rule {
    Pin(u16),
    Spread,
}

impl Rule {
    fn command(self) -> String {
        match self {
            Rule::Pin(zone) => format!("zone move --to {zone}"),
            Rule::Spread => "zone pin --spread".to_owned(),
        }
    }
}

/// How an operator sets the rules again, as further clauses of a sentence.
pub(super) fn repairs(rules: &BTreeSet<(Vec<u8>, Rule)>) -> String {
    Vec::from_iter(rules.iter().map(|(path, rule)| format!("; {} then needs `farshore {}`", quoted(path), rule.command())))
        .concat()
}

/// The rules at and below a path, the higher directories first.
pub(super) async fn rules_below(zones: &[Deployment], path: &str) -> Result<BTreeSet<(Vec<u8>, Rule)>, Error> {
    let (cluster, mut names, mut rules) = (Primary(zones), PathNames::asking(Primary(zones)), BTreeSet::new());
    for zone in zones.iter().map(Deployment::zone) {
        let PartPage { pinned, spreading, .. } = trees::parts(&cluster, zone).await?;
        for (inos, rule) in [(pinned, Rule::Pin(zone.0)), (spreading, Rule::Spread)] {
            let paths = paths_in(&cluster, zone, &inos).await?;
            names.learn_tops(zone, paths.values().map(Vec::as_slice).collect()).await;
            for within in paths.values() {
                rules.insert((names.of(zone, within).await, rule));
            }
        }
    }
    names.check()?;
    rules.retain(|(directory, _)| is_at_or_below(directory, path.as_bytes()));
    Ok(rules)
}

/// Gives the rules to the directories that have their paths now. The tree may be replaced by then, so a failure is only noted.
pub(super) async fn apply_rules(deployment: &Deployment, client: &Volume, rules: BTreeSet<(Vec<u8>, Rule)>) {
    let mut failure = None;
    for (path, rule) in rules {
        // Each further rule could wait for the same silent zone.
        if failure.is_none() {
            failure = apply_rule(deployment, client, &path, rule).await.err();
        }
        if let Some(error) = &failure {
            let command = rule.command();
            deployment.context.note(&format!(
                "{} is not placed as before: {}; run `farshore {command}` for it",
                quoted(&path),
                error.what
            ));
        }
    }
}

async fn apply_rule(deployment: &Deployment, client: &Volume, path: &[u8], rule: Rule) -> Result<(), Error> {
    let Some(ino) = directory_at(client, path).await? else { return Ok(()) };
    let failed = |error| volume_error(&quoted(path), &error);
    let Rule::Pin(zone) = rule else { return client.set_spread(ino, true).await.map(drop).map_err(failed) };
    // The answer also tells the client where the directory lies.
    client.set_pinned(ino, true).await.map_err(failed)?;
    if client.zone_of(ino) != zone {
        let moved = deployment.move_tree(None, path, zone, true).await?;
        if moved.state != MoveState::Done || !moved.stayed.is_empty() {
            moved.to_string().lines().for_each(|line| deployment.context.note(line));
        }
    }
    Ok(())
}

async fn directory_at(client: &Volume, path: &[u8]) -> Result<Option<Ino>, Error> {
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

/// Brings the tree of an anchor into one zone with its twin, because no rename takes a junction past an anchor (law 43). That is the anchor's
/// zone, or else that of a directory which cannot move.
pub(super) async fn gather(
    zones: &[Deployment],
    client: &Volume,
    (anchor, trees): (&str, [Ino; 2]),
    (path, copy): (&str, &str),
    interruption: &Interruption,
) -> Result<(), Error> {
    let attempt = |zone| gather_in(zones, ZoneId(zone), trees, (path, copy), interruption);
    let Some(first) = attempt(client.zone_of(trees[0])).await? else { return Ok(()) };
    let Some(second) = attempt(first.zone).await? else { return Ok(()) };
    let [first, second] = [first, second].map(|it| format!("{} cannot leave zone {}, because {}", it.path, it.zone, it.reason));
    let what = format!("{anchor} has a token or a quota, so it is replaced in one zone, but {first}, and {second}");
    let fix =
        format!("restore the directories below it one by one, or take the files from the restored copy {copy}, and remove that");
    Err(Error::refused(printable(&what), printable(&fix)))
}

/// Returns the first directory that has stayed in another zone.
async fn gather_in(
    zones: &[Deployment],
    zone: ZoneId,
    trees: [Ino; 2],
    paths: (&str, &str),
    interruption: &Interruption,
) -> Result<Option<StayedDirectory>, Error> {
    for directory in trees {
        interruption.check(paths)?;
        let moved = zones[0].move_directory(zones, (directory, zone), Moving { pins: false, waits: true }).await?;
        if moved.state == MoveState::Cancelled {
            return Err(not_replaced(paths, &format!("the move of {} was cancelled", moved.path)));
        }
        if let stayed @ Some(_) = moved.stayed.into_iter().next() {
            return Ok(stayed);
        }
    }
    Ok(None)
}
