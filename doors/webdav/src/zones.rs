//! Refuses a MOVE between zones for which the library would first delete its destination, because the rename may then fail.

use crate::refusal::Refusal;
use crate::visit::Visit;
use farshore_client::{FsError, Volume};
use farshore_server::names;
use farshore_types::{Ino, NodeKind};

/// The directory of a path, and the nearest one from there upwards at which a zone begins. `None` if the directory is missing.
async fn parent_and_top(volume: &Volume, path: &[Vec<u8>]) -> Result<Option<(Ino, Ino)>, FsError> {
    let above = &path[..path.len().saturating_sub(1)];
    let found = names::directories(volume, Ino::ROOT, above).await?;
    let enter = |(_, top), ino| (ino, if volume.zone_of(ino) == volume.zone_of(top) { top } else { ino });
    Ok((found.len() == above.len()).then(|| found.iter().map(|attr| attr.ino).fold((Ino::ROOT, Ino::ROOT), enter)))
}

/// Leaves it to the library to report what is missing.
pub(crate) async fn check_move(visit: &Visit) -> Result<(), Refusal> {
    let (volume, asked) = (&visit.volume, &visit.asked);
    let Some(destination) = asked.destination.as_ref().filter(|_| asked.method == "MOVE" && volume.zone_count() > 1) else {
        return Ok(());
    };
    let (from, to) = (parent_and_top(volume, &asked.target).await?, parent_and_top(volume, destination).await?);
    let (Some((parent, top)), Some((new_parent, new_top)), Some(name)) = (from, to, asked.target.last()) else { return Ok(()) };
    if top != new_top
        && let Some(moved) = names::find(volume, parent, name).await?
        && let Some(new_name) = destination.last()
        && let Some(replaced) = names::find(volume, new_parent, new_name).await?
        && [moved.kind, replaced.kind].contains(&NodeKind::Directory)
        && (moved.kind == NodeKind::Directory || volume.zone_of(top) != volume.zone_of(new_top))
    {
        return Err(Refusal::between_zones());
    }
    Ok(())
}
