//! Exchanges a tree with its restored copy, so that its directories keep their tokens and quotas.
//!
//! An [anchor](crate::anchors) stays where it is, with the directories above it, and exchanges its entries and its attributes with its copy.
//! Mounts that are confined to it go on. A tree without anchors takes one rename.

use super::interruption::not_replaced;
use crate::anchors::Anchor;
use crate::volume_error::quota_refusal;
use crate::{Deployment, Error, volume_error};
use farshore_client::paths::Walk;
use farshore_client::{FsError, FsErrorKind, SetAttr, Volume};
use farshore_types::name::{is_at_or_below, printable, quoted};
use farshore_types::{Attr, ErrorKind, Ino, InodeFlags, NodeKind, RenameMode, TimeChange, Xattr};
use futures::future::join_all;
use futures::{StreamExt, TryStreamExt};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

/// Requests that are under way at once.
const AT_ONCE: usize = 256;

/// A name that goes from one directory to another.
struct Move {
    from: Ino,
    to: Ino,
    name: Vec<u8>,
    mode: RenameMode,
}

/// A directory with its extended attributes.
type Described = (Attr, Arc<[Xattr]>);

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

/// How far an exchange has come that did not succeed.
pub(super) enum Unfinished {
    /// The restored files do not fit the quota of this directory, so no name was moved.
    TooLarge(Ino),
    /// A reading has failed, or the only rename.
    Failed(FsError),
    /// Names were moved, and have gone back. They may have taken along what programs wrote meanwhile.
    Undone(FsError),
    /// The copy has some or all of the present files.
    Mixed(FsError),
}

impl From<FsError> for Unfinished {
    fn from(error: FsError) -> Unfinished {
        Unfinished::Failed(error)
    }
}

impl Unfinished {
    /// `paths` are those of the tree and of its copy.
    pub async fn explain(self, client: &Volume, paths @ (path, copy): (&str, &str)) -> Error {
        let cause = |error: &FsError| quota_refusal(client, error).unwrap_or_else(|| error.to_string());
        let (what, fix) = match self {
            Unfinished::TooLarge(ino) => {
                let limited = client.path_of(ino).await.ok().flatten().unwrap_or_else(|| format!("directory {ino}"));
                return not_replaced(paths, &format!("the restored files do not fit the quota of {limited}"));
            }
            Unfinished::Failed(error) if error.is(ErrorKind::Protected) => {
                return not_replaced(paths, "it or its directory is immutable or append-only (see `lsattr`)");
            }
            Unfinished::Failed(error) => {
                return volume_error(&format!("the exchange of {path} and its restored copy {copy}"), &error);
            }
            Unfinished::Undone(error) => (
                format!("{path} is not replaced: {}", cause(&error)),
                format!("remove the restored copy {copy}, but first take from it what programs have just written into {path}"),
            ),
            Unfinished::Mixed(error) => (
                format!("{path} is mixed with its restored copy: {}", cause(&error)),
                format!("keep {copy}, which has files that were in {path}; remove the cause, and repeat the command"),
            ),
        };
        Error::failed(printable(&what), printable(&fix))
    }
}

