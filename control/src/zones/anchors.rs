//! Waits until a quota or a token holds in all zones of its tree (law 43).

use super::paths::{AskZone, Primary};
use crate::{Deployment, Error};
use farshore_types::Ino;
use farshore_types::zone::ZoneId;
use farshore_wire::admin::AdminCall;
use futures::future::try_join_all;

async fn whether(zones: &[Deployment], zone: ZoneId, call: AdminCall) -> Result<bool, Error> {
    if zones.len() == 1 {
        return Ok(true);
    }
    Ok(Primary(zones).ask_zone(zone, call).await?.try_into()?)
}

/// Whether a zone has all quotas and tokens so far, and has told the parts below a directory of it.
pub(crate) async fn is_announced(zones: &[Deployment], zone: ZoneId, directory: Ino) -> Result<bool, Error> {
    whether(zones, zone, AdminCall::Announced { directory }).await
}

async fn whether_all(zones: &[Deployment], call: AdminCall) -> Result<bool, Error> {
    let asked: Vec<_> = zones.iter().map(|zone| whether(zones, zone.zone(), call.clone())).collect();
    Ok(!try_join_all(asked).await?.contains(&false))
}

/// As [`is_announced`], for all zones.
pub(crate) async fn are_announced(zones: &[Deployment], directory: Ino) -> Result<bool, Error> {
    whether_all(zones, AdminCall::Announced { directory }).await
}

/// Lets each zone tell zone 0 its usage, and in a second round learn that of the others. Returns whether all could.
pub(crate) async fn exchange_usage(zones: &[Deployment]) -> Result<bool, Error> {
    Ok(whether_all(zones, AdminCall::Tally).await? && whether_all(zones, AdminCall::Tally).await?)
}

/// The directories with a quota that the zones must list between them. One zone alone is not asked, since its list is whole.
pub(crate) async fn quota_directories(zones: &[Deployment]) -> Result<Vec<Ino>, Error> {
    if zones.len() == 1 {
        return Ok(vec![]);
    }
    Ok(Primary(zones).ask_zone(ZoneId::FIRST, AdminCall::QuotaDirectories).await?.try_into()?)
}
