//! Shows and changes whether a volume's clients write small files into packs (decision 0142).
//!
//! Switching it on shuts out the clients that cannot read packs, so a change has a plan that lists them. A topology without the key
//! `packing` leaves the setting as it is.

use crate::deployment::running::call_primary_extended;
use crate::{Deployment, Error};
use farshore_macros::boxed;
use farshore_types::Features;
use farshore_types::pack::PACKS_SINCE;
use farshore_wire::admin::{ExtendedAnswer, ExtendedCall};
use farshore_wire::view::SessionView;
use serde::Serialize;
use std::fmt;

/// The plan to switch a volume's packing on or off.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct PackingChange {
    pub volume: String,
    /// The new value.
    pub packing: bool,
    /// The sessions that are not known to read packs. They lose what they have not committed.
    pub shut_out: Vec<SessionView>,
}

impl PackingChange {
    /// Refuses a change that shuts out clients, for a caller that cannot ask the operator.
    pub(crate) fn check_nobody_is_shut_out(&self) -> Result<(), Error> {
        crate::upgrade::check_nobody_is_shut_out(&self.volume, Features::SHARED_SLICES, "read packs", &self.shut_out)
    }
}

impl fmt::Display for PackingChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "switch packing {} for new small files of {}", if self.packing { "on" } else { "off" }, self.volume)
    }
}

impl Deployment {
    /// Whether a volume's clients write small files into packs; `None` means the first volume.
    #[boxed]
    pub async fn packing(&self, volume: Option<&str>) -> Result<bool, Error> {
        let answer = call_primary_extended(&self.for_volume(volume)?, &ExtendedCall::Packing { set: None }).await?;
        Ok(answer == Some(ExtendedAnswer::Packing { packing: true }))
    }

    /// Finds out whom it would shut out if the setting got this value. `None` if it has that value already. Changes nothing.
    #[boxed]
    pub async fn plan_packing(&self, volume: Option<&str>, packing: bool) -> Result<Option<PackingChange>, Error> {
        let name = self.volume(volume)?.name.clone();
        if let Some(declared) = self.topology.packing(&name).filter(|declared| *declared != packing) {
            let what = format!("--packing: the topology declares packing = {declared}, which the next apply would bring back");
            return Err(Error::refused(what, "change it there and run `farshore apply`, or remove the key"));
        }
        self.packing_change(name, packing).await
    }

    /// As [`Deployment::plan_packing`], whatever the topology declares.
    #[boxed]
    pub(crate) async fn packing_change(&self, volume: String, packing: bool) -> Result<Option<PackingChange>, Error> {
        if self.packing(Some(&volume)).await? == packing {
            return Ok(None);
        }
        let mut shut_out = vec![];
        if packing {
            if self.plan_upgrade(Some(&volume)).await?.from < PACKS_SINCE {
                return Err(needs_upgrade(&volume));
            }
            let requirement = self.plan_requirement(Some(&volume), Features::SHARED_SLICES, true).await?;
            if !requirement.required {
                shut_out = requirement.shut_out;
            }
        }
        Ok(Some(PackingChange { volume, packing, shut_out }))
    }

    /// Changes the setting as planned. Existing files stay as they are.
    #[boxed]
    pub async fn set_packing(&self, change: &PackingChange) -> Result<(), Error> {
        // The time that the operator took to confirm does not count against the timeout.
        self.context.next_step();
        let (part, call) = (self.for_volume(Some(&change.volume))?, ExtendedCall::Packing { set: Some(change.packing) });
        call_primary_extended(&part, &call).await?.map(drop).ok_or_else(|| needs_upgrade(&change.volume))
    }
}

fn needs_upgrade(volume: &str) -> Error {
    Error::refused(
        format!("{volume} must be at version {PACKS_SINCE} for packing"),
        format!("run `farshore upgrade {volume}` first"),
    )
}
