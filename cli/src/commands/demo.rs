//! `farshore demo`: shows replication at work, step by step in a world of its own. The exit code says whether all steps passed.

use crate::demo;
use crate::error::{CliError, Done, EXIT_DONE, EXIT_FAILED};
use crate::measure::Stop;
use crate::shutdown;

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Print the figures as JSON
    #[arg(long)]
    pub json: bool,
    /// Keep the demo's directory for a look at it; all processes are stopped either way
    #[arg(long)]
    pub keep: bool,
}

pub async fn run(args: Args) -> Done {
    let (interrupted, stop) = (shutdown::interrupted(), Stop::default());
    let working = tokio::task::spawn_blocking({
        let stop = stop.clone();
        move || demo::run(args.json, args.keep, stop)
    });
    tokio::pin!(working);
    let died = |error| CliError::failed(format!("the demonstration died: {error}"), "");
    tokio::select! {
        passed = &mut working => Ok(if passed.map_err(died)?? { EXIT_DONE } else { EXIT_FAILED }),
        interrupted = interrupted => {
            stop.ask();
            working.await.map_err(died)??;
            Err(interrupted)
        }
    }
}
