//! Restores from the trash.
//!
//! A restore is a series of renames and links by an ordinary client. So it respects leases and quotas, is audited, and appears in a loss
//! manifest.

use super::earlier::{Cuts, Times};
use super::plan::{Removal, Selection};
use super::reader::TrashReader;
use super::{TrashFilter, TrashRestored};
use crate::progress::Unit;
use crate::{Deployment, Error, connect, volume_error};
use farshore_client::{FsError, Volume};
use farshore_macros::boxed;
use farshore_types::name::quoted;
use farshore_types::trash::{RemovedLink, TrashEntry, name_in_trash};
use farshore_types::{Attr, ErrorKind, Ino, InodeFlags, LogIndex, NodeKind, RenameMode};
use futures::future::join_all;
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// Most entries that one restore considers.
const RESTORED_MAX: usize = 4 << 20;
/// Requests that are under way at once.
const AT_ONCE: usize = 256;
/// Most failures that a restore names.
const FAILURES_SHOWN: usize = 100;
/// Stands for a version that cannot be compared with the others.
const INCOMPARABLE: LogIndex = LogIndex(u64::MAX);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Preview,
    Restore,
    RestoreAll,
}

/// What a restore may need.
#[derive(Default)]
struct Candidates {
    entries: Vec<TrashEntry>,
    links: Vec<RemovedLink>,
    /// Where those inodes of the links lie that are in the trash, under whichever name.
    linked: HashMap<Ino, TrashEntry>,
}

/// One request of a restore.
enum Step<'a> {
    /// Gives an inode of the trash the name of `to`.
    Rename {
        from: &'a TrashEntry,
        to: &'a TrashEntry,
    },
    Link(&'a TrashEntry),
}

impl Deployment {
    /// Moves the newest version of each selected path back into the directory that it was removed from, with the directories above it. A
    /// removed directory comes back as it was when its removal began, with its hard links. Replaces nothing. Repeating it goes on where an
    /// interrupted one has stopped.
    #[boxed]
    pub async fn restore_trash(&self, filter: &TrashFilter) -> Result<TrashRestored, Error> {
        self.restore_from_trash(filter, Mode::Restore).await
    }

    /// As [`Deployment::restore_trash`], but a removed directory also gets back what had been removed from it earlier.
    #[boxed]
    pub async fn restore_all_trash(&self, filter: &TrashFilter) -> Result<TrashRestored, Error> {
        self.restore_from_trash(filter, Mode::RestoreAll).await
    }

    /// Counts what [`Deployment::restore_trash`] would move, and what it could not because a name is taken. Changes nothing, and does
    /// not wait for the removals that clients with write-back keep back.
    #[boxed]
    pub async fn preview_trash_restore(&self, filter: &TrashFilter) -> Result<TrashRestored, Error> {
        self.restore_from_trash(filter, Mode::Preview).await
    }

    #[boxed]
    async fn restore_from_trash(&self, filter: &TrashFilter, mode: Mode) -> Result<TrashRestored, Error> {
        let (deployment, selection) = (self.for_volume(filter.volume.as_deref())?, Selection::of(filter)?);
        if mode != Mode::Preview {
            deployment.wait_for_journals(None, "the restore").await?;
        }
        let candidates = deployment.candidates(&selection).await?;
        let nothing = || {
            let what = format!("the trash has nothing to restore at {}", quoted(&filter.path));
            Error::refused(what, "`farshore trash list` shows what it has")
        };
        if candidates.entries.is_empty() && candidates.links.is_empty() {
            return Err(nothing());
        }
        let spec = deployment.volume(filter.volume.as_deref())?;
        let volume = connect::for_metadata(&deployment, spec).await?;
        let moved = self.bring_back(&volume, &selection, candidates, mode).await;
        let closed = volume.shutdown().await;
        let done = moved.and_then(|done| closed.map(|()| done)).map_err(|error| volume_error(&spec.name, &error))?;
        if done.restored + done.failed + done.earlier == 0 { Err(nothing()) } else { Ok(done) }
    }

