//! Actions that run or have run, with their output.

use super::{Action, Operations, Program};
use farshore_types::Locked;
use farshore_types::name::quoted;
use serde::Serialize;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// Jobs that are remembered, and those that may run at once.
const JOBS_MAX: usize = 32;
const RUNNING_MAX: usize = 8;
/// Most bytes of output that a job keeps. The rest is dropped.
const OUTPUT_MAX: usize = 256 << 10;
/// How long a dry run allows its action.
const DRY_RUN_LIFE: Duration = Duration::from_secs(300);
/// The exit code of a job that did not start, or did not end by itself.
pub(super) const EXIT_BROKEN: i32 = -1;

/// An action that runs or has run.
#[derive(Clone, Serialize)]
#[cfg_attr(test, derive(Debug))]
pub struct JobView {
    pub id: u64,
    /// The command that does the same.
    pub command: String,
    pub output: String,
    /// The exit code of that command. `null` while it runs; -1 if it did not start, or was broken off.
    pub exit: Option<i32>,
    /// The file of a new token. Only the first answer after the job's end has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
}

struct Job {
    id: u64,
    action: Action,
    output: Vec<u8>,
    file: Option<String>,
    ended: Option<(i32, Instant)>,
}

/// What carries out the actions.
pub(crate) enum Performer {
    Library(Operations),
    Program(Program),
}

pub(crate) struct Jobs {
    pub performer: Performer,
    volume: String,
    /// Notified when an action that may have changed the regions has ended.
    pub regions_changed: Notify,
    /// Notified when an action that may have created or destroyed a volume has ended.
    pub volumes_changed: Notify,
    jobs: Mutex<VecDeque<Job>>,
}

/// The output of one job.
#[derive(Clone)]
pub(super) struct Output {
    jobs: Arc<Jobs>,
    id: u64,
}

impl Output {
    pub fn append(&self, bytes: &[u8]) {
        self.jobs.change(self.id, |job| job.output.extend(bytes.iter().take(OUTPUT_MAX.saturating_sub(job.output.len()))));
    }

    pub fn attach(&self, file: Option<String>) {
        self.jobs.change(self.id, |job| job.file = file);
    }
}

impl Jobs {
    pub fn new(performer: Performer, volume: String) -> Arc<Jobs> {
        Arc::new(Jobs {
            performer,
            volume,
            regions_changed: Notify::new(),
            volumes_changed: Notify::new(),
            jobs: Mutex::default(),
        })
    }

    /// Returns the job's id, or why it was not begun.
    pub fn begin(self: &Arc<Self>, action: Action) -> Result<u64, String> {
        if let Action::AddTarget(target) = &action {
            target.check()?;
        }
        if let Action::Content { change, .. } = &action {
            change.check()?;
            if matches!(self.performer, Performer::Program(_)) {
                return Err("this console changes no tokens, quotas, snapshots or trash; use the command line".to_owned());
            }
        }
        if action.is_about_regions() && matches!(self.performer, Performer::Program(_)) {
            return Err("this console changes no regions; use the command line".to_owned());
        }
        if action.is_about_volumes() && matches!(self.performer, Performer::Program(_)) {
            return Err("this console creates and destroys no volumes; use the command line".to_owned());
        }
        if matches!(&action, Action::DestroyVolume { name, .. } if *name == self.volume) {
            return Err("destroy a volume from the page of another one, which can show the outcome".to_owned());
        }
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
        tracing::info!(words = ?action.words(&self.volume), "an operator begins an action");
        jobs.push_back(Job { id, action: action.clone(), output: vec![], file: None, ended: None });
        tokio::spawn(self.clone().run(id, action));
        Ok(id)
    }

    async fn run(self: Arc<Self>, id: u64, action: Action) {
        let changes_regions = action.is_about_regions() && !action.is_dry_run();
        let changes_volumes = action.is_about_volumes();
        let (jobs, output) = (self.clone(), Output { jobs: self.clone(), id });
        // In a task of its own, so that the job also ends if the operation panics.
        let performed = tokio::spawn(async move {
            match &jobs.performer {
                Performer::Library(operations) => operations.perform(&jobs.volume, action, output).await,
                Performer::Program(program) => program.run(action.words(&jobs.volume), output).await,
            }
        });
        let exit = performed.await.unwrap_or(EXIT_BROKEN);
        if changes_volumes {
            self.volumes_changed.notify_one();
        }
        if changes_regions {
            self.regions_changed.notify_one();
        }
        self.change(id, |job| job.ended = Some((exit, Instant::now())));
    }

