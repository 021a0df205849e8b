//! One client's stream: the handshake (laws 9, 10, 12), then its frames until either side ends it.

#[cfg(test)]
mod tests;

mod queries;
mod requests;

use super::refuse::{not_leader, refused};
use super::route::{self, Route};
use super::{admission, history, rights, versions};
use crate::consensus::raft::ProposeError;
use crate::consensus::raft::types::Response;
use crate::machine::role::Tenure;
use crate::node::Node;
use crate::replicate::scheduler::WorkerOffer;
use crate::serve::access::Principal;
use farshore_types::{
    Capabilities, Control, Features, Grant, Ino, LogIndex, Rank, RegionId, RegionRecord, RegionState, Role, Sequence,
    SessionField, SessionId, SessionInfo, SharedBody, TokenId, VolumeRecord,
};
use farshore_wire::accept::Caller;
use farshore_wire::audit::{Actor, AuditEvent};
use farshore_wire::v1::{
    self, ClientFrame, Hello, Refused, ServerFrame, client_frame::Frame as In, hello::Kind, refused::Kind as Why,
    server_frame::Frame as Out,
};
use farshore_wire::{CodecError, check_header, common_protocol, decode, encode};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, mpsc};

/// A client that does not send Hello in this time is disconnected.
const HELLO_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a mirror waits to reach the index that a client has seen elsewhere.
const CATCH_UP: Duration = Duration::from_secs(5);
const CATCH_UP_POLL: Duration = Duration::from_millis(20);
/// Most bytes of an encoded operation, and of what a client says about itself, inclusive. Valid values are less than half as long.
const PART_BYTES_MAX: usize = 1 << 20;

/// Most characters that are kept of a client's version.
const VERSION_MAX: usize = 32;

/// A client that has passed the handshake.
struct Admitted {
    session: SessionId,
    region: RegionId,
    kind: Kind,
    scrubs: v1::hello::Scrubs,
    principal: Principal,
    /// `None` without an audit log.
    actor: Option<Arc<Actor>>,
    tenure: Tenure,
    route: Route,
    connection: u64,
    wake: Arc<Notify>,
}

pub async fn serve(node: &Arc<Node>, caller: Caller, mut input: mpsc::Receiver<ClientFrame>, output: mpsc::Sender<ServerFrame>) {
    let hello = match node.host.timeout(HELLO_TIMEOUT, input.recv()).await {
        Some(Some(ClientFrame { frame: Some(In::Hello(hello)) })) => hello,
        _ => return refuse(&output, refused(Why::Invalid, "a stream begins with Hello")).await,
    };
    let (actor, kind) = (node.audit_log().map(|_| actor_of(caller, &hello)), hello.kind());
    let admitted = admit(node, caller, hello, &output).await;
    let refusal = admitted.as_ref().err();
    if let (Some(log), Some(actor), true) =
        (node.audit_log(), &actor, refusal.is_none_or(|refusal| refusal.kind() == Why::Denied))
    {
        let (detail, error) = (kind.as_str_name().to_lowercase(), refusal.map(|refusal| refusal.text.clone()));
        log.record(
            node.host.wall_us(),
            [(&**actor, AuditEvent { action: "connect".to_owned(), detail, error, ..AuditEvent::default() })],
        );
    }
    match admitted {
        Ok(client) => serve_stream(node, &Admitted { actor, ..client }, &mut input).await,
        Err(refusal) => refuse(&output, refusal).await,
    }
}

fn actor_of(caller: Caller, hello: &Hello) -> Arc<Actor> {
    let secret = hello.header.as_ref().map_or(&[][..], |header| &header.token);
    Arc::new(crate::serve::audit::actor(caller, secret, decode_part(&hello.info).ok()))
}

async fn refuse(output: &mpsc::Sender<ServerFrame>, refusal: Refused) {
    // The send fails only if the client is gone.
    let _ = output.send(ServerFrame { frame: Some(Out::Refused(refusal)), now_us: 0 }).await;
}

fn invalid(error: CodecError) -> Refused {
    refused(Why::Invalid, error.to_string())
}

/// Decodes a client's value that will go into an entry, and bounds its size.
fn decode_part<T: serde::de::DeserializeOwned>(bytes: &[u8]) -> Result<T, Refused> {
    check_length(bytes.len())?;
    decode(bytes).map_err(invalid)
}

