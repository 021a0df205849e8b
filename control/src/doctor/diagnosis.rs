//! Runs all checks: from this machine, and by each running node from its own.

use super::{Report, bucket, machine, volume};
use crate::deployment::record::Record;
use crate::deployment::running::has_hosts;
use crate::{Deployment, Error};
use farshore_macros::boxed;
use farshore_types::topology::{NodeInRegion, Topology, VolumeSpec};
use farshore_wire::admin::AdminCall;
use farshore_wire::admin_client::AdminClient;
use farshore_wire::doctor::{Finding, Severity};
use futures::future::join_all;
use serde::Serialize;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

/// How long a node may take to report its clock, and to run all checks.
const ANSWER_MAX: Duration = Duration::from_secs(5);
const EXAMINATION_MAX: Duration = Duration::from_secs(120);

/// The options of [`Deployment::doctor`].
#[derive(Clone, Debug, Default)]
pub struct DoctorOptions {
    /// Keep only the findings about the bucket of this region.
    pub bucket: Option<String>,
}

/// The outcome of [`Deployment::doctor`].
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Diagnosis {
    pub findings: Vec<SourcedFinding>,
    /// Whether everything works, and nothing would lose data.
    pub passed: bool,
}

/// A finding, and the machine from which it was made.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct SourcedFinding {
    /// `here`, or the name of a node.
    pub from: String,
    #[serde(flatten)]
    pub finding: Finding,
}

/// The findings of this machine, and the nodes that have answered it.
struct Local<'a> {
    findings: Vec<Finding>,
    answering: Vec<NodeInRegion<'a>>,
}

impl Deployment {
    /// Checks the buckets, the nodes, the disks and the volume. What does not run yet is checked from this machine alone.
    #[boxed]
    pub async fn doctor(&self, options: &DoctorOptions) -> Result<Diagnosis, Error> {
        options.bucket.iter().try_for_each(|region| self.region(region).map(drop))?;
        let (record, mut without_worker) = (Record::load(&self.dir)?, BTreeSet::new());
        let volumes = Vec::from_iter(self.topology.volumes());
        let mut findings = Vec::from_iter(buckets(self, record.as_ref(), &volumes).await.into_iter().map(from_here));
        // Each check of a machine takes seconds, and covers all volumes of its region.
        for part in self.volumes_covering(options.bucket.as_deref())? {
            findings.extend(Box::pin(part.diagnose()).await?);
        }
        findings.retain(|one| options.bucket.as_ref().is_none_or(|only| one.finding.subject == format!("bucket {only}")));
        for part in if options.bucket.is_none() { self.created_volumes(None)? } else { vec![] } {
            if let Some(running) = running(&part, record.as_ref())?
                && has_volume(&part, record.as_ref(), &running).await?
            {
                findings.extend(volume::examine(&part, &running).await?.into_iter().map(from_here));
                without_worker.extend(part.missing_workers());
            }
        }
        // One worker serves all volumes of its region.
        for region in without_worker {
            let (mut report, found) =
                (Report::about(format!("region {region}")), format!("the declared worker of {region} does not run"));
            report.add("workers", Severity::Warning, found, "`farshore up` starts it");
            findings.extend(report.findings.into_iter().map(from_here));
        }
        Ok(Diagnosis { passed: findings.iter().all(|one| one.finding.severity < Severity::Failed), findings })
    }

    /// The first volume of this region, or of each region, once.
    fn volumes_covering(&self, only: Option<&str>) -> Result<Vec<Deployment>, Error> {
        let regions = self.topology.regions().iter().filter(|region| only.is_none_or(|only| region.name == only));
        let firsts = regions.filter_map(|region| self.topology.volumes_in(&region.name).next());
        let names: BTreeSet<&str> = firsts.map(|volume| volume.name.as_str()).collect();
        names.into_iter().map(|name| self.for_volume(Some(name))).collect()
    }

    async fn diagnose(&self) -> Result<Vec<SourcedFinding>, Error> {
        let record = Record::load(&self.dir)?;
        let running = running(self, record.as_ref())?;
        let Local { findings: here, answering } = examine_here(self, running.as_ref(), self.dir.root().to_owned()).await?;
        let mut findings: Vec<_> = here.into_iter().map(from_here).collect();
        if !answering.is_empty() {
            let client = self.admin(EXAMINATION_MAX)?;
            let clients = clients_for(&client, running.as_ref(), &answering);
            let asked: Vec<_> = answering.into_iter().zip(&clients).map(|(member, client)| ask(client, member)).collect();
            findings.extend(join_all(asked).await.into_iter().flatten());
        }
        Ok(findings)
    }

    /// Makes the checks with which a node answers [`Deployment::doctor`]. It must be called on the machine of that node.
    #[doc(hidden)]
    #[boxed]
    pub async fn examine_machine(&self, node: &str) -> Result<Vec<Finding>, Error> {
        let record = Record::load(&self.dir)?;
        let region = self.topology.node(node).map(|member| member.region.name.as_str());
        let part = self.volumes_covering(region)?.into_iter().next().unwrap_or_else(|| self.clone());
        let running = running(&part, record.as_ref())?;
        let volumes =
            Vec::from_iter(self.topology.volumes().iter().filter(|volume| region.is_none_or(|region| volume.uses(region))));
        let of_buckets = buckets(self, record.as_ref(), &volumes).await;
        Ok([of_buckets, examine_here(&part, running.as_ref(), self.dir.node(node)).await?.findings].concat())
    }
}

