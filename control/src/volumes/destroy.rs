//! Destroys a volume: first its declaration, then its groups, then its objects.
//!
//! In that order no node starts the group again, and nobody copies a block after it was deleted. The deployment's record keeps the
//! volume's ids until the end, so an interrupted run can be repeated, and the name is not used again before.

use super::{edited, no_deployment};
use crate::apply::groups::{call_each, holders};
use crate::caller::{CALL_DEADLINE, all_addresses};
use crate::deployment::record::{Change, Record};
use crate::deployment::storage;
use crate::observe::halt;
use crate::progress::Unit;
use crate::setup::hosts;
use crate::supervisor::Process;
use crate::{Deployment, Error, workers};
use farshore_macros::boxed;
use farshore_objects::foreign::Link;
use farshore_objects::{Bucket, BucketError};
use farshore_types::topology::{RegionSpec, Topology};
use farshore_types::{BlockKey, BucketIdentity, Uuid, counted};
use farshore_wire::admin::AdminCall;
use futures::future::join_all;
use serde::Serialize;
use std::fmt;
use std::time::Duration;

/// Objects that one request lists, and deletions that run at once.
const PAGE: usize = 1000;
const DELETIONS_AT_ONCE: usize = 32;
const WORKERS_LEAVE_WITHIN: Duration = Duration::from_secs(10);
/// How long a new leader may take to become the owner of its bucket.
const OWNED_WITHIN: Duration = Duration::from_secs(45);
const POLL_EVERY: Duration = Duration::from_millis(200);

/// The options of [`Deployment::destroy_volume`].
#[derive(Clone, Debug, Default)]
pub struct DestroyOptions {
    pub volume: String,
    /// The volume's name once more, as the operator has typed it.
    pub confirm: String,
    /// Goes on although clients have sessions. It does not override `delete_protection`.
    pub force: bool,
}

/// The outcome of [`Deployment::destroy_volume`].
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Destroyed {
    pub volume: String,
    /// The objects that this call has deleted in all buckets.
    pub objects: u64,
    /// Whether it was the last volume. The deployment's processes then serve nothing, and the topology's file is left as it was.
    pub was_last: bool,
    /// Whether a bucket in the deployment's directory still has objects, which were not the last volume's own.
    #[serde(skip)]
    #[doc(hidden)]
    pub leaves_objects: bool,
}

impl fmt::Display for Destroyed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "volume {} is destroyed: {} deleted", self.volume, counted(self.objects, "object"))
    }
}

/// The topology without the volume, or why the volume stays. No topology is without a volume, so the last one stays in it.
fn without(declared: &Topology, name: &str) -> Result<Topology, Error> {
    let Some(spec) = declared.volume(name) else { return Ok(declared.clone()) };
    if spec.delete_protection {
        let fix = format!("write `delete_protection = false` under [volume.{name}], and run `farshore apply` first");
        return Err(Error::refused(format!("{name} has delete_protection"), fix));
    }
    if declared.volumes().len() == 1 {
        return Ok(declared.clone());
    }
    let is_alone = |region: &&RegionSpec| declared.volumes_in(&region.name).all(|volume| volume.name == name);
    if let Some(region) = declared.regions().iter().find(is_alone) {
        let what = format!("{name} is the last volume in {}", region.name);
        let fix = "every region needs a volume: let another one use it with `farshore mirror add` or `replication enable`, or destroy the others first";
        return Err(Error::refused(what, fix));
    }
    edited(declared, name, None)
}

impl Deployment {
    /// Fails if [`Deployment::destroy_volume`] would refuse the volume whatever its options. Changes nothing.
    pub fn check_destroyable(&self, volume: &str) -> Result<(), Error> {
        let record = Record::load(&self.dir)?;
        if record.as_ref().is_none_or(|record| record.ids(volume).is_none()) {
            self.volume(Some(volume))?;
        }
        without(&self.topology, volume)?;
        // What was applied counts too, so that no other file lifts the protection.
        record.map_or(Ok(()), |record| without(&record.declared(&self.dir)?, volume).map(drop))
    }

