//! Joins a group, and keeps the list of its members current by heartbeats.

use super::keeper::Keeper;
use super::peer::Peer;
use super::placement::Placement;
use super::{CacheGroupOptions, Group, Roster};
use crate::config::ClientConfig;
use crate::error::ConnectError;
use crate::volume::read::blocks::BlockCache;
use farshore_types::{Locked, Uuid};
use farshore_wire::admin_client::AdminError;
use farshore_wire::cache_group::{
    CacheAnswer, CacheCall, GRACE_MAX, GroupName, HEARTBEAT_EVERY, Member, MemberFigures, Offer, WEIGHT_MAX, check_group_name,
};
use farshore_wire::pinned::PeerKey;
use std::collections::{BTreeMap, HashMap};
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::net::{TcpListener, UdpSocket};
use tokio::sync::watch;

/// The file in the first cache directory that makes a member the same one after a restart.
const ID_FILE: &str = "member-id";
/// How long a client waits for its first heartbeat, and for its last one.
const JOIN_WITHIN: Duration = Duration::from_secs(5);
const LEAVE_WITHIN: Duration = Duration::from_secs(1);

impl Group {
    /// Joins the group that the configuration names. Returns a member's listener too. A cluster that does not answer is asked again later.
    pub async fn join(
        config: &ClientConfig,
        options: &CacheGroupOptions,
        raft_group: u64,
        disk: Option<Arc<BlockCache>>,
    ) -> Result<(Arc<Group>, Option<TcpListener>), ConnectError> {
        let refused = |why: String| ConnectError::CacheGroup { name: options.name.clone(), why };
        check(options, disk.is_some()).map_err(refused)?;
        let (key, keeper) = (PeerKey::generate().map_err(|error| refused(error.to_string()))?, Keeper::new(config, raft_group));
        let (mut offer, mut listener) = (None, None);
        if let Some(directory) = config.cache_dirs.first().filter(|_| options.is_sharing) {
            let unwritten = |error| refused(format!("{} cannot be written: {error}", directory.join(ID_FILE).display()));
            let id = member_id(directory, &config.mount).map_err(unwritten)?;
            let unbound = |error| refused(format!("cannot listen for the other clients: {error}; see --group-listen"));
            let (bound, address) = listen(options.listen, &keeper).await.map_err(unbound)?;
            let member = Member { id, weight: options.weight, address, fingerprint: key.fingerprint(), is_away: false };
            let figures = MemberFigures { size_bytes: config.cache_size, ..MemberFigures::default() };
            let (host, mount, grace_seconds) = (config.host.clone(), config.mount.clone(), options.grace.as_secs());
            (offer, listener) = (Some(Offer { member, grace_seconds, host, mount, figures }), Some(bound));
        }
        let name = GroupName { region: config.region.clone(), name: options.name.clone() };
        let group = Arc::new(Group {
            name,
            key,
            keeper,
            id: offer.as_ref().map_or(0, |offer| offer.member.id).into(),
            directory: config.cache_dirs.first().cloned(),
            offer,
            disk,
            roster: Default::default(),
            served: Default::default(),
            imports: Arc::default(),
        });
        match tokio::time::timeout(JOIN_WITHIN, group.heartbeat(false)).await {
            Ok(Err(error)) if !error.is_transient() => Err(refused(error.to_string())),
            _ => Ok((group, listener)),
        }
    }

    /// Sends heartbeats until `stop` is true, and then says that the member is away.
    pub async fn keep_joined(self: Arc<Self>, mut stop: watch::Receiver<bool>) {
        let beats = async {
            let mut is_failing = false;
            loop {
                tokio::time::sleep(HEARTBEAT_EVERY).await;
                let beat = self.heartbeat(false).await;
                if let Some(error) = beat.as_ref().err().filter(|_| !is_failing) {
                    tracing::warn!("the members of the cache group {} stay as they were: {error}", self.name.name);
                }
                is_failing = beat.is_err();
                self.roster().peers.iter().for_each(|peer| peer.close_idle());
            }
        };
        tokio::select! {
            _ = stop.wait_for(|stop| *stop) => {}
            () = beats => {}
        }
        if self.offer.is_some() {
            // Without this, the cluster notices the silence.
            let _ = tokio::time::timeout(LEAVE_WITHIN, self.heartbeat(true)).await;
        }
    }

    async fn heartbeat(&self, is_away: bool) -> Result<(), AdminError> {
        let offer = self.offer.clone().map(|offer| {
            let used_bytes = self.disk.as_ref().map_or(0, |disk| disk.used());
            let figures = MemberFigures { size_bytes: offer.figures.size_bytes, used_bytes, ..*self.served.locked() };
            Offer { member: Member { id: self.id.load(Relaxed), is_away, ..offer.member }, figures, ..offer }
        });
        let (old, group, fingerprint) = (self.roster(), self.name.clone(), self.key.fingerprint());
        let answer = self.keeper.call(CacheCall::Heartbeat { group, fingerprint, offer, known: old.digest }).await?;
        if matches!(answer, CacheAnswer::Members { is_copy: true, .. }) {
            self.draw_id();
        }
        if let CacheAnswer::Members { members: Some(members), digest, is_complete, .. } = answer {
            *self.roster.locked() = Arc::new(old.followed_by(members, is_complete.then_some(digest)));
        }
        let present = self.roster().members.iter().filter(|member| !member.is_away).count();
        metrics::gauge!("farshore_group_members", "group" => self.name.name.clone()).set(present as f64);
        Ok(())
    }

