//! `farshore status`.

use super::verdicts;
use crate::output::{Table, bytes, known, or_dash, seconds};
use farshore_control::internal::journals;
use farshore_types::{counted, rfc3339};
use farshore_wire::cache_group::{CacheGroupView, CacheMemberView, MemberFigures};
use farshore_wire::parts::stopped;
use farshore_wire::view::{NodeView, SessionView, StatusView, VolumeView};
use std::collections::BTreeSet;

pub fn status(view: &StatusView) -> String {
    let mut nodes = Table::new(&["NODE", "REGION", "ROLE", "APPLIED", "PID", "ADDRESS", "CERTIFICATE ENDS"]);
    for node in &view.nodes {
        let applied = known(node.applied, |index| index.to_string());
        let pid = known(node.pid, |pid| pid.to_string());
        let ends = known(node.certificate_expires, |at| {
            rfc3339(at.saturating_mul(1_000_000)).chars().take("YYYY-MM-DD".len()).collect()
        });
        nodes.row(vec![
            node.name.clone(),
            node.region.clone(),
            node.role.label().to_owned(),
            applied,
            pid,
            node.address.clone(),
            ends,
        ]);
    }
    let mut buckets = Table::new(&["BUCKET", "STATE", "ANSWERED", "VERIFIED", "PID", "URL"]);
    for bucket in &view.buckets {
        let (state, pid) = (bucket.health.state.word().to_owned(), known(bucket.pid, |pid| pid.to_string()));
        let answered = known(bucket.health.answered_seconds_ago, |ago| format!("{} ago", seconds(ago)));
        buckets.row(vec![bucket.region.clone(), state, answered, known(bucket.verified_us, rfc3339), pid, bucket.url.clone()]);
    }
    let mut text: String = view.volumes.iter().map(volume).collect();
    if view.volumes.is_empty() {
        text.push_str("no cluster tells of a volume\n");
    }
    text.extend(view.notices.iter().map(|notice| format!("note: {notice}\n")));
    text.push_str(&format!("\n{}\n{}\n", verdicts(&view.verdicts), nodes.render()));
    let troubled = view.nodes.iter().filter_map(|node| Some((&node.name, node.trouble.as_ref().or(node.error.as_ref())?)));
    let mut problems: String = troubled.map(|(name, trouble)| format!("{name}: {trouble}\n")).collect();
    for node in &view.nodes {
        problems
            .extend(stopped(&node.parts).map(|(part, age)| format!("{}: {} for {}\n", node.name, part.symptom(), seconds(age))));
    }
    if !problems.is_empty() {
        text.push_str(&format!("{problems}\n"));
    }
    text.push_str(&versions(view));
    text.push_str(&buckets.render());
    if !view.sessions.is_empty() {
        let mut sessions = Table::new(&["SESSION", "KIND", "HOST", "REGION", "MOUNT", "OPTIONS"]);
        // A worker has one session with each region's cluster.
        let mut workers = BTreeSet::new();
        for session in
            view.sessions.iter().filter(|it| it.kind != "worker" || it.pid == 0 || workers.insert((&it.host, it.pid, &it.region)))
        {
            let id = session.id.chars().take(8).collect();
            let cells = [&session.kind, &session.host, &session.region, &session.mount, &session.options];
            sessions.row(std::iter::once(id).chain(cells.into_iter().map(|cell| or_dash(cell))).collect());
        }
        text.push_str(&format!("\n{}", sessions.render()));
        if view.more_sessions > 0 {
            text.push_str(&format!("and {}\n", counted(view.more_sessions, "more session")));
        }
        for session in &view.sessions {
            let id = || session.id.chars().take(8).collect();
            let client = if session.mount.is_empty() { id() } else { session.mount.clone() };
            text.extend(session.trouble.iter().map(|trouble| format!("{}:{client}: {trouble}\n", session.host)));
        }
    }
    text.extend(view.cache_groups.iter().map(cache_group));
    if !view.staged.is_empty() {
        text.push_str(&format!("\n{}", super::staged(&view.staged)));
    }
    let kept = journals::table(&view.journals, view.more_journals, journals::ROWS_MAX);
    if !kept.is_empty() {
        text.push_str(&format!("\n{kept}"));
    }
    text
}

