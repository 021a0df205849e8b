//! `farshore fence`: carries the newest lineage to a cluster that the other clusters do not reach (law 19).

use super::Common;
use super::clusters::{Clusters, NEEDED, USUAL};
use crate::error::CliError;
use crate::output::{print, print_json};

#[derive(Debug, clap::Args)]
pub struct Args {
    /// The old primary
    #[arg(long)]
    region: String,
    /// Only say what would happen
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    common: Common,
}

pub async fn run(Args { region: name, dry_run, common }: Args) -> Result<(), CliError> {
    let clusters = Clusters::of(&common)?;
    let region = clusters.region(&name)?;
    let survey = clusters.survey(Some(region), USUAL).await?;
    let (volume, primary, epoch, newest) = (&clusters.volume, survey.primary(), survey.epoch(), &survey.newest);
    if primary == name {
        let what = format!("{name} is the primary: no cluster that answers knows an epoch that outranks its epoch {epoch}");
        let mend = "only a newer epoch fences; run this where both regions answer, or start one with `farshore failover`";
        return Err(CliError::failed(what, mend));
    }
    let progress = super::spinner(&format!("waiting for {name} to confirm epoch {epoch}"));
    let standing = match survey.status_of(&name).and_then(|status| status.standing.clone()) {
        Some(_) if !dry_run => clusters.watch(region, Some(newest), NEEDED, |now| now.newest.rank() >= newest.rank()).await,
        status => status,
    };
    drop(progress);
    let Some(standing) = standing else {
        let mend = "run this on a machine that reaches both regions, or stop its nodes";
        return Err(CliError::failed(format!("{name} does not confirm that it knows epoch {epoch} of {primary}"), mend));
    };
    let role = standing.role;
    if common.json {
        print_json(&serde_json::json!({ "region": name, "role": role }));
    } else if standing.newest.rank() < newest.rank() {
        print(&format!("{name} ({role}) does not know epoch {epoch} of {primary}, and would take no writes once it does\n"));
        print(&format!("nothing was changed; next: farshore fence {volume} --region {name}\n"));
    } else {
        print(&format!("{name} ({role}) knows epoch {epoch} of {primary}, and takes no writes\n"));
        print(&format!("next: farshore failback {volume} --to {name} --dry-run\n"));
    }
    Ok(())
}
