//! Keeps two copies of one cluster, such as a host and its clone, from deleting each other's objects (law 19, decision 0103).
//!
//! Such copies may share nothing but their buckets. So each leader keeps a [`Claim`] in its region's bucket, and reads it in every round. A
//! leader that finds another's claim answers it with its own, and deletes nothing until its own has stood for some rounds. It is the *owner*
//! from then on, for as long as it leads.
//!
//! An earlier leader never answers, because each write follows a proof of the lead. So a restart, an election and a move to another machine
//! cost only that wait, and an answer proves that a copy runs. A primary halts if the owner answers it, or if the last owner had entries that
//! it lacks. Only an owner publishes its position, so no copy can halt the original in this way.
//!
//! A primary in a new [`Place`] also serves nobody until a copy would have answered. So a clone writes nothing beside its original.

use crate::declared::read_again;
use crate::place::Place;
use farshore_control::Deployment;
use farshore_control::internal::deployment::storage::{open_bucket, read_identity};
use farshore_objects::{Bucket, BucketError};
use farshore_primary::handover::history::{Evidence, Mark, Ownership};
use farshore_primary::handover::unfinished_recovery;
use farshore_primary::{Node, local};
use farshore_types::topology::RegionSpec;
use farshore_types::{RegionRecord, Role, Uuid};
use serde::{Deserialize, Serialize};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Pause between two polls of the node's lead.
const POLL_EVERY: Duration = Duration::from_millis(200);
/// A round takes this part of the session lease, within the two bounds. A new leader's deletions wait for a lease anyway (law 14).
const ROUNDS_PER_LEASE: u32 = 6;
const ROUND_MIN: Duration = Duration::from_secs(1);
const ROUND_MAX: Duration = Duration::from_secs(10);
/// A claim must stand for so many rounds, and for the time of some requests. A copy reads it in one round, and its answer is read in the next.
const ROUNDS_UNANSWERED: u32 = 3;
const REQUESTS_WITHIN: Duration = Duration::from_secs(2);
const FORMAT: u32 = 1;

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// The content of the object, as JSON. The bucket keeps its checksum (law 26). One that cannot be read counts as an unknown leader's.
#[derive(Default, Serialize, Deserialize)]
struct Claim {
    format: u32,
    /// Is drawn for each write.
    id: Uuid,
    /// The claim that the writer has read last.
    answers: Option<Uuid>,
    /// The writer, for people.
    leader: String,
    is_owner: bool,
    /// The last position that an owner has published as the primary.
    mark: Option<Mark>,
}

fn round_of(node: &Node) -> Duration {
    (node.config.session_lease / ROUNDS_PER_LEASE).clamp(ROUND_MIN, ROUND_MAX)
}

/// Never returns.
pub async fn run(deployment: Deployment, node: Arc<Node>, place: Place) {
    tokio::join!(claim_while_leading(&deployment, &node, &place), settle_as_follower(&node, &place));
}

/// A node that has followed others for as long as a claim takes needs no claim of its own, so its later election delays nobody.
/// It polls, because only the passing of time without a change ends the wait.
async fn settle_as_follower(node: &Node, place: &Place) {
    let mut since = Instant::now();
    while place.is_new() {
        if node.consensus.is_leader() || node.consensus.leader().await.is_none() {
            since = Instant::now();
        } else if since.elapsed() > round_of(node) + REQUESTS_WITHIN {
            place.settle();
        }
        sleep(POLL_EVERY).await;
    }
}

async fn claim_while_leading(deployment: &Deployment, node: &Node, place: &Place) {
    let lead = || Some(node.consensus.progress()).filter(|progress| progress.leads).map(|progress| progress.vote);
    loop {
        *node.ownership() = Ownership { is_in_doubt: true, ..Ownership::default() };
        node.host.pause(POLL_EVERY).await;
        let Some(vote) = lead() else { continue };
        let is_over = async {
            while lead() == Some(vote) {
                node.host.pause(POLL_EVERY).await;
            }
        };
        tokio::select! {
            _ = Claimant::new(deployment, node).keep_claiming(place) => {}
            () = is_over => {}
        }
    }
}