fn check_length(bytes: usize) -> Result<(), Refused> {
    if bytes > PART_BYTES_MAX {
        Err(refused(Why::Invalid, format!("{bytes} bytes are too many for one request")))
    } else {
        Ok(())
    }
}

fn unsupported(error: CodecError) -> Refused {
    match error {
        CodecError::Protocol { .. } => refused(Why::Unsupported, error.to_string()),
        // After a denial, clients of every version fail their calls instead of waiting.
        CodecError::Group { .. } => {
            refused(Why::Denied, "the volume was destroyed, and another one has its name now: mount that one")
        }
        _ => refused(Why::Invalid, error.to_string()),
    }
}

async fn admit(node: &Arc<Node>, caller: Caller, hello: Hello, output: &mpsc::Sender<ServerFrame>) -> Result<Admitted, Refused> {
    check_header(hello.header.as_ref(), &node.config.volume, 0).map_err(unsupported)?;
    let protocol = common_protocol(hello.header.as_ref()).map_err(unsupported)?;
    let session = session_id(&hello.session)?;
    let mut info: SessionInfo = decode_part(&hello.info)?;
    let kind = hello.kind();
    if let Err(error) = node.consensus.confirm_lead().await {
        let leader = if let ProposeError::NotLeader { leader } = error { leader } else { None };
        return Err(not_leader(leader));
    }
    let volume = volume_of(node)?;
    check_header(hello.header.as_ref(), &node.config.volume, volume.group.0).map_err(unsupported)?;
    let seen = if hello.rank.is_empty() { Rank::default() } else { decode(&hello.rank).map_err(invalid)? };
    let principal = rights::authenticate(node, caller, &hello, seen, info.bucket.is_some())?;
    let networks = rights::networks(node, &principal)?;
    // Comes before `check_history`, which waits until this mirror has caught up with the client. While the primary elects a leader the
    // mirror cannot catch up, and a writer must go on to ask other nodes.
    let tenure = admission::admit(node, kind, seen).await?;
    let route = route::of(node, &hello, tenure)?;
    history::check_primary(node, &hello, &principal.grant, tenure).await?;
    check_history(node, &hello, session).await?;
    versions::check(node, hello.machine)?;
    // A writer's region may have left while the writer was away. The writer learns that from the welcome, and registers a bucket before
    // it takes slice ids in any session but its first (law 12).
    if hello.epoch_number > 0 && !hello.resumes {
        info.bucket
            .take_if(|bucket| volume.region_by_id(bucket.region).is_some_and(|region| region.state != RegionState::Active));
    }
    if kind == Kind::Writer && !hello.resumes && !node.config.zone().is_first() {
        let joined = node.shared_log.link.join(&node.shared_log, session).await;
        joined.map_err(|error| refused(Why::NotReady, error.to_string()))?;
    }
    check_owner(node, (session, &info), kind, principal.token).await?;
    let highest_sequence = match kind {
        Kind::Writer => open_writer(node, session, &hello, &info, principal.token).await?,
        _ => Sequence(0),
    };
    let RegionRecord { id: region, name, .. } = region_of(&volume, &info, &hello, node)?;
    rights::learn_decision(node).await?;
    let opens = rights::reached(node, &principal.grant, &hello.open)?;
    // Only a connection that begins in the grace period can end the wait for its client.
    node.check_grace()?;
    let seen = (&opens[..], hello.machine);
    let (connection, wake) = node.registry.connect(session, kind, info, name.clone(), seen, output.clone());
    node.registry.amend(session, |client| {
        client.token = principal.token;
        client.is_confined = principal.grant.is_confined();
        client.program = (hello.version.chars().take(VERSION_MAX).collect(), hello.pid);
    });
    let header = node.state.header()?;
    // Checks again, because a change before the client's registration did not end its connection.
    if let Err(refusal) =
        if node.state.tenure()? == tenure { versions::check(node, hello.machine) } else { Err(admission::changed()) }
    {
        node.registry.disconnect(session, connection);
        return Err(refusal);
    }
    let Rank { epoch, failovers } = tenure.rank;
    let welcome = v1::Welcome {
        protocol,
        epoch_number: epoch.number,
        epoch_cluster: u32::from(epoch.cluster.0),
        log_index: header.index.0,
        chain: header.chain.0.to_vec().into(),
        lease_ms: node.config.session_lease.as_millis() as u32,
        // Reads the record again, because a change before the client's registration was not announced to it.
        volume: encode(&volume_of(node)?),
        cluster: u32::from(node.config.cluster.0),
        highest_sequence: highest_sequence.0,
        mirror: tenure.role != Role::Primary,
        failovers,
        nodes: node.consensus.member_addresses(),
        machine: header.version,
        grant: Some(principal.grant).filter(|grant| *grant != Grant::ALL).map(|grant| encode(&grant)).unwrap_or_default(),
        keyring: node.state.read(crate::machine::keyring::newest)?.map(|keyring| encode(&keyring)).unwrap_or_default(),
        lacks_blocks: node.may_lack_blocks()?,
        packing: node.state.read(farshore_meta::settings)?.packing,
        takes_barriers: true,
        gives_promises: node.gives_promises(),
        zones: node.shared_log.link.zone_nodes(&header),
        networks,
    };
    node.registry.send(session, Out::Welcome(welcome));
    route::begin(node, session, connection, route)?;
    for ino in hello.open.iter().map(|ino| Ino(*ino)).filter(|_| header.zones.is_some()) {
        if node.state.read(|kv| farshore_meta::forward_of(kv, ino))?.is_some() {
            node.registry.send_on(session, ino);
        }
    }
    let (region, scrubs) = (*region, hello.scrubs());
    Ok(Admitted { session, region, kind, scrubs, principal, actor: None, tenure, route, connection, wake })
}

