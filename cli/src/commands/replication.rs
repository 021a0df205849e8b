//! `farshore replication status|pause|resume`.

use super::regions;
use crate::error::{CliError, Done, EXIT_DONE, EXIT_FAILED};
use crate::output::{print, print_json};
use crate::render;
use crate::topology_file::WorldArgs;
use farshore_console::observe::{Observer, RegionReplication};
use farshore_types::topology::{nearest, units};
use farshore_wire::admin::AdminCall;
use serde::Serialize;
use std::time::Duration;

/// Owed blocks listed for each region.
const LIMIT: u32 = 20;
/// How long a pause lasts unless said otherwise: a pause that nobody ends is worse than one that ends too early.
const PAUSE: Duration = Duration::from_secs(3600);
const KNOWN: [&str; 5] = ["status", "pause", "resume", "enable", "disable"];
const LATER: [&str; 4] = ["limit", "retry", "write-off", "policy"];

#[derive(Debug, clap::Subcommand)]
pub enum Action {
    /// Show which blocks each region still lacks, and when it will have them
    Status {
        /// List at most this many missing blocks for each region
        #[arg(long, default_value_t = LIMIT)]
        limit: u32,
        #[command(flatten)]
        args: Args,
    },
    /// Stop copying for a while
    Pause {
        /// How long the pause lasts, such as 30m; then copying resumes by itself [default: 1h]
        #[arg(long = "for", value_name = "DURATION")]
        length: Option<String>,
        /// The reason for the pause, kept with it
        #[arg(long)]
        reason: Option<String>,
        #[command(flatten)]
        args: Args,
    },
    /// End a pause
    Resume(Args),
    /// Add a region that has only a bucket, which gets a copy of all data
    #[command(after_help = regions::HELP)]
    Enable(regions::Enable),
    /// Remove a region that has only a bucket; its objects stay
    #[command(after_help = regions::HELP)]
    Disable(regions::Disable),
    #[command(external_subcommand)]
    Other(Vec<String>),
}

#[derive(Debug, clap::Args)]
pub struct Args {
    /// The volume [default: the topology's only one]
    pub volume: Option<String>,
    /// Only this region
    #[arg(long, value_name = "REGION")]
    pub target: Option<String>,
    #[command(flatten)]
    pub world: WorldArgs,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
    #[arg(long, hide = true)]
    pub bandwidth: Option<String>,
}

#[derive(Serialize)]
struct Change {
    region: String,
    done: bool,
    error: Option<String>,
}

pub async fn run(action: Action) -> Done {
    match action {
        Action::Status { limit, args } => status(&args, &args.observer()?, limit).await,
        Action::Pause { length, reason, args } => change(&args, &args.observer()?, "paused", pause(length, reason)?).await,
        Action::Resume(args) => {
            change(&args, &args.observer()?, "resumed", |region| AdminCall::ReplicationResume { region }).await
        }
        Action::Enable(args) => regions::enable(args).await,
        Action::Disable(args) => regions::disable(args).await,
        Action::Other(words) if LATER.contains(&words[0].as_str()) => {
            Err(CliError::not_yet(&format!("replication {}", words[0])))
        }
        Action::Other(words) => {
            let mend = nearest(&words[0], KNOWN)
                .map_or(format!("write one of {}", KNOWN.join(", ")), |near| format!("did you mean {near:?}?"));
            Err(CliError::usage(format!("`replication` has no action {:?}", words[0]), mend))
        }
    }
}

impl Args {
    fn observer(&self) -> Result<Observer, CliError> {
        if self.bandwidth.is_some() {
            return Err(CliError::not_yet("replication --bandwidth"));
        }
        let world = self.world.running()?;
        if let Some(target) = &self.target {
            world.region(target)?;
        }
        world.observer(self.volume.as_deref())
    }
}

async fn status(args: &Args, observer: &Observer, limit: u32) -> Done {
    let mut status = observer.replication(limit).await;
    status.regions.retain(|region| args.target.as_deref().is_none_or(|target| region.region() == target));
    if args.json {
        print_json(&status);
    } else {
        print(&render::replication(&status));
    }
    let silent = status.regions.iter().any(|region| matches!(region, RegionReplication::Unknown { .. }));
    Ok(if silent { EXIT_FAILED } else { EXIT_DONE })
}

/// The call that pauses the copying into the bucket of a region.
fn pause(length: Option<String>, reason: Option<String>) -> Result<impl Fn(Option<String>) -> AdminCall, CliError> {
    let length = match length.as_deref() {
        None => PAUSE,
        Some(text) => units::parse_duration(text).filter(|length| length.as_secs() > 0).ok_or_else(|| {
            CliError::usage(format!("--for: {text:?} is not a duration of a second or more"), "write for example 30m")
        })?,
    };
    let by = std::env::var("USER").unwrap_or_else(|_| "operator".to_owned());
    let reason = reason.unwrap_or_default();
    let seconds = Some(length.as_secs());
    Ok(move |region| AdminCall::ReplicationPause { seconds, reason: reason.clone(), by: by.clone(), region })
}

/// Makes the call for each bucket that is meant. `done` says what it does.
async fn change(args: &Args, observer: &Observer, done: &str, call: impl Fn(Option<String>) -> AdminCall) -> Done {
    let mut changes = Vec::new();
    for region in observer.topology().regions() {
        if args.target.as_deref().is_none_or(|target| region.name == target) {
            let error = observer.ask_keeper(region, &call).await.err().map(|error| error.to_string());
            changes.push(Change { region: region.name.clone(), done: error.is_none(), error });
        }
    }
    if args.json {
        print_json(&changes);
    } else {
        for Change { region, error, .. } in &changes {
            let outcome = error.as_ref().map_or_else(|| done.to_owned(), |error| format!("not {done}: {error}"));
            print(&format!("{region}  {outcome}\n"));
        }
    }
    Ok(if changes.iter().all(|change| change.done) { EXIT_DONE } else { EXIT_FAILED })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake_nodes;
    use crate::topology_file::{DATA_REGION, DEFAULT_TOPOLOGY};
    use clap::Parser;
    use farshore_types::topology::Topology;

    #[derive(clap::Parser)]
    struct Line {
        #[command(flatten)]
        args: Args,
    }

    #[tokio::test]
    async fn the_present_primary_steers_copies_to_a_region_that_has_only_a_bucket() {
        let declared = Topology::parse(&format!("{DEFAULT_TOPOLOGY}{DATA_REGION}"), "t").unwrap();
        let (topology, calls) = fake_nodes::start(&declared, |_| (2, "eu-west")).await;
        let observer =
            Observer::new(farshore_wire::tls::Identity::sample(farshore_wire::tls::Holder::Operator), topology, "demo");
        let args = Line::parse_from(["pause", "--target", "gcp-us"]).args;
        assert_eq!(change(&args, &observer, "paused", pause(None, None).unwrap()).await.unwrap(), EXIT_DONE);
        let args = Line::parse_from(["resume"]).args;
        assert_eq!(
            change(&args, &observer, "resumed", |region| AdminCall::ReplicationResume { region }).await.unwrap(),
            EXIT_DONE
        );
        let calls = calls.lock().unwrap().clone();
        let named: Vec<_> = calls
            .iter()
            .map(|(asked, call)| match call {
                AdminCall::ReplicationPause { region, .. } | AdminCall::ReplicationResume { region } => {
                    (asked.as_str(), region.as_deref())
                }
                other => panic!("{other:?}"),
            })
            .collect();
        assert_eq!(named, [("eu-west", Some("gcp-us")), ("us-east", None), ("eu-west", None), ("eu-west", Some("gcp-us"))]);
    }
}
