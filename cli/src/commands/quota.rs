//! `farshore quota set | get | list | delete | check`: limits of a volume, its directories, users and groups.

use super::fsck;
use crate::deployment_args::{DeploymentArgs, VolumeArgs};
use crate::error::{CliError, Done, EXIT_DONE};
use crate::output::{Table, bytes, print, print_json};
use crate::place::Place;
use farshore_control::Deployment;
use farshore_control::quotas::{
    ExactSubject, NEARLY_FULL, QuotaList, QuotaView, parse_capacity, parse_group, parse_inodes, parse_user,
};
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;

pub const HELP: &str = "Space is counted by the lengths of files, in units of 4 KiB. See docs/guides/QUOTAS.md.";

#[derive(Debug, clap::Subcommand)]
pub enum Action {
    /// Create or change a quota, and wait until it is exact
    Set {
        #[command(flatten)]
        subject: Subject,
        /// The most space, such as 500MiB; a bare number counts GiB, and 0 means no limit
        #[arg(long, value_name = "SIZE", value_parser = parse_capacity)]
        capacity: Option<u64>,
        /// The most inodes, such as 50000 or 1M; 0 means no limit
        #[arg(long, value_name = "COUNT", value_parser = parse_inodes)]
        inodes: Option<u64>,
        #[command(flatten)]
        common: PlaceArgs,
    },
    /// Show one quota and its usage
    Get {
        #[command(flatten)]
        subject: Subject,
        #[command(flatten)]
        common: PlaceArgs,
    },
    /// Show all quotas and their usage
    List {
        #[command(flatten)]
        common: VolumeArgs,
    },
    /// Delete a quota
    Delete {
        #[command(flatten)]
        subject: Subject,
        #[command(flatten)]
        common: PlaceArgs,
    },
    /// Recount the usage of all quotas, as `fsck --metadata-only` does
    Check {
        /// Correct wrong counts
        #[arg(long)]
        repair: bool,
        #[command(flatten)]
        common: VolumeArgs,
    },
}

#[derive(Debug, clap::Args)]
#[group(multiple = false)]
pub struct Subject {
    /// A directory, from the volume's root; / is the whole volume. It can also stand in place of VOLUME, as VOLUME:/PATH or as a path in a mount
    #[arg(long)]
    path: Option<OsString>,
    /// The files of this user: its number, or its name on this machine
    #[arg(long, value_parser = parse_user)]
    uid: Option<u32>,
    /// The files of this group: its number, or its name on this machine
    #[arg(long, value_parser = parse_group)]
    gid: Option<u32>,
}

/// As [`VolumeArgs`], with a path of any bytes in the volume's place.
#[derive(Debug, clap::Args)]
pub struct PlaceArgs {
    /// The volume [default: the topology's first one]
    volume: Option<OsString>,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    world: DeploymentArgs,
}

impl Subject {
    /// The deployment, the volume, and what the quota limits.
    async fn named(self, args: &PlaceArgs) -> Result<(Deployment, Option<String>, ExactSubject), CliError> {
        let place = Place::of(args.volume.as_ref(), ("--path", self.path), args.world.clone()).await?;
        let subject = match (place.path, self.uid, self.gid) {
            (Some(path), None, None) => ExactSubject::Path(path.into_vec()),
            (None, Some(uid), _) => ExactSubject::User(uid),
            (None, _, Some(gid)) => ExactSubject::Group(gid),
            _ => {
                return Err(CliError::usage(
                    "a quota is about one directory, user or group",
                    "write VOLUME:/PATH, or one of --path, --uid and --gid",
                ));
            }
        };
        Ok((place.world.location_for(args.json).with_volume(place.volume.as_deref()).await?, place.volume, subject))
    }
}

pub async fn run(action: Action) -> Done {
    let (quota, json) = match action {
        Action::Set { subject, capacity, inodes, common } => {
            let (deployment, volume, subject) = subject.named(&common).await?;
            (deployment.set_quota_of(volume.as_deref(), &subject, (capacity, inodes)).await?, common.json)
        }
        Action::Get { subject, common } => {
            let (deployment, volume, subject) = subject.named(&common).await?;
            (deployment.quota_of(volume.as_deref(), &subject).await?, common.json)
        }
        Action::Delete { subject, common } => {
            let (deployment, volume, subject) = subject.named(&common).await?;
            let deleted = deployment.delete_quota_of(volume.as_deref(), &subject).await?;
            if !common.json {
                print(&format!("deleted the quota of {}\n", deleted.subject()));
                return Ok(EXIT_DONE);
            }
            (deleted, common.json)
        }
        Action::List { common: VolumeArgs { volume, json, world } } => {
            let deployment = world.location_for(json).with_volume(volume.as_deref()).await?;
            let list = deployment.quotas(volume.as_deref()).await?;
            if json {
                print_json(&list);
            } else {
                print(&text(&list));
            }
            return Ok(EXIT_DONE);
        }
        Action::Check { repair, common: VolumeArgs { volume, json, world } } => {
            return fsck::run(fsck::Args { volume, repair, metadata_only: true, world, json }).await;
        }
    };
    if json {
        print_json(&quota);
    } else {
        print(&table(&[quota]));
    }
    Ok(EXIT_DONE)
}

fn table(quotas: &[QuotaView]) -> String {
    let mut table = Table::new(&["QUOTA", "SPACE", "LIMIT", "INODES", "LIMIT", "USE"]);
    for quota in quotas {
        let warning = if quota.fullness() >= NEARLY_FULL { " !" } else { "" };
        table.row(vec![
            quota.subject(),
            bytes(quota.used_bytes),
            quota.max_bytes.map_or_else(|| "-".to_owned(), bytes),
            quota.used_inodes.to_string(),
            quota.max_inodes.map_or_else(|| "-".to_owned(), |limit| limit.to_string()),
            format!("{}%{warning}", (quota.fullness() * 100.0).floor()),
        ]);
    }
    table.render()
}

fn text(list: &QuotaList) -> String {
    if list.quotas.is_empty() {
        return "the volume has no quota\n".to_owned();
    }
    let mut lines = table(&list.quotas);
    if list.is_counting {
        lines.push_str("usage is still being counted, so these figures are too low\n");
    }
    if list.reserved_bytes > 0 {
        let (space, inodes) = (bytes(list.reserved_bytes), list.reserved_inodes);
        lines.push_str(&format!("clients with write-back have reserved {space} and {inodes} inodes from each quota\n"));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_and_a_group_are_numbers_or_names() {
        assert_eq!(
            [parse_user("root"), parse_user("1234"), parse_group("root"), parse_group("7")],
            [Ok(0), Ok(1234), Ok(0), Ok(7)]
        );
        assert!(parse_user("no such user").is_err() && parse_group("-1").is_err());
    }

    #[test]
    fn a_bare_capacity_counts_gibibytes() {
        assert_eq!(["2", "8KiB", "0", "much"].map(|text| parse_capacity(text).ok()), [Some(2 << 30), Some(8192), Some(0), None]);
    }
}
