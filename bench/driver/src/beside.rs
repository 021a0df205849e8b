//! Measures what a command costs writers: callers in a closed loop create files, without FUSE, for as long as the command runs.

use crate::error::BenchError;
use crate::times::{LoadFigures, Times};
use crate::world::{WorldArgs, directories, make};
use farshore_client::Volume;
use farshore_types::{Ino, NewNode};
use serde::Serialize;
use std::ffi::OsString;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    world: WorldArgs,
    /// Concurrent callers, each with one create at a time
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..))]
    callers: u16,
    /// The command and its arguments; what it prints to stdout is dropped
    #[arg(last = true, required = true)]
    command: Vec<OsString>,
}

#[derive(Debug, Serialize)]
pub struct Figures {
    #[serde(flatten)]
    load: LoadFigures,
    /// The longest create.
    max_ms: Option<f64>,
}

pub async fn run(args: Args) -> Result<Figures, BenchError> {
    let Args { world, callers, command } = args;
    let world = world.open().await?;
    let volume = world.connect().await?;
    let parents = directories(&volume, usize::from(callers)).await?;
    let (begun, has_ended) = (Instant::now(), AtomicBool::new(false));
    let running = async {
        let ended = tokio::task::spawn_blocking(move || execute(&command)).await;
        has_ended.store(true, Ordering::Relaxed);
        ended
    };
    let writing = futures::future::try_join_all(parents.iter().map(|parent| create_until(&volume, *parent, &has_ended)));
    let (ended, written) = futures::future::join(running, writing).await;
    let ran = begun.elapsed();
    volume.session().shutdown().await;
    ended
        .map_err(|error| BenchError::new("wait for the command", error))?
        .map_err(|why| BenchError::new("run the command", why))?;
    let mut all = Times::default();
    for times in written? {
        all.extend(times);
    }
    let max_ms = all.quantile_ms(1.0);
    Ok(Figures { load: all.load(usize::from(callers), ran), max_ms })
}

/// Runs a command to its end. One that fails has measured nothing.
fn execute(command: &[OsString]) -> Result<(), String> {
    let (program, arguments) = command.split_first().ok_or_else(|| "none is named; write it after `--`".to_owned())?;
    match Command::new(program).args(arguments).stdout(Stdio::null()).status() {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(format!("{program:?} ended with {status}")),
        Err(error) => Err(format!("{program:?}: {error}")),
    }
}

async fn create_until(volume: &Volume, parent: Ino, has_ended: &AtomicBool) -> Result<Times, BenchError> {
    let mut times = Times::default();
    while !has_ended.load(Ordering::Relaxed) {
        let asked = Instant::now();
        make(volume, parent, format!("file-{}", times.count()), NewNode::File).await?;
        times.add(asked.elapsed());
    }
    Ok(times)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_that_fails_or_is_not_there_is_an_error() {
        assert_eq!(execute(&["true".into()]), Ok(()));
        assert!(execute(&["false".into()]).is_err());
        assert!(execute(&["./no-such-program".into()]).is_err());
        assert!(execute(&[]).is_err());
    }
}
