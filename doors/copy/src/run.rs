//! The phases of a copy: compare and copy, delete in the destination, finish directories, delete in the source.

use crate::entry::{broken_rule, directories_above};
use crate::job::{Command, Deletions, Job};
use crate::merge::{Pair, Pairs};
use crate::options::Action;
use crate::stack::Stack;
use crate::store::TOP;
use crate::{Entry, Error, ErrorKind, Event, Kind, Limit};
use farshore_types::pack::MAX_PACKED_BYTES;
use futures::{StreamExt, TryStreamExt};
use std::sync::Arc;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

/// A file that will be packed takes one slot, because a pack gets only files that are written at the same time. All other
/// work takes a whole thread.
const SLOTS_PER_THREAD: u32 = 16;

/// An entry that fails is reported and counted, and the others go on. An error ends the run early, with no unfinished file left.
pub(crate) async fn run(job: Job, pairs: Pairs) -> Result<(), Error> {
    let packs = job.destination.begin_packs();
    let slots = Arc::new(Semaphore::new(usize::from(job.options.threads.get()) * SLOTS_PER_THREAD as usize));
    let mut run = Run {
        job: Arc::new(job),
        tasks: JoinSet::new(),
        slots,
        packs,
        shadows: vec![],
        unentered: vec![],
        open: vec![],
        left_out: None,
        taken: 0,
        has_extras: false,
    };
    if let Err(error) = run.phases(pairs).await {
        run.job.monitor.end(error);
    }
    // What is under way removes its unfinished files.
    run.drain().await
}

/// A name that is no directory in the source. The destination may have a directory there.
struct Shadow {
    /// The key of that directory.
    prefix: Vec<u8>,
    /// Whether the source's entry is to be copied, so that the directory is in its way.
    is_copied: bool,
}

struct Run {
    job: Arc<Job>,
    tasks: JoinSet<()>,
    slots: Arc<Semaphore>,
    /// Whether the destination packs small files.
    packs: bool,
    /// Those that the merge has not passed yet. Each one's name is a prefix of the next one's.
    shadows: Vec<Shadow>,
    /// The directories above the present key that must be entered, and in which nothing was copied yet, each with the destination's.
    unentered: Vec<(Entry, Option<Entry>)>,
    /// The keys of the directories above the present one, each with what the copies of its entries may allow. That of the top is empty.
    open: Vec<(Vec<u8>, Limit)>,
    /// The last directory that `cp` could not make. Its entries are passed over, whereas a sync counts each as failed.
    left_out: Option<Vec<u8>>,
    /// Entries that count towards the limit.
    taken: u64,
    /// Whether something is to be deleted in the destination.
    has_extras: bool,
}

impl Run {
    async fn phases(&mut self, pairs: Pairs) -> Result<(), Error> {
        let job = self.job.clone();
        let postponed = &job.postponed;
        if job.options.perms
            && let Some(top) = job.source.stat(TOP, false).await?
        {
            job.enter_directory(&top, job.destination.stat(TOP, false).await?.as_ref()).await?;
        }
        if job.limits_modes() {
            self.pass_to_start().await?;
        }
        let is_complete = self.compare(pairs).await?;
        self.drain().await?;
        if is_complete {
            self.delete(&postponed.extras, Job::delete_extra).await?;
        }
        self.copy_blocked().await?;
        while let Some(entry) = postponed.directories.pop()? {
            job.monitor.outcome()?;
            job.settle(job.finish_directory(&entry).await);
        }
        if !is_complete && (job.options.delete_dst || job.options.deletes_sources()) {
            let message = "nothing was deleted, because a part of the source could not be listed; mend that, or exclude it";
            return Err(Error::new(ErrorKind::General, message));
        }
        if job.options.deletes_sources() && !job.options.dry {
            job.destination.persist().await?;
        }
        if !job.options.dry && job.destination.may_have_lost_writes() {
            return Err(Error::new(ErrorKind::General, "a failover may have undone some of the copies; repeat the command"));
        }
        self.delete(&postponed.sources, Job::delete_source).await
    }

    /// Passes the directories that no listing has: the top, and those above the first key.
    async fn pass_to_start(&mut self) -> Result<(), Error> {
        let job = self.job.clone();
        for key in [TOP].into_iter().chain(directories_above(&job.options.selection.start)) {
            let Some(mut source) = job.source.stat(key, true).await? else { break };
            if key != TOP && (broken_rule(&source, true).is_some() || !job.options.selection.reaches_into(key)) {
                break;
            }
            source.within = self.within(key);
            let limit = match job.destination.stat(key, false).await? {
                Some(there) => job.close_directory(&source, &there).await?,
                None => job.limit(&source).await?.of_entries(),
            };
            self.open.push((if key == TOP { Vec::new() } else { source.key }, limit));
        }
        Ok(())
    }

