//! What a node does for its host: it answers the calls about it, and keeps its files up to date.

use super::calls::{DEADLINE, HostCall, NewBucket};
use super::declaration::{self, Declaration};
use super::host::Host;
use super::invitation::Invitation;
use super::register::{Entry, Register};
use super::{KEYS_SUFFIX, authority, key_origins, seat, stored};
use crate::deployment::record::Record;
use crate::deployment::{Directory, tls};
use crate::setup::hosts;
use crate::{Context, Deployment, Error, periodic};
use farshore_macros::boxed;
use farshore_types::topology::{NodeSpec, Topology};
use farshore_types::{Locked, TokenId, rfc3339};
use farshore_wire::accept::Caller;
use farshore_wire::admin_client::AdminClient;
use farshore_wire::audit::AuditEvent;
use farshore_wire::authority::LIFETIME_MAX;
use farshore_wire::base64::Base64;
use farshore_wire::tls::{Holder, Identity, Material};
use farshore_wire::{token, wall_us};
use serde_json::{Value, json};
use std::io;
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::sync::Mutex;
use std::time::Duration;
use tokio::sync::Notify;

const MAGIC: &str = "farshore-invitations";
/// The longest life of an invitation. Its certificate lasts as long again, so that a late host learns why it is refused.
const INVITED_MAX: Duration = Duration::from_secs(7 * 86_400);
/// Interval at which a node asks one other host, in turn, for a newer declaration, and reads the origins of credentials.
const ASK_EVERY: Duration = Duration::from_secs(2);
/// How long the other hosts may delay the start of a node.
const CATCH_UP_WITHIN: Duration = Duration::from_secs(2);
/// How long a new host may take to accept a connection. It is less than the deadline of the call that asks for it.
const REACH_WITHIN: Duration = Duration::from_secs(4);

pub struct HostService {
    dir: Directory,
    identity: Identity,
    at_start: Material,
    /// Is held while the register is read, changed and written.
    turn: Mutex<()>,
    /// Tells this run of the node from the next one, which keeps the id of the process.
    run: u64,
    restart: Notify,
}

fn refusal(why: String) -> Error {
    Error::refused(why, "")
}

fn reach(address: &str) -> io::Result<()> {
    let found = address.to_socket_addrs()?.min_by_key(SocketAddr::is_ipv6).ok_or(io::ErrorKind::NotFound)?;
    TcpStream::connect_timeout(&found, REACH_WITHIN).map(drop)
}

impl HostService {
    /// `None` unless `format --listen` or `node join` has set this host up.
    pub fn of(deployment: &Deployment) -> Result<Option<HostService>, Error> {
        let (dir, identity) = (deployment.dir.clone(), deployment.identity()?);
        Ok(Host::load(&dir)?.map(|_| HostService {
            dir,
            at_start: identity.material(),
            identity,
            turn: Mutex::default(),
            run: rand::random(),
            restart: Notify::new(),
        }))
    }

    /// Takes the newest topology that still has this host's node, before the node reads its settings. A change passes over a node that
    /// is down.
    pub async fn catch_up(deployment: &Deployment) -> Result<(), Error> {
        let dir = &deployment.dir;
        let (Some(host), Some(own)) = (Host::load(dir)?, Declaration::load(dir)?) else { return Ok(()) };
        let newer = declaration::newest(&deployment.admin(CATCH_UP_WITHIN)?, &declaration::members(&own.text), Some(&own)).await;
        let has_node = |newer: &Declaration| Topology::parse(&newer.text, "").is_ok_and(|it| it.node(&host.node).is_some());
        newer.filter(has_node).map_or(Ok(()), |newer| newer.follow(dir, &host).map(drop))
    }

    /// Returns when an operator has asked the node to restart. The program that runs the node must then stop it, and start it again.
    pub async fn restart_requested(&self) {
        self.restart.notified().await;
    }

    fn host(&self) -> Result<Host, Error> {
        Host::load(&self.dir)?.ok_or_else(|| refusal("this host has left its deployment".to_owned()))
    }

