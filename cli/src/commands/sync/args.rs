//! The flags of `farshore sync`, which have the names and the meanings of `juicefs sync`.

use crate::bucket_args::{self, KeyPairArgs, Source};
use crate::commands::consistency::Mode;
use crate::commands::mount::rate;
use crate::commands::paths::Where;
use crate::deployment_args::KeyArgs;
use crate::error::CliError;
use crate::moment;
use clap::{Arg, ArgAction, ArgMatches, Command};
use farshore_treesync::{Options, Pattern, Replace, Rule, Selection};
use farshore_types::topology::units;
use std::ffi::OsString;
use std::num::{NonZeroU16, NonZeroU64};
use std::os::unix::ffi::OsStrExt;
use std::time::Duration;

const THREADS_MAX: i64 = 1000;

#[derive(Debug, clap::Args)]
pub struct Args {
    /// A directory, VOLUME:/PATH, or the URL of a bucket
    pub src: OsString,
    /// The same; a missing directory is created
    pub dst: OsString,
    /// Replace a file if its source is newer, whatever their sizes
    #[arg(short, long)]
    update: bool,
    /// Replace a file only if its size differs, as `juicefs sync` does
    #[arg(long, conflicts_with_all = ["update", "force_update", "ignore_existing"])]
    size_only: bool,
    /// Replace every file
    #[arg(short, long)]
    force_update: bool,
    /// Create no new files
    #[arg(long, alias = "ignore-non-existing")]
    existing: bool,
    /// Replace no files
    #[arg(long, conflicts_with_all = ["update", "force_update"])]
    ignore_existing: bool,
    /// Compare the bytes of files that have the same size, and of new copies
    #[arg(long)]
    check_all: bool,
    /// Compare the bytes of new copies
    #[arg(long)]
    check_new: bool,
    /// Fail for a file that changes while it is copied, as is done without this flag too
    #[arg(long = "check-change")]
    _check_change: bool,
    /// Delete what only the destination has
    #[arg(long, alias = "deleteDst")]
    delete_dst: bool,
    /// Do that also if the source is empty
    #[arg(long, requires = "delete_dst")]
    allow_empty_source: bool,
    /// Delete from the source what the destination had already, with the same bytes
    #[arg(long, alias = "deleteSrc")]
    delete_src: bool,
    /// Delete from the source what has been copied
    #[arg(long)]
    delete_src_after: bool,
    /// Also create and delete directories that are empty
    #[arg(long)]
    dirs: bool,
    /// Copy modes, owners and groups
    #[arg(long)]
    perms: bool,
    /// Also copy set-id bits out of a volume or its mount, where every holder of a token can set them
    #[arg(long, requires = "perms")]
    privileged: bool,
    /// Copy symbolic links as links, and do not follow them
    #[arg(short, long)]
    links: bool,
    /// Also follow symbolic links that lead out of the source
    #[arg(long, conflicts_with = "links")]
    pub copy_unsafe_links: bool,
    /// Print what would be done, and change nothing
    #[arg(long, alias = "dry-run")]
    pub dry: bool,
    #[command(flatten)]
    rules: Rules,
    /// Compare patterns only with whole keys, and not with each directory above them
    #[arg(long)]
    match_full_path: bool,
    /// The first key
    #[arg(short, long, value_name = "KEY")]
    start: Option<OsString>,
    /// The last key
    #[arg(short, long, value_name = "KEY")]
    end: Option<OsString>,
    /// Leave out smaller files
    #[arg(long, value_name = "SIZE", value_parser = size)]
    min_size: Option<u64>,
    /// Leave out larger files
    #[arg(long, value_name = "SIZE", value_parser = size)]
    max_size: Option<u64>,
    /// Leave out newer files
    #[arg(long, value_name = "DURATION", value_parser = moment::duration)]
    min_age: Option<Duration>,
    /// Leave out older files
    #[arg(long, value_name = "DURATION", value_parser = moment::duration)]
    max_age: Option<Duration>,
    /// Leave out files that were modified before this time
    #[arg(long, value_name = "TIME", value_parser = moment::parse)]
    start_time: Option<u64>,
    /// Leave out files that were modified after this time
    #[arg(long, value_name = "TIME", value_parser = moment::parse)]
    end_time: Option<u64>,
    /// End after so many keys; -1 is no limit
    #[arg(long, value_name = "N", default_value_t = -1, allow_negative_numbers = true, value_parser = clap::value_parser!(i64).range(-1..))]
    limit: i64,
    /// End when more files have failed; -1 is no limit
    #[arg(long, value_name = "N", default_value_t = -1, allow_negative_numbers = true, value_parser = clap::value_parser!(i64).range(-1..))]
    max_failure: i64,
    /// Files that are copied at once; 16 small files count as one if the destination packs them
    #[arg(short = 'p', long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u16).range(1..=THREADS_MAX))]
    pub threads: u16,
    /// Read at most this much, such as 10MiB/s; a bare number counts Mbit/s, and 0 is no limit
    #[arg(long, value_name = "RATE", value_parser = rate)]
    bwlimit: Option<u64>,
    /// The storage class of new objects
    #[arg(long, value_name = "CLASS")]
    pub storage_class: Option<String>,
    /// The credentials of the buckets: a file, env=PREFIX, chain or anonymous [default: the cloud's own chain]
    #[arg(long, value_name = "SOURCE", value_parser = bucket_args::source(), conflicts_with_all = ["access_key", "secret_key"])]
    pub credentials: Option<Source>,
    /// Other ones for the source's bucket
    #[arg(long, value_name = "SOURCE", value_parser = bucket_args::source())]
    pub src_credentials: Option<Source>,
    /// Other ones for the destination's bucket
    #[arg(long, value_name = "SOURCE", value_parser = bucket_args::source())]
    pub dst_credentials: Option<Source>,
    #[command(flatten)]
    pub keys: KeyPairArgs,
    /// Print a line for each change
    #[arg(short, long, conflicts_with = "json")]
    pub verbose: bool,
    /// Print only the counts, as JSON
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub key: KeyArgs,
    #[command(flatten)]
    pub at: Where,
}