    /// Deletes a volume's metadata on all nodes, and its blocks and backups in all buckets. That cannot be undone. The volume is also
    /// removed from the file from which [`crate::Location::declared`] has read the topology.
    #[boxed]
    pub async fn destroy_volume(&self, options: &DestroyOptions) -> Result<Destroyed, Error> {
        let (name, dir) = (&options.volume, &self.dir);
        if options.confirm != *name {
            return Err(Error::invalid("nothing was changed, because that is not the volume's name", format!("type {name}")));
        }
        if matches!(self.topology.volumes(), [only] if only.name == *name) {
            return Box::pin(self.destroy_last(name, options.force)).await;
        }
        let mut rest = self.adopted_without(options.force.then_some(name.as_str())).await?;
        rest.check_destroyable(name)?;
        let _lock = dir.lock_for_change()?;
        let mut record = Record::load(dir)?.ok_or_else(|| no_deployment(self))?;
        let applied = record.declared(dir)?;
        rest.topology = without(&rest.topology, name)?;
        record.number(&mut rest.topology);
        let mut after = record.clone();
        after.declare(&without(&applied, name)?);
        if record.is_changing() || after.change(dir, &rest.topology)? != Change::None {
            return Err(Error::refused("the topology has a change that is not applied", "run `farshore apply` first"));
        }
        let earlier = record.topologies(dir).iter().find_map(|topology| topology.only(name));
        let (Some(mut topology), Some(uuid)) = (earlier, record.ids(name).map(|(uuid, _)| uuid)) else {
            return Err(Error::invalid(format!("the volume {name} was never created"), "remove it from the topology"));
        };
        // Files of credentials are named relative to the operator's file.
        topology.origin.clone_from(&self.topology.origin);
        let mut part = rest.clone();
        part.topology = topology;
        check_not_copied(&part, name).await?;
        if applied.volume(name).is_some() && !options.force {
            check_unused(&part, name).await?;
        }
        record.begin_change(&rest.topology, &[], || Uuid(rand::random()));
        record.end_change();
        self.write_topology(&rest.topology.text, "is changed")?;
        record.save(dir)?;
        if record.has_hosts() {
            hosts::publish(&rest).await?;
        } else {
            await_declared_workers(&part).await?;
        }
        // Nodes and regions that were lost after an earlier attempt are not waited for.
        let regions: Vec<_> = part.topology.regions().iter().filter(|it| rest.topology.region(&it.name).is_some()).collect();
        let nodes: Vec<_> = regions.iter().flat_map(|region| holders(&part.topology, &rest.topology, &region.name)).collect();
        call_each(&part, &nodes, &AdminCall::GroupRemove { uuid: Some(uuid) }).await?;
        let mut objects = 0;
        for region in regions {
            objects += remove_objects(&part, region, name, uuid).await?;
        }
        crate::enrollment::Host::load(dir)?.iter().try_for_each(|host| host.remove_token(name))?;
        record.forget_volume(name);
        record.save(dir)?;
        let shows_it = rest.supervisor.as_ref().filter(|it| it.runs(dir, &Process::Console) && !it.is_called_by_console(dir));
        if let Some(supervisor) = shows_it {
            supervisor.stop(dir, &Process::Console).await?;
            supervisor.start(&rest, &[Process::Console]).await?;
        }
        Ok(Destroyed { volume: name.clone(), objects, was_last: false, leaves_objects: false })
    }

    /// The declaration cannot go first here. A mark takes its place, so that a repetition does not ask the clusters that are gone.
    async fn destroy_last(&self, name: &str, force: bool) -> Result<Destroyed, Error> {
        let (dir, mark) = (&self.dir, self.dir.destroying());
        let is_begun = mark.exists();
        let whole = match if is_begun { Ok(self.clone()) } else { self.adopted().await } {
            Err(_) if force && dir.exists() => self.clone(),
            adopted => adopted?,
        };
        whole.check_destroyable(name)?;
        let record = Record::load(dir)?.ok_or_else(|| no_deployment(self))?;
        let _lock = dir.lock_for_change()?;
        if record.is_changing() || record.change(dir, &whole.topology)? != Change::None {
            return Err(Error::refused("the topology has a change that is not applied", "run `farshore apply` first"));
        }
        if let Some(other) = record.volumes.keys().find(|other| *other != name) {
            let what = format!("the volume {other} is not destroyed completely");
            return Err(Error::refused(what, format!("repeat `farshore destroy {other}` first")));
        }
        let (uuid, _) = record.ids(name).ok_or_else(|| no_deployment(self))?;
        check_not_copied(&whole, name).await?;
        if !is_begun && !force {
            check_unused(&whole, name).await?;
        }
        farshore_disk::write_durably(&mark, b"", 0o600).map_err(|error| crate::io_error("write", &mark, &error))?;
        if let Some(supervisor) = &whole.supervisor {
            supervisor.stop_workers(&whole).await?;
        }
        let regions = whole.topology.regions();
        let nodes: Vec<_> = regions.iter().flat_map(|region| holders(&whole.topology, &whole.topology, &region.name)).collect();
        call_each(&whole, &nodes, &AdminCall::GroupRemove { uuid: Some(uuid) }).await?;
        let is_served = |bucket: &std::fs::DirEntry| {
            regions.iter().any(|it| it.bucket.embedded.is_some() && dir.bucket(&it.name) == bucket.path())
        };
        let mut leaves_objects =
            std::fs::read_dir(dir.bucket("")).into_iter().flatten().flatten().any(|former| !is_served(&former));
        let mut objects = 0;
        for region in regions {
            objects += remove_objects(&whole, region, name, uuid).await?;
            if region.bucket.embedded.is_some() || region.bucket.url.directory().is_some_and(|it| it.starts_with(dir.root())) {
                let page = storage::open_bucket(dir, &whole.topology, region).await?.list("", None, 1).await;
                leaves_objects |= !page.map_err(|error| storage::bucket_error(region, &error))?.objects.is_empty();
            }
        }
        Ok(Destroyed { volume: name.to_owned(), objects, was_last: true, leaves_objects })
    }
}

