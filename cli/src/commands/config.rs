//! `farshore config`: the settings of a volume that runs, and to whose bucket the clients of a region write.

use crate::deployment_args::DeploymentArgs;
use crate::error::{CliError, Done, EXIT_DONE};
use crate::output::{Table, bytes, print, print_json};
use farshore_control::deployment::running::Running;
use farshore_types::{BucketUrl, RegionChange, RegionRecord, RegionState, VolumeRecord};
use farshore_wire::admin::AdminCall;

#[derive(Debug, clap::Args)]
pub struct Args {
    /// The volume [default: the topology's only one]
    pub volume: Option<String>,
    /// Let the clients of a region write to the bucket of another one first: its name or its URL. REGION=REGION ends that
    #[arg(long, value_name = "REGION=BUCKET")]
    pub bucket: Option<String>,
    #[command(flatten)]
    pub world: DeploymentArgs,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

pub const HELP: &str = "\
With --bucket, mounts change while programs write, and nobody remounts. It does not concern those that were mounted with a --bucket of their own.";

pub async fn run(args: Args) -> Done {
    let world = args.world.location().running()?;
    world.volume(args.volume.as_deref())?;
    let mut running = Running::load(&world).await?;
    if let Some(asked) = &args.bucket {
        let (from, to) = parse(&running.volume, asked)?;
        let change = RegionChange::WriteTo { region: from.id, to: Some(to.id) };
        running.call(&AdminCall::Region { change }).await?;
        running.refresh().await?;
    }
    if args.json {
        print_json(&running.volume);
    } else {
        print(&text(&running.volume));
    }
    Ok(EXIT_DONE)
}

/// The regions in `REGION=BUCKET`: whose clients write, and to whose bucket.
fn parse<'v>(volume: &'v VolumeRecord, asked: &str) -> Result<(&'v RegionRecord, &'v RegionRecord), CliError> {
    let known = || volume.present().map(|region| region.name.as_str()).collect::<Vec<_>>().join(", ");
    let unknown = |what: String| CliError::usage(what, format!("the volume's regions are {}", known()));
    let Some((from, to)) = asked.split_once('=') else {
        return Err(CliError::usage(format!("--bucket: {asked:?} names no region"), "write REGION=BUCKET"));
    };
    let from = volume.region(from).ok_or_else(|| unknown(format!("--bucket: the volume has no region {from:?}")))?;
    let is_at = |region: &&RegionRecord| {
        let urls = BucketUrl::parse(to).ok().zip(BucketUrl::parse(&region.address).ok());
        urls.is_some_and(|(asked, known)| asked.has_location_of(&known))
    };
    let found = volume.region(to).or_else(|| volume.present().find(is_at));
    let to = found.ok_or_else(|| unknown(format!("--bucket: {to:?} is no region of the volume, and no bucket of one")))?;
    if to.state != RegionState::Active {
        return Err(CliError::usage(format!("--bucket: {} is being removed", to.name), "name another region"));
    }
    Ok((from, to))
}

fn text(volume: &VolumeRecord) -> String {
    let mut table = Table::new(&["REGION", "ROLE", "BUCKET", "CLIENTS WRITE TO"]);
    for region in volume.present() {
        let role = match (region.state, region.cluster) {
            (RegionState::Leaving { .. }, _) => "leaving",
            (_, Some(_)) => "cluster",
            (_, None) => "data",
        };
        let first = volume.first_bucket_of(&region.name).map_or("-", |first| &first.name);
        table.row(vec![region.name.clone(), role.into(), region.address.clone(), first.into()]);
        for former in &region.former {
            table.row(vec![String::new(), "former".into(), former.address.clone(), "-".into()]);
        }
    }
    format!("{}  blocks of {}\n{}", volume.name, bytes(volume.block_size.into()), table.render())
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_types::{FormerBucket, Incarnation, LogIndex};

    #[test]
    fn a_region_is_named_by_its_name_or_the_url_of_its_bucket() {
        let mut volume = VolumeRecord::sample("demo", &["us", "eu", "ap"]);
        for region in &mut volume.regions {
            region.address = format!("file:///{}", region.name);
        }
        volume.regions[2].state = RegionState::Leaving { since: LogIndex(1) };
        let pair = |asked| parse(&volume, asked).map(|(from, to)| (from.name.clone(), to.name.clone()));
        let found = Ok(("us".to_owned(), "eu".to_owned()));
        assert_eq!((pair("us=eu"), pair("us=file:///eu")), (found.clone(), found));
        for (asked, says) in [("us", "names no region"), ("mars=eu", "mars"), ("us=file:///mars", "mars"), ("us=ap", "removed")] {
            assert!(pair(asked).unwrap_err().what.contains(says), "{asked}");
        }
        volume.regions[0].writes_to = Some(volume.regions[1].id);
        let former = FormerBucket { incarnation: Incarnation(0), address: "file:///old".into(), since: LogIndex(4) };
        volume.regions[0].former.push(former);
        let said = text(&volume);
        let line = |of: &str| said.lines().find(|line| line.contains(of)).unwrap().split_whitespace().collect::<Vec<_>>();
        assert_eq!(line("file:///us"), ["us", "cluster", "file:///us", "eu"]);
        assert_eq!(line("file:///old"), ["former", "file:///old", "-"]);
        assert_eq!(line("file:///ap")[1], "leaving");
    }
}
