//! Lists, restores and empties a volume's trash, and sets how long it keeps what is removed (decision 0123).

mod earlier;
mod plan;
pub(crate) mod reader;
mod restore;
mod room;

use crate::zones::paths::reserved_path;
use crate::{Deployment, Error};
use farshore_macros::boxed;
use farshore_types::name::text;
use farshore_types::trash::{MAX_TRASH_DAYS, Reached, TrashCursor, TrashEntry, TrashPage, hour_name, name_in_trash};
use farshore_types::{Ino, LogTime, NodeKind, VolumeRecord, rfc3339};
use farshore_wire::admin::{AdminAnswer, AdminCall};
use farshore_wire::admin_client::unexpected;
use plan::Selection;
use reader::TrashReader;
use serde::Serialize;
use std::collections::BTreeMap;
use std::time::Duration;

/// How long emptying may usually take.
const EMPTY_WITHIN: Duration = Duration::from_secs(24 * 3600);
const POLL_EVERY: Duration = Duration::from_millis(250);
/// A page from behind the last entry has none, and tells only what else a page does.
const END: TrashCursor = TrashCursor { time: LogTime(u64::MAX), ino: Ino(0) };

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
    /// The exact bytes of `path`, for a [`TrashFilter`].
    #[serde(skip)]
    #[doc(hidden)]
    pub exact_path: Option<Vec<u8>>,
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
    /// Entries that had been removed before the removal of their directory began. They stay in the trash.
    pub earlier: u64,
    /// Entries that could not be restored. They stay in the trash too.
    pub failed: u64,
    /// The first of those, each as its path and the reason.
    pub failures: Vec<String>,
}

impl Deployment {
    /// Counts what the filter selects, and lists the newest `limit` of it.
    #[boxed]
    pub async fn trash(&self, filter: &TrashFilter, limit: usize) -> Result<TrashList, Error> {
        self.search_trash(filter, "", limit).await
    }

    /// As [`Deployment::trash`], for the entries whose paths have this text, in whichever case.
    #[boxed]
    pub async fn search_trash(&self, filter: &TrashFilter, wanted: &str, limit: usize) -> Result<TrashList, Error> {
        let wanted = wanted.to_lowercase();
        let matches = |entry: &TrashEntry| {
            wanted.is_empty() || text(entry.path.as_ref().unwrap_or(&entry.name)).to_lowercase().contains(&wanted)
        };
        let (deployment, selection) = (self.for_volume(filter.volume.as_deref())?, Selection::of(filter)?);
        let mut list = TrashList { trash_days: deployment.trash_days().await?, ..TrashList::default() };
        let zones = deployment.zones().await?;
        let (mut reader, mut newest, mut top) = (TrashReader::new(&zones), BTreeMap::new(), None);
        reader.narrow(&zones, selection.path()).await?;
        for zone in &zones {
            let mut next = Some(selection.first());
            while let Some(from) = next {
                let page = reader.page(zone, from).await?;
                let top = reserved_path(top.get_or_insert(page.top), zone.zone());
                for entry in page.entries.iter().filter(|entry| selection.has(entry) && matches(entry)) {
                    (list.count, list.bytes) = (list.count + 1, list.bytes.saturating_add(entry.size));
                    newest.insert((entry.removed, entry.ino), describe(&top, entry));
                    if newest.len() > limit {
                        newest.pop_first();
                    }
                }
                next = page.next;
            }
        }
        Ok(TrashList { entries: newest.into_values().collect(), ..list })
    }

    /// Removes for good what is in the trash now, and waits until that is done. The cluster goes on if the caller does not wait.
    #[boxed]
    pub async fn empty_trash(&self, volume: Option<&str>) -> Result<(), Error> {
        self.wait_for_journals(volume, "the trash").await?;
        self.empty_trash_at_once(volume).await
    }

    /// The same for a caller that has waited for the journals itself, before it counted the entries.
    #[doc(hidden)]
    #[boxed]
    pub async fn empty_trash_at_once(&self, volume: Option<&str>) -> Result<(), Error> {
        let deployment = self.for_volume(volume)?;
        let zones = deployment.zones().await?;
        deployment.call_primary(&AdminCall::TrashEmpty).await?;
        // The further zones begin in the same cut as zone 0.
        if zones.len() > 1 {
            deployment.closed_cut().await?;
        }
        let wait = self.context.wait("the trash to be emptied", self.context.limit(EMPTY_WITHIN));
        for zone in &zones {
            while zone.trash_page(END, (b"", &Reached::new())).await?.is_emptying {
                wait.pause("the cluster is still removing its entries", POLL_EVERY).await?;
            }
        }
        room::await_room(&zones).await
    }

    /// Removes for good what was removed from the directory of the caller's token, which must be one for reading and writing. Returns
    /// the number of those entries, and the sum of their lengths.
    #[boxed]
    pub async fn empty_own_trash(&self, volume: Option<&str>) -> Result<(u64, u64), Error> {
        let (mut total, zones) = ((0, 0_u64), self.for_volume(volume)?.zones().await?);
        // An entry finds its tree through its directory, which may lie in another zone's trash. So those with the longest ways go first.
        let mut round = Some(if zones.len() > 1 { u32::MAX } else { 0 });
        while let Some(crossings) = round.take() {
            let mut open = Vec::from_iter(zones.iter().map(|zone| (TrashCursor::default(), zone)));
            while let Some((from, zone)) = open.pop() {
                let answer = zone.call_primary(&AdminCall::TrashEvict { from, crossings }).await?;
                let AdminAnswer::Evicted { count, bytes, left, next } = answer else {
                    return Err(unexpected(&answer).into());
                };
                total = (total.0 + count, total.1.saturating_add(bytes));
                open.extend(next.map(|next| (next, zone)));
                round = round.max(left);
            }
        }
        room::await_room(&zones).await.map(|()| total)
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
        self.for_volume(volume)?.call_primary(&AdminCall::TrashDays { days }).await.map(drop)
    }

    async fn trash_days(&self) -> Result<u32, Error> {
        Ok(VolumeRecord::try_from(self.call_primary(&AdminCall::Volume).await?)?.trash_days)
    }

    async fn trash_page(&self, from: TrashCursor, (path, reached): (&[u8], &Reached)) -> Result<TrashPage, Error> {
        Ok(self.call_primary(&AdminCall::Trash { from, path: path.to_vec(), reached: reached.clone() }).await?.try_into()?)
    }
}

fn describe(top: &str, entry: &TrashEntry) -> Trashed {
    let listed = text(&name_in_trash(entry.parent, entry.ino, &entry.name));
    Trashed {
        path: entry.path.as_deref().map(text),
        exact_path: entry.path.clone(),
        in_trash: format!("{top}/{}/{}/{listed}", hour_name(entry.removed), entry.uid),
        is_directory: entry.kind == NodeKind::Directory,
        bytes: entry.size,
        uid: entry.uid,
        removed: rfc3339(entry.removed.0),
    }
}
