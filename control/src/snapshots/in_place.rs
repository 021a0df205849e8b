//! Replaces a tree with its restored copy, so that its directories keep their tokens and quotas.
//!
//! An [anchor](crate::anchors) stays where it is, with the directories above it, and mounts that are confined to it go on. A tree without
//! anchors takes one rename. Otherwise there are three stages:
//!
//! 1. The former entries leave for a [new tree](super::aside), which then takes the attributes and the flags of the directories that stay.
//! 2. One rename exchanges the names of that tree and of the copy. From then on the former tree is set aside, and whole.
//! 3. The directories that stay get the attributes of their copies, and then their entries.
//!
//! So no directory ever has entries of both trees (law 36), and a kill loses nothing. After one in the first stage, the next restore
//! [takes that stage back](clear_away). After a later one, it [seals](Seal) the former tree, and only files of the snapshot are missing.

use super::aside::{Aside, Seal, discard, make_closed, unmark, work_name};
use super::attributes::{Described, close, describe, imitate, switch};
use super::renames::{AT_ONCE, Mover, Protections, clear_flags, entries, protections, set_flags, with_suffix};
use super::unfinished::Unfinished;
use crate::anchors::Anchor;
use crate::quotas::{Summary, summary};
use crate::{Deployment, Error, volume_error};
use farshore_client::internal::paths::Walk;
use farshore_client::{FsError, Volume};
use farshore_types::name::{is_at_or_below, quoted};
use farshore_types::quota::Amount;
use farshore_types::{Attr, ErrorKind, Ino, InodeFlags, NodeKind, RenameMode};
use futures::future::join_all;
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// A directory that stays in place.
struct Staying {
    present: Attr,
    copy: Described,
    /// The position of its parent among those that stay, which is before its own; `None` for the top.
    above: Option<usize>,
    name: Vec<u8>,
}

/// A tree and its restored copy, which are entries of one directory.
pub(super) struct Trees<'a> {
    pub client: &'a Volume,
    pub parent: Ino,
    pub name: &'a str,
    pub path: &'a str,
    pub copy: &'a str,
    /// The tree in the snapshot.
    pub source: Ino,
}

