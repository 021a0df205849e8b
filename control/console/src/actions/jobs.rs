//! Actions that run or have run, with their output.

use super::{Action, Operations, Program};
use farshore_types::Locked;
use farshore_types::name::quoted;
use serde::Serialize;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tokio::task::JoinError;

/// Jobs that are remembered, and those that may run at once.
const JOBS_MAX: usize = 32;
const RUNNING_MAX: usize = 8;
/// Most bytes of output that a job keeps. The rest is dropped.
const OUTPUT_MAX: usize = 256 << 10;
/// How long a dry run allows its action.
const DRY_RUN_LIFE: Duration = Duration::from_secs(300);
/// The exit code of a job that did not start, or did not end by itself.
pub(super) const EXIT_BROKEN: i32 = -1;

const CANCELLED: &str = "cancelled: the clusters finish the step that they have begun; repeat the action to complete it\n";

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
    /// The file of a new token or invitation. Only the first answer after the job's end has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
}

struct Job {
    id: u64,
    volume: String,
    cancel: Arc<Notify>,
    action: Action,
    output: Vec<u8>,
    file: Option<String>,
    ended: Option<(i32, Instant)>,
}

impl Job {
    fn new(id: u64, volume: &str, action: Action) -> Job {
        Job { id, volume: volume.to_owned(), cancel: Arc::default(), action, output: vec![], file: None, ended: None }
    }

    /// The command as a shell takes it, whatever the names in it are.
    fn command(&self) -> String {
        let word = |word: &String| match word.split_once('=').filter(|_| word.starts_with("--")) {
            Some((option, value))
                if !value.contains(|letter: char| !letter.is_ascii_alphanumeric() && !"=:/.-_".contains(letter)) =>
            {
                format!("{option}={value}")
            }
            Some((option, value)) => format!("{option}={}", quoted(value.as_bytes())),
            None => quoted(word.as_bytes()),
        };
        format!("farshore {}", Vec::from_iter(self.action.words(&self.volume).iter().map(word)).join(" "))
    }
}

/// An action that runs, for the list on every page.
#[derive(Serialize)]
pub struct Running {
    id: u64,
    command: String,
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
    /// Those of all volumes.
    jobs: Arc<Mutex<VecDeque<Job>>>,
}

/// The output of one job.
#[derive(Clone)]
pub(super) struct Output {
    jobs: Arc<Jobs>,
    id: u64,
    /// Is notified when an operator cancels the job.
    pub cancel: Arc<Notify>,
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
    /// `beside` has the jobs of the console's other volumes.
    pub fn new(performer: Performer, volume: String, beside: Option<&Jobs>) -> Arc<Jobs> {
        let jobs = beside.map(|other| other.jobs.clone()).unwrap_or_default();
        Arc::new(Jobs { performer, volume, regions_changed: Notify::new(), volumes_changed: Notify::new(), jobs })
    }

    fn check(&self, action: &Action) -> Result<(), String> {
        if let Action::AddTarget(target) = action {
            target.check()?;
        }
        if let Action::Content { change, .. } = action {
            change.check()?;
            if matches!(self.performer, Performer::Program(_)) {
                return Err("this console changes no tokens, quotas, snapshots or trash; use the command line".to_owned());
            }
        }
        if action.is_about_regions() && matches!(self.performer, Performer::Program(_)) {
            return Err("this console changes no regions; use the command line".to_owned());
        }
        if (action.is_about_volumes() || action.is_about_hosts()) && matches!(self.performer, Performer::Program(_)) {
            return Err("this console changes no volumes and no hosts; use the command line".to_owned());
        }
        if matches!(action, Action::DestroyVolume { name, .. } if *name == self.volume) {
            return Err("destroy a volume from the page of another one, which can show the outcome".to_owned());
        }
        Ok(())
    }

    /// Returns the job's id, or why it was not begun.
    pub fn begin(self: &Arc<Self>, action: Action, is_token: bool) -> Result<u64, String> {
        self.check(&action)?;
        let mut jobs = self.jobs.locked();
        let running = || jobs.iter().filter(|job| job.ended.is_none());
        if let Some(rival) = running().find(|job| job.action.conflicts_with(&action, job.volume == self.volume)) {
            return Err(match self.reaches(rival, is_token) {
                true => format!("`{}` is running; wait for it, or cancel it", rival.command()),
                false => "an action that concerns all volumes is running; wait for it".to_owned(),
            });
        }
        if running().count() >= RUNNING_MAX {
            return Err("too many actions are running; wait for one, or use the command line".to_owned());
        }
        if action.needs().is_some() && !jobs.iter().any(|job| self.allows(job, &action)) {
            return Err("this action needs a dry run that has succeeded in the last five minutes".to_owned());
        }
        let job = Job::new(jobs.back().map_or(1, |job| job.id + 1), &self.volume, action.clone());
        let (id, cancel) = (job.id, job.cancel.clone());
        if let Some(oldest) = jobs.iter().position(|job| job.ended.is_some()).filter(|_| jobs.len() >= JOBS_MAX) {
            jobs.remove(oldest);
        }
        tracing::info!(words = ?action.words(&self.volume), "an operator begins an action");
        jobs.push_back(job);
        tokio::spawn(self.clone().run(id, action, cancel));
        Ok(id)
    }

    /// Whether a job is a recent dry run of this action, and has succeeded.
    fn allows(&self, job: &Job, action: &Action) -> bool {
        let is_recent = job.ended.is_some_and(|(exit, at)| exit == 0 && at.elapsed() < DRY_RUN_LIFE);
        is_recent && job.volume == self.volume && action.needs().as_ref() == Some(&job.action)
    }

