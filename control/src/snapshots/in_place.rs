//! Exchanges a tree with its restored copy, so that its directories keep their tokens and quotas.
//!
//! An [anchor](crate::anchors) stays where it is, with the directories above it, and exchanges its entries and its attributes with its copy.
//! Mounts that are confined to it go on. A tree without anchors takes one rename.

use super::attributes::{Pair, describe, exchange_attributes, narrow, reopen, settle};
use super::renames::{AT_ONCE, Rename, make_all};
use super::unfinished::Unfinished;
use crate::anchors::Anchor;
use crate::{Deployment, Error, volume_error};
use farshore_client::paths::Walk;
use farshore_client::{FsError, Volume};
use farshore_types::name::{is_at_or_below, quoted};
use farshore_types::{Attr, ErrorKind, Ino, InodeFlags, NodeKind, RenameMode};
use futures::future::join_all;
use futures::{StreamExt, TryStreamExt};
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// The directories with a token that have come to the place of another directory of the snapshot. They must not get that one's entries,
/// which their tokens never reached (law 36). `source` is the snapshot's tree, which is restored at `path`.
pub(super) async fn strangers(client: &Volume, anchors: &[Anchor], source: Ino, path: &str) -> Result<BTreeSet<Ino>, FsError> {
    let mut found = BTreeSet::new();
    let tokens = Vec::from_iter(anchors.iter().filter_map(|anchor| Some((anchor.ino, anchor.first_path.as_deref()?))));
    for batch in tokens.chunks(AT_ONCE) {
        let looks: Vec<_> = batch.iter().map(|token| is_stranger(client, *token, source, path)).collect();
        for ((ino, _), is_stranger) in batch.iter().zip(join_all(looks).await) {
            match is_stranger {
                Err(error) if error.is_gone() || error.is(ErrorKind::NotDirectory) => {}
                is_stranger => found.extend(is_stranger?.then_some(*ino)),
            }
        }
    }
    Ok(found)
}

/// A directory is in its own place if its token was made for that path, or if the snapshot's directory there has its time of birth.
async fn is_stranger(client: &Volume, (ino, first_path): (Ino, &str), source: Ino, path: &str) -> Result<bool, FsError> {
    let Some(now) = client.path_of(ino).await? else { return Ok(false) };
    if now == first_path || !is_at_or_below(now.as_bytes(), path.as_bytes()) {
        return Ok(false);
    }
    let trail = client.walk(source, &now.as_bytes()[path.len()..], Walk::default()).await;
    let there = trail.end()?.map_or(source, |attr| attr.ino);
    let (there, born) = (client.getattr(there).await?, client.getattr(ino).await?.btime);
    Ok(born.is_none() || born != there.btime)
}

/// Exchanges the entries `name` and `copy` of a directory.
pub(super) async fn exchange(
    deployment: &Deployment,
    client: &Volume,
    (anchors, strangers): (&[Anchor], &BTreeSet<Ino>),
    parent: Ino,
    name: &str,
    copy: &str,
) -> Result<(), Unfinished> {
    let staying = &with_ancestors(client, &Vec::from_iter(anchors.iter().map(|anchor| anchor.ino))).await? - strangers;
    let (present, restored) = (client.lookup(parent, name.as_bytes()).await?, client.lookup(parent, copy.as_bytes()).await?);
    let stays = |present: &Attr, restored: &Attr| staying.contains(&present.ino) && restored.kind == NodeKind::Directory;
    if !stays(&present, &restored) {
        // Both names stay in their directory, so no quota can refuse this.
        return Ok(client.rename(parent, copy.as_bytes(), parent, name.as_bytes(), RenameMode::Exchange).await?);
    }
    let limits = BTreeMap::from_iter(anchors.iter().filter_map(|anchor| Some((anchor.ino, anchor.limit?))));
    let (mut open, mut pairs, mut too_large) = (vec![(present, restored)], vec![], vec![]);
    let mut protected = BTreeMap::new();
    while let Some((present, restored)) = open.pop() {
        let (here, there) = (present.ino, restored.ino);
        // A directory that is above its quota would not take back the names that have left it.
        if let Some(limit) = limits.get(&here)
            && let Some(needed) = client.usage(there).await?.tree.filter(|tree| !limit.covers(*tree))
        {
            too_large.push((here, needed));
        }
        let (owns, mut others) = (entries(client, here).await?, entries(client, there).await?);
        let flags =
            owns.values().chain(others.values()).chain([&present, &restored]).map(|attr| (attr.ino, attr.flags.protections()));
        protected.extend(flags.filter(|(_, flags)| !flags.is_empty()));
        open.extend(
            owns.into_iter().filter_map(|(name, own)| others.remove(&name).filter(|it| stays(&own, it)).map(|it| (own, it))),
        );
        pairs.push((describe(client, present).await?, describe(client, restored).await?));
    }
    if !too_large.is_empty() {
        return Err(Unfinished::TooLarge(too_large));
    }
    let (mut twins, mut narrowed) = (BTreeMap::new(), BTreeMap::new());
    let outcome = async {
        // No immutable or append-only inode can be renamed.
        for ino in protected.keys() {
            client.set_flags(*ino, InodeFlags::default()).await?;
        }
        narrow(client, &pairs, &mut narrowed).await?;
        // Programs have had time to change the entries, so these are listed again.
        let renamed = make_all(client, plan_renames(client, &pairs).await?).await;
        settle(&pairs).await;
        renamed?;
        for (present, restored) in pairs.iter().rev() {
            exchange_attributes(client, present, restored).await.map_err(Unfinished::Mixed)?;
            twins.extend([(present.0.ino, restored.0.ino), (restored.0.ino, present.0.ino)]);
        }
        Ok(())
    };
    let mut outcome = outcome.await;
    if let Err(Unfinished::Failed(_) | Unfinished::Undone(_)) = outcome {
        reopen(deployment, client, narrowed).await;
    }
    for (ino, flags) in protected {
        let set = client.set_flags(twins.get(&ino).copied().unwrap_or(ino), flags).await;
        outcome = outcome.and(set.map(drop).map_err(Unfinished::Mixed));
    }
    outcome
}