/// Refuses a client that names the session of another token, unless it writes and that token has the same rights: then its token file was
/// replaced, and the session goes on. Otherwise such a client opens a new session.
async fn check_owner(
    node: &Node,
    (session, info): (SessionId, &SessionInfo),
    kind: Kind,
    token: Option<TokenId>,
) -> Result<(), Refused> {
    let (exists, owner) =
        node.state.read(|kv| Ok((farshore_meta::session(kv, session)?.is_some(), farshore_meta::token_of(kv, session)?)))?;
    if !exists || owner == token {
        return Ok(());
    }
    if let (Some(token), Some(_), Kind::Writer) = (token, owner, kind) {
        match node.shared_log.propose(SharedBody::Control(Control::OpenSessionBy { session, info: info.clone(), token })).await {
            Ok(Response::Shared { outcomes, .. }) if outcomes.iter().all(Result::is_ok) => return Ok(()),
            Ok(Response::Shared { .. }) => {}
            _ => return Err(refused(Why::NotReady, "the session was not handed to the new token")),
        }
    }
    Err(refused(Why::SessionLost, "the session belongs to another token"))
}

fn session_id(bytes: &[u8]) -> Result<SessionId, Refused> {
    let id: [u8; 16] = bytes.try_into().map_err(|_| refused(Why::Invalid, "a session id has 16 bytes"))?;
    Ok(SessionId(id))
}

fn volume_of(node: &Node) -> Result<VolumeRecord, Refused> {
    node.volume_for_clients()?
        .ok_or_else(|| refused(Why::NotReady, format!("volume `{}` is not formatted yet: run `farshore up`", node.config.volume)))
}

/// The region whose bucket the client writes to, else the one that a worker says it is in, else this cluster's.
fn region_of<'a>(volume: &'a VolumeRecord, info: &SessionInfo, hello: &Hello, node: &Node) -> Result<&'a RegionRecord, Refused> {
    let of_worker = hello.region.and_then(|region| u8::try_from(region).ok()).map(RegionId);
    let named = info.bucket.map(|bucket| bucket.region).or(of_worker).and_then(|region| volume.region_by_id(region));
    let region = named.or_else(|| volume.region_of(node.config.cluster));
    region.ok_or_else(|| refused(Why::NotReady, "the volume has no region of this cluster"))
}

