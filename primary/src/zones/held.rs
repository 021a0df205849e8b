//! The entries that a mirror's leader has received and not proposed yet.
//!
//! A zone applies a cut only when every zone has received it, so a link that breaks leaves all of them at one cut. Zone 0 goes last. Safety
//! does not rest on this: readers and failovers go by what the zones have applied. With one zone nothing is held.

use crate::Proposal;
use farshore_types::zone::{Cut, ZoneChange, ZoneId};
use farshore_types::{ClusterId, Control, Lineage, LogIndex};
use std::collections::VecDeque;

/// A single cut with more bytes is applied in parts.
pub(super) const HELD_BYTES_MAX: usize = 16 << 20;

/// Which entries may be applied.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Release {
    /// The volume has one zone.
    All,
    Until(Cut),
}

#[derive(Debug)]
pub struct Held {
    zone: ZoneId,
    cluster: ClusterId,
    entries: VecDeque<(LogIndex, Proposal, usize)>,
    bytes: usize,
    /// The boundaries among the entries, and the cut of the last one before them.
    boundaries: VecDeque<(LogIndex, Cut)>,
    entered: Cut,
    /// The entries that add a zone, until they are applied. Nobody waits for the new zone before that, so nothing passes them.
    additions: VecDeque<Cut>,
    /// A freeze that this cluster must decide, even if a zone never gets it.
    freeze: LogIndex,
}

impl Held {
    /// `entered` is the open cut of the state that the entries continue.
    pub fn new(zone: ZoneId, cluster: ClusterId, entered: Cut) -> Held {
        let (entries, boundaries, additions) = Default::default();
        Held { zone, cluster, entries, bytes: 0, boundaries, entered, additions, freeze: LogIndex(0) }
    }

    /// Adds the next entry of the history with this lineage.
    pub fn push(&mut self, index: LogIndex, canonical: &[u8], lineage: &Lineage, proposal: Proposal) {
        let own = Cut { rank: lineage.at(index).map(|epoch| epoch.rank()).unwrap_or_default(), index };
        let cut = match farshore_meta::control_of_entry(canonical) {
            Some(Control::Zone(ZoneChange::Enter { cut, .. })) => Some(cut),
            _ if !self.zone.is_first() => None,
            Some(Control::Zone(ZoneChange::Add(_))) => {
                self.additions.push_back(own);
                Some(own)
            }
            Some(Control::Freeze(freeze)) if freeze.to == self.cluster => {
                self.freeze = index;
                Some(own)
            }
            Some(Control::Zone(ZoneChange::Cut) | Control::Start { .. } | Control::Freeze(_)) => Some(own),
            _ => None,
        };
        let last = self.last_cut();
        self.boundaries.extend(cut.filter(|cut| *cut > last).map(|cut| (index, cut)));
        self.bytes += canonical.len();
        self.entries.push_back((index, proposal, canonical.len()));
    }

    fn last_cut(&self) -> Cut {
        self.boundaries.back().map_or(self.entered, |(_, cut)| *cut)
    }

    /// The last cut of which this zone has all entries.
    pub fn received(&self) -> Cut {
        self.additions.front().copied().unwrap_or(self.last_cut())
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty() && self.additions.is_empty()
    }

    pub fn has_whole_cut(&self) -> bool {
        !self.boundaries.is_empty()
    }

    /// Takes the entries that are to be proposed now. `applied` is the index of the state.
    pub fn take(&mut self, release: Release, applied: LogIndex) -> Vec<(LogIndex, Proposal)> {
        self.additions.retain(|addition| addition.index > applied);
        let mut all = self.boundaries.iter();
        let end = match release {
            Release::Until(_) if self.bytes >= HELD_BYTES_MAX && !self.has_whole_cut() => Some(LogIndex(u64::MAX)),
            Release::Until(cut) if self.zone.is_first() => all.take_while(|(_, at)| *at <= cut).last().map(|(index, _)| *index),
            Release::Until(cut) if cut <= self.entered => None,
            Release::Until(cut) => all.find(|(_, at)| *at >= cut).or(self.boundaries.back()).map(|(index, _)| *index),
            Release::All => Some(LogIndex(u64::MAX)),
        };
        let end = end.unwrap_or_default().max(self.freeze);
        let end = self.additions.front().map_or(end, |addition| end.min(addition.index));
        while let Some((_, cut)) = self.boundaries.pop_front_if(|(index, _)| *index <= end) {
            self.entered = cut;
        }
        let mut taken = vec![];
        while let Some((index, proposal, bytes)) = self.entries.pop_front_if(|(index, ..)| *index <= end) {
            self.bytes -= bytes;
            taken.push((index, proposal));
        }
        taken
    }
}
