//! The phases of a sync: check both sides, compare and copy, delete in the destination, finish directories, delete in the source.

use crate::content::Budget;
use crate::job::{Deletions, Job, Postponed};
use crate::merge::{Merge, Pair};
use crate::options::Action;
use crate::store::TOP;
use crate::{Attributes, Content, Entry, Error, ErrorKind, Event, Kind, Missing, Monitor, Options, Scan, Store};
use farshore_control::drafts::draft_name;
use std::sync::Arc;
use tokio::task::JoinSet;

/// Makes `destination` like `source`. An entry that fails is reported to `monitor` and counted, and the others go on. An error ends the
/// sync early, with no unfinished file left.
pub async fn sync(
    source: Arc<dyn Store>,
    destination: Arc<dyn Store>,
    options: Options,
    monitor: Arc<Monitor>,
) -> Result<(), Error> {
    check(&*source, &*destination, &options)?;
    source.prepare(Missing::Refuse).await?;
    destination.prepare(if options.dry { Missing::Accept } else { Missing::Create }).await?;
    if options.deletes_sources() && !options.dry {
        check_alias(&*source, &*destination).await?;
    }
    let budget = Budget::new(&options, monitor.clone());
    let job = Arc::new(Job { source, destination, options, monitor, budget, postponed: Postponed::default() });
    let mut run = Run { job: job.clone(), tasks: JoinSet::new(), shadows: Vec::new(), unentered: Vec::new(), taken: 0 };
    if let Err(error) = run.phases().await {
        job.monitor.end(error);
    }
    // What is under way removes its unfinished files.
    drop(run.drain().await);
    job.monitor.outcome()
}

fn check(source: &dyn Store, destination: &dyn Store, options: &Options) -> Result<(), Error> {
    let (from, to) = (source.place(), destination.place());
    if from.starts_with(&to) || to.starts_with(&from) {
        return Err(overlap());
    }
    let flag = [("--perms", options.perms), ("--links", options.links)].into_iter().find(|(_, is_set)| *is_set);
    match flag.filter(|_| !(source.is_file_system() && destination.is_file_system())) {
        Some((flag, _)) => {
            Err(Error::new(ErrorKind::Usage, format!("a bucket has no permissions and no links; leave {flag} out")))
        }
        None => Ok(()),
    }
}

fn overlap() -> Error {
    Error::new(
        ErrorKind::Usage,
        "the source and the destination are the same, or one lies in the other; choose two separate places",
    )
}

/// One place can have two names, such as a mount and its volume. Each file would then count as its own copy, and be deleted.
async fn check_alias(source: &dyn Store, destination: &dyn Store) -> Result<(), Error> {
    let key = draft_name().into_bytes();
    destination.write(&key, Content::empty(), Attributes::default()).await?;
    let found = source.stat(&key, false).await;
    destination.remove(&key).await?;
    found?.map_or(Ok(()), |_| Err(overlap()))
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
    /// At most `threads`.
    tasks: JoinSet<()>,
    /// Those that the merge has not passed yet. Each one's name is a prefix of the next one's.
    shadows: Vec<Shadow>,
    /// With `--perms`: the directories above the present key in which nothing was copied yet, each with the destination's.
    unentered: Vec<(Entry, Option<Entry>)>,
    /// Entries that count towards the limit.
    taken: u64,
}

