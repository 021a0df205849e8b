//! What the scrub of a backup has done. The record lies beside the backup, so that the next leader goes on from there. A record that
//! cannot be read costs only another pass.

use crate::Item;
use farshore_types::{BlockKey, Incarnation, LogIndex};
use serde::{Deserialize, Serialize};

/// The name of the record's object, which is JSON and ends with its version (law 26).
pub fn scrub_object(root: &str) -> String {
    format!("{root}/backup/scrub.1")
}

/// The running pass, or else the last one. Times are microseconds since 1970.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScrubRecord {
    /// The bucket that was read. The record says nothing about one to which the backup has moved (law 12).
    pub incarnation: Incarnation,
    /// 0 before the first pass.
    pub pass: u64,
    pub began_us: u64,
    /// `None` once the pass has ended.
    pub position: Option<ScrubPosition>,
    pub objects: u64,
    pub bytes: u64,
    /// How many of these objects were damaged or missing, and how many of those no other bucket had.
    pub damaged: u64,
    pub unrepaired: u64,
    /// Further objects, which the bucket would not give.
    pub unreadable: u64,
    /// What is wrong with the last object that is unrepaired or unreadable.
    pub problem: Option<String>,
    /// The end of the last pass without an unreadable object.
    pub verified_us: Option<u64>,
}

/// The last thing that a pass has done. It reads the metadata first, and then the dropped blocks in the order of their drops.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ScrubPosition {
    Metadata(Option<Item>),
    Blocks(LogIndex, Option<BlockKey>),
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Checkpoint;

    #[test]
    fn law_26_the_record_is_golden() {
        let text = concat!(
            r#"{"incarnation":1,"pass":2,"began_us":3,"position":{"metadata":{"checkpoint":{"failovers":4,"index":5,"time_us":6}}},"#,
            r#""objects":7,"bytes":8,"damaged":9,"unrepaired":1,"unreadable":0,"problem":"why","verified_us":null}"#
        );
        let record: ScrubRecord = serde_json::from_str(text).unwrap();
        let checkpoint = Item::Checkpoint(Checkpoint { failovers: 4, index: 5, time_us: 6 });
        assert_eq!(record.position, Some(ScrubPosition::Metadata(Some(checkpoint))));
        assert_eq!(serde_json::to_string(&record).unwrap(), text);
    }
}
