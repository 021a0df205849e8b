//! The options of a mount that limit its traffic, set the times of its caches, or change who its callers are. They have the names that
//! JuiceFS gives them, and a number without a unit has JuiceFS's meaning.

use crate::cache::MetadataCacheArgs;
use crate::error::CliError;
use crate::moment;
use farshore_client::fuse::{AtimeMode, MountFlags, MountSettings};
use farshore_client::internal::{ClientConfig, TransferLimits};
use farshore_types::topology::units;
use std::num::{NonZeroU32, NonZeroU64};
use std::ops::RangeInclusive;
use std::time::Duration;

/// The sizes that the write buffer may have, in bytes: from the kernel's largest write on.
const BUFFER_SIZES: RangeInclusive<u64> = 1 << 20..=1 << 40;
/// The lowest limit of a rate, in bytes a second. Below it a transfer would be silent for longer than a bucket waits.
const RATE_MIN: u64 = 64 << 10;

#[derive(Debug, clap::Args)]
pub struct TuningArgs {
    /// Upload at most this many blocks at once [default: as many as make the link faster, up to 64]
    #[arg(long, value_name = "NUMBER", value_parser = count)]
    max_uploads: Option<NonZeroU32>,
    /// Memory for data that is written and not yet committed; a bare number counts MiB [default: 300MiB]
    #[arg(long, value_name = "SIZE", value_parser = buffer_size)]
    pub buffer_size: Option<u64>,
    /// Send at most this much to the buckets, such as 10MiB/s; a bare number counts Mbit/s, and 0 is no limit
    #[arg(long, value_name = "RATE", value_parser = rate)]
    upload_limit: Option<u64>,
    /// Receive at most this much from the buckets; a bare number counts Mbit/s, and 0 is no limit
    #[arg(long, value_name = "RATE", value_parser = rate)]
    download_limit: Option<u64>,
    /// How long the kernel may use attributes; a bare number counts seconds [default: 0.9s]
    #[arg(long, value_name = "DURATION", value_parser = moment::duration)]
    attr_cache: Option<Duration>,
    /// How long the kernel may use the names of files [default: 0.9s]
    #[arg(long, value_name = "DURATION", value_parser = moment::duration)]
    entry_cache: Option<Duration>,
    /// How long the kernel may use the names of directories [default: 0.9s]
    #[arg(long, value_name = "DURATION", value_parser = moment::duration)]
    dir_entry_cache: Option<Duration>,
    /// How long a file may be opened again for reading without asking the cluster; this gives up close-to-open consistency [default: 0]
    #[arg(long, value_name = "DURATION", value_parser = moment::duration)]
    open_cache: Option<Duration>,
    #[command(flatten)]
    pub metadata: MetadataCacheArgs,
    /// When reads change the access time [default: noatime, unless -o names a mode]
    #[arg(long, value_name = "MODE", value_enum)]
    atime_mode: Option<Atime>,
    /// Let root act as this user and group, with their permissions
    #[arg(long, value_name = "UID:GID", value_parser = ids)]
    root_squash: Option<(u32, u32)>,
    /// Let containers with a user namespace of their own bind the mount with mapped ids; it needs Linux 6.12
    #[arg(long, requires = "allow_other", conflicts_with = "root_squash")]
    idmap: bool,
}

/// `--atime-mode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Atime {
    /// Never
    #[value(name = "noatime")]
    Never,
    /// If it is not after the last change, or is a day old
    #[value(name = "relatime")]
    Relative,
    /// Always, at most once a second
    #[value(name = "strictatime")]
    Strict,
}

impl TuningArgs {
    fn asks_for_atime(&self) -> bool {
        self.atime_mode.is_some_and(|mode| mode != Atime::Never)
    }

    /// Refuses options that this client could not honour.
    pub fn check(&self, config: &ClientConfig) -> Result<(), CliError> {
        if self.asks_for_atime() && config.is_read_only() {
            return Err(CliError::usage("--atime-mode: a read-only mount cannot change access times", "leave the option out"));
        }
        Ok(())
    }

