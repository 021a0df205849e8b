//! Adds and removes mirrors, and targets, which are regions that have only a bucket. Each change edits the topology file and applies it, so
//! that the file remains the source of truth.

use crate::apply::{Applied, ApplyOptions, Change};
use crate::caller::addresses;
use crate::deployment::edit::Edit;
use crate::deployment::running::Running;
use crate::deployment::steps::Step;
use crate::doctor::Preflight;
use crate::observe::why_not_serving;
use crate::plan::Preview;
use crate::volumes::Storage;
use crate::{Deployment, Error, silence};
use farshore_macros::boxed;
use farshore_objects::as_url;
use farshore_types::topology::Topology;
use farshore_types::{BucketUrl, ClusterId, Role};
use farshore_wire::roles::RegionRole;
use serde::Serialize;
use std::path::Path;
use toml_edit::InlineTable;

/// A change of one region.
#[derive(Clone, Debug)]
pub struct RegionRequest {
    /// The volume; `None` means the only one.
    pub volume: Option<String>,
    pub region: String,
    pub edit: RegionEdit,
    /// Return only when each region that was added, or got another bucket, has a copy of all data.
    pub wait: bool,
    pub preflight: Preflight,
}

/// What becomes of a region. Addresses and durations are written as in the topology file.
#[derive(Clone, Debug)]
pub enum RegionEdit {
    /// Adds a region with nodes, or gives nodes to a region that has only a bucket.
    AddMirror {
        /// The name and the address of each node. It may be empty if the region has nodes, which serve other volumes.
        nodes: Vec<(String, String)>,
        bucket: BucketOptions,
        /// How far the mirror's metadata may be behind.
        rpo_metadata: Option<String>,
    },
    /// Removes a mirror. Its objects stay.
    RemoveMirror {
        /// Remove only the nodes, so that the bucket goes on getting a copy of the data.
        keep_bucket: bool,
        /// The nodes will never run again, so the mirror is removed without being asked.
        destroyed: bool,
    },
    /// Adds a region that has only a bucket.
    AddTarget {
        bucket: BucketOptions,
        /// The regions whose clients copy into the bucket. If it is empty, all regions that have nodes do.
        workers_from: Vec<String>,
    },
    /// Removes a region that has only a bucket. Its objects stay.
    RemoveTarget {
        /// A region that takes the bucket in place of its own.
        hand_to: Option<String>,
    },
}

/// The bucket of a region that is added. A region that exists keeps its bucket, and needs no `url`.
#[derive(Clone, Debug, Default)]
pub struct BucketOptions {
    pub url: Option<String>,
    /// The kind of its credentials (`file`, `env` or `chain`), and where they are.
    pub credentials: Option<(String, String)>,
    /// The address of the server of an embedded bucket.
    pub listen: Option<String>,
    /// How far the region's data may be behind.
    pub rpo_data: Option<String>,
}

/// The outcome of [`Deployment::mirrors`].
#[derive(Debug)]
#[non_exhaustive]
pub struct Mirrors {
    pub mirrors: Vec<Mirror>,
    /// Why the volume does not serve; `None` if it does.
    pub outage: Option<String>,
}

/// A region that has nodes and is not the primary. A figure is `None` while it is unknown.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Mirror {
    pub region: String,
    pub role: RegionRole,
    pub cluster: Option<ClusterId>,
    /// The addresses of its nodes.
    pub nodes: Vec<String>,
    pub bucket: String,
    pub entries_behind: Option<u64>,
    pub blocks_behind: Option<u64>,
}

impl Deployment {
    /// Checks a change of a region, and returns its steps. Changes nothing.
    #[boxed]
    pub async fn preview_region_change(&self, request: &RegionRequest) -> Result<Preview, Error> {
        let mut request = request.clone();
        // The checks of a bucket write to it, which would make this directory.
        if let RegionEdit::AddMirror { bucket, .. } | RegionEdit::AddTarget { bucket, .. } = &request.edit
            && let Some(directory) = bucket.url.as_deref().and_then(|url| BucketUrl::parse(url).ok()?.directory())
            && (!directory.exists() || directory.read_dir().is_ok_and(|mut entries| entries.next().is_none()))
        {
            let state = if directory.exists() { "is empty, and becomes" } else { "does not exist, and is made as" };
            self.context.note(&format!("note: {} {state} the bucket; only then is it checked", directory.display()));
            request.preflight = Preflight::Skip;
        }
        Preview::of(&request.plan(self).await?.0.difference).await
    }