    /// What the directory of a key leaves to its copy.
    fn within(&mut self, key: &[u8]) -> Limit {
        self.open.retain(|(directory, _)| key.starts_with(directory));
        self.open.last().map_or(Limit::NONE, |(_, limit)| *limit)
    }

    /// Closes a directory of the destination before anything is copied into it. A new one is made within its limit.
    async fn pass(&mut self, source: &Entry, there: Option<&Entry>) -> Result<(), Error> {
        let limit = match there.filter(|_| self.job.options.selection.reaches_into(&source.key)) {
            Some(there) => self.job.close_directory(source, there).await.or_else(|error| {
                self.job.settle(Err(error));
                self.job.monitor.outcome().map(|()| Limit::OWNER)
            })?,
            None => Limit::NONE,
        };
        self.open.push((source.key.clone(), limit));
        Ok(())
    }

    /// Copies what the deleted entries were in the way of. It keeps their order, so that a directory has its mode before its entries.
    async fn copy_blocked(&mut self) -> Result<(), Error> {
        let (job, in_order) = (self.job.clone(), Stack::default());
        while let Some(entry) = job.postponed.blocked.pop()? {
            in_order.push(&entry)?;
        }
        while let Some(entry) = in_order.pop()? {
            if entry.kind == Kind::Directory {
                job.enter_directory(&entry, None).await?;
            }
            if entry.kind != Kind::Directory || job.options.dirs {
                self.start(self.slots_of(&entry), |job| async move { job.copy(&entry, None).await }).await?;
            }
        }
        self.drain().await
    }

    /// Starts the copies. Says whether all of the source could be listed.
    async fn compare(&mut self, pairs: Pairs) -> Result<bool, Error> {
        let (job, mut pairs, mut is_complete, mut has_source) = (self.job.clone(), pairs.fuse(), true, false);
        let is_content =
            |pair: &Pair| matches!(pair, Pair::Source(source, _) if source.kind != Kind::Directory || job.options.dirs);
        while job.options.limit.is_none_or(|limit| self.taken < limit) {
            let is_left_out = |entry: &Entry| self.left_out.as_ref().is_some_and(|directory| entry.key.starts_with(directory));
            let pair = job.monitor.unless_ended(pairs.try_next()).await??;
            has_source |= pair.as_ref().is_some_and(is_content);
            match pair {
                None => break,
                Some(Pair::Gap(error)) => {
                    is_complete = false;
                    job.fail(error);
                }
                Some(Pair::Source(source, _) | Pair::Unpaired(source)) if is_left_out(&source) => {}
                Some(Pair::Source(source, there)) => self.meet(source, there).await?,
                Some(Pair::Unpaired(source)) => {
                    self.start(self.slots_of(&source), |job| async move { job.look_and_bring(&source).await }).await?
                }
                Some(Pair::OnlyDestination(there)) => self.meet_extra(&there).await?,
            }
        }
        // A mistyped prefix and a disk that is not mounted look like this. The limit may have ended the loop before the source's first entry.
        if is_complete && self.has_extras && !has_source && !job.options.allow_empty_source {
            let rest = pairs.try_any(|pair| std::future::ready(is_content(&pair)));
            if !job.monitor.unless_ended(rest).await?? {
                let message = "nothing was deleted, because the source is empty; check its name, or add --allow-empty-source";
                return Err(Error::new(ErrorKind::General, message));
            }
        }
        Ok(is_complete)
    }

