//! Changes the text of a topology, as an operator would with an editor: comments and the order of the rest stay. Pure.
//!
//! Each edit can be repeated. [`Edit::finish`] checks the result like any other topology.

use crate::error::Error;
use farshore_types::topology::{NODES_MAX, NodeSpec, Topology, VolumeSpec};
use toml_edit::{Array, DocumentMut, InlineTable, Item, Table, TableLike, Value, value};

pub(crate) fn document(topology: &Topology) -> DocumentMut {
    topology.text.parse().expect("the text is that of a checked topology")
}

fn checked(document: &DocumentMut, before: &Topology) -> Result<Topology, Error> {
    Ok(Topology::parse(&document.to_string(), &before.origin)?)
}

/// Changes the text of a topology, and checks the result.
pub fn rewritten(before: &Topology, change: impl FnOnce(&mut DocumentMut) -> Result<(), Error>) -> Result<Topology, Error> {
    let mut document = document(before);
    change(&mut document)?;
    checked(&document, before)
}

/// Takes a node out of a region's `standby`, and returns its entry as that of a voter.
pub(crate) fn take_standby(region: &mut dyn TableLike, name: &str) -> Option<InlineTable> {
    let (standby, at) = find_node(region, "standby", name)?;
    let mut entry = standby.remove(at).as_inline_table()?.clone();
    if standby.is_empty() {
        region.remove("standby");
    }
    entry.remove("kind");
    entry.fmt();
    Some(entry)
}

/// A list of nodes, and the position of one. A list that is written as `[[region.NAME.nodes]]` becomes an array of inline tables.
pub(crate) fn find_node<'a>(region: &'a mut dyn TableLike, key: &str, name: &str) -> Option<(&'a mut Array, usize)> {
    if region.get(key)?.is_array_of_tables() {
        let inline = region.remove(key)?.into_value().ok()?;
        region.insert(key, value(inline));
    }
    let list = region.get_mut(key)?.as_array_mut()?;
    let at = list.iter().position(|node| node.as_inline_table().and_then(|node| node.get("name")?.as_str()) == Some(name))?;
    Some((list, at))
}

pub struct Edit<'a> {
    before: &'a Topology,
    document: DocumentMut,
    volume: &'a str,
    region: &'a str,
}

impl<'a> Edit<'a> {
    /// Begins to change one region of a volume.
    pub fn of(before: &'a Topology, volume: &'a str, region: &'a str) -> Edit<'a> {
        Edit { before, document: document(before), volume, region }
    }

    /// The table at this path, which is made if it is missing.
    fn table(&mut self, path: &[&str]) -> &mut dyn TableLike {
        let mut item = self.document.as_item_mut();
        for (depth, key) in path.iter().enumerate() {
            let mut section = Table::new();
            section.set_implicit(depth + 1 < path.len());
            let new = if item.is_inline_table() { value(InlineTable::new()) } else { Item::Table(section) };
            item = item.as_table_like_mut().expect("a checked topology has a table here").entry(key).or_insert(new);
        }
        item.as_table_like_mut().expect("a checked topology has a table here")
    }

    fn region(&mut self) -> &mut dyn TableLike {
        self.table(&["region", self.region])
    }

    /// Another volume that uses the region, if there is one.
    pub fn shared_with(&self) -> Option<&'a str> {
        self.before.volumes_in(self.region).map(|volume| volume.name.as_str()).find(|name| *name != self.volume)
    }

    /// Takes the region out of the volume's `mirrors` or `targets`.
    fn unlist(&mut self, list: &str) {
        let region = self.region;
        if let Some(list) = self.table(&["volume", self.volume]).get_mut(list).and_then(Item::as_table_like_mut) {
            list.remove(region);
        }
    }

    /// Lists the region there, with those objectives that are given.
    fn list(&mut self, list: &str, objectives: &[(&str, Option<&str>)]) {
        let entry = self.table(&["volume", self.volume, list, self.region]);
        for (key, objective) in objectives.iter().filter_map(|(key, objective)| Some((key, (*objective)?))) {
            entry.insert(key, value(objective));
        }
    }

    pub fn set_bucket(&mut self, bucket: InlineTable) {
        self.region().insert("bucket", value(bucket));
    }

    /// Makes the region a mirror on these nodes, each a name and an address. Without any, it keeps those that it has.
    pub fn make_mirror(&mut self, nodes: &[(String, String)], rpo_metadata: Option<&str>, rpo_data: Option<&str>) {
        let node = |(name, listen): &(String, String)| {
            Value::from(InlineTable::from_iter([("name", name), ("listen", listen)])).decorated("\n  ", "")
        };
        if !nodes.is_empty() {
            let mut nodes: Array = nodes.iter().map(node).collect();
            nodes.set_trailing_comma(true);
            nodes.set_trailing("\n");
            self.region().insert("nodes", value(nodes));
        }
        self.region().remove("workers_from");
        self.unlist("targets");
        self.list("mirrors", &[("rpo_metadata", rpo_metadata), ("rpo_data", rpo_data)]);
    }

