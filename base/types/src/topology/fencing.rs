//! Parses how a volume keeps an old primary from writing: by the operator's assurance, or by a witness (decision 0090).

use super::error::{TopologyError, TopologyErrorKind as Kind};
use super::section::{Section, echo};
use super::{BucketSpec, bucket};

const AT: &str = "automatic_failover_at";

/// Whether a mirror takes over by itself when no primary renews its leases.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AutomaticFailover {
    Off,
    /// The mirror only reports that it would take over.
    DryRun,
    On,
}

/// The settings of `fencing = "witness"`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WitnessSpec {
    /// Never embedded, and no region's bucket.
    pub bucket: BucketSpec,
    pub automatic_failover: AutomaticFailover,
    /// Whether an automatic failover goes back to `recoverable`, as `failover --at data` does.
    pub fails_over_at_data: bool,
}

/// Whether the table's `fencing` is "witness"; `None` if it has no such key.
pub(super) fn is_by_witness(section: &Section) -> Result<Option<bool>, TopologyError> {
    match section.text("fencing")? {
        None => Ok(None),
        Some("operator") => Ok(Some(false)),
        Some("witness") => Ok(Some(true)),
        Some(other) => {
            let rule = format!("is not a fencing method{}", echo(other));
            Err(section.error(Kind::BadValue, "fencing", rule, "write \"operator\" or \"witness\""))
        }
    }
}

/// A volume's witness. `by_default`: `[defaults]` has `fencing = "witness"`.
pub(super) fn witness(volume: &Section, by_default: bool) -> Result<Option<WitnessSpec>, TopologyError> {
    let automatic_failover = match volume.text("automatic_failover")? {
        None | Some("off") => AutomaticFailover::Off,
        Some("dry-run") => AutomaticFailover::DryRun,
        Some("on") => AutomaticFailover::On,
        Some(other) => {
            let rule = format!("has a wrong value{}", echo(other));
            return Err(volume.error(Kind::BadValue, "automatic_failover", rule, "write \"off\", \"dry-run\" or \"on\""));
        }
    };
    let fails_over_at_data = match volume.text(AT)? {
        Some("metadata" | "data") if automatic_failover == AutomaticFailover::Off => {
            let mend = "write automatic_failover = \"on\" or \"dry-run\", or remove it";
            return Err(volume.error(Kind::BadValue, AT, "has no effect while automatic_failover is \"off\"", mend));
        }
        None => automatic_failover != AutomaticFailover::Off,
        Some("metadata") => false,
        Some("data") => true,
        Some(other) => {
            let rule = format!("has a wrong value{}", echo(other));
            return Err(volume.error(Kind::BadValue, AT, rule, "write \"metadata\" or \"data\""));
        }
    };
    if is_by_witness(volume)?.unwrap_or(by_default) {
        return Ok(Some(WitnessSpec { bucket: bucket::of_witness(volume)?, automatic_failover, fails_over_at_data }));
    }
    if volume.has("witness") {
        let mend = "write fencing = \"witness\", or remove it";
        return Err(volume.error(Kind::BadValue, "witness", "has no effect under fencing = \"operator\"", mend));
    }
    if automatic_failover != AutomaticFailover::Off {
        let rule = "needs a witness: without one, a cut link would leave two primaries";
        let mend = "write fencing = \"witness\" and name a `witness`, or remove it";
        return Err(volume.error(Kind::BadValue, "automatic_failover", rule, mend));
    }
    Ok(None)
}
