//! `farshore replication status|pause|resume|limit|retry|write-off`.

use super::regions;
use crate::deployment_args::DeploymentArgs;
use crate::error::{CliError, Done, EXIT_DONE, EXIT_FAILED};
use crate::output::{note, print, print_json};
use crate::place::Place;
use crate::{render, terminal};
use farshore_control::internal::observe::{Observer, RegionReplication};
use farshore_control::replication::{self, Steering};
use farshore_types::topology::{RegionSpec, nearest};
use farshore_wire::admin::AdminCall;
use farshore_wire::view::OwedBlock;
use serde_json::json;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;

/// Owed blocks listed for each region.
const LIMIT: u32 = 20;
const KNOWN: [&str; 8] = ["status", "pause", "resume", "limit", "retry", "write-off", "enable", "disable"];
const WRITE_OFF_HELP: &str = "\
Only blocks whose copy has failed, or that are damaged, are written off. `recoverable` then no longer waits for them. They stay in \
`farshore info`, and in the dry run and the manifest of a failover to that region.";

#[derive(Debug, clap::Subcommand)]
pub enum Action {
    /// Show which blocks each region still lacks, and when it will have them
    Status {
        /// List at most this many missing blocks for each region
        #[arg(long, default_value_t = LIMIT)]
        limit: u32,
        /// List only the blocks that fail to copy or are damaged
        #[arg(long)]
        failing: bool,
        #[command(flatten)]
        unused: UnusedTerms,
        #[command(flatten)]
        args: Args,
    },
    /// Stop copying for a while
    Pause {
        #[command(flatten)]
        terms: Terms,
        #[arg(long, hide = true)]
        limit: Option<u32>,
        #[command(flatten)]
        args: Args,
    },
    /// End a pause
    Resume {
        #[arg(long, hide = true)]
        limit: Option<u32>,
        #[command(flatten)]
        unused: UnusedTerms,
        #[command(flatten)]
        args: Args,
    },
    /// Bound what all workers together copy into a bucket, for a while
    Limit {
        /// Such as 100MiB/s or 1Gbit/s; `none` ends the limit
        #[arg(long, value_name = "RATE")]
        bandwidth: String,
        #[command(flatten)]
        terms: Terms,
        #[command(flatten)]
        args: Args,
    },
    /// Try the blocks whose copy has failed again now
    Retry {
        /// Only those that have failed for this reason, as `status --failing` shows it
        #[arg(long)]
        reason: Option<String>,
        #[command(flatten)]
        args: Args,
    },
    /// Declare the failing blocks of a file lost for a region
    #[command(after_help = WRITE_OFF_HELP)]
    WriteOff {
        /// The file's path in the volume. It can also stand in place of VOLUME, as VOLUME:/PATH or as a path in a mount
        #[arg(long, value_name = "/PATH", requires = "target")]
        file: Option<OsString>,
        /// Why; it is kept with the blocks
        #[arg(long, required_unless_present = "undo")]
        reason: Option<String>,
        /// Let the region owe them again
        #[arg(long)]
        undo: bool,
        #[command(flatten)]
        args: Args,
    },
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
    /// The volume [default: the topology's first one]
    pub volume: Option<String>,
    /// Only this region
    #[arg(long, value_name = "REGION")]
    pub target: Option<String>,
    #[command(flatten)]
    pub world: DeploymentArgs,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

#[derive(Debug, Default, clap::Args)]
pub struct Terms {
    /// How long it lasts, such as 30m; then it expires [default: 1h]
    #[arg(long = "for", value_name = "DURATION")]
    length: Option<String>,
    /// Why; it is shown with it
    #[arg(long)]
    reason: Option<String>,
}

// `status`, `pause` and `resume` all take `--for`, `--reason` and `--limit`, so scripts may pass one set of options to all.
#[derive(Debug, clap::Args)]
pub struct UnusedTerms {
    #[arg(long = "for", hide = true)]
    length: Option<String>,
    #[arg(long, hide = true)]
    reason: Option<String>,
}

impl Action {
    /// The options that were given although they have no effect on this action.
    fn unused_options(&self) -> Vec<&'static str> {
        let (limit, terms) = match self {
            Action::Status { unused, .. } => (None, Some(unused)),
            Action::Pause { limit, .. } => (*limit, None),
            Action::Resume { limit, unused, .. } => (*limit, Some(unused)),
            _ => (None, None),
        };
        let (length, reason) = terms.map_or((false, false), |terms| (terms.length.is_some(), terms.reason.is_some()));
        let given = [("--limit", limit.is_some()), ("--for", length), ("--reason", reason)];
        given.into_iter().filter_map(|(option, is_given)| is_given.then_some(option)).collect()
    }
}

/// Moves the action to the front of the words that follow `replication`, so that options may stand before it. `verb` is clap's
/// definition of `replication`, which says what options take a value.
pub fn put_action_first(verb: &clap::Command, words: &mut [OsString]) {
    let options = || verb.get_subcommands().flat_map(clap::Command::get_arguments);
    let takes_value = |name: &str| {
        let is_named = |option: &&clap::Arg| option.get_long_and_visible_aliases().is_some_and(|names| names.contains(&name));
        options().filter(is_named).any(|option| option.get_action().takes_values())
    };
    let mut at = 0;
    while let Some(word) = words.get(at).map(|word| word.to_string_lossy()) {
        if !word.starts_with('-') {
            words[..=at].rotate_right(1);
            return;
        }
        at += if word.strip_prefix("--").is_some_and(takes_value) { 2 } else { 1 };
    }
}

