//! Answers the calls of operators' tools. Every call can be repeated.

mod blocks;
mod cache;
mod codecs;
mod files;
mod format;
mod garbage;
mod handover;
mod journals;
mod leader;
mod load;
mod locks;
mod parts;
mod quotas;
mod recount;
mod recovery;
mod regions;
mod replication;
#[cfg(feature = "planted-faults")]
mod rewind;
mod sample;
mod sessions;
mod snapshots;
mod steering;
#[cfg(test)]
mod tests;
mod tokens;
mod trash;
mod upgrade;
mod walk;
mod zones;

pub(crate) use leader::needs_tasks;

use crate::consensus::members::MemberError;
use crate::consensus::raft::types::{Refusal, Response};
use crate::consensus::raft::{Member, ProposeError};
use crate::machine::local;
use crate::machine::state::Stopped;
use crate::node::Node;
use crate::serve::access::Principal;
use crate::serve::audit;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::{
    BucketIdentity, ClusterId, Compression, Control, Locked, NodeId, PREVIOUS_VERSION, Query, QueryReply, SharedBody, StagedData,
    rfc3339,
};
use farshore_wire::admin::{AdminAnswer, AdminCall, CallView, ClusterStatus, Health, MemberView, NewMember};
use farshore_wire::audit::AuditEvent;
use farshore_wire::doctor::Finding;
use farshore_wire::handover::HandoverCall;
use farshore_wire::roles::NodeRole;
use farshore_wire::view::{NodeView, StagedView, VolumeView};
use futures::future::BoxFuture;
use regions::region_named;
use std::collections::VecDeque;
use std::ops::Deref;
use std::sync::{Arc, Mutex, OnceLock};

/// Runs the checks of `farshore doctor` on this machine, outside the node: a node never talks to buckets.
pub type Examiner = Arc<dyn Fn() -> BoxFuture<'static, Result<Vec<Finding>, String>> + Send + Sync>;

/// Most calls that a leader remembers for the console, which asks every second.
const CALLS_MAX: usize = 32;

/// Why a call was not carried out.
enum Failure {
    NotLeader(Option<String>),
    NotYet(String),
    Message(String),
}

impl From<Failure> for AdminAnswer {
    fn from(failure: Failure) -> AdminAnswer {
        match failure {
            Failure::NotLeader(leader) => AdminAnswer::NotLeader { leader },
            Failure::NotYet(message) => AdminAnswer::NotYet { message },
            Failure::Message(message) => AdminAnswer::Failed { message },
        }
    }
}

impl From<Stopped> for Failure {
    fn from(stopped: Stopped) -> Self {
        Failure::Message(stopped.to_string())
    }
}

impl From<ProposeError> for Failure {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::NotLeader { leader } => Failure::NotLeader(leader),
            ProposeError::Unsupported(..=PREVIOUS_VERSION) => {
                Failure::NotYet("the leader has not raised the volume's version yet".into())
            }
            error @ ProposeError::Unsupported(_) => Failure::Message(error.to_string()),
            ProposeError::Unknown(why) => Failure::NotYet(format!("the outcome is unknown, the call can be repeated: {why}")),
        }
    }
}

impl From<MemberError> for Failure {
    fn from(error: MemberError) -> Self {
        match error {
            MemberError::NotLeader { leader } => Failure::NotLeader(leader),
            error @ (MemberError::Behind { .. } | MemberError::NotSeen { .. } | MemberError::Indeterminate(_)) => {
                Failure::NotYet(error.to_string())
            }
            error => Failure::Message(error.to_string()),
        }
    }
}

/// Answers operators' calls at a node.
pub(crate) struct Admin<'n>(pub &'n Node);

impl Deref for Admin<'_> {
    type Target = Node;

    fn deref(&self) -> &Node {
        self.0
    }
}

/// What a node keeps for operators between their calls.
#[derive(Default)]
pub(crate) struct Operators {
    pub(crate) examiner: OnceLock<Examiner>,
    pub(crate) audit: OnceLock<audit::AuditLog>,
    pub(crate) keeper: OnceLock<crate::serve::block_rights::Keeper>,
    /// The last calls that changed something.
    pub(crate) calls: Mutex<VecDeque<CallView>>,
    /// Held while a call of `farshore node recover` is answered.
    pub(crate) recovering: tokio::sync::Mutex<()>,
    pub(crate) recounts: Arc<Mutex<recount::Recounts>>,
    pub(crate) dumps: Arc<Mutex<load::Dumps>>,
    pub(crate) cache_groups: crate::serve::cache_groups::CacheGroups,
}

