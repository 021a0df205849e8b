//! The topology that all hosts have agreed on, with the files of credentials that it names.
//!
//! A host writes a newer declaration over one of these files only if nobody has edited that file. Otherwise it puts the new text beside it,
//! and changes from this host are refused until the operator has merged the two.

use super::calls::{DEADLINE, HostCall};
use super::host::Host;
use super::{key_copies, stored};
use crate::deployment::Directory;
use crate::deployment::running::has_hosts;
use crate::deployment::storage;
use crate::doctor::new_probe;
use crate::{Deployment, Error, io_error};
use farshore_disk::{rewrite_durably, text};
use farshore_macros::boxed;
use farshore_objects::{Bucket, patiently};
use farshore_types::topology::{Credentials, RegionSpec, Topology};
use farshore_wire::admin_client::AdminClient;
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

const MAGIC: &str = "farshore-declaration";
/// The hosts share the files of credentials that lie beside the topology, and whose names end with this. A declaration writes no other file.
pub const KEYS_SUFFIX: &str = ".keys";

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Declaration {
    serial: u64,
    pub text: String,
    /// The content of each shared file, by its name.
    pub keys: BTreeMap<String, String>,
    /// How often a node has renewed credentials since `serial` was raised. Renewals leave `serial` alone, or a host that is cut off would
    /// outbid the operators' changes with its old topology.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    renewals: Option<u64>,
}

/// Orders declarations. The hash decides between two that hosts have made while they did not reach each other.
pub(super) type Stamp = (u64, String);

fn shared_names(topology: &Topology) -> impl Iterator<Item = &str> {
    let files = topology.regions().iter().filter_map(|region| match &region.bucket.credentials {
        Credentials::File(path) => path.to_str(),
        _ => None,
    });
    files.filter(|name| name.ends_with(KEYS_SUFFIX) && !name.contains('/'))
}

/// The regions whose credentials are in this shared file.
pub(super) fn users<'a>(topology: &'a Topology, name: &str) -> Vec<&'a RegionSpec> {
    topology.regions().iter().filter(|region| region.bucket.credentials == Credentials::File(name.into())).collect()
}

/// Where a newer text waits while the file has edits of its own.
fn newer_than(file: &Path) -> PathBuf {
    file.with_added_extension("newer")
}

/// Gives a file the text `new`. `old` is that of the host's last declaration. Returns whether the file itself was written.
fn replace(file: &Path, old: Option<&String>, new: &String, mode: u32) -> Result<bool, Error> {
    let present = text::read(file).ok();
    if present.as_ref() == Some(new) || (old == Some(new) && file.exists()) {
        return Ok(false);
    }
    let is_edited = file.exists() && present.as_ref() != old;
    let file = if is_edited { newer_than(file) } else { file.to_owned() };
    rewrite_durably(&file, new.as_bytes(), mode).map(|()| !is_edited).map_err(|error| io_error("write", &file, &error))
}

impl Declaration {
    pub fn load(dir: &Directory) -> Result<Option<Declaration>, Error> {
        stored::load(MAGIC, &dir.declaration())
    }

    /// The declaration of a topology. It is `before` itself if nothing has changed.
    pub fn after(before: Option<&Declaration>, topology: &Topology) -> Result<Declaration, Error> {
        let mut keys = BTreeMap::new();
        for name in shared_names(&Topology::parse(&topology.text, &topology.origin)?) {
            let path = topology.base_dir().join(name);
            let read = text::read(&path).or_else(|error| before.and_then(|it| it.keys.get(name)).cloned().ok_or(error));
            keys.insert(name.to_owned(), read.map_err(|error| io_error("read", &path, &error))?);
        }
        let serial = before.map_or(0, |it| it.serial).saturating_add(1);
        let same = before.filter(|it| it.text == topology.text && it.keys == keys).cloned();
        Ok(same.unwrap_or_else(|| Declaration { serial, text: topology.text.clone(), keys, renewals: None }))
    }

    /// The same topology, with new credentials in one shared file.
    pub fn renewed(mut self, name: &str, keys: String) -> Declaration {
        self.keys.insert(name.to_owned(), keys);
        Declaration { renewals: Some(self.renewals.unwrap_or(0).saturating_add(1)), ..self }
    }

    pub fn stamp(&self) -> Stamp {
        let content = serde_json::to_vec(self).expect("plain data always serialises");
        // The letter sorts after all digits of a hash.
        let renewals = self.renewals.map(|count| format!("r{count:016x}")).unwrap_or_default();
        (self.serial, renewals + &blake3::hash(&content).to_hex()[..16])
    }

    /// Takes a declaration that a command has just made. Returns `false` if this host has a rival of it, or a newer one.
    pub fn accept(&self, dir: &Directory, host: &Host) -> Result<bool, Error> {
        self.take(dir, host, |own| own.serial < self.serial)
    }

    /// Takes the declaration of another host if it is the newer one.
    pub fn follow(&self, dir: &Directory, host: &Host) -> Result<bool, Error> {
        self.take(dir, host, |own| own.stamp() < self.stamp())
    }

