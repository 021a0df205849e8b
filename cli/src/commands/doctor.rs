//! `farshore doctor`: checks what a world depends on, from this machine and from that of each node.
//!
//! A node runs this command as a process of its own, with the topology and the keys of its machine. So no caller can make it send keys
//! to another address, and the node itself never talks to a region's bucket.

use crate::deployment_args::DeploymentArgs;
use crate::error::{Done, EXIT_DONE, EXIT_FAILED};
use crate::output::{Table, print, print_json};
use farshore_control::Deployment;
use farshore_control::deployment::record::Record;
use farshore_control::doctor::{Report, bucket, machine, volume};
use farshore_primary::admin::Examiner;
use farshore_types::name::printable;
use farshore_types::topology::{NodeInRegion, RegionSpec};
use farshore_wire::admin::{AdminAnswer, AdminCall};
use farshore_wire::admin_client::{AdminClient, unexpected};
use farshore_wire::doctor::{Finding, Severity};
use futures::future::join_all;
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// How long a node may take to report its clock, and to run all checks.
const ANSWER_MAX: Duration = Duration::from_secs(5);
const EXAMINATION_MAX: Duration = Duration::from_secs(120);

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Show only the checks of this region's bucket
    #[arg(long, value_name = "REGION")]
    pub bucket: Option<String>,
    #[command(flatten)]
    pub world: DeploymentArgs,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
    /// Make the checks of this node's machine alone, and print them for the node
    #[arg(long, hide = true)]
    pub for_node: Option<String>,
}

pub const HELP: &str = "\
Works before `up` and `apply` too: what does not run yet is checked from this machine alone. For a region without nodes, run it on a machine \
there. Exit code 1: something does not work, or would lose data.";

/// A finding, and from where it was made: `here`, or a node's name.
#[derive(Debug, Serialize)]
struct SourcedFinding {
    from: String,
    #[serde(flatten)]
    finding: Finding,
}

pub async fn run(args: Args) -> Done {
    let world = args.world.location().declared()?;
    let only = args.bucket.as_deref().map(|name| world.region(name)).transpose()?.map(|region| format!("bucket {}", region.name));
    let record = Record::load(&world.dir)?;
    let running = match &record {
        Some(record) if !record.has_hosts() => Some(record.running(&world.dir)?),
        _ => farshore_control::deployment::hosts::has_hosts(&world)?.then(|| world.topology.clone()),
    };
    let nodes: Vec<NodeInRegion<'_>> = running.iter().flat_map(|running| running.nodes()).collect();
    // A world that does not run yet has no certificates.
    let client = |deadline| (!nodes.is_empty()).then(|| world.admin(deadline)).transpose();
    let quick = client(ANSWER_MAX)?;
    let reached = join_all(quick.iter().flat_map(|client| nodes.iter().map(|member| machine::node(client, member.node)))).await;
    let directory = args.for_node.as_ref().map_or_else(|| world.dir.root().to_owned(), |node| world.dir.node(node));
    let mut here = [buckets(&world, record.as_ref()).await, reached.concat(), machine::disk(&directory)].concat();
    if args.for_node.is_some() {
        print_json(&here);
        return Ok(EXIT_DONE);
    }
    if let Some(running) = running.as_ref().filter(|_| only.is_none())
        && has_volume(quick.as_ref(), record.as_ref(), &nodes).await
    {
        here.extend(volume::examine(&world, running).await?);
    }
    let mut all_findings: Vec<SourcedFinding> =
        here.into_iter().map(|finding| SourcedFinding { from: "here".to_owned(), finding }).collect();
    let answering =
        nodes.iter().zip(&reached).filter(|(_, found)| found.iter().all(|finding| finding.severity < Severity::Failed));
    if let Some(client) = client(EXAMINATION_MAX)? {
        all_findings.extend(join_all(answering.map(|(member, _)| ask(&client, *member))).await.into_iter().flatten());
    }
    all_findings.retain(|one| only.as_ref().is_none_or(|only| one.finding.subject == *only));
    let passed = all_findings.iter().all(|one| one.finding.severity < Severity::Failed);
    if args.json {
        print_json(&serde_json::json!({ "passed": passed, "findings": all_findings }));
    } else {
        print(&text(&all_findings));
    }
    Ok(if passed { EXIT_DONE } else { EXIT_FAILED })
}

