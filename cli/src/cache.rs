//! The options of the cache on disk, of mounts and of `warmup`.

use crate::error::CliError;
use crate::output::{bytes, note};
use farshore_client::Volume;
use farshore_client::internal::connecting::SYSTEM_CACHE_DIR;
use farshore_client::internal::{ClientConfig, FreeSpace};
use farshore_control::Deployment;
use farshore_types::topology::units;
use std::ffi::{CString, OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};

/// A bare `--cache-size` counts MiB as in JuiceFS, but from this number on bytes, as in release 7dc3be6. Nobody means 16 TiB by it.
const BARE_BYTES_MIN: u64 = 1 << 24;

#[derive(Clone, Debug, Default, clap::Args)]
pub struct MetadataCacheArgs {
    /// Keep the names and attributes of at most this many files in memory; with 0 every open asks the cluster [default: 1048576]
    #[arg(long, value_name = "FILES", value_parser = files)]
    pub metadata_cache: Option<u32>,
}

impl MetadataCacheArgs {
    pub fn apply(&self, volume: &Volume) {
        if let Some(files) = self.metadata_cache {
            volume.set_metadata_cache(files as usize);
        }
    }
}

fn files(text: &str) -> Result<u32, &'static str> {
    text.parse().map_err(|_| "write a number of files below 4294967296, for example 4000000; each takes about 700 bytes")
}

#[derive(Clone, Debug, Default, clap::Args)]
pub struct CacheArgs {
    /// Cache blocks on disk in these directories, separated by colons; patterns such as /disk*/cache stand for what is there [default: `cache`
    /// in the deployment's directory, else /var/cache/farshore]. The first one also keeps data that cannot be uploaded for a while
    #[arg(long, value_name = "DIRS")]
    pub cache_dir: Option<OsString>,
    /// Largest size of the cache on disk, in all its directories together; 0: cache in memory only [default: 10GiB]
    #[arg(long, value_name = "SIZE")]
    pub cache_size: Option<String>,
    /// Space that the cache leaves free on each disk: a size, or a part such as 10% [default: 10%]
    #[arg(long, value_name = "SIZE", alias = "free-space-ratio")]
    pub free_space: Option<String>,
}

impl CacheArgs {
    /// Whether any of the options is given.
    pub fn is_given(&self) -> bool {
        self.cache_dir.is_some() || self.cache_size.is_some() || self.free_space.is_some()
    }

    /// Sets up the client's cache. Without `--cache-dir` all clients of this machine share one directory, if it can be written.
    pub fn apply(&self, world: &Deployment, config: &mut ClientConfig) -> Result<(), CliError> {
        if let Some(text) = &self.cache_size {
            let wrong = || CliError::usage(format!("--cache-size: {text:?} is not a size"), "write for example 10GiB");
            config.cache_size = units::parse_size(text).ok_or_else(wrong)?.0;
            if let Ok(number @ 1..) = text.trim().parse::<u64>() {
                let (unit, scale) = if number < BARE_BYTES_MIN { ("MiB", 1 << 20) } else { ("bytes", 1) };
                config.cache_size = number * scale;
                note(&format!("note: --cache-size {number} has no unit, and counts {unit}: {}", bytes(config.cache_size)));
            }
        }
        if let Some(text) = &self.free_space {
            let mend = "write for example 10%, or 20GiB";
            let what = || format!("--free-space: {text:?} is neither a size nor a part of the disk");
            config.cache_free = free_space(text).ok_or_else(|| CliError::usage(what(), mend))?;
        }
        config.cache_dirs = match &self.cache_dir {
            Some(list) => directories(list)?,
            None if config.cache_size == 0 => vec![],
            None => Some(default_dir(world)).filter(|directory| is_writable(directory)).into_iter().collect(),
        };
        Ok(())
    }
}

fn default_dir(world: &Deployment) -> PathBuf {
    if world.dir.exists() { world.dir.cache() } else { PathBuf::from(SYSTEM_CACHE_DIR) }
}

