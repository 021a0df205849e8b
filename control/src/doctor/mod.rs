//! The checks of `farshore doctor`. Each is made from the machine that this process runs on, and leaves nothing behind.

pub(crate) mod bucket;
mod diagnosis;
mod leftovers;
mod machine;
mod retention;
mod suite;
mod volume;

pub use diagnosis::{Diagnosis, DoctorOptions, SourcedFinding};
pub(crate) use leftovers::new_probe;
#[doc(hidden)]
pub use suite::check_conformance;

use crate::deployment::Deployment;
use crate::deployment::record::Record;
use crate::error::Error;
use farshore_types::topology::RegionSpec;
use farshore_wire::doctor::{Finding, Severity};

/// The findings about one subject.
pub(crate) struct Report {
    subject: String,
    pub findings: Vec<Finding>,
}

impl Report {
    pub fn about(subject: String) -> Report {
        Report { subject, findings: vec![] }
    }

    pub fn add(&mut self, check: &str, severity: Severity, found: impl ToString, fix: &str) {
        let fix = if severity == Severity::Ok { String::new() } else { fix.to_owned() };
        self.findings.push(Finding {
            subject: self.subject.clone(),
            check: check.to_owned(),
            severity,
            found: found.to_string(),
            mend: fix,
        });
    }

    /// Adds the findings that say something new. Those of a bucket's shards and volumes are mostly the same.
    fn merge(&mut self, other: Report) {
        for new in other.findings {
            if !self.findings.iter().any(|it| (&it.check, it.severity, &it.found) == (&new.check, new.severity, &new.found)) {
                self.findings.push(new);
            }
        }
    }

    fn ok(&mut self, check: &str) {
        self.add(check, Severity::Ok, "", "");
    }

    fn warn_if(&mut self, check: &str, is_bad: bool, found: String, fix: &str) {
        self.add(check, if is_bad { Severity::Warning } else { Severity::Ok }, found, fix);
    }
}

/// The checks with which `up`, `apply` and `format` begin: those of buckets, and free space. Clocks, slow disks and closed ports lose no
/// data, and are left to the command `doctor`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Preflight {
    #[default]
    Run,
    Skip,
}

impl Preflight {
    /// Fails if a finding would lose data, or if a new bucket does not work. An outage of a bucket in use does not block the start. The
    /// regions in `fresh` get a new bucket, even if its URL was used before.
    pub async fn run(self, deployment: &Deployment, regions: &[&RegionSpec], fresh: &[&str]) -> Result<(), Error> {
        if self == Preflight::Skip {
            return Ok(());
        }
        let record = Record::load(&deployment.dir)?;
        let examine = async |region: &&RegionSpec| {
            let is_in_use =
                !fresh.contains(&region.name.as_str()) && record.as_ref().is_some_and(|record| record.is_marked(region));
            let stops_at = if is_in_use { Severity::Danger } else { Severity::Failed };
            (bucket::examine(deployment, record.as_ref(), region, is_in_use).await, stops_at)
        };
        // The servers of embedded buckets may not run yet, and have neither rights nor rules.
        let all = futures::future::join_all(regions.iter().filter(|region| region.bucket.embedded.is_none()).map(examine));
        let wait =
            deployment.context.wait_for_answer("the checks of the buckets, which --no-doctor skips", std::time::Duration::MAX);
        let mut all = wait.attempt(all).await?;
        for witness in bucket::witnesses(deployment.topology.volumes()) {
            let running = record.as_ref().map(|record| record.running(&deployment.dir)).transpose()?;
            let is_in_use = running.is_some_and(|running| bucket::witnesses(running.volumes()).contains(&witness));
            let stops_at = if is_in_use { Severity::Danger } else { Severity::Failed };
            all.push((wait.attempt(bucket::examine_witness(deployment, witness)).await?, stops_at));
        }
        all.push((machine::space(deployment.dir.root()).findings, Severity::Danger));
        let mut stops = vec![];
        for (findings, stops_at) in all {
            for Finding { subject, check, severity, found, mend: fix } in findings {
                let text = format!("{subject}, {check}: {found}\n  {fix}");
                if severity >= stops_at {
                    stops.push(text);
                } else if severity >= lowest_printed(stops_at) {
                    deployment.context.note(&text);
                }
            }
        }
        if stops.is_empty() {
            return Ok(());
        }
        Err(Error::refused("nothing was started or changed, because of what `farshore doctor` finds", stops.join("\n")))
    }
}

/// The lowest severity that is printed. For a new bucket, inconclusive checks are printed too, such as that of its lifecycle rules.
fn lowest_printed(stops_at: Severity) -> Severity {
    if stops_at == Severity::Failed { Severity::Unknown } else { Severity::Warning }
}
