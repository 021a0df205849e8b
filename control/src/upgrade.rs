//! Raises the version of a running volume, by a plan that the operator confirms. The primary's leader decides whether its nodes and mirrors
//! are ready. This module waits for the clients of all regions, because the raise ends the connections of older ones (law 4).

use crate::observe::{Observer, why_not_serving};
use crate::{Deployment, Error, silence};
use farshore_macros::boxed;
use farshore_types::name::printable;
use farshore_types::{MACHINE_VERSION, PREVIOUS_VERSION, changes_of};
use farshore_wire::admin::AdminCall;
use farshore_wire::admin_client::AdminError;
use farshore_wire::roles::NodeRole;
use farshore_wire::view::{NodeView, SessionView, StatusView, VolumeView};
use serde::Serialize;
use std::collections::BTreeSet;
use std::time::Duration;

/// How long the primary may take to hear that all nodes are upgraded, or to elect a leader.
const PATIENCE: Duration = Duration::from_secs(20);
const POLL_EVERY: Duration = Duration::from_millis(250);
/// How long the raise waits for older clients to be replaced, and how often it lists the sessions meanwhile.
const CLIENTS_MAX: Duration = Duration::from_secs(600);
const CLIENTS_EVERY: Duration = Duration::from_secs(2);

/// The plan to raise a volume's version, and afterwards its outcome.
#[derive(Debug, Serialize)]
pub struct Upgrade {
    pub volume: String,
    pub from: u32,
    /// The same as `from`, if this program knows no later version.
    pub to: u32,
    pub raised: bool,
    /// What the new versions bring.
    pub changes: Vec<&'static str>,
    /// The nodes that do not know the new version, or do not answer.
    pub old_nodes: Vec<String>,
    /// The clients that must be replaced first.
    pub old_clients: Vec<SessionView>,
    #[serde(skip)]
    obstacle: Option<Error>,
    #[serde(skip)]
    observer: Observer,
}

impl Upgrade {
    /// What raising the version would do, as lines of text. The old clients are left out.
    pub fn consequences(&self) -> String {
        let Upgrade { volume, from, to, .. } = self;
        if from == to {
            return format!("{volume} is at version {from}; this program knows no later one\n");
        }
        let changes: String = self.changes.iter().map(|change| format!("  {change}\n")).collect();
        format!(
            "{volume} is at version {from}, and would be raised to version {to}:\n{changes}This cannot be undone. Afterwards no node or client can run a \
             program that knows only version {from}, and such a program cannot restore the backups that are made from then on.\n"
        )
    }

    /// Fails if a node is old or silent, or if the volume does not serve.
    pub fn check(&self) -> Result<(), Error> {
        self.obstacle.clone().map_or(Ok(()), Err)
    }
}

/// A running volume, as its clusters report it.
struct Survey {
    observer: Observer,
    status: StatusView,
    volume: VolumeView,
    /// The error if the volume does not serve. The figures are then those of a mirror, and may be outdated.
    outage: Option<Error>,
}

impl Deployment {
    /// Finds out what raising a volume to the newest version would do; `None` means the only volume. Changes nothing.
    #[boxed]
    pub async fn plan_upgrade(&self, volume: Option<&str>) -> Result<Upgrade, Error> {
        let Survey { observer, status, volume, outage } = self.survey_volume(volume).await?;
        let (from, to) = (volume.machine, volume.machine.max(MACHINE_VERSION));
        let takes_part = |node: &&NodeView| {
            node.role != NodeRole::ColdStandby && (node.region == volume.primary || volume.mirrors.contains(&node.region))
        };
        let old: Vec<&NodeView> = status
            .nodes
            .iter()
            .filter(takes_part)
            .filter(|node| from < to && node.machine.is_none_or(|known| known < to))
            .collect();
        Ok(Upgrade {
            volume: volume.name.clone(),
            from,
            to,
            raised: false,
            changes: (from + 1..=to).filter_map(changes_of).collect(),
            old_nodes: old.iter().map(|node| node.name.clone()).collect(),
            old_clients: old_sessions(&observer, to).await.unwrap_or_else(|_| status.old_clients.clone()),
            obstacle: check_nodes(&old, to).err().or(outage),
            observer,
        })
    }