/// Whether this user may write to a directory. Creates a missing one for this user alone, because the cache holds file contents.
fn is_writable(directory: &Path) -> bool {
    let written = crate::log_file::prepare_private(directory);
    if let Err(error) = &written {
        tracing::info!("blocks are cached in memory only, because {} cannot be written: {error}", directory.display());
    }
    written.is_ok()
}

/// Reads a size with its unit. JuiceFS counts in MiB and others in bytes, so a bare number other than 0 is refused.
fn size(text: &str) -> Option<u64> {
    let is_bare = text.trim().bytes().all(|byte| byte.is_ascii_digit());
    units::parse_size(text).map(|size| size.0).filter(|size| *size == 0 || !is_bare)
}

/// Reads `10%`, `0.1` or a size.
fn free_space(text: &str) -> Option<FreeSpace> {
    let text = text.trim();
    let (number, whole) = match text.strip_suffix('%') {
        Some(number) => (number, 100.0),
        None if text.contains('.') && text.parse::<f64>().is_ok() => (text, 1.0),
        None => return size(text).map(FreeSpace::Bytes),
    };
    let share = number.trim().parse::<f64>().ok()? / whole;
    (0.0..1.0).contains(&share).then_some(FreeSpace::Share(share))
}

/// The directories in a list. A pattern stands for the directories that match, in order, each with the rest of the path.
fn directories(list: &OsStr) -> Result<Vec<PathBuf>, CliError> {
    let mut found = vec![];
    for part in list.as_bytes().split(|byte| *byte == b':') {
        let part = Path::new(OsStr::from_bytes(part));
        let matching = if part.as_os_str().is_empty() { vec![] } else { expand(part) };
        if matching.is_empty() {
            let what = format!("--cache-dir: {:?} names no directory", part.display().to_string());
            return Err(CliError::usage(what, "write for example /disk1/cache:/disk2/cache"));
        }
        // The path determines where a block is cached, so it must not depend on the current directory.
        found.extend(matching.into_iter().map(|path| std::path::absolute(&path).unwrap_or(path)));
    }
    Ok(found)
}

fn expand(path: &Path) -> Vec<PathBuf> {
    let mut found = vec![PathBuf::new()];
    for part in path.components() {
        let is_pattern = matches!(part, Component::Normal(name) if name.as_bytes().iter().any(|byte| b"*?[".contains(byte)));
        if is_pattern {
            found = found.iter().flat_map(|above| matching(above, part.as_os_str())).collect();
        } else {
            found.iter_mut().for_each(|above| above.push(part));
        }
    }
    found
}

