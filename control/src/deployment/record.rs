//! `world.json`: which deployment a directory belongs to, and the ids that were drawn for it once.
//!
//! Ids are drawn before anything is started, so that a repeated `up` uses the same ones after an interruption.

use super::dir::Directory;
use crate::error::{Error, io_error};
use farshore_disk::write_durably;
use farshore_types::topology::{NodeSpec, RegionSpec, Topology, VolumeSpec};
use farshore_types::{BucketUrl, ClusterId, Uuid};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io::ErrorKind;

mod first_release;
mod hosts;
mod volumes;

const MAGIC: &str = "farshore-world";
const VERSION: u32 = 1;
/// Lines of difference that an error shows at most.
const DIFFERENCE_LINES_MAX: usize = 20;
/// Most earlier topologies that are kept. The oldest goes first.
const EARLIER_MAX: usize = 16;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    magic: String,
    version: u32,
    pub name: String,
    /// 32 hexadecimal digits, as all ids here.
    #[serde(rename = "world")]
    pub id: String,
    pub volumes: BTreeMap<String, VolumeIds>,
    pub topology: String,
    /// The topology that processes may still run on, while `apply` changes the deployment to `topology`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    before: Option<String>,
    /// The number of each region's cluster. It never changes, whatever the order of the file (law 23).
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    clusters: BTreeMap<String, u8>,
    /// Regions whose cluster was created. It must not be created again: nodes that are all new would form a second cluster beside
    /// it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    founded: Vec<String>,
    /// By region: the URL of the bucket that has got its identity object. The same identity is never written again, because a bucket that
    /// has lost its identity has lost its blocks too (law 12).
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    marked: BTreeMap<String, String>,
    /// Earlier topologies, the oldest first. They say where the keys of replaced buckets are.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    earlier: Vec<String>,
    /// Whether the nodes run on several hosts. Then this record is only what this host knows.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    hosts: bool,
    /// CRC-32C of the JSON of this record with 0 here.
    checksum: u32,
}

/// How a topology file differs from the running deployment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    None,
    Nodes,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeIds {
    pub uuid: String,
    /// By region: the uuid in the bucket's identity object.
    pub buckets: BTreeMap<String, String>,
    /// The regions in which one of several volumes is still to be bootstrapped.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    new_in: Vec<String>,
}

impl Record {
    /// A record with new ids from `draw`.
    pub fn draw(topology: &Topology, mut draw: impl FnMut() -> Uuid) -> Record {
        let id = draw().to_string();
        let mut volumes = BTreeMap::new();
        if let [volume] = topology.volumes() {
            let buckets = topology.regions().iter().map(|region| (region.name.clone(), draw().to_string())).collect();
            volumes.insert(volume.name.clone(), VolumeIds { uuid: draw().to_string(), buckets, new_in: vec![] });
        }
        let mut record = Record {
            magic: MAGIC.to_owned(),
            version: VERSION,
            name: topology.name.clone(),
            id,
            volumes,
            topology: topology.text.clone(),
            before: None,
            clusters: topology.clusters().filter_map(|region| Some((region.name.clone(), region.cluster?.0))).collect(),
            founded: Vec::new(),
            marked: BTreeMap::new(),
            earlier: Vec::new(),
            hosts: false,
            checksum: 0,
        };
        record.add_volumes(topology, draw);
        record
    }

    /// Gives the clusters of a topology the numbers that they have in this deployment.
    pub fn number(&self, topology: &mut Topology) {
        topology.number_clusters(|region| self.clusters.get(region).copied().map(ClusterId));
    }

    /// The topology that the deployment runs on; while `apply` is at work, the one before.
    pub fn running(&self, dir: &Directory) -> Result<Topology, Error> {
        self.parse(self.before.as_ref().unwrap_or(&self.topology), dir)
    }

    /// The last declared topology.
    pub fn declared(&self, dir: &Directory) -> Result<Topology, Error> {
        self.parse(&self.topology, dir)
    }

    /// All topologies whose buckets may still be in use, the newest first.
    pub fn topologies(&self, dir: &Directory) -> Vec<Topology> {
        let texts = [&self.topology].into_iter().chain(&self.before).chain(self.earlier.iter().rev());
        texts.filter_map(|text| self.parse(text, dir).ok()).collect()
    }

    fn parse(&self, text: &str, dir: &Directory) -> Result<Topology, Error> {
        let mut topology = Topology::parse(text, dir.topology())?;
        self.number(&mut topology);
        Ok(topology)
    }