    /// Returns the answer, and the record for the audit log. Blocks while it reads and writes files.
    pub fn answer(&self, caller: Caller, request: Value) -> (Result<Value, String>, Option<AuditEvent>) {
        let Ok(call) = serde_json::from_value::<HostCall>(request) else {
            return (Err(farshore_wire::admin_client::UNKNOWN_CALL.to_owned()), None);
        };
        let action = match call {
            HostCall::Invite { .. } => Some("node invite"),
            HostCall::Revoke { .. } => Some("node revoke"),
            HostCall::Redeem { .. } => Some("node join"),
            HostCall::Restart { run } if run == Some(self.run) => Some("node restart"),
            _ => None,
        };
        let mut detail = String::new();
        let answer = self.carry_out(caller, call, &mut detail).map_err(|error| error.to_string());
        let error = answer.as_ref().err().and_then(|why| why.lines().next()).map(|why| why.chars().take(256).collect());
        (answer, action.map(|action| AuditEvent { action: action.to_owned(), detail, error, ..AuditEvent::default() }))
    }

    /// Only what the register has goes into `detail`, because the caller may be a stranger.
    fn carry_out(&self, caller: Caller, call: HostCall, detail: &mut String) -> Result<Value, Error> {
        // A token belongs to one volume, even an operator's, and these calls concern all.
        if caller.holder == Holder::Client && !matches!(call, HostCall::Redeem { .. }) {
            return Err(refusal(
                "the token of a volume cannot do this: use the token file of the deployment's operator".to_owned(),
            ));
        }
        let (host, now_us) = (self.host()?, wall_us());
        let described = |entry: &Entry| format!("invitation {}: {} in {}", entry.id, entry.node, entry.region);
        match call {
            HostCall::Declaration { known } => Ok(json!(Declaration::load(&self.dir)?.filter(|own| Some(own.stamp()) > known))),
            HostCall::Declare { declaration } => Ok(json!(declaration.accept(&self.dir, &host)?)),
            HostCall::Reach { address } => Ok(json!(reach(&address).err().map(|error| error.to_string()))),
            HostCall::Authority => Ok(json!(authority::key_for(caller.holder, &self.at_start, authority::own_key(&self.dir))?)),
            HostCall::Restart { run } => {
                if run == Some(self.run) {
                    detail.clone_from(&host.node);
                    self.restart.notify_one();
                }
                Ok(json!(self.run))
            }
            HostCall::Changes => Ok(json!(self.dir.changes())),
            HostCall::Invitations => Ok(json!(self.register()?.views(now_us))),
            HostCall::Bucket { id } => Ok(json!(self.register()?.get(&id).and_then(|entry| self.bucket_of(&host, entry)))),
            HostCall::Invite { node, region, bucket, seconds } => self.change(|register| {
                let (invitation, entry) = self.draw(&host, (node, region, bucket), Duration::from_secs(seconds))?;
                *detail = format!("{}, until {}", described(&entry), rfc3339(entry.expires_us));
                register.add(entry, now_us).map_err(refusal).map(|()| json!(invitation))
            }),
            HostCall::Revoke { id } => self.change(|register| {
                let revoked = register.revoke(&id, now_us).map_err(refusal)?;
                *detail = register.get(&revoked.id).map(described).unwrap_or_default();
                Ok(json!(revoked))
            }),
            HostCall::Redeem { id, secret, public_key } => self.change(|register| {
                *detail = register.get(&id).map(described).unwrap_or_default();
                let entry = register.redeem((&id, &secret), public_key.clone(), caller.address, now_us).map_err(refusal)?;
                let authority = tls::authority(&self.dir, &self.identity.material().world)?;
                Ok(json!(authority.certify(&public_key.0, Holder::Node, &entry.node, LIFETIME_MAX).map_err(tls::unmade)?))
            }),
        }
    }

    /// Temporary credentials may have ended since the invitation was made, so the bucket gets those that their file has now.
    fn bucket_of(&self, host: &Host, entry: &Entry) -> Option<NewBucket> {
        let (bucket, copy) = (entry.bucket.clone()?, host.topology.with_file_name(format!("{}{KEYS_SUFFIX}", entry.region)));
        let keys = bucket.keys.map(|keys| key_origins::newer(&self.dir, &copy, &keys).ok().flatten().unwrap_or(keys));
        Some(NewBucket { keys, ..bucket })
    }

    fn register(&self) -> Result<Register, Error> {
        Ok(stored::load(MAGIC, &self.dir.invitations())?.unwrap_or_default())
    }

