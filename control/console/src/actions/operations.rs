//! Carries out actions by the operations of `farshore-control`.

use super::jobs::Output;
use super::{Action, Handover, MANIFEST_FILE, NewTarget, USER};
use farshore_control::doctor::Preflight;
use farshore_control::handover::{
    At, DismissOptions, Exported, FailbackOptions, FailoverOptions, ManifestOptions, Outputs, SwitchoverOptions,
};
use farshore_control::internal::exit::{EXIT_DONE, exit_code};
use farshore_control::progress::Event;
use farshore_control::regions::{BucketOptions, RegionEdit, RegionRequest, region_url};
use farshore_control::replication::{Steering, Terms};
use farshore_control::volumes::{DestroyOptions, NewVolume};
use farshore_control::{Context, Error, Location};
use farshore_types::name::printable;
use farshore_types::rfc3339;
use std::path::PathBuf;
use std::time::Duration;

/// As long as the default of `farshore node invite`.
const INVITED_FOR: Duration = Duration::from_secs(3600);

pub(crate) struct Operations {
    /// It is read again for each action, so that the action sees the present topology and token.
    pub location: Location,
    /// The file to which changes of the regions are written, if that is not the location's.
    pub topology_to_edit: Option<PathBuf>,
}

/// What one action needs.
struct Request<'a> {
    location: Location,
    topology_to_edit: Option<PathBuf>,
    volume: &'a str,
    output: &'a Output,
}

impl Operations {
    /// Writes the operation's progress and its outcome to `output`, and returns the exit code that its command would have.
    pub(super) async fn perform(&self, volume: &str, action: Action, context: Context, output: Output) -> i32 {
        let progress = output.clone();
        let context = context.with_progress(move |event| match event {
            Event::Note(text) | Event::Done(text) => write(&progress, text),
            Event::Waiting { what, why } => write(&progress, &format!("waiting for {what}: {why}")),
            _ => {}
        });
        let location = Location { context, ..self.location.clone() };
        let request = Request { location, topology_to_edit: self.topology_to_edit.clone(), volume, output: &output };
        match request.perform(action).await {
            Ok(outcome) => {
                write(&output, &outcome);
                i32::from(EXIT_DONE)
            }
            Err(error) => {
                write(&output, &format!("error: {error}"));
                i32::from(exit_code(error.kind))
            }
        }
    }
}

fn write(output: &Output, text: &str) {
    text.lines().for_each(|line| output.append(format!("{}\n", printable(line)).as_bytes()));
}

