//! What `format` and `load` do where there is no deployment yet: they declare one of one node, and start it.

use super::{console, up};
use crate::bucket_args::{CredentialArgs, Source, write_keys};
use crate::deployment_args::DeploymentArgs;
use crate::error::{CliError, io_error};
use crate::output::{note, print};
use crate::progress::{Progress, Unit};
use crate::world::shared_keys::Origin;
use crate::world::{host, ports, registry, unit_environment};
use farshore_control::apply::ApplyOptions;
use farshore_control::doctor::Preflight;
use farshore_control::internal::deployment::record::Record;
use farshore_control::internal::enrollment::{Host, KEYS_SUFFIX, key_copies};
use farshore_control::volumes::{NewVolume, Storage};
use farshore_control::{Deployment, Error, Location};
use farshore_types::Keyring;
use farshore_types::name::quoted;
use farshore_types::topology::Topology;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::Path;

/// The region of the first node, unless `--primary` names it: without `--listen`, and with it.
const REGIONS: [&str; 2] = ["local", "main"];
/// The console takes the first of these ports that is free, unless `--console-port` names one.
const CONSOLE_PORTS: std::ops::Range<u16> = 7400..7410;

#[derive(Debug, clap::Args)]
pub struct FoundingArgs {
    /// The bucket of a new deployment of one node: an address as in JuiceFS, a bucket's URL, or a directory
    #[arg(long, value_name = "ADDRESS")]
    pub bucket: Option<String>,
    /// The kind of --bucket: s3, minio, gs or file [default: by its address]
    #[arg(long, value_name = "KIND", requires = "bucket")]
    storage: Option<String>,
    #[command(flatten)]
    pub credentials: CredentialArgs,
    /// Spread the blocks over so many buckets; --bucket has %d for their numbers, from 0
    #[arg(long, value_name = "COUNT", requires = "bucket")]
    shards: Option<u32>,
    /// Spread the names in --bucket over hashed prefixes, for services that limit the requests to a prefix
    #[arg(long, requires = "bucket")]
    hash_prefix: bool,
    /// Let other machines reach the new node at this address or name, on port 7411 or as HOST:PORT. The deployment then gets a console, metrics, backups and an audit log
    #[arg(long, value_name = "HOST")]
    pub listen: Option<String>,
    /// The name of that node [default: REGION-1]
    #[arg(long, value_name = "NAME", requires = "listen")]
    node: Option<String>,
    /// The port of that console, on 127.0.0.1 [default: the first free one from 7400]
    #[arg(long, value_name = "PORT", requires = "listen", value_parser = clap::value_parser!(u16).range(1..))]
    console_port: Option<u16>,
    /// Install units of systemd, which start it at every boot. Its files are then in /etc/farshore and /var/lib/farshore
    #[arg(long, requires = "listen")]
    systemd: bool,
}

/// Gives the volume of a new topology its settings, and returns the keyring with which it must begin.
pub type Completion<'a> = &'a dyn Fn(&Topology) -> Result<(Topology, Option<Keyring>), Error>;

/// A deployment that is to be made.
pub struct Founding<'a> {
    args: &'a FoundingArgs,
    world: &'a DeploymentArgs,
    volume: &'a str,
    primary: Option<&'a str>,
    preflight: Preflight,
    json: bool,
}