/// For each node, a client for the first zone that it has of the topology's first volume.
fn clients_for(client: &AdminClient, running: Option<&Topology>, nodes: &[NodeInRegion<'_>]) -> Vec<AdminClient> {
    let zone_of = |node: &str| running?.zones_on(node, &running?.volumes().first()?.name).first().copied();
    nodes.iter().map(|member| client.for_zone(zone_of(&member.node.name).unwrap_or_default())).collect()
}

pub(super) fn from_here(finding: Finding) -> SourcedFinding {
    SourcedFinding { from: "here".to_owned(), finding }
}

/// The topology whose nodes should answer. `None` if the deployment does not run yet; it has no certificates then.
fn running(deployment: &Deployment, record: Option<&Record>) -> Result<Option<Topology>, Error> {
    Ok(match record {
        Some(record) if !record.has_hosts() => {
            let whole = record.running(&deployment.dir)?;
            Some(whole.only(&deployment.volume(None)?.name).unwrap_or(whole))
        }
        _ => has_hosts(deployment)?.then(|| deployment.topology.clone()),
    })
}

/// Checks the way to each node, and the disk of `directory`.
async fn examine_here<'a>(
    deployment: &Deployment,
    running: Option<&'a Topology>,
    directory: PathBuf,
) -> Result<Local<'a>, Error> {
    let nodes: Vec<NodeInRegion<'a>> = running.into_iter().flat_map(Topology::nodes).collect();
    let mut reached = vec![];
    if !nodes.is_empty() {
        let client = deployment.admin(ANSWER_MAX)?;
        let clients = clients_for(&client, running, &nodes);
        let asked: Vec<_> = nodes.iter().zip(&clients).map(|(member, client)| machine::node(client, member.node)).collect();
        reached = join_all(asked).await;
    }
    let disk = tokio::task::spawn_blocking(move || machine::disk(&directory)).await;
    let disk = disk.map_err(|error| Error::failed(format!("the check of the disk has not ended: {error}"), ""))?;
    let answering =
        nodes.into_iter().zip(&reached).filter(|(_, found)| found.iter().all(|finding| finding.severity < Severity::Failed));
    Ok(Local { answering: answering.map(|(member, _)| member).collect(), findings: [reached.concat(), disk].concat() })
}

/// Whether the deployment was bootstrapped. Before that, its nodes have no leader and need none.
async fn has_volume(deployment: &Deployment, record: Option<&Record>, running: &Topology) -> Result<bool, Error> {
    if record.is_some_and(|record| running.nodes().any(|member| record.is_founded(&member.region.name))) {
        return Ok(true);
    }
    let addresses: Vec<String> = running.nodes().map(|member| member.node.address()).collect();
    Ok(deployment.admin(ANSWER_MAX)?.health_of_all(&addresses).await.iter().flatten().any(|node| node.volume.is_some()))
}

/// Checks all buckets of these volumes but the embedded ones that were never started.
async fn buckets(deployment: &Deployment, record: Option<&Record>, volumes: &[&VolumeSpec]) -> Vec<Finding> {
    let mut checks = vec![];
    for region in deployment.topology.regions().iter().filter(|region| volumes.iter().any(|volume| volume.uses(&region.name))) {
        if region.bucket.embedded.is_none() || deployment.dir.secret(&region.name).exists() {
            checks.push(async move {
                let mut findings =
                    bucket::examine(deployment, record, region, record.is_some_and(|record| record.is_marked(region))).await;
                let is_usable = findings.iter().all(|finding| !matches!(finding.severity, Severity::Failed | Severity::Danger));
                if let Some(volume) = volumes.iter().find(|volume| is_usable && volume.uses(&region.name)) {
                    findings.extend(bucket::examine_signatures(deployment, region, &volume.name).await);
                }
                findings
            });
        }
    }
    let mut findings = join_all(checks).await.concat();
    for witness in bucket::witnesses(volumes.iter().copied()) {
        findings.extend(bucket::examine_witness(deployment, witness).await);
    }
    findings
}

/// Asks a node to examine its machine, and returns its findings.
async fn ask(client: &AdminClient, member: NodeInRegion<'_>) -> Vec<SourcedFinding> {
    let (name, address) = (&member.node.name, member.node.address());
    let mut report = Report::about(format!("node {name}"));
    match client.call(&address, &AdminCall::Examine).await.and_then(TryInto::try_into) {
        Ok(findings) => report.findings = findings,
        Err(error) => {
            report.add("checks", Severity::Unknown, error, "run `farshore doctor` on its machine");
        }
    }
    for finding in report.findings.iter_mut().filter(|finding| finding.check == bucket::KEYS) {
        finding.severity = Severity::Warning;
        finding.mend = format!("give the host of {name} these credentials; without them it cannot sign the requests of clients");
    }
    report.findings.into_iter().map(|finding| SourcedFinding { from: name.clone(), finding }).collect()
}
