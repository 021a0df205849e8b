//! Reads the loss manifest from all clusters that answer (decision 0089), and shows it to people.

use super::absent::{self, Gaps, render_ranges};
use super::clusters::{Clusters, NEEDED, USUAL, step};
use super::lines::{Summary, verb};
use super::survey::Survey;
use super::{bounded, changes};
use crate::Error;
use crate::buckets::Buckets;
use crate::text::{bytes, known};
use farshore_macros::boxed;
use farshore_types::loss::LossRecord;
use farshore_types::loss::{LostOperation, Verb};
use farshore_types::name::quoted;
use farshore_types::topology::RegionSpec;
use farshore_types::zone::ZoneId;
use farshore_types::{ClusterId, Ino, Lineage, MACHINE_VERSION, Role, Sequence, SessionId, rfc3339};
use farshore_wire::admin::AdminCall;
use farshore_wire::admin_client::AdminError;
use farshore_wire::handover::{HandoverCall, Standing};
use farshore_wire::manifest::{Manifest, Part};
use futures::future::join_all;
use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

/// The operations that change a file under all its names.
const OF_INODES: [Verb; 6] = [Verb::Write, Verb::Truncate, Verb::SetAttr, Verb::SetXattr, Verb::RemoveXattr, Verb::SetFlags];
/// Most further names of a file in a row of the table, and most inodes whose names one call asks for.
const OTHER_PATHS_SHOWN: usize = 3;
const ASKED_MAX: usize = 4096;

#[derive(Clone, Copy, Debug)]
pub struct Reading {
    /// Whether the newest lineage is sent to the clusters. That fences an old primary, which then records its tail.
    pub announces_lineage: bool,
    /// How long a cluster other than the primary may be silent.
    pub patience: Duration,
}

impl Reading {
    pub const USUAL: Reading = Reading { announces_lineage: true, patience: USUAL };
}

/// The loss manifest: what failovers have lost, as far as the clusters that answer know. It displays as a summary in sentences.
#[derive(Debug)]
pub struct Losses {
    pub(super) survey: Survey,
    pub(super) manifest: Manifest,
    /// The zone of each operation; empty if the volume has never had several.
    pub(super) zones: Vec<ZoneId>,
    /// The clusters that have given all their records.
    pub(super) answered: Vec<ClusterId>,
    /// Whether there was a failover, or a loss, that is not dismissed.
    pub is_open: bool,
    /// The files with absent blocks; `None` if the primary cannot list them.
    pub absent: Option<Vec<Gaps>>,
}

impl Losses {
    pub(super) async fn read(clusters: &Clusters, survey: &Survey, buckets: &Buckets<'_>, how: Reading) -> Result<Losses, Error> {
        let primary = clusters.region(&survey.primary())?;
        let progress = clusters.spinner("reading the loss manifest");
        let parts = clusters.deployment.topology.clusters().map(|region| async move {
            let patience = if region == primary { NEEDED } else { how.patience };
            let standing = recorded(clusters, region, how.announces_lineage.then_some(&survey.newest), patience).await?;
            let part = part(clusters, region, standing).await;
            part.inspect_err(|error| clusters.remark(&format!("the losses of {} cannot be read: {error}", region.name))).ok()
        });
        let parts: Vec<Part> = join_all(parts).await.into_iter().flatten().collect();
        let of_primary = parts.iter().find(|part| part.standing.role.is_primary() && part.standing.lineage == survey.newest);
        let Some(Part { standing, .. }) = of_primary else {
            let what = format!("the loss manifest cannot be read: {} does not answer as the primary", primary.name);
            return Err(Error::unavailable(what, "see `farshore status`, and repeat the command"));
        };
        let manifest = merge(clusters, primary, standing, &parts).await?;
        let failover = survey.newest.0.iter().skip(1).rfind(|epoch| !epoch.planned && epoch.rank() > standing.dismissed);
        let answered = parts.iter().map(|part| part.standing.cluster).collect();
        let is_open = failover.is_some();
        let mut losses = Losses { survey: survey.clone(), is_open, manifest, zones: vec![], answered, absent: Some(vec![]) };
        // No zone loses anything unless zone 0 leaves a tail.
        if is_open || parts.iter().any(|part| !part.records.is_empty()) {
            losses.add_zones(clusters, &parts, standing, how.announces_lineage).await?;
        }
        losses.manifest.keep_changed_inodes();
        losses.add_kept_paths(clusters, primary).await?;
        losses.is_open |= losses.manifest != Manifest::default();
        drop(progress);
        if failover.is_some() {
            losses.absent = absent::list(clusters, primary, failover, Some(buckets)).await;
        }
        Ok(losses.with_silent(&standing.roster))
    }