/// Whether the world was founded. Before that, its nodes have no leader and need none.
async fn has_volume(client: Option<&AdminClient>, record: Option<&Record>, nodes: &[NodeInRegion<'_>]) -> bool {
    if record.is_some_and(|record| nodes.iter().any(|member| record.is_founded(&member.region.name))) {
        return true;
    }
    let Some(client) = client else { return false };
    let addresses: Vec<String> = nodes.iter().map(|member| member.node.address()).collect();
    client.health_of_all(&addresses).await.iter().flatten().any(|node| node.volume.is_some())
}

/// Checks all buckets but the embedded ones that were never started.
async fn buckets(world: &Deployment, record: Option<&Record>) -> Vec<Finding> {
    let exists = |region: &&RegionSpec| region.bucket.embedded.is_none() || world.dir.secret(&region.name).exists();
    let examine = |region| bucket::examine(world, record, region, record.is_some_and(|record| record.is_marked(region)));
    let mut findings = join_all(world.topology.regions().iter().filter(exists).map(examine)).await.concat();
    if let Some(witness) = world.topology.witness() {
        findings.extend(bucket::examine_witness(world, &witness.bucket).await);
    }
    findings
}

/// Asks a node to examine its machine, and returns its findings.
async fn ask(client: &AdminClient, member: NodeInRegion<'_>) -> Vec<SourcedFinding> {
    let (name, address) = (&member.node.name, member.node.address());
    let mut report = Report::about(format!("node {name}"));
    match client.call(&address, &AdminCall::Examine).await {
        Ok(AdminAnswer::Examined { findings }) => report.findings = findings,
        other => {
            let error = other.map_or_else(|error| error, |answer| unexpected(&address, &answer));
            report.add("checks", Severity::Unknown, error, "run `farshore doctor` on its machine");
        }
    }
    for finding in report.findings.iter_mut().filter(|finding| finding.check == bucket::KEYS) {
        finding.severity = Severity::Unknown;
        finding.mend =
            format!("a node needs no keys; run `farshore doctor` on a machine in {} that has them", member.region.name);
    }
    report.findings.into_iter().map(|finding| SourcedFinding { from: name.clone(), finding }).collect()
}

/// Returns the function by which a node runs the checks, one run at a time.
pub fn examiner(world: &Deployment, node: &str) -> Examiner {
    // This path still leads to the running program after an upgrade has replaced its file.
    let mut command = tokio::process::Command::new("/proc/self/exe");
    command.args(["doctor", "--for-node", node, "--dir"]).arg(world.dir.root()).kill_on_drop(true);
    if world.topology.origin.is_file() {
        command.arg("--topology").arg(&world.topology.origin);
    }
    let command = Arc::new(tokio::sync::Mutex::new(command));
    Arc::new(move || {
        let command = command.clone();
        Box::pin(async move {
            let output = command.lock().await.output().await.map_err(|error| format!("cannot start the checks: {error}"))?;
            serde_json::from_slice(&output.stdout).map_err(|_| String::from_utf8_lossy(&output.stderr).trim().to_owned())
        })
    })
}

/// Renders a line for each subject, then each problem with its fix, worst first. A finding from several machines appears once.
fn text(all_findings: &[SourcedFinding]) -> String {
    let word = |severity| match severity {
        Severity::Ok => "ok",
        Severity::Unknown => "unknown",
        Severity::Warning => "warning",
        Severity::Failed => "FAILED",
        Severity::Danger => "DANGER",
    };
    let (mut subjects, mut problems) = (BTreeMap::<_, Vec<&SourcedFinding>>::new(), BTreeMap::<_, Vec<&SourcedFinding>>::new());
    for one @ SourcedFinding { finding, .. } in all_findings {
        subjects.entry(&finding.subject).or_default().push(one);
        if finding.severity > Severity::Ok {
            let kind = (std::cmp::Reverse(finding.severity), &finding.subject, &finding.check, &finding.mend);
            problems.entry(kind).or_default().push(one);
        }
    }
    let from = |all: &[&SourcedFinding]| distinct(all.iter().map(|one| one.from.clone()));
    let mut table = Table::new(&["STATE", "SUBJECT", "FROM", "CHECKS"]);
    for (subject, all) in subjects {
        let worst = all.iter().map(|one| one.finding.severity).max().unwrap_or(Severity::Unknown);
        let check = |SourcedFinding { finding, .. }: &&SourcedFinding| match finding.check.as_str() {
            "space" | "flush" => format!("{} ({})", finding.check, finding.found),
            check => check.to_owned(),
        };
        table.row(vec![word(worst).to_owned(), subject.clone(), from(&all), distinct(all.iter().map(check))]);
    }
    let mut text = table.render();
    for ((severity, subject, check, mend), all) in problems {
        text += &format!("\n{}  {subject}, {check}, from {}\n", word(severity.0), from(&all));
        for one in all.iter().filter(|one| one.from == all[0].from) {
            text += &format!("  {}\n", printable(&one.finding.found));
        }
        text += &format!("  mend: {mend}\n");
    }
    text
}

/// Each word once, in the order of their first appearance.
fn distinct(words: impl Iterator<Item = String>) -> String {
    let mut listed = std::collections::BTreeSet::new();
    words.filter(|word| listed.insert(word.clone())).collect::<Vec<_>>().join(", ")
}