/// Refuses a client that has seen a history other than this one, and waits until this node has applied what the client has seen
/// (law 9).
async fn check_history(node: &Arc<Node>, hello: &Hello, session: SessionId) -> Result<(), Refused> {
    if hello.epoch_number == 0 {
        return Ok(());
    }
    let seen = LogIndex(hello.highest_index);
    let stale = || refused(Why::Stale, "the client has seen changes that are not in this history: its session and handles end");
    let header = node.state.header()?;
    let at = header
        .lineage
        .0
        .iter()
        .position(|epoch| epoch.id.number == hello.epoch_number && u32::from(epoch.id.cluster.0) == hello.epoch_cluster);
    let Some(at) = at else { return Err(stale()) };
    if header.lineage.0.get(at + 1).is_some_and(|next| seen > next.start) {
        return Err(stale());
    }
    let deadline = node.host.boot_us() + CATCH_UP.as_micros() as u64;
    while node.state.header()?.index < seen {
        if node.host.boot_us() > deadline {
            let text = format!("this cluster has not yet reached index {seen}, which the client has seen: try again");
            return Err(refused(Why::NotReady, text));
        }
        node.host.sleep(CATCH_UP_POLL).await;
    }
    if history::is_of_other_branch(node, hello, session)? { Err(stale()) } else { Ok(()) }
}

/// Opens a writer's session with an entry (law 10). Refuses a client that resumes a session which has ended.
async fn open_writer(
    node: &Arc<Node>,
    session: SessionId,
    hello: &Hello,
    info: &SessionInfo,
    token: Option<TokenId>,
) -> Result<Sequence, Refused> {
    let (existing, is_ending) =
        node.state.read(|kv| Ok((farshore_meta::session(kv, session)?, farshore_meta::is_ending(kv, session)?)))?;
    if let Some(existing) = existing.filter(|_| !is_ending) {
        return Ok(existing.high);
    }
    if hello.resumes || is_ending || !node.config.zone().is_first() {
        return Err(refused(Why::SessionLost, "the session has ended: what was not answered is unknown"));
    }
    let fields = vec![SessionField::Capabilities(Capabilities { version: hello.machine, features: Features(hello.features) })];
    let body = SharedBody::Control(Control::OpenSessionWith { session, info: info.clone(), token, fields });
    match node.shared_log.propose(body).await {
        Ok(Response::Shared { outcomes, .. }) => match outcomes.first() {
            Some(Ok(_)) => Ok(Sequence(0)),
            Some(Err(error)) => Err(refused(Why::Busy, format!("the session was not opened: {error}"))),
            None => Err(refused(Why::NotReady, "the session's entry was not answered")),
        },
        Ok(other) => Err(refused(Why::NotReady, format!("the session was not opened: {other:?}"))),
        Err(ProposeError::NotLeader { leader }) => Err(not_leader(leader)),
        Err(error @ ProposeError::Unsupported(_)) => Err(refused(Why::NotReady, error.to_string())),
        Err(ProposeError::Unknown(why)) => Err(refused(Why::NotReady, why)),
    }
}

/// The event that wakes the task of a client's stream.
enum StreamEvent {
    Frame(Option<ClientFrame>),
    Touched,
    /// It is time to look at the parked requests again.
    Poll,
}

async fn serve_stream(node: &Arc<Node>, client: &Admitted, input: &mut mpsc::Receiver<ClientFrame>) {
    let (mut is_first, mut parked) = (true, requests::Parked::new());
    loop {
        let event = tokio::select! {
            biased;
            frame = input.recv(), if parked.len() < requests::PARKED_MAX => StreamEvent::Frame(frame),
            _ = client.wake.notified() => StreamEvent::Touched,
            () = async { node.host.sleep(super::grace::POLL).await }, if !parked.is_empty() => StreamEvent::Poll,
        };
        if !node.registry.is_current(client.session, client.connection) {
            break;
        }
        if let Err(refusal) = rights::check_valid(node, &client.principal) {
            node.registry.refuse(client.session, refusal);
            break;
        }
        if let Err(refusal) = requests::pass_on(node, &mut parked).await {
            node.registry.refuse(client.session, refusal);
            break;
        }
        match event {
            StreamEvent::Frame(Some(ClientFrame { frame: Some(frame) })) => {
                node.registry.heard(client.session);
                if std::mem::take(&mut is_first) {
                    node.registry.returned(client.session, client.connection);
                }
                if let Err(refusal) = handle(node, client, frame, &mut parked).await {
                    node.registry.refuse(client.session, refusal);
                    break;
                }
            }
            StreamEvent::Frame(_) => break,
            StreamEvent::Poll => {}
            StreamEvent::Touched => {
                node.registry.send_invalidations(client.session);
                if client.route == Route::Reading {
                    node.registry.await_index(client.session, LogIndex(0));
                }
            }
        }
    }
    node.dispatch.forget(client.session);
    node.observations.clients.leave(client.session, client.connection, node.host.boot_us());
    node.registry.disconnect(client.session, client.connection);
}

