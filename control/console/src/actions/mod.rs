//! The operator's actions on the page. Each is an operation of `farshore-control`, so it has the checks and the text of its command.
//!
//! A handover, an upgrade, and a change of the regions or of what a volume holds each run only after their dry run has succeeded a short while ago.

mod content;
mod jobs;
mod operations;
mod program;

pub(crate) use jobs::{Jobs, Performer};
pub(crate) use operations::Operations;
pub(crate) use program::Program;

use farshore_control::regions::region_url;
use farshore_types::BucketUrl;
use serde::Deserialize;
use std::path::Path;

/// Pauses, limits and write-offs name this user.
const USER: &str = "console";
/// The name of an exported loss manifest, in the directory of the export.
const MANIFEST_FILE: &str = "manifest.jsonl";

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
    Upgrade {
        #[serde(default)]
        dry_run: bool,
    },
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
    /// The directory is on the console's machine.
    ExportLosses {
        directory: String,
    },
    DismissLosses {
        #[serde(default)]
        without_export: bool,
    },
    Invite {
        name: String,
        region: String,
    },
    RevokeInvitation {
        id: String,
    },
    /// An empty `mirror` means none.
    AddVolume {
        name: String,
        primary: String,
        #[serde(default)]
        mirror: String,
    },
    DestroyVolume {
        name: String,
        confirm: String,
    },
    AddTarget(NewTarget),
    RemoveTarget {
        region: String,
        #[serde(default)]
        dry_run: bool,
    },
    /// [`Action::of_json`] reads it.
    #[serde(skip)]
    Content {
        change: content::Change,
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
    /// An action's words go to the log, so values that could be credentials are refused, and not quoted (law 31).
    fn check(&self) -> Result<(), String> {
        let url = region_url(&self.bucket).map_err(|_| "write the bucket's URL, or the path of a directory")?;
        BucketUrl::parse(&url).map_err(|error| format!("the bucket's URL is wrong: {}; {}", error.rule, error.fix))?;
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
    pub(crate) fn of_json(mut request: serde_json::Value) -> serde_json::Result<Action> {
        if !request["action"].as_str().is_some_and(|name| content::NAMES.contains(&name)) {
            return serde_json::from_value(request);
        }
        let dry_run =
            request.as_object_mut().and_then(|fields| fields.remove("dry_run")).map_or(Ok(false), serde_json::from_value)?;
        Ok(Action::Content { change: serde_json::from_value(request)?, dry_run })
    }

    /// A token's file has the credentials of all buckets.
    pub(crate) fn gives_credentials(&self) -> bool {
        matches!(self, Action::Content { change: content::Change::CreateToken(_), .. })
    }

    /// Whether the action lets hosts in, or writes files on the console's machine. A volume's token may do neither.
    pub(crate) fn is_about_hosts(&self) -> bool {
        matches!(self, Action::Invite { .. } | Action::RevokeInvitation { .. } | Action::ExportLosses { .. })
    }

    /// Whether the action needs the nodes and the primary to stay as they are, or changes them.
    fn is_exclusive(&self) -> bool {
        let is_handover = matches!(self, Action::Switchover { .. } | Action::Failover { .. } | Action::Failback { .. });
        let is_about_losses = matches!(self, Action::ExportLosses { .. } | Action::DismissLosses { .. });
        (is_handover || is_about_losses || self.is_about_deployment()) && !self.is_dry_run()
    }

    /// Whether two actions must not run together. Volumes fail over independently, but share their nodes.
    fn conflicts_with(&self, other: &Action, is_same_volume: bool) -> bool {
        let is_shared = is_same_volume || self.is_about_deployment() || other.is_about_deployment();
        let is_repetition = is_same_volume && self == other && !self.is_dry_run();
        is_repetition || (is_shared && self.is_exclusive() && other.is_exclusive())
    }

    /// Whether the operation itself answers a cancellation, because it would leave a tree half replaced if it were broken off.
    fn ends_in_order(&self) -> bool {
        matches!(self, Action::Content { change: content::Change::RestoreSnapshot { .. }, dry_run: false })
    }

    fn is_dry_run(&self) -> bool {
        matches!(
            self,
            Action::DryRun { .. }
                | Action::Upgrade { dry_run: true }
                | Action::AddTarget(NewTarget { dry_run: true, .. })
                | Action::RemoveTarget { dry_run: true, .. }
                | Action::Content { dry_run: true, .. }
        )
    }

    pub(crate) fn is_about_volumes(&self) -> bool {
        matches!(self, Action::AddVolume { .. } | Action::DestroyVolume { .. })
    }

    /// Whether the action changes or stops something that all volumes share: the nodes, or the topology. An upgrade counts, because it
    /// keeps the nodes from going back to an earlier release.
    pub(crate) fn is_about_deployment(&self) -> bool {
        matches!(self, Action::Restart {} | Action::Upgrade { .. }) || self.is_about_volumes() || self.is_about_regions()
    }

    fn is_about_regions(&self) -> bool {
        matches!(self, Action::AddTarget(_) | Action::RemoveTarget { .. })
    }

    /// The words of the command that does the same. Each value is joined to its option, so that none can be taken for an option itself.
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
            Action::Upgrade { dry_run } => {
                return ["upgrade", volume, if *dry_run { "--dry-run" } else { "--yes" }].map(str::to_owned).into();
            }
            Action::AddVolume { name, primary, mirror } => {
                let mirror = (!mirror.is_empty()).then(|| format!("--mirror={mirror}"));
                return ["format".to_owned(), name.clone(), format!("--primary={primary}")].into_iter().chain(mirror).collect();
            }
            Action::DestroyVolume { name, confirm } => {
                return vec!["destroy".to_owned(), name.clone(), format!("--confirm={confirm}")];
            }
            Action::Content { change, .. } => return change.words(volume),
            Action::ExportLosses { directory } => {
                let options = [format!("--manifest={directory}/{MANIFEST_FILE}"), format!("--export={directory}")];
                return ["manifest", "export", volume].map(str::to_owned).into_iter().chain(options).collect();
            }
            Action::DismissLosses { without_export } => {
                return ["manifest", "dismiss", volume]
                    .into_iter()
                    .chain(without_export.then_some("--yes"))
                    .map(str::to_owned)
                    .collect();
            }
            Action::Invite { name, region } => {
                return vec!["node".into(), "invite".into(), name.clone(), format!("--region={region}")];
            }
            Action::RevokeInvitation { id } => return ["node", "revoke", id].map(str::to_owned).into(),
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
            Action::Upgrade { dry_run: false } => return Some(Action::Upgrade { dry_run: true }),
            Action::AddTarget(target) if !target.dry_run => {
                return Some(Action::AddTarget(NewTarget { dry_run: true, ..target.clone() }));
            }
            Action::RemoveTarget { region, dry_run: false } => {
                return Some(Action::RemoveTarget { region: region.clone(), dry_run: true });
            }
            Action::Content { change, dry_run: false } => return Some(Action::Content { change: change.clone(), dry_run: true }),
            _ => return None,
        };
        Some(Action::DryRun { verb, region: region.clone() })
    }
}