impl Trees<'_> {
    /// Puts the copy's files at the tree's name, and the tree's files at the copy's name.
    pub async fn exchange(&self, deployment: &Deployment, anchors: &[Anchor]) -> Result<(), Unfinished> {
        let client = self.client;
        let all = self.plan(anchors, client.lookup(self.parent, self.copy.as_bytes()).await?).await?;
        let Some(top) = all.first() else { return Ok(self.exchange_copy_with(self.name.as_bytes()).await?) };
        if !client.getattr(self.parent).await?.flags.protections().is_empty() {
            return Err(FsError::refused(ErrorKind::Protected, self.path).into());
        }
        for Staying { copy, .. } in &all {
            close(client, copy.0.ino).await?;
        }
        let (destination, name) = (top.present.ino, work_name(top.present.ino));
        let aside = Aside { parent: self.parent, destination, top: make_closed(client, self.parent, &name, destination).await? };
        let staying = &BTreeSet::from_iter(all.iter().flat_map(|it| [it.present.ino, it.copy.0.ino]));
        let mover = Mover { client, staying, record: None };
        let (former, seal) = match set_aside(Mover { record: Some(&aside), ..mover }, &aside, &all).await {
            Ok(done) => done,
            Err(error) => return Err(taken_back(aside.take_back(client, staying).await, error, Unfinished::Failed)),
        };
        if let Err(error) = self.exchange_copy_with(&name).await {
            let undone = async {
                // The outcome of the exchange may be unknown.
                let is_unchanged = client.lookup_current(self.parent, &name).await?.ino == aside.top;
                if is_unchanged { aside.take_back(client, staying).await } else { Err(error.clone()) }
            };
            return Err(taken_back(undone.await, error, Unfinished::Failed));
        }
        if let Err(error) = fill(mover, seal, &all).await {
            return Err(taken_back(self.undo(mover, &aside, &all, &former).await, error, Unfinished::Undone));
        }
        for Staying { copy, above, name: own, .. } in all.iter().rev() {
            let (parent, own) = above.map_or((self.parent, &name), |above| (all[above].copy.0.ino, own));
            if let Err(error) = discard(client, parent, own, copy.0.ino).await {
                let (name, path) = (quoted(&name), quoted(self.path.as_bytes()));
                deployment.context.note(&format!("the directory {name} beside {path} is left over, and can be removed: {error}"));
                break;
            }
        }
        Ok(())
    }

    /// Both names stay in their directory, so no quota can refuse this.
    async fn exchange_copy_with(&self, name: &[u8]) -> Result<(), FsError> {
        self.client.rename(self.parent, self.copy.as_bytes(), self.parent, name, RenameMode::Exchange).await
    }

    /// The directories that would stay in place. It needs no copy, and changes nothing.
    pub async fn preview(&self, anchors: &[Anchor]) -> Result<BTreeSet<Ino>, Unfinished> {
        let all = self.plan(anchors, self.client.getattr(self.source).await?).await?;
        if !self.client.getattr(self.parent).await?.flags.protections().is_empty() {
            return Err(FsError::refused(ErrorKind::Protected, self.path).into());
        }
        Ok(all.into_iter().map(|staying| staying.present.ino).collect())
    }

    /// Finds the directories that stay in place if the tree gets the entries of `copy`, from the top down. Changes nothing.
    async fn plan(&self, anchors: &[Anchor], copy: Attr) -> Result<Vec<Staying>, Unfinished> {
        let (client, mut all, mut too_large) = (self.client, Vec::new(), Vec::new());
        let candidates = with_ancestors(client, &Vec::from_iter(anchors.iter().map(|anchor| anchor.ino))).await?;
        let mut by_directory = BTreeMap::<Ino, Vec<&Anchor>>::new();
        anchors.iter().for_each(|anchor| by_directory.entry(anchor.ino).or_default().push(anchor));
        let top = client.lookup(self.parent, self.name.as_bytes()).await?;
        // Each has its copy, its name, and its path below the top.
        let mut open = vec![(top, None, (copy, self.copy.as_bytes().to_vec()), Vec::new())];
        while let Some((present, above, (copy, name), below)) = open.pop() {
            let own = by_directory.get(&present.ino).map_or(&[][..], Vec::as_slice);
            let may_stay = candidates.contains(&present.ino) && copy.kind == NodeKind::Directory;
            if !may_stay || self.is_stranger(&present, own, &below).await? {
                continue;
            }
            // A directory that is above its quota would not take back the names that have left it.
            if let Some(limit) = own.iter().find_map(|anchor| anchor.limit) {
                let needed = summary(client, &copy).await.map(|Summary { bytes, inodes, .. }| Amount { bytes, inodes })?;
                too_large.extend((!limit.covers(needed)).then_some((present.ino, needed)));
            }
            for entry in entries(client, present.ino).await?.into_iter().filter(|entry| candidates.contains(&entry.attr.ino)) {
                let below = [&below, &b"/"[..], &entry.name].concat();
                match client.lookup(copy.ino, &entry.name).await {
                    Err(error) if error.is(ErrorKind::NotFound) => {}
                    copy => open.push((entry.attr, Some(all.len()), (copy?, entry.name), below)),
                }
            }
            all.push(Staying { present, copy: describe(client, copy.ino).await?, above, name });
        }
        if too_large.is_empty() { Ok(all) } else { Err(Unfinished::TooLarge(too_large)) }
    }

    /// Whether a directory with a token has come to the place of another directory of the snapshot. It must not get that one's entries, which
    /// the token never reached (law 36). It is in its own place if its tokens were made for that path, or if the snapshot's directory there
    /// has its time of birth.
    async fn is_stranger(&self, present: &Attr, anchors: &[&Anchor], below: &[u8]) -> Result<bool, FsError> {
        let path = [self.path.as_bytes(), below].concat();
        if anchors.iter().filter_map(|anchor| anchor.first_path.as_ref()).all(|first| first.as_bytes() == path) {
            return Ok(false);
        }
        let there = self.client.walk(self.source, below, Walk::default()).await.directory()?;
        let (there, born) = (self.client.getattr(there).await?, self.client.getattr(present.ino).await?.btime);
        Ok(born.is_none() || born != there.btime)
    }

    /// Takes all three stages back.
    async fn undo(&self, mover: Mover<'_>, aside: &Aside, all: &[Staying], former: &[Described]) -> Result<(), FsError> {
        let client = self.client;
        for Staying { present, copy, .. } in all {
            mover.move_entries(present.ino, copy.0.ino).await?;
        }
        switch(client, &Vec::from_iter(former.iter().map(|described| (described.0.ino, described)))).await?;
        client.set_flags(aside.top, InodeFlags::NONE).await?;
        aside.mark(client, protections(former.iter().map(|(attr, _)| attr))).await?;
        self.exchange_copy_with(&work_name(aside.destination)).await?;
        aside.take_back(client, mover.staying).await
    }
}