    /// Gives the region one more node. Its first makes it a mirror of every volume. Voters are odd in number, so a further node becomes a hot
    /// standby node, or votes together with one.
    pub fn add_node(&mut self, node: &NodeSpec) {
        let mut entry = InlineTable::from_iter([("name", node.name.clone()), ("listen", node.listen.to_string())]);
        entry.extend(node.advertise.iter().map(|address| ("advertise", address)));
        entry.extend(node.metrics.map(|address| ("metrics", address.to_string())));
        let Some(known) = self.before.region(self.region).filter(|region| !region.nodes.is_empty()) else {
            let own = self.volume;
            for volume in self.before.volumes() {
                self.volume = &volume.name;
                self.make_mirror(&[], None, None);
                self.extend_backup(volume);
            }
            self.volume = own;
            return self.append("nodes", entry);
        };
        let partner = known.hot_standby().next().filter(|_| known.nodes.len() + 2 <= NODES_MAX);
        let Some(partner) = partner.and_then(|partner| take_standby(self.region(), &partner.name)) else {
            entry.insert("kind", "hot".into());
            return self.append("standby", entry);
        };
        self.append("nodes", partner);
        self.append("nodes", entry);
    }

    /// A backup that goes to all of a volume's clusters also goes to the new one, so that it survives the loss of any region.
    fn extend_backup(&mut self, volume: &VolumeSpec) {
        let (region, to) = (self.region, volume.backup.as_ref().map(|backup| backup.to.as_slice()).unwrap_or_default());
        let is_everywhere = self.before.clusters().all(|other| !volume.uses(&other.name) || to.contains(&other.name));
        let backup = self.table(&["volume", self.volume]).get_mut("backup").and_then(Item::as_table_like_mut);
        if let Some(list) = backup.and_then(|backup| backup.get_mut("to")?.as_array_mut())
            && is_everywhere
            && !to.iter().any(|name| name == region)
        {
            list.push(region);
        }
    }

    /// Puts a node at the end of a list, on a line of its own.
    fn append(&mut self, key: &str, mut entry: InlineTable) {
        let item = self.region().entry(key).or_insert(value(Array::new()));
        item.make_value();
        let list = item.as_array_mut().expect("a checked topology has a list here");
        entry.fmt();
        list.push(entry);
        let is_inline = |node: &&mut Value| node.decor().prefix().and_then(|it| it.as_str()).is_none_or(|it| !it.contains('\n'));
        list.iter_mut().filter(is_inline).for_each(|node| node.decor_mut().set_prefix("\n  "));
        list.set_trailing_comma(true);
        if list.trailing().as_str().is_none_or(|it| !it.contains('\n')) {
            list.set_trailing("\n");
        }
    }

    /// Makes it a region that has only a bucket. Without `workers_from` it keeps its workers, or gets those of all other clusters.
    pub fn make_target(&mut self, workers_from: &[String], rpo_data: Option<&str>) {
        if self.region().remove("nodes").is_some() {
            self.region().remove("worker");
        }
        self.region().remove("standby");
        self.region().remove("sets");
        if !workers_from.is_empty() || !self.region().contains_key("workers_from") {
            self.set_workers(self.region, workers_from.iter().collect());
        }
        self.unlist("mirrors");
        self.list("targets", &[("rpo_data", rpo_data)]);
    }

    fn set_workers(&mut self, of: &str, from: Array) {
        let others = self.before.clusters().map(|region| &region.name).filter(|name| *name != self.region);
        let from = if from.is_empty() { others.collect() } else { from };
        self.table(&["region", of]).insert("workers_from", value(from));
    }

    /// Removes the region from the volume, and from the file unless another volume uses it. `heir` gets its bucket in place of its own.
    pub fn remove(&mut self, heir: Option<&str>) {
        self.unlist("mirrors");
        self.unlist("targets");
        let region = self.region;
        // The only place of a backup stays, so that the check of the result refuses the edit.
        let backup = self.table(&["volume", self.volume]).get_mut("backup").and_then(Item::as_table_like_mut);
        if let Some(to) = backup.and_then(|backup| backup.get_mut("to")?.as_array_mut()).filter(|to| to.len() > 1) {
            to.retain(|name| name.as_str() != Some(region));
            to.fmt();
        }
        if self.shared_with().is_some() {
            return;
        }
        let mut removed = self.table(&["region"]).remove(region);
        let bucket = removed.as_mut().and_then(|removed| removed.as_table_like_mut()?.remove("bucket")?.into_value().ok());
        if let Some((heir, bucket)) = heir.zip(bucket) {
            self.table(&["region", heir]).insert("bucket", value(bucket));
        }
        for other in self.before.regions().iter().filter(|other| other.workers_from.iter().any(|from| from == region)) {
            self.set_workers(&other.name, other.workers_from.iter().filter(|from| *from != region).collect());
        }
    }

