//! What a zone tells an operator about itself.

use farshore_types::zone::{Cut, ZoneId};
use farshore_types::{Ino, LogIndex};
use serde::{Deserialize, Serialize};

/// A zone in one cluster, as its leader sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ZoneView {
    pub zone: ZoneId,
    /// The number of the volume's zones; 0 from a further zone that was not added yet.
    pub count: u16,
    pub applied: LogIndex,
    /// The newest cut at which this cluster has all zones; `None` if that is not known, or if there is one zone.
    pub closed: Option<Cut>,
    /// From zone 0: the addresses of each further zone's nodes in this cluster, from zone 1 on.
    pub nodes: Vec<Vec<String>>,
    /// From zone 0: the zones whose leaders it does not hear.
    pub silent: Vec<ZoneId>,
}

/// The directories at which a zone meets others, in the order of their numbers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartPage {
    pub junctions: Vec<Ino>,
    pub tops: Vec<TopView>,
    /// The directories whose new subdirectories are spread over the zones.
    pub spreading: Vec<Ino>,
    pub next: Option<Ino>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopView {
    pub ino: Ino,
    /// The zone of its junction.
    pub above: ZoneId,
    /// Whether a session is making or removing it, so that it may lack its junction.
    pub is_held: bool,
}