    /// Records that `apply` begins to change the deployment to this topology. Draws the uuids of new buckets: a repeated `apply` uses the same.
    /// `replaced` has the regions that get another bucket, and the uuids of their present ones.
    pub fn begin_change(&mut self, topology: &Topology, replaced: &[(&str, Uuid)], mut draw: impl FnMut() -> Uuid) {
        if self.topology != topology.text {
            self.earlier.push(self.topology.clone());
            self.earlier.drain(..self.earlier.len().saturating_sub(EARLIER_MAX));
        }
        if self.before.is_none() {
            self.before = Some(std::mem::replace(&mut self.topology, topology.text.clone()));
        }
        self.topology.clone_from(&topology.text);
        for ids in self.volumes.values_mut() {
            for region in topology.regions() {
                let id = ids.buckets.entry(region.name.clone()).or_insert_with(|| draw().to_string());
                if replaced.iter().any(|(name, present)| *name == region.name && present.to_string() == *id) {
                    *id = draw().to_string();
                }
            }
        }
        self.checksum = self.sum();
    }

    /// Restores the id of a region's present bucket, after a replacement has turned out to be unnecessary.
    pub fn keep_bucket(&mut self, region: &str, bucket: Uuid) {
        self.volumes.values_mut().filter_map(|ids| ids.buckets.get_mut(region)).for_each(|id| *id = bucket.to_string());
        self.checksum = self.sum();
    }

    /// Records the number that the volume has given to a region's cluster.
    pub fn set_cluster(&mut self, region: &str, cluster: ClusterId) {
        self.clusters.insert(region.to_owned(), cluster.0);
        self.checksum = self.sum();
    }

    /// The regions that have a cluster in this deployment, with its number.
    pub fn clusters(&self) -> Vec<(String, ClusterId)> {
        self.clusters.iter().map(|(region, cluster)| (region.clone(), ClusterId(*cluster))).collect()
    }

    /// Records that a region's cluster has left. The region may get a new one.
    pub fn forget_cluster(&mut self, region: &str) {
        self.clusters.remove(region);
        self.founded.retain(|name| name != region);
        self.checksum = self.sum();
    }

    /// Whether the bucket that is declared for a region has got its identity object.
    pub fn is_marked(&self, region: &RegionSpec) -> bool {
        let marked = self.marked.get(&region.name).and_then(|url| BucketUrl::parse(url).ok());
        marked.is_some_and(|marked| marked.has_location_of(&region.bucket.url))
    }

    pub fn set_marked(&mut self, region: &RegionSpec) {
        self.marked.insert(region.name.clone(), region.bucket.url.to_string());
        self.checksum = self.sum();
    }

    /// Records that the deployment is as declared.
    pub fn end_change(&mut self) {
        self.before = None;
        self.checksum = self.sum();
    }

    /// Whether an `apply` was interrupted.
    pub fn is_changing(&self) -> bool {
        self.before.is_some()
    }

    /// Whether the region's cluster was created.
    pub fn is_founded(&self, region: &str) -> bool {
        self.founded.iter().any(|name| name == region)
    }

    /// Records that the clusters of these regions were created. Returns whether the record has changed.
    pub fn found(&mut self, regions: &[&RegionSpec]) -> bool {
        let names = regions.iter().filter(|region| !region.nodes.is_empty()).map(|region| region.name.clone());
        let new: Vec<String> = names.filter(|name| !self.is_founded(name)).collect();
        if new.is_empty() {
            return false;
        }
        self.founded.extend(new);
        self.checksum = self.sum();
        true
    }

    /// Records the topology that the file declares now. The caller has checked it with [`Record::change`].
    pub fn declare(&mut self, topology: &Topology) {
        self.topology.clone_from(&topology.text);
        self.checksum = self.sum();
    }

    /// The uuid of a volume, and those of its buckets by region.
    pub fn ids(&self, volume: &str) -> Option<(Uuid, BTreeMap<&str, Uuid>)> {
        let ids = self.volumes.get(volume)?;
        let buckets = ids.buckets.iter().map(|(region, id)| Some((region.as_str(), Uuid::parse(id)?)));
        Some((Uuid::parse(&ids.uuid)?, buckets.collect::<Option<_>>()?))
    }

    pub fn to_json(&self) -> String {
        serde_json::to_string_pretty(self).expect("plain data always serialises") + "\n"
    }

    pub fn from_json(text: &str) -> Result<Record, String> {
        let record: Record = serde_json::from_str(text).map_err(|error| format!("it is no deployment's record: {error}"))?;
        if record.magic != MAGIC || record.version != VERSION {
            return Err(format!("it says {} version {}; this version reads {MAGIC} {VERSION}", record.magic, record.version));
        }
        if record.checksum != record.sum() {
            return Err("its checksum does not match: it was changed or is damaged".to_owned());
        }
        Ok(record)
    }