impl Run {
    async fn phases(&mut self) -> Result<(), Error> {
        let job = self.job.clone();
        let postponed = &job.postponed;
        if job.options.perms
            && let Some(top) = job.source.stat(TOP, false).await?
        {
            job.enter_directory(&top, job.destination.stat(TOP, false).await?.as_ref(), true).await?;
        }
        let is_complete = self.compare().await?;
        self.drain().await?;
        if is_complete {
            self.delete(&postponed.extras, Job::delete_extra).await?;
        }
        while let Some(entry) = postponed.blocked.pop()? {
            self.start(|job| async move { job.copy(&entry, None).await }).await?;
        }
        self.drain().await?;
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

    /// Merges the listings, and starts the copies. Says whether all of the source could be listed.
    async fn compare(&mut self) -> Result<bool, Error> {
        let job = self.job.clone();
        let (options, monitor, selection) = (&job.options, &job.monitor, Arc::new(job.options.selection.clone()));
        let source = job.source.list(Scan { selection: selection.clone(), follows_links: !options.links, sweeps: false });
        let there = job.destination.list(Scan { selection: selection.clone(), follows_links: false, sweeps: !options.dry });
        let (mut merge, mut is_complete) = (Merge::start(source, there, &selection), true);
        while options.limit.is_none_or(|limit| self.taken < limit) {
            match monitor.unless_ended(merge.next()).await?? {
                None => break,
                Some(Pair::Gap(error)) => {
                    is_complete = false;
                    job.fail(error);
                }
                Some(Pair::Source(source, there)) => self.meet(source, there).await?,
                // The rest of a large destination need not be listed.
                Some(Pair::OnlyDestination(_)) if merge.has_passed_source() && !options.delete_dst => break,
                Some(Pair::OnlyDestination(there)) => self.meet_extra(&there).await?,
            }
        }
        Ok(is_complete)
    }

    /// The source's entry alone decides whether a key is selected. So a file that has outgrown `--max-size` keeps its old copy.
    async fn meet(&mut self, source: Entry, there: Option<Entry>) -> Result<(), Error> {
        let (options, monitor) = (&self.job.options, &self.job.monitor);
        let is_selected = options.selection.selects(&source);
        let is_ignored = matches!(source.kind, Kind::Special | Kind::BrokenLink);
        if source.kind != Kind::Directory && options.delete_dst {
            self.shadows.retain(|shadow| shadow.prefix > source.key);
            self.shadows.push(Shadow { prefix: [&source.key[..], b"/"].concat(), is_copied: is_selected && !is_ignored });
        }
        self.unentered.retain(|(directory, _)| source.key.starts_with(&directory.key));
        if source.kind == Kind::Directory && options.perms {
            self.unentered.push((source.clone(), there.clone()));
        }
        if source.kind == Kind::Directory && !options.dirs {
            return Ok(());
        } else if !is_selected {
            monitor.count(|counts| counts.excluded += 1);
            return Ok(());
        } else if is_ignored {
            monitor.report(Event::Ignored(&source));
            return Ok(());
        }
        self.taken += 1;
        let action = options.decide(&source, there.as_ref());
        if action != Action::Skip {
            for (directory, there) in self.unentered.drain(..) {
                self.job
                    .enter_directory(&directory, there.as_ref(), directory.key != source.key || action != Action::Copy)
                    .await?;
            }
        }
        // What `start` runs ends in any order, and a directory must follow its entries.
        self.job.postpone_directory(&source, there.as_ref())?;
        match action {
            Action::Skip => monitor.count(|counts| counts.skipped += 1),
            action => self.start(move |job| async move { job.bring(action, &source, there.as_ref()).await }).await?,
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
            self.taken += 1;
            // Only root can delete in a read-only directory.
            self.unentered.retain(|(directory, _)| there.key.starts_with(&directory.key));
            for (directory, its) in self.unentered.drain(..) {
                self.job.enter_directory(&directory, its.as_ref(), true).await?;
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
                self.start(|job| delete(job, entry)).await?;
            }
        }
        self.drain().await
    }

    /// Starts work on an entry when a thread is free.
    async fn start<F>(&mut self, work: impl FnOnce(Arc<Job>) -> F) -> Result<(), Error>
    where
        F: Future<Output = Result<(), Error>> + Send + 'static,
    {
        if self.tasks.len() >= self.job.options.threads.get().into() {
            self.tasks.join_next().await.transpose()?;
        }
        self.job.monitor.outcome()?;
        let (job, work) = (self.job.clone(), work(self.job.clone()));
        self.tasks.spawn(async move { job.settle(work.await) });
        Ok(())
    }

    async fn drain(&mut self) -> Result<(), Error> {
        while let Some(ended) = self.tasks.join_next().await {
            ended.unwrap_or_else(|error| self.job.monitor.end(error.into()));
        }
        self.job.monitor.outcome()
    }
}
