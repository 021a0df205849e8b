//! Waits until a quota or a token holds in all zones of its tree (law 43).

use super::paths::{AskZone, Primary, wrong_answer};
use crate::{Deployment, Error};
use farshore_types::Ino;
use farshore_types::zone::ZoneId;
use farshore_wire::admin::{ExtendedAnswer, ExtendedCall};
use futures::future::try_join_all;

async fn whether(zones: &[Deployment], zone: ZoneId, call: ExtendedCall) -> Result<bool, Error> {
    // The only zone may run a release that knows no such call.
    if zones.len() == 1 {
        return Ok(true);
    }
    match Primary(zones).ask_zone(zone, call).await? {
        ExtendedAnswer::Whether { is_done } => Ok(is_done),
        _ => Err(wrong_answer(zone)),
    }
}

/// Whether a zone has all quotas and tokens so far, and has told the parts below a directory of it.
pub(crate) async fn is_announced(zones: &[Deployment], zone: ZoneId, directory: Ino) -> Result<bool, Error> {
    whether(zones, zone, ExtendedCall::Announced { directory }).await
}

async fn whether_all(zones: &[Deployment], call: ExtendedCall) -> Result<bool, Error> {
    let asked: Vec<_> = zones.iter().map(|zone| whether(zones, zone.zone(), call.clone())).collect();
    Ok(!try_join_all(asked).await?.contains(&false))
}

/// As [`is_announced`], for all zones.
pub(crate) async fn are_announced(zones: &[Deployment], directory: Ino) -> Result<bool, Error> {
    whether_all(zones, ExtendedCall::Announced { directory }).await
}

/// Lets each zone tell zone 0 its usage, and in a second round learn that of the others. Returns whether all could.
pub(crate) async fn exchange_usage(zones: &[Deployment]) -> Result<bool, Error> {
    Ok(whether_all(zones, ExtendedCall::Tally).await? && whether_all(zones, ExtendedCall::Tally).await?)
}

/// The directories with a quota that the zones must list between them. One zone alone is not asked, since its list is whole.
pub(crate) async fn quota_directories(zones: &[Deployment]) -> Result<Vec<Ino>, Error> {
    if zones.len() == 1 {
        return Ok(vec![]);
    }
    match Primary(zones).ask_zone(ZoneId::FIRST, ExtendedCall::QuotaDirectories).await? {
        ExtendedAnswer::Directories { inos } => Ok(inos),
        _ => Err(wrong_answer(ZoneId::FIRST)),
    }
}