    fn change(&self, id: u64, change: impl FnOnce(&mut Job)) {
        self.jobs.locked().iter_mut().find(|job| job.id == id).map(change);
    }

    /// `takes_file`: whether the caller may have a new token's file.
    pub fn view(&self, id: u64, takes_file: bool) -> Option<JobView> {
        // The command is shown as a shell takes it, whatever the names in it are.
        let word = |word: &String| match word.split_once('=').filter(|_| word.starts_with("--")) {
            Some((option, value))
                if !value.contains(|letter: char| !letter.is_ascii_alphanumeric() && !"=:/.-_".contains(letter)) =>
            {
                format!("{option}={value}")
            }
            Some((option, value)) => format!("{option}={}", quoted(value.as_bytes())),
            None => quoted(word.as_bytes()),
        };
        self.jobs.locked().iter_mut().find(|job| job.id == id).map(|job| JobView {
            id,
            command: format!("farshore {}", Vec::from_iter(job.action.words(&self.volume).iter().map(word)).join(" ")),
            output: String::from_utf8_lossy(&job.output).into_owned(),
            exit: job.ended.map(|(exit, _)| exit),
            file: job.file.take_if(|_| takes_file && job.ended.is_some()),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::Handover;
    use super::*;
    use farshore_control::Location;

    fn running(program: &str) -> Arc<Jobs> {
        Jobs::new(Performer::Program(Program { path: program.into(), arguments: vec!["--dir=d".into()] }), "v".into())
    }

    /// Jobs for a directory in which no deployment runs.
    fn calling(dir: &std::path::Path) -> Arc<Jobs> {
        let location = Location { dir: Some(dir.to_owned()), ..Location::default() };
        Jobs::new(Performer::Library(Operations { location, topology_to_edit: None }), "demo".into())
    }

    async fn ended(jobs: &Arc<Jobs>, action: Action) -> Result<JobView, String> {
        let id = jobs.begin(action)?;
        let ended = async {
            loop {
                match jobs.view(id, true).filter(|job| job.exit.is_some()) {
                    Some(job) => return job,
                    None => tokio::time::sleep(Duration::from_millis(5)).await,
                }
            }
        };
        Ok(tokio::time::timeout(Duration::from_secs(60), ended).await.expect("the job ends"))
    }

    #[tokio::test]
    async fn a_handover_needs_its_own_dry_run_and_no_value_becomes_an_option() {
        let jobs = running("echo");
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
        let failing = running("false");
        ended(&failing, failover().needs().unwrap()).await.unwrap();
        assert!(ended(&failing, failover()).await.is_err());
    }

    #[tokio::test]
    async fn law_31_a_target_needs_its_own_plan_and_credentials_reach_no_job() {
        let temp = tempfile::tempdir().unwrap();
        let jobs = calling(temp.path());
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
        let plan = |bucket: &str| {
            let request = serde_json::json!({
                "action": "add_target", "region": "ap", "bucket": bucket, "credentials": "chain=aws", "dry_run": true,
            });
            let (action, ended) = (serde_json::from_value(request).unwrap(), Some((0, Instant::now())));
            jobs.jobs.locked().push_back(Job { id: 1, action, output: vec![], file: None, ended });
        };
        plan("s3://one");
        assert!(add("s3://two", "chain=aws", false).await.unwrap_err().contains("needs a dry run"));
        let begun = add("s3://one", "chain=aws", false).await.unwrap();
        assert_eq!(begun.command, "farshore replication enable demo --target=ap --bucket=s3://one --credentials=chain=aws");
    }

    #[tokio::test]
    async fn an_operation_that_fails_has_the_exit_code_and_the_text_of_its_command() {
        let temp = tempfile::tempdir().unwrap();
        let jobs = calling(temp.path());
        let pause = Action::Pause { region: "eu-west".into(), length: "soon".into(), reason: String::new() };
        let failover = Action::Failover { region: "eu-west".into(), at: "noon".into(), dead: String::new() };
        jobs.jobs.locked().push_back(Job {
            id: 1,
            action: failover.needs().unwrap(),
            output: vec![],
            file: None,
            ended: Some((0, Instant::now())),
        });
        for (action, says) in [(pause, "is not a duration"), (failover, "is neither metadata nor data")] {
            let job = ended(&jobs, action).await.unwrap();
            assert!(job.exit == Some(2) && job.output.starts_with("error: ") && job.output.contains(says), "{job:?}");
        }
    }
}
