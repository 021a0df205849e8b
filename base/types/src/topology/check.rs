//! Checks the rules that span tables: names, ports and buckets are unique, and volumes name regions that can serve them.

use super::error::{TopologyError, TopologyErrorKind as Kind};
use super::section::{echo, error_at};
use super::{CONSOLE_PROCESS, Listener, RegionSpec, Topology, VolumeSpec, bucket_process, nearest, worker_process};
use std::collections::{BTreeMap, BTreeSet};

pub(super) fn check(topology: &Topology) -> Result<(), TopologyError> {
    let check = Check { origin: topology.origin.display().to_string(), topology };
    for volume in &topology.volumes {
        check.volume(volume)?;
        check.witness(volume)?;
    }
    for region in &topology.regions {
        check.region(region)?;
    }
    for volume in &topology.volumes {
        check.own_regions(volume)?;
    }
    check.process_names()?;
    check.reach()?;
    check.ports()?;
    check.buckets()
}

/// Every listener of the world, in the order of the file.
pub(super) fn listeners(topology: &Topology) -> Vec<Listener> {
    let mut all = Vec::new();
    if let Some(address) = topology.console {
        all.push(Listener { key: "console.listen".into(), process: CONSOLE_PROCESS.into(), address });
    }
    for region in &topology.regions {
        for (key, node) in topology.keyed_nodes(region) {
            all.push(Listener { key: format!("{key}.listen"), process: node.name.clone(), address: node.listen });
            if let Some(address) = node.metrics {
                all.push(Listener { key: format!("{key}.metrics"), process: node.name.clone(), address });
            }
        }
        if let Some(embedded) = &region.bucket.embedded {
            let key = format!("region.{}.bucket.listen", region.name);
            all.push(Listener { key, process: bucket_process(&region.name), address: embedded.listen });
        }
    }
    all
}

struct Check<'a> {
    origin: String,
    topology: &'a Topology,
}