/// Exchanges the entries `name` and `copy` of a directory.
pub(super) async fn exchange(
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
        return Ok(client.rename(parent, copy.as_bytes(), parent, name.as_bytes(), RenameMode::Exchange).await?);
    }
    let limits = BTreeMap::from_iter(anchors.iter().filter_map(|anchor| Some((anchor.ino, anchor.limit?))));
    let (mut open, mut pairs) = (vec![(present, restored)], vec![]);
    let (mut leaving, mut exchanged, mut coming, mut protected) = (vec![], vec![], vec![], BTreeMap::new());
    while let Some((present, restored)) = open.pop() {
        let (here, there) = (present.ino, restored.ino);
        // A directory that is above its quota would not take back the names that have left it.
        if let Some(limit) = limits.get(&here)
            && client.usage(there).await?.tree.is_some_and(|tree| tree.bytes > limit.bytes || tree.inodes > limit.inodes)
        {
            return Err(Unfinished::TooLarge(here));
        }
        let (owns, mut others) = (entries(client, here).await?, entries(client, there).await?);
        let flags =
            owns.values().chain(others.values()).chain([&present, &restored]).map(|attr| (attr.ino, attr.flags.protections()));
        protected.extend(flags.filter(|(_, flags)| !flags.is_empty()));
        for (name, own) in owns {
            match others.remove(&name) {
                Some(other) if stays(&own, &other) => open.push((own, other)),
                Some(_) => exchanged.push(Move { from: here, to: there, name, mode: RenameMode::Exchange }),
                None => leaving.push(Move { from: here, to: there, name, mode: RenameMode::NoReplace }),
            }
        }
        coming.extend(others.into_keys().map(|name| Move { from: there, to: here, name, mode: RenameMode::NoReplace }));
        pairs.push((describe(client, present).await?, describe(client, restored).await?));
    }
    // What frees room in a quota comes first.
    let moves = [leaving, exchanged, coming].into_iter().flatten().collect();
    let mut twins = BTreeMap::new();
    let outcome = async {
        // No immutable or append-only inode can be renamed.
        for ino in protected.keys() {
            client.set_flags(*ino, InodeFlags::default()).await?;
        }
        make_all(client, moves).await?;
        for (present, restored) in pairs.iter().rev() {
            take_attributes(client, present.0.ino, restored).await.map_err(Unfinished::Mixed)?;
            take_attributes(client, restored.0.ino, present).await.map_err(Unfinished::Mixed)?;
            twins.extend([(present.0.ino, restored.0.ino), (restored.0.ino, present.0.ino)]);
        }
        Ok(())
    };
    let mut outcome = outcome.await;
    for (ino, flags) in protected {
        let protected = client.set_flags(twins.get(&ino).copied().unwrap_or(ino), flags).await;
        outcome = outcome.and(protected.map(drop).map_err(Unfinished::Mixed));
    }
    outcome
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

async fn describe(client: &Volume, attr: Attr) -> Result<Described, FsError> {
    let xattrs = client.xattrs(&attr).await?;
    Ok((attr, xattrs))
}

async fn take_attributes(client: &Volume, ino: Ino, (attr, xattrs): &Described) -> Result<(), FsError> {
    let (atime, mtime) = (Some(TimeChange::At(attr.atime)), Some(TimeChange::At(attr.mtime)));
    let change = SetAttr { mode: Some(attr.mode), uid: Some(attr.uid), gid: Some(attr.gid), atime, mtime, size: None };
    client.replace_xattrs(&client.setattr(ino, change).await?, xattrs, |_| true).await
}

/// Makes the moves in their order. Those that a quota refuses are repeated as long as others free room.
async fn make_all(client: &Volume, mut moves: Vec<Move>) -> Result<(), Unfinished> {
    let (mut made, mut is_certain) = (vec![], true);
    while !moves.is_empty() {
        let (before, mut refusal) = (made.len(), None);
        let outcomes = make(client, &moves).await;
        for (step, outcome) in std::mem::take(&mut moves).into_iter().zip(outcomes) {
            match outcome {
                Ok(()) => made.push(step),
                Err(error) => {
                    is_certain &= matches!(error.kind, FsErrorKind::Refused(kind) if kind != ErrorKind::Io);
                    refusal = refusal.filter(|known: &FsError| !known.is(ErrorKind::QuotaExceeded)).or(Some(error));
                    moves.push(step);
                }
            }
        }
        if let Some(error) = refusal.filter(|error| !error.is(ErrorKind::QuotaExceeded) || made.len() == before) {
            let back: Vec<Move> = made.into_iter().rev().map(|step| Move { from: step.to, to: step.from, ..step }).collect();
            let is_undone = make(client, &back).await.iter().all(Result::is_ok) && is_certain;
            return Err(if is_undone { Unfinished::Undone(error) } else { Unfinished::Mixed(error) });
        }
    }
    Ok(())
}

async fn make(client: &Volume, moves: &[Move]) -> Vec<Result<(), FsError>> {
    let mut outcomes = Vec::with_capacity(moves.len());
    for batch in moves.chunks(AT_ONCE) {
        let renames: Vec<_> =
            batch.iter().map(|Move { from, to, name, mode }| client.rename(*from, name, *to, name, *mode)).collect();
        outcomes.extend(join_all(renames).await);
    }
    outcomes
}