    /// The change is durable before the answer leaves, so no crash makes an invitation work twice.
    fn change(&self, change: impl FnOnce(&mut Register) -> Result<Value, Error>) -> Result<Value, Error> {
        let _turn = self.turn.locked();
        let mut register = self.register()?;
        let answer = change(&mut register)?;
        stored::save(MAGIC, &self.dir.invitations(), &register).map(|()| answer)
    }

    /// Refuses a node that the topology could not take at any address.
    fn draw(
        &self,
        host: &Host,
        (node, region, bucket): (String, String, Option<NewBucket>),
        lifetime: Duration,
    ) -> Result<(Invitation, Entry), Error> {
        if lifetime.is_zero() || lifetime > INVITED_MAX {
            return Err(Error::invalid("--expires is out of range", "write from 1s to 7d"));
        }
        if authority::own_key(&self.dir).is_none() {
            let key = self.dir.tls().join(tls::AUTHORITY_KEY);
            let fix = format!("it gets the key from any host that has it and runs; or put your copy at {}", key.display());
            return Err(Error::refused(format!("the host of {} lacks the CA's key", host.node), fix));
        }
        let declared = Declaration::load(&self.dir)?.ok_or_else(|| refusal("the deployment is not founded yet".to_owned()))?;
        let topology = Topology::parse(&declared.text, &host.topology)?;
        let own = topology.node(&host.node).ok_or_else(|| refusal(format!("{} is no node any more", host.node)))?.node;
        let listen = (own.listen.ip(), u16::MAX).into();
        let somewhere = NodeSpec { name: node.clone(), listen, advertise: Some(format!("new:{}", u16::MAX)), metrics: None };
        seat::with_node(&topology, topology.node(&node).map_or(&somewhere, |member| member.node), &region, bucket.as_ref())?;

        let id = TokenId(rand::random());
        let (secret, expires_us) = (token::secret(id, rand::random()), wall_us() + lifetime.as_micros() as u64);
        let Material { authority, certificate, key, .. } =
            tls::issue(&self.dir, &topology.name, Holder::Client, &node, lifetime + INVITED_MAX)?;
        let hash = Base64(token::hash(secret.as_bytes()).to_vec());
        let entry = Entry { id: id.to_string(), hash, node: node.clone(), region: region.clone(), bucket, expires_us, end: None };
        let (id, deployment, address) = (entry.id.clone(), topology.name.clone(), own.address());
        Ok((Invitation { id, deployment, node, region, expires_us, address, secret, authority, certificate, key }, entry))
    }

    /// Takes newer declarations and the CA's key from the other hosts, and brings `world.json` up to date when they are applied. Renews the
    /// shared credentials whose origins are on this host. Never ends.
    #[boxed]
    pub async fn follow(&self) {
        let (client, mut round) = (&AdminClient::new(self.identity.clone(), "", DEADLINE), 0_usize);
        let tell = |why: &str| tracing::warn!("this host may not have the newest topology: {why}");
        let task = || {
            let followed = self.follow_once(client, round);
            round = round.wrapping_add(1);
            async { followed.await.map_err(|error| error.what) }
        };
        tokio::time::sleep(ASK_EVERY).await;
        let kept = |why: &str| tracing::warn!("the hosts keep their present credentials: {why}");
        let renew = || async {
            key_origins::follow(&self.dir, &self.host().map_err(|error| error.what)?).await.map_err(|error| error.what)
        };
        match futures::future::join(periodic::repeat(ASK_EVERY, tell, task), periodic::repeat(ASK_EVERY, kept, renew)).await.0 {}
    }

    async fn follow_once(&self, client: &AdminClient, round: usize) -> Result<(), Error> {
        let (host, Some(own)) = (self.host()?, Declaration::load(&self.dir)?) else { return Ok(()) };
        let members = declaration::members(&own.text);
        let next = members.get(round % members.len().max(1)).cloned();
        if let Some(address) = &next {
            authority::fetch_key(client, address, &self.dir).await?;
        }
        if let Some(newer) = declaration::newest(client, next.as_slice(), Some(&own)).await {
            return tokio::task::block_in_place(|| newer.follow(&self.dir, &host)).map(drop);
        }
        if Record::load(&self.dir)?.is_some_and(|record| record.was_founded() && record.topology != own.text) {
            let context = Context::default().with_timeout(DEADLINE);
            hosts::refresh(&mut host.location(&self.dir).declared()?.with_context(context), None).await?;
        }
        Ok(())
    }
}
