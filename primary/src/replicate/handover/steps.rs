//! The next step of a cluster in a handover, as a function of its state and of what its leader has seen. Apply checks each entry again,
//! so a step may be proposed late or twice.

use super::{fork, history, losses, slots, standing};
use crate::machine::local;
use crate::machine::proposal::Proposal;
use crate::zones::Whole;
use farshore_meta::kv::{KvRead, StorageError};
use farshore_types::counted;
use farshore_types::{ClusterId, Control, Epoch, EpochId, LogIndex, LogTime, Role, SharedBody, SharedEntry};
use farshore_wire::handover::{At, Failover, NO_WHOLE_STATE, Standing};
use farshore_wire::view::RegionFigures;

/// A primary freezes only if its target is expected to catch up within so many microseconds.
pub const FITS_US: u64 = 1_200_000;
/// The target voids the attempt if it has not caught up after so long. The entries of the handover take the remainder of 2 s.
pub const DRAIN_US: u64 = 1_400_000;
const _: () = assert!(FITS_US < DRAIN_US);
/// Bytes that are assumed to be copied within [`FITS_US`] while the copy rate is unknown.
const FITS_BYTES: u64 = 1 << 20;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    Propose(Proposal),
    /// Proposes an entry that starts an epoch of this cluster.
    Start(Proposal),
    /// Records the tail above this index with a [`super::Recorder`].
    Record {
        after: LogIndex,
    },
}

/// A leader's observations besides its state.
#[derive(Clone, Debug, Default)]
pub struct StepInputs {
    /// The timestamp for a new entry.
    pub time: LogTime,
    /// Whether this mirror hears its primary. A mirror that has lost contact accepts no switchover: an operator may have taken it for dead.
    pub hears_primary: bool,
    /// For how many microseconds the primary has been frozen, as far as this leader knows.
    pub frozen_us: u64,
    /// Attempts that other clusters have voided.
    pub voided: Vec<EpochId>,
    /// How far all zones are; `None` with one zone.
    pub whole: Option<Whole>,
}

/// The next step that the cluster `own` takes by itself, if one is due.
pub fn due(kv: &dyn KvRead, own: ClusterId, inputs: &StepInputs) -> Result<Option<Step>, StorageError> {
    let header = farshore_meta::header(kv)?;
    if let Some(after) = fork(kv)? {
        if !losses::is_recorded(kv, after)? {
            return Ok(Some(Step::Record { after }));
        }
        // A fenced primary waits for the operator, who may prefer its history. A mirror that cannot rewind takes a snapshot.
        let rewinds = crate::role(kv, own)? == Role::Mirror && farshore_meta::reachable_until(kv, after)?.is_some();
        return Ok(rewinds.then_some(Step::Propose(Proposal::Rejoin { chain: header.chain })));
    }
    let Some(freeze) = header.frozen else {
        return Ok(losses::has_dismissed(kv)?.then_some(Step::Propose(Proposal::ForgetLosses)));
    };
    let (here, attempt) = (standing(kv, own)?, header.lineage.head_id());
    let planned = || start(kv, own, Start::Planned, inputs.time).map(|start| start.map(Step::Start));
    if here.role == Role::Frozen && inputs.voided.contains(&attempt) {
        return planned();
    }
    if freeze.to != own || here.newest.head_id() != attempt || here.voided == Some(attempt) {
        return Ok(None);
    }
    let at = if freeze.allow_behind { At::Metadata } else { At::Data };
    let is_drained = point(&here, inputs.whole, at) == Some(header.index);
    let start = if is_drained && inputs.hears_primary && here.obstacle().is_none() { planned()? } else { None };
    Ok(start.or((inputs.frozen_us >= DRAIN_US).then_some(Step::Propose(Proposal::Void { attempt }))))
}

/// The last entry that an epoch of this cluster would keep.
fn point(here: &Standing, whole: Option<Whole>, at: At) -> Option<LogIndex> {
    let (applied, recoverable) = whole.map_or((Some(here.applied), here.recoverable), |whole| (whole.applied, whole.recoverable));
    if at == At::Data { recoverable } else { applied }
}

/// The last entry that a failover to this cluster keeps, or why the cluster cannot go back there. The promotion decides by this, and so do
/// the dry run and the view of the lag.
pub fn failover_point(
    kv: &dyn KvRead,
    here: &Standing,
    whole: Option<Whole>,
    at: At,
) -> Result<Result<LogIndex, &'static str>, StorageError> {
    let floor = farshore_syncer::floor(kv, &here.lineage)?;
    Ok(match point(here, whole, at) {
        Some(after) if whole.is_some() && here.role == Role::Mirror && after < floor => Err(
            "one of its zones has lost entries, as on an older copy of its disks; promote another region, or restore a backup",
        ),
        Some(after) if farshore_meta::reachable_until(kv, after)? == Some(after) => Ok(after),
        _ if at == At::Data => Err(NO_WHOLE_STATE),
        _ => Err("its zones have no state in common to which all can go back; promote another region, or restore a backup"),
    })
}

/// The progress of a failover.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Promotion {
    Done,
    Next(Step),
    /// With the reason, as the end of a sentence.
    Refused(String),
}