    pub fn limits(&self) -> TransferLimits {
        TransferLimits {
            uploads: self.max_uploads,
            upload_rate: self.upload_limit.and_then(NonZeroU64::new),
            download_rate: self.download_limit.and_then(NonZeroU64::new),
        }
    }

    /// The settings for a mount of the whole volume. `-o relatime` is only a wish, as on any file system that cannot be written.
    pub fn settings(&self, flags: MountFlags) -> MountSettings {
        let mut settings = MountSettings::default();
        settings.attr_cache = self.attr_cache.unwrap_or(settings.attr_cache);
        settings.entry_cache = self.entry_cache.unwrap_or(settings.entry_cache);
        settings.dir_entry_cache = self.dir_entry_cache.unwrap_or(settings.dir_entry_cache);
        settings.open_cache = self.open_cache.unwrap_or(settings.open_cache);
        (settings.root_squash, settings.idmap) = (self.root_squash, self.idmap);
        settings.atime = match self.atime_mode {
            None => flags.atime_mode(),
            Some(Atime::Never) => AtimeMode::Noatime,
            Some(Atime::Relative) => AtimeMode::Relatime,
            Some(Atime::Strict) => AtimeMode::Strictatime,
        };
        settings
    }

    /// The options that explain to an operator why a mount is slow, or shows old data.
    pub fn for_operators(&self) -> impl Iterator<Item = String> {
        let limits = self.limits();
        let words = [
            limits.upload_rate.map(|rate| format!("upload-limit={rate}B/s")),
            limits.download_rate.map(|rate| format!("download-limit={rate}B/s")),
            self.open_cache.filter(|time| !time.is_zero()).map(|time| format!("open-cache={time:?}")),
            self.metadata.metadata_cache.map(|files| format!("metadata-cache={files}")),
        ];
        words.into_iter().flatten()
    }
}

/// Adds the unit to a number that has none.
fn with_unit(text: &str, unit: &str) -> String {
    let text = text.trim();
    if text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.') { format!("{text}{unit}") } else { text.to_owned() }
}

fn count(text: &str) -> Result<NonZeroU32, &'static str> {
    text.parse().map_err(|_| "write a whole number above 0, for example 20")
}

fn buffer_size(text: &str) -> Result<u64, &'static str> {
    let size = units::parse_size(&with_unit(text, "MiB")).map(|size| size.0).filter(|size| BUFFER_SIZES.contains(size));
    size.ok_or("write a size from 1MiB to 1TiB, for example 1GiB; a bare number counts MiB")
}

pub fn rate(text: &str) -> Result<u64, &'static str> {
    let rate = units::parse_rate(&with_unit(text, "Mbit/s")).map(|rate| rate.0).filter(|rate| *rate == 0 || *rate >= RATE_MIN);
    rate.ok_or("write 0 for no limit, or a rate from 64KiB/s on, such as 10MiB/s or 80Mbit/s; a bare number counts Mbit/s")
}

/// The id with all bits set means "unchanged" to chown(2), so nobody has it.
fn ids(text: &str) -> Result<(u32, u32), &'static str> {
    let id = |text: &str| text.parse::<u32>().ok().filter(|id| *id != u32::MAX);
    let ids = text.split_once(':').and_then(|(uid, gid)| id(uid).filter(|uid| *uid != 0).zip(id(gid)));
    ids.ok_or("write the numbers of a user other than root and of a group, for example 65534:65534")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bare_number_means_what_it_means_in_juicefs() {
        assert_eq!(
            ["300", "300M", "0.5", "4GiB"].map(|text| buffer_size(text).ok()),
            [Some(300 << 20), Some(300 << 20), None, Some(4 << 30)]
        );
        assert_eq!(["80", "80Mbps", "10MB/s", "0"].map(rate), [Ok(10_000_000), Ok(10_000_000), Ok(10_000_000), Ok(0)]);
        assert_eq!(ids("65534:0"), Ok((65534, 0)));
        assert!(["", "-1", "fast", "1KiB/s", "5mb/s"].into_iter().all(|text| rate(text).is_err()));
        assert!(["", "7", "0:0", "a:b", "1:2:3", "4294967295:1"].into_iter().all(|text| ids(text).is_err()));
        assert!(count("0").is_err() && buffer_size("314572800").is_err());
    }
}
