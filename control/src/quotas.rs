//! Sets, lists and deletes quotas, and adds up trees (decision 0124).

use crate::zones::anchors::{are_announced, exchange_usage, is_announced, quota_directories};
use crate::zones::paths::{PathNames, Primary};
use crate::{Deployment, Error, connect};
use farshore_client::internal::paths::{Links, Walk};
use farshore_client::{FsError, Volume};
use farshore_macros::boxed;
use farshore_types::name::{quoted, text};
use farshore_types::quota::{Amount, QuotaChange, QuotaTarget, SPACE_UNIT};
use farshore_types::zone::ZoneId;
use farshore_types::{Attr, Ino, NodeKind, counted};
use farshore_wire::admin::AdminCall;
pub use farshore_wire::quota::{NEARLY_FULL, QuotaList, QuotaView};
use futures::StreamExt;
use futures::future::try_join_all;
use serde::Serialize;
use std::collections::BTreeSet;
use std::fmt::Display;
use std::time::Duration;

/// How long the count of a volume's usage may usually take.
const COUNT_WITHIN: Duration = Duration::from_secs(24 * 3600);
const POLL_EVERY: Duration = Duration::from_millis(250);
/// After this wait, the operator is told that a quota is set already.
const NOTE_AFTER: Duration = Duration::from_secs(3);
/// How often the zones are asked for a directory that has a quota. It may move from one that is asked later to one that has answered.
const READINGS_MAX: usize = 16;

/// What a quota limits, as an operator names it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QuotaSubject {
    /// A directory, from the volume's root. The root stands for the volume.
    Path(String),
    User(u32),
    Group(u32),
}

/// A [`QuotaSubject`] whose path need not be UTF-8.
#[doc(hidden)]
#[derive(Clone, Debug)]
pub enum ExactSubject {
    Path(Vec<u8>),
    User(u32),
    Group(u32),
}

impl ExactSubject {
    /// The error for a subject without a quota. It names a directory by its path, of which `target` has only the number.
    fn no_quota(&self, target: QuotaTarget) -> Error {
        match (self, target) {
            (ExactSubject::Path(path), QuotaTarget::Directory(_)) => no_quota(quoted(path)),
            _ => no_quota(target),
        }
    }
}

impl QuotaSubject {
    fn exact(&self) -> ExactSubject {
        match self {
            QuotaSubject::Path(path) => ExactSubject::Path(path.clone().into_bytes()),
            QuotaSubject::User(uid) => ExactSubject::User(*uid),
            QuotaSubject::Group(gid) => ExactSubject::Group(*gid),
        }
    }
}

impl Deployment {
    /// All quotas of a volume. `None` means the only volume.
    #[boxed]
    pub async fn quotas(&self, volume: Option<&str>) -> Result<QuotaList, Error> {
        let zones = self.for_volume(volume)?.zones().await?;
        exchange_usage(&zones).await?;
        let (mut all, mut names) = (QuotaList::default(), PathNames::asking(Primary(&zones)));
        let (directories, mut seen) = (quota_directories(&zones).await?, BTreeSet::new());
        for (at, zone) in zones.iter().cycle().take(READINGS_MAX * zones.len()).enumerate() {
            let mut wanted = directories.iter().map(|ino| QuotaView::name_of(QuotaTarget::Directory(*ino)));
            if at >= zones.len() && wanted.all(|(kind, id)| seen.contains(&(kind.to_owned(), id))) {
                break;
            }
            let mut list = zone.quota_list().await?;
            list.quotas.retain(|quota| seen.insert((quota.kind.clone(), Ino::from_number(quota.id).0)));
            for path in list.quotas.iter_mut().filter_map(|quota| quota.path.as_mut()) {
                *path = names.of_text(zone.zone(), path).await;
            }
            all.quotas.extend(list.quotas);
            all.is_counting |= list.is_counting;
            all.reserved_bytes = all.reserved_bytes.max(list.reserved_bytes);
            all.reserved_inodes = all.reserved_inodes.max(list.reserved_inodes);
            all.recalled_journals += if at < zones.len() { list.recalled_journals } else { 0 };
        }
        names.check().map(|()| all)
    }

    #[boxed]
    pub async fn quota(&self, volume: Option<&str>, subject: &QuotaSubject) -> Result<QuotaView, Error> {
        self.quota_of(volume, &subject.exact()).await
    }

    #[doc(hidden)]
    #[boxed]
    pub async fn quota_of(&self, volume: Option<&str>, subject: &ExactSubject) -> Result<QuotaView, Error> {
        let whole = self.for_volume(volume)?;
        let (deployment, target) = whole.quota_target(subject).await?;
        exchange_usage(&whole.zones().await?).await?;
        whole.find_quota(&deployment, target).await?.map(|(_, quota)| quota).ok_or_else(|| subject.no_quota(target))
    }