/// The first stage. Returns the directories that stay, as they were.
async fn set_aside(mover: Mover<'_>, aside: &Aside, all: &[Staying]) -> Result<(Vec<Described>, Seal), FsError> {
    let (client, mut made, mut former) = (mover.client, Vec::<Ino>::new(), Vec::new());
    aside.mark(client, Vec::new()).await?;
    for Staying { present, above, name, .. } in all {
        made.push(match above {
            Some(above) => make_closed(client, made[*above], name, present.ino).await?,
            None => aside.top,
        });
    }
    for (Staying { present, .. }, made) in all.iter().zip(&made) {
        mover.move_entries(present.ino, *made).await?;
    }
    // The top opens last. An owner may have closed its directory meanwhile, so only the times are those from before.
    for (Staying { present, above, .. }, made) in all.iter().zip(made).rev() {
        let (attr, xattrs) = describe(client, present.ino).await?;
        let described = (Attr { atime: present.atime, mtime: present.mtime, ..attr }, xattrs);
        imitate(client, made, &described).await?;
        // The top must still be renamed.
        if above.is_some() {
            set_flags(client, flags_for(made, &described.0)).await?;
        }
        former.push(described);
    }
    let (top, _) = former.last().expect("the top stays in place");
    let seal = Seal { destination: aside.destination, top: aside.top, flags: top.flags.protections() };
    seal.record(client, all[0].copy.0.ino).await?;
    // The flags go before the exchange. Otherwise a repeated restore would take them for those of the restored tree.
    let protected = protections(former.iter().map(|(attr, _)| attr));
    aside.mark(client, protected.clone()).await?;
    clear_flags(client, &protected).await?;
    Ok((former, seal))
}

/// The flags of another inode, for `ino`.
fn flags_for(ino: Ino, other: &Attr) -> Protections {
    protections([&Attr { ino, ..other.clone() }])
}

/// The third stage.
async fn fill(mover: Mover<'_>, seal: Seal, all: &[Staying]) -> Result<(), FsError> {
    let client = mover.client;
    seal.apply(client).await?;
    switch(client, &Vec::from_iter(all.iter().map(|it| (it.present.ino, &it.copy)))).await?;
    for Staying { present, copy, .. } in all {
        mover.move_entries(copy.0.ino, present.ino).await?;
        // The renames have changed its times.
        switch(client, &[(present.ino, copy)]).await?;
    }
    Ok(())
}

/// What a failure has left, after an attempt to take all back.
fn taken_back(undone: Result<(), FsError>, error: FsError, as_before: fn(FsError) -> Unfinished) -> Unfinished {
    if undone.is_ok() { as_before(error) } else { Unfinished::Incomplete(error) }
}

