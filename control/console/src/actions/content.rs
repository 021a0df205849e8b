//! The actions on what a volume holds: its tokens, quotas, snapshots and trash. Each has a plan, which makes its checks and changes nothing.

use farshore_control::internal::credentials::Source;
use farshore_control::internal::text::bytes;
use farshore_control::quotas::{QuotaSubject, QuotaView, parse_capacity, parse_group, parse_inodes, parse_user};
use farshore_control::snapshots::SnapshotRestore;
use farshore_control::token::{TokenInfo, TokenOptions, parse_lifetime};
use farshore_control::trash::Trashed;
use farshore_control::trash::{TrashFilter, TrashRestored};
use farshore_control::{Deployment, Error};
use farshore_types::name::{quoted, text};
use farshore_types::{Access, counted};
use serde::Deserialize;
use tokio::sync::Notify;

/// The values are those of the command line's options. An empty one leaves its option out.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(tag = "action", rename_all = "snake_case", deny_unknown_fields)]
pub enum Change {
    CreateToken(NewToken),
    RevokeToken {
        id: String,
    },
    SetQuota(NewLimits),
    DeleteQuota {
        kind: QuotaKind,
        of: String,
    },
    CreateSnapshot {
        #[serde(default)]
        name: String,
        path: String,
    },
    DeleteSnapshot {
        name: String,
    },
    RestoreSnapshot {
        name: String,
        path: String,
        #[serde(default)]
        to: String,
        #[serde(default)]
        replace: bool,
    },
    /// The path is in hexadecimal digits, because names are bytes.
    RestoreTrash {
        path: String,
        /// Where the version lies that the operator has chosen. If it is empty, any version will do.
        #[serde(default)]
        in_trash: String,
    },
}

