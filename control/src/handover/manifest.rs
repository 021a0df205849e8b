//! Reads, exports and dismisses the loss manifest.

use super::bounded;
use super::clusters::{Clusters, NEEDED, USUAL, step};
use super::export::{Exported, Outputs, title};
use super::lines::Summary;
use super::losses::{Losses, Reading};
use super::receipts::Receipts;
use crate::buckets::Buckets;
use crate::text::bytes;
use crate::{Deployment, Error};
use farshore_macros::boxed;
use farshore_types::counted;
use farshore_wire::handover::HandoverCall;
use serde::Serialize;
use std::fmt;

/// The [`Error::what`] of a dismissal that lacks [`DismissOptions::without_export`]. Its fix names the files.
pub const NOT_EXPORTED: &str = "a dismissal would give up lost files that were not exported on this machine";

/// The options of [`Deployment::losses`] and [`Deployment::export_losses`].
#[derive(Clone, Debug, Default)]
pub struct ManifestOptions {
    /// `None` means the only volume of the topology.
    pub volume: Option<String>,
    /// Only the operations that were made in this epoch, and their files.
    pub epoch: Option<u64>,
}

/// The options of [`Deployment::dismiss_losses`].
#[derive(Clone, Debug, Default)]
pub struct DismissOptions {
    /// `None` means the only volume of the topology.
    pub volume: Option<String>,
    /// Dismisses the manifest although it is not complete.
    pub force: bool,
    /// Gives up lost files that were not exported on this machine.
    pub without_export: bool,
}

/// The outcome of [`Deployment::export_losses`].
#[derive(Debug)]
#[non_exhaustive]
pub struct Export {
    pub losses: Losses,
    /// After [`Exported::Doubtful`], keep the manifest and export again.
    pub exported: Exported,
}

/// The outcome of [`Deployment::dismiss_losses`].
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Dismissal {
    pub volume: String,
    /// Whether a manifest was open.
    pub changed: bool,
    pub manifest: Summary,
    /// The losses as text.
    #[serde(skip)]
    losses: String,
}

impl fmt::Display for Dismissal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.losses)?;
        if self.changed {
            writeln!(f, "this is dismissed; full syncs may delete the blocks that only lost files needed")?;
        }
        Ok(())
    }
}

impl Deployment {
    /// Reads the loss manifest from all clusters that answer. This tells them the newest epoch, and so fences an old primary.
    #[boxed]
    pub async fn losses(&self, options: &ManifestOptions) -> Result<Losses, Error> {
        let mut losses = read(&Clusters::of(self, options.volume.as_deref())?, Reading::USUAL).await?;
        if let Some(epoch) = options.epoch {
            losses.only(epoch);
        }
        Ok(losses)
    }

    /// Reads the loss manifest as [`Deployment::losses`] does, and saves it and the contents of the lost files.
    #[boxed]
    pub async fn export_losses(&self, options: &ManifestOptions, outputs: &Outputs) -> Result<Export, Error> {
        let losses = self.losses(options).await?;
        outputs.check()?;
        let exported = outputs.write(self, &losses, &Buckets::new(self, &losses.survey.record)).await?;
        Ok(Export { losses, exported })
    }

    /// Forgets the losses, and lets their blocks be deleted. This cannot be undone.
    #[boxed]
    pub async fn dismiss_losses(&self, options: &DismissOptions) -> Result<Dismissal, Error> {
        let clusters = Clusters::of(self, options.volume.as_deref())?;
        // This must not fence: a fence reveals further losses, which would be dismissed before anybody has seen them.
        let losses = read(&clusters, Reading { announces_lineage: false, ..Reading::USUAL }).await?;
        let (volume, survey) = (&clusters.volume, &losses.survey);
        if !losses.manifest.is_complete() && !options.force {
            let first = format!("bring the missing regions back and read `farshore manifest show {volume}` first");
            let fix = format!("{losses}{first}, or do without their losses: --force");
            return Err(Error::refused("the loss manifest is not complete, so it is not dismissed", fix));
        }
        let receipts = Receipts::of(self, &losses);
        let unexported = receipts.unexported(&losses);
        if !unexported.is_empty() && !options.without_export {
            let lister = format!("`farshore manifest export {volume}`");
            let table = bounded(&["SIZE", "FILE"], &unexported, &lister, |file| vec![bytes(file.attr.size), title(file)]);
            let (count, command) = (counted(unexported.len(), "file"), format!("farshore manifest export {volume}"));
            return Err(Error::refused(
                NOT_EXPORTED,
                format!("{table}to save {count} first: {command} --manifest FILE --export DIR"),
            ));
        }
        if losses.is_open {
            let call = step(HandoverCall::Dismiss { epoch: survey.newest.head_id() });
            clusters.ask_with_retry(clusters.region(&survey.primary())?, &call, NEEDED).await?;
            receipts.forget();
        }
        Ok(Dismissal { volume: volume.clone(), changed: losses.is_open, manifest: losses.summary(), losses: losses.render() })
    }
}

async fn read(clusters: &Clusters, how: Reading) -> Result<Losses, Error> {
    let survey = clusters.survey(None, USUAL).await?;
    Box::pin(Losses::read(clusters, &survey, &Buckets::new(&clusters.deployment, &survey.record), how)).await
}

impl Losses {
    /// The tables, the summary and the next commands, as `manifest show` prints them.
    pub fn listing(&self) -> String {
        [self.operations_table(), self.changes_table(), self.render(), self.absent_table(), self.advice(Exported::No)].concat()
    }

    /// Returns the commands that the operator should run next for the manifest.
    pub fn advice(&self, exported: Exported) -> String {
        let volume = &self.survey.record.name;
        if exported == Exported::Doubtful {
            return format!("when all buckets answer: farshore manifest export {volume} --manifest FILE --export DIR\n");
        }
        let mut text = String::new();
        if exported == Exported::No && !self.manifest.operations.is_empty() {
            text += &format!("to save what was lost: farshore manifest export {volume} --manifest FILE --export DIR\n");
        }
        if !self.manifest.unread_clusters.is_empty() {
            text += &format!("when all regions answer: farshore manifest show {volume}\n");
        } else if self.is_open {
            let force = if self.manifest.is_complete() { "" } else { " --force" };
            text += &format!("when nothing of it is needed any more: farshore manifest dismiss {volume}{force}\n");
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_dismissal_is_advised_after_a_doubtful_export() {
        let survey = crate::handover::survey::Survey::sample([Some(9); 3]);
        let losses =
            Losses { survey, manifest: Default::default(), zones: vec![], answered: vec![], is_open: true, absent: None };
        assert!(losses.advice(Exported::Yes).contains("dismiss"));
        assert!(!losses.advice(Exported::Doubtful).contains("dismiss"));
    }
}
