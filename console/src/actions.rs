//! The operator's actions on the page. Each action runs the command line, so it has the same checks and the same output.
//!
//! A handover, and a change of the regions, runs only after its dry run has succeeded a short while ago.

use farshore_types::{BucketUrl, Locked};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::sync::Notify;

/// Jobs that are remembered, and those that may run at once.
const JOBS_MAX: usize = 32;
const RUNNING_MAX: usize = 8;
/// Most bytes of output that a job keeps. The rest is dropped.
const OUTPUT_MAX: usize = 256 << 10;
/// How long a dry run allows its action.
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
    Pause {
        region: String,
        length: String,
        reason: String,
    },
    Resume {
        region: String,
    },
    Limit {
        region: String,
        bandwidth: String,
        length: String,
        reason: String,
    },
    Retry {
        region: String,
    },
    WriteOff {
        region: String,
        file: String,
        reason: String,
    },
    Restart {},
    DryRun {
        verb: Handover,
        region: String,
    },
    Switchover {
        region: String,
    },
    Failover {
        region: String,
        at: String,
        dead: String,
    },
    Failback {
        region: String,
    },
    AddTarget(NewTarget),
    RemoveTarget {
        region: String,
        #[serde(default)]
        dry_run: bool,
    },
}

/// A region that has only a bucket. An empty value leaves its option out.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct NewTarget {
    region: String,
    bucket: String,
    credentials: String,
    listen: String,
    rpo_data: String,
    dry_run: bool,
}

impl NewTarget {
    /// A command's words go to the log and the list of processes, so values that could be keys are refused, and not quoted (law 31).
    fn check(&self) -> Result<(), String> {
        BucketUrl::parse(&self.bucket).map_err(|error| format!("the bucket's URL is wrong: {}; {}", error.rule, error.fix))?;
        let is_location = match self.credentials.split_once('=') {
            Some(("file", path)) => Path::new(path).is_absolute() && Path::new(path).is_file(),
            Some(("chain", cloud)) => ["aws", "google", "azure"].contains(&cloud),
            _ => self.credentials.is_empty(),
        };
        let rule = "say where the credentials are, and never the credentials themselves: file=/PATH of a file on the console's machine, or \
                    chain=aws, chain=google or chain=azure";
        if is_location { Ok(()) } else { Err(rule.to_owned()) }
    }
}

impl Action {
    fn is_dry_run(&self) -> bool {
        matches!(
            self,
            Action::DryRun { .. }
                | Action::AddTarget(NewTarget { dry_run: true, .. })
                | Action::RemoveTarget { dry_run: true, .. }
        )
    }