/// The directories below `above` whose names match a pattern of the shell.
fn matching(above: &Path, pattern: &OsStr) -> Vec<PathBuf> {
    let Ok(pattern) = CString::new(pattern.as_bytes()) else { return vec![] };
    let matches = |name: &OsStr| {
        let Ok(name) = CString::new(name.as_bytes()) else { return false };
        // SAFETY: both are strings that live until the call returns.
        unsafe { libc::fnmatch(pattern.as_ptr(), name.as_ptr(), libc::FNM_PERIOD) == 0 }
    };
    let above = if above.as_os_str().is_empty() { Path::new(".") } else { above };
    let entries = std::fs::read_dir(above).into_iter().flatten().flatten();
    let matching = entries.filter(|entry| matches(&entry.file_name())).map(|entry| entry.path());
    let mut found: Vec<PathBuf> = matching.filter(|path| path.is_dir()).collect();
    found.sort();
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::deployment_args::DeploymentArgs;

    #[test]
    fn free_space_is_a_part_or_a_size() {
        assert_eq!(free_space("10%"), Some(FreeSpace::Share(0.1)));
        assert_eq!(free_space("0.25"), Some(FreeSpace::Share(0.25)));
        assert_eq!(free_space("20GiB"), Some(FreeSpace::Bytes(20 << 30)));
        assert_eq!(free_space("1.5G"), Some(FreeSpace::Bytes(3 << 29)));
        assert_eq!(free_space("0"), Some(FreeSpace::Bytes(0)));
        for wrong in ["", "100%", "-1%", "1.5", "x%", "10 percent", "20"] {
            assert_eq!(free_space(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn cache_directories_are_a_list_with_patterns() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["disk1", "disk2", ".disk3", "other"] {
            std::fs::create_dir(dir.path().join(name)).unwrap();
        }
        std::fs::write(dir.path().join("disk9"), "a file").unwrap();
        let root = dir.path().display();
        let named = |list: String| {
            directories(OsStr::new(&list)).map(|found| {
                found.iter().map(|path| path.strip_prefix(dir.path()).unwrap().display().to_string()).collect::<Vec<_>>()
            })
        };
        assert_eq!(named(format!("{root}/disk*/cache:{root}/new")).unwrap(), ["disk1/cache", "disk2/cache", "new"]);
        for wrong in [format!("{root}/nothing*"), format!("{root}/a::{root}/b"), String::new()] {
            let error = named(wrong).unwrap_err();
            assert!(error.exit == 2 && error.mend.contains("/disk1/cache"), "{error}");
        }
    }

    fn world(root: &Path) -> Deployment {
        let world = DeploymentArgs { topology: None, dir: Some(root.to_owned()), token: None }.location().declared().unwrap();
        world.dir.create().unwrap();
        std::fs::write(world.dir.record(), "").unwrap();
        world
    }

    #[test]
    fn options_reach_the_client_and_slips_are_named() {
        let temp = tempfile::tempdir().unwrap();
        let (world, mut config) = (
            world(temp.path()),
            ClientConfig::new(
                farshore_wire::tls::Identity::sample(farshore_wire::tls::Holder::Operator),
                "demo",
                "us-east",
                vec![],
                vec![],
            ),
        );
        let args = |size: &str, free: &str| CacheArgs {
            cache_dir: Some("/a:/b".into()),
            cache_size: Some(size.into()),
            free_space: Some(free.into()),
        };
        args("1GiB", "5%").apply(&world, &mut config).unwrap();
        assert_eq!((config.cache_dirs.len(), config.cache_size, config.cache_free), (2, 1 << 30, FreeSpace::Share(0.05)));
        for (bare, size) in [("512000", 500 << 30), ("16777215", 16_777_215 << 20), ("16777216", 16 << 20)] {
            args(bare, "5%").apply(&world, &mut config).unwrap();
            assert_eq!(config.cache_size, size, "{bare}");
        }
        let mut refused = |size, free| args(size, free).apply(&world, &mut config).unwrap_err();
        assert!(refused("much", "5%").what.contains("--cache-size"));
        assert!(refused("1GiB", "all").what.contains("--free-space"));
    }

    #[test]
    fn a_mount_has_a_cache_on_disk_unless_its_size_is_0_or_nothing_can_be_written() {
        let temp = tempfile::tempdir().unwrap();
        let world = world(temp.path());
        let cached = |args: CacheArgs| {
            let mut config = ClientConfig::new(
                farshore_wire::tls::Identity::sample(farshore_wire::tls::Holder::Operator),
                "demo",
                "us-east",
                vec![],
                vec![],
            );
            args.apply(&world, &mut config).unwrap();
            config.cache_dirs
        };
        assert_eq!(cached(CacheArgs::default()), [world.dir.cache()]);
        assert!(cached(CacheArgs { cache_size: Some("0".into()), ..CacheArgs::default() }).is_empty());
        // Root can write everywhere, so the test puts a file where the directory was.
        std::fs::remove_dir(world.dir.cache()).unwrap();
        std::fs::write(world.dir.cache(), "").unwrap();
        assert!(cached(CacheArgs::default()).is_empty());
    }
}
