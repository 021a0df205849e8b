//! `farshore stats` and `farshore profile`: what a mount does. The columns are those of JuiceFS's commands of the same names.

use crate::error::{CliError, Done, EXIT_DONE};
use crate::moment;
use crate::output::{CLEAR, Table, bytes, known, print, print_json_line};
use farshore_client::internal::fuse::{ControlError, MountControl};
use farshore_client::internal::{MountStats, Timed};
use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// The heading is repeated after so many lines.
const PAGE_LINES: u64 = 30;
const HEADING: &str = "\
-------------usage------------- ------------------fuse------------------- ------meta------- ------blockcache----- --------object-------
      cpu        mem        buf      ops      lat        read       write      ops      lat       read      write        get        put
";

pub const STATS_HELP: &str = "\
All figures are a second's, except memory, `buf` (written and not yet committed) and `lat` (the mean, in milliseconds). `fuse` counts the \
kernel's requests, so reads that its own cache answers are missing. `meta` counts calls to the cluster that somebody waits for.";

/// The options of commands that show rates.
#[derive(Debug, clap::Args)]
pub struct Repeat {
    /// The time over which each figure is taken
    #[arg(long, default_value = "1s", value_name = "DURATION", value_parser = moment::positive_wait)]
    pub interval: Duration,
    /// End after so many intervals [default: go on until Ctrl-C]
    #[arg(long)]
    count: Option<u64>,
    /// Print a line of JSON for each interval
    #[arg(long)]
    pub json: bool,
}

impl Repeat {
    pub fn rounds(&self) -> std::ops::Range<u64> {
        0..self.count.unwrap_or(u64::MAX)
    }

    /// On a terminal a table replaces the one before.
    pub fn show(&self, table: &Table) {
        let replaces = self.count.is_none() && std::io::stdout().is_terminal();
        print(&format!("{}{}\n", if replaces { CLEAR } else { "" }, table.render()));
    }
}

#[derive(Debug, clap::Args)]
pub struct Args {
    /// A directory in the mount
    mount: PathBuf,
    #[command(flatten)]
    repeat: Repeat,
}

/// Calls `show` after each interval with its number, the totals before and after it, and its seconds.
async fn watch(args: &Args, show: impl Fn(u64, &MountStats, &MountStats, f64)) -> Done {
    let failed = |error: ControlError| match error {
        ControlError::Elsewhere { path } => {
            CliError::usage(format!("{} is not in a mount of Farshore", path.display()), "name one that is")
        }
        error => CliError::failed(error.to_string(), ""),
    };
    // The directory is not kept open, which would keep the mount busy.
    let read =
        || MountControl::of(&args.mount).and_then(|mount| mount.stats()).map(|stats| (stats, Instant::now())).map_err(failed);
    let mut before = read()?;
    for round in args.repeat.rounds() {
        tokio::time::sleep(args.repeat.interval).await;
        let now = read()?;
        show(round, &before.0, &now.0, (now.1 - before.1).as_secs_f64());
        before = now;
    }
    Ok(EXIT_DONE)
}

fn between(before: Timed, now: Timed) -> Timed {
    Timed { count: now.count.saturating_sub(before.count), nanoseconds: now.nanoseconds.saturating_sub(before.nanoseconds) }
}

/// The kinds of requests that came in an interval.
fn operations<'a>(before: &MountStats, now: &'a MountStats) -> BTreeMap<&'a str, Timed> {
    let since = |name: &String| before.operations.get(name).copied().unwrap_or_default();
    now.operations
        .iter()
        .map(|(name, total)| (name.as_str(), between(since(name), *total)))
        .filter(|(_, it)| it.count > 0)
        .collect()
}

pub async fn stats(args: Args) -> Done {
    watch(&args, |round, before, now, seconds| {
        if args.repeat.json {
            return print_json_line(now);
        }
        let rate = |total: fn(&MountStats) -> u64| bytes((total(now).saturating_sub(total(before)) as f64 / seconds) as u64);
        let calls = |it: Timed| {
            format!("{:>8.0} {:>8.2}", it.count as f64 / seconds, it.nanoseconds as f64 / 1e6 / it.count.max(1) as f64)
        };
        let add = |sum: Timed, it: Timed| Timed { count: sum.count + it.count, nanoseconds: sum.nanoseconds + it.nanoseconds };
        print(&format!(
            "{}{:>8.1}% {:>10} {:>10} {} {:>11} {:>11} {} {:>10} {:>10} {:>10} {:>10}\n",
            if round % PAGE_LINES == 0 { HEADING } else { "" },
            100.0 * (now.cpu_seconds - before.cpu_seconds).max(0.0) / seconds,
            known(now.memory_bytes, bytes),
            bytes(now.buffered_bytes),
            calls(operations(before, now).into_values().fold(Timed::default(), add)),
            rate(|it| it.read_bytes),
            rate(|it| it.written_bytes),
            calls(between(before.metadata, now.metadata)),
            rate(|it| it.cache_read_bytes),
            rate(|it| it.cache_written_bytes),
            rate(|it| it.bucket_read_bytes),
            rate(|it| it.bucket_written_bytes),
        ));
    })
    .await
}

pub async fn profile(args: Args) -> Done {
    watch(&args, |_, before, now, _| {
        let operations = operations(before, now);
        if args.repeat.json {
            return print_json_line(&operations);
        }
        let mut operations = Vec::from_iter(operations);
        operations.sort_by_key(|(_, it)| std::cmp::Reverse(it.nanoseconds));
        let all: u64 = operations.iter().map(|(_, it)| it.nanoseconds).sum();
        let mut table = Table::new(&["Operation", "Count", "Average(us)", "Total(us)", "Percent(%)"]);
        for (name, Timed { count, nanoseconds }) in operations {
            let figures = [count, nanoseconds / count / 1000, nanoseconds / 1000].map(|figure| figure.to_string());
            let share = format!("{:.1}", 100.0 * nanoseconds as f64 / all.max(1) as f64);
            table.row([name.to_owned()].into_iter().chain(figures).chain([share]).collect());
        }
        args.repeat.show(&table);
    })
    .await
}