    /// The declaration itself is written last, so a repetition completes what a crash has left.
    fn take(&self, dir: &Directory, host: &Host, replaces: impl Fn(&Declaration) -> bool) -> Result<bool, Error> {
        let turn = std::fs::File::open(dir.root()).and_then(|root| root.lock().map(|()| root));
        let _turn = turn.map_err(|error| io_error("lock", dir.root(), &error))?;
        let own = Declaration::load(dir)?;
        if own.as_ref().is_some_and(|own| !replaces(own)) {
            return Ok(own.as_ref() == Some(self));
        }
        let topology = Topology::parse(&self.text, &host.topology)?;
        for (name, keys) in shared_names(&topology).filter_map(|name| self.keys.get_key_value(name)) {
            let file = host.topology.with_file_name(name);
            if replace(&file, own.as_ref().and_then(|own| own.keys.get(name)), keys, 0o600)? {
                key_copies::remember(dir, &file)?;
            }
        }
        replace(&host.topology, own.as_ref().map(|own| &own.text), &self.text, 0o644)?;
        if let Err(error) = host.renew_tokens(&Deployment::new(topology, dir.clone(), None)) {
            tracing::warn!("the token files beside the topology are not brought up to date: {error}");
        }
        stored::save(MAGIC, &dir.declaration(), self).map(|()| true)
    }
}

/// The newest declaration of these hosts, if it is newer than `known`. Those that do not answer are passed over.
pub(super) async fn newest(client: &AdminClient, addresses: &[String], known: Option<&Declaration>) -> Option<Declaration> {
    let call = HostCall::Declaration { known: known.map(Declaration::stamp) };
    let asked: Vec<_> = addresses.iter().map(|address| call.send::<Option<Declaration>>(client, address)).collect();
    join_all(asked).await.into_iter().flatten().flatten().max_by_key(Declaration::stamp)
}

/// The addresses of the nodes that run by this text, in its order.
pub(super) fn members(text: &str) -> Vec<String> {
    Topology::parse(text, "").map(|whole| crate::caller::all_addresses(&whole)).unwrap_or_default()
}

/// Gives the deployment the newest topology before it is changed from this host. Refuses while that is not merged with this host's edits.
#[boxed]
pub(crate) async fn catch_up(deployment: &mut Deployment) -> Result<(), Error> {
    let dir = &deployment.dir;
    let (Some(host), Some(own)) = (Host::load(dir)?, Declaration::load(dir)?) else { return Ok(()) };
    if let Some(newer) = newest(&deployment.admin(DEADLINE)?, &members(&own.text), Some(&own)).await {
        newer.follow(dir, &host)?;
        if deployment.topology.text == own.text && newer.text != own.text {
            deployment.topology = Topology::parse(&newer.text, &deployment.topology.origin)?;
        }
    }
    let now = Declaration::load(dir)?.unwrap_or(own);
    let mut files = now.keys.keys().map(|name| host.topology.with_file_name(name)).chain([host.topology.clone()]);
    let Some(file) = files.find(|file| newer_than(file).exists()) else { return Ok(()) };
    let (file, newer) = (file.display(), newer_than(&file));
    let what = format!("another host has changed the deployment while {file} was edited here");
    Err(Error::refused(what, format!("make your edits in {0}, which has that change, and move {0} to {file}", newer.display())))
}

/// Hands the topology to all hosts, if they share one.
#[boxed]
pub(crate) async fn declare(deployment: &Deployment) -> Result<(), Error> {
    let what = "another host has changed the deployment meanwhile";
    try_declare(deployment)
        .await?
        .then_some(())
        .ok_or_else(|| Error::refused(what, "see `farshore plan`, and repeat the command"))
}

/// Returns `false`, and has changed nothing, if another host was faster. All ask the hosts in the same order, so the first that answers
/// decides between them.
pub(super) async fn try_declare(deployment: &Deployment) -> Result<bool, Error> {
    if !has_hosts(deployment)? {
        return Ok(true);
    }
    let (host, client) = (Host::load(&deployment.dir)?, deployment.admin(DEADLINE)?);
    let before = match host {
        Some(_) => Declaration::load(&deployment.dir)?,
        // An operator's own machine has no declaration.
        None => newest(&client, &members(&deployment.topology.text), None).await,
    };
    let Some(before) = before else { return Ok(true) };
    let declaration = Declaration::after(Some(&before), &deployment.topology)?;
    if declaration == before {
        return Ok(true);
    }
    check_keys(deployment, &before, &declaration).await?;
    let (call, staying) = (HostCall::Declare { declaration: declaration.clone() }, members(&declaration.text));
    let mut earlier = Topology::parse(&before.text, "")?;
    earlier.take_addresses(&Topology::parse(&declaration.text, "")?);
    let earlier = crate::caller::all_addresses(&earlier);
    let mut addresses = earlier.clone().into_iter();
    let note = |address: &String, error| {
        if staying.contains(address) {
            deployment.context.note(&format!("the host at {address} gets the new topology later: {error}"));
        }
    };
    for address in addresses.by_ref() {
        match call.send::<bool>(&client, &address).await {
            Ok(true) => break,
            Ok(false) => return Ok(false),
            Err(error) => note(&address, error),
        }
    }
    host.map(|host| declaration.accept(&deployment.dir, &host)).transpose()?;
    let sent: Vec<_> = addresses.as_slice().iter().map(|address| call.send::<bool>(&client, address)).collect();
    for (address, answer) in addresses.as_slice().iter().zip(join_all(sent).await) {
        answer.err().into_iter().for_each(|error| note(address, error));
    }
    for address in earlier.iter().filter(|address| !staying.contains(address)) {
        deployment
            .context
            .note(&format!("the host at {address} leaves: when this has ended, run `farshore down --purge --dir DIR` there"));
    }
    Ok(true)
}