    /// Becomes a member of its own, because the cache directory is a copy of another member's.
    fn draw_id(&self) {
        let (Some(directory), Some(offer)) = (&self.directory, &self.offer) else { return };
        tracing::warn!("{} is a copy of another member's cache directory, so this member draws a new id", directory.display());
        let drawn = other_member_id(directory, &offer.mount, self.id.load(Relaxed)).unwrap_or_else(|error| {
            tracing::warn!(
                "the new id lasts only until a restart, because {} cannot be written: {error}",
                directory.join(ID_FILE).display()
            );
            rand::random()
        });
        self.id.store(drawn, Relaxed);
    }
}

impl Roster {
    /// Without a digest the list may lack members, and the known ones stay. A member that stays keeps its connections.
    pub(super) fn followed_by(&self, members: Vec<Member>, digest: Option<u64>) -> Roster {
        let kept = self.members.iter().filter(|_| digest.is_none()).cloned();
        let members: BTreeMap<u64, Member> = kept.chain(members).map(|member| (member.id, member)).collect();
        let members: Vec<Member> = members.into_values().collect();
        let known: HashMap<_, _> = self.peers.iter().map(|peer| ((peer.address, peer.fingerprint), peer)).collect();
        let peer = |it: &Member| {
            known
                .get(&(it.address, it.fingerprint))
                .map_or_else(|| Arc::new(Peer::new(it.address, it.fingerprint)), |peer| Arc::clone(peer))
        };
        let placement = Placement::new(members.iter().map(|member| (member.id, member.weight)));
        Roster { peers: members.iter().map(peer).collect(), placement, members, digest }
    }
}

fn check(options: &CacheGroupOptions, has_disk: bool) -> Result<(), String> {
    check_group_name(&options.name)?;
    if !(1..=WEIGHT_MAX).contains(&options.weight) || options.grace > GRACE_MAX {
        return Err(format!("a member has a weight from 1 to {WEIGHT_MAX}, and a grace period of at most a day"));
    }
    match options.is_sharing && !has_disk {
        true => Err("a member needs a cache on disk; give it a --cache-dir and a --cache-size, or use --no-sharing".to_owned()),
        false => Ok(()),
    }
}

/// The id follows the cached blocks, and not the host's name or address. Mounts that share a directory are different members.
fn member_id(directory: &Path, mount: &str) -> io::Result<u64> {
    let path = directory.join(ID_FILE);
    let random = match std::fs::read(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            let aside = directory.join(format!(".{ID_FILE}-{:016x}", rand::random::<u64>()));
            farshore_disk::write_durably(&aside, format!("{}\n", Uuid(rand::random())).as_bytes(), 0o600)?;
            // Of the mounts that start together, the first link counts. Some file systems have no links.
            match std::fs::hard_link(&aside, &path) {
                Err(error) if error.kind() != ErrorKind::AlreadyExists => std::fs::rename(&aside, &path)?,
                _ => std::fs::remove_file(&aside)?,
            }
            std::fs::read(&path)?
        }
        read => read?,
    };
    Ok(xxhash_rust::xxh3::xxh3_64(&[&random, mount.as_bytes()].concat()))
}

/// Replaces the directory's file, unless another mount that shares it has done so.
fn other_member_id(directory: &Path, mount: &str, taken: u64) -> io::Result<u64> {
    if member_id(directory, mount)? == taken {
        std::fs::remove_file(directory.join(ID_FILE))?;
    }
    member_id(directory, mount)
}

/// Binds the listener. Returns it with the address at which the others reach it.
async fn listen(wanted: Option<SocketAddr>, keeper: &Keeper) -> io::Result<(TcpListener, SocketAddr)> {
    let ip = match wanted.map(|wanted| wanted.ip()).filter(|ip| !ip.is_unspecified()) {
        Some(ip) => ip,
        None => address_towards(keeper).await?,
    };
    let listener = TcpListener::bind(wanted.unwrap_or((ip, 0).into())).await?;
    let port = listener.local_addr()?.port();
    Ok((listener, (ip, port).into()))
}

/// The address from which this machine reaches the cluster. Sends nothing.
async fn address_towards(keeper: &Keeper) -> io::Result<IpAddr> {
    for node in keeper.nodes() {
        let Some(node) = tokio::net::lookup_host(node).await.ok().and_then(|mut found| found.next()) else { continue };
        let any: IpAddr = if node.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        let socket = UdpSocket::bind((any, 0)).await?;
        if socket.connect(node).await.is_ok() {
            return Ok(socket.local_addr()?.ip());
        }
    }
    Err(io::Error::other("no route leads to the region's nodes"))
}
