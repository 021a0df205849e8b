//! Ties the backup of one zone to those of the others, by marks in its bucket (law 42). A volume with one zone gets none.

use super::upload::Failure;
use bytes::Bytes;
use farshore_backup::{ZoneMark, zone_root};
use farshore_control::Deployment;
use farshore_meta::Header;
use farshore_objects::Bucket;
use farshore_primary::Node;
use farshore_types::zone::{ZoneChange, ZoneId};
use farshore_types::{Control, LogIndex, SharedBody};
use farshore_wire::admin::AdminCall;

/// The content of a mark's object (law 26).
const FORMAT: &str = "format-1";
/// The version from which a state may be marked for a later cut than it has entered.
const IDLE_MARKS_SINCE: u32 = 4;
/// An idle zone uploads its log after so many cuts, long before its nodes would drop these entries.
const IDLE_CUTS_MAX: u64 = 1024;

/// What stands for the volume in the names of this node's backup.
pub fn root(node: &Node) -> String {
    zone_root(node.config.volume_name(), node.config.zone())
}

/// The topology that was applied last. Only zone 0 has it.
pub async fn applied_topology(deployment: &Deployment, node: &Node) -> Result<Option<String>, Failure> {
    if node.config.zone().is_first() {
        return Ok(node.state.read(farshore_meta::applied_topology)?);
    }
    let first = deployment.for_zone(ZoneId::FIRST).map_err(|error| error.what)?;
    Ok(first.call_primary(&AdminCall::Topology).await.map_err(|error| error.what)?.try_into()?)
}

/// Writes each mark of one history into one bucket once.
pub struct Marker<'a> {
    node: &'a Node,
    bucket: &'a dyn Bucket,
    failovers: u32,
    /// The number of further zones that are marked.
    added: usize,
    last_cut: Option<ZoneMark>,
}

impl<'a> Marker<'a> {
    pub fn new(node: &'a Node, bucket: &'a dyn Bucket, failovers: u32) -> Marker<'a> {
        Marker { node, bucket, failovers, added: 0, last_cut: None }
    }

    /// Marks the zones that were added so far. Without that, later states would look complete in the backup of zone 0 alone.
    pub async fn mark_zones(&mut self) -> Result<(), Failure> {
        let births = self.node.state.read(farshore_meta::zone_births)?;
        for (count, birth) in (2..).zip(births).skip(self.added) {
            self.put(ZoneMark::Count { failovers: self.failovers, index: birth.index.0, count }).await?;
            self.added += 1;
        }
        Ok(())
    }

    /// Whether the zone has done nothing since the last marked state, which is at `uploaded`, but enter a few cuts. That state is then the
    /// zone at these cuts too, so a mark for it takes the place of a segment and its confirmation.
    pub async fn is_idle(&self, header: &Header, uploaded: LogIndex) -> bool {
        let is_marked = matches!(self.last_cut, Some(ZoneMark::Cut { index, .. }) if index == uploaded.0);
        let count = header.index.0.saturating_sub(uploaded.0);
        if header.version < IDLE_MARKS_SINCE || !is_marked || !(1..=IDLE_CUTS_MAX).contains(&count) {
            return false;
        }
        let Some((_, entries)) = self.node.canonical_after(uploaded, count).await else { return false };
        let only_enters = |canonical: &Bytes| {
            let body = farshore_meta::decode_entry(canonical).map(|entry| entry.body);
            matches!(body, Ok(SharedBody::Control(Control::Zone(ZoneChange::Enter { freeze: None, .. }))))
        };
        entries.len() as u64 == count && entries.iter().all(only_enters)
    }

    /// Marks the last cut of a state. The log is `uploaded` up to that state, unless the zone [is idle](Marker::is_idle).
    pub async fn mark_cut(&mut self, header: &Header, uploaded: LogIndex) -> Result<(), Failure> {
        let entered = header.zones.map(|own| own.entered).filter(|entered| entered.cut.rank.failovers == self.failovers);
        let mark =
            entered.map(|it| ZoneMark::Cut { failovers: self.failovers, index: it.index.min(uploaded).0, cut: it.cut.index.0 });
        if let Some(mark) = mark.filter(|mark| self.last_cut != Some(*mark)) {
            self.put(mark).await?;
            self.last_cut = Some(mark);
        }
        Ok(())
    }

    async fn put(&self, mark: ZoneMark) -> Result<(), Failure> {
        Ok(self.bucket.put_replace(&mark.name(&root(self.node)), FORMAT.into()).await?)
    }
}
