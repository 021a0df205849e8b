//! Makes this machine a host of the deployment that has invited it. Every step can be repeated.

use super::calls::{DEADLINE, HostCall, NewBucket};
use super::declaration::{self, Declaration};
use super::host::Host;
use super::invitation::Invitation;
use super::{key_copies, seat};
use crate::apply::{ApplyOptions, Change};
use crate::deployment::record::Record;
use crate::deployment::running::recorded;
use crate::deployment::{Directory, storage, tls};
use crate::setup::{bootstrap, hosts};
use crate::{Context, Deployment, Error, Location, io_error};
use farshore_disk::text;
use farshore_macros::boxed;
use farshore_objects::BucketError;
use farshore_types::topology::{Credentials, NodeSpec, Topology};
use farshore_wire::admin_client::{AdminClient, AdminError};
use farshore_wire::authority;
use farshore_wire::base64::Base64;
use farshore_wire::tls::{Identity, Material};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fmt;
use std::time::Duration;
use tokio::net::TcpListener;

/// How long the inviting host may be silent, and how long the change of another host may take.
const SILENT_MAX: Duration = Duration::from_secs(30);
const OTHER_CHANGE_MAX: Duration = Duration::from_secs(600);
const LOOK_EVERY: Duration = Duration::from_secs(1);
const OTHER_CHANGE: &str = "`farshore plan` shows it, and `farshore apply` finishes it; if it adds a host that is lost, run \
                            `farshore node remove NAME` instead";

/// The outcome of [`Invitation::join`].
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Joined {
    pub deployment: String,
    pub node: String,
    pub region: String,
    /// The nodes that vote in the region. Any other is a hot standby node.
    pub voters: Vec<String>,
    /// The voters that their leader does not hear.
    pub silent: Vec<String>,
}

impl fmt::Display for Joined {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Joined { deployment, node, region, voters, silent } = self;
        writeln!(f, "{node} has joined {deployment} in {region}, whose voters are {}", voters.join(", "))?;
        if !voters.contains(node) {
            writeln!(
                f,
                "it is a hot standby node: an even number of voters would survive no more failures, so it votes when another joins"
            )?;
        }
        for voter in silent {
            writeln!(f, "{voter} does not answer; if its host is lost for good, run `farshore node remove {voter}`")?;
        }
        Ok(())
    }
}

impl Invitation {
    /// Gets this host's certificate and files, and adds its node. `prepare` gets the new topology before any other host, and may refuse it.
    /// `start` starts the processes when the topology has the node.
    #[boxed]
    pub async fn join(
        &self,
        (dir, host): (&Directory, &Host),
        node: &NodeSpec,
        context: &Context,
        prepare: &(dyn Fn(&Topology) -> Result<(), Error> + Sync),
        start: &(dyn Fn(&Deployment) -> Result<(), Error> + Sync),
    ) -> Result<Joined, Error> {
        self.check_room(dir, host)?;
        let client = AdminClient::new(self.redeem(dir, context).await?, "", DEADLINE);
        host.save(dir)?;
        super::authority::fetch_key(&client, &self.address, dir).await?;
        let declared: Option<Declaration> = self.ask(&client, &HostCall::Declaration { known: None }, context).await?;
        let directory = host.topology.parent().unwrap_or(&host.topology);
        std::fs::create_dir_all(directory).map_err(|error| io_error("make", directory, &error))?;
        declared.as_ref().map(|declared| declared.follow(dir, host)).transpose()?;
        if !declared.is_some_and(|it| declaration::members(&it.text).contains(&node.address())) {
            self.check_reached(&client, node, context).await?;
        }
        let bucket: Option<NewBucket> = self.ask(&client, &HostCall::Bucket { id: self.id.clone() }, context).await?;
        // After an interrupted join, the clusters say what is left to do.
        if let Some(mut record) = Record::load(dir)?.filter(Record::is_changing) {
            record.end_change();
            record.save(dir)?;
        }
        let location = Location { context: context.clone(), ..host.location(dir) };
        let wait = context.wait("another change of the deployment to be applied", context.limit(OTHER_CHANGE_MAX));
        let change = loop {
            match self.declare(location.to_change().await?, node, bucket.as_ref(), prepare).await? {
                Some(change) => break change,
                None => wait.pause(OTHER_CHANGE, LOOK_EVERY).await?,
            }
        };
        let deployment = change.difference.deployment.clone();
        start(&deployment)?;
        // No standby node may get a vote for a partner that does not come. A new mirror's node listens only during the change.
        if recorded(&deployment)?.is_founded(&self.region) {
            hosts::await_node(&deployment, deployment.node(&self.node)?).await?;
        }
        change.make().await?;
        // A host that comes back with an empty disk has no step, and needs a leader that gives it its data.
        for part in deployment.created_volumes(Some(&self.region))? {
            let fix =
                "if the region has lost its other nodes, see runbooks/mirror-lost.md or runbooks/majority-lost.md".to_owned();
            bootstrap::ready(&part, part.region(&self.region)?).await.map_err(|error| Error { fix, ..error })?;
        }
        let voters = self.fill_vacancy(&location).await?;
        let silent = self.silent_among(&voters, &deployment).await.unwrap_or_default();
        Ok(Joined { deployment: self.deployment.clone(), node: self.node.clone(), region: self.region.clone(), voters, silent })
    }