    /// Changes a region. When the change was found possible, it is written to the file from which [`crate::Location::declared`] has read the
    /// topology, and is then carried out as by [`Deployment::apply`]. `self` keeps the earlier topology.
    #[boxed]
    pub async fn change_region(&self, request: &RegionRequest) -> Result<Applied, Error> {
        let (change, text) = request.plan(self).await?;
        change.difference.check_supervised()?;
        self.write_topology(&text, "is changed")?;
        let has_sets = self.topology.placement().iter().any(|(region, _, _)| *region == request.region);
        if has_sets && matches!(request.edit, RegionEdit::RemoveMirror { keep_bucket: true, .. }) {
            self.context.note(&format!(
                "`region.{}.sets` is removed too, and `farshore mirror add` declares no sets; runbooks/set-lost.md says how to get them back",
                request.region
            ));
        }
        change.make().await
    }

    /// Lists the mirrors of a volume; `None` means the only one. It needs no primary, so that it works from any region that is left.
    #[boxed]
    pub async fn mirrors(&self, volume: Option<&str>) -> Result<Mirrors, Error> {
        let observer = self.observer(volume)?;
        silence::check_token(self, &observer).await?;
        let lag = observer.poll_lag().await;
        let mirrors = lag.regions.iter().filter(|line| line.role != Role::Primary).filter_map(|line| {
            let region = self.topology.clusters().find(|region| region.name == line.region)?;
            Some(Mirror {
                region: line.region.clone(),
                role: line.role,
                cluster: region.cluster,
                nodes: addresses(region),
                bucket: region.bucket.declared.to_string(),
                entries_behind: line.entries_behind,
                blocks_behind: line.blocks_behind,
            })
        });
        Ok(Mirrors { mirrors: mirrors.collect(), outage: why_not_serving(&lag) })
    }
}

/// The URL for what was typed as a region's bucket: a URL, an address as in JuiceFS, or the path of a directory.
///
/// A relative path must begin with a directory that exists. Otherwise a forgotten `s3://` would put a region's blocks on this disk.
#[doc(hidden)]
pub fn region_url(text: &str) -> Result<String, Error> {
    let is_path = text.starts_with(['/', '.']) || text.split('/').next().is_some_and(|first| Path::new(first).is_dir());
    if is_path {
        return Ok(Storage { bucket: text.to_owned(), ..Storage::default() }.url()?.to_string());
    }
    if text.contains(':') {
        return Ok(as_url(text));
    }
    let fix = format!("write a URL such as s3://{text}, or ./{text} for a new directory");
    Err(Error::invalid(format!("--bucket: {text:?} is neither a URL nor a directory that exists"), fix))
}

impl BucketOptions {
    /// Gives a new region its bucket. An existing region keeps its bucket.
    fn declare(&self, deployment: &Deployment, region: &str, edit: &mut Edit<'_>) -> Result<(), Error> {
        let url = match (&self.url, deployment.topology.region(region)) {
            (Some(url), None) => url,
            (None, None) => {
                return Err(Error::invalid(format!("{region} is a new region"), "name its bucket with --bucket URL"));
            }
            (Some(url), Some(known)) if BucketUrl::parse(url).ok().as_ref() != Some(&known.bucket.declared) => {
                let what = format!("{region} has the bucket {} already", known.bucket.declared);
                return Err(Error::invalid(what, "to change that, edit the topology and run `farshore apply`"));
            }
            (_, Some(_)) => return Ok(()),
        };
        let mut bucket = InlineTable::from_iter([("url", url)]);
        bucket.extend(self.listen.as_ref().map(|listen| ("listen", listen)));
        if let Some((kind, location)) = &self.credentials {
            let file =
                std::path::absolute(farshore_objects::key_file("".as_ref(), location.as_ref())).ok().filter(|_| kind == "file");
            // Hosts that share a topology share these files too, wherever each keeps them.
            let beside = std::path::absolute(deployment.topology.base_dir()).ok().filter(|_| deployment.dir.is_enrolled());
            let shared = |file: &std::path::PathBuf| Some(file.strip_prefix(beside.as_ref()?).ok()?.to_owned());
            let file = file.map(|file| shared(&file).unwrap_or(file));
            let location = file.map_or_else(|| location.clone(), |file| file.display().to_string());
            bucket.insert("credentials", InlineTable::from_iter([(kind, location)]).into());
        }
        edit.set_bucket(bucket);
        Ok(())
    }
}

impl RegionRequest {
    /// Refuses a declared region of the other kind.
    fn check_kind(&self, deployment: &Deployment, has_nodes: bool) -> Result<(), Error> {
        let (is, command) = if has_nodes { ("has only a bucket", "replication") } else { ("has nodes", "mirror") };
        match deployment.topology.region(&self.region) {
            Some(region) if region.nodes.is_empty() == has_nodes => {
                Err(Error::invalid(format!("{} {is}", self.region), format!("see `farshore {command} --help`")))
            }
            _ => Ok(()),
        }
    }