    /// The former paths of the directories that were removed at or below a path.
    pub(crate) async fn removed_directories(&self, path: &str) -> Result<HashMap<Ino, Vec<u8>>, Error> {
        let selection = Selection::of(&TrashFilter { path: path.into(), ..TrashFilter::default() })?;
        let (zones, mut found) = (self.zones().await?, HashMap::new());
        let mut reader = TrashReader::new(&zones);
        reader.narrow(&zones, selection.path()).await?;
        for zone in &zones {
            let mut next = Some(selection.first());
            while let Some(from) = next {
                let page = reader.page(zone, from).await?;
                let directories =
                    page.entries.into_iter().filter(|entry| entry.kind == NodeKind::Directory && selection.has(entry));
                found.extend(directories.filter_map(|entry| Some((entry.ino, entry.path?))));
                next = page.next;
            }
        }
        Ok(found)
    }

    /// A directory is removed after its content, and a last name after the others, so nothing that is needed is older than the selection.
    async fn candidates(&self, selection: &Selection) -> Result<Candidates, Error> {
        let (zones, mut found) = (self.zones().await?, Candidates::default());
        let mut reader = TrashReader::new(&zones);
        for zone in &zones {
            found.add_links(&mut reader, zone, selection).await?;
        }
        // The inode of a link may have lost its last name anywhere.
        if found.links.is_empty() {
            reader.narrow(&zones, selection.path()).await?;
        }
        // A file may have moved after it lost a link, and lie in the trash of another zone.
        for zone in &zones {
            found.add_entries(&mut reader, zone, selection).await?;
        }
        Ok(found)
    }

    /// Fails at the first error that is not about one entry.
    async fn bring_back(
        &self,
        volume: &Volume,
        selection: &Selection,
        Candidates { entries, links, mut linked }: Candidates,
        mode: Mode,
    ) -> Result<TrashRestored, FsError> {
        let takes_earlier = mode == Mode::RestoreAll;
        let times = times_of(volume, &entries, &links).await?;
        let cuts = Cuts::of(&entries, &times);
        let is_earlier =
            |entry: &&TrashEntry| times.get(&entry.ino).is_some_and(|it| cuts.is_earlier(entry, it.changed, it.version));
        let earlier: BTreeSet<Ino> = entries.iter().filter(is_earlier).map(|entry| entry.ino).collect();
        let inodes = entries.into_iter().map(|entry| {
            let is_earlier = !takes_earlier && earlier.contains(&entry.ino);
            let index = times.get(&entry.ino).and_then(|times| times.index_of(&entry)).filter(|index| *index != INCOMPARABLE);
            Removal { zone: volume.zone_of(entry.ino), entry, is_link: false, is_earlier, index }
        });
        let links = links.into_iter().filter(|link| times.contains_key(&link.entry.ino)).map(|RemovedLink { entry, changed }| {
            // The version at a link's removal is not known. In doubt, the link stays.
            let is_earlier = !cuts.has(entry.parent) || cuts.is_earlier(&entry, changed, LogIndex(0));
            Removal { zone: volume.zone_of(entry.ino), entry, is_link: true, is_earlier, index: None }
        });
        let plan = selection.plan(inodes.chain(links).collect());

        if !takes_earlier && let Some(first) = first_doubtful(&plan.levels, &cuts) {
            self.context.note(&format!(
                "it is not known when the removal of {} began, so files that had left it earlier may be back; look for old journals \
                 and lock files before a program opens it",
                quoted(first.path.as_deref().unwrap_or(&first.name))
            ));
        }

        let back = |entry| Step::Rename { from: entry, to: entry };
        let mut rounds: Vec<Vec<Step>> = plan.levels.iter().map(|level| level.iter().map(back).collect()).collect();
        // An inode in the trash takes no link. If its last name does not come back, it leaves the trash under one of the others.
        plan.levels.iter().flatten().for_each(|entry| drop(linked.remove(&entry.ino)));
        let (mut first, mut further, mut moved) = (Vec::new(), Vec::new(), BTreeSet::new());
        for to in &plan.links {
            match linked.get(&to.ino).filter(|_| moved.insert(to.ino)) {
                Some(from) => first.push(Step::Rename { from, to }),
                None => further.push(Step::Link(to)),
            }
        }
        rounds.extend([first, further]);
        let done = match mode {
            Mode::Preview => preview(volume, &rounds).await?,
            Mode::Restore => self.take_steps(volume, &rounds, &BTreeSet::new()).await?,
            Mode::RestoreAll => self.take_steps(volume, &rounds, &earlier).await?,
        };
        Ok(TrashRestored { older: plan.older + done.older, earlier: plan.earlier, ..done })
    }

