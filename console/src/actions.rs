//! The operator's actions on the page. Each action runs the command line, so it has the same checks and the same output.
//!
//! A handover runs only after its dry run has succeeded a short while ago.

use farshore_types::Locked;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::ffi::OsString;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncReadExt};

/// Jobs that are remembered, and those that may run at once.
const JOBS_MAX: usize = 32;
const RUNNING_MAX: usize = 8;
/// Most bytes of output that a job keeps. The rest is dropped.
const OUTPUT_MAX: usize = 256 << 10;
/// How long a dry run allows its handover.
const DRY_RUN_LIFE: Duration = Duration::from_secs(300);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Handover {
    Switchover,
    Failover,
    Failback,
}

/// The values are those of the command line's options.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(tag = "action", rename_all = "snake_case", deny_unknown_fields)]
pub enum Action {
    Pause { region: String, length: String, reason: String },
    Resume { region: String },
    Limit { region: String, bandwidth: String, length: String, reason: String },
    Retry { region: String },
    WriteOff { region: String, file: String, reason: String },
    Restart {},
    DryRun { verb: Handover, region: String },
    Switchover { region: String },
    Failover { region: String, at: String, dead: String },
    Failback { region: String },
}

impl Action {
    /// The words of the command. Each value is joined to its option, so that none can be taken for an option itself.
    fn words(&self, volume: &str) -> Vec<String> {
        let (verb, options): (&str, Vec<(&str, &String)>) = match self {
            Action::Pause { region, length, reason } => {
                ("replication pause", vec![("target", region), ("for", length), ("reason", reason)])
            }
            Action::Resume { region } => ("replication resume", vec![("target", region)]),
            Action::Limit { region, bandwidth, length, reason } => {
                ("replication limit", vec![("target", region), ("bandwidth", bandwidth), ("for", length), ("reason", reason)])
            }
            Action::Retry { region } => ("replication retry", vec![("target", region)]),
            Action::WriteOff { region, file, reason } => {
                ("replication write-off", vec![("target", region), ("file", file), ("reason", reason)])
            }
            Action::Restart {} => return ["node", "restart", "--all"].map(str::to_owned).into(),
            Action::DryRun { verb: Handover::Switchover, region } | Action::Switchover { region } => {
                ("switchover", vec![("to", region)])
            }
            Action::DryRun { verb: Handover::Failback, region } | Action::Failback { region } => {
                ("failback", vec![("to", region)])
            }
            Action::DryRun { verb: Handover::Failover, region } => ("failover", vec![("to", region)]),
            Action::Failover { region, at, dead } => ("failover", vec![("to", region), ("at", at), ("confirm-dead", dead)]),
        };
        let options = options.into_iter().map(|(option, value)| format!("--{option}={value}"));
        let dry_run = matches!(self, Action::DryRun { .. }).then(|| "--dry-run".to_owned());
        verb.split(' ').chain([volume]).map(str::to_owned).chain(options).chain(dry_run).collect()
    }

    /// The dry run that must come first.
    fn needs(&self) -> Option<Action> {
        let (verb, region) = match self {
            Action::Switchover { region } => (Handover::Switchover, region),
            Action::Failover { region, .. } => (Handover::Failover, region),
            Action::Failback { region } => (Handover::Failback, region),
            _ => return None,
        };
        Some(Action::DryRun { verb, region: region.clone() })
    }
}

/// A command that runs or has run.
#[derive(Clone, Debug, Serialize)]
pub struct JobView {
    pub id: u64,
    pub command: String,
    pub output: String,
    /// `null` while it runs; -1 if it did not start, or was killed.
    pub exit: Option<i32>,
}

struct Job {
    id: u64,
    action: Action,
    output: Vec<u8>,
    ended: Option<(i32, Instant)>,
}

pub(crate) struct Jobs {
    pub program: PathBuf,
    /// Arguments that are appended to every command, and name the world.
    pub arguments: Vec<OsString>,
    pub volume: String,
    jobs: Mutex<VecDeque<Job>>,
}

impl Jobs {
    pub fn new(program: PathBuf, arguments: Vec<OsString>, volume: String) -> Arc<Jobs> {
        Arc::new(Jobs { program, arguments, volume, jobs: Mutex::default() })
    }