pub async fn run(action: Action) -> Done {
    for option in action.unused_options() {
        note(&format!("warning: {option} has no effect on this action"));
    }
    match action {
        Action::Status { limit, failing: false, args, .. } => status(&args, &args.observer().await?, limit).await,
        Action::Status { limit, failing: true, args, .. } => failing(&args, &args.observer().await?, limit).await,
        Action::Pause { terms, args, .. } => steer(&args, Steering::Pause(terms.read()?)).await,
        Action::Limit { bandwidth, terms, args } => {
            steer(&args, Steering::limit(&terminal::context(false), &bandwidth, terms.read()?)?).await
        }
        Action::Retry { reason, args } => steer(&args, Steering::Retry { reason }).await,
        Action::WriteOff { file, reason, undo, args } => {
            let Place { volume, path, world, .. } = Place::of(args.volume, ("--file", file), args.world).await?;
            let missing = || CliError::usage("a write-off is about one file in one region", "write VOLUME:/PATH --target REGION");
            let (file, args) = (path.filter(|_| args.target.is_some()).ok_or_else(missing)?, Args { volume, world, ..args });
            steer(&args, Steering::WriteOff { path: file.into_vec(), undo, reason: reason.unwrap_or_default(), by: user() }).await
        }
        Action::Resume { args, .. } => steer(&args, Steering::Resume).await,
        Action::Enable(args) => regions::enable(args).await,
        Action::Disable(args) => regions::disable(args).await,
        Action::Other(words) => {
            let mend = nearest(&words[0], KNOWN)
                .map_or(format!("write one of {}", KNOWN.join(", ")), |near| format!("did you mean {near:?}?"));
            Err(CliError::usage(format!("`replication` has no action {:?}", words[0]), mend))
        }
    }
}

impl Args {
    async fn observer(&self) -> Result<Observer, CliError> {
        let world = self.world.location().with_volume(self.volume.as_deref()).await?.for_volume(self.volume.as_deref())?;
        if let Some(target) = &self.target {
            world.region(target)?;
        }
        Ok(world.observer(self.volume.as_deref())?)
    }

    fn targets<'a>(&self, observer: &'a Observer) -> impl Iterator<Item = &'a RegionSpec> {
        observer.topology().regions().iter().filter(|region| self.target.as_ref().is_none_or(|target| region.name == *target))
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

async fn failing(args: &Args, observer: &Observer, limit: u32) -> Done {
    let (mut all, mut exit) = (BTreeMap::new(), EXIT_DONE);
    for region in args.targets(observer) {
        match observer
            .ask_keepers(region, |region| AdminCall::ReplicationFailing { limit, region })
            .await
            .and_then(<(Vec<OwedBlock>, bool)>::try_from)
        {
            Ok((blocks, more)) if args.json => drop(all.insert(&region.name, json!({ "blocks": blocks, "more": more }))),
            Ok((blocks, false)) if blocks.is_empty() => print(&format!("{}  no block fails\n", region.name)),
            Ok((blocks, more)) => print(&render::blocks("FAILING", &region.name, &blocks, more)),
            Err(error) => {
                note(&format!("{} is not heard: {error}", region.name));
                exit = EXIT_FAILED;
            }
        }
    }
    if args.json {
        print_json(&all);
    }
    Ok(exit)
}

impl Terms {
    fn read(self) -> Result<replication::Terms, CliError> {
        Ok(replication::Terms::parse(self.length.as_deref(), self.reason.unwrap_or_default(), user())?)
    }
}

fn user() -> String {
    std::env::var("USER").unwrap_or_else(|_| "operator".to_owned())
}

async fn steer(args: &Args, steering: Steering) -> Done {
    let outcomes = args
        .world
        .location()
        .with_volume(args.volume.as_deref())
        .await?
        .steer(args.volume.as_deref(), args.target.as_deref(), &steering)
        .await?;
    if args.json {
        print_json(&outcomes);
    } else {
        outcomes.iter().for_each(|outcome| print(&format!("{outcome}\n")));
    }
    Ok(if outcomes.iter().all(|outcome| outcome.done) { EXIT_DONE } else { EXIT_FAILED })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(line: &str) -> Action {
        let words = ["farshore", "replication"].into_iter().chain(line.split(' ')).map(OsString::from);
        let command = crate::args::parse_from(words.collect()).unwrap();
        let crate::args::Command::Replication(action) = command else { panic!("{line}") };
        action
    }

    #[test]
    fn options_mean_the_same_before_the_action_and_after_it() {
        for (before, after) in [
            ("--json status", "status --json"),
            ("--dir status --limit 3 status demo", "status demo --dir status --limit 3"),
            (
                "--for=5m --reason resume --target eu-west pause demo --json",
                "pause demo --for 5m --reason resume --target eu-west --json",
            ),
            ("--topology t --json resume", "resume --json --topology t"),
            ("--bandwidth 1MiB/s limit", "limit --bandwidth 1MiB/s"),
        ] {
            assert_eq!(format!("{:?}", parsed(before)), format!("{:?}", parsed(after)));
        }
        for wrong in ["--json", "--target", "--target status", "--nonsense status", "--failing pause"] {
            let words = ["farshore", "replication"].into_iter().chain(wrong.split(' ')).map(OsString::from);
            assert_eq!(crate::args::parse_from(words.collect()).err().map(|error| error.exit_code()), Some(2), "{wrong}");
        }
    }

    #[test]
    fn the_first_three_actions_take_each_other_s_options_and_name_those_without_effect() {
        let unused = |action: &str| parsed(&format!("--limit 1 --for 1m --reason r {action}")).unused_options();
        assert_eq!(unused("status"), ["--for", "--reason"]);
        assert_eq!(unused("pause"), ["--limit"]);
        assert_eq!(unused("resume"), ["--limit", "--for", "--reason"]);
        assert!(parsed("resume").unused_options().is_empty());
    }
}
