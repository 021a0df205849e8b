//! `farshore doctor`: checks what a deployment depends on, from this machine and from that of each node.
//!
//! A node runs this command as a process of its own, with the topology and the credentials of its machine. So no caller can make it
//! send credentials to another address.

use crate::deployment_args::DeploymentArgs;
use crate::error::{CliError, Done, EXIT_DONE, EXIT_FAILED};
use crate::output::{Table, print, print_json};
use crate::terminal;
use farshore_control::Deployment;
use farshore_control::doctor::{Diagnosis, DoctorOptions, SourcedFinding, check_conformance};
use farshore_control::internal::credentials::Source;
use farshore_objects::{BucketUrl, as_url};
use farshore_primary::admin::Examiner;
use farshore_types::name::printable;
use farshore_wire::doctor::Severity;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Show only the checks of this region's bucket. With a URL, run the conformance suite on that bucket instead, which needs no deployment
    #[arg(long, value_name = "REGION|URL")]
    pub bucket: Option<String>,
    /// The credentials for that URL: a file, env=PREFIX or `chain` [default: chain]
    #[arg(long, value_name = "FILE", requires = "bucket")]
    pub credentials: Option<PathBuf>,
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

pub async fn run(args: Args) -> Done {
    if let Some(url) = args.bucket.as_deref().filter(|bucket| bucket.contains(':')) {
        let url =
            BucketUrl::parse(&as_url(url)).map_err(|error| CliError::usage(format!("--bucket: {}", error.rule), error.fix))?;
        let credentials = args.credentials.as_deref().map_or(Source::Chain(None), Source::parse).read()?;
        return show(&check_conformance(&terminal::context(args.json), &url, credentials).await?, args.json);
    }
    if args.credentials.is_some() {
        return Err(CliError::usage("--credentials is for a URL, and a region has those of the topology", "leave it out"));
    }
    let deployment = args.world.location().declared()?;
    if let Some(node) = &args.for_node {
        print_json(&deployment.examine_machine(node).await?);
        return Ok(EXIT_DONE);
    }
    show(&deployment.doctor(&DoctorOptions { bucket: args.bucket }).await?, args.json)
}

fn show(diagnosis: &Diagnosis, json: bool) -> Done {
    if json {
        print_json(diagnosis);
    } else {
        print(&text(&diagnosis.findings));
    }
    Ok(if diagnosis.passed { EXIT_DONE } else { EXIT_FAILED })
}

/// Returns the function by which a node runs the checks, one run at a time. Unlike the library's own, it reads the
/// topology anew for each run, and so checks a bucket that is not applied yet.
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
            "space" | "flush" | "signatures" => format!("{} ({})", finding.check, finding.found),
            check => check.to_owned(),
        };
        table.row(vec![word(worst).to_owned(), subject.clone(), from(&all), distinct(all.iter().map(check))]);
    }
    let mut text = table.render();
    for ((severity, subject, check, fix), all) in problems {
        text += &format!("\n{}  {subject}, {check}, from {}\n", word(severity.0), from(&all));
        for one in all.iter().filter(|one| one.from == all[0].from) {
            text += &format!("  {}\n", printable(&one.finding.found));
        }
        text += &format!("  fix: {fix}\n");
    }
    text
}

/// Each word once, in the order of their first appearance.
fn distinct(words: impl Iterator<Item = String>) -> String {
    let mut listed = std::collections::BTreeSet::new();
    words.filter(|word| listed.insert(word.clone())).collect::<Vec<_>>().join(", ")
}