    /// Asks the primary for all names of the files that lost operations have changed. The record of an operation has only one, which the
    /// failover may have undone. Any zone may have the file, because its move may be undone too.
    #[boxed]
    async fn add_kept_paths(&mut self, clusters: &Clusters, primary: &RegionSpec) -> Result<(), Error> {
        let of = |verbs: &[Verb]| {
            BTreeSet::from_iter(self.manifest.operations.iter().filter(|op| verbs.contains(&op.verb)).filter_map(|op| op.ino))
        };
        // After a return from older disks, another file may have the number of one that was lost.
        let inos =
            Vec::from_iter(of(&OF_INODES).difference(&of(&[Verb::Create, Verb::Mkdir, Verb::Symlink, Verb::Clone])).copied());
        if inos.is_empty() {
            return Ok(());
        }
        let (further, mut names) = (clusters.further_zones(primary).await?, clusters.observer.path_names(primary));
        for asked in Vec::from_iter(std::iter::once(clusters).chain(&further)) {
            for (ino, path) in all_paths(asked, primary, &inos).await? {
                let path = if further.is_empty() { path } else { names.of(asked.deployment.zone(), &path).await };
                self.manifest.kept_paths.entry(ino).or_default().insert(path);
            }
        }
        names.check()
    }

    /// The names besides its own path under which the kept history has the file that an operation has changed.
    pub(super) fn other_paths<'a>(&'a self, op: &'a LostOperation) -> impl Iterator<Item = &'a [u8]> {
        let kept = op.ino.filter(|_| OF_INODES.contains(&op.verb)).and_then(|ino| self.manifest.kept_paths.get(&ino));
        kept.into_iter().flatten().map(Vec::as_slice).filter(move |path| Some(*path) != op.path.as_deref())
    }

    /// Counts each silent cluster as unread, because it may have been promoted without the other clusters' knowledge.
    fn with_silent(mut self, roster: &[ClusterId]) -> Losses {
        let silent = roster.iter().filter(|cluster| !self.answered.contains(cluster));
        let unread: BTreeSet<ClusterId> = silent.chain(&self.manifest.unread_clusters).copied().collect();
        self.manifest.unread_clusters = unread.into_iter().collect();
        self
    }

    /// Keeps only the operations of epochs with this number, and their files.
    pub(super) fn only(&mut self, epoch: u64) {
        let zones = self.zones.iter().zip(&self.manifest.operations).filter(|(_, op)| op.epoch.number == epoch);
        self.zones = zones.map(|(zone, _)| *zone).collect();
        self.manifest.operations.retain(|op| op.epoch.number == epoch);
        self.manifest.changes.retain(|change| change.epoch.number == epoch);
        let files: BTreeSet<_> = self.manifest.operations.iter().filter_map(|op| op.ino).collect();
        self.manifest.chunks.retain(|chunk| files.contains(&chunk.attr.ino));
        self.manifest.xattrs.retain(|of| files.contains(&of.ino));
    }

