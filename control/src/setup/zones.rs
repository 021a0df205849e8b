//! Gives a volume more zones. Every cluster forms their groups before the primary adds them, so that each mirror can follow at once.

use super::zone_groups;
use crate::apply::{Applied, ApplyOptions, Change};
use crate::deployment::rewritten;
use crate::deployment::running::{Running, recorded};
use crate::plan::Step;
use crate::setup::hosts;
use crate::{Deployment, Error};
use farshore_macros::boxed;
use farshore_types::counted;
use farshore_types::topology::Topology;
use farshore_types::zone::ZoneId;
use farshore_wire::admin::AdminCall;
use farshore_wire::zone::ZoneView;
use serde::Serialize;
use std::fmt;

/// The plan to raise a volume's number of zones.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[non_exhaustive]
pub struct ZonesChange {
    pub volume: String,
    pub from: u16,
    pub to: u16,
    /// The number of zones in the topology that was applied last. It is above `from` if a failover has taken zones away.
    #[serde(skip)]
    applied: u16,
}

impl fmt::Display for ZonesChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "raise the zones of {} from {} to {}, which cannot be undone", self.volume, self.from, self.to)
    }
}

impl ZonesChange {
    /// Compares a running volume with its part of the declared topology. Changes nothing.
    #[boxed]
    pub(crate) async fn plan(part: &Deployment, running: &Running) -> Result<Option<ZonesChange>, Error> {
        let volume = running.volume.name.clone();
        let (from, applied, to) = (running.zones().await?, running.topology.zones(&volume), part.topology.zones(&volume));
        check_kept(&running.topology, &part.topology, &volume, applied)?;
        // An interrupted `apply` may have added more.
        check_kept(&running.record.declared(&part.dir)?, &part.topology, &volume, if from > applied { from } else { 1 })?;
        if part.dir.is_enrolled() && !part.topology.placement().is_empty() {
            let what = "`sets` is not available on hosts that have joined by `farshore node join`";
            return Err(Error::invalid(what, "remove it, so that the region's own nodes run all zones"));
        }
        if from == to {
            return Ok(None);
        }
        let change = ZonesChange { volume, from, to, applied };
        // A refusal after the groups are formed would leave the change unfinished.
        if !change.is_repetition() {
            running.call(&AdminCall::ZonesCheck).await?;
        }
        Ok(Some(change))
    }

    /// Whether it only brings back what a failover has taken away. That needs no answer from the lost region.
    pub(crate) fn is_repetition(&self) -> bool {
        self.applied == self.to
    }

    /// Refuses while a node is silent. Groups that are half formed would keep other changes waiting.
    pub(crate) async fn check_nodes(&self, part: &Deployment, running: &Running) -> Result<(), Error> {
        for member in Vec::from_iter(running.topology.members()) {
            let (name, zones) = (&member.node.name, part.topology.zones_on(&member.node.name, &self.volume));
            if running.record.is_founded(&member.region.name) && zones.iter().any(|zone| zone.0 >= self.applied) {
                let fix = format!("a new zone needs all its nodes: bring {name} back, or replace it");
                hosts::await_node(part, member).await.map_err(|error| Error { fix, ..error })?;
            }
        }
        Ok(())
    }

    /// Forms the groups, adds the zones, and waits until the primary serves them.
    #[boxed]
    pub(crate) async fn make(&self, deployment: &Deployment) -> Result<(), Error> {
        let part = deployment.for_volume(Some(&self.volume))?;

        for region in if self.is_repetition() { vec![] } else { Vec::from_iter(part.topology.clusters()) } {
            part.start_further_sets(region).await?;
            zone_groups::form(&part, &region.name, self.applied.max(self.from)..self.to, false).await?;
            part.add_standby_nodes(&[region]).await?;
        }
        add(&part, self.to).await?;
        let caller = part.caller(crate::caller::CALL_DEADLINE)?;
        let primary = caller.wait_for_primary(&part.context).retry(|| caller.primary()).await?;
        zone_groups::await_ready(&part, &primary.name, self.to).await
    }
}

