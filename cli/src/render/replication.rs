//! `farshore replication status`, and what a full sync found.

use crate::output::{Table, bytes, known, or_dash, seconds};
use farshore_control::internal::observe::{RegionReplication, ReplicationStatus};
use farshore_types::name::printable;
use farshore_types::{counted_with, rfc3339};
use farshore_wire::scrub::ScrubView;
use farshore_wire::view::{FullSyncView, OwedBlock, RegionFigures, ReplicationView};

pub fn replication(status: &ReplicationStatus) -> String {
    let head = ["TARGET", "STATE", "OWED blk", "OWED", "FAILING", "DAMAGED", "UNVERIFIED", "WORKERS", "COPIED", "FALLBACK blk"];
    let mut table = Table::new(&head);
    for region in &status.regions {
        match region {
            RegionReplication::Known(view) => table.row(known_row(view)),
            RegionReplication::Unknown { region, .. } => {
                let unknown = std::iter::repeat_n("-".to_owned(), head.len() - 2);
                table.row([region.clone(), "unknown".to_owned()].into_iter().chain(unknown).collect());
            }
        }
    }
    let mut text = table.render();
    for region in &status.regions {
        match region {
            RegionReplication::Known(view) => text.push_str(&details(view)),
            RegionReplication::Unknown { region, error, .. } => text.push_str(&format!("\n{region}  ! not heard: {error}\n")),
        }
    }
    text
}

fn known_row(view: &ReplicationView) -> Vec<String> {
    let figures = &view.figures;
    let counts = [figures.blocks_failing, figures.blocks_damaged, figures.blocks_unverified, figures.workers];
    let mut row = vec![view.region.clone(), view.state.clone(), figures.blocks_behind.to_string(), bytes(figures.bytes_behind)];
    row.extend(counts.map(|count| count.to_string()));
    row.extend([bytes(figures.copied_bytes_total), figures.fallback_blocks_total.to_string()]);
    row
}

/// How fast copies go, and when they will be done.
fn progress(figures: &RegionFigures) -> String {
    let rate = figures.copy_bytes_per_second.map(|rate| format!("{}/s", bytes(rate)));
    let left = figures.copy_seconds_left.map(|left| format!("{} left", seconds(left as f64)));
    let unknown = |what: &str| format!("{what} not known");
    format!("{}, {}", rate.unwrap_or_else(|| unknown("rate")), left.unwrap_or_else(|| unknown("time left")))
}

fn details(view: &ReplicationView) -> String {
    let mut text = String::new();
    if view.figures.blocks_behind > 0 {
        text.push_str(&format!("\nCOPIES {}  {}\n", view.region, progress(&view.figures)));
    }
    if let Some(pause) = &view.figures.pause {
        let reason = reason(&pause.reason);
        let (since, until) = (rfc3339(pause.since_us), rfc3339(pause.until_us));
        text.push_str(&format!("\n{}  paused by {} at {since} until {until}: {reason}\n", view.region, pause.by));
    }
    if let Some(limit) = view.ledger.as_ref().and_then(|ledger| ledger.limit.as_ref()) {
        let (rate, until) = (bytes(limit.bytes_per_second), rfc3339(limit.until_us));
        text.push_str(&format!(
            "\n{}  limited to {rate}/s by {} until {until}: {}\n",
            view.region,
            limit.by,
            reason(&limit.reason)
        ));
    }
    if view.figures.blocks_written_off > 0 {
        text.push_str(&format!(
            "\n{}  ! {} written off\n",
            view.region,
            counted_with(view.figures.blocks_written_off, "block", ["is", "are"])
        ));
    }
    if !view.owed.is_empty() {
        text.push_str(&format!("\n{}", blocks("OWED", &view.region, &view.owed, view.more)));
    }
    if !view.workers.is_empty() {
        text.push_str(&format!("\n{}", workers([view])));
    }
    text.push_str(&format!("\n{}", full_sync(&view.region, &view.full_sync)));
    text.extend(view.scrub.as_ref().map(|it| scrub(&view.region, it)));
    text
}