impl Request<'_> {
    /// Returns the text of the outcome.
    async fn perform(&self, action: Action) -> Result<String, Error> {
        let volume = (!action.is_about_deployment()).then_some(self.volume);
        let _lock = if action.is_exclusive() { self.location.running()?.begin_exclusive_action(volume).await? } else { None };
        let terms = |length: &str, reason: String| Terms::parse(Some(length), reason, USER.to_owned());
        match action {
            Action::Pause { region, length, reason } => self.steer(&region, Steering::Pause(terms(&length, reason)?)).await,
            Action::Resume { region } => self.steer(&region, Steering::Resume).await,
            Action::Limit { bandwidth, .. } if bandwidth.trim().parse::<u64>().is_ok() => {
                Err(Error::invalid("the bandwidth has no unit", format!("write {0}MiB/s or {0}Mbit/s", bandwidth.trim())))
            }
            Action::Limit { region, bandwidth, length, reason } => {
                self.steer(&region, Steering::limit(&self.location.context, &bandwidth, terms(&length, reason)?)?).await
            }
            Action::Retry { region } => self.steer(&region, Steering::Retry { reason: None }).await,
            Action::WriteOff { region, file, reason } => {
                self.steer(&region, Steering::WriteOff { path: file.into_bytes(), undo: false, reason, by: USER.to_owned() })
                    .await
            }
            Action::Upgrade { dry_run } => self.upgrade(dry_run).await,
            // Each restart is reported as a step.
            Action::Restart {} => self.location.running()?.restart_nodes(None).await.map(|_| String::new()),
            Action::DryRun { verb: Handover::Switchover, region } => self.switchover(region, true).await,
            Action::Switchover { region } => self.switchover(region, false).await,
            Action::DryRun { verb: Handover::Failback, region } => self.failback(region, true).await,
            Action::Failback { region } => self.failback(region, false).await,
            Action::DryRun { verb: Handover::Failover, region } => {
                Ok(self.location.running()?.preview_failover(&self.failover_to(region)).await?.to_string())
            }
            Action::Failover { region, at, dead } => {
                let options = FailoverOptions { at: Some(parse_at(&at)?), confirm_dead: vec![dead], ..self.failover_to(region) };
                Ok(self.location.running()?.failover(&options).await?.to_string())
            }
            Action::ExportLosses { directory } => self.export_losses(directory.into()).await,
            Action::DismissLosses { without_export } => {
                let options = DismissOptions { volume: self.volume(), force: false, without_export };
                Ok(self.location.running()?.dismiss_losses(&options).await?.to_string())
            }
            Action::Invite { name, region } => self.invite(&name, &region).await,
            Action::RevokeInvitation { id } => {
                Ok(format!("the invitation for {} is revoked", self.declared()?.revoke_invitation(&id).await?.node))
            }
            Action::AddVolume { name, primary, mirror } => {
                if self.location.running()?.topology.volume(&name).is_some() {
                    let fix =
                        format!("choose another name; if its creation was interrupted, `farshore format {name}` finishes it");
                    return Err(Error::refused(format!("the volume {name} exists"), fix));
                }
                let mirrors = Vec::from_iter((!mirror.is_empty()).then_some(mirror));
                let new = NewVolume { name, primary: Some(primary), mirrors, preflight: Preflight::Run, ..NewVolume::default() };
                let made = Box::pin(self.declared()?.add_volume(&new)).await?;
                Ok(format!("volume {} is there: {}", made.name, made.uuid))
            }
            Action::DestroyVolume { name, confirm } => {
                let options = DestroyOptions { volume: name, confirm, force: false };
                Ok(Box::pin(self.declared()?.destroy_volume(&options)).await?.to_string())
            }
            Action::Content { change, dry_run } => {
                let outcome = Box::pin(change.perform(
                    &self.location.running()?.for_volume(Some(self.volume))?,
                    dry_run,
                    &self.output.cancel,
                ))
                .await?;
                self.output.attach(outcome.file);
                Ok(outcome.text)
            }
            Action::AddTarget(target) => {
                let edit = RegionEdit::AddTarget { bucket: target.bucket_options()?, workers_from: vec![] };
                self.change_region(target.region, edit, target.dry_run).await
            }
            Action::RemoveTarget { region, dry_run } => {
                self.change_region(region, RegionEdit::RemoveTarget { hand_to: None }, dry_run).await
            }
        }
    }

    fn volume(&self) -> Option<String> {
        Some(self.volume.to_owned())
    }

    async fn steer(&self, region: &str, steering: Steering) -> Result<String, Error> {
        let outcomes = self.location.running()?.steer(Some(self.volume), Some(region), &steering).await?;
        let text = outcomes.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n");
        if outcomes.iter().all(|outcome| outcome.done) { Ok(text) } else { Err(Error::failed(text, "")) }
    }

    async fn export_losses(&self, directory: PathBuf) -> Result<String, Error> {
        if !directory.is_absolute() {
            return Err(Error::invalid("the directory is not absolute", "write for example /var/lib/farshore/lost"));
        }
        let outputs = Outputs { manifest: Some(directory.join(MANIFEST_FILE)), export: Some(directory.clone()) };
        let export =
            self.location.running()?.export_losses(&ManifestOptions { volume: self.volume(), epoch: None }, &outputs).await?;
        if export.exported == Exported::Doubtful {
            return Err(Error::failed("the export may not be complete", "export again when every bucket answers"));
        }
        Ok(format!("{}the lost files are in {}", export.losses, directory.display()))
    }

    async fn invite(&self, name: &str, region: &str) -> Result<String, Error> {
        let invitation = self.declared()?.invite(name, Some(region), None, INVITED_FOR).await?;
        self.output.attach(Some(invitation.text() + "\n"));
        Ok(format!(
            "{name} may join {region} once, until {}: run `farshore node join FILE --listen HOST` on its host",
            rfc3339(invitation.expires_us)
        ))
    }

    async fn upgrade(&self, dry_run: bool) -> Result<String, Error> {
        let deployment = self.location.running()?;
        let mut plan = deployment.plan_upgrade(Some(self.volume)).await?;
        plan.check()?;
        if plan.from == plan.to {
            return Ok(plan.consequences());
        }
        if !dry_run {
            deployment.upgrade(&mut plan, false).await?;
            return Ok(format!("{} is at version {} now", plan.volume, plan.to));
        }
        let mut text = plan.consequences();
        for client in &plan.old_clients {
            text += &format!("The client {}:{} is old. The upgrade waits until it is replaced.\n", client.host, client.mount);
        }
        Ok(text)
    }

    async fn switchover(&self, to: String, dry_run: bool) -> Result<String, Error> {
        let options = SwitchoverOptions { volume: self.volume(), dry_run, ..SwitchoverOptions::new(to) };
        Ok(self.location.running()?.switchover(&options).await?.to_string())
    }

    fn failover_to(&self, to: String) -> FailoverOptions {
        FailoverOptions { volume: self.volume(), ..FailoverOptions::new(to) }
    }

    async fn failback(&self, to: String, dry_run: bool) -> Result<String, Error> {
        let options = FailbackOptions { volume: self.volume(), dry_run, ..FailbackOptions::new(to) };
        Ok(self.location.running()?.failback(&options).await?.to_string())
    }

    /// The deployment with the topology that changes are written to.
    fn declared(&self) -> Result<farshore_control::Deployment, Error> {
        let topology = self.topology_to_edit.clone().or_else(|| self.location.topology.clone());
        Location { topology, ..self.location.clone() }.declared()
    }

    async fn change_region(&self, region: String, edit: RegionEdit, dry_run: bool) -> Result<String, Error> {
        let deployment = self.declared()?;
        let request = RegionRequest { volume: self.volume(), region, edit, wait: false, preflight: Preflight::Run };
        if dry_run {
            Ok(deployment.preview_region_change(&request).await?.to_string())
        } else {
            Ok(deployment.change_region(&request).await?.to_string())
        }
    }
}

fn parse_at(word: &str) -> Result<At, Error> {
    At::of_word(word).ok_or_else(|| {
        Error::invalid(format!("`at`: {word:?} is neither metadata nor data"), "the dry run shows what each of them loses")
    })
}

impl NewTarget {
    fn bucket_options(&self) -> Result<BucketOptions, Error> {
        let given = |value: &str| (!value.is_empty()).then(|| value.to_owned());
        Ok(BucketOptions {
            url: Some(region_url(&self.bucket)?),
            credentials: self.credentials.split_once('=').map(|(kind, location)| (kind.to_owned(), location.to_owned())),
            listen: given(&self.listen),
            rpo_data: given(&self.rpo_data),
        })
    }
}
