//! The arguments of `farshore mount`.

use super::tuning::TuningArgs;
use super::writeback::WriteBackArgs;
use crate::bucket_args::{self, Source};
use crate::cache::CacheArgs;
use crate::commands::cache::GroupArgs;
use crate::commands::consistency::Mode;
use crate::deployment_args::{DeploymentArgs, KeyArgs};
use crate::exporter::MetricsArgs;
use crate::mounting;
use farshore_client::fuse::MountFlags;
use std::path::PathBuf;

/// Environment variables that pass keys to a mount in the background. Arguments would be visible to every user of the machine.
pub(super) const ENV_ACCESS: &str = "FARSHORE_ACCESS_KEY";
pub(super) const ENV_SECRET: &str = "FARSHORE_SECRET_KEY";
pub(super) const ENV_ACCESS2: &str = "FARSHORE_ACCESS_KEY2";
pub(super) const ENV_SECRET2: &str = "FARSHORE_SECRET_KEY2";

#[derive(Debug, clap::Args)]
#[command(args_override_self = true)]
pub struct Args {
    /// The volume's name, VOLUME:/PATH for --subdir, or farshore://HOST:PORT,HOST:PORT/VOLUME with --token
    pub volume: String,
    /// The directory to mount on; it is made if it does not exist
    pub dir_to_mount_on: PathBuf,
    /// Show this directory of the volume as the mount's root; a mount that can write makes it if it does not exist
    #[arg(long, value_name = "PATH")]
    pub subdir: Option<String>,
    /// The region of this machine: its bucket is used first, and its nodes answer reads of metadata [default: the primary region; with only a token, the nearest one]
    #[arg(long)]
    pub region: Option<String>,
    /// What a mount in a mirror's region sees of changes in other regions [default: close-to-open; with --read-only: region]
    #[arg(long, value_name = "MODE", value_enum)]
    pub consistency: Option<Mode>,
    /// Mount read-only; with the region of a mirror, its metadata is read there too
    #[arg(long)]
    pub read_only: bool,
    /// Use the other region's bucket first, but read all metadata at the primary; --region alone reads faster
    #[arg(long)]
    pub flip: bool,
    /// Use this bucket first instead of the region's own, for this mount only: a URL or a region's name; with --bucket2: the primary's bucket
    #[arg(long, value_name = "URL")]
    pub bucket: Option<String>,
    /// Access key for --bucket, or else for the primary's bucket; other users see arguments, so better set the variable
    #[arg(long, env = ENV_ACCESS, hide_env_values = true)]
    pub access_key: Option<String>,
    /// Its secret key; other users see arguments, so better set the variable
    #[arg(long, env = ENV_SECRET, hide_env_values = true)]
    pub secret_key: Option<String>,
    /// Its credentials in place of these keys: a file, env=PREFIX or chain
    #[arg(long, value_name = "SOURCE", value_parser = bucket_args::source())]
    pub credentials: Option<Source>,
    /// Reach the other region's bucket at this URL; with --flip it is used first
    #[arg(long, value_name = "URL")]
    pub bucket2: Option<String>,
    /// Access key for the other region's bucket
    #[arg(long, env = ENV_ACCESS2, hide_env_values = true)]
    pub access_key2: Option<String>,
    /// Its secret key
    #[arg(long, env = ENV_SECRET2, hide_env_values = true)]
    pub secret_key2: Option<String>,
    #[command(flatten)]
    pub cache: CacheArgs,
    #[command(flatten)]
    pub group: GroupArgs,
    /// Read from the cache group, but be no member of it
    #[arg(long, requires = "cache_group", conflicts_with_all = ["group_listen", "group_weight", "group_grace"])]
    pub no_sharing: bool,
    #[command(flatten)]
    pub key: KeyArgs,
    /// Also cache the whole blocks of large files that this mount writes. Otherwise they are cached when they are read
    #[arg(long, alias = "cache-large-write")]
    pub cache_writes: bool,
    /// Answer with an error when a bucket or the cluster has not answered for this long, such as 30s [default: wait until it does]
    #[arg(long, value_name = "DURATION")]
    pub soft: Option<String>,
    /// Run in the background; the command returns once the directory is mounted
    #[arg(long, visible_alias = "background-mount", short = 'd')]
    pub background: bool,
    /// If a volume is mounted there already, replace its process without a failed call, as for an upgrade
    #[arg(long)]
    pub takeover: bool,
    /// Log to this file once the directory is mounted [default: stderr; in the background a file that the command names]
    #[arg(long, value_name = "FILE")]
    pub log: Option<PathBuf>,
    /// Also mount it at every boot: write it into /etc/fstab, and link /sbin/mount.farshore
    #[arg(long)]
    pub update_fstab: bool,
    /// Neither copy blocks between regions nor merge small writes in the background
    #[arg(long)]
    pub no_bgjob: bool,
    /// Let other users access the mount
    #[arg(long)]
    pub allow_other: bool,
    /// Options as in /etc/fstab, separated by commas: any of this command without its dashes, and those of mount(8) such as noexec, suid and dev
    #[arg(short = 'o', value_name = "OPTIONS", value_parser = mounting::options::generic)]
    pub generic: Vec<String>,
    /// When new files and changed attributes are durable
    #[arg(long, value_name = "WHEN", value_enum, default_value_t)]
    pub durable: When,
    #[command(flatten)]
    pub writeback: WriteBackArgs,
    #[command(flatten)]
    pub tuning: TuningArgs,
    #[command(flatten)]
    pub metrics: MetricsArgs,
    #[command(flatten)]
    pub world: DeploymentArgs,
}

/// `--durable`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum When {
    /// When the call that made or changed them returns
    #[default]
    Call,
    /// With the file's data, when its close or fsync returns: faster for many small files
    Close,
}

impl Args {
    pub(super) fn flags(&self) -> MountFlags {
        mounting::options::flags(&self.generic).read_only_if(self.read_only)
    }
}
