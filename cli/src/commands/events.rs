//! `farshore events`: what the console on this machine has recorded.

use super::audit::{FOLLOW_EVERY, LogArgs};
use super::console::silence;
use crate::error::{CliError, Done, EXIT_DONE, EXIT_FAILED};
use crate::output::{note, or_dash, print, print_json_line};
use clap::builder::PossibleValuesParser;
use farshore_console::events::{self, Event, KINDS};
use farshore_types::name::printable;
use farshore_types::rfc3339;

pub const HELP: &str = "\
The console records the events, so ask on the machine where it runs. The exit code is 1 if it has stopped, because events may then be \
missing. `farshore audit` shows who changed which file.";

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Only events of this kind
    #[arg(long, value_parser = PossibleValuesParser::new(KINDS))]
    kind: Option<String>,
    /// Only events of this region, and of the whole volume
    #[arg(long)]
    region: Option<String>,
    #[command(flatten)]
    log: LogArgs,
}

impl Args {
    fn wants(&self, event: &Event) -> bool {
        let is_of_region = event.region.is_empty() || self.region.as_ref().is_none_or(|region| event.region == *region);
        event.time_us >= self.log.since && is_of_region && self.kind.as_ref().is_none_or(|kind| event.kind == *kind)
    }
}

pub async fn run(args: Args) -> Done {
    let world = args.log.world.location().running()?;
    let directory = world.console_directory(args.log.volume.as_deref())?;
    let (mut last, mut was_silent) = (None, false);
    loop {
        let all = events::read(&directory).map_err(|error| {
            let mend = "ask where the console runs; the topology declares it with [console] listen = \"127.0.0.1:7400\"";
            CliError::failed(format!("no events in {}: {error}", directory.display()), mend)
        })?;
        // If the last printed event has left the file, so have all earlier ones.
        let printed = all.iter().rposition(|event| Some(event) == last.as_ref()).map_or(0, |at| at + 1);
        for event in all[printed..].iter().filter(|event| args.wants(event)) {
            if args.log.json {
                print_json_line(event);
            } else {
                let (time, level, region) = (rfc3339(event.time_us), event.level.word(), or_dash(&event.region));
                print(&format!("{time}  {level:<7}  {:<11}  {region}  {}\n", event.kind, printable(&event.text)));
            }
        }
        last = all.last().cloned();
        let silent = silence(&world);
        silent.iter().filter(|_| !was_silent).for_each(|what| note(what));
        was_silent = silent.is_some();
        if !args.log.follow {
            return Ok(if was_silent { EXIT_FAILED } else { EXIT_DONE });
        }
        // The console sends no notifications, so this command polls its file.
        tokio::time::sleep(FOLLOW_EVERY).await;
    }
}