/// The objects may be those of a host of which this one is a clone (law 19). A new leader needs some time to rule that out.
async fn check_not_copied(part: &Deployment, name: &str) -> Result<(), Error> {
    let (client, addresses) = (part.admin(CALL_DEADLINE)?, all_addresses(&part.topology));
    let wait = part.context.wait("the leaders to rule out a copy of their clusters", part.context.at_most(OWNED_WITHIN));
    let refused = |why: &str| {
        let fix = "a new leader needs half a minute for that, so repeat the command; if `farshore status` names a copy, see runbooks/older-copy.md";
        Error::refused(format!("{name} was not destroyed, because another host may need its objects: {why}"), fix)
    };
    loop {
        let nodes = Vec::from_iter(client.health_of_all(&addresses).await.into_iter().flatten());
        if let Some(notice) = nodes.iter().find_map(halt) {
            return Err(refused(notice));
        }
        let Some(leader) = nodes.iter().find(|node| node.is_leader && node.formatted && node.may_be_copied) else {
            return Ok(());
        };
        let why = format!("{} has not ruled out that a copy of its cluster runs", leader.name);
        wait.pause(why.clone(), POLL_EVERY).await.map_err(|_| refused(&why))?;
    }
}

async fn check_unused(part: &Deployment, name: &str) -> Result<(), Error> {
    let observer = part.observer(None)?;
    for (region, sessions) in observer.sessions().await {
        let sessions = sessions.map(|all| Vec::from_iter(all.into_iter().filter(|session| !workers::is_declared(session))));
        let why = match sessions {
            Ok(sessions) if sessions.is_empty() => continue,
            Ok(sessions) => format!("{name} has {} in {}", counted(sessions.len(), "session"), region.name),
            Err(error) => format!("the sessions of {name} in {} are unknown: {error}", region.name),
        };
        return Err(Error::refused(why, format!("end them, as `farshore session list {name}` shows them, or add --force")));
    }
    Ok(())
}

/// The declared workers read the recorded topology, and leave a volume that it no longer has.
async fn await_declared_workers(part: &Deployment) -> Result<(), Error> {
    let wait = part.context.wait("the declared workers to leave the volume", part.context.at_most(WORKERS_LEAVE_WITHIN));
    let observer = part.observer(None)?;
    let is_any_declared = workers::is_any_declared(part);
    let has_declared = async || {
        observer.sessions().await.into_iter().flat_map(|(_, all)| all.unwrap_or_default()).any(|it| workers::is_declared(&it))
    };
    while is_any_declared && has_declared().await && wait.pause("one still has a session", POLL_EVERY).await.is_ok() {}
    Ok(())
}

/// Deletes nothing in a bucket that lacks this volume's identity (law 12). Returns the number of deleted objects.
async fn remove_objects(part: &Deployment, region: &RegionSpec, name: &str, uuid: Uuid) -> Result<u64, Error> {
    let bucket = storage::open_bucket(&part.dir, &part.topology, region).await?;
    let failed = |error: BucketError| storage::bucket_error(region, &error);
    let identity = storage::read_identity(&*bucket, region, name).await.map_err(failed)?;
    if identity.is_none_or(|identity| identity.volume != uuid) {
        part.context.note(&format!("the bucket of {} has no identity of this volume, so nothing is deleted there", region.name));
        return Ok(0);
    }
    let _task = part.context.task(format!("deleting the objects in {}", region.name), Unit::Nothing, None);
    empty(&*bucket, name).await.map_err(failed)
}