    /// The steps of one round do not depend on each other. If the name of one of the `earlier` inodes is taken, it is an older version, and
    /// stays with all that was in it.
    async fn take_steps(
        &self,
        volume: &Volume,
        rounds: &[Vec<Step<'_>>],
        earlier: &BTreeSet<Ino>,
    ) -> Result<TrashRestored, FsError> {
        let total: usize = rounds.iter().map(Vec::len).sum();
        let (task, mut done) = (self.context.task("restoring", Unit::Steps, Some(total as u64)), TrashRestored::default());
        let mut staying = BTreeSet::new();
        for round in rounds {
            for steps in batches(volume, round) {
                let requests: Vec<_> = steps.iter().map(|step| step.take(volume)).collect();
                for (Step::Rename { to, .. } | Step::Link(to), outcome) in steps.iter().zip(join_all(requests).await) {
                    match outcome {
                        Ok(is_new) => done.restored += u64::from(is_new),
                        Err(error) if error.is_general() => return Err(error),
                        Err(error)
                            if staying.contains(&to.parent) || error.is(ErrorKind::Exists) && earlier.contains(&to.ino) =>
                        {
                            staying.insert(to.ino);
                            done.older += 1;
                        }
                        Err(error) => {
                            done.failed += 1;
                            done.failures.push(failure(to, &error));
                            done.failures.truncate(FAILURES_SHOWN);
                        }
                    }
                }
                task.advance(steps.len() as u64);
            }
        }
        Ok(done)
    }
}

impl Candidates {
    async fn add_links(&mut self, reader: &mut TrashReader, zone: &Deployment, selection: &Selection) -> Result<(), Error> {
        let mut next = Some(selection.first());
        while let Some(from) = next {
            let (links, rest) = reader.links(zone, from).await?;
            self.links.extend(links.into_iter().filter(|link| selection.may_need(&link.entry)));
            self.check_size()?;
            next = rest;
        }
        Ok(())
    }

    async fn add_entries(&mut self, reader: &mut TrashReader, zone: &Deployment, selection: &Selection) -> Result<(), Error> {
        let linked: BTreeSet<Ino> = self.links.iter().map(|link| link.entry.ino).collect();
        let mut next = Some(selection.first());
        while let Some(from) = next {
            let page = reader.page(zone, from).await?;
            self.linked.extend(page.entries.iter().filter(|entry| linked.contains(&entry.ino)).map(|it| (it.ino, it.clone())));
            self.entries.extend(page.entries.into_iter().filter(|entry| selection.may_need(entry)));
            self.check_size()?;
            next = page.next;
        }
        Ok(())
    }

    fn check_size(&self) -> Result<(), Error> {
        if self.entries.len() + self.links.len() > RESTORED_MAX {
            let what = format!("one restore takes at most {RESTORED_MAX} entries");
            return Err(Error::refused(what, "restore the directories below this path one by one"));
        }
        Ok(())
    }
}

impl Step<'_> {
    /// Returns false if an earlier restore has done it.
    async fn take(&self, volume: &Volume) -> Result<bool, FsError> {
        match self {
            Step::Rename { from, to } => {
                let listed = name_in_trash(from.parent, from.ino, &from.name);
                volume.rename(from.bin, &listed, to.parent, &to.name, RenameMode::NoReplace).await.map(|()| true)
            }
            Step::Link(TrashEntry { ino, parent, name, .. }) => match volume.link(*ino, *parent, name).await {
                Err(error) if error.is(ErrorKind::Exists) && volume.lookup(*parent, name).await?.ino == *ino => Ok(false),
                linked => linked.map(|_| true),
            },
        }
    }
}

/// Divides a round into the steps that are taken at once. The meetings of a volume take turns, so many at once would time out. One step
/// brings a directory to the zone of its files, and the next ones find it there.
fn batches<'s, 'a>(volume: &Volume, round: &'s [Step<'a>]) -> Vec<Vec<&'s Step<'a>>> {
    let (mut by_meeting, mut batches) = (BTreeMap::<Option<(Ino, u16)>, Vec<&Step>>::new(), Vec::new());
    for step @ (Step::Rename { to, .. } | Step::Link(to)) in round {
        let zone = volume.zone_of(to.ino);
        let needs_meeting = to.kind != NodeKind::Directory && zone != volume.zone_of(to.parent);
        by_meeting.entry(needs_meeting.then_some((to.parent, zone))).or_default().push(step);
    }
    for (meeting, steps) in by_meeting {
        let (first, rest) = steps.split_at(usize::from(meeting.is_some()));
        batches.extend(first.chunks(1).chain(rest.chunks(AT_ONCE)).map(Vec::from));
    }
    batches
}