impl Running {
    /// The number of zones that the primary has.
    pub(crate) async fn zones(&self) -> Result<u16, Error> {
        Ok(ZoneView::try_from(self.call(&AdminCall::Zone).await?)?.count)
    }
}

/// Lets the primary add zones whose groups are formed, until the volume has so many.
pub(crate) async fn add(part: &Deployment, count: u16) -> Result<(), Error> {
    part.call_primary(&AdminCall::ZonesAdd { count }).await.map(drop)
}

/// Refuses to take away one of the first `count` zones, and to give it another set of nodes.
fn check_kept(before: &Topology, declared: &Topology, volume: &str, count: u16) -> Result<(), Error> {
    if declared.zones(volume) < count {
        let what = format!("`volume.{volume}.zones`: it has {}, and a zone cannot be removed", counted(u64::from(count), "zone"));
        return Err(Error::invalid(what, format!("write zones = {count}")));
    }
    for old in before.clusters() {
        let Some(new) = declared.clusters().find(|new| new.name == old.name) else { continue };
        let has_moved = |zone: &ZoneId| before.set_of_zone(old, *zone).0 != declared.set_of_zone(new, *zone).0;
        if let Some(zone) = (1..count.min(before.zones(volume))).map(ZoneId).find(has_moved) {
            let what = format!("`region.{}.sets`: zone {zone} of {volume} cannot move to another set", old.name);
            return Err(Error::invalid(
                what,
                "bring it back, and list only new zones; `farshore node replace` changes a set's nodes",
            ));
        }
    }
    let mut names = before.members().map(|member| member.node.name.as_str());
    match names.find(|name| declared.node(name).is_some() && before.set_of_node(name) != declared.set_of_node(name)) {
        Some(name) => Err(Error::invalid(format!("node {name} cannot move to another set"), "give the new node another name")),
        None => Ok(()),
    }
}

impl Deployment {
    /// Checks that a volume can get `to` zones in all, or else one more than it has. Returns `None` if it has so many.
    /// Changes nothing.
    #[boxed]
    pub async fn plan_zones(&self, volume: Option<&str>, to: Option<u16>) -> Result<Option<ZonesChange>, Error> {
        let (before, volume) = (self.adopted().await?, &self.volume(volume)?.name);
        let part = before.for_volume(Some(volume))?;
        let running = Running::load(&part).await?;
        // A repeated command finishes what the file declares already.
        let to = to.unwrap_or(before.topology.zones(volume).max(running.zones().await? + 1));
        // The file does not have this number, so the error must not point there.
        let declared = before.with_zones(volume, to).map_err(|error| match error.what.contains(".zones`") {
            true => Error { what: format!("{volume} cannot have {}", counted(u64::from(to), "zone")), ..error },
            false => error,
        })?;
        ZonesChange::plan(&declared.for_volume(Some(volume))?, &running).await
    }

    /// Writes the planned number to the file from which [`crate::Location::declared`] has read the topology, and carries that out as by
    /// [`Deployment::apply`].
    #[boxed]
    pub async fn add_zones(&self, plan: &ZonesChange) -> Result<Applied, Error> {
        let declared = self.adopted().await?.with_zones(&plan.volume, plan.to)?;
        let (text, options) = (
            declared.topology.text.clone(),
            ApplyOptions { preflight: crate::doctor::Preflight::Skip, ..ApplyOptions::default() },
        );
        let change = Change::plan(declared, options).await?;
        if let Some(other) = change.difference.other_change(|step| *step == Step::RestartConsole, Some(&plan.volume)) {
            let what = format!("the topology has another change that is not applied: {other}");
            return Err(Error::invalid(what, "run `farshore plan` and `farshore apply` first, or take that change back"));
        }
        change.difference.check_supervised()?;
        self.write_topology(&text, "is changed")?;
        change.make().await
    }

    fn with_zones(&self, volume: &str, count: u16) -> Result<Deployment, Error> {
        let mut declared = self.clone();
        declared.topology = rewritten(&self.topology, |document| {
            document["volume"][volume]["zones"] = toml_edit::value(i64::from(count));
            Ok(())
        })?;
        recorded(self)?.number(&mut declared.topology);
        Ok(declared)
    }
}