    /// `None` if the region's leader does not say.
    async fn silent_among(&self, voters: &[String], deployment: &Deployment) -> Option<Vec<String>> {
        let part = deployment.created_volumes(Some(&self.region)).ok()?.into_iter().next()?;
        let health = part.caller(DEADLINE).ok()?.leader_health(part.region(&self.region).ok()?).await.ok()?;
        let silent = health.members.into_iter().filter(|member| member.answers == Some(false)).map(|member| member.name);
        Some(silent.filter(|name| voters.contains(name)).collect())
    }

    /// Gives a new standby node the place of a declared voter that the cluster lacks. Returns the nodes that vote then.
    async fn fill_vacancy(&self, location: &Location) -> Result<Vec<String>, Error> {
        let deployment = location.declared()?;
        let (region, mut vacant) = (deployment.region(&self.region)?, vec![]);
        if let Some(part) = deployment.created_volumes(Some(&self.region))?.first() {
            vacant = part.observer(None)?.vacancies(region).await;
        }
        let mut voters =
            Vec::from_iter(region.nodes.iter().map(|voter| voter.name.clone()).filter(|name| !vacant.contains(name)));
        if let Some(lost) = vacant.first().filter(|_| region.standby_kind(&self.node).is_some()) {
            deployment.replace_node(lost, &self.node).await?;
            voters.push(self.node.clone());
        }
        Ok(voters)
    }

    /// Refuses before the invitation is spent.
    fn check_room(&self, dir: &Directory, host: &Host) -> Result<(), Error> {
        dir.check_not_foreign()?;
        let authority = text::read(&dir.tls().join(tls::AUTHORITY)).ok();
        let taken = match Host::load(dir)? {
            Some(known) if known.node == host.node && !known.is_first && authority.as_ref() == Some(&self.authority) => {
                return Ok(());
            }
            Some(known) => format!("{} belongs to the node {}", dir.root().display(), known.node),
            None if dir.exists() || authority.is_some_and(|it| it != self.authority) => {
                format!("{} has a deployment", dir.root().display())
            }
            None if host.topology.exists() => format!("{} exists", host.topology.display()),
            None => return Ok(()),
        };
        let fix = "run this in an empty directory, or name other places with --topology and --dir; `farshore down --purge --dir DIR` deletes a former node";
        Err(Error::refused(taken, fix))
    }

    /// Refuses an address at which the inviting host reaches no machine, or another one. A node with it would keep every change waiting.
    async fn check_reached(&self, client: &AdminClient, node: &NodeSpec, context: &Context) -> Result<(), Error> {
        let address = node.address();
        let refused = |why: String| {
            let fix = "repeat the command with an address of this machine that the other hosts reach, and open its port to them";
            Error::refused(format!("the inviting host does not reach this one at {address}: {why}"), fix)
        };
        let listener = TcpListener::bind(node.listen).await.map_err(|error| refused(format!("cannot listen there: {error}")))?;
        if let Some(why) = self.ask(client, &HostCall::Reach { address: address.clone() }, context).await? {
            return Err(refused(why));
        }
        let accepted = tokio::time::timeout(SILENT_MAX, listener.accept()).await;
        accepted.map(drop).map_err(|_| refused("another machine answers there".to_owned()))
    }

