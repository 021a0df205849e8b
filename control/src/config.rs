//! Creates a volume, reads its settings, and sets the bucket to which the clients of a region write.

use crate::deployment::running::Running;
use crate::doctor::Preflight;
use crate::setup::bootstrap;
use crate::{Deployment, Error};
use farshore_macros::boxed;
use farshore_types::{BucketUrl, RegionChange, RegionRecord, RegionState, VolumeRecord};
use farshore_wire::admin::AdminCall;

impl Deployment {
    /// Creates a declared volume on nodes that run, unless it exists. Returns its record.
    #[boxed]
    pub async fn create_volume(&self, volume: &str, preflight: Preflight) -> Result<VolumeRecord, Error> {
        self.volume(Some(volume))?;
        let mut record = crate::deployment::running::recorded(self)?;
        record.change(&self.dir, &self.topology)?;
        if record.is_changing() {
            return Err(Error::refused("an `apply` was interrupted", "repeat `farshore apply` to finish it"));
        }
        let part = self.for_volume(Some(volume))?;
        let regions = part.regions(None)?;
        preflight.run(&part, &regions, &[]).await?;
        bootstrap::bootstrap(&part, &mut record, &regions).await?;
        part.volume_record().await
    }

    /// Asks the primary for the volume's record, which has its settings and its regions.
    #[boxed]
    pub async fn volume_record(&self) -> Result<VolumeRecord, Error> {
        Ok(Running::load(self).await?.volume)
    }

    /// Lets the clients of `region` write first to the bucket of another region, which `bucket` names by its name or its URL. The region's
    /// own bucket ends that. Returns the changed record.
    #[boxed]
    pub async fn set_write_bucket(&self, region: &str, bucket: &str) -> Result<VolumeRecord, Error> {
        let mut running = Running::load(self).await?;
        let (from, to) = find(&running.volume, region, bucket)?;
        let change = RegionChange::WriteTo { region: from.id, to: Some(to.id) };
        running.call(&AdminCall::Region { change }).await?;
        running.refresh().await?;
        Ok(running.volume)
    }
}

/// The region whose clients write, and the region to whose bucket they are to write.
fn find<'v>(volume: &'v VolumeRecord, from: &str, to: &str) -> Result<(&'v RegionRecord, &'v RegionRecord), Error> {
    let known = || volume.present().map(|region| region.name.as_str()).collect::<Vec<_>>().join(", ");
    let unknown = |what: String| Error::invalid(what, format!("the volume's regions are {}", known()));
    let from = volume.region(from).ok_or_else(|| unknown(format!("--bucket: the volume has no region {from:?}")))?;
    let is_at = |region: &&RegionRecord| {
        let urls = BucketUrl::parse(to).ok().zip(BucketUrl::parse(&region.address).ok());
        urls.is_some_and(|(asked, known)| asked.has_location_of(&known))
    };
    let found = volume.region(to).or_else(|| volume.present().find(is_at));
    let to = found.ok_or_else(|| unknown(format!("--bucket: {to:?} is no region of the volume, and no bucket of one")))?;
    if to.state != RegionState::Active {
        return Err(Error::invalid(format!("--bucket: {} is being removed", to.name), "name another region"));
    }
    Ok((from, to))
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_types::LogIndex;

    #[test]
    fn a_region_is_named_by_its_name_or_the_url_of_its_bucket() {
        let mut volume = VolumeRecord::sample("demo", &["us", "eu", "ap"]);
        for region in &mut volume.regions {
            region.address = format!("file:///{}", region.name);
        }
        volume.regions[2].state = RegionState::Leaving { since: LogIndex(1) };
        let pair = |from, to| find(&volume, from, to).map(|(from, to)| (from.name.clone(), to.name.clone()));
        let found = Ok(("us".to_owned(), "eu".to_owned()));
        assert_eq!((pair("us", "eu"), pair("us", "file:///eu")), (found.clone(), found));
        for (from, to, says) in [("mars", "eu", "mars"), ("us", "file:///mars", "mars"), ("us", "ap", "removed")] {
            assert!(pair(from, to).unwrap_err().what.contains(says), "{from}={to}");
        }
    }
}