/// Refuses changed credentials that their bucket does not take, because they would stop the workers of all hosts.
async fn check_keys(deployment: &Deployment, before: &Declaration, after: &Declaration) -> Result<(), Error> {
    let whole = Topology::parse(&after.text, &deployment.topology.origin)?;
    for (name, _) in after.keys.iter().filter(|(name, keys)| before.keys.get(*name).is_some_and(|old| old != *keys)) {
        for region in users(&whole, name) {
            let bucket = storage::open_bucket(&deployment.dir, &whole, region).await?;
            let what =
                |error: Error| Error { what: format!("{name} has changed, and no other host gets it: {}", error.what), ..error };
            try_keys(&*bucket, &whole, region).await.map_err(what)?;
        }
        deployment.context.note(&format!("all hosts get the new credentials in {name}"));
    }
    Ok(())
}

/// Fails unless a region's bucket lets its credentials list, write and delete.
pub(super) async fn try_keys(bucket: &dyn Bucket, topology: &Topology, region: &RegionSpec) -> Result<(), Error> {
    let Some(volume) = topology.volumes_in(&region.name).next() else { return Ok(()) };
    let (probe, failed) = (new_probe(&volume.name), |error| storage::bucket_error(region, &error));
    bucket.list(&probe, None, 1).await.map_err(failed)?;
    bucket.put_new(&probe, "".into(), crc32c::crc32c(&[])).await.map_err(failed)?;
    patiently(|| bucket.delete(&probe)).await.map_err(failed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    fn declaration(serial: u64, name: &str, keys: &str) -> Declaration {
        let text = format!(
            "format = 1\nname = \"w\"\n[region.r]\nnodes = [{{ name = \"a\", listen = \"10.0.0.1:1\" }}]\n\
             bucket = {{ url = \"s3://one\", credentials = {{ file = {name:?} }} }}\n[volume.v]\ninitial_primary = \"r\" # {serial}\n"
        );
        Declaration { serial, text, keys: [(name.to_owned(), keys.to_owned())].into(), renewals: None }
    }

    #[test]
    fn renewals_follow_each_other_and_never_outbid_a_change_of_the_topology() {
        let mut last = declaration(1, "r.keys", "first");
        assert!(!serde_json::to_string(&last).unwrap().contains("renewals"), "stored declarations keep their stamps");
        for count in 0..20 {
            let next = last.clone().renewed("r.keys", count.to_string());
            assert!(last.stamp() < next.stamp() && next.stamp() < declaration(2, "r.keys", "first").stamp());
            last = next;
        }
    }

    #[test]
    fn a_host_follows_but_keeps_its_operator_s_edits_and_writes_only_files_of_keys() {
        let temp = tempfile::tempdir().unwrap();
        let (dir, file) = (Directory::new(temp.path().join("data")), temp.path().join("topology.toml"));
        let host = Host::new("a".into(), file.clone(), false, false);
        host.save(&dir).unwrap();
        let read = |name: &str| fs::read_to_string(temp.path().join(name)).ok();
        let [first, second, rival] =
            [(1, "one"), (2, "two"), (2, "rival")].map(|(serial, keys)| declaration(serial, "r.keys", keys));
        let taken = [&first, &second, &second, &rival, &first].map(|it| it.accept(&dir, &host).unwrap());
        assert_eq!(taken, [true, true, true, false, false]);
        assert_eq!([read("topology.toml"), read("r.keys")], [Some(second.text.clone()), Some("two".into())]);

        fs::write(&file, "edited").unwrap();
        let third = declaration(3, "r.keys", "two");
        assert!(third.follow(&dir, &host).unwrap() && !second.follow(&dir, &host).unwrap());
        assert_eq!([read("topology.toml"), read("topology.toml.newer")], [Some("edited".into()), Some(third.text)]);

        fs::write(temp.path().join("r.keys"), "mine").unwrap();
        assert!(declaration(4, "r.keys", "four").follow(&dir, &host).unwrap());
        assert_eq!([read("r.keys"), read("r.keys.newer")], [Some("mine".into()), Some("four".into())]);

        for (serial, name) in [(5, ".profile"), (6, "data/x.keys")] {
            assert!(declaration(serial, name, "text").accept(&dir, &host).unwrap());
            assert_eq!(read(name), None);
        }
    }
}
