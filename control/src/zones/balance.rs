//! Asks the balancer for a plan, and switches it on and off.

use super::moves::{POLL, Queue, WITHIN, ZoneMove, path_of};
use super::paths::{PathNames, Primary};
use crate::{Deployment, Error};
use farshore_macros::boxed;
use farshore_types::counted;
use farshore_types::name::printable;
use farshore_types::zone::{Measure, PlannedMove};
use farshore_wire::admin::AdminCall;
use serde::Serialize;
use std::fmt;

/// The outcome of [`Deployment::balance_zones`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct BalancePlan {
    pub dry_run: bool,
    /// Whether the balancer acts by itself.
    pub balancing: bool,
    pub plan: Vec<PlannedZoneMove>,
    /// The moves that have not ended. No plan is made while there are any.
    pub moves: Vec<ZoneMove>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct PlannedZoneMove {
    pub path: String,
    pub from: u16,
    pub to: u16,
    pub measure: Measure,
    /// An estimate of the tree's requests in a second, or of its inodes.
    pub amount: u64,
}

impl Deployment {
    /// Makes the balancer's next plan at once, and begins its moves unless this is a `dry_run`.
    #[boxed]
    pub async fn balance_zones(&self, volume: Option<&str>, dry_run: bool) -> Result<BalancePlan, Error> {
        let (zones, call) = (self.zones_for_moves(volume).await?, AdminCall::Balance { run: rand::random(), dry_run });
        let wait = self.context.wait("the balancer's plan", self.context.limit(WITHIN));
        let planned = loop {
            match Option::<Vec<PlannedMove>>::try_from(zones[0].call_primary(&call).await?)? {
                Some(moves) => break moves,
                None => wait.pause("it samples a heavy zone", POLL).await?,
            }
        };
        let (mut names, mut plan) = (PathNames::new(&zones[0]), Vec::new());
        for PlannedMove { directory, from, to, measure, amount } in planned {
            plan.push(PlannedZoneMove { path: path_of(directory, &mut names).await, from: from.0, to: to.0, measure, amount });
        }
        let queue = Queue::ask(&Primary(&zones), AdminCall::Moves).await?;
        Ok(BalancePlan { dry_run, balancing: queue.is_balancing, plan, moves: queue.unfinished(&mut names).await })
    }

    /// Says whether the balancer acts by itself. If not, its moves end where they are.
    #[boxed]
    pub async fn set_balancing(&self, volume: Option<&str>, on: bool) -> Result<(), Error> {
        Queue::ask(&Primary(&self.zones_for_moves(volume).await?), AdminCall::Balancing { on }).await.map(drop)
    }
}

impl fmt::Display for BalancePlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for PlannedZoneMove { path, from, to, measure, amount } in &self.plan {
            let verb = if self.dry_run { "would move" } else { "will move" };
            let weight = match measure {
                Measure::Load => format!("{} a second", counted(*amount, "request")),
                Measure::Size => counted(*amount, "inode"),
                _ => amount.to_string(),
            };
            writeln!(f, "{} {verb} from zone {from} to zone {to}: about {weight}", printable(path))?;
        }
        match (&self.plan[..], &self.moves[..]) {
            ([], []) => writeln!(f, "nothing is to move: no zone is heavy, or its trees are pinned, resting or indivisible"),
            ([], moves) => {
                writeln!(f, "the next plan is made after these moves:")?;
                moves.iter().try_for_each(|known| known.fmt(f))
            }
            _ => Ok(()),
        }
    }
}
