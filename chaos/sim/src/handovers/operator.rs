//! The commands of operators. Each knows only the clusters that its region reaches, and forces what can be forced.

use super::world::{CLUSTERS, World, id};
use super::{Checked, Fault};
use farshore_meta::kv::{KvRead, StorageError};
use farshore_primary::Proposal;
use farshore_primary::handover::{self, losses};
use farshore_types::loss::LossRecord;
use farshore_types::{Control, Freeze, Role};
use farshore_wire::handover::{At, Failover, LeaderStanding, Standing};
use farshore_wire::manifest::{Manifest, Part};

impl World {
    pub fn switch_over(&mut self, to: usize) {
        let Some(from) = self.upstream(to) else { return };
        if self.clusters[from].head().rank == self.clusters[to].head().rank {
            let freeze = Freeze { to: id(to), allow_behind: self.dice.chance(400) };
            self.report.say(from, format_args!("is ordered: {freeze:?}"));
            self.propose_control(from, Control::Freeze(freeze));
        }
    }

    pub fn fail_over(&mut self, to: usize) {
        let known = (0..CLUSTERS).filter(|other| self.reaches(to, *other)).map(|other| self.clusters[other].knows);
        let above = known.max().unwrap_or_default();
        let order = Failover { at: if self.dice.chance(500) { At::Data } else { At::Metadata }, above };
        if self.clusters[to].leader.order.is_none() {
            self.report.say(to, format_args!("is ordered: {order:?}"));
            self.clusters[to].leader.order = Some(order);
        }
    }

    /// Asks even while the tail is not recorded, which apply must refuse.
    pub fn rejoin(&mut self, at: usize, kv: &dyn KvRead) -> Checked {
        if self.clusters[at].role == Role::Fenced {
            self.propose(at, Proposal::Rejoin { chain: farshore_meta::header(kv)?.chain });
        }
        Ok(())
    }

    /// Runs the checks, and sometimes dismisses a complete manifest.
    pub fn inspect(&mut self) -> Checked {
        let manifest = self.check()?;
        if manifest.is_complete() && !manifest.operations.is_empty() && self.dice.chance(400) {
            let primary = self.oracle.winner.author();
            self.propose_control(primary, Control::DismissLosses);
        }
        Ok(())
    }

    /// The manifest that an operator gets in the region of this primary.
    pub fn manifest(&self, primary: usize) -> Checked<Manifest> {
        let mut parts = vec![self.clusters[primary].read(|kv| part(kv, primary))?];
        for other in (0..CLUSTERS).filter(|other| *other != primary && self.reaches(primary, *other)) {
            parts.push(self.clusters[other].read(|kv| part(kv, other))?);
        }
        let mut last_sequences = self.clusters[primary].read(farshore_meta::last_sequences)?;
        if self.fault == Some(Fault::RepeatsListed) {
            last_sequences.clear();
        }
        if self.fault == Some(Fault::PageDropped)
            && let Some(last) = parts.last_mut()
            && let Some(end) = last.records.iter().position(|record| matches!(record, LossRecord::Operation(_)))
        {
            last.records.drain(..=end);
        }
        Ok(Manifest::merge(&parts[0].standing, &last_sequences, &parts))
    }
}

pub fn part(kv: &dyn KvRead, at: usize) -> Result<Part, StorageError> {
    let standing = Standing { leader: Some(LeaderStanding::default()), ..handover::standing(kv, id(at))? };
    let (mut records, mut next) = losses::page(kv, &[])?;
    while let Some(from) = next {
        let (page, after) = losses::page(kv, &from)?;
        records.extend(page);
        next = after;
    }
    Ok(Part { standing, records })
}
