//! What an object remembers of the parts from which it was made. Pure.

use crate::checksum::Checksum;
use crate::description::Digests;
use farshore_types::Attr;
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// Listings read these with each object's ETag. So an object with more runs forgets its parts, and one with more parts their checksums.
const RUNS_MAX: usize = 256;
const CHECKSUMS_MAX: usize = 256;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Parts {
    /// The size of a part, and how many in a row have it.
    sizes: Vec<(u64, u16)>,
    /// Those of all parts, or of none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    checksums: Vec<Checksum>,
}

impl Parts {
    pub fn of(parts: &[(Attr, Digests)]) -> Option<Parts> {
        let runs = parts.chunk_by(|one, next| one.0.size == next.0.size).map(|run| (run[0].0.size, run.len() as u16));
        let checksums: Option<Vec<Checksum>> = parts.iter().map(|(_, digests)| digests.checksum.clone()).collect();
        let checksums = checksums.filter(|all| all.len() <= CHECKSUMS_MAX).unwrap_or_default();
        Some(Parts { sizes: runs.collect(), checksums }).filter(|parts| parts.sizes.len() <= RUNS_MAX)
    }

    /// Whether they make an object of this size. A mount may have written the attribute.
    pub fn make(&self, size: u64) -> bool {
        let total = self.sizes.iter().map(|(size, count)| u128::from(*size) * u128::from(*count)).sum::<u128>();
        self.sizes.len() <= RUNS_MAX && self.count() <= crate::multipart::PARTS_MAX && total == size.into()
    }

    pub fn count(&self) -> i32 {
        self.sizes.iter().map(|(_, count)| i32::from(*count)).sum()
    }

    /// The bytes of each part in the object, and its checksum.
    pub fn all(&self) -> impl Iterator<Item = (Range<u64>, Option<&Checksum>)> {
        let sizes = self.sizes.iter().flat_map(|(size, count)| std::iter::repeat_n(*size, (*count).into()));
        let ranges = sizes.scan(0, |end: &mut u64, size| Some(std::mem::replace(end, *end + size)..*end));
        ranges.enumerate().map(|(at, range)| (range, self.checksums.get(at)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_types::{Ino, NodeKind};

    #[test]
    fn law_26_parts_have_a_golden_form() {
        let part = |size| (Attr { size, ..Attr::zero(Ino(2), NodeKind::File) }, Digests::of_directory());
        let parts = Parts::of(&[5, 5, 2].map(part)).unwrap();
        assert_eq!(crate::description::json(&parts), r#"{"sizes":[[5,2],[2,1]]}"#);
        assert_eq!(Vec::from_iter(parts.all().map(|(range, _)| range)), [0..5, 5..10, 10..12]);
        assert!(parts.make(12) && !parts.make(13));
    }
}