    /// The record of the deployment in `dir`; `None` if the directory has none. Fails if the directory must be converted first.
    pub fn load(dir: &Directory) -> Result<Option<Record>, Error> {
        Record::load_any(dir)?.map(|record| record.check_converted(dir).map(|()| record)).transpose()
    }

    /// Like [`Record::load`], but also for a directory that must be converted.
    pub fn load_any(dir: &Directory) -> Result<Option<Record>, Error> {
        let path = dir.record();
        match std::fs::read_to_string(&path) {
            Ok(text) => Record::from_json(&text).map(Some).map_err(|why| {
                Error::failed(format!("cannot use {}: {why}", path.display()), "name another --dir, or bring the file back")
            }),
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(None),
            Err(error) => Err(io_error("read", &path, &error)),
        }
    }

    pub fn save(&self, dir: &Directory) -> Result<(), Error> {
        let write = |path: &std::path::Path, text: &str| {
            write_durably(path, text.as_bytes(), 0o600).map_err(|error| io_error("write", path, &error))
        };
        write(&dir.topology(), &self.topology)?;
        write(&dir.record(), &self.to_json())
    }

    /// Compares a topology file with the running deployment. Only the regions' nodes and workers may differ. Any other difference is an error, and
    /// so is the directory of another deployment.
    pub fn change(&self, dir: &Directory, topology: &Topology) -> Result<Change, Error> {
        self.check_name(dir, topology)?;
        let running = self.declared(dir)?;
        // One volume's part of a topology has the text of the whole.
        let whole = (running.volumes().len() > 1).then(|| self.parse(&topology.text, dir)).transpose()?;
        let (origin, topology) = (&topology.origin, whole.as_ref().unwrap_or(topology));
        let settings = |topology: &Topology| {
            let console = (topology.console, topology.anonymous_api, topology.webhook.clone());
            (console, topology.raft, topology.log, topology.session_lease)
        };
        let same = has_same_volumes(&running, topology)
            && running.placement() == topology.placement()
            && settings(&running) == settings(topology);
        if same && in_order(&running) == in_order(topology) {
            let has_same_worker = |region: &RegionSpec| running.has_worker(&region.name) == topology.has_worker(&region.name);
            return Ok(if running.regions().iter().all(has_same_worker) { Change::None } else { Change::Nodes });
        }
        if same && nodes_alone_differ(&in_order(&running), &in_order(topology)) {
            return Ok(Change::Nodes);
        }
        let what =
            format!("{} has changed since the deployment {:?} in {} began", origin.display(), self.name, dir.root().display());
        let fix =
            "`farshore plan` says what that means for the running deployment, and `farshore apply` changes it. The difference:";
        Err(Error::invalid(what, format!("{fix}\n{}", difference(&self.topology, &topology.text))))
    }

    /// Refuses the directory of another deployment.
    pub fn check_name(&self, dir: &Directory, topology: &Topology) -> Result<(), Error> {
        if self.name == topology.name {
            return Ok(());
        }
        let what = format!(
            "{} holds the deployment {:?}, and the topology declares {:?}",
            dir.root().display(),
            self.name,
            topology.name
        );
        Err(Error::invalid(what, "name the other deployment's topology with --topology, or another --dir"))
    }

    fn sum(&self) -> u32 {
        let mut plain = self.clone();
        plain.checksum = 0;
        crc32c::crc32c(&serde_json::to_vec(&plain).expect("plain data always serialises"))
    }
}

/// The regions and their further sets by name, because their order in the file means nothing to a running deployment.
fn in_order(topology: &Topology) -> Vec<&RegionSpec> {
    let mut sets: Vec<_> = topology.regions().iter().flat_map(|region| topology.sets_of(region)).collect();
    sets.sort_by_key(|(name, set)| (&set.name, *name));
    sets.into_iter().map(|(_, set)| set).collect()
}

/// Leaving `trash_days` or `packing` out keeps its value, so that is no change.
fn has_same_volumes(old: &Topology, new: &Topology) -> bool {
    let like = |(old, new): (&VolumeSpec, &VolumeSpec)| {
        // In a file of an earlier release, a missing key meant 0.
        let is_change = new.declares_trash_days && (old.declares_trash_days || new.trash_days != 0);
        let &VolumeSpec { trash_days, declares_trash_days, .. } = if is_change { new } else { old };
        *old == VolumeSpec { trash_days, declares_trash_days, ..new.clone() }
    };
    let packs_alike = |volume: &VolumeSpec| new.packing(&volume.name).is_none_or(|it| Some(it) == old.packing(&volume.name));
    old.volumes().len() == new.volumes().len()
        && old.volumes().iter().zip(new.volumes()).all(like)
        && new.volumes().iter().all(packs_alike)
        && new.volumes().iter().all(|volume| new.zones(&volume.name) == old.zones(&volume.name))
}