    async fn run(self: Arc<Self>, id: u64, action: Action, cancel: Arc<Notify>) {
        let changes_regions = action.is_about_regions() && !action.is_dry_run();
        let changes_volumes = action.is_about_volumes();
        let own_output = Output { jobs: self.clone(), id, cancel: cancel.clone() };
        let (jobs, output, done) = (self.clone(), own_output.clone(), action.clone());
        let context = farshore_control::Context::default();
        let own_context = context.clone();
        // In a task of its own, so that the job also ends if the operation panics.
        let mut performed = tokio::spawn(async move {
            match &jobs.performer {
                Performer::Library(operations) => operations.perform(&jobs.volume, action, context, output).await,
                Performer::Program(program) => program.run(action.words(&jobs.volume), output).await,
            }
        });
        let ended = tokio::select! {
            ended = &mut performed => ended,
            () = cancel.notified(), if !done.ends_in_order() => {
                performed.abort();
                performed.await
            }
        };
        drop(own_context.uninterrupted().await);
        if ended.as_ref().is_err_and(JoinError::is_cancelled) {
            own_output.append(CANCELLED.as_bytes());
        }
        let exit = ended.unwrap_or(EXIT_BROKEN);
        // A dry run allows one success. After a failure, the operator may correct a value and try again.
        self.jobs.locked().retain(|job| exit != 0 || job.id > id || !self.allows(job, &done));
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

    /// A volume's token reaches only the jobs of its volume.
    fn reaches(&self, job: &Job, is_token: bool) -> bool {
        !is_token || job.volume == self.volume
    }

    pub fn view(&self, id: u64, is_token: bool) -> Option<JobView> {
        self.jobs.locked().iter_mut().find(|job| job.id == id && self.reaches(job, is_token)).map(|job| JobView {
            id,
            command: job.command(),
            output: String::from_utf8_lossy(&job.output).into_owned(),
            exit: job.ended.map(|(exit, _)| exit),
            file: job.file.take_if(|_| !is_token && job.ended.is_some()),
        })
    }

    pub fn running(&self, is_token: bool) -> Vec<Running> {
        let jobs = self.jobs.locked();
        let running = jobs.iter().filter(|job| job.ended.is_none() && self.reaches(job, is_token));
        running.map(|job| Running { id: job.id, command: job.command() }).collect()
    }

    /// Breaks a job off, unless it has ended. `may` says whether the caller may cancel such an action. `None` if there is no such job.
    pub fn cancel<E>(&self, id: u64, is_token: bool, may: impl FnOnce(&Action) -> Result<(), E>) -> Option<Result<(), E>> {
        let found = |job: &&Job| job.id == id && self.reaches(job, is_token);
        let (action, cancel) = self.jobs.locked().iter().find(found).map(|job| (job.action.clone(), job.cancel.clone()))?;
        Some(may(&action).map(|()| cancel.notify_one()))
    }
}

#[cfg(test)]
mod tests {
    use super::super::Handover;
    use super::*;
    use farshore_control::Location;

    fn running(program: &str) -> Arc<Jobs> {
        Jobs::new(Performer::Program(Program { path: program.into(), arguments: vec!["--dir=d".into()] }), "v".into(), None)
    }

    /// Jobs for a directory in which no deployment runs.
    fn calling(dir: &std::path::Path) -> Arc<Jobs> {
        let location = Location { dir: Some(dir.to_owned()), ..Location::default() };
        Jobs::new(Performer::Library(Operations { location, topology_to_edit: None }), "demo".into(), None)
    }

    async fn ended(jobs: &Arc<Jobs>, action: Action) -> Result<JobView, String> {
        let id = jobs.begin(action, false)?;
        let ended = async {
            loop {
                match jobs.view(id, false).filter(|job| job.exit.is_some()) {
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
    async fn actions_that_conflict_wait_for_each_other_across_volumes_until_one_is_cancelled() {
        let first = running("true");
        let second = Jobs::new(Performer::Program(Program { path: "echo".into(), arguments: vec![] }), "w".into(), Some(&first));
        let switchover = || Action::Switchover { region: "eu".into() };
        let restart = Job::new(1, "v", Action::Restart {});
        let cancel = restart.cancel.clone();
        first.jobs.locked().push_back(restart);
        ended(&second, switchover().needs().unwrap()).await.unwrap();
        for action in [Action::Restart {}, switchover()] {
            assert!(!second.begin(action.clone(), true).unwrap_err().contains("farshore"));
            assert!(second.begin(action, false).unwrap_err().contains("`farshore node restart --all` is running"));
        }
        ended(&second, Action::Resume { region: "eu".into() }).await.unwrap();
        assert_eq!([false, true].map(|is_token| second.running(is_token).len()), [1, 0]);
        assert_eq!([true, false].map(|is_token| second.cancel(1, is_token, |_| Ok::<_, ()>(())).is_some()), [false, true]);
        // The only thread of this runtime sees the cancellation before it starts the program.
        first.clone().run(1, Action::Restart {}, cancel).await;
        let cancelled = first.view(1, false).unwrap();
        assert!(cancelled.exit == Some(EXIT_BROKEN) && cancelled.output.ends_with(CANCELLED), "{cancelled:?}");
        assert_eq!(ended(&second, switchover()).await.unwrap().exit, Some(0));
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
            jobs.jobs.locked().push_back(Job { ended, ..Job::new(1, "demo", action) });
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
        jobs.jobs.locked().push_back(Job { ended: Some((0, Instant::now())), ..Job::new(1, "demo", failover.needs().unwrap()) });
        for (action, says) in [(pause, "is not a duration"), (failover, "is neither metadata nor data")] {
            let job = ended(&jobs, action).await.unwrap();
            assert!(job.exit == Some(2) && job.output.starts_with("error: ") && job.output.contains(says), "{job:?}");
        }
    }
}