/// The region's bucket, as the volume's record and the topology had it when it was opened.
struct Opened {
    record: RegionRecord,
    spec: RegionSpec,
    bucket: Arc<dyn Bucket>,
}

/// A leader, for one term.
struct Claimant<'a> {
    deployment: &'a Deployment,
    node: &'a Node,
    round: Duration,
    opened: Option<Opened>,
    /// The ids of this leader's last stored claim, and of its next one. The latter may be stored although its request has failed.
    own: (Option<Uuid>, Uuid),
    /// The last claim of another leader, and when this one has answered it.
    answered: Option<(Uuid, Instant)>,
    is_owner: bool,
    /// Whether the last claim of another leader was answered long enough ago.
    is_alone: bool,
    copy: Option<String>,
}

impl<'a> Claimant<'a> {
    fn new(deployment: &'a Deployment, node: &'a Node) -> Claimant<'a> {
        let (round, own) = (round_of(node), (None, Uuid(node.host.random())));
        Claimant { deployment, node, round, opened: None, own, answered: None, is_owner: false, is_alone: false, copy: None }
    }

    fn wait(&self) -> Duration {
        self.round * ROUNDS_UNANSWERED + REQUESTS_WITHIN
    }

    async fn keep_claiming(mut self, place: &Place) -> Infallible {
        let began = Instant::now();
        loop {
            let (asked, failure) = (Instant::now(), self.claim().await.err());
            // A bucket that fails must not keep a primary from serving.
            let is_unanswered = self.answered.map_or(began, |(_, at)| at) + self.round + REQUESTS_WITHIN <= asked;
            if is_unanswered && (failure.is_none() || self.copy.is_none()) {
                place.settle();
            }
            self.opened.take_if(|_| failure.is_some());
            let is_new = !self.is_owner && began.elapsed() < self.wait();
            let trouble = failure.filter(|_| !self.is_alone && !is_new).map(|error| error.to_string());
            *self.node.ownership() = Ownership { is_in_doubt: !self.is_alone, copy: self.copy.clone(), trouble };
            // A copy should learn soon that it is one.
            sleep(if is_new || place.is_new() { ROUND_MIN } else { self.round }).await;
        }
    }

    /// Does one round.
    async fn claim(&mut self) -> Result<(), Failure> {
        let (node, config, generation) = (self.node, &self.node.config, self.node.consensus.generation());
        // The survivor of a lost majority may lack entries, and is about to start an epoch.
        let volume = node.state.read(|kv| {
            if unfinished_recovery(kv, config.cluster, generation)?.is_some() { Ok(None) } else { local::known_volume(kv) }
        })?;
        let Some((volume, region)) = volume.as_ref().and_then(|it| Some((it, it.region_of(config.cluster)?))) else {
            return Ok(());
        };
        let (bucket, spec) = self.open(region).await?;
        let name = format!("{}/farshore_owner_{}_{}_{}", volume.name, volume.uuid, config.cluster, config.zone());
        let (asked, found) = (Instant::now(), read(&*bucket, &name).await?);
        let (id, published) = (found.as_ref().map(|claim| claim.id), found.as_ref().and_then(|claim| claim.mark));
        if id == Some(self.own.1) {
            self.own = (id, Uuid(node.host.random()));
        }
        let is_own = id.is_some() && id == self.own.0;
        let other = found.filter(|claim| !is_own && self.answered.is_none_or(|(answered, _)| answered != claim.id));
        match &other {
            Some(claim) => self.meet(claim).await?,
            None if self.answered.is_none_or(|(_, at)| at + self.wait() <= asked) => {
                (self.is_alone, self.copy) = (true, None);
                self.is_owner = !node.has_halted()?;
            }
            None => {}
        }
        let mark = self.position()?.or(published);
        if is_own && mark == published {
            return Ok(());
        }
        if !is_own && read_identity(&*bucket, &spec, &volume.name).await?.is_none_or(|it| it.bucket != region.bucket) {
            return Err(format!("{} is not the present bucket of {}", bucket.url(), region.name).into());
        }
        node.consensus.confirm_lead().await?;
        let claim = Claim { format: FORMAT, id: self.own.1, answers: id, leader: describe(node), is_owner: self.is_owner, mark };
        match bucket.put_replace(&name, serde_json::to_vec(&claim)?.into()).await {
            Ok(()) => self.own = (Some(claim.id), Uuid(node.host.random())),
            // Only deletions make room.
            Err(BucketError::Full { .. }) => {}
            Err(error) => return Err(error.into()),
        }
        self.answered = other.map(|claim| (claim.id, Instant::now())).or(self.answered);
        Ok(())
    }

    /// Acts on a claim that another leader has written.
    async fn meet(&mut self, claim: &Claim) -> Result<(), Failure> {
        let node = self.node;
        self.is_alone = false;
        node.consensus.confirm_lead().await?;
        let is_copy = claim.answers.is_some_and(|id| Some(id) == self.own.0 || id == self.own.1);
        if is_copy && self.copy.replace(claim.leader.clone()).is_none() {
            tracing::error!(
                "nothing is deleted while a copy of this cluster runs, led by {}; see runbooks/older-copy.md",
                claim.leader
            );
        }
        let (role, rank) = (node.state.role()?, node.state.header()?.lineage.rank());
        // The answer may be from before an operator has chosen this copy by a failover.
        let is_outranked = claim.is_owner && claim.mark.is_some_and(|mark| mark.rank >= rank);
        if is_copy && is_outranked && !self.is_owner && role == Role::Primary {
            node.halt(rank, Evidence::Bucket).await?;
        }
        // An owner yields only to an epoch that an operator has started.
        if let Some(mark) = claim.mark.filter(|mark| !self.is_owner || mark.rank > rank) {
            node.check_mark(mark, Evidence::Bucket).await?;
        }
        self.is_owner &= !node.has_halted()?;
        Ok(())
    }

    /// The position that this leader may publish.
    fn position(&self) -> Result<Option<Mark>, Failure> {
        let (role, header) = (self.node.state.role()?, self.node.state.header()?);
        let rank = header.lineage.rank();
        let publishes = self.is_owner && role == Role::Primary && rank.epoch.cluster == self.node.config.cluster;
        Ok(publishes.then_some(Mark { rank, index: header.index, chain: Some(header.chain) }))
    }

    /// The region may get another bucket while the node runs.
    async fn open(&mut self, record: &RegionRecord) -> Result<(Arc<dyn Bucket>, RegionSpec), Failure> {
        if let Some(opened) = self.opened.as_ref().filter(|opened| opened.record == *record) {
            return Ok((opened.bucket.clone(), opened.spec.clone()));
        }
        // An operator may be editing the file.
        let deployment = read_again(self.deployment).unwrap_or_else(|_| self.deployment.clone());
        let spec = deployment.region(&record.name).map_err(|error| error.what)?.clone();
        let bucket = open_bucket(&deployment.dir, &deployment.topology, &spec).await.map_err(|error| error.what)?;
        self.opened = Some(Opened { record: record.clone(), spec: spec.clone(), bucket: bucket.clone() });
        Ok((bucket, spec))
    }
}

async fn read(bucket: &dyn Bucket, name: &str) -> Result<Option<Claim>, BucketError> {
    match bucket.get(name).await {
        Ok((bytes, _)) => Ok(Some(serde_json::from_slice(&bytes).unwrap_or_default())),
        Err(BucketError::Corrupt { .. } | BucketError::Damaged { .. }) => Ok(Some(Claim::default())),
        Err(BucketError::NotFound { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

fn describe(node: &Node) -> String {
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    format!("{} in process {} on the host {}", node.config.name, std::process::id(), host.trim())
}
