//! Lists, restores and empties a volume's trash, and sets how long it keeps what is removed (decision 0123).
//!
//! A restore is a series of renames by an ordinary client. So it respects leases and quotas, is audited, and appears in a loss manifest.

mod plan;

use crate::connect::{self, ClientOptions};
use crate::deployment::running::call_primary;
use crate::progress::Unit;
use crate::{Deployment, Error, volume_error};
use farshore_client::{FsError, Volume};
use farshore_macros::boxed;
use farshore_types::name::{quoted, text};
use farshore_types::trash::{MAX_TRASH_DAYS, TrashCursor, TrashEntry, TrashPage, hour_name, name_in_trash};
use farshore_types::{ErrorKind, NodeKind, RenameMode, rfc3339};
use farshore_wire::admin::{AdminAnswer, AdminCall};
use farshore_wire::admin_client::unexpected;
use futures::future::join_all;
use plan::Selection;
use serde::Serialize;
use std::collections::VecDeque;
use std::time::Duration;

/// Most entries that one restore considers.
const RESTORED_MAX: usize = 4 << 20;
/// Renames that are under way at once.
const RENAMES_AT_ONCE: usize = 256;
/// Most failures that a restore names.
const FAILURES_SHOWN: usize = 100;
/// How long emptying may usually take.
const EMPTY_WITHIN: Duration = Duration::from_secs(24 * 3600);
const POLL_EVERY: Duration = Duration::from_millis(250);

/// Which entries of a trash an operation is about.
#[derive(Clone, Debug, Default)]
pub struct TrashFilter {
    /// `None` means the only volume.
    pub volume: Option<String>,
    /// Those that were at or below this path from the volume's root. Empty means all.
    pub path: Vec<u8>,
    /// Those that were removed at this time or later, in microseconds since 1970.
    pub since_us: u64,
}

/// A removed file or directory.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Trashed {
    /// Where a restore puts it; `None` if its directory is gone for good.
    pub path: Option<String>,
    /// Where it lies now.
    pub in_trash: String,
    pub is_directory: bool,
    pub bytes: u64,
    pub uid: u32,
    pub removed: String,
}

/// The outcome of [`Deployment::trash`].
#[derive(Clone, Debug, Default, Serialize)]
#[non_exhaustive]
pub struct TrashList {
    pub trash_days: u32,
    /// Of all entries that the filter selects, also those that are not listed.
    pub count: u64,
    pub bytes: u64,
    /// The newest ones, in the order of their removal.
    pub entries: Vec<Trashed>,
}

/// The outcome of [`Deployment::restore_trash`].
#[derive(Clone, Debug, Default, Serialize)]
#[non_exhaustive]
pub struct TrashRestored {
    pub restored: u64,
    /// Earlier versions of the same paths. They stay in the trash.
    pub older: u64,
    /// Entries that could not be restored. They stay in the trash too.
    pub failed: u64,
    /// The first of those, each as its path and the reason.
    pub failures: Vec<String>,
}

impl Deployment {
    /// Counts what the filter selects, and lists the newest `limit` of it.
    #[boxed]
    pub async fn trash(&self, filter: &TrashFilter, limit: usize) -> Result<TrashList, Error> {
        let (deployment, selection) = (self.for_volume(filter.volume.as_deref())?, Selection::of(filter)?);
        let mut list = TrashList { trash_days: deployment.trash_days().await?, ..TrashList::default() };
        let (mut newest, mut next) = (VecDeque::new(), Some(selection.first()));
        while let Some(from) = next {
            let page = deployment.trash_page(from).await?;
            for entry in page.entries.iter().filter(|entry| selection.has(entry)) {
                (list.count, list.bytes) = (list.count + 1, list.bytes.saturating_add(entry.size));
                newest.push_back(describe(&page.top, entry));
                if newest.len() > limit {
                    newest.pop_front();
                }
            }
            next = page.next;
        }
        Ok(TrashList { entries: newest.into(), ..list })
    }

    /// Moves the newest version of each selected path back into the directory that it was removed from, with the directories above it.
    /// Replaces nothing. Repeating it goes on where an interrupted one has stopped.
    #[boxed]
    pub async fn restore_trash(&self, filter: &TrashFilter) -> Result<TrashRestored, Error> {
        let (deployment, selection) = (self.for_volume(filter.volume.as_deref())?, Selection::of(filter)?);
        let plan = selection.plan(deployment.candidates(&selection).await?);
        if plan.levels.is_empty() {
            let what = format!("the trash has nothing to restore at {}", quoted(&filter.path));
            return Err(Error::refused(what, "`farshore trash list` shows what it has"));
        }
        let spec = deployment.volume(filter.volume.as_deref())?;
        let mut config = connect::without_key(connect::config(&deployment, spec, &ClientOptions::default()).await?);
        config.background_jobs = false;
        let volume = connect::connect(&self.context, config).await?;
        let moved = self.move_back(&volume, &plan.levels).await;
        let closed = volume.shutdown().await;
        let restored = moved.and_then(|restored| closed.map(|()| restored)).map_err(|error| volume_error(&spec.name, &error))?;
        Ok(TrashRestored { older: plan.older, ..restored })
    }