/// Only a directory that is not restored itself can have a name that is taken.
async fn preview(volume: &Volume, rounds: &[Vec<Step<'_>>]) -> Result<TrashRestored, FsError> {
    let places = Vec::from_iter(rounds.iter().flatten().map(|(Step::Rename { to, .. } | Step::Link(to))| *to));
    let (restored, mut plan) = (BTreeSet::from_iter(places.iter().map(|to| to.ino)), TrashRestored::default());
    let doubtful = Vec::from_iter(places.iter().filter(|to| !restored.contains(&to.parent)));
    for some in doubtful.chunks(AT_ONCE) {
        let requests: Vec<_> = some.iter().map(|to| volume.lookup(to.parent, &to.name)).collect();
        for (to, outcome) in some.iter().zip(join_all(requests).await) {
            match outcome {
                Ok(found) if found.ino != to.ino => {
                    plan.failed += 1;
                    plan.failures.push(failure(to, &FsError::refused(ErrorKind::Exists, "")));
                    plan.failures.truncate(FAILURES_SHOWN);
                }
                Err(error) if error.is_general() => return Err(error),
                _ => {}
            }
        }
    }
    Ok(TrashRestored { restored: places.len() as u64 - plan.failed, ..plan })
}

/// The topmost directory that gets several entries back, although it has no mark that says which of them belong together.
fn first_doubtful<'a>(levels: &'a [Vec<TrashEntry>], cuts: &Cuts) -> Option<&'a TrashEntry> {
    let mut entries = HashMap::<Ino, usize>::new();
    levels.iter().flatten().for_each(|entry| *entries.entry(entry.parent).or_default() += 1);
    levels.iter().flatten().find(|entry| entries.get(&entry.ino).is_some_and(|count| *count > 1) && !cuts.is_marked(entry.ino))
}

/// The times of the entries and the links, and of the directories that they were removed from. It leaves out what is gone meanwhile.
async fn times_of(volume: &Volume, entries: &[TrashEntry], links: &[RemovedLink]) -> Result<HashMap<Ino, Times>, FsError> {
    let mut inodes: BTreeSet<Ino> = entries.iter().flat_map(|entry| [entry.ino, entry.parent]).collect();
    inodes.extend(links.iter().flat_map(|link| [link.entry.ino, link.entry.parent]));
    let (inodes, mut times) = (Vec::from_iter(inodes), HashMap::new());
    for some in inodes.chunks(AT_ONCE) {
        let requests: Vec<_> = some.iter().map(|ino| volume.getattr(*ino)).collect();
        for outcome in join_all(requests).await {
            match outcome {
                // The version of an inode that has moved is no index.
                Ok(attr) if attr.flags.has_any(InodeFlags::MOVED) => {
                    times.insert(attr.ino, Times::of(&Attr { version: INCOMPARABLE, ..attr }));
                }
                Ok(attr) => drop(times.insert(attr.ino, Times::of(&attr))),
                Err(error) if error.is_gone() => {}
                Err(error) => return Err(error),
            }
        }
    }
    // The version of an entry in another zone than its directory counts in another log, so it must not seem older than any of its siblings.
    for apart in entries.iter().filter(|entry| volume.zone_of(entry.ino) != volume.zone_of(entry.parent)) {
        times.entry(apart.ino).and_modify(|times| times.version = INCOMPARABLE);
    }
    Ok(times)
}

fn failure(entry: &TrashEntry, error: &FsError) -> String {
    let why = if error.is(ErrorKind::Exists) {
        "the name is taken; move that file away, and repeat the command".to_owned()
    } else if error.is_gone() {
        "its directory is not restored, or it has left the trash meanwhile".to_owned()
    } else if error.crosses_zones() {
        "its directory lies in another zone now, and cannot leave that; copy it out of the trash".to_owned()
    } else {
        error.to_string()
    };
    format!("{}: {why}", quoted(entry.path.as_deref().unwrap_or(&entry.name)))
}
