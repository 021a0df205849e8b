//! Parses the options of `farshore_connect`.

use crate::boundary::{Failure, Result};
use farshore_client::{CacheGroupOptions, ConnectOptions, Consistency, KeyFile};
use std::collections::BTreeMap;
use std::num::{NonZeroU32, NonZeroU64};
use std::str::FromStr;
use std::time::Duration;

const DEFAULT_CACHE_SIZE: u64 = 10 << 30;
const SWITCH: &str = "true or false";

/// The options that have not been used yet.
struct Given<'a>(BTreeMap<&'a str, &'a str>);

impl Given<'_> {
    fn text(&mut self, key: &str) -> Option<String> {
        self.0.remove(key).map(str::to_owned)
    }

    fn parsed<T: FromStr>(&mut self, key: &str, expected: &str) -> Result<Option<T>> {
        self.0.remove(key).map(|value| value.parse().map_err(|_| wrong(key, value, expected))).transpose()
    }
}

fn wrong(key: &str, value: &str, expected: &str) -> Failure {
    Failure::invalid(format!("the option {key} is {value:?}; it must be {expected}"))
}

pub fn parse(text: &str) -> Result<ConnectOptions> {
    let mut given = Given(BTreeMap::new());
    for line in text.lines().filter(|line| !line.is_empty()) {
        let (key, value) = line.split_once('=').ok_or_else(|| Failure::invalid("an option must have the form KEY=VALUE"))?;
        if given.0.insert(key, value).is_some() {
            return Err(Failure::invalid(format!("the option {key} is given twice")));
        }
    }
    let mut options = ConnectOptions::new()
        .name(given.text("name").unwrap_or_default())
        .read_only(given.parsed("read-only", SWITCH)?.unwrap_or(false))
        .background_jobs(given.parsed("background-jobs", SWITCH)?.unwrap_or(true));
    if let Some(region) = given.text("region") {
        options = options.region(region);
    }
    if let Some(name) = given.text("consistency") {
        let found = [Consistency::CloseToOpen, Consistency::Region].into_iter().find(|known| known.to_string() == name);
        options = options.consistency(found.ok_or_else(|| wrong("consistency", &name, "close-to-open or region"))?);
    }
    if let Some(milliseconds) = given.parsed::<NonZeroU64>("timeout", "a positive number of milliseconds")? {
        let timeout = Duration::from_millis(milliseconds.get());
        options = options.connect_timeout(timeout).call_timeout(timeout);
    }
    if let Some(directories) = given.text("cache-dir") {
        let bytes = given.parsed("cache-size", "a number of bytes")?.unwrap_or(DEFAULT_CACHE_SIZE);
        options = options.cache(directories.split(':'), bytes);
    }
    if let Some(files) = given.parsed::<u32>("metadata-cache", "a number of files")? {
        options = options.metadata_cache(files as usize);
    }
    if let Some(directory) = given.text("staging-dir") {
        options = options.staging_dir(directory);
    }
    if let Some(path) = given.text("encryption-key") {
        options = options.encryption_key(KeyFile::new(path));
    }
    if let Some(name) = given.text("cache-group") {
        options = options.cache_group(cache_group(name, &mut given)?);
    }
    given.0.keys().next().map_or(Ok(options), |key| Err(unused(key)))
}

fn cache_group(name: String, given: &mut Given<'_>) -> Result<CacheGroupOptions> {
    let mut group = CacheGroupOptions::new(name);
    group.is_sharing = given.parsed("group-sharing", SWITCH)?.unwrap_or(false);
    if group.is_sharing {
        group.listen = given.parsed("group-listen", "IP:PORT")?;
        group.weight = given.parsed("group-weight", "a positive number")?.map_or(group.weight, NonZeroU32::get);
    }
    Ok(group)
}

fn unused(key: &str) -> Failure {
    Failure::invalid(match key {
        "cache-size" => "the option cache-size needs cache-dir".to_owned(),
        "group-sharing" => "the option group-sharing needs cache-group".to_owned(),
        "group-listen" | "group-weight" => format!("the option {key} needs cache-group, and group-sharing set to true"),
        _ => format!("there is no option {key:?}"),
    })
}