fn size(text: &str) -> Result<u64, &'static str> {
    units::parse_size(text).map(|size| size.0).ok_or("write for example 4096, 100K or 1.5GiB")
}

impl Args {
    pub fn options(&self) -> Result<Options, CliError> {
        if self.at.consistency == Some(Mode::Region) && (self.delete_dst || self.delete_src || self.delete_src_after) {
            let what = "with --consistency region a sync may see an earlier state, so it deletes nothing";
            return Err(CliError::usage(what, "leave --consistency out"));
        }
        let replace = [
            (self.ignore_existing, Replace::Never),
            (self.force_update, Replace::Always),
            (self.update, Replace::IfNewer),
            (self.size_only, Replace::IfSizeDiffers),
        ];
        Ok(Options {
            selection: self.selection()?,
            replace: replace.into_iter().find_map(|(is_set, replace)| is_set.then_some(replace)).unwrap_or_default(),
            existing: self.existing,
            dirs: self.dirs,
            perms: self.perms,
            umask: 0,
            privileged: self.privileged,
            links: self.links,
            delete_dst: self.delete_dst,
            allow_empty_source: self.allow_empty_source,
            delete_src: self.delete_src,
            delete_src_after: self.delete_src_after,
            check_all: self.check_all,
            check_new: self.check_new,
            dry: self.dry,
            limit: self.limit.try_into().ok(),
            max_failure: self.max_failure.try_into().ok(),
            threads: NonZeroU16::new(self.threads).expect("clap has checked its range"),
            bytes_per_second: self.bwlimit.and_then(NonZeroU64::new),
        })
    }

    fn selection(&self) -> Result<Selection, CliError> {
        let seconds = |us: u64| (us / 1_000_000) as i64;
        // An age of 0 is no limit.
        let ago =
            |age: Option<Duration>| Some(seconds(farshore_wire::wall_us()) - age.filter(|age| !age.is_zero())?.as_secs() as i64);
        let earliest = self.start_time.map(seconds).max(ago(self.max_age)).unwrap_or(i64::MIN);
        let latest = self.end_time.map(seconds).into_iter().chain(ago(self.min_age)).min().unwrap_or(i64::MAX);
        let key = |key: &Option<OsString>| key.as_ref().map(|key| key.as_bytes().to_vec()).filter(|key| !key.is_empty());
        let selection = Selection {
            rules: self.rules.0.clone(),
            matches_full_path: self.match_full_path,
            start: key(&self.start).unwrap_or_default(),
            end: key(&self.end),
            sizes: self.min_size.unwrap_or(0)..=self.max_size.unwrap_or(u64::MAX),
            times: earliest..=latest,
        };
        if selection.sizes.is_empty()
            || selection.times.is_empty()
            || selection.end.as_ref().is_some_and(|end| *end < selection.start)
        {
            return Err(CliError::usage(
                "no file can be within these bounds",
                "a minimum or a start lies above its maximum or its end",
            ));
        }
        if !selection.rules.is_empty() && selection.rules.iter().all(|rule| matches!(rule, Rule::Include(_))) {
            crate::output::note("warning: --include has no effect without an --exclude after it, such as --exclude '*'");
        }
        Ok(selection)
    }
}

/// `--include` and `--exclude` in the order in which they were given, which two lists would lose.
#[derive(Debug)]
struct Rules(Vec<Rule>);

impl clap::Args for Rules {
    fn augment_args(command: Command) -> Command {
        let flag = |name: &'static str| {
            Arg::new(name).long(name).value_name("PATTERN").action(ArgAction::Append).value_parser(str::parse::<Pattern>)
        };
        command
            .arg(flag("exclude").help("Leave out what matches; the first --exclude or --include that matches decides"))
            .arg(flag("include").help("Keep what matches from a later --exclude"))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Rules::augment_args(command)
    }
}

impl clap::FromArgMatches for Rules {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Rules, clap::Error> {
        let given = |name: &str, rule: fn(Pattern) -> Rule| {
            let patterns = matches.get_many::<Pattern>(name).into_iter().flatten().cloned();
            matches.indices_of(name).into_iter().flatten().zip(patterns.map(rule))
        };
        let mut rules: Vec<(usize, Rule)> = given("include", Rule::Include).chain(given("exclude", Rule::Exclude)).collect();
        rules.sort_by_key(|(index, _)| *index);
        Ok(Rules(rules.into_iter().map(|(_, rule)| rule).collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Rules::from_arg_matches(matches).map(|rules| *self = rules)
    }
}