/// The values of `action` that are a [`Change`].
pub const NAMES: [&str; 8] = [
    "create_token",
    "revoke_token",
    "set_quota",
    "delete_quota",
    "create_snapshot",
    "delete_snapshot",
    "restore_snapshot",
    "restore_trash",
];

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewToken {
    name: String,
    access: Access,
    subdir: String,
    /// Networks, separated by commas or blanks.
    #[serde(default)]
    from: String,
    #[serde(default)]
    expires: String,
    /// `REGION=/FILE` or `REGION=chain`, separated by commas.
    #[serde(default)]
    keys: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewLimits {
    kind: QuotaKind,
    /// A path, or the number of a user or a group.
    of: String,
    #[serde(default)]
    capacity: String,
    #[serde(default)]
    inodes: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum QuotaKind {
    Directory,
    User,
    Group,
}

/// What an action has done or would do, and the file of a new token.
pub struct Outcome {
    pub text: String,
    pub file: Option<String>,
}

impl From<String> for Outcome {
    fn from(text: String) -> Outcome {
        Outcome { text, file: None }
    }
}

fn given(value: &str) -> Option<&str> {
    Some(value).filter(|value| !value.is_empty())
}

fn shown(path: &str) -> String {
    quoted(path.as_bytes())
}

impl NewToken {
    fn networks(&self) -> impl Iterator<Item = &str> {
        self.from.split([',', ' ']).filter_map(given)
    }

    /// `None` for an entry that could be the credentials themselves.
    fn sources(&self) -> impl Iterator<Item = Option<(&str, &str)>> {
        let is_place =
            |(_, place): &(&str, &str)| *place == "chain" || (place.starts_with('/') && std::path::Path::new(place).is_file());
        self.keys.split(',').map(str::trim).filter_map(given).map(move |entry| entry.split_once('=').filter(is_place))
    }

    fn options(&self, volume: &str) -> Result<TokenOptions, Error> {
        let mut options = TokenOptions::new(volume, self.access, "");
        let wrong = |fix| Error::invalid(format!("{:?} is no duration", self.expires), fix);
        options.expires = given(&self.expires).map_or(Ok(None), parse_lifetime).map_err(wrong)?;
        (options.name, options.subdir) = (Some(self.name.clone()), self.subdir.clone());
        options.from = self.networks().map(str::to_owned).collect();
        let read = |(region, place): (&str, &str)| Ok((region.to_owned(), Source::parse(place.as_ref()).read()?));
        options.credentials = self.sources().flatten().map(read).collect::<Result<_, Error>>()?;
        Ok(options)
    }
}

fn described(token: &TokenInfo) -> String {
    let access = if token.operator { "an operator's".to_owned() } else { token.access.to_string() };
    let from = if token.from.is_empty() { "any address".to_owned() } else { token.from.join(", ") };
    let until = token.expires.as_deref().unwrap_or("it is revoked");
    format!("the token {} has {access} access to {}, from {from}, until {until}", shown(&token.name), shown(&token.subdir))
}

fn unconfirmed(regions: &[String]) -> String {
    regions.iter().map(|region| format!("\n{region} has not confirmed that yet, and follows when it has caught up")).collect()
}

impl QuotaKind {
    fn subject(self, of: &str) -> Result<QuotaSubject, Error> {
        let wrong = |fix| Error::invalid(format!("{of:?} is no user or group"), fix);
        Ok(match self {
            QuotaKind::Directory => QuotaSubject::Path(of.to_owned()),
            QuotaKind::User => QuotaSubject::User(parse_user(of.trim()).map_err(wrong)?),
            QuotaKind::Group => QuotaSubject::Group(parse_group(of.trim()).map_err(wrong)?),
        })
    }

    fn option(self) -> &'static str {
        match self {
            QuotaKind::Directory => "path",
            QuotaKind::User => "uid",
            QuotaKind::Group => "gid",
        }
    }
}

fn limits(space: Option<u64>, inodes: Option<u64>) -> String {
    let inodes =
        inodes.filter(|count| *count > 0).map_or_else(|| "any number of inodes".to_owned(), |count| counted(count, "inode"));
    format!("{} and {inodes}", space.filter(|count| *count > 0).map_or_else(|| "any space".to_owned(), bytes))
}

fn usage(quota: &QuotaView) -> String {
    let (subject, allowed) = (shown(&quota.subject()), limits(quota.max_bytes, quota.max_inodes));
    format!(
        "the quota of {subject} allows {allowed}; {} in {} are used",
        bytes(quota.used_bytes),
        counted(quota.used_inodes, "inode")
    )
}

impl NewLimits {
    async fn set(&self, deployment: &Deployment, is_plan: bool) -> Result<String, Error> {
        let space = given(&self.capacity)
            .map(parse_capacity)
            .transpose()
            .map_err(|fix| Error::invalid(format!("{:?} is no size", self.capacity), fix))?;
        let inodes = given(self.inodes.trim()).map(parse_inodes).transpose();
        let inodes = inodes.map_err(|fix| Error::invalid(format!("{:?} is no number of inodes", self.inodes), fix))?;
        let subject = self.kind.subject(&self.of)?;
        if !is_plan {
            return Ok(usage(&deployment.set_quota(None, &subject, (space, inodes)).await?));
        }
        let Some(now) = deployment.preview_quota(None, &subject, (space, inodes)).await? else {
            let kind = format!("{:?}", self.kind).to_lowercase();
            return Ok(format!("the {kind} {} gets a quota, which allows {}", shown(&self.of), limits(space, inodes)));
        };
        let (space, inodes) = (space.or(now.max_bytes), inodes.or(now.max_inodes));
        let is_below = |limit: Option<u64>, used: u64| limit.is_some_and(|limit| (1..used).contains(&limit));
        let is_full = is_below(space, now.used_bytes) || is_below(inodes, now.used_inodes);
        let warning = if is_full { "\nthat is less than is used: nothing is removed, but nothing can be added" } else { "" };
        Ok(format!("now {}\nthen it allows {}{warning}", usage(&now), limits(space, inodes)))
    }
}

fn staying(TrashRestored { older, earlier, .. }: &TrashRestored) -> String {
    let parts = [(*older, "a newer version has the same path"), (*earlier, "the directory was removed only later")];
    let lines = parts.into_iter().filter(|(count, _)| *count > 0);
    lines.map(|(count, why)| format!("\nleft in the trash, because {why}: {}", counted(count, "entry"))).collect()
}

async fn restore_trash(deployment: &Deployment, path: &str, chosen: &str, is_plan: bool) -> Result<String, Error> {
    let path = hex::decode(path).ok().filter(|path| !path.is_empty());
    let path =
        path.ok_or_else(|| Error::invalid("the path is not in hexadecimal digits", "take it from the list of the trash"))?;
    let (place, filter) = (quoted(&path), TrashFilter { path, ..TrashFilter::default() });
    let is_other = |newest: &Trashed| newest.exact_path.as_ref() == Some(&filter.path) && newest.in_trash != chosen;
    if !chosen.is_empty() && deployment.trash(&filter, 1).await?.entries.iter().any(is_other) {
        let fix = format!("search again to see both versions; a mount has the chosen one at {}", quoted(chosen.as_bytes()));
        return Err(Error::refused(format!("{place} was removed once more, and a restore would bring that version back"), fix));
    }
    if is_plan {
        let plan = deployment.preview_trash_restore(&filter).await?;
        if plan.failed > 0 {
            let fix = "a restore replaces nothing";
            return Err(Error::refused(plan.failures.join("\n"), fix));
        }
        return Ok(format!(
            "this brings {place} back, with {}; nothing is replaced{}",
            counted(plan.restored, "entry"),
            staying(&plan)
        ));
    }
    let done = deployment.restore_trash(&filter).await?;
    let text = format!("restored: {}{}", counted(done.restored, "entry"), staying(&done));
    if done.failed == 0 {
        Ok(text)
    } else {
        Err(Error::failed(format!("{text}\nfailed: {}", done.failed), done.failures.join("\n")))
    }
}

async fn restore_snapshot(
    deployment: &Deployment,
    restore: &SnapshotRestore,
    is_plan: bool,
    cancel: &Notify,
) -> Result<String, Error> {
    let (from, name) = (shown(restore.path.as_deref().unwrap_or("/")), &restore.name);
    if is_plan {
        let plan = deployment.preview_snapshot_restore(None, restore).await?;
        let aside = if plan.replaced.is_some() {
            "\nwhat is there now moves aside, to the same name with .replaced and the time"
        } else {
            ""
        };
        let (to, size) = (shown(&plan.path), format!("{} in {}", bytes(plan.bytes), counted(plan.inodes, "inode")));
        return Ok(format!("{to} becomes a copy of {from} in the snapshot {name}, with {size}; nothing is removed{aside}"));
    }
    let done = deployment.restore_snapshot_until(None, restore, cancel.notified()).await?;
    let aside = done.replaced.map(|path| format!("\nwhat was there is now {}", shown(&path))).unwrap_or_default();
    Ok(format!("restored {} from {name}: {}, {}{aside}", shown(&done.path), counted(done.inodes, "inode"), bytes(done.bytes)))
}

impl Change {
    /// An action's words go to the log, so values that could be credentials are refused, and not quoted (law 31).
    pub fn check(&self) -> Result<(), String> {
        match self {
            Change::CreateToken(token) if token.sources().any(|source| source.is_none()) => {
                Err("say where the credentials are, and never the credentials themselves: REGION=/PATH of a file on the console's machine, or \
                     REGION=chain".to_owned())
            }
            Change::RevokeToken { id } if farshore_types::TokenId::parse(id).is_none() => Err("that is not the id of a token".to_owned()),
            _ => Ok(()),
        }
    }

    /// The command that does the same: its verb, its arguments after the volume, and its options.
    pub fn words(&self, volume: &str) -> Vec<String> {
        let option = |name: &str, value: &str| given(value).map(|value| format!("--{name}={value}"));
        let (verb, rest): (&str, Vec<Option<String>>) = match self {
            Change::CreateToken(token) => {
                let first = [Some(format!("--{}", token.access)), option("name", &token.name), option("subdir", &token.subdir)];
                let keys = token.sources().flatten().map(|(region, place)| option("keys", &format!("{region}={place}")));
                let last = [option("expires", &token.expires), option("out", "FILE")];
                (
                    "token create",
                    first.into_iter().chain(token.networks().map(|it| option("from", it))).chain(keys).chain(last).collect(),
                )
            }
            Change::RevokeToken { id } => ("token revoke", vec![Some(id.clone())]),
            Change::SetQuota(NewLimits { kind, of, capacity, inodes }) => {
                ("quota set", vec![option(kind.option(), of), option("capacity", capacity), option("inodes", inodes)])
            }
            Change::DeleteQuota { kind, of } => ("quota delete", vec![option(kind.option(), of)]),
            Change::CreateSnapshot { name, path } => {
                ("snapshot create", vec![given(name).map(str::to_owned), option("path", path)])
            }
            Change::DeleteSnapshot { name } => ("snapshot delete", vec![Some(name.clone())]),
            Change::RestoreSnapshot { name, path, to, replace } => (
                "snapshot restore",
                vec![Some(name.clone()), option("path", path), option("to", to), replace.then(|| "--replace".to_owned())],
            ),
            Change::RestoreTrash { path, .. } => {
                return vec![
                    "trash".into(),
                    "restore".into(),
                    format!("{volume}:{}", text(&hex::decode(path).unwrap_or_default())),
                ];
            }
        };
        let mut rest = Vec::from_iter(rest.into_iter().flatten());
        // A snapshot's name, which comes first, may look like an option.
        if verb.starts_with("snapshot") && rest.first().is_some_and(|name| name.starts_with('-') && !name.contains('=')) {
            rest.insert(0, "--".to_owned());
            rest.rotate_left(2);
        }
        verb.split(' ').chain([volume]).map(str::to_owned).chain(rest).collect()
    }

    /// `deployment` has only the action's volume.
    pub async fn perform(&self, deployment: &Deployment, is_plan: bool, cancel: &Notify) -> Result<Outcome, Error> {
        let volume = &deployment.volume(None)?.name;
        let text = match self {
            Change::CreateToken(token) if is_plan => {
                let plan = described(&deployment.preview_token(&token.options(volume)?).await?);
                format!("{plan}\nits file has the credentials of the buckets, which reach every block")
            }
            Change::CreateToken(token) => {
                let (made, file) = deployment.create_token_text(&token.options(volume)?).await?;
                let text = format!("{}\nits id is {}{}", described(&made.token), made.token.id, unconfirmed(&made.unconfirmed));
                return Ok(Outcome { text, file: Some(file) });
            }
            Change::RevokeToken { id } if is_plan => {
                let known = deployment.tokens(None, None).await?.tokens.into_iter().find(|token| token.id == *id);
                let token = known
                    .ok_or_else(|| Error::refused(format!("{volume} has no token with this id"), "it may be revoked already"))?;
                format!(
                    "{}\nthen its clients get \"permission denied\"; the bucket credentials in its file work until you change them",
                    described(&token)
                )
            }
            Change::RevokeToken { id } => {
                format!("token {id} is revoked{}", unconfirmed(&deployment.revoke_token(volume, id).await?.unconfirmed))
            }
            Change::SetQuota(limits) => limits.set(deployment, is_plan).await?,
            Change::DeleteQuota { kind, of } if is_plan => {
                format!(
                    "now {}\nthen it has no limit; no file is removed",
                    usage(&deployment.quota(None, &kind.subject(of)?).await?)
                )
            }
            Change::DeleteQuota { kind, of } => {
                format!("deleted the quota of {}", shown(&deployment.delete_quota(None, &kind.subject(of)?).await?.subject()))
            }
            Change::CreateSnapshot { name, path } if is_plan => {
                deployment.check_new_snapshot(None, given(name), path).await?;
                format!("this takes a snapshot of {}, which keeps the blocks of its files until it is deleted", shown(path))
            }
            Change::CreateSnapshot { name, path } => {
                let taken = deployment.create_snapshot(None, given(name), path).await?;
                format!("{} shows {} as of {}", taken.location, shown(&taken.path), taken.taken)
            }
            Change::DeleteSnapshot { name } if is_plan => {
                let known = deployment.snapshots(None).await?.snapshots.into_iter().rfind(|known| known.name == *name);
                let it = known.ok_or_else(|| {
                    Error::refused(format!("{volume} has no snapshot named {name:?}"), "it may be deleted already")
                })?;
                format!(
                    "this deletes {name} for good: {} as of {}, with {}",
                    shown(&it.path),
                    it.taken,
                    counted(it.inodes, "inode")
                )
            }
            Change::DeleteSnapshot { name } => {
                deployment.delete_snapshot(None, name).await.map(|()| format!("the snapshot {name} is deleted"))?
            }
            Change::RestoreSnapshot { name, path, to, replace } => {
                let restore = SnapshotRestore {
                    name: name.clone(),
                    path: Some(path.clone()),
                    to: given(to).map(str::to_owned),
                    replace: *replace,
                };
                restore_snapshot(deployment, &restore, is_plan, cancel).await?
            }
            Change::RestoreTrash { path, in_trash } => restore_trash(deployment, path, in_trash, is_plan).await?,
        };
        Ok(text.into())
    }
}