    fn is_about_regions(&self) -> bool {
        matches!(self, Action::AddTarget(_) | Action::RemoveTarget { .. })
    }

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
            Action::AddTarget(NewTarget { region, bucket, credentials, listen, rpo_data, .. }) => {
                let optional = [("credentials", credentials), ("listen", listen), ("rpo-data", rpo_data)];
                let given = optional.into_iter().filter(|(_, value)| !value.is_empty());
                ("replication enable", [("target", region), ("bucket", bucket)].into_iter().chain(given).collect())
            }
            Action::RemoveTarget { region, .. } => ("replication disable", vec![("target", region)]),
        };
        let options = options.into_iter().map(|(option, value)| format!("--{option}={value}"));
        let dry_run = self.is_dry_run().then(|| "--dry-run".to_owned());
        verb.split(' ').chain([volume]).map(str::to_owned).chain(options).chain(dry_run).collect()
    }

    /// The dry run that must come first.
    fn needs(&self) -> Option<Action> {
        let (verb, region) = match self {
            Action::Switchover { region } => (Handover::Switchover, region),
            Action::Failover { region, .. } => (Handover::Failover, region),
            Action::Failback { region } => (Handover::Failback, region),
            Action::AddTarget(target) if !target.dry_run => {
                return Some(Action::AddTarget(NewTarget { dry_run: true, ..target.clone() }));
            }
            Action::RemoveTarget { region, dry_run: false } => {
                return Some(Action::RemoveTarget { region: region.clone(), dry_run: true });
            }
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
    /// The same for commands that edit the topology's file; `None` if this console cannot follow such a change.
    pub editing: Option<Vec<OsString>>,
    pub volume: String,
    /// Notified when a command that may have changed the regions has ended.
    pub regions_changed: Notify,
    jobs: Mutex<VecDeque<Job>>,
}

impl Jobs {
    pub fn new(program: PathBuf, arguments: Vec<OsString>, editing: Option<Vec<OsString>>, volume: String) -> Arc<Jobs> {
        Arc::new(Jobs { program, arguments, editing, volume, regions_changed: Notify::new(), jobs: Mutex::default() })
    }

    /// Returns the job's id, or why it was not begun.
    pub fn begin(self: &Arc<Self>, action: Action) -> Result<u64, String> {
        if let Action::AddTarget(target) = &action {
            target.check()?;
        }
        let arguments = if action.is_about_regions() { self.editing.as_ref() } else { Some(&self.arguments) };
        let arguments = arguments.ok_or("this console changes no regions; use the command line")?.clone();
        let changes_regions = action.is_about_regions() && !action.is_dry_run();
        let mut jobs = self.jobs.locked();
        if jobs.iter().filter(|job| job.ended.is_none()).count() >= RUNNING_MAX {
            return Err("too many actions are running; wait for one, or use the command line".to_owned());
        }
        let id = jobs.back().map_or(1, |job| job.id + 1);
        if let Some(dry_run) = action.needs() {
            let allows =
                |job: &Job| job.action == dry_run && job.ended.is_some_and(|(exit, at)| exit == 0 && at.elapsed() < DRY_RUN_LIFE);
            let at =
                jobs.iter().position(allows).ok_or("this action needs a dry run that has succeeded in the last five minutes")?;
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
            let ended = jobs.run(id, words, arguments).await;
            if changes_regions {
                jobs.regions_changed.notify_one();
            }
            jobs.change(id, |job| {
                job.output
                    .extend(ended.as_ref().err().map(|error| format!("cannot run it: {error}\n")).unwrap_or_default().bytes());
                job.ended = Some((ended.ok().and_then(|status| status.code()).unwrap_or(-1), Instant::now()));
            });
        });
        Ok(id)
    }

    async fn run(&self, id: u64, words: Vec<String>, arguments: Vec<OsString>) -> std::io::Result<std::process::ExitStatus> {
        let mut command = tokio::process::Command::new(&self.program);
        // Pauses and write-offs name this user.
        command.args(words).args(arguments).env("USER", "console");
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

    async fn ended(jobs: &Arc<Jobs>, action: Action) -> Result<JobView, String> {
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
        let jobs = Jobs::new("echo".into(), vec!["--dir=d".into()], None, "v".into());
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
        let failing = Jobs::new("false".into(), vec![], None, "v".into());
        ended(&failing, failover().needs().unwrap()).await.unwrap();
        assert!(ended(&failing, failover()).await.is_err());
    }

    #[tokio::test]
    async fn law_31_a_target_needs_its_own_plan_and_keys_reach_no_command() {
        let jobs = Jobs::new("echo".into(), vec![], Some(vec!["--topology=t".into()]), "v".into());
        let add = |bucket: &str, credentials: &str, dry_run: bool| {
            let request = serde_json::json!({
                "action": "add_target", "region": "ap", "bucket": bucket, "credentials": credentials, "dry_run": dry_run,
            });
            ended(&jobs, serde_json::from_value(request).unwrap())
        };
        for (bucket, credentials) in [
            ("s3://key:canary@one", ""),
            ("s3://one?secret_key=canary", ""),
            ("s3://one", "canary"),
            ("s3://one", "file=/canary"),
            ("s3://one", "env=canary"),
            ("s3://one", "chain=canary"),
        ] {
            assert!(!add(bucket, credentials, true).await.unwrap_err().contains("canary"));
        }
        add("s3://one", "chain=aws", true).await.unwrap();
        assert!(add("s3://two", "chain=aws", false).await.unwrap_err().contains("needs a dry run"));
        let done = add("s3://one", "chain=aws", false).await.unwrap();
        assert_eq!(done.output, "replication enable v --target=ap --bucket=s3://one --credentials=chain=aws --topology=t\n");
    }
}
