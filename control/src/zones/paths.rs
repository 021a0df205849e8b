//! Translates between the volume's paths and those within a zone.
//!
//! A zone knows a part only from its top down, and begins its paths with the top's hidden name, as in `/@0-274877906946/src`. The zone of
//! the junction knows the rest. A volume with one zone has no such paths, so nothing is translated there.

use crate::caller::CALL_DEADLINE;
use crate::{Deployment, Error, ErrorKind};
use farshore_macros::boxed;
use farshore_types::Ino;
use farshore_types::name::{names_of, text};
use farshore_types::trash::TRASH_NAMES;
use farshore_types::zone::{Climb, ZoneId, parse_top_name, shown_name, split_first, split_top, top_name};
use farshore_wire::admin::{AdminAnswer, AdminCall};
use futures::future::BoxFuture;
use std::collections::BTreeMap;
use tokio::sync::OnceCell;

/// Most junctions that one call asks for.
const ASKED_MAX: usize = 1024;
/// Most answers that are remembered. At the bound all are forgotten.
const REMEMBERED_MAX: usize = 1 << 20;
/// How often a path is followed, because a directory on it may have changed its zone between two calls.
pub(crate) const ATTEMPTS_MAX: usize = 4;

/// Calls the leader of any zone in one cluster.
pub trait AskZone: Send + Sync {
    fn ask_zone(&self, zone: ZoneId, call: AdminCall) -> BoxFuture<'_, Result<AdminAnswer, Error>>;
}

/// A cluster of a deployment. Each call makes one attempt, because a view must not wait for a cluster that is lost.
pub struct Cluster {
    deployment: Deployment,
    /// `None` means the primary.
    region: Option<String>,
    zones: OnceCell<Vec<Deployment>>,
}

impl Cluster {
    pub(crate) fn new(deployment: &Deployment, region: Option<&str>) -> Cluster {
        Cluster { deployment: deployment.clone(), region: region.map(str::to_owned), zones: OnceCell::new() }
    }

    pub(crate) async fn zones(&self) -> Result<&[Deployment], Error> {
        Ok(self.zones.get_or_try_init(|| self.deployment.zones()).await?)
    }
}

impl AskZone for Cluster {
    fn ask_zone(&self, zone: ZoneId, call: AdminCall) -> BoxFuture<'_, Result<AdminAnswer, Error>> {
        Box::pin(async move {
            let asked = numbered(self.zones().await?, zone)?;
            let caller = asked.caller(CALL_DEADLINE)?;
            match &self.region {
                Some(name) => Ok(caller.ask(asked.region(name)?, &call).await?),
                None => Ok(caller.ask_primary(&call).await?),
            }
        })
    }
}

/// The primary of a volume with these zones. Each call waits for it, as the other calls of a change do.
pub(crate) struct Primary<'z>(pub &'z [Deployment]);

impl AskZone for Primary<'_> {
    fn ask_zone(&self, zone: ZoneId, call: AdminCall) -> BoxFuture<'_, Result<AdminAnswer, Error>> {
        Box::pin(async move {
            // With one zone, any directory of the root may have a name like that of a top.
            if self.0.len() == 1 && matches!(call, AdminCall::Paths { .. } | AdminCall::PathsBeforeRemoval { .. }) {
                return Ok(AdminAnswer::Paths { paths: vec![] });
            }
            numbered(self.0, zone)?.call_primary(&call).await
        })
    }
}

/// A cluster that gives a directory in the trash the path that it was removed from.
pub(crate) struct BeforeRemoval<C>(pub C);

impl<C: AskZone> AskZone for BeforeRemoval<C> {
    fn ask_zone(&self, zone: ZoneId, call: AdminCall) -> BoxFuture<'_, Result<AdminAnswer, Error>> {
        match call {
            AdminCall::Paths { inos } => self.0.ask_zone(zone, AdminCall::PathsBeforeRemoval { inos }),
            call => self.0.ask_zone(zone, call),
        }
    }
}

impl Deployment {
    /// The zone in which a path of the volume ends, and the path within it. A path that does not exist belongs to the zone in which it
    /// breaks off. Asks the primary.
    #[doc(hidden)]
    #[boxed]
    pub async fn locate_path(&self, path: &[u8]) -> Result<(Deployment, Vec<u8>), Error> {
        let zones = self.zones().await?;
        let (zone, within) = locate(&zones, path).await?;
        Ok((zone.clone(), within))
    }
}

/// As [`Deployment::locate_path`], for a caller that has the volume's zones.
pub(crate) async fn locate<'z>(zones: &'z [Deployment], path: &[u8]) -> Result<(&'z Deployment, Vec<u8>), Error> {
    let (zone, within) = locate_with(&Primary(zones), zones.len(), path).await?;
    Ok((numbered(zones, zone)?, within))
}