    /// Creates or changes a quota. `None` leaves a limit as it is, and 0 lifts it. Returns when the quota is exact: usage is counted, and
    /// clients have committed what they kept back without a reservation from it.
    #[boxed]
    pub async fn set_quota(
        &self,
        volume: Option<&str>,
        subject: &QuotaSubject,
        limits: (Option<u64>, Option<u64>),
    ) -> Result<QuotaView, Error> {
        self.set_quota_of(volume, &subject.exact(), limits).await
    }

    #[doc(hidden)]
    #[boxed]
    pub async fn set_quota_of(
        &self,
        volume: Option<&str>,
        subject: &ExactSubject,
        (bytes, inodes): (Option<u64>, Option<u64>),
    ) -> Result<QuotaView, Error> {
        check_limits((bytes, inodes))?;
        let whole = self.for_volume(volume)?;
        let ((deployment, target), zones) = (whole.quota_target(subject).await?, whole.zones().await?);
        let set = AdminCall::Quota { change: QuotaChange::Set { target, bytes, inodes } };
        zones[0].call_primary(&set).await?;
        if let ExactSubject::Path(path) = subject {
            whole.keep_anchor(path).await;
        }
        let mut exact = std::pin::pin!(await_exact(&zones, &deployment, target));
        match tokio::time::timeout(NOTE_AFTER, &mut exact).await {
            Ok(done) => done?,
            Err(_) => {
                self.context.note("the new limits are stored, and stay if this command ends before the quota is exact");
                exact.await?
            }
        }
        whole.find_quota(&deployment, target).await?.map(|(_, quota)| quota).ok_or_else(|| subject.no_quota(target))
    }

    /// Makes the checks of [`Deployment::set_quota`], and changes nothing. Returns the quota that would be changed, if there is one.
    #[boxed]
    pub async fn preview_quota(
        &self,
        volume: Option<&str>,
        subject: &QuotaSubject,
        limits: (Option<u64>, Option<u64>),
    ) -> Result<Option<QuotaView>, Error> {
        check_limits(limits)?;
        let whole = self.for_volume(volume)?;
        let (deployment, target) = whole.quota_target(&subject.exact()).await?;
        Ok(whole.find_quota(&deployment, target).await?.map(|(_, quota)| quota))
    }

    /// The inode of a directory of the deployment's only volume.
    pub(crate) async fn directory_at(&self, path: &[u8]) -> Result<Ino, Error> {
        let inode = |(_, target)| if let QuotaTarget::Directory(ino) = target { ino } else { Ino::ROOT };
        self.quota_target(&ExactSubject::Path(path.into())).await.map(inode).map_err(|error| match error.kind {
            crate::ErrorKind::Refused => {
                Error::refused(format!("the volume has no directory {:?}", String::from_utf8_lossy(path)), "name one that exists")
            }
            _ => error,
        })
    }

    /// Deletes a quota, and returns it as it was.
    #[boxed]
    pub async fn delete_quota(&self, volume: Option<&str>, subject: &QuotaSubject) -> Result<QuotaView, Error> {
        self.delete_quota_of(volume, &subject.exact()).await
    }

    #[doc(hidden)]
    #[boxed]
    pub async fn delete_quota_of(&self, volume: Option<&str>, subject: &ExactSubject) -> Result<QuotaView, Error> {
        let whole = self.for_volume(volume)?;
        let (deployment, target) = whole.quota_target(subject).await?;
        let (home, quota) = whole.find_quota(&deployment, target).await?.ok_or_else(|| subject.no_quota(target))?;
        let zones = whole.zones().await?;
        zones[0].call_primary(&AdminCall::Quota { change: QuotaChange::Delete { target } }).await?;
        // Only the quota's own zone lists it, also in a manifest, so that one must have the change.
        is_announced(&zones, home, Ino::ROOT).await?;
        Ok(quota)
    }

    /// The quotas of this zone, with their paths within it.
    async fn quota_list(&self) -> Result<QuotaList, Error> {
        Ok(self.call_primary(&AdminCall::Quotas).await?.try_into()?)
    }