async fn handle(node: &Arc<Node>, client: &Admitted, frame: In, parked: &mut requests::Parked) -> Result<(), Refused> {
    if matches!(frame, In::Capacity(_) | In::Progress(_) | In::Completions(_) | In::Listing(_)) {
        rights::check_background_jobs(&client.principal.grant)?;
    }
    match frame {
        In::Hello(_) => Err(refused(Why::Invalid, "Hello comes once")),
        In::Requests(requests) => requests::queue(node, client, requests, parked).await,
        In::Queries(queries) => queries::queue(node, client, queries).await,
        In::PromiseRequest(request) => queries::queue_renewal(node, client, request).await,
        In::PromiseReport(report) => {
            let open = rights::reached(node, &client.principal.grant, &report.open)?;
            node.registry.take_report(client.session, client.connection, &v1::PromiseReport { open, ..report });
            Ok(())
        }
        In::Renew(_) if node.state.tenure()? != client.tenure => Err(admission::changed()),
        In::Renew(renew) => {
            history::check_conflicts(node, &renew.conflicts, &client.principal.grant, client.tenure).await?;
            if client.kind != Kind::Worker {
                admission::check_gate(node, client.tenure)?;
            }
            // A leader that is cut off from its cluster learns of no changes. Its silence makes the client drop its caches (law 11).
            if renew.wants_answer && node.consensus.hears_quorum() {
                let are_buckets_watched = node.observations.clients.are_watched(renew.region, node.host.boot_us());
                node.registry.send(client.session, Out::Renewed(v1::Renewed { are_buckets_watched }));
            }
            if renew.is_service && client.tenure.role == Role::Primary && node.lacks_repacker(client.region)? {
                node.registry.send(client.session, Out::Repack(v1::Repack::default()));
            }
            let lost = node.observations.clients.take((client.session, client.connection), renew, node.host.boot_us());
            let lost = rights::own_blocks(node, &client.principal.grant, lost)?;
            if !lost.is_empty() {
                node.host.spawn(node.dispatch.clone().list_lost(lost));
            }
            Ok(())
        }
        In::Progress(progress) => {
            node.dispatch.progress(client.session, &progress.tasks, node.host.boot_us());
            Ok(())
        }
        In::Capacity(capacity) => {
            node.dispatch.offer(client.session, WorkerOffer { region: client.region, capacity, scrubs: client.scrubs });
            node.registry.work.notify_one();
            Ok(())
        }
        In::Completions(completions) => {
            node.dispatch.complete(client.session, completions.completions).await;
            Ok(())
        }
        In::Prioritise(prioritise) => {
            let region = match prioritise.region {
                Some(region) => u8::try_from(region).ok().map(RegionId),
                None => node.state.read(farshore_syncer::home)?.map(|home| home.region),
            };
            if let Some(region) = region {
                node.dispatch.prioritise(region, &prioritise.blocks);
                node.registry.work.notify_one();
            }
            Ok(())
        }
        In::Listing(page) => Ok(node.full_sync.take_page(client.session, page).await?),
        In::AwaitIndex(awaited) => {
            node.registry.await_index(client.session, LogIndex(awaited.index));
            Ok(())
        }
        In::Goodbye(_) => goodbye(node, client).await,
    }
}

/// Closes the session at once when its client says goodbye. Law 11 is for clients that vanish.
async fn goodbye(node: &Arc<Node>, client: &Admitted) -> Result<(), Refused> {
    node.registry.take_report(client.session, client.connection, &v1::PromiseReport { rests: true, ..Default::default() });
    if client.kind == Kind::Writer && node.config.zone().is_first() {
        let body = SharedBody::Control(Control::CloseSession { session: client.session });
        if let Err(error) = node.shared_log.propose(body).await {
            tracing::debug!(%error, "a session that said goodbye will expire instead");
        }
    }
    Err(refused(Why::SessionLost, "goodbye"))
}
