//! Fails over every volume whose primary is in a lost region, and brings those back. Each volume decides by itself, so one that is refused stops no other.

use super::Outputs;
use super::clusters::{Clusters, USUAL};
use super::failback::{Failback, FailbackOptions};
use super::failover::{Failover, FailoverOptions};
use super::preview::FailoverPreview;
use crate::text::Table;
use crate::{Deployment, Error};
use farshore_macros::boxed;
use farshore_types::counted;
use futures::stream::{FuturesOrdered, StreamExt};
use serde::Serialize;
use std::fmt;

/// Volumes that fail over at the same time.
const AT_ONCE: usize = 32;

/// The outcome of [`Deployment::failover_all`].
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Failovers {
    pub to: String,
    /// The volumes that have moved.
    pub moved: Vec<Failover>,
    /// What a dry run has found.
    pub previews: Vec<FailoverPreview>,
    /// The volumes whose primary is in a region that is not lost.
    pub untouched: Vec<String>,
    pub failed: Vec<FailedVolume>,
}

/// The outcome of [`Deployment::failback_all`].
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Failbacks {
    pub to: String,
    /// The volumes that have come back, or what a dry run has found.
    pub volumes: Vec<Failback>,
    /// The volumes whose primary no failover has taken from the region.
    pub untouched: Vec<String>,
    pub failed: Vec<FailedVolume>,
}

/// A volume whose failover or failback was refused, or is not known to be complete.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct FailedVolume {
    pub volume: String,
    pub error: String,
}

enum Outcome {
    Moved(Box<Failover>),
    Previewed(Box<FailoverPreview>),
    Untouched,
}

impl Deployment {
    /// Moves to `options.to` each volume whose primary is in a region of `options.confirm_dead`. It can be repeated.
    #[boxed]
    pub async fn failover_all(&self, options: &FailoverOptions, dry_run: bool) -> Result<Failovers, Error> {
        if options.confirm_dead.is_empty() {
            return Err(Error::invalid("--all needs the lost region", "name it with --confirm-dead REGION"));
        }
        check_for_all(options.volume.as_deref(), &options.outputs)?;
        options.confirm_dead.iter().chain([&options.to]).try_for_each(|region| self.region(region).map(drop))?;
        let mut all = Failovers { to: options.to.clone(), moved: vec![], previews: vec![], untouched: vec![], failed: vec![] };
        let parts = self.created_volumes(None)?;
        for batch in parts.chunks(AT_ONCE) {
            let mut running = FuturesOrdered::new();
            for part in batch {
                running.push_back(Box::pin(one(part, options, dry_run)));
            }
            for part in batch {
                let volume = part.volume(None)?.name.clone();
                match running.next().await.expect("each volume has an outcome") {
                    Ok(Outcome::Moved(moved)) => all.moved.push(*moved),
                    Ok(Outcome::Previewed(preview)) => all.previews.push(*preview),
                    Ok(Outcome::Untouched) => all.untouched.push(volume),
                    Err(error) => all.failed.push(FailedVolume { volume, error: error.to_string() }),
                }
            }
            self.context.next_step();
        }
        Ok(all)
    }

    /// Fails back, one after another, each volume whose primary a failover has taken from `options.to`. It can be repeated.
    #[boxed]
    pub async fn failback_all(&self, options: &FailbackOptions) -> Result<Failbacks, Error> {
        check_for_all(options.volume.as_deref(), &options.outputs)?;
        let mut all =
            Failbacks { to: self.region(&options.to)?.name.clone(), volumes: vec![], untouched: vec![], failed: vec![] };
        for part in self.created_volumes(None)? {
            let volume = part.volume(None)?.name.clone();
            match Box::pin(one_back(&part, options)).await {
                Ok(Some(back)) => all.volumes.push(back),
                Ok(None) => all.untouched.push(volume),
                Err(error) => all.failed.push(FailedVolume { volume, error: error.to_string() }),
            }
            self.context.next_step();
        }
        Ok(all)
    }
}

