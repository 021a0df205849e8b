//! How many leases a worker takes for the bucket of each region.

use crate::v1;
use farshore_types::RegionId;

impl v1::Capacity {
    /// The number of leases for the bucket of this region.
    pub fn slots_for(&self, region: RegionId) -> u32 {
        let named = self.regions.iter().find(|named| named.region == u32::from(region.0));
        named.map_or(self.slots, |named| named.slots)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_region_that_is_not_named_gets_the_slots_of_all() {
        let capacity = v1::Capacity { slots: 8, regions: vec![v1::RegionCapacity { region: 2, slots: 0 }] };
        assert_eq!((capacity.slots_for(RegionId(1)), capacity.slots_for(RegionId(2))), (8, 0));
    }
}