    /// Removes for good what is in the trash now, and waits until that is done. The cluster goes on if the caller does not wait.
    #[boxed]
    pub async fn empty_trash(&self, volume: Option<&str>) -> Result<(), Error> {
        let deployment = self.for_volume(volume)?;
        call_primary(&deployment, &AdminCall::TrashEmpty).await?;
        let wait = self.context.wait("the trash to be emptied", self.context.limit(EMPTY_WITHIN));
        // A page from behind the last entry costs the leader nothing.
        let end = TrashCursor { time: farshore_types::LogTime(u64::MAX), ..TrashCursor::default() };
        while deployment.trash_page(end).await?.is_emptying {
            wait.pause("the cluster is still removing its entries", POLL_EVERY).await?;
        }
        Ok(())
    }

    /// Sets `trash_days` of a volume whose topology leaves it open. It also applies to what is in the trash already.
    #[boxed]
    pub async fn set_trash_days(&self, volume: Option<&str>, days: u32) -> Result<(), Error> {
        if days > MAX_TRASH_DAYS {
            return Err(Error::invalid(format!("--trash-days: {days} is too long"), format!("write at most {MAX_TRASH_DAYS}")));
        }
        if let Some(declared) = self.volume(volume)?.declared_trash_days().filter(|declared| *declared != days) {
            let what =
                format!("--trash-days: the topology declares trash_days = {declared}, which the next apply would bring back");
            return Err(Error::refused(what, "change it there and run `farshore apply`, or remove the key"));
        }
        call_primary(&self.for_volume(volume)?, &AdminCall::TrashDays { days }).await.map(drop)
    }

    async fn trash_days(&self) -> Result<u32, Error> {
        match call_primary(self, &AdminCall::Volume).await? {
            AdminAnswer::Volume { volume } => Ok(volume.trash_days),
            other => Err(unexpected("the primary", &other).into()),
        }
    }

    async fn trash_page(&self, from: TrashCursor) -> Result<TrashPage, Error> {
        match call_primary(self, &AdminCall::Trash { from }).await? {
            AdminAnswer::Trash(page) => Ok(page),
            other => Err(unexpected("the primary", &other).into()),
        }
    }

    /// The entries that a restore may need. A directory is removed after its content, so none of them is older than the selection.
    async fn candidates(&self, selection: &Selection) -> Result<Vec<TrashEntry>, Error> {
        let (mut found, mut next) = (Vec::new(), Some(selection.first()));
        while let Some(from) = next {
            let page = self.trash_page(from).await?;
            found.extend(page.entries.into_iter().filter(|entry| selection.may_need(entry)));
            if found.len() > RESTORED_MAX {
                let what = format!("one restore takes at most {RESTORED_MAX} entries");
                return Err(Error::refused(what, "restore the directories below this path one by one"));
            }
            next = page.next;
        }
        Ok(found)
    }

    /// Fails at the first error that is not about one entry.
    async fn move_back(&self, volume: &Volume, levels: &[Vec<TrashEntry>]) -> Result<TrashRestored, FsError> {
        let total: usize = levels.iter().map(Vec::len).sum();
        let (task, mut done) = (self.context.task("restoring", Unit::Steps, Some(total as u64)), TrashRestored::default());
        for level in levels {
            for entries in level.chunks(RENAMES_AT_ONCE) {
                let renames: Vec<_> = entries.iter().map(|entry| rename_back(volume, entry)).collect();
                let outcomes = join_all(renames).await;
                for (entry, outcome) in entries.iter().zip(outcomes) {
                    match outcome {
                        Ok(()) => done.restored += 1,
                        Err(error) if error.is_general() => return Err(error),
                        Err(error) => {
                            done.failed += 1;
                            done.failures.push(failure(entry, &error));
                            done.failures.truncate(FAILURES_SHOWN);
                        }
                    }
                }
                task.advance(entries.len() as u64);
            }
        }
        Ok(done)
    }
}

async fn rename_back(volume: &Volume, entry: &TrashEntry) -> Result<(), FsError> {
    let listed = name_in_trash(entry.parent, entry.ino, &entry.name);
    volume.rename(entry.bin, &listed, entry.parent, &entry.name, RenameMode::NoReplace).await
}

fn failure(entry: &TrashEntry, error: &FsError) -> String {
    let why = if error.is(ErrorKind::Exists) {
        "the name is taken; move that file away, and repeat the command".to_owned()
    } else if error.is(ErrorKind::NotFound) || error.is(ErrorKind::Stale) {
        "its directory is not restored, or it has left the trash meanwhile".to_owned()
    } else {
        error.to_string()
    };
    format!("{}: {why}", quoted(entry.path.as_deref().unwrap_or(&entry.name)))
}

fn describe(top: &str, entry: &TrashEntry) -> Trashed {
    let listed = text(&name_in_trash(entry.parent, entry.ino, &entry.name));
    Trashed {
        path: entry.path.as_deref().map(text),
        in_trash: format!("/{top}/{}/{}/{listed}", hour_name(entry.removed), entry.uid),
        is_directory: entry.kind == NodeKind::Directory,
        bytes: entry.size,
        uid: entry.uid,
        removed: rfc3339(entry.removed.0),
    }
}