/// Refuses the options that can apply to only one volume.
fn check_for_all(volume: Option<&str>, outputs: &Outputs) -> Result<(), Error> {
    if volume.is_some() || outputs.manifest.is_some() || outputs.export.is_some() {
        let fix = "leave them out; `farshore manifest export VOLUME` writes the files afterwards";
        return Err(Error::invalid("--all takes no volume, --manifest or --export", fix));
    }
    Ok(())
}

async fn one_back(part: &Deployment, options: &FailbackOptions) -> Result<Option<Failback>, Error> {
    let survey = Clusters::of(part, None)?.survey(None, USUAL).await?;
    let Some(head) = survey.newest.head() else { return Ok(None) };
    let before = survey.newest.0.iter().rfind(|epoch| epoch.id.cluster != head.id.cluster);
    let was_taken = before.is_some_and(|epoch| survey.name(epoch.id.cluster) == options.to && epoch.failovers < head.failovers);
    if !was_taken {
        return Ok(None);
    }
    part.context.done(&format!("volume {}", survey.record.name));
    part.failback(options).await.map(Some)
}

async fn one(part: &Deployment, options: &FailoverOptions, dry_run: bool) -> Result<Outcome, Error> {
    let mut options = options.clone();
    options.confirm_dead.retain(|region| part.topology.clusters().any(|own| own.name == *region));
    if options.confirm_dead.is_empty() {
        return Ok(Outcome::Untouched);
    }
    if part.topology.clusters().all(|own| options.confirm_dead.contains(&own.name)) {
        return Err(Error::refused("it has no mirror outside the lost regions", "wait until one is back, or restore a backup"));
    }
    let clusters = Clusters::of(part, None)?;
    let survey = Box::pin(clusters.survey(part.topology.region(&options.to), options.patience)).await?;
    let rivals = super::failover::rivals(&survey, &options.to);
    if !(rivals.is_empty() && super::failover::goes_back(survey.needed(&options.to)?, &options)) {
        options.confirm_dead.retain(|region| rivals.contains(region));
    }
    if options.confirm_dead.is_empty() {
        return Ok(Outcome::Untouched);
    }
    Ok(match dry_run {
        true => Outcome::Previewed(Box::new(part.preview_failover(&options).await?)),
        false => Outcome::Moved(Box::new(part.failover(&options).await?)),
    })
}

impl fmt::Display for Failovers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for preview in &self.previews {
            writeln!(f, "volume {}\n{preview}", preview.volume)?;
        }
        if !self.moved.is_empty() {
            let mut table = Table::new(&["VOLUME", "FROM", "EPOCH", "KNOWN LOST OPERATIONS", "FILES WITH ABSENT BLOCKS"]);
            for Failover { volume, from, epoch, manifest, absent, .. } in &self.moved {
                let absent = absent.as_ref().map_or_else(|| "unknown".to_owned(), |files| files.len().to_string());
                table.row(vec![volume.clone(), from.clone(), epoch.to_string(), manifest.operations.to_string(), absent]);
            }
            writeln!(f, "{}`farshore manifest show VOLUME` lists what each has lost", table.render())?;
        }
        for Failover { volume, undone, .. } in self.moved.iter().filter(|moved| !moved.undone.is_empty()) {
            write!(f, "volume {volume}, {undone}")?;
        }
        for FailedVolume { volume, error } in &self.failed {
            writeln!(f, "{volume}: {error}")?;
        }
        let (moved, untouched, failed) = (counted(self.moved.len(), "volume"), self.untouched.len(), self.failed.len());
        writeln!(f, "{moved} moved to {}, {untouched} with a primary elsewhere, {failed} failed", self.to)
    }
}

impl fmt::Display for Failbacks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for back in &self.volumes {
            write!(f, "{}: {back}", back.volume)?;
        }
        for FailedVolume { volume, error } in &self.failed {
            writeln!(f, "{volume}: {error}")?;
        }
        let (taken, untouched) = (counted(self.volumes.len(), "volume"), self.untouched.len());
        writeln!(f, "{taken} that a failover took from {}, {untouched} others, {} failed", self.to, self.failed.len())
    }
}