/// Whether regions differ only in which nodes they have. At least one stays in each region, and none changes its address.
fn nodes_alone_differ(old: &[&RegionSpec], new: &[&RegionSpec]) -> bool {
    let like = |old: &RegionSpec, new: &RegionSpec| {
        let stays = |node: &NodeSpec| new.members().find(|other| other.name == node.name);
        let kept: Vec<_> = old.members().filter_map(|node| Some((node, stays(node)?))).collect();
        let rest = RegionSpec { nodes: old.nodes.clone(), standby: old.standby.clone(), ..new.clone() };
        let goes_on = old.nodes.is_empty() || !kept.is_empty();
        rest == *old && goes_on && kept.iter().all(|(node, stays)| *node == *stays)
    };
    old.len() == new.len() && old.iter().zip(new).all(|(old, new)| like(old, new))
}

/// Lines that only one of two texts has.
fn difference(old: &str, new: &str) -> String {
    let only = |mark: &str, these: &str, others: &str| -> Vec<String> {
        let missing = these.lines().filter(|line| !line.trim().is_empty() && !others.lines().any(|other| other == *line));
        missing.map(|line| format!("{mark} {line}")).collect()
    };
    let mut lines = only("-", old, new);
    lines.extend(only("+", new, old));
    let more = lines.len().saturating_sub(DIFFERENCE_LINES_MAX);
    lines.truncate(DIFFERENCE_LINES_MAX);
    if more > 0 {
        lines.push(format!("and {more} more lines"));
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::deployment::DATA_REGION;

    const TEXT: &str = include_str!("../../../topology.toml");

    fn record() -> Record {
        let mut next = 0;
        Record::draw(&Topology::parse(TEXT, "t").unwrap(), || {
            next += 1;
            Uuid([next; 16])
        })
    }

    #[test]
    fn law_26_golden_record() {
        let record = Record { topology: "x".into(), ..record() };
        let json = serde_json::to_string(&Record { checksum: record.sum(), ..record }).unwrap();
        let golden = concat!(
            r#"{"magic":"farshore-world","version":1,"name":"demo","world":"01010101010101010101010101010101","#,
            r#""volumes":{"demo":{"uuid":"04040404040404040404040404040404","buckets":{"eu-west":"03030303030303030303030303030303","#,
            r#""us-east":"02020202020202020202020202020202"}}},"topology":"x","clusters":{"eu-west":1,"us-east":0},"checksum":"#
        );
        assert_eq!(json.rsplit_once(':').unwrap().0.to_owned() + ":", golden);
        Record::from_json(&json).unwrap();
        assert!(Record::from_json(&json.replace("\"x\"", "\"y\"")).unwrap_err().contains("checksum"));
        assert!(Record::from_json(&json.replace("\"version\":1", "\"version\":2")).unwrap_err().contains("version 2"));
        farshore_mutate::each(json.as_bytes(), |bytes| Record::from_json(&String::from_utf8_lossy(bytes)).is_ok());
    }

    #[test]
    fn it_is_kept_and_its_ids_are_ids() {
        let dir = tempfile::tempdir().unwrap();
        let deployment = Directory::new(dir.path());
        assert_eq!(Record::load(&deployment).unwrap(), None);
        let record = record();
        record.save(&deployment).unwrap();
        assert_eq!(Record::load(&deployment).unwrap(), Some(record.clone()));
        assert_eq!(record.ids("demo").unwrap().1["eu-west"], Uuid([3; 16]));
        assert!(record.ids("other").is_none());
    }

    #[test]
    fn a_changed_topology_is_refused_with_the_difference_and_a_changed_comment_is_not() {
        let deployment = Directory::new("/w");
        let parse = |text: &str| Topology::parse(text, "t.toml").unwrap();
        assert_eq!(record().change(&deployment, &parse(&TEXT.replace("# Two regions", "# 2 regions"))).unwrap(), Change::None);
        let error = record().change(&deployment, &parse(&TEXT.replace("rpo_data = \"10s\"", "rpo_data = \"20s\""))).unwrap_err();
        assert!(error.fix.contains("+ mirrors") && error.fix.contains("\"20s\"") && error.fix.contains("- mirrors"), "{error}");
        let error = record().change(&deployment, &parse(&TEXT.replace("name = \"demo\"", "name = \"other\""))).unwrap_err();
        assert!(error.what.contains("\"demo\"") && error.what.contains("\"other\""), "{error}");
    }

    #[test]
    fn nodes_may_come_and_go_but_not_all_at_once_and_not_move() {
        let deployment = Directory::new("/w");
        let change = |edits: &[(&str, &str)]| {
            let text = edits.iter().fold(TEXT.to_owned(), |text, (old, new)| text.replace(old, new));
            record().change(&deployment, &Topology::parse(&text, "t.toml").unwrap())
        };
        let (b, d) = ("\"use-b\", listen = \"127.0.0.1:7412\"", "\"use-d\", listen = \"127.0.0.1:7414\"");
        assert_eq!(change(&[(b, d)]).unwrap(), Change::Nodes);
        let all = [("\"use-a\"", "\"use-x\""), ("\"use-b\"", "\"use-y\""), ("\"use-c\"", "\"use-z\"")];
        assert_eq!(change(&all[..2]).unwrap(), Change::Nodes);
        assert!(change(&all).unwrap_err().fix.contains("farshore apply"));
        assert!(change(&[("127.0.0.1:7412", "127.0.0.1:7414")]).unwrap_err().fix.contains("farshore apply"));
    }

    #[test]
    fn nodes_come_and_go_beside_a_region_that_has_only_a_bucket() {
        let parse = |text: &str| Topology::parse(&format!("{text}{DATA_REGION}"), "t").unwrap();
        let record = Record::draw(&parse(TEXT), Default::default);
        let other_node = parse(&TEXT.replace("\"use-b\"", "\"use-d\""));
        assert_eq!(record.change(&Directory::new("/w"), &other_node).unwrap(), Change::Nodes);
        assert!(!record.clone().found(&[parse(TEXT).region("gcp-us").unwrap()]), "it has no cluster to make");
    }

    #[test]
    fn law_23_the_order_of_the_file_changes_no_number() {
        let (at, record) = (TEXT.find("[region.us-east]").unwrap(), record());
        let (head, regions) = TEXT.split_at(at);
        let (first, rest) = regions.split_at(regions.find("[region.eu-west]").unwrap());
        let (second, volume) = rest.split_at(rest.find("[volume.demo]").unwrap());
        let mut other = Topology::parse(&[head, second, first, volume].concat(), "t").unwrap();
        assert_eq!(other.region("eu-west").unwrap().cluster, Some(ClusterId(0)));
        record.number(&mut other);
        assert_eq!(other.region("eu-west").unwrap().cluster, Some(ClusterId(1)));
        assert_eq!(record.change(&Directory::new("/w"), &other).unwrap(), Change::None);
    }

    #[test]
    fn a_change_that_was_interrupted_goes_on_from_what_runs_with_the_same_ids() {
        let parse = |text: &str| Topology::parse(text, "t").unwrap();
        let (mut record, deployment) = (record(), Directory::new("/w"));
        let with_region = parse(&format!("{TEXT}{DATA_REGION}"));
        record.begin_change(&with_region, &[], || Uuid([9; 16]));
        record.begin_change(&with_region, &[("gcp-us", Uuid([7; 16]))], || Uuid([8; 16]));
        let record = &mut Record::from_json(&record.to_json()).unwrap();
        assert_eq!(record.ids("demo").unwrap().1["gcp-us"], Uuid([9; 16]));
        assert!(record.is_changing() && record.running(&deployment).unwrap().region("gcp-us").is_none());
        record.begin_change(&with_region, &[("gcp-us", Uuid([9; 16]))], || Uuid([8; 16]));
        assert_eq!(record.ids("demo").unwrap().1["gcp-us"], Uuid([8; 16]), "a bucket is replaced by one with another id");
        record.end_change();
        assert!(!record.is_changing() && record.running(&deployment).unwrap().region("gcp-us").is_some());
    }

    #[test]
    fn a_cluster_is_made_once() {
        let topology = Topology::parse(TEXT, "t").unwrap();
        let mut record = record();
        let regions: Vec<&RegionSpec> = topology.regions().iter().collect();
        assert!(record.found(&regions[..1]) && record.is_founded("us-east") && !record.is_founded("eu-west"));
        assert!(record.found(&regions) && !record.found(&regions));
        let again = Record::from_json(&record.to_json()).unwrap();
        assert!(again.is_founded("us-east") && again.is_founded("eu-west") && !again.is_founded("ap"));
    }
}