/// As [`locate`], at any cluster of a volume with `count` zones.
pub(crate) async fn locate_with(cluster: &dyn AskZone, count: usize, path: &[u8]) -> Result<(ZoneId, Vec<u8>), Error> {
    let exists = |(zone, _): &(ZoneId, Vec<u8>)| usize::from(zone.0) < count;
    let first = in_reserved(path).filter(exists).unwrap_or((ZoneId::FIRST, path.to_vec()));
    let ((mut zone, mut within), mut attempts) = (first.clone(), 1..ATTEMPTS_MAX);
    // Each junction uses up a name of the path.
    let calls = if count > 1 && names_of(path).next().is_some() { ATTEMPTS_MAX * (names_of(path).count() + 1) } else { 0 };
    for _ in 0..calls {
        match cluster.ask_zone(zone, AdminCall::Resolve { path: within.clone() }).await {
            Ok(AdminAnswer::Resolved { ino, zone: Some(next), rest }) => {
                (zone, within) = (next, joined(&top_name(zone, ino), &rest));
            }
            Err(error) if error.kind != ErrorKind::Refused => return Err(error),
            Err(_) if within != first.1 && attempts.next().is_some() => (zone, within) = first.clone(),
            _ => break,
        }
    }
    Ok((zone, within))
}

/// The paths within a zone of those of its inodes that have one.
pub(crate) async fn paths_in(cluster: &dyn AskZone, zone: ZoneId, inos: &[Ino]) -> Result<BTreeMap<Ino, Vec<u8>>, Error> {
    let mut named = BTreeMap::new();
    for some in inos.chunks(ASKED_MAX) {
        let paths: Vec<(Ino, Vec<u8>)> = cluster.ask_zone(zone, AdminCall::Paths { inos: some.to_vec() }).await?.try_into()?;
        named.extend(paths);
    }
    Ok(named)
}

fn numbered(zones: &[Deployment], zone: ZoneId) -> Result<&Deployment, Error> {
    zones
        .get(usize::from(zone.0))
        .ok_or_else(|| Error::unavailable(format!("zone {zone} was added meanwhile"), "repeat the command"))
}

/// Turns the paths that zones report into the volume's. It asks for each junction once, so it does not notice later renames. A path whose
/// junction cannot be found keeps its top's hidden name.
pub struct PathNames<C = Cluster> {
    cluster: C,
    /// Each junction's path within its own zone.
    answers: BTreeMap<(ZoneId, Ino), Option<Vec<u8>>>,
    /// The zones that have failed to answer. They are not asked again.
    silent: BTreeMap<ZoneId, Error>,
}

impl PathNames {
    /// For the deployment's only volume. Asks nobody yet.
    pub fn new(deployment: &Deployment) -> PathNames {
        PathNames::asking(Cluster::new(deployment, None))
    }

    /// Asks this region's cluster instead of the primary.
    pub fn in_region(mut self, region: &str) -> PathNames {
        self.cluster.region = Some(region.to_owned());
        self
    }
}

impl<C: AskZone> PathNames<C> {
    pub fn asking(cluster: C) -> PathNames<C> {
        PathNames { cluster, answers: BTreeMap::new(), silent: BTreeMap::new() }
    }

    /// Leaves out a zone that has just failed another call, so that no path waits for it.
    pub(crate) fn skip(&mut self, zone: ZoneId, error: Error) {
        self.silent.insert(zone, error);
    }

    /// Whether every zone that was asked has answered.
    pub fn is_complete(&self) -> bool {
        self.silent.is_empty()
    }

    /// Fails if a zone has not answered, for a caller that selects by the paths.
    pub fn check(&self) -> Result<(), Error> {
        self.silent.values().next().cloned().map_or(Ok(()), Err)
    }

    /// The volume's path for one that `zone` has reported.
    #[boxed]
    pub async fn of(&mut self, zone: ZoneId, path: &[u8]) -> Vec<u8> {
        let mut attempts = 1..ATTEMPTS_MAX;
        loop {
            let (mut climb, mut crossed) = (Climb::new(zone, path.to_vec()), vec![]);
            while let Some((above, top)) = climb.junction() {
                let Some(junction) = self.of_junction(above, top).await else { break };
                climb.cross(junction);
                crossed.push((above, top));
            }
            // Answers from before and after a transfer can point at each other.
            let may_repeat = climb.junction().is_none() && attempts.next().is_some();
            match climb.finish() {
                Err(_) if may_repeat => crossed.iter().for_each(|asked| drop(self.answers.remove(asked))),
                Ok(path) | Err(path) => return path,
            }
        }
    }

    /// The volume's path for an inode. Any zone can begin the search, so it asks zone 0, as if another one had pointed there.
    pub(crate) async fn of_inode(&mut self, ino: Ino) -> Vec<u8> {
        self.of(ZoneId(1), &[b"/", &top_name(ZoneId::FIRST, ino)[..]].concat()).await
    }

    /// The path of a junction within its zone.
    pub async fn of_junction(&mut self, zone: ZoneId, junction: Ino) -> Option<&[u8]> {
        self.learn(zone, &[junction]).await;
        self.answers.get(&(zone, junction))?.as_deref()
    }