/// The next step of a failover to the cluster `own`. `failovers` is the new epoch's count, which exceeds that of `order.above`.
pub fn promotion(
    kv: &dyn KvRead,
    own: ClusterId,
    order: Failover,
    failovers: u32,
    time: LogTime,
    whole: Option<Whole>,
) -> Result<Promotion, StorageError> {
    let here = standing(kv, own)?;
    let refused = |why: &str| Ok(Promotion::Refused(why.to_owned()));
    if here.newest.rank() > order.above {
        let is_done = here.role.is_primary() && here.newest.rank().failovers > order.above.failovers;
        return if is_done { Ok(Promotion::Done) } else { refused("another epoch has begun meanwhile; see `farshore status`") };
    }
    if let Some(obstacle) = here.obstacle() {
        return refused(obstacle);
    }
    let after = match failover_point(kv, &here, whole, order.at)? {
        Ok(after) => after,
        Err(why) => return refused(why),
    };
    if !losses::is_recorded(kv, after)? {
        return Ok(Promotion::Next(Step::Record { after }));
    }
    match start(kv, own, Start::Unplanned { after, failovers, above: order.above.epoch.number }, time)? {
        Some(start) => Ok(Promotion::Next(Step::Start(start))),
        None => refused("the volume has used up its slots of ids"),
    }
}

/// Whether the cluster `here` takes over by itself: a `majority` of the voters has given no lease for as long as one lasts, and no cluster
/// that answers would be a better primary. `voters` are the answers of the clusters, including this one.
pub fn is_vacant(here: &Standing, voters: &[Standing], is_witness_idle: bool, majority: usize) -> bool {
    is_vacant_at(At::Metadata, here, voters, is_witness_idle, majority)
}

/// Like [`is_vacant`], for a failover at this point. A cluster that cannot be promoted there does not take over.
pub fn is_vacant_at(at: At, here: &Standing, voters: &[Standing], is_witness_idle: bool, majority: usize) -> bool {
    let merit = |of: &Standing| (of.keeps(&here.newest, automatic_at(at, of)), of.role.is_primary(), of.cluster);
    let mut others = voters.iter().filter(|other| other.cluster != here.cluster && other.role != Role::Fenced);
    could_take_over(at, here, voters, is_witness_idle, majority) && others.all(|other| merit(other) < merit(here))
}

/// Like [`is_vacant_at`], whether or not another cluster would keep more.
pub fn could_take_over(at: At, here: &Standing, voters: &[Standing], is_witness_idle: bool, majority: usize) -> bool {
    let idle = voters.iter().filter(|voter| voter.leader.as_ref().is_some_and(|leader| !leader.leasing)).count();
    idle + usize::from(is_witness_idle) >= majority && here.keeps(&here.newest, automatic_at(at, here)).is_some()
}

/// Where a cluster continues if automatic failovers are set to `at`. A primary that takes over from itself is never rewound.
pub fn automatic_at(at: At, of: &Standing) -> At {
    if of.role.is_primary() { At::Metadata } else { at }
}

/// How an epoch begins.
#[derive(Clone, Copy, Debug)]
pub enum Start {
    Planned,
    /// The epoch continues the entry `after`, and its number is higher than `above`.
    Unplanned {
        after: LogIndex,
        failovers: u32,
        above: u64,
    },
}

/// The entry that starts an epoch of the cluster `own` (laws 7, 8). `None` if no slot is left, or before-images do not reach its start.
pub fn start(kv: &dyn KvRead, own: ClusterId, how: Start, time: LogTime) -> Result<Option<Proposal>, StorageError> {
    let (header, counters) = (farshore_meta::header(kv)?, local::counters(kv)?);
    let (start, failovers, above) = match how {
        Start::Planned => (header.index, header.lineage.rank().failovers, 0),
        Start::Unplanned { after, failovers, above } => (after, failovers, above),
    };
    let id = EpochId { number: counters.heard.max(above) + 1, cluster: own };
    let slot = slots::next(&header, counters, own, id.number, history::halted(kv)?.is_some());
    let (Some(slot), Some(chain)) = (slot, farshore_meta::chain_at(kv, start)?) else { return Ok(None) };
    let parent = header.lineage.at(start).map(|parent| parent.id).unwrap_or_default();
    let epoch = Epoch { id, parent, start, chain, planned: matches!(how, Start::Planned), failovers };
    let entry = SharedEntry { epoch: id, time, body: SharedBody::Control(Control::Start { epoch, slot }) };
    Ok(Some(Proposal::Shared(farshore_meta::encode_entry(&entry))))
}

/// Why a primary does not freeze now for a target with these figures; `None` if it does. `behind_us` are the ages of the oldest entry
/// that the target lacks, and of the oldest one whose blocks it lacks.
pub fn freeze_obstacle(target: &RegionFigures, behind_us: (u64, u64), allow_behind: bool) -> Option<String> {
    let seconds = |us: u64| us as f64 / 1e6;
    let RegionFigures { blocks_behind: blocks, bytes_behind: bytes, .. } = *target;
    let fitting = target.copy_bytes_per_second.map_or(FITS_BYTES, |rate| (rate as f64 * seconds(FITS_US)) as u64);
    let lacking = counted(blocks, "block");
    Some(match target.data_synced {
        _ if target.diverged => "its metadata differs from the primary's".to_owned(),
        _ if behind_us.0 > FITS_US => format!("its metadata is {:.1} s behind", seconds(behind_us.0)),
        _ if allow_behind => return None,
        _ if blocks > 0 && target.paused => {
            format!("it lacks {lacking}, and copying is paused (`farshore replication resume`)")
        }
        _ if blocks > 0 && target.workers == 0 => format!("it lacks {lacking}, and nobody copies (`farshore worker`)"),
        _ if target.blocks_damaged > 0 => format!("its bucket has {}", counted(target.blocks_damaged, "damaged block")),
        None => format!("its bucket is still being filled or verified, with {lacking} left"),
        _ if behind_us.1 > FITS_US || bytes > fitting => {
            format!("it lacks {lacking} with {bytes} bytes, the oldest for {:.1} s", seconds(behind_us.1))
        }
        _ => return None,
    })
}
