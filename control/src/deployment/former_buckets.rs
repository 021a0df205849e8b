//! The servers of embedded buckets that another bucket has replaced. Such a bucket may have the only copies of blocks, so its server runs
//! until no volume reads from it any more (law 37).

use super::record::Record;
use crate::caller::CALL_DEADLINE;
use crate::supervisor::Process;
use crate::{Deployment, Error};
use farshore_macros::boxed;
use farshore_types::topology::RegionSpec;
use farshore_wire::admin::{AdminAnswer, AdminCall};

impl Deployment {
    /// The deployment as it was when the region last had an embedded bucket; `None` if it never had one.
    #[doc(hidden)]
    pub fn with_embedded_bucket(&self, region: &str) -> Result<Option<Deployment>, Error> {
        let earlier = Record::load(&self.dir)?.map(|record| record.topologies(&self.dir)).unwrap_or_default();
        let mut all = std::iter::once(self.topology.clone()).chain(earlier);
        let found = all.find(|topology| topology.region(region).is_some_and(|region| region.bucket.embedded.is_some()));
        Ok(found.map(|topology| Deployment { topology, ..self.clone() }))
    }

    /// Starts the servers of those former buckets of these regions from which a volume may still read.
    #[doc(hidden)]
    #[boxed]
    pub async fn start_former_buckets(&self, regions: &[&RegionSpec]) -> Result<(), Error> {
        for region in regions.iter().filter(|region| region.bucket.embedded.is_none()).map(|region| &region.name) {
            if let Some(earlier) = self.with_embedded_bucket(region)?
                && self.may_read_former_bucket(region).await?
            {
                let supervisor = self.supervisor_to(&format!("start the former bucket of {region}"))?;
                supervisor.start(&earlier, &[Process::Bucket(region.clone())]).await?;
            }
        }
        Ok(())
    }

    /// Whether a volume may still read from a former bucket of the region. That includes a volume whose primary does not answer, and one to
    /// which an interrupted `apply` has not given its new bucket yet.
    async fn may_read_former_bucket(&self, name: &str) -> Result<bool, Error> {
        let address = self.region(name)?.bucket.url.to_string();
        for part in self.created_volumes(Some(name))? {
            let answer = part.caller(CALL_DEADLINE)?.ask_primary(&AdminCall::Volume).await;
            let Ok(AdminAnswer::Volume { volume }) = answer else { return Ok(true) };
            if volume.region(name).is_some_and(|region| !region.former.is_empty() || region.address != address) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