    /// A quota with its path in the volume, after the zone that lists it. That is `home`, unless its directory has just moved.
    #[boxed]
    async fn find_quota(&self, home: &Deployment, target: QuotaTarget) -> Result<Option<(ZoneId, QuotaView)>, Error> {
        if let Some(quota) = home.listed_quota(target).await? {
            return Ok(Some((home.zone(), quota)));
        }
        let QuotaTarget::Directory(ino) = target else { return Ok(None) };
        let zones = self.zones().await?;
        if quota_directories(&zones).await?.contains(&ino) {
            for zone in zones.iter().cycle().take(READINGS_MAX * zones.len()) {
                if let Some(quota) = zone.listed_quota(target).await? {
                    return Ok(Some((zone.zone(), quota)));
                }
            }
        }
        Ok(None)
    }

    /// A quota with its path in the volume, if this zone lists it.
    async fn listed_quota(&self, target: QuotaTarget) -> Result<Option<QuotaView>, Error> {
        let mut quota = self.quota_list().await?.quotas.into_iter().find(|quota| quota.is_of(target));
        if let Some(path) = quota.as_mut().and_then(|quota| quota.path.as_mut()) {
            *path = PathNames::new(self).of_text(self.zone(), path).await;
        }
        Ok(quota)
    }

    /// The zone that lists the subject's quota, and the subject's name there.
    #[boxed]
    async fn quota_target(&self, subject: &ExactSubject) -> Result<(Deployment, QuotaTarget), Error> {
        let path = match subject {
            ExactSubject::User(uid) => return Ok((self.clone(), QuotaTarget::User(*uid))),
            ExactSubject::Group(gid) => return Ok((self.clone(), QuotaTarget::Group(*gid))),
            ExactSubject::Path(path) => path,
        };
        let (zone, within) = self.locate_path(path).await?;
        // The operator's call takes only text.
        let Ok(within) = String::from_utf8(within) else {
            return Ok((zone, self.quota_target_by_client(path, Links::OnTheWay).await?));
        };
        match zone.call_primary(&AdminCall::QuotaTarget { path: within.clone() }).await {
            Ok(answer) => Ok((zone, answer.try_into()?)),
            Err(error) => {
                // A directory on the way may have left the zone, and may even be back. A client follows it.
                if error.kind == crate::ErrorKind::Refused
                    && self.zones().await?.len() > 1
                    && let Ok(target) = self.quota_target_by_client(path, Links::Never).await
                {
                    return Ok((zone, target));
                }
                Err(Error { what: error.what.replace(&within, &text(path)), ..error })
            }
        }
    }

    #[boxed]
    async fn quota_target_by_client(&self, path: &[u8], links: Links) -> Result<QuotaTarget, Error> {
        let client = connect::for_metadata(self, self.volume(None)?).await?;
        let found = client.walk(Ino::ROOT, path, Walk { links, ..Walk::default() }).await.directory();
        // It has written nothing, so an error loses nothing.
        let _ = client.shutdown().await;
        let refused = |what: String| Error::refused(what, "name a directory from the volume's root");
        match found {
            Ok(Ino::ROOT) => Ok(QuotaTarget::Volume),
            Ok(ino) => Ok(QuotaTarget::Directory(ino)),
            Err(error) if error.is(farshore_types::ErrorKind::NotDirectory) => {
                Err(refused(format!("{} is no directory", quoted(path))))
            }
            Err(error) => Err(refused(format!("{}: {error}", quoted(path)))),
        }
    }
}

/// Waits for a quota that the zone `home` lists. That needs all zones, because a new directory below it may be placed in any of them.
#[boxed]
pub(crate) async fn await_exact(zones: &[Deployment], home: &Deployment, target: QuotaTarget) -> Result<(), Error> {
    let wait = home.context.wait("the quota to be exact", home.context.limit(COUNT_WITHIN));
    let directory = if let QuotaTarget::Directory(ino) = target { ino } else { Ino::ROOT };
    while !are_announced(zones, directory).await? {
        wait.pause("the parts of its tree are learning of it", POLL_EVERY).await?;
    }
    loop {
        let lists = try_join_all(zones.iter().map(Deployment::quota_list).collect::<Vec<_>>()).await?;
        let recalled: u64 = lists.iter().map(|list| list.recalled_journals).sum();
        if recalled > 0 {
            wait.pause(format!("{} with write-back must commit first", counted(recalled, "client")), POLL_EVERY).await?;
            // A client may have missed the recall. This repeats it, and changes no limit.
            zones[0].find_quota(home, target).await?.ok_or_else(|| no_quota(target))?;
            zones[0].call_primary(&AdminCall::Quota { change: QuotaChange::Set { target, bytes: None, inodes: None } }).await?;
        } else if lists.iter().any(|list| list.is_counting) {
            wait.pause("the cluster is counting usage", POLL_EVERY).await?;
        } else if exchange_usage(zones).await? {
            return Ok(());
        } else {
            wait.pause("zone 0 lacks the usage of some zones", POLL_EVERY).await?;
        }
    }
}