/// One line on a region's scrub. It counts damage only among the blocks that were read.
fn scrub(region: &str, view: &ScrubView) -> String {
    let verified = view.verified_us.map_or("never verified".to_owned(), |at| format!("verified {}", rfc3339(at)));
    let counts = format!("{} read, {} of them damaged, {} unreadable", view.blocks, view.damaged, view.unreadable);
    let pass = match view.pass {
        0 => String::new(),
        _ if view.running => format!("; running, {:.0} %: {counts}", view.progress.unwrap_or(0.0) * 100.0),
        _ => format!("; last pass: {counts}"),
    };
    let off = if view.interval_seconds.is_none() { "; off in the background" } else { "" };
    let problem = view.problem.as_deref().map(|why| format!("  ! {}\n", printable(why))).unwrap_or_default();
    format!("SCRUB {region}  {verified}{pass}{off}\n{problem}")
}

fn reason(given: &str) -> String {
    if given.is_empty() { "no reason given".to_owned() } else { format!("{given:?}") }
}

/// Blocks that a region lacks, with their files.
pub fn blocks(title: &str, region: &str, blocks: &[OwedBlock], more: bool) -> String {
    let mut table = Table::new(&[title, "BLOCK", "BYTES", "CLASS", "TRIES", "REASON", "FILE"]);
    for block in blocks {
        table.row(vec![
            region.to_owned(),
            block.block.clone(),
            bytes(block.bytes),
            block.class.clone(),
            block.tries.to_string(),
            block.reason.clone().unwrap_or_else(|| "-".into()),
            match (&block.path, block.inode) {
                (Some(path), _) => path.clone(),
                (None, Some(inode)) => format!("inode {inode}"),
                (None, None) => "(no path any more)".into(),
            },
        ]);
    }
    table.render() + if more { "more are owed than listed; --limit N lists more\n" } else { "" }
}

/// The workers of these regions' buckets.
pub fn workers<'a>(views: impl IntoIterator<Item = &'a ReplicationView>) -> String {
    let mut table =
        Table::new(&["WORKER", "FOR", "IN", "STATE", "SLOTS", "LEASES", "DONE", "REJECTED", "COPIED", "SEEN", "MOUNT"]);
    for (view, worker) in views.into_iter().flat_map(|view| view.workers.iter().map(move |worker| (view, worker))) {
        let mut row =
            vec![format!("{}:{}", worker.host, worker.pid), view.region.clone(), or_dash(&worker.region), worker.state.clone()];
        row.extend(
            [u64::from(worker.slots), u64::from(worker.leases), worker.done, worker.rejected].map(|count| count.to_string()),
        );
        row.extend([bytes(worker.done_bytes), known(worker.seen_seconds_ago, seconds), or_dash(&worker.mount)]);
        table.row(row);
    }
    table.render()
}

/// One line on a region's full sync, and its first findings.
pub fn full_sync(region: &str, view: &FullSyncView) -> String {
    let last = match view.last_finished_us {
        Some(at) => format!(
            "last {}: {} listed, {} missing, {} repaired, {} unknown, {} of the wrong length, {} unrepairable",
            rfc3339(at),
            view.listed,
            view.missing,
            view.repaired,
            view.unknown,
            view.damaged,
            view.unrepairable
        ),
        None => "never finished yet".to_owned(),
    };
    let now = match (view.running, view.progress) {
        (true, Some(progress)) => format!("; running, {:.0} %", progress * 100.0),
        (true, None) => "; running".to_owned(),
        (false, _) => view.next_in_seconds.map(|next| format!("; next in {}", seconds(next as f64))).unwrap_or_default(),
    };
    let findings: String = view.findings.iter().map(|finding| format!("  {}\n", printable(finding))).collect();
    format!("FULL SYNC {region}  {last}{now}\n{findings}{}", archived(region, view))
}

/// The cause and the fix of the missing blocks that are archived; empty if none is.
pub fn archived(region: &str, view: &FullSyncView) -> String {
    if view.archived == 0 {
        return String::new();
    }
    format!(
        "{region}: {} found in an archive class, which cannot be read; remove the bucket's rule that archives objects, and restore \
         what `farshore heal` cannot copy from another region; see runbooks/heal.md\n",
        counted_with(view.archived, "missing block", ["was", "were"])
    )
}
