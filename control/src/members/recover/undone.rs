//! Finds out what a recovery undoes in each zone. All zones go back to the last cut that each of them has entered (law 42), so the healthy
//! zones lose all that they have committed since the lost ones stopped.

use super::Nodes;
use crate::caller::member_addresses;
use crate::{Deployment, Error};
use farshore_types::rfc3339;
use farshore_types::topology::RegionSpec;
use farshore_types::zone::{Cut, ZoneId};
use farshore_wire::admin::{AdminAnswer, AdminCall};
use farshore_wire::handover::{HandoverCall, Standing};
use farshore_wire::recovery::Survivor;
use futures::future::try_join_all;
use serde::Serialize;

/// What a recovery undoes in one zone. A figure is `None` if it is not known (law 28).
#[derive(Debug, Default, Serialize)]
#[non_exhaustive]
pub struct Undone {
    pub zone: ZoneId,
    /// Given for a zone without a leader, which cannot count its operations.
    pub entries: Option<u64>,
    pub operations: Option<u64>,
    pub bytes: Option<u64>,
    /// The time of the oldest operation.
    pub since: Option<String>,
    /// Whether the figures are lower bounds.
    pub at_least: bool,
}

/// One zone of the region, with the standing of the survivor if it is recovered, or else of its own leader.
struct Zone {
    nodes: Nodes,
    region: RegionSpec,
    standing: Option<Standing>,
}

impl Zone {
    async fn ask(group: Deployment, region: &str, recovered: &[(Nodes, Survivor)]) -> Result<Zone, Error> {
        let survivor = recovered.iter().find(|(nodes, _)| nodes.group.zone() == group.zone());
        let (region, nodes) = (group.region(region)?.clone(), Nodes::of(group)?);
        let standing = match survivor {
            Some((_, survivor)) => Some(survivor.standing.clone()),
            None => nodes.standing(&region).await.filter(|standing| standing.leader.is_some()),
        };
        Ok(Zone { nodes, region, standing })
    }

    /// `None` also for a zone that the volume does not have at present.
    fn cut(&self) -> Option<Cut> {
        Some(self.standing.as_ref()?.entered?.cut).filter(|cut| *cut != Cut::default())
    }

    async fn undone(&self, cut: Cut, is_cut_known: bool) -> Undone {
        let unknown = Undone { zone: self.nodes.group.zone(), at_least: !is_cut_known, ..Undone::default() };
        let Some((standing, entered)) = self.standing.as_ref().and_then(|it| Some((it, it.entered?))) else { return unknown };
        if standing.leader.is_none() {
            let (kept, is_exact) = if unknown.zone.is_first() { (cut.index, true) } else { (entered.index, entered.after < cut) };
            let entries = Some(standing.applied.0.saturating_sub(kept.0));
            return Undone { entries, at_least: !(is_cut_known && is_exact), ..unknown };
        }
        let call = AdminCall::Handover { step: HandoverCall::PreviewAt(cut) };
        match self.nodes.quick.call_leader(&member_addresses(&self.region), &call).await {
            Ok((_, AdminAnswer::Preview(lost))) => Undone {
                operations: Some(lost.operations),
                bytes: Some(lost.bytes),
                since: lost.since.map(|time| rfc3339(time.0)),
                at_least: lost.at_least || !is_cut_known,
                ..unknown
            },
            _ => unknown,
        }
    }
}

/// One line for each zone of the region; none if the volume has one zone. Changes nothing.
pub(super) async fn list(deployment: &Deployment, region: &str, recovered: &[(Nodes, Survivor)]) -> Result<Vec<Undone>, Error> {
    let declared = deployment.topology.zones(&deployment.volume(None)?.name);
    if declared < 2 {
        return Ok(vec![]);
    }
    let ask = |zone| async move { Zone::ask(deployment.for_zone(ZoneId(zone))?, region, recovered).await };
    let zones = try_join_all(Vec::from_iter((0..declared).map(ask))).await?;
    let cut = zones.iter().filter_map(Zone::cut).min().unwrap_or_default();
    let is_cut_known = zones.iter().all(|zone| zone.cut().is_some());
    Ok(futures::future::join_all(Vec::from_iter(zones.iter().map(|zone| zone.undone(cut, is_cut_known)))).await)
}