fn check_limits(limits: (Option<u64>, Option<u64>)) -> Result<(), Error> {
    match limits {
        (None, None) => Err(Error::invalid("the quota has no limit to set", "give --capacity, --inodes or both")),
        (Some(bytes @ 1..SPACE_UNIT), _) => {
            Err(Error::invalid(format!("--capacity: {bytes} bytes hold no file"), "write at least 4KiB, or 0 for no limit"))
        }
        _ => Ok(()),
    }
}

/// Reads the most space of a quota. A bare number counts GiB, as in JuiceFS.
#[doc(hidden)]
pub fn parse_capacity(text: &str) -> Result<u64, &'static str> {
    let size = match text.trim().parse::<u64>() {
        Ok(bare) => bare.checked_mul(1 << 30),
        Err(_) => farshore_types::topology::units::parse_size(text).map(|size| size.0),
    };
    size.ok_or("write a size such as 500MiB or 2TiB")
}

/// Reads the most inodes of a quota.
#[doc(hidden)]
pub fn parse_inodes(text: &str) -> Result<u64, &'static str> {
    farshore_types::topology::units::parse_count(text).ok_or("write a number such as 50000 or 1M")
}

/// Reads a user's number, or its name on this machine.
#[doc(hidden)]
pub fn parse_user(text: &str) -> Result<u32, &'static str> {
    let named = || Some(nix::unistd::User::from_name(text).ok()??.uid.as_raw());
    text.parse().ok().or_else(named).ok_or("this machine knows no such user; write its number")
}

/// The same for a group.
#[doc(hidden)]
pub fn parse_group(text: &str) -> Result<u32, &'static str> {
    let named = || Some(nix::unistd::Group::from_name(text).ok()??.gid.as_raw());
    text.parse().ok().or_else(named).ok_or("this machine knows no such group; write its number")
}

fn no_quota(subject: impl Display) -> Error {
    Error::refused(format!("{subject} has no quota"), "`farshore quota list` shows those that exist")
}

/// The totals of a tree, as a quota counts them: every name below a directory, or a file itself.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Summary {
    pub bytes: u64,
    pub inodes: u64,
    /// The regular files and the directories among the inodes; `None` if the totals are the cluster's, which does not tell them apart.
    pub files: Option<u64>,
    pub directories: Option<u64>,
    /// Whether the tree was read directory by directory, so that changes meanwhile may be included in part.
    pub is_walked: bool,
}

impl Summary {
    pub(crate) const EMPTY: Summary = Summary { bytes: 0, inodes: 0, files: Some(0), directories: Some(0), is_walked: false };

    pub(crate) fn with(self, attr: &Attr) -> Summary {
        let amount = Amount::of_inode(if attr.kind == NodeKind::File { attr.size } else { 0 });
        let count = |count: Option<u64>, kind: NodeKind| count.map(|count| count + u64::from(attr.kind == kind));
        Summary {
            bytes: self.bytes.saturating_add(amount.bytes),
            inodes: self.inodes + amount.inodes,
            files: count(self.files, NodeKind::File),
            directories: count(self.directories, NodeKind::Directory),
            is_walked: self.is_walked,
        }
    }
}

/// Asks the cluster for the totals, which it has while the volume has any quota. Otherwise walks the tree.
#[doc(hidden)]
#[boxed]
pub async fn summary(volume: &Volume, top: &Attr) -> Result<Summary, FsError> {
    if top.kind != NodeKind::Directory {
        return Ok(Summary::EMPTY.with(top));
    }
    match volume.usage(top.ino).await?.tree {
        Some(Amount { bytes, inodes }) => Ok(Summary { bytes, inodes, files: None, directories: None, is_walked: false }),
        None => {
            let mut total = Summary { is_walked: true, ..Summary::EMPTY };
            walk(volume, top.ino, |attr| total = total.with(attr)).await?;
            Ok(total)
        }
    }
}

/// Visits all that lies below a directory.
pub(crate) async fn walk(volume: &Volume, top: Ino, mut visit: impl FnMut(&Attr)) -> Result<(), FsError> {
    let mut tree = volume.tree(top, Vec::new());
    while let Some((path, found)) = tree.next().await {
        match found {
            // It was removed since its parent was listed.
            Err(error) if !path.is_top() && error.is(farshore_types::ErrorKind::Stale) => {}
            Ok(_) if path.is_top() => {}
            found => visit(&found?),
        }
    }
    Ok(())
}