    /// Returns the identity of the new node. Its key is stored first, so that a repetition shows the same.
    async fn redeem(&self, dir: &Directory, context: &Context) -> Result<Identity, Error> {
        let Invitation { deployment, authority, certificate, key, .. } = self.clone();
        let invited = Material { world: deployment, authority, certificate, key, token: String::new() };
        let unusable =
            |why| Error::refused(format!("the invitation cannot be used: {why}"), "check this host's clock, and make a new one");
        let client = AdminClient::new(Identity::fixed(invited.clone()).map_err(unusable)?, "", DEADLINE);
        let file = dir.tls().join("node.key");
        let key = match text::read(&file) {
            Ok(key) => key,
            Err(_) => authority::private_key().map_err(tls::unmade).and_then(|key| tls::write(&file, &key).map(|()| key))?,
        };
        let public_key = Base64(authority::public_key(&key).map_err(tls::unmade)?);
        let call = HostCall::Redeem { id: self.id.clone(), secret: self.secret.clone(), public_key };
        let own = Material { certificate: self.ask(&client, &call, context).await?, key, ..invited };
        let identity = Identity::fixed(own.clone()).map_err(tls::unmade)?;
        tls::write(&dir.tls().join(tls::AUTHORITY), &own.authority)?;
        tls::write_pair(&dir.tls(), "node", &own).map(|()| identity)
    }

    async fn ask<T: DeserializeOwned>(&self, client: &AdminClient, call: &HostCall, context: &Context) -> Result<T, Error> {
        let answer = context.wait_for_answer("the inviting host", SILENT_MAX).retry(|| call.send(client, &self.address)).await;
        answer.map_err(|error| match error {
            AdminError::Unreachable { .. } => Error {
                fix: "see that its node runs and that this host reaches that port, then repeat the command".to_owned(),
                ..error.into()
            },
            other => other.into(),
        })
    }

    /// Hands the topology with the new node to all hosts, if the change is possible. `None` while another change is not applied.
    async fn declare(
        &self,
        mut deployment: Deployment,
        node: &NodeSpec,
        bucket: Option<&NewBucket>,
        prepare: &(dyn Fn(&Topology) -> Result<(), Error> + Sync),
    ) -> Result<Option<Change>, Error> {
        let (record, origin) = (recorded(&deployment)?, deployment.topology.origin.clone());
        let text = Declaration::load(&deployment.dir)?.map_or_else(|| record.topology.clone(), |declared| declared.text);
        let before = Topology::parse(&text, origin)?;
        if text != record.topology && before.node(&node.name).is_none() {
            return Ok(None);
        }
        deployment.topology = seat::with_node(&before, node, &self.region, bucket)?;
        record.number(&mut deployment.topology);
        prepare(&deployment.topology)?;
        check_own_keys(&deployment, &before).await?;
        let keys = bucket.and_then(|it| it.keys.as_ref()).filter(|_| before.region(&self.region).is_none());
        let file = before.base_dir().join(format!("{}{}", self.region, declaration::KEYS_SUFFIX));
        keys.map(|keys| tls::write(&file, keys).and_then(|()| key_copies::remember(&deployment.dir, &file))).transpose()?;
        let change = Change::plan(deployment, ApplyOptions::default()).await.map_err(|error| match keys {
            Some(_) if std::fs::remove_file(&file).is_ok() => Error {
                fix: format!(
                    "{}\nthe invitation has brought the bucket and its credentials: for others, make a new one",
                    error.fix
                ),
                ..error
            },
            _ => error,
        })?;
        let is_overtaken = Declaration::load(&change.difference.deployment.dir)?.is_some_and(|now| now.text != text);
        Ok((!is_overtaken && declaration::try_declare(&change.difference.deployment).await?).then_some(change))
    }
}

/// Refuses a host whose own chain or variables do not open the buckets that the others use. Its node would serve no token, and its worker copy
/// nothing. A bucket that is down must not keep a lost host from being replaced.
async fn check_own_keys(deployment: &Deployment, topology: &Topology) -> Result<(), Error> {
    for region in topology.regions().iter().filter(|it| matches!(it.bucket.credentials, Credentials::Chain | Credentials::Env(_)))
    {
        let Some(volume) = topology.volumes_in(&region.name).next() else { continue };
        let (bucket, prefix) = (storage::open_bucket(&deployment.dir, topology, region).await?, format!("{}/", volume.name));
        let why = match tokio::time::timeout(SILENT_MAX, bucket.list(&prefix, None, 1)).await {
            Ok(Ok(_)) => continue,
            Ok(Err(error))
                if error.is_empty_chain() || matches!(error, BucketError::Denied { .. } | BucketError::Expired { .. }) =>
            {
                let fix = "give this host a role or the variables that the other hosts have, and repeat the command";
                return Err(Error::refused(format!("this host cannot use the bucket of {}: {error}", region.name), fix));
            }
            Ok(Err(error)) => error.to_string(),
            Err(_) => "it does not answer".to_owned(),
        };
        deployment.context.note(&format!("this host's credentials for the bucket of {} were not tried: {why}", region.name));
    }
    Ok(())
}
