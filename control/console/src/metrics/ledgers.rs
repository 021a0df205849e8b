//! The series about each region's ledger, its workers, its full syncs and its scrub.

use super::{Labels, Text, index, labels_of, shown};
use crate::observe::RegionReplication;
use farshore_wire::view::{LagView, LedgerView, ReplicationView};

type Figure = fn(&ReplicationView, &LedgerView) -> Option<f64>;
const FAMILIES: [(&str, &str, Figure); 12] = [
    ("farshore_replication_owed_bytes_total", "Bytes that the region's bucket was ever owed.", |_, it| {
        Some(it.owed_bytes_total as f64)
    }),
    ("farshore_replication_copied_bytes_total", "Bytes that were copied into the region's bucket.", |_, it| {
        Some(it.copied_bytes_total as f64)
    }),
    ("farshore_replication_bandwidth_limit_bytes_per_second", "The operator's limit on these copies.", |_, it| {
        Some(it.limit.as_ref()?.bytes_per_second as f64)
    }),
    ("farshore_replication_oldest_pending_timestamp_seconds", "When the oldest owed block was committed.", |view, _| {
        Some(view.figures.oldest_owed_us? as f64 / 1e6)
    }),
    ("farshore_leases_expired_total", "Leases that expired without an answer, under the present leader.", |_, it| {
        Some(it.expired_leases_total as f64)
    }),
    ("farshore_completions_rejected_total", "Copies whose length or checksum contradicted the metadata.", |_, it| {
        Some(it.rejected_completions_total as f64)
    }),
    ("farshore_fullsync_last_success_timestamp_seconds", "When the last full sync of the bucket ended.", |view, _| {
        Some(view.figures.full_sync_last_us? as f64 / 1e6)
    }),
    ("farshore_fullsync_interval_seconds", "The time between two full syncs.", |view, _| index(view.full_sync.interval_seconds)),
    ("farshore_fullsync_progress_ratio", "How far the running full sync is.", |view, _| view.full_sync.progress),
    ("farshore_scrub_last_success_timestamp_seconds", "When a scrub has last read the whole bucket.", |view, _| {
        Some(view.scrub.as_ref()?.verified_us? as f64 / 1e6)
    }),
    ("farshore_scrub_unverified_seconds", "The time for which no scrub has read the whole bucket.", |view, _| {
        Some(view.scrub.as_ref()?.unverified_seconds as f64)
    }),
    ("farshore_scrub_interval_seconds", "The time between the beginnings of two scrubs.", |view, _| {
        index(view.scrub.as_ref()?.interval_seconds)
    }),
];

pub(super) fn render(text: &mut Text, lag: &LagView, regions: &[RegionReplication]) {
    let state = |region: &RegionReplication| {
        (labels_of(lag, region.region(), &[("state", region.known().map_or("unknown", |view| &view.state))]), 1.0)
    };
    text.family(
        "farshore_replication_state",
        "State of each region's replication.",
        &regions.iter().map(state).collect::<Vec<_>>(),
    );
    let known: Vec<_> = regions.iter().filter_map(|region| Some((region.known()?, region.known()?.ledger.as_ref()?))).collect();
    for (name, help, figure) in FAMILIES {
        let samples = known.iter().filter_map(|(view, ledger)| Some((labels_of(lag, &view.region, &[]), figure(view, ledger)?)));
        text.family(name, help, &samples.collect::<Vec<_>>());
    }
    let (mut blocks, mut bytes, mut workers, mut findings, mut held) = (vec![], vec![], vec![], vec![], vec![]);
    for (view, ledger) in &known {
        let sample =
            |key, value: &str, figure: u64| -> (Labels, f64) { (labels_of(lag, &view.region, &[(key, value)]), figure as f64) };
        blocks.extend(ledger.classes.iter().map(|(class, amount)| sample("class", class, amount.blocks)));
        bytes.extend(ledger.classes.iter().map(|(class, amount)| sample("class", class, amount.bytes)));
        workers.extend(ledger.workers.iter().map(|(state, count)| sample("state", state, *count)));
        held.push(sample("held_by", ledger.deletion_held_by.as_ref().unwrap_or(&view.region), ledger.deletion_held_bytes));
        let sync = &view.full_sync;
        let kinds = [
            ("missing", sync.missing),
            ("damaged", sync.damaged),
            ("unknown", sync.unknown),
            ("unrepairable", sync.unrepairable),
        ];
        findings.extend(kinds.into_iter().filter(|_| sync.runs > 0).map(|(kind, count)| sample("kind", kind, count)));
    }
    // If a region's own cluster does not answer, another cluster may still know the region's totals.
    for line in shown(lag).filter(|line| known.iter().all(|(view, _)| view.region != line.region)) {
        let labels = || labels_of(lag, &line.region, &[("class", "unknown")]);
        blocks.extend(index(line.blocks_behind).map(|count| (labels(), count)));
        bytes.extend(index(line.bytes_behind).map(|count| (labels(), count)));
    }
    text.family("farshore_replication_pending_blocks", "Blocks that the region's bucket lacks, by class.", &blocks);
    text.family("farshore_replication_pending_bytes", "Bytes that the region's bucket lacks, by class.", &bytes);
    text.family("farshore_workers", "Clients that copy into the region's bucket, by state.", &workers);
    text.family("farshore_fullsync_findings_blocks", "What the running or else the last full sync has found.", &findings);
    text.family(
        "farshore_deletion_held_bytes",
        "Dropped blocks that wait for deletion, by the region of the lowest floor.",
        &held,
    );
}
