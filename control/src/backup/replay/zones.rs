//! Turns a state of zone 0 into the whole volume at a cut: the last one up to that state which all zones' backups have (law 42).

use super::{End, Failure, Moment, Until, replay};
use farshore_backup::{Catalogue, zone_root};
use farshore_meta::kv::Store;
use farshore_objects::Bucket;
use farshore_types::zone::ZoneId;
use farshore_types::{LogIndex, rfc3339};

/// How large the store of a further zone may grow. Those of 1,024 zones must fit into one address space.
pub const STORE_BYTES_MAX: usize = 96 << 30;

pub async fn complete(bucket: &dyn Bucket, catalogue: &Catalogue, volume: &str, mut moment: Moment) -> Result<Moment, Failure> {
    let Some(own) = moment.header.zones else { return Ok(moment) };
    let (wanted, spans) = ((moment.checkpoint.failovers, own.entered.index.0), catalogue.logged_in_all_zones());
    let (before, after) = spans.split_at(spans.partition_point(|span| (span.failovers, span.first) <= wanted));
    let reached = before.last().map(|span| wanted.min((span.failovers, span.last)));
    let is_in_gap = reached != Some(wanted) && after.first().is_some_and(|span| span.failovers == wanted.0);
    let Some((failovers, index)) = reached.filter(|_| !is_in_gap) else {
        return Err(format!("not every zone has a backup of {}", rfc3339(moment.header.time.0)).into());
    };
    let is_exact = moment.is_exact && reached == Some(wanted);
    moment = go_back(bucket, catalogue, volume, moment, (failovers, index)).await?;
    // The last state before a zone was added need not begin a cut.
    if let Some(own) = moment.header.zones {
        moment = go_back(bucket, catalogue, volume, moment, (failovers, own.entered.index.0)).await?;
        for zone in (1..own.count).map(ZoneId) {
            let (cut, root) = (own.entered.cut, zone_root(volume, zone));
            let lacking = || format!("the backup of zone {zone} lacks the cut {}", cut.index);
            let catalogue = catalogue.zone(zone).ok_or_else(lacking)?;
            let checkpoint = catalogue.checkpoint_for(failovers, cut.index.0).ok_or_else(lacking)?;
            let Moment { store, header, .. } =
                replay((bucket, moment.codec.clone()), &catalogue.after(checkpoint), &root, checkpoint, End::Cut(cut)).await?;
            let is_marked = catalogue.stands_for((failovers, header.index.0), cut.index.0);
            let is_at_cut =
                header.zones.is_some_and(|it| it.zone == zone && it.entered.after < cut && (cut <= it.entered.cut || is_marked));
            if !is_at_cut || !header.is_at_boundary() {
                return Err(lacking().into());
            }
            moment.store.0.extend(store.0);
        }
    }
    Ok(Moment { is_exact, ..moment })
}

/// Takes zone 0 back to an index of a history. The replay has left the before-images of its own entries.
async fn go_back(
    bucket: &dyn Bucket,
    catalogue: &Catalogue,
    volume: &str,
    mut moment: Moment,
    (failovers, index): (u32, u64),
) -> Result<Moment, Failure> {
    if failovers != moment.checkpoint.failovers || index < moment.checkpoint.index {
        let checkpoint = catalogue.checkpoint_up_to(failovers, index).ok_or("zone 0 has no checkpoint before the cut")?;
        let end = End::Asked(Until::Entry { checkpoint_us: checkpoint.time_us, failovers: Some(failovers), index });
        drop(moment.store);
        return replay((bucket, moment.codec), &catalogue.after(checkpoint), volume, checkpoint, end).await;
    }
    if index < moment.header.index.0 {
        let mut kv = moment.store.0[0].write()?;
        farshore_meta::rewind(&mut *kv, LogIndex(index))?;
        moment.header = farshore_meta::header(&*kv)?;
        kv.commit()?;
    }
    Ok(moment)
}
