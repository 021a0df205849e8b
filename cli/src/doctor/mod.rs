//! The checks of `farshore doctor`. Each is made from the machine that this process runs on, and leaves nothing behind.

pub mod bucket;
mod leftovers;
pub mod machine;
mod versions;
pub mod volume;

pub use leftovers::new_probe;

use crate::error::CliError;
use crate::output::note;
use crate::topology_file::World;
use crate::wait::{self, Wait};
use crate::world::record::WorldRecord;
use farshore_types::topology::RegionSpec;
use farshore_wire::doctor::{Finding, Severity};

/// The findings about one subject.
pub struct Report {
    subject: String,
    pub findings: Vec<Finding>,
}

impl Report {
    pub fn about(subject: String) -> Report {
        Report { subject, findings: vec![] }
    }

    pub fn add(&mut self, check: &str, severity: Severity, found: impl ToString, mend: &str) {
        let mend = if severity == Severity::Ok { String::new() } else { mend.to_owned() };
        self.findings.push(Finding {
            subject: self.subject.clone(),
            check: check.to_owned(),
            severity,
            found: found.to_string(),
            mend,
        });
    }

    fn ok(&mut self, check: &str) {
        self.add(check, Severity::Ok, "", "");
    }

    fn warn_if(&mut self, check: &str, is_bad: bool, found: String, mend: &str) {
        self.add(check, if is_bad { Severity::Warning } else { Severity::Ok }, found, mend);
    }
}

/// The checks with which `up`, `apply` and `format` begin: those of buckets, and free space. Clocks, slow disks and closed ports lose no
/// data, and are left to the command `doctor`.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct Preflight {
    /// Do not check the buckets first, as `farshore doctor` does
    #[arg(long)]
    no_doctor: bool,
}

impl Preflight {
    /// Fails if a finding would lose data, or if a new bucket does not work. An outage of a bucket in use does not block the start. The
    /// regions in `fresh` get a new bucket, even if its URL was used before.
    pub async fn run(self, world: &World, regions: &[&RegionSpec], fresh: &[&str]) -> Result<(), CliError> {
        if self.no_doctor {
            return Ok(());
        }
        let record = WorldRecord::load(&world.dir)?;
        let examine = async |region: &&RegionSpec| {
            let is_in_use =
                !fresh.contains(&region.name.as_str()) && record.as_ref().is_some_and(|record| record.is_marked(region));
            let stops_at = if is_in_use { Severity::Danger } else { Severity::Failed };
            (bucket::examine(world, record.as_ref(), region, is_in_use).await, stops_at)
        };
        // The servers of embedded buckets may not run yet, and have neither rights nor rules.
        let all = futures::future::join_all(regions.iter().filter(|region| region.bucket.embedded.is_none()).map(examine));
        let wait = Wait::new("the checks of the buckets, which --no-doctor skips", wait::patience(std::time::Duration::MAX));
        let mut all = wait.attempt(all).await?;
        if let Some(witness) = world.topology.witness() {
            let running = record.as_ref().map(|record| record.running(&world.dir)).transpose()?;
            let is_in_use = running.is_some_and(|running| running.witness().is_some_and(|known| known.bucket == witness.bucket));
            let stops_at = if is_in_use { Severity::Danger } else { Severity::Failed };
            all.push((wait.attempt(bucket::examine_witness(world, &witness.bucket)).await?, stops_at));
        }
        all.push((machine::space(world.dir.root()).findings, Severity::Danger));
        let mut stops = vec![];
        for (findings, stops_at) in all {
            for Finding { subject, check, severity, found, mend } in findings {
                let text = format!("{subject}, {check}: {found}\n  {mend}");
                if severity >= stops_at {
                    stops.push(text);
                } else if severity >= lowest_printed(stops_at) {
                    note(&text);
                }
            }
        }
        if stops.is_empty() {
            return Ok(());
        }
        Err(CliError::failed("nothing was started or changed, because of what `farshore doctor` finds", stops.join("\n")))
    }
}

/// The lowest severity that is printed. For a new bucket, inconclusive checks are printed too, such as that of its lifecycle rules.
fn lowest_printed(stops_at: Severity) -> Severity {
    if stops_at == Severity::Failed { Severity::Unknown } else { Severity::Warning }
}