/// The renames that exchange all entries of these directories, except for the directories themselves.
async fn plan_renames(client: &Volume, pairs: &[Pair]) -> Result<Vec<Rename>, FsError> {
    let staying = BTreeSet::from_iter(pairs.iter().map(|((present, _), (restored, _))| (present.ino, restored.ino)));
    let (mut leaving, mut exchanged, mut coming, mut in_place) = (vec![], vec![], vec![], 0);
    for &(here, there) in &staying {
        let mut others = entries(client, there).await?;
        for (name, own) in entries(client, here).await? {
            match others.remove(&name) {
                Some(other) if staying.contains(&(own.ino, other.ino)) => in_place += 1,
                Some(_) => exchanged.push(Rename::between(here, there, name, RenameMode::Exchange)),
                None => leaving.push(Rename::between(here, there, name, RenameMode::NoReplace)),
            }
        }
        coming.extend(others.into_keys().map(|name| Rename::between(there, here, name, RenameMode::NoReplace)));
    }
    // Each pair but the top one lies in another. If it has lost its name there, its directories would change places as well as entries.
    if in_place + 1 != pairs.len() {
        return Err(FsError::refused(ErrorKind::NotFound, "a directory that was to stay in place"));
    }
    // What frees room in a quota comes first.
    Ok([leaving, exchanged, coming].into_iter().flatten().collect())
}

/// Says which tokens and quotas had their directories at or below `path`, and do not reach the tree `top` that is there now.
/// `replaced` is the tree that was there before, with its present path.
pub(super) async fn note_detached(
    deployment: &Deployment,
    client: &Volume,
    anchors: &[Anchor],
    (path, top): (&str, Ino),
    replaced: Option<(&str, Ino)>,
) -> Result<(), Error> {
    let failed = |error: FsError| volume_error(path, &error);
    // A quota has no path, so the trash must say where its directory was.
    let (quotas, mut removed) = (Vec::from_iter(anchors.iter().filter(|anchor| anchor.first_path.is_none())), HashMap::new());
    for batch in quotas.chunks(AT_ONCE) {
        if join_all(batch.iter().map(|quota| is_in_trash(client, quota.ino)).collect::<Vec<_>>()).await.contains(&true) {
            removed = deployment.removed_directories(path).await?;
            break;
        }
    }
    for Anchor { ino, what, first_path, .. } in anchors {
        let former = match first_path {
            Some(first) => Some(first.as_bytes()).filter(|first| is_at_or_below(first, path.as_bytes())),
            None => removed.get(ino).map(Vec::as_slice),
        };
        if let Some(former) = former
            && !with_ancestors(client, &[*ino]).await.map_err(failed)?.contains(&top)
        {
            deployment.context.note(&format!(
                "{what} of {} stays with the directory that was removed or moved from there; make a new one for the restored tree",
                quoted(former)
            ));
        } else if let Some((aside, old)) = replaced
            && with_ancestors(client, &[*ino]).await.map_err(failed)?.contains(&old)
        {
            let now = match client.path_of(*ino).await {
                Ok(Some(now)) => quoted(now.as_bytes()),
                _ => format!("a directory in {}", quoted(aside.as_bytes())),
            };
            deployment
                .context
                .note(&format!("{what} of {now} stays with that directory, which the snapshot does not have at that place"));
        }
    }
    Ok(())
}

async fn is_in_trash(client: &Volume, directory: Ino) -> bool {
    let bin = async { client.getattr(client.parent(directory).await?).await };
    bin.await.is_ok_and(|attr| attr.flags.has_any(InodeFlags::TRASH))
}

async fn with_ancestors(client: &Volume, anchors: &[Ino]) -> Result<BTreeSet<Ino>, FsError> {
    let (mut all, mut open) = (BTreeSet::from([Ino::ROOT]), anchors.to_vec());
    loop {
        open.retain(|ino| all.insert(*ino));
        if open.is_empty() {
            return Ok(all);
        }
        for batch in std::mem::take(&mut open).chunks(AT_ONCE) {
            for parent in join_all(batch.iter().map(|ino| client.parent(*ino)).collect::<Vec<_>>()).await {
                match parent {
                    Err(error) if error.is_gone() => {}
                    parent => open.push(parent?),
                }
            }
        }
    }
}

async fn entries(client: &Volume, directory: Ino) -> Result<BTreeMap<Vec<u8>, Attr>, FsError> {
    Volume::entries(client, directory, None).map_ok(|entry| (entry.name, entry.attr)).boxed().try_collect().await
}