fn cache_group(group: &CacheGroupView) -> String {
    let hit_rate = |it: &MemberFigures| {
        let percent = it.hits.saturating_mul(100).checked_div(it.hits.saturating_add(it.misses));
        known(percent, |percent| format!("{percent}%"))
    };
    let mut table = Table::new(&["HOST", "MOUNT", "ADDRESS", "STATE", "WEIGHT", "USED", "SIZE", "HITS", "SPARED"]);
    for CacheMemberView { host, mount, address, weight, is_away, figures } in &group.members {
        let (state, used, size) = (if *is_away { "away" } else { "up" }, bytes(figures.used_bytes), bytes(figures.size_bytes));
        let cells =
            [host, mount, address, state, &weight.to_string(), &used, &size, &hit_rate(figures), &bytes(figures.spared_bytes)];
        table.row(cells.into_iter().map(or_dash).collect());
    }
    let (members, readers) = (counted(group.members.len(), "member"), counted(group.readers, "other reader"));
    let (name, region, spared) = (&group.name, &group.region, bytes(group.total().spared_bytes));
    format!("\ncache group {name} in {region}: {members}, {readers}; the bucket was spared {spared}\n{}", table.render())
}

/// What an upgrade has left to do: nodes that know a later version than the volume's, and old clients.
fn versions(view: &StatusView) -> String {
    let Some(volume) = view.volumes.first().filter(|volume| volume.machine > 0) else { return String::new() };
    let (at, highest) = (volume.machine, view.nodes.iter().filter_map(|node| node.machine).max().unwrap_or(0));
    let is_old = |node: &&NodeView| node.machine.is_some_and(|known| known < highest);
    let old: Vec<&str> = view.nodes.iter().filter(is_old).map(|node| node.name.as_str()).collect();
    let upgrade = match (at < highest, old.is_empty()) {
        (false, _) => String::new(),
        (true, true) => format!("upgrade under way: the volume is at version {at}; `farshore upgrade` raises it to {highest}\n"),
        (true, false) => format!(
            "upgrade under way: the volume is at version {at}; these nodes do not know {highest} yet: {}\n",
            old.join(", ")
        ),
    };
    let text = upgrade + &old_clients("old clients:", &view.old_clients);
    if text.is_empty() { text } else { text + "\n" }
}

/// A table of clients with the versions that they know, below a heading; nothing if there are none.
pub fn old_clients(heading: &str, sessions: &[SessionView]) -> String {
    if sessions.is_empty() {
        return String::new();
    }
    let mut table = Table::new(&["HOST", "PID", "KIND", "REGION", "MOUNT", "PROGRAM", "KNOWS VERSION"]);
    for it in sessions {
        let pid = known((it.pid > 0).then_some(it.pid), |pid| pid.to_string());
        let cells = [&it.host, &pid, &it.kind, &it.region, &it.mount, &it.version].map(|cell| or_dash(cell));
        table.row(cells.into_iter().chain([known(it.machine, |version| version.to_string())]).collect());
    }
    format!("{heading}\n{}", table.render())
}

fn volume(volume: &VolumeView) -> String {
    let mirrors = if volume.mirrors.is_empty() { "none".to_owned() } else { volume.mirrors.join(", ") };
    format!(
        "{}  epoch {}  primary {}  mirrors {}  index {}  {} in {}\n",
        volume.name,
        volume.epoch,
        volume.primary,
        mirrors,
        volume.log_index,
        bytes(volume.used_bytes),
        counted(volume.used_inodes, "file")
    )
}
