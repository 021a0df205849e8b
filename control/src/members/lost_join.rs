//! Ends the join of a host that was lost after all hosts had got its node in their topology. Until then other changes wait for it.
//!
//! The join is undone, unless the standby node that was to vote together with the new one has its vote already. No voter is demoted, so
//! the new node then counts as a voter that the cluster lacks, and the next host that joins takes its place.

use super::MembersChanged;
use super::change::{add, members_of, remove_if_member};
use crate::deployment::running::recorded;
use crate::enrollment::seat;
use crate::setup::hosts;
use crate::{Deployment, Error};
use farshore_types::topology::{NodeInRegion, Topology};
use farshore_wire::admin::{AdminAnswer, AdminCall};
use std::time::Duration;

/// How long the node may take to show that it is not lost.
const ANSWERS_WITHIN: Duration = Duration::from_secs(3);

/// `None` unless the node is silent, and its join is the only change that is not applied.
pub(super) async fn end(deployment: &Deployment, lost: NodeInRegion<'_>) -> Result<Option<MembersChanged>, Error> {
    let (name, region) = (&lost.node.name, &lost.region.name);
    let answer = deployment.for_volume(None)?.call_primary(&AdminCall::Topology).await?;
    let AdminAnswer::Topology { text: Some(text) } = answer else { return Ok(None) };
    let mut before = deployment.clone();
    before.topology = Topology::parse(&text, &deployment.topology.origin)?;
    recorded(deployment)?.number(&mut before.topology);
    if before.topology.node(name).is_some() || deployment.admin(ANSWERS_WITHIN)?.health(&lost.node.address()).await.is_ok() {
        return Ok(None);
    }
    let Some(known) = before.topology.region(region).filter(|known| !known.nodes.is_empty()) else {
        let fix = format!(
            "if it is lost, take out of the topology what the join has added, and run `farshore apply --destroyed {region}`"
        );
        return Err(Error::refused(format!("{name} was to be the first node of {region}"), fix));
    };
    if !seat::with_node(&before.topology, lost.node, region, None).is_ok_and(|joined| joined.text == deployment.topology.text) {
        return Ok(None);
    }
    let _lock = deployment.dir.lock_for_change()?;
    for part in before.groups_on(NodeInRegion { region: known, node: &known.nodes[0] }).await? {
        let members = members_of(&part, region).await?.members;
        if let Some(partner) = members.iter().find(|member| member.voter && known.standby_kind(&member.name).is_some()) {
            // It may still lack its vote in another volume.
            add(deployment, &partner.name).await?;
            publish(deployment).await?;
            let what =
                format!("the join is ended, but {} votes already, so another host must take the place of {name}", partner.name);
            return Err(Error::refused(
                what,
                "let one join under a new name, with `farshore node invite`; it then gets that vote",
            ));
        }
    }
    remove_if_member(&before, name).await?;
    deployment.write_topology(&text, &format!("no longer declares {name}"))?;
    publish(&before).await?;
    let part = before.created_volumes(Some(region))?.pop().unwrap_or(before);
    let members = members_of(&part, region).await?;
    Ok(Some(MembersChanged { region: region.clone(), added: None, removed: Some(name.clone()), members, ended: None }))
}

/// Makes the topology the applied one. That also ends an `apply` on this host that has waited for the node in vain.
async fn publish(deployment: &Deployment) -> Result<(), Error> {
    hosts::publish(deployment).await?;
    let mut record = recorded(deployment)?;
    record.end_change();
    record.declare(&deployment.topology);
    record.save(&deployment.dir)
}