/// Deals with what an earlier restore of the entry `name` has left when it was killed.
pub(super) async fn clear_away(
    deployment: &Deployment,
    client: &Volume,
    parent: Ino,
    name: &str,
    path: &str,
) -> Result<(), Error> {
    let failed = |error: FsError| volume_error(&format!("the unfinished restore of {path}"), &error);
    let destination = client.lookup(parent, name.as_bytes()).await.map_err(|error| volume_error(path, &error))?.ino;
    let aside = match client.lookup(parent, &work_name(destination)).await {
        Err(error) if error.is(ErrorKind::NotFound) => return Ok(()),
        found => Aside { parent, destination, top: found.map_err(failed)?.ino },
    };
    if aside.recorded(client).await.map_err(failed)?.is_some() {
        let anchors = Vec::from_iter(deployment.anchors().await?.iter().map(|anchor| anchor.ino));
        return aside.take_back(client, &with_ancestors(client, &anchors).await.map_err(failed)?).await.map_err(failed);
    }
    seal_former(client, &aside).await.map_err(failed)?;
    let left = with_suffix(name.as_bytes(), "unfinished");
    client.rename(parent, &work_name(destination), parent, &left, RenameMode::NoReplace).await.map_err(failed)?;
    let (left, path) = (quoted(&left), quoted(path.as_bytes()));
    deployment
        .context
        .note(&format!("an earlier restore has left a part of its copy, which is now {left} beside {path}; remove it"));
    Ok(())
}

/// Finishes the former tree of a restore that was killed after its exchange. The restored copy then has the name of the `unfinished` tree.
async fn seal_former(client: &Volume, unfinished: &Aside) -> Result<(), FsError> {
    let Some(seal) = Seal::recorded(client, unfinished.top).await? else { return Ok(()) };
    // A client with a token can write a mark, so it counts only for a directory beside the destination.
    match client.parent(seal.top).await {
        Ok(parent) if parent == unfinished.parent && seal.destination == unfinished.destination => seal.apply(client).await?,
        Err(error) if error.is_general() => return Err(error),
        _ => {}
    }
    unmark(client, unfinished.top).await
}

/// Says which tokens and quotas had their directories at or below `path`, and do not reach the restored tree. Those that do are
/// at or below `restored`, or would be `staying`. `replaced` is the tree that was there before, with its present path.
pub(super) async fn note_detached(
    deployment: &Deployment,
    client: &Volume,
    anchors: &[Anchor],
    (path, restored, staying): (&str, Option<Ino>, &BTreeSet<Ino>),
    replaced: Option<(&str, Ino)>,
) -> Result<(), Error> {
    let failed = |error: FsError| volume_error(path, &error);
    // A quota has no path, so the trash must say where its directory was.
    let (quotas, mut removed) = (Vec::from_iter(anchors.iter().filter(|anchor| anchor.first_path.is_none())), HashMap::new());
    for batch in quotas.chunks(AT_ONCE) {
        let looks = join_all(batch.iter().map(|quota| is_in_trash(client, quota.ino)).collect::<Vec<_>>()).await;
        if looks.into_iter().collect::<Result<Vec<bool>, _>>().map_err(failed)?.contains(&true) {
            removed = deployment.removed_directories(path).await?;
            break;
        }
    }
    for Anchor { ino, what, first_path, .. } in anchors.iter().filter(|anchor| !staying.contains(&anchor.ino)) {
        let former = match first_path {
            Some(first) => Some(first.as_bytes()).filter(|first| is_at_or_below(first, path.as_bytes())),
            None => removed.get(ino).map(Vec::as_slice),
        };
        if let Some(former) = former
            && with_ancestors(client, &[*ino]).await.map_err(failed)?.iter().all(|above| Some(*above) != restored)
        {
            deployment.context.note(&format!(
                "{what} of {} stays with the directory that was removed or moved from there; make a new one for the restored tree",
                quoted(former)
            ));
        } else if let Some((aside, old)) = replaced
            && with_ancestors(client, &[*ino]).await.map_err(failed)?.contains(&old)
        {
            let now = match client.path_of(*ino).await.map_err(failed)? {
                Some(now) => quoted(now.as_bytes()),
                None => format!("a directory in {}", quoted(aside.as_bytes())),
            };
            deployment
                .context
                .note(&format!("{what} of {now} stays with that directory, which the snapshot does not have at that place"));
        }
    }
    Ok(())
}

async fn is_in_trash(client: &Volume, directory: Ino) -> Result<bool, FsError> {
    let bin = async { client.getattr(client.parent(directory).await?).await };
    match bin.await {
        Err(error) if error.is_gone() => Ok(false),
        bin => Ok(bin?.flags.has_any(InodeFlags::TRASH)),
    }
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