    /// If the region is the initial primary, names the present one in its place: the file must name a region with nodes there, and
    /// none of its mirrors. That moves nothing (law 23).
    pub fn yield_to(&mut self, primary: &str) {
        let region = self.region;
        let volume = self.table(&["volume", self.volume]);
        let initial = volume.get_mut("initial_primary").and_then(Item::as_value_mut);
        let Some(initial) = initial.filter(|initial| initial.as_str() == Some(region)) else { return };
        let comment = initial.decor().clone();
        *initial = Value::from(primary);
        *initial.decor_mut() = comment;
        if let Some(mirrors) = volume.get_mut("mirrors").and_then(Item::as_table_like_mut) {
            mirrors.remove(primary);
        }
    }

    pub fn finish(self) -> Result<Topology, Error> {
        checked(&self.document, self.before)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::deployment::{DATA_REGION, DEFAULT_TOPOLOGY};

    /// Also checks that the edit changes nothing the second time.
    fn edited(before: &Topology, region: &str, change: impl Fn(&mut Edit<'_>)) -> Topology {
        let once = |before: &Topology| {
            let mut edit = Edit::of(before, "demo", region);
            change(&mut edit);
            edit.finish().unwrap()
        };
        let after = once(before);
        assert_eq!(once(&after).text, after.text);
        after
    }

    #[test]
    fn a_region_comes_gets_nodes_and_goes_and_the_file_is_as_it_was() {
        let plain = Topology::parse(DEFAULT_TOPOLOGY, "t").unwrap();
        let data = edited(&plain, "ap", |edit| {
            edit.set_bucket(InlineTable::from_iter([("url", "file:///ap")]));
            edit.make_target(&[], Some("1h"));
        });
        assert_eq!(data.region("ap").unwrap().workers_from, ["us-east", "eu-west"]);
        assert_eq!(data.volumes()[0].objectives("ap").data.unwrap().as_secs(), 3600);
        let mirror = edited(&data, "ap", |edit| edit.make_mirror(&[("ap-a".into(), "127.0.0.1:7461".into())], None, None));
        assert_eq!((mirror.volumes()[0].mirrors.len(), mirror.volumes()[0].targets.len()), (2, 0));
        assert!(mirror.has_worker("ap") && !edited(&mirror, "ap", |edit| edit.make_target(&[], None)).has_worker("ap"));
        assert_eq!(edited(&mirror, "ap", |edit| edit.remove(None)).text, DEFAULT_TOPOLOGY);
        let inherited = edited(&data, "ap", |edit| edit.remove(Some("us-east")));
        assert_eq!(inherited.region("us-east").unwrap().bucket.url.to_string(), "file:///ap");
    }

    #[test]
    fn a_region_that_another_volume_uses_only_leaves_and_joins_the_list() {
        let two = Topology::parse(&format!("{DEFAULT_TOPOLOGY}\n[volume.more]\ninitial_primary = \"eu-west\"\n"), "t").unwrap();
        let left = edited(&two, "eu-west", |edit| edit.remove(None));
        assert_eq!((left.volumes()[0].uses("eu-west"), left.regions()), (false, two.regions()));
        let back = edited(&left, "eu-west", |edit| edit.make_mirror(&[], None, None));
        assert_eq!((back.volumes()[0].uses("eu-west"), back.regions()), (true, two.regions()));
    }

    #[test]
    fn a_removed_region_copies_for_nobody() {
        let three = Topology::parse(&format!("{DEFAULT_TOPOLOGY}{DATA_REGION}"), "t").unwrap();
        assert_eq!(edited(&three, "eu-west", |edit| edit.remove(None)).region("gcp-us").unwrap().workers_from, ["us-east"]);
    }

    #[test]
    fn law_23_the_initial_primary_can_leave_after_a_handover() {
        let plain = Topology::parse(DEFAULT_TOPOLOGY, "t").unwrap();
        let left = edited(&plain, "us-east", |edit| {
            edit.remove(None);
            edit.yield_to("eu-west");
        });
        assert_eq!((left.volumes()[0].initial_primary.as_str(), left.regions().len()), ("eu-west", 1));
        assert_eq!(edited(&plain, "ap", |edit| edit.yield_to("eu-west")).text, DEFAULT_TOPOLOGY);
    }
}
