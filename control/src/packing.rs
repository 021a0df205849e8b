//! Shows and changes whether a volume's clients write small files into packs (decision 0142).
//!
//! A topology without the key `packing` leaves the setting as it is.

use crate::{Deployment, Error};
use farshore_macros::boxed;
use farshore_wire::admin::{AdminAnswer, AdminCall};
use serde::Serialize;
use std::fmt;

/// The plan to switch a volume's packing on or off.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct PackingChange {
    pub volume: String,
    /// The new value.
    pub packing: bool,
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
        let answer = self.for_volume(volume)?.call_primary(&AdminCall::Packing { set: None }).await?;
        Ok(answer == AdminAnswer::Packing { packing: true })
    }

    /// Checks that the setting can get this value. `None` if it has that value already. Changes nothing.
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
        Ok((self.packing(Some(&volume)).await? != packing).then_some(PackingChange { volume, packing }))
    }

    /// Changes the setting as planned. Existing files stay as they are.
    #[boxed]
    pub async fn set_packing(&self, change: &PackingChange) -> Result<(), Error> {
        let (part, call) = (self.for_volume(Some(&change.volume))?, AdminCall::Packing { set: Some(change.packing) });
        part.call_primary(&call).await.map(drop)
    }
}
