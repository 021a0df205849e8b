//! Parses a volume's `scrub` setting.

use super::error::{TopologyError, TopologyErrorKind as Kind};
use super::section::{Keys, Section};
use super::units::parse_rate;
use std::time::Duration;

const SCRUB: Keys = Keys { known: &["enabled", "every", "bandwidth"] };
const EVERY_MIN: Duration = Duration::from_secs(1);
/// The first pass begins after this time, unless the interval is shorter.
const FIRST_AFTER: Duration = Duration::from_secs(86_400);

/// How each region's bucket is read in the background.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScrubSpec {
    pub enabled: bool,
    /// The time between the beginnings of two passes.
    pub every: Duration,
    /// The limit for one bucket, in all zones together.
    pub bytes_per_second: u64,
}

impl ScrubSpec {
    /// A shorter object counts as so many bytes, which bounds the rate of requests too.
    pub const COST_MIN: u32 = 64 << 10;

    /// Whether it is time for the next pass. The last one began at `began_us`, and the bucket has been in use for `age_us`.
    pub fn is_time(&self, began_us: Option<u64>, age_us: u64, wall_us: u64) -> bool {
        match began_us {
            None => Duration::from_micros(age_us) >= self.every.min(FIRST_AFTER),
            Some(began_us) => Duration::from_micros(wall_us.abs_diff(began_us)) >= self.every,
        }
    }
}

/// A pass over 24 TiB ends before the next one is due.
impl Default for ScrubSpec {
    fn default() -> ScrubSpec {
        ScrubSpec { enabled: true, every: Duration::from_secs(30 * 86_400), bytes_per_second: 10 << 20 }
    }
}

pub(super) fn parse(volume: &Section) -> Result<ScrubSpec, TopologyError> {
    let default = ScrubSpec::default();
    let Some(section) = volume.section("scrub", &SCRUB)? else { return Ok(default) };
    let every = section.duration("every")?.unwrap_or(default.every);
    if every < EVERY_MIN {
        return Err(section.error(Kind::BadValue, "every", "is below 1s", "write for example 30d, or `enabled = false`"));
    }
    let no_rate = || section.error(Kind::BadValue, "bandwidth", "is not a rate above 0", "write for example \"50MiB/s\"");
    let rate = |text| parse_rate(text).map(|rate| rate.0).filter(|rate| *rate > 0).ok_or_else(no_rate);
    Ok(ScrubSpec {
        enabled: section.boolean("enabled")?.unwrap_or(default.enabled),
        every,
        bytes_per_second: section.text("bandwidth")?.map_or(Ok(default.bytes_per_second), rate)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topology::Topology;

    #[test]
    fn the_scrub_is_on_by_default_and_each_mistake_is_named_by_its_key() {
        let world = "format = 1\nname = \"w\"\n[region.r]\nnodes = [{ name = \"n\", listen = \"127.0.0.1:1\" }]\n\
                     bucket = { url = \"file:///b\" }\n[volume.v]\ninitial_primary = \"r\"\n";
        let of = |keys| Topology::parse(&format!("{world}scrub = {{ {keys} }}"), "t").map(|it| it.volumes()[0].scrub);
        assert!(Topology::parse(world, "t").unwrap().volumes()[0].scrub.enabled);
        let spec = ScrubSpec { enabled: false, every: Duration::from_secs(60), bytes_per_second: 1 << 20 };
        assert_eq!(of("enabled = false, every = \"1m\", bandwidth = \"1MiB/s\"").unwrap(), spec);
        assert_eq!(of("every = \"1ms\"").unwrap_err().key, "volume.v.scrub.every");
        assert_eq!(of("bandwidth = \"0\"").unwrap_err().key, "volume.v.scrub.bandwidth");
    }
}