    /// The summary, in sentences.
    pub(super) fn render(&self) -> String {
        if !self.is_open && self.manifest.is_complete() {
            return "no loss manifest is open\n".to_owned();
        }
        let summary = self.summary();
        if !self.is_open {
            let unread = summary.unread_regions.join(", ");
            return format!("the regions that answer have no open loss manifest; a failover may be known in {unread}\n");
        }
        let Summary { operations, acknowledged, in_doubt, unread_entries_at_least: unread, .. } = summary;
        let (at_least, written) = (if summary.complete { "" } else { "at least " }, bytes(summary.bytes));
        let mut text = format!("lost operations: {at_least}{operations} ({acknowledged} acknowledged, {in_doubt} in doubt)");
        text += &format!(", which wrote {written}\n");
        if summary.control_changes > 0 {
            text += &format!("lost changes of regions, tokens and settings: {at_least}{}\n", summary.control_changes);
        }
        if unread > 0 {
            text += &format!("further lost entries, which nobody has read: at least {unread}\n");
        }
        text += &match summary.unread_regions.as_slice() {
            [] if summary.complete => "the manifest is complete\n".to_owned(),
            [] => "the manifest is not complete: no log has those entries any more\n".to_owned(),
            regions => format!("the manifest is not complete: more may be known in {}\n", regions.join(", ")),
        };
        format!("{text}files with absent blocks, whose reads give EIO: {}\n", absent::count(self.absent.as_deref()))
    }

    /// A table of the first lost operations; empty if there are none.
    pub fn operations_table(&self) -> String {
        let head = ["EPOCH", "TIME", "HOST", "STATUS", "OPERATION", "OFFSET+LENGTH", "PATH"];
        bounded(&head, &self.manifest.operations, &self.lister(), |op| {
            let path = op.path.as_deref().map_or_else(|| known(op.ino, |ino| format!("(inode {ino})")), quoted);
            let to = op.to.as_deref().map(|to| format!(" -> {}", quoted(to))).unwrap_or_default();
            let mut others = self.other_paths(op);
            let also: String = others.by_ref().take(OTHER_PATHS_SHOWN).map(|path| format!(", also {}", quoted(path))).collect();
            vec![
                op.epoch.number.to_string(),
                rfc3339(op.time.0),
                op.host.clone(),
                String::from(if op.acknowledged { "acknowledged" } else { "in doubt" }),
                verb(op),
                render_ranges(&op.ranges),
                path + &to + &also + if others.next().is_some() { " and more" } else { "" },
            ]
        })
    }

    /// A table of the first lost changes of regions, tokens and settings; empty if there are none.
    pub fn changes_table(&self) -> String {
        changes::table("undone", &self.changes(), &self.lister())
    }

    /// A table of the first files with absent blocks; empty if there are none.
    pub fn absent_table(&self) -> String {
        absent::table(self.absent.as_deref(), &self.lister())
    }

    fn lister(&self) -> String {
        format!("`farshore manifest export {}`", self.survey.record.name)
    }
}

impl fmt::Display for Losses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.render())
    }
}

/// Whether a cluster knows this lineage, and has recorded what it loses by it.
pub fn has_recorded(standing: &Standing, newest: &Lineage) -> bool {
    !standing.unrecorded && standing.newest.rank() >= newest.rank()
}

/// Returns the standing of a region's leader, after some time to record its tail. If the leader needs longer, the manifest lists its
/// cluster as unread.
async fn recorded(clusters: &Clusters, region: &RegionSpec, announce: Option<&Lineage>, patience: Duration) -> Option<Standing> {
    let first = clusters.poll_region(region, announce, patience).await.leader()?.clone();
    let is_ready = |now: &Standing| has_recorded(now, announce.unwrap_or(&now.newest));
    if is_ready(&first) || matches!(first.role, Role::Retired | Role::Unassigned) {
        return Some(first);
    }
    clusters.watch(region, announce, NEEDED, is_ready).await.or(Some(first))
}

