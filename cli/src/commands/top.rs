//! `farshore top`: ranks the clients by their load.

use super::session;
use super::stats::Repeat;
use crate::deployment_args::DeploymentArgs;
use crate::error::{Done, EXIT_DONE, EXIT_FAILED};
use crate::output::{Table, bytes, known, or_dash, print_json_line};
use farshore_wire::usage::Activity;
use farshore_wire::view::SessionView;
use serde::Serialize;
use std::collections::BTreeMap;
use std::time::Instant;

#[derive(Debug, clap::Args)]
pub struct Args {
    /// The volume [default: the topology's first one]
    volume: Option<String>,
    /// Show at most this many clients
    #[arg(long, default_value_t = 20)]
    limit: usize,
    #[command(flatten)]
    repeat: Repeat,
    #[command(flatten)]
    world: DeploymentArgs,
}

/// A client's rates per second.
#[derive(Debug, Serialize)]
struct Rates<'a> {
    client: String,
    region: &'a str,
    mount: &'a str,
    written_bytes: f64,
    changes: f64,
    queries: f64,
    fetched_bytes: Option<f64>,
}

fn rates<'a>(session: &'a SessionView, before: Activity, seconds: f64) -> Option<Rates<'a>> {
    let now = session.activity?;
    // The totals begin anew with each connection.
    let rate = |total: fn(Activity) -> u64| total(now).checked_sub(total(before)).unwrap_or(total(now)) as f64 / seconds;
    Some(Rates {
        client: session::name(session),
        region: &session.region,
        mount: &session.mount,
        written_bytes: rate(|it| it.written_bytes),
        changes: rate(|it| it.changes),
        queries: rate(|it| it.queries),
        fetched_bytes: now.fetched_bytes_per_second,
    })
}

pub async fn run(args: Args) -> Done {
    let observer = args.world.location().with_volume(args.volume.as_deref()).await?.observer(args.volume.as_deref())?;
    let (mut before, mut is_complete) = session::all(&observer).await;
    let mut since = Instant::now();
    for _ in args.repeat.rounds() {
        tokio::time::sleep(args.repeat.interval).await;
        let totals: BTreeMap<String, Activity> = before.into_iter().filter_map(|(_, it)| Some((it.id, it.activity?))).collect();
        (before, is_complete) = session::all(&observer).await;
        let seconds = std::mem::replace(&mut since, Instant::now()).elapsed().as_secs_f64();
        let clients = before.iter().map(|(_, it)| it).filter(|it| it.kind != "worker");
        let mut all: Vec<Rates> = clients.filter_map(|it| rates(it, *totals.get(&it.id)?, seconds)).collect();
        let weight = |it: &Rates| ((it.written_bytes + it.fetched_bytes.unwrap_or(0.0)) as u64, (it.changes + it.queries) as u64);
        all.sort_by_key(|it| std::cmp::Reverse(weight(it)));
        all.truncate(args.limit);
        if args.repeat.json {
            print_json_line(&all);
            continue;
        }
        let mut table = Table::new(&["CLIENT", "REGION", "WRITTEN/s", "FETCHED/s", "CHANGES/s", "QUERIES/s", "MOUNT"]);
        for it in all {
            let (written, fetched) = (bytes(it.written_bytes as u64), known(it.fetched_bytes, |rate| bytes(rate as u64)));
            let (changes, queries) = (format!("{:.0}", it.changes), format!("{:.0}", it.queries));
            table.row(vec![it.client, or_dash(it.region), written, fetched, changes, queries, or_dash(it.mount)]);
        }
        args.repeat.show(&table);
    }
    Ok(if is_complete { EXIT_DONE } else { EXIT_FAILED })
}
