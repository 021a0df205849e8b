//! Switchover and failover (laws 19 to 22). [`steps`] decides what a cluster does next, [`losses`] records the entries that the cluster
//! discards, and [`Gate`] says whether a node may serve as the primary. [`history`] tells histories apart whose lineages agree.
//! `farshore-mirror` runs the steps that these modules decide.

mod changes;
mod gate;
mod halting;
pub(crate) mod lacking;
pub(crate) mod notices;
mod older;
mod recorder;
pub(crate) mod slots;
pub mod steps;

pub use crate::machine::history::{self, fork};
pub use crate::machine::losses;
pub(crate) use gate::MAY_BE_COPY;
pub use gate::{Gate, LEASE_US};
pub use recorder::Recorder;

use crate::machine::local;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::{ClusterId, EpochId, Lineage, LocalTime, LogIndex, Rank};
use farshore_wire::handover::{At, Failover, Standing};
use farshore_wire::recovery::first_epoch;
use std::collections::BTreeMap;

/// Why a voter refuses a lease.
pub const OUTBID: &str = "it has voted for a failover";

/// A node's in-memory knowledge of handovers, besides its replicated state.
#[derive(Debug, Default)]
pub struct HandoverState {
    pub gate: Gate,
    /// The failover to this cluster that is under way. The cluster follows nobody meanwhile.
    pub promotion: Option<Failover>,
    /// Why the last failover was refused. Kept until the operator's call has returned the reason.
    pub refusal: Option<(Failover, String)>,
    /// The attempts that other clusters have voided last.
    pub voided: BTreeMap<ClusterId, EpochId>,
    /// Addresses of the other clusters' leaders, as a hint for clients.
    pub leaders: BTreeMap<ClusterId, String>,
    /// The newest epoch that a client has shown. It fences nobody, but a failover to this cluster outranks it.
    pub of_clients: Rank,
    /// The rank of the last lineage whose primary was found to have the same chain as this cluster, up to where the lineages divide.
    pub compared: Rank,
    /// When this node last gave a lease, or last did not lead.
    pub leased_us: LocalTime,
    /// Whether a voter answered the last request for a lease with [`OUTBID`].
    pub outbid: bool,
    /// A notice for the operator about the witness, or about automatic failover.
    pub witness_notice: Option<String>,
}

/// A failover that a caller has asked for without force. It becomes the [`HandoverState::promotion`] once the leader has compared its
/// cluster with the others. Until then the cluster goes on following its primary.
#[derive(Debug, Default)]
pub enum FailoverRequest {
    #[default]
    None,
    Pending(Failover),
    /// With the reason, which is kept until a call has returned it.
    Refused(Failover, String),
}

impl FailoverRequest {
    pub fn pending(&self) -> Option<Failover> {
        if let FailoverRequest::Pending(order) = self { Some(*order) } else { None }
    }
}

/// Whether the cluster `own` has to follow a lineage that another cluster reports. A higher rank alone is not enough: the lineage must be
/// related, and its primary must not be retired (law 19).
pub fn is_news(kv: &dyn KvRead, own: ClusterId, heard: &Lineage) -> Result<bool, StorageError> {
    let (newest, primary) = (crate::newest_lineage(kv)?, heard.head_id().cluster);
    Ok(heard.rank() > newest.rank()
        && heard.is_related_to(&newest)
        && primary != own
        && local::known_volume(kv)?.is_some_and(|volume| !volume.is_retired(primary)))
}

/// The failover with which the cluster `own` ends its recovery in this generation; `None` if it has done so, or had no recovery.
pub fn unfinished_recovery(kv: &dyn KvRead, own: ClusterId, generation: u32) -> Result<Option<Failover>, StorageError> {
    if local::counters(kv)?.heard >= first_epoch(generation) {
        return Ok(None);
    }
    let number = first_epoch(generation) - 1;
    let failovers = crate::newest_lineage(kv)?.rank().failovers.max(u32::try_from(number).unwrap_or(u32::MAX));
    Ok(Some(Failover { at: At::Metadata, above: Rank { failovers, epoch: EpochId { number, cluster: own } } }))
}

/// The standing of the cluster `own` according to its state. `nodes` and `leader` stay empty.
pub fn standing(kv: &dyn KvRead, own: ClusterId) -> Result<Standing, StorageError> {
    let (header, decisions) = (farshore_meta::header(kv)?, local::decisions(kv)?);
    let (marks, counters) = (farshore_syncer::watermarks(kv, header.index, &header.lineage)?, farshore_syncer::counters(kv)?);
    let is_known = marks.unverified == 0 && !farshore_syncer::history(kv)?.pending && !farshore_syncer::is_identity_due(kv)?;
    let below_owed = marks.oldest_owed.map_or(header.index, |(added, _)| LogIndex(added.0.saturating_sub(1)));
    Ok(Standing {
        cluster: own,
        role: crate::role(kv, own)?,
        applied: header.index,
        chain: Some(header.chain),
        common: history::common(kv)?,
        halted: history::halted(kv)?.is_some(),
        lineage: header.lineage,
        newest: crate::newest_lineage(kv)?,
        recoverable: marks.recoverable,
        refusals: Default::default(),
        entered: header.zones.map(|own| own.entered),
        copied_through: is_known.then_some(below_owed.min(header.index)),
        frozen: header.frozen,
        first_start: local::first_start(kv)?,
        voided: decisions.voided,
        unrecorded: fork(kv)?.map(|fork| losses::is_recorded(kv, fork)).transpose()? == Some(false),
        dismissed: farshore_meta::dismissed(kv)?,
        roster: crate::machine::role::roster(kv)?,
        diverged: local::diverged(kv)?.is_some(),
        promised: decisions.promised,
        blocks_behind: marks.blocks_behind,
        bytes_behind: marks.bytes_behind.0,
        owed_bytes_total: counters.owed_ever.bytes.0,
        copied_bytes_total: counters.copied.bytes.0,
        nodes: vec![],
        leader: None,
    })
}
