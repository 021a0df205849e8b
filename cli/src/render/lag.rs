//! `farshore lag`.

use super::verdicts;
use crate::commands::BYTES_HELP;
use crate::output::{Table, bytes, known, seconds};
use farshore_control::internal::journals;
use farshore_control::internal::observe::{HEARD_SECONDS_MAX, leaderless_zones};
use farshore_types::{counted, rfc3339};
use farshore_wire::roles::RegionRole;
use farshore_wire::view::{LagView, RegionLag};

pub fn lag(view: &LagView) -> String {
    let state = if view.stale { "STALE" } else { "live" };
    let primary = match (view.primary.as_str(), &view.leader, view.stale) {
        ("", _, _) => "no primary known".to_owned(),
        (primary, _, true) if leaderless_zones(view).is_some() => format!("primary {primary} LACKS A ZONE"),
        (primary, _, true) => format!("primary {primary} NOT HEARD"),
        (primary, Some(leader), false) => format!("primary {primary} (leader {leader})"),
        (primary, None, false) => format!("primary {primary}"),
    };
    let mut text =
        format!("{}  epoch {}  {primary}  {}  asked {}: {state}\n\n", view.volume, view.epoch, view.observed_at, view.observer);
    let head = ["REGION", "ROLE", "HEARD", "META BEHIND", "DATA BEHIND", "OWED", "RECOVERABLE TO"];
    let mut table = Table::new(&head);
    for line in &view.regions {
        table.row(row(view, line));
    }
    text.push_str(&format!("{}\n{}", table.render(), verdicts(&view.verdicts)));
    if view.is_encoded {
        text.push_str(&format!("\n{BYTES_HELP}\n"));
    }
    if view.has_imports {
        text.push_str(
            "\nImported files are not replicated, and these figures leave their bytes out. `farshore info` counts them.\n",
        );
    }
    let losses = losses(view);
    if !losses.is_empty() {
        text.push_str(&format!("\n{losses}"));
    }
    let kept = journals::table(&view.journals, view.more_journals, journals::ROWS_MAX);
    if !kept.is_empty() {
        text.push_str(&format!("\n{kept}Only the clients' disks have these changes, so RECOVERABLE TO does not cover them.\n"));
    }
    text
}

/// Why a region's `recoverable` cannot be relied on now.
fn doubt<'a>(view: &'a LagView, line: &RegionLag) -> Option<&'a str> {
    view.verdicts.iter().find(|verdict| verdict.region == line.region)?.doubt.as_deref()
}

fn row(view: &LagView, line: &RegionLag) -> Vec<String> {
    let has_metadata = line.role != RegionRole::Data;
    let primary = line.region == view.primary;
    let least = if line.at_least { ">=" } else { "" };
    let meta = match (primary || !has_metadata, line.entries_behind, line.metadata_seconds_behind) {
        (true, _, _) | (_, None, None) => "-".to_owned(),
        (_, entries, age) => format!("{least}{} / {}", known(entries, |n| n.to_string()), known(age, seconds)),
    };
    let data = match (line.blocks_behind, line.data_seconds_behind) {
        (None, None) => "-".to_owned(),
        (blocks, age) => format!("{least}{} blk / {}", known(blocks, |n| n.to_string()), known(age, seconds)),
    };
    let heard = match line.age_seconds {
        Some(age) if age <= HEARD_SECONDS_MAX => "yes".to_owned(),
        Some(age) => format!("{} ago", seconds(age)),
        None => "never".to_owned(),
    };
    let certain = !line.at_least && !view.stale && doubt(view, line).is_none();
    let doubt = if certain { "" } else { "?" };
    let alone = if has_metadata { "" } else { ", data alone" };
    let when = line.recoverable_us.map(|us| format!(" {}", rfc3339(us))).unwrap_or_default();
    let recoverable = match line.recoverable {
        Some(index) if line.committed == Some(index) && certain => format!("{index} now{alone}"),
        Some(index) => format!("{index}{doubt}{when}{alone}"),
        None if line.age_seconds.is_none() => "-".to_owned(),
        None => "none yet".to_owned(),
    };
    vec![line.region.clone(), line.role.to_string(), heard, meta, data, known(line.bytes_behind, bytes), recoverable]
}

/// Says what each mirror would lose if the primary's region were lost now. Only a region with metadata could go on.
fn losses(view: &LagView) -> String {
    let mut text = String::new();
    for line in
        view.regions.iter().filter(|line| line.region != view.primary && line.role != RegionRole::Data && !line.has_own_history())
    {
        let (Some(committed), Some(applied)) = (line.committed, line.mirror_applied) else { continue };
        let (primary, region) = (&view.primary, &line.region);
        if let Some(why) =
            line.refusals.metadata.as_deref().or(line.diverged.then_some("its metadata differs from its primary's"))
        {
            text += &format!("If {primary} were lost now, {region} could not go on: {why}\n");
            continue;
        }
        let least = if view.stale || line.at_least { "at least " } else { "" };
        let entries = |index: u64| counted(committed.saturating_sub(index), "entry");
        let data = match (line.recoverable.filter(|_| line.refusals.data.is_none()), doubt(view, line)) {
            (None, _) => "is not possible yet".to_owned(),
            (Some(index), None) => format!("loses {least}{} (to {index})", entries(index)),
            (Some(index), Some(why)) => format!("loses at least {} (to {index} at best: {why})", entries(index)),
        };
        let absent = match (line.blocks_behind, line.bytes_behind, line.recoverable) {
            (_, _, None) => " and all data that is not copied yet".to_owned(),
            (Some(0), _, _) => String::new(),
            (Some(blocks), Some(size), _) => format!(" and {} ({})", counted(blocks, "block"), bytes(size)),
            _ => " and an unknown number of blocks".to_owned(),
        };
        text += &format!(
            "If {primary} were lost now, {region} could go on: --at metadata loses {least}{}{absent}; --at data {data}\n",
            entries(applied)
        );
        text += &unreadable(view, line, !absent.is_empty());
    }
    text
}

/// Says which bytes would give EIO in a promoted mirror; nothing if none would. The ledger counts blocks, and only a dry run finds their files.
fn unreadable(view: &LagView, line: &RegionLag, is_owed: bool) -> String {
    let mut text = String::new();
    if is_owed {
        let which = match line.recoverable {
            Some(index) => format!("bytes that programs changed after entry {index}"),
            None => "bytes of any file".to_owned(),
        };
        text += &format!("  With --at metadata, {which} give EIO where no bucket that is left has their block.\n");
    }
    let lost = line.damaged_blocks.unwrap_or(0) + line.written_off_blocks.unwrap_or(0);
    if lost > 0 {
        text += &format!("  With either choice, its bucket lacks {} that it should have.\n", counted(lost, "older block"));
    }
    if !text.is_empty() {
        text += &format!(
            "  `farshore failover {} --to {} --dry-run` names the files that would give EIO.\n",
            view.volume, line.region
        );
    }
    text
}
