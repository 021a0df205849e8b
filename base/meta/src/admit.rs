//! Decides which entry may take the next LogIndex (laws 3, 8, 19, 21). A refused entry takes no index. The caller checks an entry
//! before it stamps it, and apply asserts the result.

use crate::header::Header;
use farshore_types::{
    Control, Epoch, EpochId, LogIndex, MACHINE_VERSION, RESERVED_SLOT, SLOT_STRIPES, SharedBody, SharedEntry, Slot,
};

/// Most requests in one batch, inclusive.
pub const MAX_ENTRY_REQUESTS: usize = 256;

/// Why an entry was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("the entry or the state needs a version of the state machine that this build does not know; the node stops")]
    UnknownVersion,
    #[error("the entry is of epoch {entry}, the lineage's head is {head}")]
    OtherEpoch { entry: EpochId, head: EpochId },
    #[error("the start of epoch {epoch} does not continue this lineage at index {applied}")]
    OtherLineage { epoch: EpochId, applied: LogIndex },
    #[error("slot {0} lies outside the starting cluster's range of id slots, is reserved, or was used before")]
    SlotTaken(Slot),
    #[error("no epoch has started yet: only `format` and the start of an epoch can be applied")]
    NotStarted,
    #[error("the volume is frozen until the next start")]
    Frozen,
    #[error("a batch has 1 to {MAX_ENTRY_REQUESTS} requests, this one has {0}")]
    BatchSize(usize),
}

/// The canonical bytes of an entry, which the chain and the changelog carry.
pub fn encode_entry(entry: &SharedEntry) -> Vec<u8> {
    postcard::to_stdvec(entry).expect("postcard fails only for lengths that are not known beforehand")
}

/// Decodes an entry. Bytes that this build cannot decode come from a newer version (law 4).
pub fn decode_entry(bytes: &[u8]) -> Result<SharedEntry, Refusal> {
    match postcard::take_from_bytes(bytes) {
        Ok((entry, [])) => Ok(entry),
        _ => Err(Refusal::UnknownVersion),
    }
}

/// The epoch of an entry, without reading the rest of it.
pub fn epoch_of_entry(bytes: &[u8]) -> Option<EpochId> {
    postcard::take_from_bytes(bytes).ok().map(|(epoch, _)| epoch)
}

/// The content of a control entry. A batch is not decoded.
pub fn control_of_entry(bytes: &[u8]) -> Option<Control> {
    let ((_, _, is_control), rest) = postcard::take_from_bytes::<(EpochId, farshore_types::LogTime, bool)>(bytes).ok()?;
    is_control.then(|| postcard::from_bytes(rest).ok())?
}

/// Checks that `entry` may follow the state with this header.
pub fn admissible(header: &Header, entry: &SharedEntry) -> Result<(), Refusal> {
    admissible_to(MACHINE_VERSION, header, entry)
}

/// Like [`admissible`], for a node that knows the state machine only up to the version `known`.
pub fn admissible_to(known: u32, header: &Header, entry: &SharedEntry) -> Result<(), Refusal> {
    let is_unknown = |control: &Control| matches!(control.original(), Control::Version(version) if *version > known);
    if header.version > known || matches!(&entry.body, SharedBody::Control(control) if is_unknown(control)) {
        return Err(Refusal::UnknownVersion);
    }
    if let SharedBody::Control(Control::Start { epoch, slot }) = &entry.body {
        return admissible_start(header, entry.epoch, epoch, *slot);
    }
    let head = header.lineage.head_id();
    if entry.epoch != head {
        return Err(Refusal::OtherEpoch { entry: entry.epoch, head });
    }
    if header.frozen.is_some() {
        return Err(Refusal::Frozen);
    }
    match &entry.body {
        SharedBody::Control(Control::Format(_)) => Ok(()),
        _ if header.lineage.head().is_none() => Err(Refusal::NotStarted),
        SharedBody::Batch(requests) if !(1..=MAX_ENTRY_REQUESTS).contains(&requests.len()) => {
            Err(Refusal::BatchSize(requests.len()))
        }
        _ => Ok(()),
    }
}

/// Checks that a start continues exactly this history, and takes an unused slot of its cluster's stripe (laws 7, 8, 19).
fn admissible_start(header: &Header, entry_epoch: EpochId, epoch: &Epoch, slot: Slot) -> Result<(), Refusal> {
    let failovers = header.lineage.rank().failovers;
    // Zone 0 decides for the other zones, which may have missed the freeze of a void attempt.
    let decides = !header.zone().is_first()
        || header.frozen.is_some_and(|freeze| [freeze.to, epoch.parent.cluster].contains(&epoch.id.cluster));
    let continues = epoch.id == entry_epoch
        && if epoch.planned { decides && epoch.failovers == failovers } else { epoch.failovers >= failovers }
        && epoch.parent == header.lineage.head_id()
        && if header.zone().is_first() { epoch.id.number > epoch.parent.number } else { epoch.rank() > header.lineage.rank() }
        && epoch.start == header.index
        && epoch.chain == header.chain;
    if !continues {
        return Err(Refusal::OtherLineage { epoch: epoch.id, applied: header.index });
    }
    let own = slot < RESERVED_SLOT && slot.0 % SLOT_STRIPES == u16::from(epoch.id.cluster.0);
    if !own || header.slots.iter().any(|(used, _)| *used == slot) {
        return Err(Refusal::SlotTaken(slot));
    }
    Ok(())
}