/// The paths of all links that these inodes have in one zone; none if its leader is of a release that cannot tell.
async fn all_paths(zone: &Clusters, region: &RegionSpec, inos: &[Ino]) -> Result<Vec<(Ino, Vec<u8>)>, AdminError> {
    let mut all = vec![];
    for some in inos.chunks(ASKED_MAX) {
        let mut page = Some(0);
        while let Some(skipped) = page {
            let (paths, next): (Vec<(Ino, Vec<u8>)>, _) =
                match zone.ask_with_retry(region, &AdminCall::AllPaths { inos: some.to_vec(), skipped }, NEEDED).await {
                    Err(error) if error.is_unknown_call() => return Ok(all),
                    answer => answer?.try_into()?,
                };
            all.extend(paths);
            page = next;
        }
    }
    Ok(all)
}

/// Merges the parts of one zone. `standing` is the primary's.
pub(super) async fn merge(
    clusters: &Clusters,
    primary: &RegionSpec,
    standing: &Standing,
    parts: &[Part],
) -> Result<Manifest, AdminError> {
    let sessions: Vec<(SessionId, Sequence)> =
        clusters.ask_with_retry(primary, &step(HandoverCall::LastSequences), NEEDED).await?.try_into()?;
    Ok(Manifest::merge_in(clusters.deployment.zone(), standing, &sessions, parts))
}

pub(super) async fn part(clusters: &Clusters, region: &RegionSpec, standing: Standing) -> Result<Part, AdminError> {
    let (mut part, mut page) = (Part { standing, records: vec![] }, Some(vec![]));
    while let Some(from) = page {
        let call = step(HandoverCall::Losses { from, machine: MACHINE_VERSION });
        let (records, next): (Vec<LossRecord>, _) = clusters.ask_with_retry(region, &call, NEEDED).await?.try_into()?;
        part.records.extend(records);
        page = next;
    }
    Ok(part)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::handover::lines::BEGINNING;
    use farshore_types::zone::FOUNDED;
    use farshore_types::{Epoch, EpochId};

    #[test]
    fn law_22_only_a_further_zone_may_have_first_entries_that_their_cluster_does_not_remember() {
        let survey = Survey::sample([Some(9); 3]);
        let (mut lineage, id) = (survey.newest.clone(), EpochId { number: 2, cluster: ClusterId(1) });
        lineage.0.push(Epoch { id, parent: survey.newest.head_id(), start: FOUNDED, failovers: 1, ..Epoch::default() });
        let follow = |it: &Standing| Standing { lineage: lineage.clone(), newest: lineage.clone(), ..it.clone() };
        let parts = Vec::from_iter(survey.standings().map(|it| Part { standing: follow(it), records: vec![] }));
        let unread = |zone| Manifest::merge_in(ZoneId(zone), &parts[1].standing, &[], &parts).unread_clusters;
        assert_eq!([0, 1].map(unread), [vec![ClusterId(0)], vec![]]);
    }

    #[test]
    fn law_22_a_manifest_with_an_unread_region_never_says_that_nothing_is_lost() {
        let survey = Survey::sample([None, Some(9), None]);
        let manifest = Manifest { unread_clusters: vec![ClusterId(0)], ..Manifest::default() };
        let losses = Losses { survey, manifest, zones: vec![], answered: vec![], is_open: true, absent: None };
        let text = losses.render();
        assert!(text.contains("at least 0") && text.contains("may be known in us") && text.contains("EIO: unknown"), "{text}");
        let first = serde_json::to_string(&losses.lines().next().unwrap()).unwrap();
        assert!(first.starts_with(BEGINNING) && first.contains(r#""complete":false"#), "{first}");
    }

    #[test]
    fn law_22_a_silent_cluster_is_unread_also_if_no_failover_is_known() {
        let survey = Survey::sample([Some(9), None, None]);
        let (manifest, answered) = (Manifest::default(), vec![ClusterId(0)]);
        let alone =
            Losses { survey, manifest, zones: vec![], answered, is_open: false, absent: None }.with_silent(&[ClusterId(0)]);
        assert!(alone.summary().complete);
        let cut_off = alone.with_silent(&[ClusterId(0), ClusterId(1)]);
        assert!(!cut_off.summary().complete && cut_off.render().ends_with("may be known in eu\n"));
    }
}
