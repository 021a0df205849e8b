//! Completes the views that both commands and routes show. Each function returns `None` while a cluster has not answered.

use super::filled::fill;
use farshore_wire::view::{LagView, ReplicationView, StatusView, VolumeView};
use serde_json::Value;

pub fn lag(view: &mut Value) -> Option<()> {
    fill::<LagView>(view)
}

pub fn status(view: &mut Value) -> Option<()> {
    let mut first = view["volumes"].get(0)?.clone();
    volume(&mut first)?;
    fill::<StatusView>(view)?;
    view["volumes"][0] = first;
    Some(())
}

/// The type does not say which keys `replication` has, so the real ones stay.
pub fn volume(view: &mut Value) -> Option<()> {
    let replication = view.get("replication")?.clone();
    fill::<VolumeView>(view)?;
    view["replication"] = replication;
    Some(())
}

pub fn replication(view: &mut Value) -> Option<()> {
    regions(&mut view["regions"])
}

pub fn regions(views: &mut Value) -> Option<()> {
    views.as_array_mut().filter(|views| !views.is_empty())?.iter_mut().try_for_each(region)
}

pub fn region(view: &mut Value) -> Option<()> {
    view.get("owed")?;
    fill::<ReplicationView>(view)
}