impl Check<'_> {
    fn error(&self, kind: Kind, key: String, rule: impl Into<String>, mend: impl Into<String>) -> TopologyError {
        error_at(&self.origin, kind, key, rule, mend)
    }

    fn volume(&self, volume: &VolumeSpec) -> Result<(), TopologyError> {
        let key = format!("volume.{}", volume.name);
        self.serves(&format!("{key}.initial_primary"), &volume.initial_primary)?;
        for mirror in &volume.mirrors {
            let key = format!("{key}.mirrors.{}", mirror.region);
            self.serves(&key, &mirror.region)?;
            if mirror.region == volume.initial_primary {
                let mend = "remove it: a region does not mirror itself";
                return Err(self.error(Kind::BadValue, key, "is the initial primary as well", mend));
            }
        }
        for region in volume.backup.iter().flat_map(|backup| &backup.to) {
            self.declared(&format!("{key}.backup.to"), region)?;
        }
        for target in &volume.targets {
            let key = format!("{key}.targets.{}", target.region);
            if !self.declared(&key, &target.region)?.nodes.is_empty() {
                let rule = "has nodes, and a target is a region that has only a bucket";
                let mend = format!("move it to volume.{}.mirrors, or remove it if it is there or the primary", volume.name);
                return Err(self.error(Kind::BadValue, key, rule, mend));
            }
        }
        Ok(())
    }

    /// A witness decides between clusters, and must outlive each region.
    fn witness(&self, volume: &VolumeSpec) -> Result<(), TopologyError> {
        let Some(witness) = &volume.witness else { return Ok(()) };
        let key = format!("volume.{}.witness", volume.name);
        if self.topology.clusters().count() < 2 {
            let mend = "have a mirror, or first write fencing = \"operator\" and remove the witness";
            return Err(self.error(Kind::BadValue, key, "needs at least two regions with nodes", mend));
        }
        if let Some(region) = self.topology.regions.iter().find(|region| region.bucket.url.has_location_of(&witness.bucket.url)) {
            let rule = format!("is the bucket of `region.{}.bucket.url` as well", region.name);
            return Err(self.error(Kind::Duplicate, format!("{key}.url"), rule, "give the witness a bucket in a third place"));
        }
        Ok(())
    }

    /// A region that holds a volume's metadata must exist and have nodes.
    fn serves(&self, key: &str, name: &str) -> Result<(), TopologyError> {
        if !self.declared(key, name)?.nodes.is_empty() {
            return Ok(());
        }
        let rule = format!("needs a metadata cluster, and region {name:?} has no nodes");
        let mend =
            format!("add `nodes` to [region.{name}]; a region that has only a bucket can be one of the volume's `targets`");
        Err(self.error(Kind::BadValue, key.to_owned(), rule, mend))
    }

    /// The region that the value of `key` names.
    fn declared(&self, key: &str, name: &str) -> Result<&RegionSpec, TopologyError> {
        self.topology.region(name).ok_or_else(|| {
            let names = || self.topology.regions.iter().map(|region| region.name.as_str());
            let mend = match nearest(name, names()) {
                Some(near) => format!("did you mean {near:?}?"),
                None => format!("the regions are: {}", names().collect::<Vec<_>>().join(", ")),
            };
            self.error(Kind::UnknownName, key.to_owned(), format!("names no declared region{}", echo(name)), mend)
        })
    }

    /// Checks that a volume uses the region.
    fn region(&self, region: &RegionSpec) -> Result<(), TopologyError> {
        let (part, list) = if region.nodes.is_empty() {
            self.workers(region)?;
            ("it is no target", "targets")
        } else {
            ("it is neither its initial primary nor a mirror", "mirrors")
        };
        if self.topology.volumes_in(&region.name).next().is_some() {
            return Ok(());
        }
        let (rule, volume) = match self.topology.volumes.as_slice() {
            [volume] => (format!("takes no part in volume {:?}: {part}", volume.name), volume.name.as_str()),
            _ => ("takes no part in any volume".to_owned(), "NAME"),
        };
        let mend = format!("add it to volume.{volume}.{list}, or remove it");
        Err(self.error(Kind::BadValue, format!("region.{}", region.name), rule, mend))
    }

    /// Checks that a volume relies on no region of another volume.
    fn own_regions(&self, volume: &VolumeSpec) -> Result<(), TopologyError> {
        let key = format!("volume.{}", volume.name);
        if let Some(region) = volume.backup.iter().flat_map(|backup| &backup.to).find(|region| !volume.uses(region)) {
            let rule = format!("names {region:?}, which takes no part in this volume");
            return Err(self.error(Kind::BadValue, format!("{key}.backup.to"), rule, "name one of the volume's own regions"));
        }
        if volume.witness.is_some() && volume.mirrors.is_empty() {
            let mend = "give the volume a mirror, or write fencing = \"operator\" and remove the witness";
            return Err(self.error(Kind::BadValue, format!("{key}.witness"), "needs at least two regions with nodes", mend));
        }
        for target in volume.targets.iter().filter_map(|target| self.topology.region(&target.region)) {
            if !target.workers_from.iter().any(|from| volume.uses(from)) {
                let mend = format!("add one of the volume's regions to region.{}.workers_from", target.name);
                let rule = "has no workers in the regions of this volume";
                return Err(self.error(Kind::BadValue, format!("{key}.targets.{}", target.name), rule, mend));
            }
        }
        Ok(())
    }

    /// Checks `workers_from` of a region without nodes, which may never have a client of its own.
    fn workers(&self, region: &RegionSpec) -> Result<(), TopologyError> {
        let key = format!("region.{}.workers_from", region.name);
        if region.workers_from.is_empty() {
            let rule = "is missing or empty, and the region has no nodes";
            let mend = "name the regions whose clients copy into its bucket, such as [\"us-east\"], or add `nodes`";
            return Err(self.error(Kind::MissingKey, key, rule, mend));
        }
        for (at, name) in region.workers_from.iter().enumerate() {
            if self.declared(&key, name)?.name == region.name {
                let mend = "remove it: clients in the region itself always copy";
                return Err(self.error(Kind::BadValue, key, "names its own region", mend));
            }
            if region.workers_from[..at].contains(name) {
                return Err(self.error(Kind::Duplicate, key, format!("names {name:?} twice"), "remove one of them"));
            }
        }
        Ok(())
    }

    /// Process names must be unique, since pid files and logs are named after them.
    fn process_names(&self) -> Result<(), TopologyError> {
        let mut taken: BTreeMap<String, String> = BTreeMap::new();
        taken.insert(CONSOLE_PROCESS.to_owned(), "console".to_owned());
        for region in &self.topology.regions {
            taken.insert(bucket_process(&region.name), format!("region.{}.bucket", region.name));
        }
        taken.extend(self.topology.workers.iter().map(|region| (worker_process(region), format!("region.{region}.worker"))));
        for region in &self.topology.regions {
            for (key, node) in self.topology.keyed_nodes(region) {
                let key = format!("{key}.name");
                if let Some(holder) = taken.insert(node.name.clone(), key.clone()) {
                    let rule = format!("is {:?}, which `{holder}` has already", node.name);
                    return Err(self.error(Kind::Duplicate, key, rule, "give each node a name of its own"));
                }
            }
        }
        Ok(())
    }

    /// Refuses a loopback listener that another host must reach.
    fn reach(&self) -> Result<(), TopologyError> {
        let hosts: BTreeSet<String> = self.topology.declared_nodes().map(|member| member.node.host()).collect();
        let is_needed = |listener: &Listener| listener.key.starts_with("region.") && listener.key.ends_with(".listen");
        let near =
            listeners(self.topology).into_iter().find(|listener| is_needed(listener) && listener.address.ip().is_loopback());
        match near.filter(|_| hosts.len() > 1) {
            Some(Listener { key, .. }) => {
                let mend = "give each node an address of its host, and each region a bucket that is not embedded";
                Err(self.error(Kind::BadValue, key, "is on loopback, and nodes of other hosts cannot reach it", mend))
            }
            None => Ok(()),
        }
    }

    /// Compares the ports of each host. Two loopback addresses could share a port, but people would mix them up.
    fn ports(&self) -> Result<(), TopologyError> {
        let mut taken: BTreeMap<(String, u16), String> = BTreeMap::new();
        for listener in listeners(self.topology) {
            let host = self.topology.node(&listener.process).map(|member| member.node.host()).unwrap_or_default();
            let port = listener.address.port();
            if let Some(holder) = taken.insert((host, port), listener.key.clone()) {
                let rule = format!("has port {port}, which `{holder}` has already");
                return Err(self.error(Kind::Duplicate, listener.key, rule, "give each listener a port of its own"));
            }
        }
        Ok(())
    }

    /// Refuses a bucket that two regions share, since each would count the other's blocks as its own.
    fn buckets(&self) -> Result<(), TopologyError> {
        let key = |region: &RegionSpec| format!("region.{}.bucket.url", region.name);
        for (at, region) in self.topology.regions.iter().enumerate() {
            let urls = |region: &RegionSpec| [region.bucket.declared.clone(), region.bucket.url.clone()];
            let shares =
                |other: &&RegionSpec| urls(other).iter().any(|url| urls(region).iter().any(|own| own.has_location_of(url)));
            if let Some(holder) = self.topology.regions[..at].iter().find(shares) {
                let (rule, mend) =
                    (format!("is the bucket of `{}` as well", key(holder)), "give each region a bucket of its own");
                return Err(self.error(Kind::Duplicate, key(region), rule, mend));
            }
        }
        Ok(())
    }
}