    /// As [`PathNames::of`], for a path that [`text`] has written.
    pub async fn of_text(&mut self, zone: ZoneId, path: &str) -> String {
        text(&self.of(zone, path.as_bytes()).await)
    }

    /// As [`PathNames::learn`], for the hidden names with which these paths of a zone begin. Each moved file has its own.
    pub(crate) async fn learn_tops(&mut self, zone: ZoneId, paths: Vec<&[u8]>) {
        let mut tops = BTreeMap::<ZoneId, Vec<Ino>>::new();
        for (above, top, _) in paths.into_iter().filter_map(|path| split_top(zone, path)) {
            tops.entry(above).or_default().push(top);
        }
        for (above, mut inos) in tops {
            inos.dedup();
            self.learn(above, &inos).await;
        }
    }

    /// Asks a zone for many of its junctions at once, which saves [`PathNames::of`] a call for each.
    #[boxed]
    pub async fn learn(&mut self, zone: ZoneId, junctions: &[Ino]) {
        if self.answers.len() >= REMEMBERED_MAX {
            self.answers.clear();
        }
        let mut unknown = junctions.to_vec();
        unknown.retain(|ino| !self.answers.contains_key(&(zone, *ino)));
        if self.silent.contains_key(&zone) {
            return;
        }
        match paths_in(&self.cluster, zone, &unknown).await {
            Ok(paths) => self.answers.extend(unknown.into_iter().map(|ino| ((zone, ino), paths.get(&ino).cloned()))),
            Err(error) => drop(self.silent.insert(zone, error)),
        }
    }
}

/// Whether [`PathNames::of`] has not found a junction of this path.
pub(crate) fn is_unnamed(path: &[u8]) -> bool {
    split_first(path).is_some_and(|(first, _)| parse_top_name(first).is_some())
}

/// The names of both paths, each after one slash.
pub(crate) fn joined(above: &[u8], below: &[u8]) -> Vec<u8> {
    names_of(above).chain(names_of(below)).flat_map(|name| [b"/", name]).flatten().copied().collect()
}

pub(super) fn is_trash_name(name: &[u8]) -> bool {
    TRASH_NAMES.iter().any(|own| own.as_bytes() == name)
}

/// The further zone whose trash has this name in that of zone 0.
fn zone_named(name: &[u8]) -> Option<ZoneId> {
    let zone = ZoneId(str::from_utf8(name).ok()?.strip_prefix("zone-")?.parse().ok()?);
    (!zone.is_first() && shown_name(zone).as_bytes() == name).then_some(zone)
}

/// Where the volume shows a zone's trash, if its root calls that `directory`.
pub(crate) fn reserved_path(directory: &str, zone: ZoneId) -> String {
    if zone.is_first() { format!("/{directory}") } else { format!("/{directory}/{}", shown_name(zone)) }
}

/// Turns `/.trash/zone-2/x` into `/.trash/x` of zone 2.
pub(crate) fn in_reserved(path: &[u8]) -> Option<(ZoneId, Vec<u8>)> {
    let path = joined(b"", path);
    let (first, rest) = split_first(&path).filter(|(first, _)| is_trash_name(first))?;
    let (second, rest) = split_first(rest)?;
    Some((zone_named(second)?, joined(first, rest)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn junctions_that_form_a_loop_end_a_climb() {
        let [one, two] = [(1, 2), (2, 1)].map(|(own, above)| format!("/@{above}-{}/d", ZoneId(own).root().0 + 1));
        let mut climb = Climb::new(ZoneId(1), one.clone().into());
        while let Some((above, _)) = climb.junction() {
            climb.cross(if above == ZoneId(1) { one.as_bytes() } else { two.as_bytes() });
        }
        assert!(climb.finish().is_err());
    }

    #[test]
    fn only_the_exact_name_of_an_own_top_begins_a_part() {
        let (zone, top) = (ZoneId(2), Ino(ZoneId(2).root().0 + 1));
        assert_eq!(split_top(zone, format!("/@1-{top}/a/b").as_bytes()), Some((ZoneId(1), top, &b"/a/b"[..])));
        for other in [format!("/@2-{top}"), format!("/@01-{top}"), format!("/a/@1-{top}"), "inode 7".into()] {
            assert_eq!(split_top(zone, other.as_bytes()), None, "{other}");
        }
    }

    #[test]
    fn the_trash_of_a_further_zone_lies_in_that_of_the_first() {
        assert_eq!(Climb::new(ZoneId(2), b"/.trash/x".into()).finish().unwrap(), b"/.trash/zone-2/x");
        assert_eq!(Climb::new(ZoneId::FIRST, b"/.trash/x".into()).finish().unwrap(), b"/.trash/x");
        assert_eq!(in_reserved(b"/.trash/zone-2/x"), Some((ZoneId(2), b"/.trash/x".into())));
        for other in ["/.trash/zone-0", "/.trash/zone-02", "/a/zone-2", "/.trash"] {
            assert_eq!(in_reserved(other.as_bytes()), None, "{other}");
        }
    }
}