    /// The source's entry alone decides whether a key is selected. So a file that has outgrown `--max-size` keeps its old copy.
    async fn meet(&mut self, mut source: Entry, there: Option<Entry>) -> Result<(), Error> {
        let job = self.job.clone();
        source.within = self.within(&source.key);
        if source.kind == Kind::Directory && job.limits_modes() {
            self.pass(&source, there.as_ref()).await?;
        }
        let (options, monitor) = (&job.options, &job.monitor);
        let is_selected = options.selection.selects(&source);
        let is_ignored =
            job.command == Command::Sync && matches!(source.kind, Kind::Special(..) | Kind::BrokenLink | Kind::UnsafeLink);
        if source.kind != Kind::Directory && options.delete_dst {
            self.shadows.retain(|shadow| shadow.prefix > source.key);
            self.shadows.push(Shadow { prefix: [&source.key[..], b"/"].concat(), is_copied: is_selected && !is_ignored });
        }
        self.unentered.retain(|(directory, _)| source.key.starts_with(&directory.key));
        if source.kind == Kind::Directory && job.must_enter(&source, there.as_ref()).await {
            self.unentered.push((source.clone(), there.clone()));
        }
        if source.kind == Kind::Directory && !options.dirs {
            return Ok(());
        } else if !is_selected {
            monitor.count(|counts| counts.excluded += 1);
            return Ok(());
        } else if source.kind == Kind::UnsafeLink {
            job.fail(Error::unsafe_link(&source));
            return Ok(());
        } else if is_ignored {
            monitor.report(Event::Ignored(&source));
            return Ok(());
        }
        self.taken += 1;
        let action = options.decide(&source, there.as_ref());
        // A directory that gets a mode must have it before it gets any entry (law 36).
        let is_made_first =
            action == Action::Copy && self.unentered.pop_if(|(directory, _)| directory.key == source.key).is_some();
        if action != Action::Skip {
            for (directory, there) in self.unentered.drain(..) {
                job.enter_directory(&directory, there.as_ref()).await?;
            }
        }
        if is_made_first && let Err(error) = job.bring(action, &source, there.as_ref()).await {
            job.settle(Err(error));
            self.left_out = Some(source.key).filter(|_| job.command == Command::Cp);
            return Ok(());
        }
        // What `start` runs ends in any order, and a directory must follow its entries.
        job.postpone_directory(&source, there.as_ref())?;
        match action {
            Action::Skip => monitor.count(|counts| counts.skipped += 1),
            _ if is_made_first => {}
            action => {
                self.start(self.slots_of(&source), move |job| async move { job.bring(action, &source, there.as_ref()).await })
                    .await?
            }
        }
        Ok(())
    }

    /// A broken link may stand for a directory on a disk that is not mounted, so the destination keeps what it has below that name.
    async fn meet_extra(&mut self, there: &Entry) -> Result<(), Error> {
        let options = &self.job.options;
        let shadow = self.shadows.iter().find(|shadow| there.key.starts_with(&shadow.prefix)).map(|shadow| shadow.is_copied);
        if !options.selection.selects(there) || (there.kind == Kind::Directory && !options.dirs && shadow != Some(true)) {
            return Ok(());
        }
        if options.delete_dst && shadow != Some(false) {
            (self.taken, self.has_extras) = (self.taken + 1, true);
            // Only root can delete in a read-only directory.
            self.unentered.retain(|(directory, _)| there.key.starts_with(&directory.key));
            for (directory, its) in self.unentered.drain(..) {
                self.job.enter_directory(&directory, its.as_ref()).await?;
            }
            self.job.open_extra(there).await;
            return self.job.postponed.extras.push(there);
        }
        Ok(())
    }

    /// A directory waits for the deletions before it, which include those of its entries.
    async fn delete<F>(&mut self, entries: &Deletions, delete: impl Fn(Arc<Job>, Entry) -> F) -> Result<(), Error>
    where
        F: Future<Output = Result<(), Error>> + Send + 'static,
    {
        for stack in [&entries.files, &entries.directories] {
            while let Some(entry) = stack.pop()? {
                if entry.kind == Kind::Directory {
                    self.drain().await?;
                }
                self.start(SLOTS_PER_THREAD, |job| delete(job, entry)).await?;
            }
        }
        self.drain().await
    }

    fn slots_of(&self, source: &Entry) -> u32 {
        let is_small = source.kind == Kind::File && source.size <= MAX_PACKED_BYTES.into();
        if is_small && self.packs { 1 } else { SLOTS_PER_THREAD }
    }

    /// Starts work on an entry when so many slots are free.
    async fn start<F>(&mut self, slots: u32, work: impl FnOnce(Arc<Job>) -> F) -> Result<(), Error>
    where
        F: Future<Output = Result<(), Error>> + Send + 'static,
    {
        let taken = self.slots.clone().acquire_many_owned(slots).await.expect("nobody closes it");
        while self.tasks.try_join_next().transpose()?.is_some() {}
        self.job.monitor.outcome()?;
        let (job, work) = (self.job.clone(), work(self.job.clone()));
        self.tasks.spawn(async move {
            job.settle(work.await);
            drop(taken);
        });
        Ok(())
    }

    async fn drain(&mut self) -> Result<(), Error> {
        while let Some(ended) = self.tasks.join_next().await {
            ended.unwrap_or_else(|error| self.job.monitor.end(error.into()));
        }
        self.job.monitor.outcome()
    }
}