    /// Raises the version as planned, and records that in `plan`. This cannot be undone. It first waits until the older clients are
    /// replaced. With `force` it does not, and they lose what they have not committed.
    #[boxed]
    pub async fn upgrade(&self, plan: &mut Upgrade, force: bool) -> Result<(), Error> {
        plan.check()?;
        if plan.from == plan.to {
            return Ok(());
        }
        // The time that the operator took to confirm does not count against the timeout.
        self.context.next_step();
        let (observer, call) = (&plan.observer, AdminCall::Upgrade { to: plan.to });
        if !force {
            self.await_new_clients(observer, plan.to).await?;
        }
        self.context.wait_for_answer("the primary", PATIENCE).retry(|| observer.caller.ask_primary(&call)).await?;
        plan.raised = true;
        Ok(())
    }

    async fn await_new_clients(&self, observer: &Observer, to: u32) -> Result<(), Error> {
        let wait = self.context.wait("the older clients to be replaced", self.context.limit(CLIENTS_MAX));
        let fix = "replace them, as `farshore mount --takeover` does, and repeat the command; `farshore upgrade --force` shuts them out\n\
                   `farshore session evict VOLUME SESSION` ends the session of a disconnected one that will not return";
        loop {
            let why = match old_sessions(observer, to).await {
                Ok(old) if old.is_empty() => return Ok(()),
                Ok(old) => clients(&old),
                Err(error) => error.to_string(),
            };
            wait.pause(why, CLIENTS_EVERY).await.map_err(|expired| Error::timed_out(expired.to_string(), fix))?;
        }
    }

    /// Asks all clusters. While the volume does not serve it asks again, for as long as an election may take.
    async fn survey_volume(&self, volume: Option<&str>) -> Result<Survey, Error> {
        let observer = self.observer(volume)?;
        let wait = self.context.wait_for_answer("the volume to serve", PATIENCE);
        loop {
            let status = observer.status(|_| None).await;
            let Some(volume) = status.volumes.first().cloned() else { return Err(silence::cause(&observer).await) };
            let outage = match why_not_serving(&observer.lag()) {
                Some(why) if wait.pause(&why, POLL_EVERY).await.is_ok() => continue,
                Some(why) => {
                    let fix = "see `farshore status`, and repeat the command when the volume serves";
                    Some(Error::unavailable(format!("the volume does not serve: {why}"), fix))
                }
                None => None,
            };
            return Ok(Survey { observer, status, volume, outage });
        }
    }
}

/// The sessions of all clusters whose clients the raise would shut out, also those that are away. Older ones are refused already.
async fn old_sessions(observer: &Observer, to: u32) -> Result<Vec<SessionView>, AdminError> {
    let mut all = vec![];
    for (_, sessions) in observer.sessions().await {
        all.extend(sessions?);
    }
    all.retain(|session| session.machine.is_some_and(|known| (PREVIOUS_VERSION..to).contains(&known)));
    Ok(all)
}

/// Names each client once, although it has several sessions. One that was killed has only its session left, which the operator must end.
fn clients(sessions: &[SessionView]) -> String {
    let name = |SessionView { id, host, mount, kind, activity, .. }: &SessionView| {
        let name = if mount.is_empty() { format!("a {kind} on {host}") } else { format!("{host}:{mount}") };
        if activity.is_some() { name } else { format!("{name} (disconnected, session {id})") }
    };
    printable(&Vec::from_iter(BTreeSet::from_iter(sessions.iter().map(name))).join(", ")).to_string()
}

fn check_nodes(old: &[&NodeView], to: u32) -> Result<(), Error> {
    let describe = |node: &&NodeView| match node.machine {
        Some(known) => format!("{} knows only version {known}", node.name),
        None => format!("{} does not answer", node.name),
    };
    if old.is_empty() {
        return Ok(());
    }
    let what =
        format!("the volume cannot be raised to version {to}: {}", old.iter().map(describe).collect::<Vec<_>>().join(", "));
    Err(Error::refused(what, "restart these nodes with this program, or remove those that are lost, and repeat the command"))
}
