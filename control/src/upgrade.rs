//! Raises the version of a running volume, and requires features of its clients.
//!
//! Each of the two has a plan, which the operator confirms, and its execution. The primary's leader decides whether a step is safe; the
//! plan tells the operator beforehand.

use crate::observe::{Observer, why_not_serving};
use crate::{Deployment, Error, silence};
use farshore_macros::boxed;
use farshore_types::{Control, Features, MACHINE_VERSION, Setting, changes_of};
use farshore_wire::admin::AdminCall;
use farshore_wire::roles::NodeRole;
use farshore_wire::view::{NodeView, SessionView, StatusView, VolumeView};
use serde::Serialize;
use std::time::Duration;

/// How long the primary may take to hear that all nodes are upgraded, or to elect a leader.
const PATIENCE: Duration = Duration::from_secs(20);
const POLL_EVERY: Duration = Duration::from_millis(250);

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
    /// The clients that keep working, without what is new.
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
            "{volume} is at version {from}, and would be raised to version {to}:\n{changes}This cannot be undone. Afterwards no node can run a \
             program that knows only version {from}, and such a program cannot restore the backups that are made from then on.\n"
        )
    }

    /// Fails if a node is old or silent, or if the volume does not serve.
    pub fn check(&self) -> Result<(), Error> {
        self.obstacle.clone().map_or(Ok(()), Err)
    }
}

/// The plan to require a feature of all clients or to stop requiring it, and afterwards its outcome.
#[derive(Debug, Serialize)]
pub struct Requirement {
    pub volume: String,
    pub feature: String,
    /// Whether the volume requires the feature now.
    pub required: bool,
    /// The sessions that are not known to have the feature. They lose what they have not committed.
    pub shut_out: Vec<SessionView>,
    #[serde(skip)]
    wanted: bool,
    #[serde(skip)]
    observer: Observer,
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
            old_clients: status.old_clients.clone(),
            obstacle: check_nodes(&old, to).err().or(outage),
            observer,
        })
    }

    /// Raises the version as planned, and records that in `plan`. This cannot be undone.
    #[boxed]
    pub async fn upgrade(&self, plan: &mut Upgrade) -> Result<(), Error> {
        plan.check()?;
        if plan.from < plan.to {
            self.ask_after_confirmation(&plan.observer, &AdminCall::Upgrade { to: plan.to }).await?;
            plan.raised = true;
        }
        Ok(())
    }

    /// Finds out whom it would shut out if `feature` became `required`, or stopped being so. Changes nothing.
    #[boxed]
    pub async fn plan_requirement(&self, volume: Option<&str>, feature: Features, required: bool) -> Result<Requirement, Error> {
        let Survey { observer, volume, outage, .. } = self.survey_volume(volume).await?;
        outage.map_or(Ok(()), Err)?;
        let (name, since) = (feature.to_string(), Control::Set(Setting::RequiredFeatures(feature)).since());
        if required && volume.machine < since {
            let what =
                format!("features can be required from version {since} on, and {} is at version {}", volume.name, volume.machine);
            return Err(Error::refused(what, "run `farshore upgrade` first"));
        }
        let shut_out = if required { self.sessions_lacking(&observer, &name).await? } else { vec![] };
        let is_required = volume.required_features.contains(&name);
        Ok(Requirement { volume: volume.name, feature: name, required: is_required, shut_out, wanted: required, observer })
    }

    /// Requires the feature or stops requiring it, as planned, and records that in `plan`.
    #[boxed]
    pub async fn set_requirement(&self, plan: &mut Requirement) -> Result<(), Error> {
        if plan.required != plan.wanted {
            let call = AdminCall::RequireFeature { feature: plan.feature.clone(), required: plan.wanted };
            self.ask_after_confirmation(&plan.observer, &call).await?;
            plan.required = plan.wanted;
        }
        Ok(())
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

    /// Calls the primary. The time that the operator took to confirm does not count against the timeout.
    async fn ask_after_confirmation(&self, observer: &Observer, call: &AdminCall) -> Result<(), Error> {
        self.context.next_step();
        let ask = || async { observer.ask_keeper(observer.primary().await?, |_| call.clone()).await };
        self.context.wait_for_answer("the primary", PATIENCE).retry(ask).await?;
        Ok(())
    }

    /// The sessions of all clusters whose clients are not known to have the feature, also those that are away.
    async fn sessions_lacking(&self, observer: &Observer, feature: &String) -> Result<Vec<SessionView>, Error> {
        let (mut lacking, mut is_complete) = (vec![], true);
        for (region, sessions) in observer.sessions().await {
            match sessions {
                Ok(sessions) => lacking.extend(sessions.into_iter().filter(|session| !session.features.contains(feature))),
                Err(error) => {
                    self.context.note(&format!("the sessions of {} are missing: {error}", region.name));
                    is_complete = false;
                }
            }
        }
        if !is_complete {
            let fix = "repeat the command when all clusters answer; see `farshore status`";
            return Err(Error::unavailable("the clients that would be shut out cannot all be listed", fix));
        }
        Ok(lacking)
    }
}

/// Refuses a change that shuts out clients, for a caller that cannot ask the operator. `ability` completes "cannot".
pub(crate) fn check_nobody_is_shut_out(
    volume: &str,
    feature: Features,
    ability: &str,
    shut_out: &[SessionView],
) -> Result<(), Error> {
    if shut_out.is_empty() {
        return Ok(());
    }
    let name = |SessionView { host, mount, kind, .. }: &SessionView| {
        if mount.is_empty() { format!("a {kind} on {host}") } else { format!("{host}:{mount}") }
    };
    // A client has several sessions.
    let mut clients: Vec<String> = shut_out.iter().map(name).collect();
    clients.sort();
    clients.dedup();
    Err(Error::refused(
        format!("these clients of {volume} cannot {ability}: {}", clients.join(", ")),
        format!("upgrade them first, or shut them out with `farshore upgrade {volume} --require {feature}`"),
    ))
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