impl Admin<'_> {
    /// Answers one call, which the caller is allowed to make.
    pub async fn answer(&self, call: AdminCall, caller: Principal) -> AdminAnswer {
        let event = audit::of_call_in(&self.state, &call);
        match self.execute(call, caller).await {
            Ok(answer) => {
                let event = event.and_then(|event| audit::completed(event, &answer));
                event.filter(|_| answer != AdminAnswer::Count { count: 0 }).into_iter().for_each(|event| self.remember(event));
                answer
            }
            Err(failure) => failure.into(),
        }
    }

    fn remember(&self, AuditEvent { action, path, detail, .. }: AuditEvent) {
        let detail = Vec::from_iter(path.into_iter().chain([detail]).filter(|part| !part.is_empty())).join(": ");
        let mut calls = self.operators.calls.locked();
        if calls.len() == CALLS_MAX {
            calls.pop_front();
        }
        calls.push_back(CallView { time_us: self.host.wall_us(), action, detail });
    }

    async fn execute(&self, call: AdminCall, caller: Principal) -> Result<AdminAnswer, Failure> {
        match call {
            AdminCall::Health => Ok(AdminAnswer::Health(self.health().await?)),
            AdminCall::Initialize { members } => {
                self.initialize(&members).await.map_err(Failure::Message)?;
                Ok(AdminAnswer::Done)
            }
            AdminCall::Clock => Ok(AdminAnswer::Clock { wall_us: self.host.wall_us() }),
            AdminCall::Examine => {
                let examiner =
                    self.operators.examiner.get().ok_or_else(|| Failure::Message("this node runs no checks".to_owned()))?;
                Ok(AdminAnswer::Examined { findings: examiner().await.map_err(Failure::Message)? })
            }
            AdminCall::NodeLog { lines } => Ok(AdminAnswer::NodeLog(farshore_wire::node_log::last(&self.config.name, lines))),
            AdminCall::Audit { at, since_us, below } => {
                let log = self
                    .operators
                    .audit
                    .get()
                    .ok_or_else(|| Failure::Message("it runs without `audit`; restart it".to_owned()))?;
                let page = log.page(at, since_us, below.as_deref());
                Ok(AdminAnswer::Audit(page.map_err(|error| Failure::Message(format!("cannot read the audit log: {error}")))?))
            }
            AdminCall::Handover { step: HandoverCall::Standing { heard } } => self.tell_standing(heard).await,
            AdminCall::Survivor => Ok(AdminAnswer::Survivor(Box::new(self.survivor().await?))),
            AdminCall::Recover { generation } => self.recover(generation).await,
            AdminCall::Cache { step } => self.cache(step, caller).await,
            call => self.lead(call, caller.grant).await,
        }
    }

    /// Creates the cluster from these nodes. Does nothing if it exists already.
    pub async fn initialize(&self, new: &[NewMember]) -> Result<(), String> {
        if self.consensus.is_initialized().await? {
            return Ok(());
        }
        self.healing.found(new).await?;
        let members = new.iter().map(|member| (member.id, Member::new(&member.name, &member.address)));
        self.consensus.initialize(members.collect()).await
    }

    async fn health(&self) -> Result<Health, Failure> {
        let leader = self.consensus.leader().await;
        let own = self.config.cluster;
        let (header, role, epoch, digest) = self.state.read(|kv| {
            Ok((
                farshore_meta::header(kv)?,
                crate::role(kv, own)?,
                crate::newest_lineage(kv)?.0.pop(),
                farshore_meta::digest(kv)?,
            ))
        })?;
        let formatted = self.state.read(farshore_meta::volume)?.is_some();
        let volume = self.state.read(local::known_volume)?;
        let region_of = |cluster: ClusterId| volume.as_ref()?.region_of(cluster);
        let may_be_copied = self.ledgers.ownership().is_in_doubt;
        Ok(Health {
            name: self.config.name.clone(),
            region: self.config.region.clone(),
            cluster: self.config.cluster.0,
            node: self.config.id.0,
            pid: std::process::id(),
            initialized: self.consensus.is_initialized().await.unwrap_or(false),
            formatted,
            leader: leader.map(|id| id.0),
            leader_address: self.consensus.leader_address().await,
            is_leader: self.consensus.is_leader(),
            ready: leader.is_some() && volume.is_some(),
            volume: volume.is_some().then(|| self.config.volume_name().to_owned()),
            applied: header.index.0,
            epoch: epoch.map_or(0, |epoch| epoch.id.number),
            failovers: epoch.map_or(0, |epoch| epoch.failovers),
            role,
            notices: self.notices(volume.as_ref())?,
            may_be_copied,
            primary: epoch.and_then(|epoch| region_of(epoch.id.cluster)).map(|region| region.name.clone()),
            trouble: self.healing.trouble(),
            digest: Some(digest.to_string()),
            members: self.consensus.members(),
            machine: self.config.machine,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            wall_us: self.host.wall_us(),
            is_resting: self.host.is_resting(),
            parts: self.observations.heartbeats.of_node(&*self.log, self.host.boot_us()),
            usage: self.observations.usage().as_ref().map(|(_, usage)| usage.clone()),
            // The gRPC service fills in the remaining fields.
            ..Health::default()
        })
    }

    async fn roster_add(&self, cluster: ClusterId) -> Result<AdminAnswer, Failure> {
        if self.state.read(crate::machine::role::roster)?.contains(&cluster) {
            return Ok(AdminAnswer::Done);
        }
        accepted(self.shared_log.propose(SharedBody::Control(Control::RosterAdd { cluster })).await?)
    }

    async fn status(&self) -> Result<ClusterStatus, Failure> {
        let leader = self.consensus.leader().await;
        let (header, role, volume) = self
            .state
            .read(|kv| Ok((farshore_meta::header(kv)?, crate::role(kv, self.config.cluster)?, self.volume_view(kv)?)))?;
        let staged = self.state.read(farshore_meta::staged_reports)?.into_iter().map(staged_view).collect();
        let mut status = ClusterStatus { figures: Some(self.figures.own()?), volume, staged, ..ClusterStatus::default() };
        for MemberView { id, name, address, voter, .. } in self.consensus.members() {
            let applied = (id == self.config.id.0).then_some(header.index.0);
            status.nodes.push(NodeView {
                name,
                region: self.config.region.clone(),
                role: NodeRole::of_member(role, voter, leader == Some(NodeId(id))),
                address,
                applied,
                trouble: self.healing.trouble().filter(|_| id == self.config.id.0),
                ..NodeView::default()
            });
        }
        status.calls = self.operators.calls.locked().iter().cloned().collect();
        status.cache_groups = self.operators.cache_groups.views(self.host.boot_us());
        self.add_clients(&mut status)?;
        Ok(status)
    }

    fn volume_view(&self, kv: &dyn KvRead) -> Result<Option<VolumeView>, StorageError> {
        let Some(volume) = farshore_meta::volume(kv)? else { return Ok(None) };
        let header = farshore_meta::header(kv)?;
        let name = |cluster| volume.region_of(cluster).map(|region| region.name.clone()).unwrap_or_default();
        let (used_bytes, used_inodes) = match farshore_meta::query(kv, &Query::StatFs)? {
            Ok(QueryReply::StatFs { used_bytes, used_inodes, .. }) => (used_bytes, used_inodes),
            _ => (0, 0),
        };
        let farshore_types::Rank { epoch, failovers } = crate::newest_lineage(kv)?.rank();
        let mirrors =
            crate::machine::role::roster(kv)?.into_iter().filter(|cluster| *cluster != epoch.cluster).map(name).collect();
        let redirected = volume.present().filter_map(|region| {
            let first = volume
                .first_bucket_of(&region.name)
                .filter(|first| region.writes_to == Some(first.id) && first.id != region.id)?;
            Some((region.name.clone(), first.name.clone()))
        });
        Ok(Some(VolumeView {
            name: volume.name.clone(),
            uuid: volume.uuid.to_string(),
            epoch: epoch.number,
            failovers,
            primary: name(epoch.cluster),
            mirrors,
            replication: serde_json::json!({ "paused": farshore_syncer::pause(kv)?.is_some() }),
            block_size: volume.block_size,
            log_index: header.index.0,
            digest: format!("{:032x}", farshore_meta::digest(kv)?.0),
            used_bytes,
            used_inodes,
            machine: header.version,
            compression: (volume.compression != Compression::None).then(|| volume.compression.name().to_owned()),
            encrypted: volume.encrypted,
            redirected: redirected.collect(),
        }))
    }

    fn identity(&self, region: &str) -> Result<AdminAnswer, Failure> {
        let volume = self.volume()?;
        let found = region_named(&volume, region)?;
        let identity = BucketIdentity {
            volume: volume.uuid,
            region: found.name.clone(),
            incarnation: found.incarnation.0,
            bucket: found.bucket,
        };
        Ok(AdminAnswer::Identity { identity })
    }
}

fn staged_view(report: farshore_meta::StagedReport) -> StagedView {
    let farshore_meta::StagedReport { staging, host, mount, since, data } = report;
    let StagedData { directory, files, bytes, conflicts } = data;
    StagedView { id: staging.to_string(), host, mount, directory, files, bytes, since: rfc3339(since.0), conflicts }
}

fn accepted(response: Response) -> Result<AdminAnswer, Failure> {
    match response {
        Response::Shared { outcomes, .. } => match outcomes.first() {
            Some(Err(error)) => Err(Failure::Message(error.to_string())),
            _ => Ok(AdminAnswer::Done),
        },
        Response::Local(_) => Ok(AdminAnswer::Done),
        Response::Refused { why: Refusal::Frozen, .. } => {
            Err(Failure::Message("nothing changes until the switchover is decided; see `farshore status`".to_owned()))
        }
        Response::Refused { why: Refusal::WrongEpoch, .. } => {
            Err(Failure::Message("this cluster may not write in the present epoch; see `farshore status`".to_owned()))
        }
        other => Err(Failure::Message(format!("the entry was refused: {other:?}"))),
    }
}