impl<'a> Founding<'a> {
    pub fn of(new: &'a NewVolume, args: &'a FoundingArgs, world: &'a DeploymentArgs, json: bool) -> Founding<'a> {
        Founding { args, world, volume: &new.name, primary: new.primary.as_deref(), preflight: new.preflight, json }
    }

    /// Declares the deployment unless there is one with this bucket, and starts it. `usual` is the bucket unless the flags name one, with the
    /// number of its shards.
    pub async fn run(&self, usual: Option<(Storage, Option<u32>)>, complete: Completion<'_>) -> Result<Location, CliError> {
        let FoundingArgs { bucket, storage, shards, hash_prefix, .. } = self.args;
        let named = bucket.clone().map(|bucket| (Storage { kind: storage.clone(), bucket, keys: None }, *shards));
        let (mut storage, shards) =
            named.or(usual).ok_or_else(|| CliError::usage("a new deployment needs a bucket", "name it with --bucket"))?;
        let options = Vec::from_iter(
            shards.map(|count| format!("shards={count}")).into_iter().chain(hash_prefix.then(|| "hash_prefix=true".to_owned())),
        );
        if !options.is_empty() {
            let url = storage.url()?.to_string();
            storage = Storage {
                kind: None,
                bucket: format!("{url}{}{}", if url.contains('?') { '&' } else { '?' }, options.join("&")),
                keys: None,
            };
        }
        match &self.args.listen {
            Some(listen) => Box::pin(self.on_host(listen, &storage, complete)).await,
            None => Box::pin(self.on_loopback(storage, complete)).await,
        }
    }

    async fn on_loopback(&self, mut storage: Storage, complete: Completion<'_>) -> Result<Location, CliError> {
        let (mut location, url) = (self.world.location_for(self.json), storage.url()?);
        let file = location.file().unwrap_or_else(|| "topology.toml".into());
        let file = std::path::absolute(&file).map_err(|error| io_error("find", &file, &error))?;
        let names = (self.volume, self.primary.unwrap_or(REGIONS[0]));
        let topology = match self.args.credentials.get(&url)? {
            Some(Source::Keys(keys)) => {
                storage.keys =
                    keys.access_key().zip(keys.secret_key()).map(|(access, secret)| (access.to_owned(), secret.to_owned()));
                storage.topology(names.0, names.1, &file)
            }
            other => {
                // The error of a later check would point into a topology that is not there.
                other.iter().filter(|source| matches!(source, Source::File(_))).try_for_each(|source| source.read().map(drop))?;
                let entry = other.map(|source| source.declared(&url, &file, false)).transpose()?;
                storage.topology_with(names, entry.map(|(entry, _)| entry), None, &file)
            }
        };
        let made = topology.and_then(|topology| complete(&topology));
        let keyring = made.as_ref().ok().and_then(|(_, keyring)| keyring.clone());
        let is_new = !file.exists() && !(Location { topology: None, ..location.clone() }).directory()?.exists();
        if is_new {
            storage.write(&ports::on_free_ports(&made?.0)?)?;
            location.topology = Some(file.clone());
        }
        let deployment = location.declared()?.with_keyring(keyring);
        if !self.is_about(&deployment, &storage)? || Host::load(&deployment.dir)?.is_some() {
            return Ok(location);
        }
        let regions = deployment.regions(None)?;
        // A repetition with other keys must begin anew.
        self.check_bucket(&deployment, &[]).await.inspect_err(|_| drop(is_new.then(|| std::fs::remove_file(&file))))?;
        let started = up::bring_up(&deployment, &regions, &Progress::new(Unit::Steps, self.json)).await;
        if is_new && storage.keys.is_some() && deployment.dir.exists() {
            key_copies::remember(&deployment.dir, &Storage::key_file(&file))?;
        }
        started?;
        if is_new {
            registry::add(&deployment);
        }
        Ok(location)
    }

    async fn on_host(&self, listen: &str, storage: &Storage, complete: Completion<'_>) -> Result<Location, CliError> {
        let (region, url) = (self.primary.unwrap_or(REGIONS[1]), storage.url()?);
        let node = host::node_at(&self.args.node.clone().unwrap_or_else(|| format!("{region}-1")), listen)?;
        let (planned, dir) = host::plan(self.world, &node.name, self.args.systemd, true)?;
        let (topology, dir_path) = (Some(planned.topology.clone()), Some(dir.root().to_owned()));
        let location = Location { topology, dir: dir_path, ..self.world.location_for(self.json) };
        let (known, keys_name) = (Host::load(&dir)?, format!("{region}{KEYS_SUFFIX}"));
        let source = self.args.credentials.get(&url)?;
        let (entry, keys) = source.as_ref().map(|source| source.declared(&url, keys_name.as_ref(), true)).transpose()?.unzip();
        let (keys, has_units) = (keys.flatten(), self.args.systemd || known.as_ref().is_some_and(|known| known.has_units));
        let origin = Origin::of(source.as_ref(), keys.as_ref(), has_units)?;
        let console = self.console_address(node.listen.port(), known.is_some())?;
        let (topology, keyring) =
            complete(&storage.topology_with((self.volume, region), entry, Some((&node, console)), &planned.topology)?)?;
        let mut own = known.clone().unwrap_or(planned);
        if known.is_none() || !own.topology.exists() {
            if known.is_none() && (dir.exists() || own.topology.exists()) {
                let what = format!(
                    "--listen makes a new deployment, and {} or {} has one",
                    own.topology.display(),
                    dir.root().display()
                );
                return Err(CliError::usage(
                    what,
                    "run this in an empty directory, or name other places with --topology and --dir",
                ));
            }
            host::check_free(&node)?;
            if has_units {
                unit_environment::plan(&own, &topology)?;
            }
            let new = Deployment::new(topology, dir.clone(), None).with_context(location.context.clone());
            self.declare(&new, &own, keys.map(|keys| (own.topology.with_file_name(&keys_name), keys))).await?;
        }
        let deployment = location.declared()?.with_keyring(keyring);
        if !own.is_first || deployment.node(&own.node)?.node.address() != node.address() {
            let what = format!("--listen: this machine runs the node {} of {} already", own.node, deployment.topology.name);
            return Err(CliError::usage(what, "leave --bucket and --listen out to add a volume to that deployment"));
        }
        if self.args.console_port.is_some_and(|port| deployment.topology.console.map(|it| it.port()) != Some(port)) {
            let what = "--console-port: the deployment exists, and has no console on this port";
            return Err(CliError::usage(what, "leave the flag out, or change `console` in the topology"));
        }
        self.is_about(&deployment, storage)?;
        origin.iter().try_for_each(|origin| origin.follow(&dir, &own.topology.with_file_name(&keys_name)))?;
        if has_units {
            unit_environment::write(&own, &deployment.topology)?;
            own.has_units = true;
            own.save(&dir)?;
        }
        up::start_on_host(&own, &deployment).await?;
        if !Record::load(&dir)?.is_some_and(|record| record.was_founded()) {
            deployment.apply(&ApplyOptions { preflight: Preflight::Skip, ..ApplyOptions::default() }).await?;
        }
        Ok(location)
    }

    /// When the command is repeated, the console itself may hold the port that is named.
    fn console_address(&self, node_port: u16, is_repeated: bool) -> Result<SocketAddr, CliError> {
        let at = |port: u16| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let is_free = |address: &SocketAddr| address.port() != node_port && TcpListener::bind(address).is_ok();
        match self.args.console_port.map(at) {
            Some(named) if is_repeated || is_free(&named) => Ok(named),
            Some(named) => Err(CliError::failed(format!("--console-port: {named} is not available"), "name another port")),
            None => CONSOLE_PORTS.map(at).find(is_free).ok_or_else(|| {
                let what = format!("none of the ports {CONSOLE_PORTS:?} is free for the console");
                CliError::failed(what, "name another with --console-port")
            }),
        }
    }

    /// Writes the files of a new host, if its bucket passes the checks.
    async fn declare(&self, new: &Deployment, own: &Host, keys: Option<(std::path::PathBuf, String)>) -> Result<(), CliError> {
        new.dir.check_not_foreign()?;
        let directory = own.topology.parent().unwrap_or(Path::new("/"));
        std::fs::create_dir_all(directory).map_err(|error| io_error("make", directory, &error))?;
        let written =
            keys.map(|(path, text)| write_keys(&path, &text).map(|is_new| is_new.then_some(path))).transpose()?.flatten();
        self.check_bucket(new, &[&new.topology.regions()[0].name])
            .await
            .inspect_err(|_| drop(written.as_ref().map(std::fs::remove_file)))?;
        own.save(&new.dir)?;
        written.iter().try_for_each(|file| key_copies::remember(&new.dir, file))?;
        Ok(new.prepare_first_host(own)?)
    }

    async fn check_bucket(&self, deployment: &Deployment, fresh: &[&str]) -> Result<(), CliError> {
        let is_chain =
            matches!(self.args.credentials.get(&deployment.topology.regions()[0].bucket.declared)?, Some(Source::Chain(_)));
        let mut checked = self.preflight.run(deployment, &deployment.regions(None)?, fresh).await;
        if let (Err(error), true) = (&mut checked, is_chain && !self.args.credentials.is_given()) {
            error.fix += "\nno credentials were given, so the cloud's own were tried: name others with --credentials FILE";
        }
        Ok(checked?)
    }

    /// Whether the deployment declares the volume. Refuses one whose first region has another bucket.
    fn is_about(&self, deployment: &Deployment, storage: &Storage) -> Result<bool, CliError> {
        let (url, regions) = (storage.url()?, deployment.topology.regions());
        if regions[0].bucket.declared.has_location_of(&url) && (regions.len() == 1 || self.args.listen.is_some()) {
            return Ok(deployment.topology.volume(self.volume).is_some());
        }
        let mend = "leave --bucket out, so that the volume uses the buckets of its regions; or run this in an empty directory";
        Err(CliError::usage("--bucket: there is a deployment with other buckets here", mend))
    }

    /// On a host of `--listen` or of an invitation: makes the token of the volume, and says how another machine mounts it.
    pub async fn finish(&self, location: &Location) -> Result<(), CliError> {
        let deployment = location.declared()?;
        let Some(own) = Host::load(&deployment.dir)? else { return Ok(()) };
        let (volume, token, member) = (self.volume, deployment.first_token(self.volume).await?, deployment.node(&own.node)?);
        let (spec, address) = (deployment.volume(Some(volume))?, member.node.address());
        let user = std::env::var("USER")
            .ok()
            .filter(|_| crate::mounting::user() != crate::mounting::ROOT)
            .unwrap_or_else(|| "root".to_owned());
        let from = format!("{user}@{}:{}", address.rsplit_once(':').map_or("", |(host, _)| host), token.display());
        let place = if own.has_units { format!("/mnt/{volume} --allow-other --update-fstab") } else { volume.to_owned() };
        let key = if spec.encryption.is_some() { " --encrypt-rsa-key KEY.pem" } else { "" };
        let mut text = String::new();
        if let Some(address) = deployment.topology.console {
            text += &format!("console: {}\n", console::link(&deployment.dir, address, false)?);
        }
        text += "to add a node: farshore node invite NAME\nto mount it on another machine:\n";
        text += &format!(
            "  scp {} . && farshore mount {volume} {place} --token {volume}.token{key} --background\n",
            quoted(from.as_bytes())
        );
        if self.json {
            note(text.trim_end())
        } else {
            print(&text)
        }
        if member.region.bucket.url.directory().is_some() {
            note("note: the bucket is a directory, so other machines need the same one at the same path");
        }
        if member.node.listen.ip().is_loopback() {
            note(&format!("note: only this machine reaches {address}"));
        }
        if !own.has_units {
            note(&format!(
                "note: after a reboot, run `farshore up` in {}",
                own.topology.parent().unwrap_or(Path::new("/")).display()
            ));
        }
        Ok(())
    }
}