    /// Checks that the edit fits the region, and makes it in the text of the topology.
    fn edit<'a>(&'a self, before: &'a Deployment) -> Result<Edit<'a>, Error> {
        let mut edit = Edit::of(&before.topology, &before.volume(self.volume.as_deref())?.name, &self.region);
        if let (Some(other), RegionEdit::RemoveMirror { destroyed: true, .. }) = (edit.shared_with(), &self.edit) {
            let region = &self.region;
            return Err(Error::invalid(
                format!("--destroyed holds for all volumes of {region}, and {other} uses it too"),
                format!("edit the topology as runbooks/mirror-lost.md says, and run `farshore apply --destroyed {region}`"),
            ));
        }
        let is_about_all = matches!(
            self.edit,
            RegionEdit::RemoveMirror { keep_bucket: true, .. } | RegionEdit::RemoveTarget { hand_to: Some(_) }
        );
        if let Some(other) = edit.shared_with().filter(|_| is_about_all) {
            let what = format!("this changes {} for all volumes, and {other} uses it too", self.region);
            return Err(Error::invalid(what, "make the change for all of them in the topology, and run `farshore apply`"));
        }
        match &self.edit {
            RegionEdit::AddMirror { nodes, bucket, rpo_metadata } => {
                if nodes.is_empty() && before.topology.region(&self.region).is_none_or(|region| region.nodes.is_empty()) {
                    return Err(Error::invalid(format!("{} has no nodes", self.region), "name each with --node NAME=IP:PORT"));
                }
                edit.make_mirror(nodes, rpo_metadata.as_deref(), bucket.rpo_data.as_deref());
                bucket.declare(before, &self.region, &mut edit)?;
            }
            RegionEdit::RemoveMirror { keep_bucket: true, .. } => {
                before.region(&self.region)?;
                edit.make_target(&[], None);
            }
            RegionEdit::RemoveMirror { .. } => {
                self.check_kind(before, true)?;
                edit.remove(None);
            }
            RegionEdit::AddTarget { bucket, workers_from } => {
                self.check_kind(before, false)?;
                bucket.declare(before, &self.region, &mut edit)?;
                edit.make_target(workers_from, bucket.rpo_data.as_deref());
            }
            RegionEdit::RemoveTarget { hand_to } => {
                self.check_kind(before, false)?;
                if let Some(heir) = hand_to {
                    before.region(heir)?;
                    if before.topology.region(&self.region).is_some_and(|region| region.bucket.embedded.is_some()) {
                        return Err(Error::invalid(
                            "--hand-to: an embedded bucket stays with its region",
                            "leave the option out",
                        ));
                    }
                }
                edit.remove(hand_to.as_deref());
            }
        }
        Ok(edit)
    }

    /// Returns the change, and the text of the edited topology.
    async fn plan(&self, deployment: &Deployment) -> Result<(Change, String), Error> {
        let before = deployment.adopted().await?;
        let mut edit = self.edit(&before)?;
        let state = Running::load(&before.for_volume(self.volume.as_deref())?).await?;
        let Running { primary, volume, record, topology: running, .. } = &state;
        if *primary == self.region {
            return Err(Error::invalid(
                format!("{primary} is the primary"),
                "name another region, or move it first with `farshore switchover`",
            ));
        }
        edit.yield_to(primary);
        let mut topology = edit.finish()?;
        record.number(&mut topology);
        if topology.region(&self.region).is_none() && volume.regions.iter().all(|region| region.name != self.region) {
            before.region(&self.region)?;
        }
        // With the same settings, the nodes restart only because a bucket of the backup changes or goes.
        let backup_of = |topology: &Topology| {
            let mut backup = topology.volume(&volume.name)?.backup.clone()?;
            backup.to.retain(|region| *region != self.region);
            Some(backup)
        };
        let has_same_backup = backup_of(running) == backup_of(&topology);
        let is_destroyed = matches!(self.edit, RegionEdit::RemoveMirror { destroyed: true, .. });
        let (text, destroyed) = (topology.text.clone(), Vec::from_iter(is_destroyed.then(|| self.region.clone())));
        let options = ApplyOptions { lost: vec![], destroyed, wait: self.wait, preflight: self.preflight };
        let mut declared = before.clone();
        declared.topology = topology;
        let mut change = Change::plan(declared, options).await?;
        change.subject = Some(volume.name.clone());
        let heir = if let RegionEdit::RemoveTarget { hand_to } = &self.edit { hand_to.as_deref() } else { None };
        let is_asked_for = |step: &Step| match step {
            Step::RestartConsole | Step::SetWorkers { .. } => true,
            Step::RestartNodes { settings } => has_same_backup && settings == &["backup"],
            step => step.region().is_some_and(|region| region == self.region || Some(region) == heir),
        };
        if let Some(other) = change.difference.other_change(is_asked_for, None) {
            let what = format!("the topology has another change that is not applied: {other}");
            return Err(Error::invalid(what, "run `farshore plan` and `farshore apply` first, or take that change back"));
        }
        Ok((change, text))
    }
}