/// Whether Farshore gives objects below a volume's prefix this name. The prefix may have been in use before the volume was made.
fn is_own_name(name: &str) -> bool {
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    match name.split('/').collect::<Vec<_>>().as_slice() {
        ["chunks", ..] => BlockKey::parse(name).is_ok(),
        ["backup", "probe" | "keyring"] | ["backup", "confirmed", _] | ["recoveries", _] => true,
        ["backup", failovers, "state" | "log" | "cut" | "count", ..] => is_number(failovers),
        ["zones", zone, "backup", ..] => is_number(zone),
        [only] => only.starts_with("farshore_"),
        _ => false,
    }
}

/// Deletes the objects of a volume. The identity goes last, because it allows a repetition to go on. Each round ends behind the last.
async fn empty(bucket: &dyn Bucket, name: &str) -> Result<u64, BucketError> {
    // Only the listing of the blocks has those of JuiceFS.
    let is_adopted = Link::read(bucket, name).await?.is_some_and(|link| link.juicefs.is_adopted);
    let adopted = if is_adopted { empty_below(bucket, name, "chunks/").await? } else { 0 };
    let deleted = empty_below(bucket, name, "").await?;
    bucket.delete(&BucketIdentity::object_of(name)).await.map(|()| adopted + deleted + 1)
}

async fn empty_below(bucket: &dyn Bucket, name: &str, below: &str) -> Result<u64, BucketError> {
    let (prefix, identity) = (format!("{name}/"), BucketIdentity::object_of(name));
    let (mut after, mut deleted) = (None::<String>, 0);
    loop {
        let page = bucket.list(&format!("{prefix}{below}"), after.as_deref(), PAGE).await?;
        let is_next = |name: &String| *name != identity && name.strip_prefix(&prefix).is_some_and(is_own_name);
        let names: Vec<String> = page.objects.iter().map(|object| object.name.clone()).filter(is_next).collect();
        for batch in names.chunks(DELETIONS_AT_ONCE) {
            let deletions: Vec<_> = batch.iter().map(|object| bucket.delete(object)).collect();
            join_all(deletions).await.into_iter().collect::<Result<(), _>>()?;
        }
        deleted += names.len() as u64;
        after = page.objects.last().map(|object| object.name.clone());
        if !page.more || after.is_none() {
            return Ok(deleted);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::deployment::DEFAULT_TOPOLOGY;
    use farshore_types::BucketUrl;

    #[test]
    fn a_protected_volume_and_the_last_of_a_region_stay() {
        let text = format!("{DEFAULT_TOPOLOGY}[volume.more]\ninitial_primary = \"eu-west\"\n");
        let with = |line: &str| Topology::parse(&format!("{text}{line}"), "t").unwrap();
        assert_eq!(without(&with(""), "more").unwrap().volumes().len(), 1);
        assert!(without(&with("delete_protection = true"), "more").unwrap_err().what.contains("delete_protection"));
        assert!(without(&with(""), "demo").unwrap_err().what.contains("last volume in us-east"));
    }

    #[tokio::test]
    async fn foreign_objects_and_those_of_a_volume_with_a_longer_name_stay() {
        let temp = tempfile::tempdir().unwrap();
        let url = BucketUrl::parse(&format!("file://{}", temp.path().display())).unwrap();
        let bucket = farshore_objects::open(&url, None).await.unwrap();
        let stay = ["a/backup/2020/letter", "a/chunks/1", "a/demo/chunks/0/0/1_0_1", "a/photo", "ab/chunks/0/0/1_0_1"];
        let own = ["a/backup/0000000000/log/1-2-3", "a/chunks/0/0/1_0_1", "a/farshore_identity", "a/recoveries/1"];
        for name in stay.into_iter().chain(own) {
            bucket.put_replace(name, "x".into()).await.unwrap();
        }
        assert_eq!(empty(&*bucket, "a").await.unwrap(), 4);
        let left = bucket.list("", None, PAGE).await.unwrap().objects;
        assert_eq!(left.iter().map(|object| object.name.as_str()).collect::<Vec<_>>(), stay);
    }
}
