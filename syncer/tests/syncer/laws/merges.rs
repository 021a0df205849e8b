//! Files that are written in small pieces, and merges of their extents. A merged slice takes the place of an older one in the list, but
//! its blocks are owed from the merge on (law 13).

use super::{Broken, Step, World};
use farshore_types::*;

/// Enough extents to be merged.
const EXTENTS: u64 = farshore_meta::CROWDED as u64 + 8;

impl World {
    /// Merges some extents of a crowded file, or writes a new one.
    pub(super) fn write_small(&mut self, region: usize, bucket: BucketId) -> Step {
        let crowded = self.c[self.primary].read(|kv| farshore_meta::crowded_chunks(kv, None, usize::MAX).unwrap());
        let chunk = self.r.pick(&crowded).filter(|_| self.r.chance(70));
        let ops = match chunk {
            Some(chunk) => vec![Op::AllocSlices { count: 1 }, Op::Merge(self.merge_of(chunk, region)?)],
            None => {
                let (ino, make) = self.new_file();
                let extents = (0..EXTENTS).map(|n| Ok(NewSlice { position: 2 * n as u32, ..self.upload(region, n, 1)? }));
                let slices = extents.collect::<Result<Vec<NewSlice>, Broken>>()?;
                vec![make, Op::AllocSlices { count: EXTENTS as u32 }, Op::CommitSlices { ino, slices, clear_set_id: false }]
            }
        };
        self.requests(bucket, ops);
        Ok(())
    }

    /// Uploads the bytes of some neighbours in a chunk's list. The extents lie in the order of the list and apart from each other.
    fn merge_of(&mut self, of: CrowdedChunk, region: usize) -> Result<Merge, Broken> {
        let CrowdedChunk { ino, chunk, since, .. } = of;
        let list = self.c[self.primary].read(|kv| farshore_meta::query(kv, &Query::Slices { ino, chunk }).unwrap());
        let Ok(QueryReply::Slices(extents)) = list else { panic!("{ino} is marked, and has {list:?}") };
        let first = self.r.below(extents.len() - 1);
        let last = first + 1 + self.r.below(extents.len() - 1 - first);
        let ranges: Vec<ChunkRange> = extents[first..=last].iter().flat_map(|extent| extent.ranges.clone()).collect();
        let size = ranges.iter().map(|range| range.length).sum();
        let NewSlice { id, checksums, .. } = self.upload(region, 0, size)?;
        let (first, last) = (extents[first].order, extents[last].order);
        Ok(Merge { ino, chunk, since, first, last, id, ranges, checksums })
    }
}