    /// Returns the job's id, or why it was not begun.
    pub fn begin(self: &Arc<Self>, action: Action) -> Result<u64, &'static str> {
        let mut jobs = self.jobs.locked();
        if jobs.iter().filter(|job| job.ended.is_none()).count() >= RUNNING_MAX {
            return Err("too many actions are running; wait for one, or use the command line");
        }
        let id = jobs.back().map_or(1, |job| job.id + 1);
        if let Some(dry_run) = action.needs() {
            let allows =
                |job: &Job| job.action == dry_run && job.ended.is_some_and(|(exit, at)| exit == 0 && at.elapsed() < DRY_RUN_LIFE);
            let at =
                jobs.iter().position(allows).ok_or("a handover needs a dry run that has succeeded in the last five minutes")?;
            jobs.remove(at);
        }
        if let Some(oldest) = jobs.iter().position(|job| job.ended.is_some()).filter(|_| jobs.len() >= JOBS_MAX) {
            jobs.remove(oldest);
        }
        let words = action.words(&self.volume);
        tracing::info!(?words, "an operator runs a command");
        jobs.push_back(Job { id, action, output: vec![], ended: None });
        let jobs = self.clone();
        tokio::spawn(async move {
            let ended = jobs.run(id, words).await;
            jobs.change(id, |job| {
                job.output
                    .extend(ended.as_ref().err().map(|error| format!("cannot run it: {error}\n")).unwrap_or_default().bytes());
                job.ended = Some((ended.ok().and_then(|status| status.code()).unwrap_or(-1), Instant::now()));
            });
        });
        Ok(id)
    }

    async fn run(&self, id: u64, words: Vec<String>) -> std::io::Result<std::process::ExitStatus> {
        let mut command = tokio::process::Command::new(&self.program);
        // Pauses and write-offs name this user.
        command.args(words).args(&self.arguments).env("USER", "console");
        let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        tokio::join!(self.collect(id, child.stdout.take()), self.collect(id, child.stderr.take()));
        child.wait().await
    }

    async fn collect(&self, id: u64, pipe: Option<impl AsyncRead + Unpin>) {
        let (Some(mut pipe), mut bytes) = (pipe, [0; 4096]) else { return };
        while let Ok(length @ 1..) = pipe.read(&mut bytes).await {
            self.change(id, |job| job.output.extend(bytes[..length].iter().take(OUTPUT_MAX.saturating_sub(job.output.len()))));
        }
    }

    fn change(&self, id: u64, change: impl FnOnce(&mut Job)) {
        self.jobs.locked().iter_mut().find(|job| job.id == id).map(change);
    }

    pub fn view(&self, id: u64) -> Option<JobView> {
        self.jobs.locked().iter().find(|job| job.id == id).map(|job| JobView {
            id,
            command: format!("farshore {}", job.action.words(&self.volume).join(" ")),
            output: String::from_utf8_lossy(&job.output).into_owned(),
            exit: job.ended.map(|(exit, _)| exit),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn ended(jobs: &Arc<Jobs>, action: Action) -> Result<JobView, &'static str> {
        let id = jobs.begin(action)?;
        let ended = async {
            loop {
                match jobs.view(id).filter(|job| job.exit.is_some()) {
                    Some(job) => return job,
                    None => tokio::time::sleep(Duration::from_millis(5)).await,
                }
            }
        };
        Ok(tokio::time::timeout(Duration::from_secs(60), ended).await.expect("the job ends"))
    }

    #[tokio::test]
    async fn a_handover_needs_its_own_dry_run_and_no_value_becomes_an_option() {
        let jobs = Jobs::new("echo".into(), vec!["--dir=d".into()], "v".into());
        let failover = || Action::Failover { region: "eu".into(), at: "data".into(), dead: "--force".into() };
        for (verb, region) in [(Handover::Switchover, "eu"), (Handover::Failover, "ap"), (Handover::Failover, "eu")] {
            assert!(ended(&jobs, failover()).await.is_err());
            ended(&jobs, Action::DryRun { verb, region: region.into() }).await.unwrap();
        }
        assert_eq!(
            ended(&jobs, failover()).await.unwrap().output,
            "failover v --to=eu --at=data --confirm-dead=--force --dir=d\n"
        );
        assert!(ended(&jobs, failover()).await.is_err(), "a dry run allows one");
        let failing = Jobs::new("false".into(), vec![], "v".into());
        ended(&failing, failover().needs().unwrap()).await.unwrap();
        assert!(ended(&failing, failover()).await.is_err());
    }
}
